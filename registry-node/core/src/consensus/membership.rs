//! Membership changes. Changes that would harm the cluster are rejected.

pub mod feature_level;
mod flag_check;
mod peer_monitor;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{ChangeMembers, async_runtime::watch::WatchReceiver, errors::ClientWriteError};
use tokio::time::{Instant, sleep};

use self::{feature_level::FeatureLevel, peer_monitor::PeerMonitor};
use super::{
    error::{Error, removed_id_message, stopping},
    leadership::{
        Leadership,
        followers::{answering, has_caught_up, liveness_window},
    },
    member::Member,
    node::Node,
    reads::{READ_INDEX_TIMEOUT, Reads},
    types::{Address, LeaderState},
};
use crate::config::MEMBERS_MAX;

/// How long a membership change may take: a learner may need a snapshot first.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(30);
/// A joint configuration that lasts this long counts as abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

/// Changes the members, and tracks their addresses and feature levels.
pub struct Members {
    node: Arc<Node>,
    reads: Arc<Reads>,
    level: Arc<FeatureLevel>,
    monitor: Arc<PeerMonitor>,
}

impl Members {
    pub fn new(
        node: Arc<Node>,
        leadership: Arc<Leadership>,
        reads: Arc<Reads>,
        level: Arc<FeatureLevel>,
    ) -> Arc<Self> {
        let monitor = PeerMonitor::new(node.clone(), leadership, reads.clone());
        Arc::new(Self { node, reads, level, monitor })
    }

    pub fn level(&self) -> &Arc<FeatureLevel> {
        &self.level
    }

    pub fn monitor(&self) -> &Arc<PeerMonitor> {
        &self.monitor
    }

    /// Adds a learner, whose address must already be validated. Leader only. Fails if the id was removed, if it belongs
    /// to a member with another name or address, or if the cluster is full. An existing member keeps its role.
    pub async fn add_learner(&self, member: Member) -> Result<(), Error> {
        // Make sure that all earlier removals are applied.
        self.reads.wait_for_read_index(Instant::now() + READ_INDEX_TIMEOUT).await?;
        if let Some(revision) = self.node.retired_at(member.id) {
            return Err(Error::Refused { why: removed_id_message(member.id, revision) });
        }
        let members = self.node.members();
        match members.iter().find(|known| known.id == member.id) {
            Some(known) if *known != (Member { role: known.role, ..member.clone() }) => {
                return Err(Error::Refused { why: existing_member_message(known) });
            }
            None if members.len() >= MEMBERS_MAX => {
                let why = format!("the cluster is full with {MEMBERS_MAX} members: remove one first");
                return Err(Error::Refused { why });
            }
            _ => {}
        }
        let address = Address { name: member.name, peer: member.peer, grpc: member.grpc, rest: member.rest };
        self.change(false, ChangeMembers::AddNodes(BTreeMap::from([(member.id, address)]))).await
    }

    /// Promotes learners to voters. Leader only. Fails until each has nearly caught up: a lagging or unreachable
    /// voter counts toward the quorum size, and removing it again would need a quorum.
    pub async fn promote(&self, ids: &[u64]) -> Result<(), Error> {
        ids.iter().try_for_each(|id| has_caught_up(&self.node, *id))?;
        let mut voters = self.node.target_voters();
        voters.extend(ids);
        self.check_new_voters(&voters).await?;
        self.change(true, ChangeMembers::AddVoterIds(ids.iter().copied().collect())).await
    }

