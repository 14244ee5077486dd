//! The catalog hashes that a node records at regular log indices, for the corruption check.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard},
};

/// A hash is kept at every index that this divides: often enough to find a difference soon, seldom enough that
/// nodes that are busy and never at the same index still have marks in common.
pub const CHECKPOINT_INTERVAL: u64 = 1_024;
/// Marks kept, and taken from a peer. A node that lags by more (65 536 entries) is compared once it is nearer.
pub const CHECKPOINTS_MAX: usize = 64;

/// What the catalog hashed to when `index` was the last log entry applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashCheckpoint {
    pub index: u64,
    pub hash: u64,
}

/// This node's marks. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct HashCheckpoints(Arc<Mutex<Checkpoints>>);

#[derive(Debug, Default)]
struct Checkpoints {
    /// Ascending, at most [`CHECKPOINTS_MAX`] - 1.
    regular: VecDeque<HashCheckpoint>,
    /// Nodes that are idle are all at one index: there they are compared at once.
    newest: Option<HashCheckpoint>,
}

impl HashCheckpoints {
    /// Notes what the catalog hashes to after `index`.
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

    /// Forgets all: what was applied so far has been replaced by a snapshot that ends at `index`.
    pub fn restart(&self, index: u64, hash: u64) {
        *self.state() =
            Checkpoints { regular: VecDeque::new(), newest: Some(HashCheckpoint { index, hash }) };
    }

    /// All of them, ascending by index, at most [`CHECKPOINTS_MAX`].
    pub fn all(&self) -> Vec<HashCheckpoint> {
        let state = self.state();
        let newest = state.newest.filter(|newest| state.regular.back() != Some(newest));
        state.regular.iter().copied().chain(newest).collect()
    }

    fn state(&self) -> MutexGuard<'_, Checkpoints> {
        self.0.lock().expect("no panic while it is held")
    }
}

/// What a peer answers.
#[derive(Debug)]
pub enum HashResponse {
    /// What it says of itself.
    Hashes {
        /// None if it hashes by another definition.
        checkpoints: Vec<HashCheckpoint>,
        /// The feature level that it understands.
        understands: u32,
        /// Whether it has room to lead.
        has_space: bool,
    },
    /// It knows why this node may not take part: it was removed, or understands less than the cluster's feature level.
    Refused(String),
    /// Nothing.
    Silence,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_few_and_a_snapshot_replaces_them() {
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
