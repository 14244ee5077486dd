//! Spaces out large snapshots. They then write no more to the disk than the log does, and the log outlasts the transfer
//! of one to a follower.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use registry_storage::Store;

/// A snapshot below this size costs too little to be put off.
const SMALL_BYTES: u64 = 1 << 20;

/// How many times its size the log may grow after a snapshot that a follower is sent. The next snapshot purges the entries
/// that the follower needs afterwards. Over a link of twice the rate of writes, it has caught up before the log has grown by
/// three times: once before the transfer begins, and twice while it receives the snapshot and that backlog.
const SENT_FACTOR: u64 = 4;

/// Decides whether to take a snapshot that a trigger asks for. Cheap to clone.
#[derive(Clone, Default)]
pub struct SnapshotSpacing {
    is_demanded: Arc<AtomicBool>,
    /// The index of the newest snapshot that this node has begun to send.
    sent: Arc<AtomicU64>,
}

impl SnapshotSpacing {
    /// Lets the next snapshot pass, for an operator who has asked for it.
    pub fn demand(&self) {
        self.is_demanded.store(true, Ordering::Relaxed);
    }

    /// Notes that a follower is sent the snapshot that ends at `index`.
    pub fn note_transfer(&self, index: u64) {
        self.sent.fetch_max(index, Ordering::Relaxed);
    }

    /// Returns whether the log has grown enough since the last snapshot. A nearly full disk cannot wait.
    pub fn allows(&self, store: &Store) -> bool {
        let growth_min = store.snapshot().filter(|last| last.bytes >= SMALL_BYTES).map_or(0, |last| {
            let is_sent = last.index == self.sent.load(Ordering::Relaxed);
            if is_sent { last.bytes * SENT_FACTOR } else { last.bytes }
        });
        self.is_demanded.swap(false, Ordering::Relaxed)
            || store.bytes_since_snapshot() >= growth_min
            || store.space().for_proposals().is_err()
    }
}