    /// Removes a member permanently. Leader only. Fails if the remaining voters would have no reachable quorum.
    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        let only = BTreeSet::from([id]);
        if !self.node.voters().contains(&id) {
            return self.change(false, ChangeMembers::RemoveNodes(only)).await;
        }
        self.check_new_voters(&(&self.node.target_voters() - &only)).await?;
        self.change(true, ChangeMembers::RemoveVoters(only)).await
    }

    /// Submits a membership change to Raft and maps its error.
    async fn change(&self, in_two_steps: bool, change: ChangeMembers<u64, Address>) -> Result<(), Error> {
        // Raft refuses a change until a new leader has committed its first entry.
        if let LeaderState::Here { term } = self.node.leader_state()
            && self.node.applied().borrow().is_none_or(|id| id.leader_id.term < term)
        {
            self.reads.wait_for_read_index(Instant::now() + READ_INDEX_TIMEOUT).await?;
        }
        // A removed leader stays the leader briefly.
        if !self.node.voters().contains(&self.node.id()) {
            return Err(Error::NoLeader);
        }
        // Do not retain removed voters as learners, so that this also completes an abandoned removal.
        let changed = self.node.raft().change_membership(change, false);
        let Ok(changed) = tokio::time::timeout(MEMBERSHIP_TIMEOUT, changed).await else {
            return Err(Error::Unknown { why: "timed out waiting for the membership change".into() });
        };
        let Err(error) = changed else { return Ok(()) };
        Err(match error.into_api_error() {
            // The first of the two steps may have been committed.
            Some(ClientWriteError::ForwardToLeader(_)) if in_two_steps => {
                Error::Unknown { why: "leadership was lost".into() }
            }
            Some(ClientWriteError::ForwardToLeader(_)) => Error::NoLeader,
            Some(ClientWriteError::ChangeMembershipError(refused)) => {
                Error::Refused { why: refused.to_string() }
            }
            Some(other) => Error::Unknown { why: other.to_string() },
            None => stopping(),
        })
    }

    /// Completes abandoned voter changes until this node stops. A change of several voters takes two steps, as does
    /// every change by an earlier release. The joint configuration between them needs a majority of both the old and
    /// the new voters. It would persist forever if the leader crashed between the steps.
    pub async fn complete_changes(self: Arc<Self>) {
        let mut before = None;
        while !self.node.stopped() {
            sleep(ABANDONED_AFTER).await;
            let joint_config_log_id = self.node.joint_config_log_id();
            if joint_config_log_id.is_some() && joint_config_log_id == before {
                // An empty change performs only the second step, which also drops any node that was being removed.
                match self.change(false, ChangeMembers::AddVoterIds(BTreeSet::new())).await {
                    Ok(()) => tracing::info!("completed a change of voters that another leader had begun"),
                    Err(error) => tracing::warn!(%error, "failed to complete an abandoned change of voters"),
                }
            }
            before = joint_config_log_id;
        }
    }

    /// Checks that this leader can complete a change to `voters`.
    async fn check_new_voters(&self, voters: &BTreeSet<u64>) -> Result<(), Error> {
        self.check_quorum_reachable(voters).await?;
        // If this node is being removed, the first step would end its membership before it could take the second.
        let target = self.node.target_voters();
        if *voters != target && !target.contains(&self.node.id()) {
            return Err(Error::NoLeader);
        }
        Ok(())
    }

    /// Rejects a voter set without a reachable majority, because the change could never be completed or undone. A new
    /// leader has no responses yet, so this waits for one liveness window before it fails.
    async fn check_quorum_reachable(&self, voters: &BTreeSet<u64>) -> Result<(), Error> {
        let deadline = Instant::now() + liveness_window(&self.node);
        loop {
            let answering = {
                let metrics = self.node.raft().metrics();
                let metrics = metrics.borrow_watched();
                if metrics.replication.is_none() {
                    return Err(Error::NoLeader);
                }
                answering(&self.node, &metrics).intersection(voters).copied().collect::<BTreeSet<u64>>()
            };
            if answering.len() > voters.len() / 2 {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let why = format!(
                    "the change would leave the voters {voters:?}, of which only {answering:?} are reachable, so there would be \
                     no majority: start the others first, or remove an unreachable voter"
                );
                return Err(Error::Refused { why });
            }
            self.node.await_change(deadline).await;
        }
    }
}

/// Builds the error message for adding an existing member with another name or address.
fn existing_member_message(Member { id, name, peer, grpc, rest, .. }: &Member) -> String {
    format!(
        "node {id} is already a member, as {name:?} at {peer}, {grpc} and {rest}, and cannot be added again. If it has moved, \
         give the other nodes its peer address in --members or --peer-override. Otherwise replace it by a node with a new id: start `registry-node --id NEW --dir DIR --join HOST:PEER_PORT`, then \
         `registryctl cluster replace {id} REST_URL_OF_NEW`"
    )
}
