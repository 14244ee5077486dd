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

use super::{
    error::Error,
    state_machine::StateMachine,
    types::{LogId, Types},
};

/// Who had no room for what this leader sent last, and what it said.
#[derive(Default)]
pub struct Refusals(Mutex<BTreeMap<u64, String>>);

impl Refusals {
    /// Notes what a follower answers to entries or to a snapshot. Not to a heartbeat: that needs no room.
    pub fn note<T>(&self, id: u64, answer: &Result<T, Status>) {
        match answer {
            Ok(_) => self.forget(id),
            Err(status) if status.code() == Code::ResourceExhausted => {
                self.all().insert(id, status.message().to_owned());
            }
            Err(_) => {}
        }
    }

    /// From now on a node counts as one with room, until it refuses something.
    pub fn forget(&self, id: u64) {
        self.all().remove(&id);
    }

    /// Fails with [`Error::DiskFull`] while this node leads and the voters with room are no quorum.
    pub fn check(&self, raft: &Raft<Types, StateMachine>) -> Result<(), Error> {
        let refusals = self.all();
        if refusals.is_empty() {
            return Ok(());
        }
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let Some(replication) = &metrics.replication else { return Ok(()) };
        // Whoever lacks nothing is sent nothing, and could not say that it has room again.
        let lacks = |at: &Option<LogId>| at.map(|at| at.index) < metrics.last_log_index;
        let full = |id: &u64| refusals.contains_key(id) && replication.get(id).is_some_and(lacks);
        // While voters change there are two sets, and a majority of each is needed.
        let agree = |set: &BTreeSet<u64>| set.iter().filter(|&id| !full(id)).count() > set.len() / 2;
        if metrics.membership_config.get_joint_config().iter().all(agree) {
            return Ok(());
        }
        let voters = metrics.membership_config.voter_ids().filter(full);
        let said: Vec<String> = voters.map(|id| format!("Node {id}: {}", refusals[&id])).collect();
        Err(Error::DiskFull { why: format!("too few voters have room for more. {}", said.join(". ")) })
    }

    fn all(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.0.lock().expect("no panic while it is held")
    }
}
