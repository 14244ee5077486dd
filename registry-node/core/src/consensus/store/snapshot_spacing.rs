//! Spaces out the snapshots of a large key store, so that they write no more to the disk than the log does.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use registry_storage::Store;

/// A snapshot below this size costs too little to be put off.
const SMALL_BYTES: u64 = 1 << 20;

/// Decides whether to take a snapshot that a trigger asks for. Cheap to clone.
#[derive(Clone, Default)]
pub struct SnapshotSpacing {
    is_demanded: Arc<AtomicBool>,
}

impl SnapshotSpacing {
    /// Lets the next snapshot pass, for an operator who has asked for it.
    pub fn demand(&self) {
        self.is_demanded.store(true, Ordering::Relaxed);
    }

    /// Returns whether the log has grown by the size of the keys in the last snapshot. A nearly full disk cannot wait.
    pub fn allows(&self, store: &Store, key_bytes: u64) -> bool {
        let cost = key_bytes.min(store.snapshot().map_or(0, |last| last.bytes));
        self.is_demanded.swap(false, Ordering::Relaxed)
            || cost < SMALL_BYTES
            || store.bytes_since_snapshot() >= cost
            || store.space().for_proposals().is_err()
    }
}
