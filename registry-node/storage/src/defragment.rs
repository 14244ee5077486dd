//! Returns a sled database's unused space to the file system.
//!
//! sled reuses the space of removed keys, but rarely shrinks its file. A node whose log has filled the disk would
//! therefore refuse writes even after a purge. The live data is copied to `sled.new`, and the two directories are
//! exchanged atomically. Both hold the same data, so after a crash `sled.new` is simply deleted.

use std::{
    fs::{self, File, TryLockError},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    time::Instant,
};

use rustix::fs::{CWD, RenameFlags, renameat_with};
use tracing::{info, warn};

use super::disk::{Disk, RELEASE_POLL, RELEASE_WITHIN, Sled, Tree, inject_io_error};

/// The disk space of a nearly empty database, with a margin: a few segments of 512 KiB.
const EMPTY_BYTES: u64 = 4 << 20;
/// An upper bound for the disk space that sled takes per byte of newly written data. It writes a value once, and again
/// with each split of its page.
pub const SLED_SPACE_FACTOR: u64 = 4;

/// Whether a copy of `live` bytes of data fits into `free` bytes, and is smaller than the database in `dir`.
pub(super) fn is_worthwhile(dir: &Path, live: u64, free: u64) -> io::Result<bool> {
    let copy = live.saturating_mul(SLED_SPACE_FACTOR).saturating_add(EMPTY_BYTES);
    Ok(copy <= free && copy <= allocated(dir)?)
}

/// Replaces the database in `dir` with a compact copy, and returns it. If the copy cannot be made, returns the original.
/// An error is fatal, because the database is then closed or not known to be durable.
pub(super) fn defragment(mut sled: Sled, dir: &Path) -> io::Result<Sled> {
    sled.sync()?;
    let (before, copy) = (allocated(dir)?, copy_path(dir));
    let copied = write_copy(&sled, &copy);
    // sled finds its blobs by path, so neither database may be open during the exchange.
    close(sled, dir)?;
    let exchanged = copied.and_then(|()| Ok(renameat_with(CWD, dir, CWD, &copy, RenameFlags::EXCHANGE)?));
    // The exchange must be durable before the old database is deleted.
    inject_io_error(File::open(dir.join(".."))?.sync_all())?;
    remove_copy(dir)?;
    match exchanged {
        Ok(()) => {
            let (before_mib, after_mib) = (before >> 20, allocated(dir)? >> 20);
            info!(dir = %dir.display(), before_mib, after_mib, "defragmented the database");
        }
        Err(error) => {
            warn!(dir = %dir.display(), %error, "cannot defragment the database: free disk space instead")
        }
    }
    Sled::open(dir)
}

/// Deletes what a defragmentation has left beside the database in `dir`.
pub(super) fn remove_copy(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(copy_path(dir)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn copy_path(dir: &Path) -> PathBuf {
    dir.with_added_extension("new")
}

/// Copies all keys to a new database in `to`, which is durable and closed on return.
fn write_copy(from: &Sled, to: &Path) -> io::Result<()> {
    let mut copy = Sled::open(to)?;
    for tree in [Tree::Log, Tree::Meta, Tree::Snapshot] {
        for pair in from.scan(tree, &[]) {
            let (key, value) = pair?;
            copy.put(tree, &key, &value)?;
        }
    }
    copy.sync()?;
    close(copy, to)
}

/// Closes a database and waits for its lock, which sled's threads hold until their last write has returned.
fn close(sled: Sled, dir: &Path) -> io::Result<()> {
    drop(sled);
    let (file, deadline) = (File::open(dir.join("db"))?, Instant::now() + RELEASE_WITHIN);
    loop {
        match file.try_lock() {
            Ok(()) => return file.unlock(),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                std::thread::park_timeout(RELEASE_POLL)
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// The disk space of the files below `dir`, in bytes.
fn allocated(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        bytes += match entry.metadata() {
            Ok(about) if about.is_dir() => allocated(&entry.path())?,
            // sled may remove an obsolete blob at any time.
            about => about.map_or(0, |about| about.blocks() * 512),
        };
    }
    Ok(bytes)
}
