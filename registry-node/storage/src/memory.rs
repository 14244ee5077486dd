//! A medium in memory: a power cut brings back what was last synced and any beginning of what was not, and every
//! call to it can be the one that fails.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use crate::{Backend, Disk, Tree, disk::Pair};

type Key = (Tree, Vec<u8>);
type Pairs = BTreeMap<Key, Vec<u8>>;

/// What it holds, and what of it would survive a power cut.
#[derive(Debug, Default, Clone)]
struct Contents {
    now: Pairs,
    synced: Pairs,
    /// What was written since, in order: a value, or none for a removal.
    unsynced: Vec<(Key, Option<Vec<u8>>)>,
    manifest: Option<Vec<u8>>,
    manifest_synced: Option<Vec<u8>>,
    /// What was written into the sidecar since.
    manifest_unsynced: Vec<(usize, Vec<u8>)>,
    aside: BTreeMap<u32, Pairs>,
    /// Calls that change something or make it durable.
    steps: usize,
    /// Barriers of the database.
    syncs: usize,
    fails: Fails,
}

#[derive(Debug, Default, Clone, Copy)]
enum Fails {
    #[default]
    Never,
    /// This step and all later ones, as when the machine or the process is gone.
    From(usize),
    /// This step only, as a kernel does that reports a lost write once.
    Once(usize),
}

#[derive(Debug, Clone, Default)]
pub struct Memory(Arc<Mutex<Contents>>);

impl Memory {
    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("no panic holds it")
    }

    /// Counts a step, or fails it.
    fn step(&self) -> io::Result<MutexGuard<'_, Contents>> {
        let mut contents = self.contents();
        contents.steps += 1;
        let failed = match contents.fails {
            Fails::Never => false,
            Fails::From(step) => contents.steps > step,
            Fails::Once(step) => contents.steps == step + 1,
        };
        if failed { Err(io::Error::other("the disk is gone")) } else { Ok(contents) }
    }

    /// What a power cut leaves when `kept` in 0..=1 of the unsynced writes had reached the disk: any prefix can.
    /// The sidecar is a file of its own: of its writes as many as `manifest_kept` says, the one after them torn.
    pub fn power_cut(&self, kept: f64, manifest_kept: f64) -> Self {
        let contents = self.contents();
        let of = |count: usize, kept: f64| (count as f64 * kept) as usize;
        Self::cut_at(
            of(contents.unsynced.len(), kept),
            (of(contents.manifest_unsynced.len(), manifest_kept), true),
            contents,
        )
    }

    fn cut_at(kept: usize, (manifest_kept, torn): (usize, bool), contents: MutexGuard<'_, Contents>) -> Self {
        let mut synced = contents.synced.clone();
        for (key, value) in contents.unsynced.iter().take(kept) {
            match value {
                Some(value) => drop(synced.insert(key.clone(), value.clone())),
                None => drop(synced.remove(key)),
            }
        }
        let mut manifest = contents.manifest_synced.clone();
        if let Some(manifest) = &mut manifest {
            for (number, (offset, bytes)) in contents.manifest_unsynced.iter().enumerate() {
                let reached = match number.cmp(&manifest_kept) {
                    std::cmp::Ordering::Less => bytes.len(),
                    std::cmp::Ordering::Equal if torn => bytes.len() / 2,
                    std::cmp::Ordering::Equal => 0,
                    std::cmp::Ordering::Greater => 0,
                };
                manifest[*offset..offset + reached].copy_from_slice(&bytes[..reached]);
            }
        }
        let left = Contents {
            now: synced.clone(),
            synced,
            manifest: manifest.clone(),
            manifest_synced: manifest,
            aside: contents.aside.clone(),
            ..Contents::default()
        };
        Self(Arc::new(Mutex::new(left)))
    }

    /// Everything that a power cut could leave: every prefix of the database's writes with every prefix of the
    /// sidecar's, whether the write after it is torn or not. Says which are torn.
    pub fn power_cuts(&self) -> Vec<(Self, bool)> {
        let (writes, manifest_writes) = {
            let contents = self.contents();
            (contents.unsynced.len(), contents.manifest_unsynced.len())
        };
        let mut cuts = Vec::new();
        for kept in 0..=writes {
            for manifest in 0..=manifest_writes {
                for torn in [false, true] {
                    if !torn || manifest < manifest_writes {
                        cuts.push((Self::cut_at(kept, (manifest, torn), self.contents()), torn));
                    }
                }
            }
        }
        cuts
    }

    /// What a killed process leaves: everything it had written.
    pub fn killed(&self) -> Self {
        let contents = self.contents();
        let left = Contents { fails: Fails::Never, steps: 0, ..contents.clone() };
        Self(Arc::new(Mutex::new(left)))
    }

    /// The medium goes away after so many more steps.
    pub fn fail_after(&self, steps: usize) {
        let mut contents = self.contents();
        contents.fails = Fails::From(contents.steps + steps);
    }

    /// After so many more steps one fails.
    pub fn fail_once_after(&self, steps: usize) {
        let mut contents = self.contents();
        contents.fails = Fails::Once(contents.steps + steps);
    }

    /// It works again.
    pub fn repair(&self) {
        self.contents().fails = Fails::Never;
    }

    /// Steps so far.
    pub fn steps(&self) -> usize {
        self.contents().steps
    }

    /// Barriers so far.
    pub fn syncs(&self) -> usize {
        self.contents().syncs
    }

    /// Changes the last value of a tree.
    pub fn edit(&self, tree: Tree, edit: impl FnOnce(&mut Vec<u8>)) {
        let mut contents = self.contents();
        let value =
            contents.now.iter_mut().filter(|(key, _)| key.0 == tree).map(|(_, value)| value).next_back();
        edit(value.expect("the tree holds something"));
    }

    /// Changes the sidecar.
    pub fn edit_manifest(&self, edit: impl FnOnce(&mut Option<Vec<u8>>)) {
        edit(&mut self.contents().manifest);
    }

    /// Numbers of what is set aside.
    pub fn aside(&self) -> Vec<u32> {
        self.contents().aside.keys().copied().collect()
    }
}

