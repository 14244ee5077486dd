//! The traits between the store and its files, and a sled wrapper that makes writes durable.
//!
//! On Linux, sled's `flush()` calls `sync_file_range`, which neither flushes the device cache nor journals the file
//! size. A power failure therefore loses nearly everything that sled has confirmed. [`Sled::sync`] calls `flush()`,
//! then `fdatasync` on the database file, and also syncs the small files and directories beside it when they have
//! changed.
//!
//! sled's `apply_batch` is not used, because it takes a lock that all databases in the process share. Plain inserts do
//! not.

use std::{
    fs::{self, File},
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use failpoints::Bug;

/// The key spaces of a store. The discriminants are part of the on-disk format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tree {
    /// Frames of the log.
    Log = 0,
    /// Vote, ids, pointers.
    Meta = 1,
    /// Chunks of snapshots.
    Snapshot = 2,
}

impl Tree {
    /// Returns the tree with the given discriminant.
    pub fn of(number: u8) -> Option<Self> {
        [Self::Log, Self::Meta, Self::Snapshot].into_iter().find(|tree| *tree as u8 == number)
    }
}

/// A key and its value, as stored.
pub type Pair = (Vec<u8>, Vec<u8>);

/// The key-value interface of the database. Writes are durable only after [`Disk::sync`] has returned.
pub trait Disk: Send + 'static {
    /// Inserts or replaces a value.
    fn put(&mut self, tree: Tree, key: &[u8], value: &[u8]) -> io::Result<()>;
    /// Removes a value. Does nothing if the key is absent.
    fn remove(&mut self, tree: Tree, key: &[u8]) -> io::Result<()>;
    /// The value under a key.
    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Vec<u8>>>;
    /// All pairs whose keys start with `prefix`, in key order.
    fn scan(&self, tree: Tree, prefix: &[u8]) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_>;
    /// Makes all earlier writes durable.
    fn sync(&mut self) -> io::Result<()>;
}

/// The location of a store: one database, its manifest, and the damaged databases that were set aside. Any call may
/// fail or be interrupted by a crash.
pub trait Backend: Send + 'static {
    /// The database.
    type Disk: Disk;
    /// Whether there is a database.
    fn has_database(&self) -> io::Result<bool>;
    /// Opens or creates the database. Returns [`io::ErrorKind::InvalidData`] if it is damaged.
    fn open(&mut self) -> io::Result<Self::Disk>;
    /// Removes a database that holds nothing yet. Durable on return.
    fn discard(&mut self) -> io::Result<()>;
    /// Whether a damaged database was set aside under `number`.
    fn is_aside(&self, number: u32) -> io::Result<bool>;
    /// Moves the closed database aside, if there is one. Durable on return.
    fn set_aside(&mut self, number: u32) -> io::Result<()>;
    /// Reads the manifest, if there is one.
    fn read_manifest(&self) -> io::Result<Option<Vec<u8>>>;
    /// Creates the manifest atomically. Durable on return.
    fn create_manifest(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Writes to the manifest. Durable after [`Backend::sync_manifest`].
    fn write_manifest(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()>;
    /// Makes all earlier writes to the manifest durable.
    fn sync_manifest(&mut self) -> io::Result<()>;
}

/// Wraps the result of each call that writes the journal or the manifest, so that unit tests can make it fail.
pub(super) fn inject_io_error<T>(answer: io::Result<T>) -> io::Result<T> {
    #[cfg(test)]
    super::tests::calls::called()?;
    answer
}

/// Runs `work` and converts a panic inside the database into an error.
pub(super) fn catch_panic<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    // State left behind by a panic is never used again.
    catch_unwind(AssertUnwindSafe(work))
        .unwrap_or_else(|panic| Err(invalid_data(format!("the database panicked: {}", panic_text(&*panic)))))
}

pub(super) fn invalid_data(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// A sled database whose `sync` is durable.
pub struct Sled {
    db: sled::Db,
    log: sled::Tree,
    meta: sled::Tree,
    snapshot: sled::Tree,
    syncer: FileSyncer,
}

/// Size of sled's cache. It is small, to leave the node's memory for the catalog.
const CACHE_BYTES: u64 = 32 << 20;

impl Sled {
    /// Opens or creates the database in `dir`. Panics inside sled, which damage can cause, become errors.
    pub fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        remove_unfinished_snapshots(dir)?;
        let path = dir.to_path_buf();
        let opened = catch_unwind(move || {
            let db =
                sled::Config::new().path(path).flush_every_ms(None).cache_capacity(CACHE_BYTES).open()?;
            Ok((db.open_tree("log")?, db.open_tree("meta")?, db.open_tree("snapshot")?, db))
        });
        let (log, meta, snapshot, db) = match opened {
            Ok(opened) => opened.map_err(into_io)?,
            Err(panic) => return Err(io::Error::new(io::ErrorKind::InvalidData, panic_text(&*panic))),
        };
        let mut sled = Self { db, log, meta, snapshot, syncer: FileSyncer::new(dir)? };
        sled.sync()?;
        Ok(sled)
    }

    fn tree(&self, tree: Tree) -> &sled::Tree {
        match tree {
            Tree::Log => &self.log,
            Tree::Meta => &self.meta,
            Tree::Snapshot => &self.snapshot,
        }
    }
}

