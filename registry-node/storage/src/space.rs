//! Free disk space: thresholds below which new work is rejected, and a ballast file that lets a node start on a full
//! disk.
//!
//! sled cannot continue after a write fails on a full disk, and cannot be opened on one either. Proposals are therefore
//! rejected while there is still space for the writes in flight. A ballast file of a few megabytes is deleted at
//! startup if the space is needed.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use nix::{
    fcntl::{FallocateFlags, fallocate},
    sys::statvfs::statvfs,
};
use tracing::{error, info, warn};

use super::directory::{BALLAST, create_dir};
use crate::SLED_SPACE_FACTOR;

/// The minimum interval between `statvfs` calls. A node writes a few megabytes in this time, far less than the
/// threshold.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The free space that even a new leader's entries leave. sled grows its file by 512 KiB at a time.
const ELECTION_FREE_MIN: u64 = 2 << 20;

/// The disk has too little free space. Nothing was written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the disk of {} is nearly full: {} MiB are free, and writes need {} MiB. Free space or enlarge the \
     disk; no restart is needed", .dir.display(), .free >> 20, .needed >> 20
)]
pub struct Full {
    /// The node's directory.
    pub dir: PathBuf,
    /// Bytes that are free.
    pub free: u64,
    /// Free bytes required.
    pub needed: u64,
}

/// Monitors the free space on the disk of a node's directory. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Space(Option<Arc<Inner>>);

#[derive(Debug)]
struct Inner {
    dir: PathBuf,
    free_min: u64,
    ballast: u64,
    seen: Mutex<Seen>,
}

#[derive(Debug)]
struct Seen {
    at: Instant,
    free: u64,
    /// Whether the last logged state was that the disk is nearly full.
    logged_full: bool,
}

impl Space {
    /// Unlimited space, for backends that do not use files.
    pub fn unbounded() -> Self {
        Self(None)
    }

    /// Monitors `dir`, creating it if necessary. Proposals are rejected below `free_min` free bytes, and 0 disables the
    /// check. If fewer than `ballast` bytes are free, the ballast file is deleted so that the store can be opened.
    pub fn of(dir: &Path, free_min: u64, ballast: u64) -> io::Result<Self> {
        create_dir(dir)?;
        let free = free_bytes(dir)?;
        if free < ballast && fs::exists(dir.join(BALLAST))? {
            warn!(dir = %dir.display(), free_mib = free >> 20, "the disk is full: deleted the ballast file");
            fs::remove_file(dir.join(BALLAST))?;
        }
        let seen = Seen { at: Instant::now(), free: free_bytes(dir)?, logged_full: false };
        Ok(Self(Some(Arc::new(Inner { dir: dir.into(), free_min, ballast, seen: Mutex::new(seen) }))))
    }

    /// Free bytes, measured at most 200 ms ago. Returns `None` for unlimited space.
    pub fn free(&self) -> Option<u64> {
        self.0.as_ref().map(|inner| inner.free())
    }

    /// Checks that there is enough space to accept a proposal.
    pub fn for_proposals(&self) -> Result<(), Full> {
        self.needs(|free_min| free_min)
    }

    /// Checks that there is enough space to become leader. This takes twice the threshold, because a node just above it
    /// would soon be full again.
    pub fn for_leadership(&self) -> Result<(), Full> {
        self.needs(|free_min| free_min.saturating_mul(2))
    }

    /// Checks that there is space for `bytes` of replicated data. Replication may use half of the reserve, because
    /// followers must be able to store what the leader has accepted.
    pub fn for_replication(&self, bytes: u64) -> Result<(), Full> {
        self.needs(|free_min| (free_min / 2).saturating_add(bytes))
    }

    /// Checks that there is space for `bytes` of the entries that a new leader must commit before it can serve reads.
    /// They may use nearly all of the reserve.
    pub fn for_election(&self, bytes: u64) -> Result<(), Full> {
        self.needs(|free_min| (free_min / 2).min(ELECTION_FREE_MIN + SLED_SPACE_FACTOR * bytes))
    }

