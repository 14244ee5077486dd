//! An in-memory disk that models a database on a real disk. Writes are ordered. Synced writes survive a power cut, as
//! may any prefix of the unsynced ones. Every log entry, vote and snapshot that becomes durable is recorded for the
//! checker.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use registry_core::consensus::test_support::{self, Entry, Vote};
use registry_storage::{self as storage, Backend, Disk, Tree};
use tokio::time::Instant;

use crate::injected_fault::InjectedFault;

type Key = (Tree, Vec<u8>);
type Pair = (Vec<u8>, Vec<u8>);

/// A node's disk, which persists across restarts. Cheap to clone.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<State>>);

#[derive(Default, Clone)]
struct State {
    /// The contents visible to reads.
    seen: BTreeMap<Key, Vec<u8>>,
    /// The contents that survive a power cut.
    durable: BTreeMap<Key, Vec<u8>>,
    /// Writes since the last sync, in order.
    unsynced: Vec<(Key, Option<Vec<u8>>)>,
    /// The manifest file: its visible contents, its durable contents and its unsynced writes.
    manifest: Option<Vec<u8>>,
    durable_manifest: Option<Vec<u8>>,
    unsynced_manifest: Vec<(u64, Vec<u8>)>,
    /// Numbers under which a database was set aside.
    aside: BTreeSet<u32>,
    /// Counts restarts. Operations on a handle from before a restart fail.
    power: u64,
    /// Operations left until a scheduled power cut.
    ops_until_cut: Option<u32>,
    power_failed: bool,
    /// No write completes before this time.
    hangs_until: Option<Instant>,
    fault: Option<InjectedFault>,
    record: Durable,
}

/// The decoded durable state of a disk.
#[derive(Default, Clone)]
pub struct Durable {
    /// The log that a restart would recover.
    pub log: BTreeMap<u64, Entry>,
    /// The last index that the snapshot covers.
    pub snapshot: u64,
    /// The newest vote.
    pub vote: Option<Vote>,
    /// (term, node) of every candidate that this node voted for.
    pub voted: BTreeSet<(u64, u64)>,
    /// Durability violations observed on this disk.
    pub broken: Vec<String>,
    /// Acknowledged entries of a database that was set aside. They are missing until the peers repair the node.
    lost: BTreeMap<u64, Entry>,
    lost_snapshot: u64,
    /// The entry indexes in each frame, by frame key.
    frames: BTreeMap<Vec<u8>, Vec<u64>>,
}

impl SimDisk {
    /// Creates an empty disk.
    pub fn new(fault: Option<InjectedFault>) -> Self {
        Self(Arc::new(Mutex::new(State { fault, ..State::default() })))
    }

    /// Returns a handle for the current process.
    pub fn open(&self) -> Handle {
        Handle { disk: self.clone(), power: self.state().power }
    }

    /// Discards the record of lost entries after the node has been repaired.
    pub fn note_repaired(&self) {
        let record = &mut self.state().record;
        record.lost.clear();
        record.lost_snapshot = 0;
    }

    /// Calls `look` with the durable state.
    pub fn durable<T>(&self, look: impl FnOnce(&Durable) -> T) -> T {
        look(&self.state().record)
    }

    /// Delays all writes until `end`.
    pub fn hang_until(&self, end: Instant) {
        self.state().hangs_until = Some(end);
    }

    /// Returns for how much longer the disk hangs.
    pub fn hang_time(&self) -> Duration {
        self.state().hangs_until.map_or(Duration::ZERO, |end| end.duration_since(Instant::now()))
    }

    /// Schedules a power cut during the `n`th operation from now.
    pub fn schedule_power_cut(&self, n: u32) {
        self.state().ops_until_cut = Some(n);
    }

    /// Cancels a scheduled power cut.
    pub fn cancel_power_cut(&self) {
        self.state().ops_until_cut = None;
    }

    /// Returns whether a scheduled power cut has occurred.
    pub fn power_failed(&self) -> bool {
        self.state().power_failed
    }

    /// Cuts the power. A random prefix of the unsynced writes survives.
    pub fn cut_power(&self, rng: &mut fastrand::Rng) {
        let mut state = self.state();
        let kept = rng.usize(..=state.unsynced.len());
        let survivors: Vec<_> = state.unsynced.drain(..).take(kept).collect();
        for (key, value) in survivors {
            put(&mut state.durable, key.clone(), value.clone());
            state.record.note(&key, value.as_deref());
        }
        let torn = std::mem::take(&mut state.unsynced_manifest);
        for (offset, bytes) in torn.iter().take(rng.usize(..=torn.len())) {
            let survives = if rng.bool() { bytes.len() } else { rng.usize(..=bytes.len()) };
            write_at(&mut state.durable_manifest, *offset, &bytes[..survives]);
        }
        state.restart();
    }

