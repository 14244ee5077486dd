//! An in-memory backend for tests. A simulated power failure keeps the synced data and any prefix of the unsynced
//! writes. Any write or sync can be made to fail.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard},
};

use crate::{Backend, Disk, Tree, pair::Pair};

type Key = (Tree, Vec<u8>);
type Pairs = BTreeMap<Key, Vec<u8>>;

/// The current data, and the part that would survive a power failure.
#[derive(Debug, Default, Clone)]
struct Contents {
    now: Pairs,
    synced: Pairs,
    /// The writes since the last sync, in order. `None` is a removal.
    unsynced: Vec<(Key, Option<Vec<u8>>)>,
    manifest: Option<Vec<u8>>,
    manifest_synced: Option<Vec<u8>>,
    /// The manifest writes since its last sync.
    manifest_unsynced: Vec<(usize, Vec<u8>)>,
    aside: BTreeMap<u32, Pairs>,
    /// Calls that change something or make it durable.
    steps: usize,
    /// The number of database syncs.
    syncs: usize,
    fails: Fails,
}

#[derive(Debug, Default, Clone, Copy)]
enum Fails {
    #[default]
    Never,
    /// This step and all later ones fail, as after a machine or process crash.
    From(usize),
    /// Only this step fails, as when the kernel reports a lost write once.
    Once(usize),
}

#[derive(Debug, Clone, Default)]
pub struct Memory(Arc<Mutex<Contents>>);

impl Memory {
    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().expect("lock is not poisoned")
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
        if failed { Err(io::Error::other("injected I/O error")) } else { Ok(contents) }
    }

    /// Returns the state after a power failure that keeps the fraction `kept` (0 to 1) of the unsynced database writes.
    /// The manifest is a separate file: it keeps the fraction `manifest_kept` of its writes, and the next write is
    /// torn.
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

    /// Returns every state that a power failure could leave: each prefix of the database writes with each prefix of the
    /// manifest writes, with and without a torn next manifest write. The flag is true for the torn states.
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

    /// Returns the state after the process is killed, which keeps all writes.
    pub fn killed(&self) -> Self {
        let contents = self.contents();
        let left = Contents { fails: Fails::Never, steps: 0, ..contents.clone() };
        Self(Arc::new(Mutex::new(left)))
    }

    /// Lets `steps` more steps succeed and fails all later ones.
    pub fn fail_after(&self, steps: usize) {
        let mut contents = self.contents();
        contents.fails = Fails::From(contents.steps + steps);
    }

    /// Lets `steps` more steps succeed and fails only the next one.
    pub fn fail_once_after(&self, steps: usize) {
        let mut contents = self.contents();
        contents.fails = Fails::Once(contents.steps + steps);
    }

    /// Stops injecting failures.
    pub fn repair(&self) {
        self.contents().fails = Fails::Never;
    }

    /// Steps so far.
    pub fn steps(&self) -> usize {
        self.contents().steps
    }

    /// Database syncs so far.
    pub fn syncs(&self) -> usize {
        self.contents().syncs
    }

    /// Changes the last value of a tree.
    pub fn edit(&self, tree: Tree, edit: impl FnOnce(&mut Vec<u8>)) {
        let mut contents = self.contents();
        let value =
            contents.now.iter_mut().filter(|(key, _)| key.0 == tree).map(|(_, value)| value).next_back();
        edit(value.expect("the tree is not empty"));
    }

    /// Changes the manifest.
    pub fn edit_manifest(&self, edit: impl FnOnce(&mut Option<Vec<u8>>)) {
        edit(&mut self.contents().manifest);
    }

    /// The numbers of the databases that were set aside.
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

    fn kind(&self) -> crate::StoreKind {
        crate::StoreKind::Sled
    }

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
        contents.manifest.as_mut().expect("manifest exists")[at..at + bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn sync_manifest(&mut self) -> io::Result<()> {
        let mut contents = self.step()?;
        contents.manifest_synced = contents.manifest.clone();
        contents.manifest_unsynced.clear();
        Ok(())
    }
}