impl Disk for Sled {
    fn put(&mut self, tree: Tree, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.tree(tree).insert(key, value).map(drop).map_err(into_io)
    }

    fn remove(&mut self, tree: Tree, key: &[u8]) -> io::Result<()> {
        self.tree(tree).remove(key).map(drop).map_err(into_io)
    }

    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        Ok(self.tree(tree).get(key).map_err(into_io)?.map(|v| v.to_vec()))
    }

    fn scan(&self, tree: Tree, prefix: &[u8]) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        let pairs = self.tree(tree).scan_prefix(prefix);
        Box::new(pairs.map(|pair| pair.map(|(k, v)| (k.to_vec(), v.to_vec())).map_err(into_io)))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.db.flush().map_err(into_io)?;
        self.syncer.sync()
    }
}

/// Two changes of a directory within this interval may get the same mtime, because the kernel's file clock ticks only
/// every 10 ms in the worst case.
const TICK: Duration = Duration::from_millis(20);

/// Syncs the files and directories that sled's own flush does not make durable.
struct FileSyncer {
    dir: PathBuf,
    db: File,
    /// The last seen mtimes of the directories, and when they were first seen.
    changed: Option<([Option<SystemTime>; 2], Instant)>,
    /// Whether every change that could have those mtimes is synced.
    settled: bool,
}

impl FileSyncer {
    fn new(dir: &Path) -> io::Result<Self> {
        let db = File::options().read(true).write(true).open(dir.join("db"))?;
        Ok(Self { dir: dir.to_path_buf(), db, changed: None, settled: false })
    }

    fn sync(&mut self) -> io::Result<()> {
        if failpoints::is(Bug::SkipFdatasync) {
            return Ok(());
        }
        self.db.sync_data()?;
        self.sync_names_if_changed(Instant::now()).map(drop)
    }

    /// Syncs the small files and directories if they may have changed. Returns whether it synced them.
    fn sync_names_if_changed(&mut self, now: Instant) -> io::Result<bool> {
        let times = [changed_at(&self.dir), changed_at(&self.dir.join("blobs"))];
        let since = match self.changed {
            Some((known, since)) if known == times => since,
            _ => {
                self.changed = Some((times, now));
                self.settled = false;
                now
            }
        };
        if self.settled {
            return Ok(false);
        }
        self.sync_names()?;
        self.settled = now.duration_since(since) >= TICK;
        Ok(true)
    }

    /// Syncs the small files and their directories, up to the parent of the database directory.
    fn sync_names(&self) -> io::Result<()> {
        for dir in [self.dir.clone(), self.dir.join("blobs")] {
            if !dir.is_dir() {
                continue;
            }
            for entry in fs::read_dir(&dir)? {
                let path = entry?.path();
                match File::open(&path) {
                    Ok(file) if path.is_file() => file.sync_all()?,
                    // sled may remove its old snapshot files at any time.
                    Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                    _ => {}
                }
            }
            File::open(&dir)?.sync_all()?;
        }
        match self.dir.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => File::open(parent)?.sync_all(),
            _ => Ok(()),
        }
    }
}

fn changed_at(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|m| m.modified()).ok()
}

/// Removes the temporary file that sled leaves when it is killed while opening. The file holds no needed data and makes
/// every later open fail.
fn remove_unfinished_snapshots(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with("snap.") && name.ends_with(".generating") {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

fn into_io(error: sled::Error) -> io::Error {
    match error {
        sled::Error::Io(error) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other.to_string()),
    }
}

pub(super) fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text =
        panic.downcast_ref::<String>().cloned().or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).into()));
    text.unwrap_or_else(|| "the database could not be opened".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The kernel's file clock is coarse. A file created within the same tick as another leaves the directory's mtime
    /// unchanged, and must still be synced.
    #[test]
    fn change_within_one_mtime_tick_is_synced() {
        let dir = tempfile::tempdir().expect("tempdir");
        fs::write(dir.path().join("db"), "").expect("write file");
        let mut syncer = FileSyncer::new(dir.path()).expect("open the db file");
        let start = Instant::now();
        let mut synced_after =
            |ms| syncer.sync_names_if_changed(start + Duration::from_millis(ms)).expect("sync");
        assert!(synced_after(0), "the first call must sync");
        // Another file may have been created within the same tick of the kernel's clock.
        assert!(synced_after(5) && synced_after(500), "a change may share the recorded mtime");
        assert!(!synced_after(501) && !synced_after(10_000), "an unchanged directory needs no sync");
        fs::write(dir.path().join("snap.1"), "").expect("write file");
        let moved = SystemTime::now() + Duration::from_secs(1);
        File::open(dir.path()).and_then(|dir| dir.set_modified(moved)).expect("set mtime");
        assert!(synced_after(10_001) && synced_after(10_021) && !synced_after(10_022));
    }
}