    fn needs(&self, needed: impl FnOnce(u64) -> u64) -> Result<(), Full> {
        let Some(inner) = self.0.as_ref().filter(|inner| inner.free_min > 0) else { return Ok(()) };
        let (free, needed) = (inner.free(), needed(inner.free_min));
        if free < needed { Err(Full { dir: inner.dir.clone(), free, needed }) } else { Ok(()) }
    }

    /// Logs when the disk becomes full and when it recovers, and creates the ballast file if there is space for it.
    /// Blocks. Call it periodically.
    pub fn check_free_space(&self) {
        let Some(inner) = &self.0 else { return };
        let full = self.for_proposals();
        let logged_full = std::mem::replace(&mut inner.seen().logged_full, full.is_err());
        match full {
            Err(full) if !logged_full => error!(%full, "rejecting writes: the disk is nearly full"),
            Ok(()) if logged_full => {
                info!(dir = %inner.dir.display(), free_mib = inner.free() >> 20, "disk space is available: accepting writes again");
            }
            _ => {}
        }
        if inner.free() >= inner.ballast + inner.ballast.max(inner.free_min)
            && let Err(error) = inner.create_ballast()
        {
            warn!(%error, dir = %inner.dir.display(), "cannot create the ballast file: this node may not start on a full disk");
        }
    }
}

#[cfg(any(test, feature = "test-support"))]
impl Space {
    /// Simulates a disk that has ample space until [`Space::leave`] is called.
    pub fn simulated(free_min: u64) -> Self {
        /// Postpones the next `statvfs` call indefinitely.
        const NEVER: Duration = Duration::from_secs(1 << 30);
        let seen = Seen { at: Instant::now() + NEVER, free: 1 << 40, logged_full: false };
        Self(Some(Arc::new(Inner { dir: "/memory".into(), free_min, ballast: 0, seen: Mutex::new(seen) })))
    }

    /// Sets the simulated number of free bytes.
    pub fn leave(&self, free: u64) {
        self.0.as_ref().expect("space is not unbounded").seen().free = free;
    }
}

impl Inner {
    fn seen(&self) -> std::sync::MutexGuard<'_, Seen> {
        self.seen.lock().expect("lock is not poisoned")
    }

    fn free(&self) -> u64 {
        let mut seen = self.seen();
        if seen.at.elapsed() >= POLL_INTERVAL {
            seen.at = Instant::now();
            // If `statvfs` fails, the next write will fail too, which stops the process.
            seen.free = free_bytes(&self.dir).unwrap_or(seen.free);
        }
        seen.free
    }

    /// Allocates the ballast file unless it is fully allocated. Deleting a sparse file would free no space.
    fn create_ballast(&self) -> io::Result<()> {
        let path = self.dir.join(BALLAST);
        if self.ballast == 0 || fs::metadata(&path).is_ok_and(|m| m.blocks() * 512 >= self.ballast) {
            return Ok(());
        }
        let mut file = File::create(&path)?;
        let laid = match fallocate(&file, FallocateFlags::empty(), 0, self.ballast as i64) {
            Err(nix::Error::EOPNOTSUPP | nix::Error::ENOSYS) => {
                (0..self.ballast >> 20).try_for_each(|_| file.write_all(&[0; 1 << 20]))
            }
            other => other.map_err(io::Error::from),
        };
        match laid.and_then(|()| file.sync_all()) {
            Ok(()) => Ok(()),
            Err(error) => {
                let _ = fs::remove_file(&path); // a partial file wastes space; the next check retries
                Err(error)
            }
        }
    }
}

/// Bytes available to an unprivileged user, without the blocks reserved for root.
fn free_bytes(dir: &Path) -> io::Result<u64> {
    let disk = statvfs(dir)?;
    Ok(disk.blocks_available() * disk.fragment_size())
}
