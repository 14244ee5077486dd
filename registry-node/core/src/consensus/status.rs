//! The response header and the status that a node reports.

use std::{sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver;

use super::{
    Consensus,
    member::{Member, Role, role},
    peer::links::LinkState,
    types::LeaderState,
};

/// The header of every response.
#[derive(Debug, Clone)]
pub struct Header {
    /// The cluster's id.
    pub cluster_id: Arc<str>,
    /// The node that answered.
    pub node_id: u64,
    /// Its Raft term.
    pub term: u64,
    /// The catalog revision that the response reflects.
    pub revision: u64,
    /// Events up to here can no longer be replayed.
    pub compact_revision: u64,
    /// The leader, if one is known.
    pub leader: Option<Member>,
    /// The time since the last contact with a leader, or for which a follower has been stuck behind it. Zero on a leader
    /// that has a quorum.
    pub age: Duration,
}

/// A node's local status.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    /// Its own addresses, even if it has not been added to the cluster yet.
    pub node: Member,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// The last log entry it has applied.
    pub applied_index: u64,
    /// The last log index known to be committed.
    pub committed_index: u64,
    /// The last index in its log.
    pub last_log_index: u64,
    /// The last index in its snapshot.
    pub snapshot_index: u64,
    /// The last index purged from its log.
    pub purged_index: u64,
    /// Registered instances.
    pub instances: usize,
    /// Watchers connected to it.
    pub watchers: usize,
    /// The reason why it cannot serve linearizable reads, if one is known.
    pub not_ready: Option<String>,
    /// Whether it is out of service until its peers have repaired it.
    pub quarantined: bool,
    /// Hash of the catalog.
    pub catalog_hash: u64,
    /// The catalog's revision.
    pub revision: u64,
    /// Free bytes on the disk of its data directory, if the disk has a limit.
    pub disk_free: Option<u64>,
    /// The reason why it rejects proposals, if its disk is nearly full.
    pub disk_full: Option<String>,
    /// A warning if its disk is too slow for the election timeouts.
    pub disk_slow: Option<String>,
    /// For how long its pending fsync has lasted.
    pub fsync_age: Duration,
    /// For how long entries have waited without any being applied.
    pub stalled_for: Duration,
    /// The state of its link to each other member.
    pub links: Vec<LinkState>,
    /// A condition that needs an operator.
    pub alarm: Option<String>,
    /// Whether the cluster's rollback alarm is raised, or this node keeps writes that the cluster has lost.
    pub rolled_back: bool,
    /// Read index rounds that this node ran as the leader.
    pub quorum_rounds: u64,
    /// Read index requests that it sent to a remote leader.
    pub leader_rounds: u64,
}

/// The part of a [`NodeStatus`] that is cheap to read.
#[derive(Debug, Clone, Copy)]
pub struct NodePosition {
    /// The node's role.
    pub role: Role,
    /// Its term.
    pub term: u64,
    /// The last log entry it has applied.
    pub applied_index: u64,
    /// The last log index known to be committed.
    pub committed_index: u64,
    /// The last index in its log.
    pub last_log_index: u64,
    /// Whether it is out of service until its peers have repaired it.
    pub quarantined: bool,
    /// Registered instances.
    pub instances: usize,
    /// Hash of the catalog.
    pub catalog_hash: u64,
    /// The catalog's revision.
    pub revision: u64,
}

impl Consensus {
    /// Returns how old this node's knowledge may be. Contact with the leader does not count while a follower applies none
    /// of the committed entries that it lacks, so that its watchers move to another node.
    pub(super) fn age(&self, lead: &LeaderState) -> Duration {
        let contact = self.0.leadership.age(lead);
        match lead {
            LeaderState::Elsewhere { .. } => contact.max(self.0.health.waited()),
            _ => contact,
        }
    }

    /// Builds the header for a response at `revision`.
    pub fn header(&self, revision: u64, compact_revision: u64) -> Header {
        let lead = self.leader_state();
        let age = self.age(&lead);
        let leader = match lead {
            LeaderState::Here { .. } => {
                // Report the address recorded in the membership.
                let metrics = self.0.node.raft().server_metrics();
                let own = metrics.borrow_watched().membership_config.get_node(&self.0.node.id()).cloned();
                own.map(|address| Member::new(self.0.node.id(), address, Role::Leader))
            }
            LeaderState::Elsewhere { id, address } => Some(Member::new(id, address, Role::Leader)),
            LeaderState::Nowhere => None,
        };
        let (cluster_id, node_id) = (self.cluster_id(), self.0.node.id());
        let term = self.0.node.raft().metrics().borrow_watched().current_term;
        Header { cluster_id, node_id, term, revision, compact_revision, leader, age }
    }

