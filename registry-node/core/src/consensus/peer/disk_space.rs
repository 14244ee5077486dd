//! Tracks the followers that reject entries because their disks are full.
//!
//! While the voters with free space are not a quorum, the leader rejects writes, which would otherwise hang. The leader
//! notices recovery without appending anything: Raft resends rejected entries at least once a second until they are accepted.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
};

use openraft::{Raft, async_runtime::watch::WatchReceiver};
use tonic::{Code, Status};

use crate::consensus::{
    error::Error,
    store::state_machine::StateMachine,
    types::{LogId, Types},
};

/// The followers that rejected this leader's last request for lack of disk space, with their error messages.
#[derive(Default)]
pub struct Refusals(Mutex<BTreeMap<u64, String>>);

impl Refusals {
    /// Records a follower's response to entries or a snapshot. Not for heartbeats, which need no disk space.
    pub fn note<T>(&self, id: u64, answer: &Result<T, Status>) {
        match answer {
            Ok(_) => self.forget(id),
            Err(status) if status.code() == Code::ResourceExhausted => {
                self.all().insert(id, status.message().to_owned());
            }
            Err(_) => {}
        }
    }

    /// Treats a node as having space until its next rejection.
    pub fn forget(&self, id: u64) {
        self.all().remove(&id);
    }

    /// Fails with [`Error::DiskFull`] while this node is the leader and the voters with space are not a quorum.
    pub fn check(&self, raft: &Raft<Types, StateMachine>) -> Result<(), Error> {
        let refusals = self.all();
        if refusals.is_empty() {
            return Ok(());
        }
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(replication) = &metrics.replication else { return Ok(()) };
        // An up-to-date follower receives no entries, so it could not report that it has space again.
        let lacks = |at: &Option<LogId>| at.map(|at| at.index) < metrics.last_log_index;
        let full = |id: &u64| refusals.contains_key(id) && replication.get(id).is_some_and(lacks);
        // A joint configuration has two voter sets and needs a majority of each.
        let agree = |set: &BTreeSet<u64>| set.iter().filter(|&id| !full(id)).count() > set.len() / 2;
        if metrics.membership_config.get_joint_config().iter().all(agree) {
            return Ok(());
        }
        let voters = metrics.membership_config.voter_ids().filter(full);
        let said: Vec<String> = voters.map(|id| format!("Node {id}: {}", refusals[&id])).collect();
        Err(Error::DiskFull { why: format!("too few voters have free disk space. {}", said.join(". ")) })
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.0.lock().expect("the lock is not poisoned")
    }
}
