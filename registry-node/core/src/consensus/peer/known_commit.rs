//! The newest entry that a leader has reported as committed to this process.
//!
//! Every later leader must have that entry. Raft ensures this through the voters that have stored it, but a voter that
//! was restored from an old copy of its disk no longer does, and often cannot tell. A node therefore supports no
//! candidate that lacks the entry, not even itself. Among intact nodes, such a candidate could not win anyway.

use std::sync::Mutex;

use crate::consensus::types::LogId;

/// The id of that entry, if a leader has reported one.
#[derive(Default)]
pub struct KnownCommit(Mutex<Option<LogId>>);

impl KnownCommit {
    /// Records a leader's commit index.
    pub fn note(&self, committed: Option<LogId>) {
        let mut known = self.0.lock().expect("the lock is not poisoned");
        *known = committed.max(*known);
    }

    /// Returns whether a log that ends at `last` lacks a committed entry.
    pub fn is_after(&self, last: Option<LogId>) -> bool {
        *self.0.lock().expect("the lock is not poisoned") > last
    }
}