impl Disk for Memory {
    fn put(&mut self, tree: Tree, key: &[u8], value: &[u8]) -> io::Result<()> {
        let mut contents = self.step()?;
        contents.unsynced.push(((tree, key.into()), Some(value.into())));
        contents.now.insert((tree, key.into()), value.into());
        Ok(())
    }

    fn remove(&mut self, tree: Tree, key: &[u8]) -> io::Result<()> {
        let mut contents = self.step()?;
        contents.unsynced.push(((tree, key.into()), None));
        contents.now.remove(&(tree, key.into()));
        Ok(())
    }

    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.contents().now.get(&(tree, key.into())).cloned())
    }

    fn scan(&self, tree: Tree, prefix: &[u8]) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        let contents = self.contents();
        let found = contents.now.iter().filter(|((t, key), _)| *t == tree && key.starts_with(prefix));
        Box::new(
            found.map(|((_, key), value)| Ok((key.clone(), value.clone()))).collect::<Vec<_>>().into_iter(),
        )
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut contents = self.step()?;
        contents.synced = contents.now.clone();
        contents.unsynced.clear();
        contents.syncs += 1;
        Ok(())
    }
}

impl Backend for Memory {
    type Disk = Self;

    fn has_database(&self) -> io::Result<bool> {
        Ok(!self.contents().now.is_empty())
    }

    fn open(&mut self) -> io::Result<Self> {
        Ok(self.clone())
    }

    fn discard(&mut self) -> io::Result<()> {
        let mut contents = self.step()?;
        (contents.now, contents.synced) = (Pairs::new(), Pairs::new());
        contents.unsynced.clear();
        Ok(())
    }

    fn is_aside(&self, number: u32) -> io::Result<bool> {
        Ok(self.contents().aside.contains_key(&number))
    }

    fn set_aside(&mut self, number: u32) -> io::Result<()> {
        let mut contents = self.step()?;
        let database = std::mem::take(&mut contents.now);
        contents.synced.clear();
        contents.unsynced.clear();
        contents.aside.insert(number, database);
        Ok(())
    }

    fn read_manifest(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(self.contents().manifest.clone())
    }

    fn create_manifest(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut contents = self.step()?;
        (contents.manifest, contents.manifest_synced) = (Some(bytes.into()), Some(bytes.into()));
        contents.manifest_unsynced.clear();
        Ok(())
    }

    fn write_manifest(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut contents = self.step()?;
        let at = offset as usize;
        contents.manifest_unsynced.push((at, bytes.into()));
        contents.manifest.as_mut().expect("it was created")[at..at + bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn sync_manifest(&mut self) -> io::Result<()> {
        let mut contents = self.step()?;
        contents.manifest_synced = contents.manifest.clone();
        contents.manifest_unsynced.clear();
        Ok(())
    }
}
