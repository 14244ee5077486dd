//! The catalog hashes that a node records at regular log indices, for the corruption check.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};

/// A hash is recorded at every multiple of this index. The interval is short enough to detect a mismatch soon, and long
/// enough that busy nodes at different indices have checkpoints in common.
pub const CHECKPOINT_INTERVAL: u64 = 1_024;
/// Maximum checkpoints kept, or accepted from a peer. A node that lags by over 65,536 entries is compared once it
/// catches up.
pub const CHECKPOINTS_MAX: usize = 64;

/// The catalog hash after applying the log entry at `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashCheckpoint {
    pub index: u64,
    pub hash: u64,
}

/// This node's checkpoints. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct HashCheckpoints(Arc<Mutex<Checkpoints>>);

#[derive(Debug, Default)]
struct Checkpoints {
    /// Ascending, at most [`CHECKPOINTS_MAX`] - 1.
    regular: VecDeque<HashCheckpoint>,
    /// The latest hash. Idle nodes are all at the same index, so they can be compared immediately.
    newest: Option<HashCheckpoint>,
}

impl HashCheckpoints {
    /// Records the catalog hash after `index`.
    pub fn note(&self, index: u64, hash: u64) {
        let checkpoint = HashCheckpoint { index, hash };
        let mut state = self.state();
        state.newest = Some(checkpoint);
        if index.is_multiple_of(CHECKPOINT_INTERVAL) {
            state.regular.push_back(checkpoint);
            if state.regular.len() == CHECKPOINTS_MAX {
                state.regular.pop_front();
            }
        }
    }

    /// Replaces all checkpoints after installing a snapshot that ends at `index`.
    pub fn restart(&self, index: u64, hash: u64) {
        *self.state() =
            Checkpoints { regular: VecDeque::new(), newest: Some(HashCheckpoint { index, hash }) };
    }

    /// Returns at most [`CHECKPOINTS_MAX`] checkpoints, in ascending order of index.
    pub fn all(&self) -> Vec<HashCheckpoint> {
        let state = self.state();
        let newest = state.newest.filter(|newest| state.regular.back() != Some(newest));
        state.regular.iter().copied().chain(newest).collect()
    }

    fn state(&self) -> MutexGuard<'_, Checkpoints> {
        self.0.lock().expect("the lock is not poisoned")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoints_are_bounded_and_reset_by_snapshot() {
        let checkpoints = HashCheckpoints::default();
        (1..=100 * CHECKPOINT_INTERVAL + 5).for_each(|index| checkpoints.note(index, index));
        let all = checkpoints.all();
        assert_eq!(all.len(), CHECKPOINTS_MAX);
        assert!(all.is_sorted_by_key(|checkpoint| checkpoint.index), "{all:?}");
        assert_eq!(all.last().map(|checkpoint| checkpoint.index), Some(100 * CHECKPOINT_INTERVAL + 5));
        checkpoints.restart(7, 9);
        assert_eq!(checkpoints.all(), [HashCheckpoint { index: 7, hash: 9 }]);
    }
}