    /// Returns how far this node's log and catalog have got.
    pub fn position(&self) -> NodePosition {
        let (instances, catalog_hash, revision) =
            self.0.node.watchable().read(|c| (c.len(), c.hash(), c.revision()));
        // Taken from the state machine, because openraft's metrics can lag behind the catalog.
        let applied_index = (*self.0.node.applied().borrow()).map_or(0, |id| id.index);
        let quarantined = self.quarantined().is_some();
        let metrics = self.0.node.raft().metrics();
        let metrics = metrics.borrow_watched();
        NodePosition {
            role: role(metrics.state),
            term: metrics.current_term,
            applied_index,
            committed_index: metrics.cluster_committed.map_or(0, |id| id.index),
            last_log_index: metrics.last_log_index.unwrap_or(0),
            quarantined,
            instances,
            catalog_hash,
            revision,
        }
    }

    /// This node's state.
    pub fn status(&self) -> NodeStatus {
        let [quorum_rounds, leader_rounds] = self.0.reads.rounds();
        let space = self.0.disk.space();
        // Clone to release the lock. Calls below borrow the metrics again, which would deadlock with a waiting writer.
        let metrics = self.0.node.raft().metrics().borrow_watched().clone();
        let position = self.position();
        let lead = self.leader_state();
        let age = self.0.leadership.age(&lead);
        let is_working =
            self.check_serving().and_then(|()| self.check_progress()).and_then(|()| self.caught_up());
        let not_ready = match (is_working.and_then(|()| self.0.members.level().check_initial_level()), lead) {
            (Err(error), _) => Some(error.to_string()),
            (_, LeaderState::Nowhere) => Some("no leader is known".into()),
            _ if age > 2 * self.election_max() => {
                Some(format!("no contact with the leader for {} ms", age.as_millis()))
            }
            _ => None,
        };
        NodeStatus {
            node: Member::new(self.0.node.id(), self.0.node.settings().own.clone(), position.role),
            role: position.role,
            term: position.term,
            applied_index: position.applied_index,
            committed_index: position.committed_index,
            last_log_index: position.last_log_index,
            snapshot_index: metrics.snapshot.map_or(0, |id| id.index),
            purged_index: metrics.purged.map_or(0, |id| id.index),
            instances: position.instances,
            watchers: self.0.node.watchable().watchers(),
            not_ready: not_ready.map(|symptom| self.explain_not_ready(symptom)),
            quarantined: position.quarantined,
            catalog_hash: position.catalog_hash,
            revision: position.revision,
            disk_free: space.free(),
            disk_full: space.for_proposals().err().map(|full| full.to_string()),
            disk_slow: self.disk_slow(),
            fsync_age: self.0.health.fsync_age(),
            stalled_for: self.0.health.waited(),
            links: self.0.node.peers().links().all().values().map(|link| link.state).collect(),
            alarm: self.alarm(),
            rolled_back: self.0.integrity.is_rolled_back(),
            quorum_rounds,
            leader_rounds,
        }
    }

    /// Adds the likely cause and its remedy to `symptom`, the reason why a linearizable read fails.
    pub fn explain_not_ready(&self, symptom: String) -> String {
        if self.check_serving().is_err() {
            return symptom; // it already names the cause
        }
        let causes =
            [self.0.members.monitor().unreachable_members(), self.0.members.monitor().flag_mismatch()];
        causes.into_iter().flatten().fold(symptom, |all, cause| format!("{all}; {cause}"))
    }

    /// Returns a condition that needs an operator: a halt, a quarantine, a catalog hash mismatch, a rollback, a
    /// flag that disagrees with the membership, or a bad link.
    pub fn alarm(&self) -> Option<String> {
        let halted = self.0.node.halted().map(str::to_owned).or_else(|| self.quarantined());
        let own =
            halted.or_else(|| self.0.integrity.alarm()).or_else(|| self.0.members.monitor().flag_mismatch());
        // The other conditions can last for long, and must not hide a bad link.
        own.into_iter().chain(self.0.health.bad_links()).reduce(|own, links| format!("{own}; {links}"))
    }
}
