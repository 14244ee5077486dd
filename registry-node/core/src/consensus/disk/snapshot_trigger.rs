//! Decides when the size of the log calls for a snapshot.
//!
//! openraft triggers snapshots, and purges the log behind them, by counting entries, but a few large entries can fill a small
//! disk. So a snapshot is also due after a number of bytes. That number is lower on a nearly full disk: writes are rejected
//! there, so no further entry would ever trigger a snapshot.

use std::time::Duration;

use registry_storage::{SLED_SPACE_FACTOR, Store, StoreKind};
use tokio::time::Instant;

/// Bytes of log that trigger a snapshot, however few entries they are. At most as much again is kept behind the snapshot:
/// 1,000 entries of 60 KiB. Unit tests use a limit that they can reach.
const LOG_BYTES_MAX: u64 = if cfg!(test) { 1 << 20 } else { 64 << 20 };
/// The limit for the log's disk space on a nearly full disk. With a lower one,
/// the snapshot could take more space than purging the log frees.
const LOG_BYTES_MAX_FULL: u64 = LOG_BYTES_MAX / 4;
/// Minimum interval between two attempts. An attempt fails if there is no space for the snapshot.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(super) struct SnapshotTrigger {
    not_before: Instant,
}

impl SnapshotTrigger {
    pub fn new() -> Self {
        Self { not_before: Instant::now() }
    }

    /// Returns whether to take a snapshot now. Returns true at most once per [`RETRY_INTERVAL`].
    pub fn is_due(&mut self, now: Instant, store: &Store) -> bool {
        let due = now >= self.not_before && is_log_too_large(store);
        if due {
            self.not_before = now + RETRY_INTERVAL;
        }
        due
    }
}

fn is_log_too_large(store: &Store) -> bool {
    let full = store.space().for_proposals().is_err();
    let space_factor = if store.kind() == StoreKind::Sled { SLED_SPACE_FACTOR } else { 1 };
    store.bytes_since_snapshot() >= if full { LOG_BYTES_MAX_FULL / space_factor } else { LOG_BYTES_MAX }
}
