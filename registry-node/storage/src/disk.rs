//! The traits between the store and its files, and a sled wrapper that makes writes durable.
//!
//! On Linux, sled's `flush()` calls `sync_file_range`, which neither flushes the device cache nor journals the file
//! size. A power failure therefore loses nearly everything that sled has confirmed. [`Sled::sync`] calls `flush()`,
//! then `fdatasync` on the database file. sled also writes each page above 128 KiB to a blob file, which it never
//! syncs. A blob is synced before the database file refers to it, because sled's recovery skips a missing blob and
//! applies the writes after it.
//!
//! sled's `apply_batch` is avoided, because it takes a lock that all databases in the process share. Plain inserts do
//! not.

use std::{
    collections::HashSet,
    ffi::OsString,
    fs::{self, File},
    io,
    os::unix::fs::PermissionsExt,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    time::{Duration, Instant, SystemTime},
};

use failpoints::Bug;

use super::{StoreKind, pair::Pair, sled_log, sled_reads};

/// How long to wait for a store to close. Closing flushes buffered data, which can be slow on a busy disk.
pub(super) const RELEASE_WITHIN: Duration = Duration::from_secs(60);
pub(super) const RELEASE_POLL: Duration = Duration::from_millis(2);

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
    /// Returns unused space to the file system if that is worthwhile, given the `live` bytes of data and the `free` bytes
    /// of the disk. The contents do not change.
    fn defragment(&mut self, _live: u64, _free: u64) -> io::Result<()> {
        Ok(())
    }
}

/// The location of a store: one database, its manifest, and the damaged databases that were set aside. Any call may
/// fail or be interrupted by a crash.
pub trait Backend: Send + 'static {
    /// The database.
    type Disk: Disk;
    /// The log store, which determines the directory format and how the log is purged.
    fn kind(&self) -> StoreKind {
        StoreKind::Journal
    }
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

/// Wraps the result of each call that writes the store's files, so that unit tests can make it fail.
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

/// The error for a directory that another process has locked.
pub(super) fn in_use() -> io::Error {
    let what = "another process is using the directory: stop that process, or give this node its own --dir";
    io::Error::new(io::ErrorKind::ResourceBusy, what)
}

/// A sled database whose `sync` is durable.
pub struct Sled {
    db: sled::Db,
    log: sled::Tree,
    meta: sled::Tree,
    snapshot: sled::Tree,
    syncer: FileSyncer,
    /// The size of the values written or removed since the last sync.
    unsynced_bytes: usize,
}

/// Size of sled's cache. A node rarely reads what it has written, and the kernel caches the file as well. Whatever the
/// size, sled keeps one page in each of its 256 shards.
const CACHE_BYTES: u64 = 1 << 20;
/// The size of changes after which a batch is synced early. sled overwrites the old copy of a page as soon as 512 KiB
/// of its log follow the new copy, which must be durable by then. It writes up to three bytes per byte changed.
const UNSYNCED_BYTES_MAX: usize = 128 << 10;
/// An estimate of what sled writes for a change in addition to the value.
pub(super) const CHANGE_OVERHEAD_BYTES: usize = 64;

impl Sled {
    /// Opens or creates the database in `dir`. Panics inside sled, which damage can cause, become errors.
    pub fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        make_private(dir)?;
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
        let mut sled = Self { db, log, meta, snapshot, syncer: FileSyncer::new(dir)?, unsynced_bytes: 0 };
        sled.sync()?;
        Ok(sled)
    }

    /// Runs after each change of a value of `bytes`. sled writes its log whenever a buffer is full, so a new blob cannot
    /// wait for the end of the batch.
    fn changed(&mut self, bytes: usize) -> io::Result<()> {
        self.unsynced_bytes += bytes + CHANGE_OVERHEAD_BYTES;
        if self.unsynced_bytes >= UNSYNCED_BYTES_MAX {
            self.sync()
        } else if self.syncer.blobs_changed() {
            self.syncer.sync_names_if_changed(Instant::now()).map(drop)
        } else {
            Ok(())
        }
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
        let written = match tree {
            Tree::Log => sled_log::put(&self.log, key, value),
            _ => self.tree(tree).insert(key, value).map(drop),
        };
        written.map_err(into_io)?;
        self.changed(value.len())
    }

    fn remove(&mut self, tree: Tree, key: &[u8]) -> io::Result<()> {
        let bytes = match tree {
            Tree::Log => sled_log::remove(&self.log, key),
            _ => self.tree(tree).remove(key).map(|old| old.map_or(0, |value| value.len())),
        };
        self.changed(bytes.map_err(into_io)?)
    }

    fn get(&self, tree: Tree, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        if tree == Tree::Log {
            return Ok(self.scan(tree, key).next().transpose()?.map(|(_, frame)| frame));
        }
        Ok(sled_reads::get(self.tree(tree), key).map_err(into_io)?.map(|v| v.to_vec()))
    }

    fn scan(&self, tree: Tree, prefix: &[u8]) -> Box<dyn Iterator<Item = io::Result<Pair>> + '_> {
        if tree == Tree::Log {
            return Box::new(sled_log::scan(&self.log, prefix).map(|pair| pair.map_err(into_io)));
        }
        let pairs = sled_reads::scan(self.tree(tree), prefix);
        Box::new(pairs.map(|pair| pair.map(|(k, v)| (k.to_vec(), v.to_vec())).map_err(into_io)))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.unsynced_bytes = 0;
        self.syncer.sync_names_if_changed(Instant::now())?;
        inject_io_error(self.db.flush().map_err(into_io))?;
        self.syncer.sync_database_file()
    }
}

