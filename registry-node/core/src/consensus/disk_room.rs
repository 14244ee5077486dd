//! Where the lead belongs: with a disk that has room. A leader whose disk is nearly full refuses every write, though others
//! could take them.
//!
//! Each node says with what it answers to the audit, every second, whether it has room to lead. A leader that refuses
//! writes hands the lead over to a voter that does, if most voters do. Else it stays: one that has room alone would take
//! writes until the others can hold no more. Then no later leader could commit anything, so that reads and heartbeats end
//! as well. A program that says nothing counts as full.
//!
//! A follower without room refuses entries, and says why. While those that have room are no quorum, its leader refuses
//! writes, which would hang. Though it appends nothing new it hears when that is over: Raft sends what was refused again,
//! every second at least, until it is taken.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard},
    time::Duration,
};

use openraft::{Raft, async_runtime::watch::WatchReceiver};
use tokio::time::Instant;
use tonic::{
    Code, Status,
    metadata::{MetadataMap, MetadataValue},
};
use tracing::{info, warn};

use super::{
    Consensus, Error,
    state_machine::Machine,
    types::{LogId, Types},
};

/// Stands with an answer whose sender has room to lead.
const FIELD: &str = "has-room";
/// Between two times that one node hands the lead over for want of room: each keeps heartbeats waiting for a moment, and
/// gives every lease its grace.
const PAUSE: Duration = Duration::from_secs(60);

/// Says with an answer whether its sender has room to lead.
pub fn say(metadata: &mut MetadataMap, has_room: bool) {
    if has_room {
        metadata.insert(FIELD, MetadataValue::from_static("yes"));
    }
}

/// Whether the sender of an answer says that it has.
pub fn said(metadata: &MetadataMap) -> bool {
    metadata.contains_key(FIELD)
}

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
    pub fn check(&self, raft: &Raft<Types, Machine>) -> Result<(), Error> {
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

impl Consensus {
    /// Whether this node could take writes for a while if it led.
    pub(super) fn has_room_to_lead(&self) -> bool {
        !self.0.quarantine.is_on() && self.0.store.space().for_leading().is_ok()
    }

    /// Hands the lead over to a voter of `roomy`, who have room for it, if they are a majority, and this node has the lead
    /// and refuses writes for want of room. `next` is when it may do so.
    pub(super) async fn lead_where_there_is_room(&self, roomy: &BTreeSet<u64>, next: &mut Instant) {
        if self.0.store.space().for_proposals().is_ok() || Instant::now() < *next {
            return;
        }
        let voters = self.voters();
        if voters.intersection(roomy).count() <= voters.len() / 2 {
            return;
        }
        let fit = |id: &&u64| self.has_caught_up(**id).is_ok();
        let Some(&heir) = voters.intersection(roomy).find(fit) else { return };
        *next = Instant::now() + PAUSE;
        info!(node = self.0.id, heir, "the disk is nearly full: handing the lead over to a node with room");
        if let Err(error) = self.transfer(Some(heir)).await {
            warn!(%error, heir, "the lead was not handed over, and writes are refused for want of room");
        }
    }
}