    /// Returns a copy of everything that has been written, like a snapshot of a virtual machine.
    pub fn copy(&self) -> SimDisk {
        let copy = Self(Arc::new(Mutex::new(self.state().clone())));
        copy.kill_process();
        copy
    }

    /// Returns the disk of a stopped node to an earlier copy.
    pub fn roll_back(&self, copy: &SimDisk) {
        let mut state = self.state();
        *state = State { power: state.power, ..copy.state().clone() };
    }

    /// Simulates a process kill. The kernel keeps running, so all writes survive.
    pub fn kill_process(&self) {
        let mut state = self.state();
        let written = std::mem::take(&mut state.unsynced);
        for (key, value) in written {
            put(&mut state.durable, key.clone(), value.clone());
            state.record.note(&key, value.as_deref());
        }
        state.durable_manifest = state.manifest.clone();
        state.restart();
    }

    /// Flips one bit of a stored value. Returns its location, or `None` if there is nothing to corrupt.
    pub fn flip(&self, rng: &mut fastrand::Rng) -> Option<String> {
        let mut state = self.state();
        if rng.u32(..6) == 0
            && let Some(manifest) = &mut state.durable_manifest
        {
            let at = rng.usize(..manifest.len());
            manifest[at] ^= 1 << rng.u8(..8);
            state.manifest = state.durable_manifest.clone();
            return Some(format!("manifest byte {at}"));
        }
        let count = state.durable.len();
        let (key, value) = state.durable.iter_mut().nth(rng.usize(..count.max(1)))?;
        let at = rng.usize(..value.len().max(1));
        *value.get_mut(at)? ^= 1 << rng.u8(..8);
        let place = format!("{:?} {:?} byte {at}", key.0, String::from_utf8_lossy(&key.1));
        state.seen = state.durable.clone();
        Some(place)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("mutex poisoned")
    }
}

fn write_at(file: &mut Option<Vec<u8>>, offset: u64, bytes: &[u8]) {
    let file = file.get_or_insert_default();
    let end = offset as usize + bytes.len();
    file.resize(file.len().max(end), 0);
    file[offset as usize..end].copy_from_slice(bytes);
}

impl State {
    /// Removes the database and records its contents as lost.
    fn clear(&mut self) {
        self.seen.clear();
        self.durable.clear();
        self.unsynced.clear();
        let record = &mut self.record;
        record.lost.append(&mut record.log);
        record.lost_snapshot = record.lost_snapshot.max(record.snapshot);
        record.frames.clear();
        record.snapshot = 0;
    }

    /// Resets the visible contents to the durable ones for the next process.
    fn restart(&mut self) {
        self.seen = self.durable.clone();
        self.manifest = self.durable_manifest.clone();
        self.unsynced_manifest.clear();
        self.power += 1;
        self.ops_until_cut = None;
        self.power_failed = false;
    }
}

fn put(tree: &mut BTreeMap<Key, Vec<u8>>, key: Key, value: Option<Vec<u8>>) {
    match value {
        Some(value) => drop(tree.insert(key, value)),
        None => drop(tree.remove(&key)),
    }
}

impl Durable {
    /// Returns the entries at `index` that this node has acknowledged, including a lost one that is not yet repaired.
    pub fn acknowledged(&self, index: u64) -> impl Iterator<Item = &Entry> {
        self.log.get(&index).into_iter().chain(self.lost.get(&index))
    }

    /// Returns the highest index that a current or lost snapshot covers.
    pub fn reached(&self) -> u64 {
        self.snapshot.max(self.lost_snapshot)
    }

    /// Returns the first index after the log and the snapshot.
    pub fn end(&self) -> u64 {
        let log = self.log.last_key_value().map_or(0, |(index, _)| index + 1);
        let snapshot = if self.snapshot > 0 { self.snapshot + 1 } else { 0 };
        log.max(snapshot)
    }

    fn note(&mut self, (tree, key): &Key, value: Option<&[u8]>) {
        match (tree, value) {
            (Tree::Log, value) => self.note_frame(key, value),
            (Tree::Meta, Some(value)) if key == storage::VOTE_KEY => self.note_vote(value),
            (Tree::Meta, Some(value)) if key == storage::SNAPSHOT_KEY => {
                match storage::snapshot_index_in(value) {
                    Ok(reach) if reach < self.snapshot => {
                        self.broken.push(format!(
                            "D1: a snapshot up to {reach} replaced one up to {}",
                            self.snapshot
                        ));
                    }
                    Ok(reach) => self.snapshot = reach,
                    Err(error) => {
                        self.broken.push(format!("D3: an unreadable snapshot pointer was written: {error}"))
                    }
                }
            }
            _ => {}
        }
    }