/// Two changes of a directory within this interval may get the same mtime, because the kernel's file clock ticks only
/// every 10 ms in the worst case.
const TICK: Duration = Duration::from_millis(20);

/// Syncs the files and directories that sled's own flush does not make durable.
struct FileSyncer {
    /// The database's directory and its `blobs` directory.
    dirs: [PathBuf; 2],
    /// The same directories. Their mtimes are read for each write, which is quicker without a path.
    open_dirs: [File; 2],
    db: File,
    /// The names of the durable files in each directory. Except for `db`, sled writes a file once and never changes it.
    synced: [HashSet<OsString>; 2],
    /// The last seen mtimes of the directories, and when they were first seen.
    changed: Option<([Option<SystemTime>; 2], Instant)>,
    /// Whether every change that could have those mtimes is synced.
    settled: bool,
}

impl FileSyncer {
    /// Opens the database file, and makes the name of the database's directory durable.
    fn new(dir: &Path) -> io::Result<Self> {
        let db = File::options().read(true).write(true).open(dir.join("db"))?;
        if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            sync_path(parent)?;
        }
        let dirs = [dir.to_path_buf(), dir.join("blobs")];
        let open_dirs = [File::open(&dirs[0])?, File::open(&dirs[1])?];
        Ok(Self { dirs, open_dirs, db, synced: Default::default(), changed: None, settled: false })
    }

    fn sync_database_file(&self) -> io::Result<()> {
        if failpoints::is(Bug::SkipFdatasync) {
            return Ok(());
        }
        inject_io_error(self.db.sync_data())
    }

    /// Whether the `blobs` directory has certainly changed. A change within one [`TICK`] of the previous one may be missed.
    fn blobs_changed(&self) -> bool {
        self.changed.is_none_or(|([_, known], _)| known != mtime(&self.open_dirs[1]))
    }

    /// Syncs new files and their directories if there may be any. Returns whether it looked for them.
    fn sync_names_if_changed(&mut self, now: Instant) -> io::Result<bool> {
        let times = self.open_dirs.each_ref().map(mtime);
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
        for (dir, synced) in self.dirs.iter().zip(&mut self.synced).filter(|(dir, _)| dir.is_dir()) {
            sync_new_files(dir, synced)?;
        }
        self.settled = now.duration_since(since) >= TICK;
        Ok(true)
    }
}

fn mtime(dir: &File) -> Option<SystemTime> {
    dir.metadata().and_then(|about| about.modified()).ok()
}

/// Syncs the entries of `dir` that are not in `synced`, and `dir` itself if there are any. Then updates `synced`.
fn sync_new_files(dir: &Path, synced: &mut HashSet<OsString>) -> io::Result<()> {
    let names: HashSet<OsString> =
        fs::read_dir(dir)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<_>>()?;
    let new: Vec<&OsString> = names.difference(synced).collect();
    for name in &new {
        match sync_path(&dir.join(name)) {
            // sled may remove an obsolete file at any time.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    if !new.is_empty() {
        sync_path(dir)?;
    }
    *synced = names;
    Ok(())
}

fn sync_path(path: &Path) -> io::Result<()> {
    if failpoints::is(Bug::SkipFdatasync) {
        return Ok(());
    }
    inject_io_error(File::open(path)?.sync_all())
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
        sled::Error::Io(error) if error.to_string().starts_with("could not acquire lock") => in_use(),
        sled::Error::Io(error) => error,
        other => io::Error::new(io::ErrorKind::InvalidData, other.to_string()),
    }
}

pub(super) fn panic_text(panic: &(dyn std::any::Any + Send)) -> String {
    let text =
        panic.downcast_ref::<String>().cloned().or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).into()));
    text.unwrap_or_else(|| "the database could not be opened".into())
}

/// Gives a directory the mode 700, because keys are stored unencrypted. One that belongs to another user, as a container's
/// volume may, or whose file system has no modes, stays as it is.
pub(super) fn make_private(dir: &Path) -> io::Result<()> {
    match fs::set_permissions(dir, fs::Permissions::from_mode(0o700)) {
        Err(error)
            if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) =>
        {
            Ok(())
        }
        result => result,
    }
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
        fs::create_dir(dir.path().join("blobs")).expect("create directory");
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