    fn note_frame(&mut self, key: &[u8], value: Option<&[u8]>) {
        for index in self.frames.remove(key).unwrap_or_default() {
            self.log.remove(&index);
        }
        let Some(value) = value else { return };
        let entries = match storage::frame_entries(key, value) {
            Ok(entries) => entries,
            Err(error) => return self.broken.push(format!("D3: an unreadable frame was written: {error}")),
        };
        let mut indices = Vec::with_capacity(entries.len());
        for bytes in entries {
            match test_support::entry_in(&bytes) {
                Ok(entry) => {
                    indices.push(entry.index);
                    self.log.insert(entry.index, entry);
                }
                Err(error) => self.broken.push(format!("D3: an unreadable entry was written: {error}")),
            }
        }
        self.frames.insert(key.to_vec(), indices);
    }

    /// D2: a node's vote never decreases, even across restarts.
    fn note_vote(&mut self, value: &[u8]) {
        let vote = storage::vote_in(value).ok_or_else(|| "no vote record".to_owned());
        let vote = match vote.and_then(|vote| test_support::vote_in(&vote)) {
            Ok(vote) => vote,
            Err(error) => return self.broken.push(format!("D3: an unreadable vote was written: {error}")),
        };
        if self.vote.is_some_and(|before| before > vote) {
            self.broken.push(format!("D2: vote {vote:?} after {:?}", self.vote));
        }
        // A committed vote is copied from an elected leader. This node did not cast it.
        if !vote.committed {
            self.voted.insert((vote.term, vote.node));
        }
        self.vote = Some(vote);
    }
}

/// A process's handle to its disk. Invalid after a crash.
#[derive(Clone)]
pub struct Handle {
    disk: SimDisk,
    power: u64,
}

impl Handle {
    fn live(&self) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.disk.state();
        if let Some(left) = state.ops_until_cut {
            state.power_failed |= left == 0;
            state.ops_until_cut = left.checked_sub(1);
        }
        match state.power == self.power && !state.power_failed {
            true => Ok(state),
            false => Err(io::Error::other("the power is off")),
        }
    }

    fn write(&self, tree: Tree, key: &[u8], value: Option<&[u8]>) -> io::Result<()> {
        let mut state = self.live()?;
        if state.fault == Some(InjectedFault::LostVotes) && (tree, key) == (Tree::Meta, storage::VOTE_KEY) {
            return Ok(());
        }
        let (key, value) = ((tree, key.to_vec()), value.map(<[u8]>::to_vec));
        put(&mut state.seen, key.clone(), value.clone());
        state.unsynced.push((key, value));
        Ok(())
    }
}

impl Disk for Handle {
    fn put(&mut self, tree: Tree, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.write(tree, key, Some(value))
    }

    fn remove(&mut self, tree: Tree, key: &[u8]) -> io::Result<()> {
        self.write(tree, key, None)
    }

    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.live()?.seen.get(&(tree, key.to_vec())).cloned())
    }

    fn scan(&self, tree: Tree, prefix: &[u8]) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        let pairs: Vec<_> = match self.live() {
            Err(error) => vec![Err(error)],
            Ok(state) => state
                .seen
                .range((tree, prefix.to_vec())..)
                .take_while(|((t, key), _)| *t == tree && key.starts_with(prefix))
                .map(|((_, key), value)| Ok((key.clone(), value.clone())))
                .collect(),
        };
        Box::new(pairs.into_iter())
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut state = self.live()?;
        if state.fault == Some(InjectedFault::LazySync) {
            return Ok(());
        }
        let written = std::mem::take(&mut state.unsynced);
        for (key, value) in written {
            put(&mut state.durable, key.clone(), value.clone());
            state.record.note(&key, value.as_deref());
        }
        Ok(())
    }
}

impl Backend for Handle {
    type Disk = Self;

    fn has_database(&self) -> io::Result<bool> {
        Ok(!self.live()?.seen.is_empty())
    }

    fn open(&mut self) -> io::Result<Self> {
        drop(self.live()?);
        Ok(self.clone())
    }

    fn discard(&mut self) -> io::Result<()> {
        self.live()?.clear();
        Ok(())
    }

    fn is_aside(&self, number: u32) -> io::Result<bool> {
        Ok(self.live()?.aside.contains(&number))
    }

    fn set_aside(&mut self, number: u32) -> io::Result<()> {
        let mut state = self.live()?;
        if !state.seen.is_empty() {
            state.aside.insert(number);
            state.clear();
        }
        Ok(())
    }

    fn read_manifest(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.live()?.manifest.clone())
    }

    fn create_manifest(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.live()?;
        state.manifest = Some(bytes.to_vec());
        state.durable_manifest = Some(bytes.to_vec());
        state.unsynced_manifest.clear();
        Ok(())
    }

    fn write_manifest(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut state = self.live()?;
        write_at(&mut state.manifest, offset, bytes);
        state.unsynced_manifest.push((offset, bytes.to_vec()));
        Ok(())
    }

    fn sync_manifest(&mut self) -> io::Result<()> {
        let mut state = self.live()?;
        state.durable_manifest = state.manifest.clone();
        state.unsynced_manifest.clear();
        Ok(())
    }
}
