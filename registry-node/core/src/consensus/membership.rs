//! Membership changes and leadership transfer. Changes that would harm the cluster are rejected.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{
    ChangeMembers, RaftMetrics, async_runtime::watch::WatchReceiver, errors::ClientWriteError,
    raft::VoteRequest, vote::RaftLeaderId,
};
use tokio::time::{Instant, sleep};

use super::{
    Consensus,
    error::{Error, removed_id_message, stopping},
    reads::READ_INDEX_TIMEOUT,
    status::Member,
    types::{Address, LeaderState, LogId, Types, Vote},
};
use crate::{config::MEMBERS_MAX, sim_context::scoped};

/// How long a leader that stops waits for its successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum lag of a learner at promotion, in entries. This many replicate within one or two heartbeats.
const PROMOTION_LAG_MAX: u64 = 100;
/// How long a membership change may take: a learner may need a snapshot first.
pub(super) const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(30);
/// A joint configuration that lasts this long counts as abandoned.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

impl Consensus {
    /// Adds a learner, whose address must already be validated. Leader only. Fails if the id was removed, if it belongs
    /// to a member with another name or address, or if the cluster is full. An existing member keeps its role.
    pub async fn add_learner(&self, member: Member) -> Result<(), Error> {
        // Make sure that all earlier removals are applied.
        self.wait_for_read_index(Instant::now() + READ_INDEX_TIMEOUT).await?;
        if let Some(revision) = self.retired_at(member.id) {
            return Err(Error::Refused { why: removed_id_message(member.id, revision) });
        }
        let members = self.members();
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

    /// Promotes a learner to voter. Leader only. Fails until the learner has nearly caught up: a lagging or unreachable
    /// voter counts toward the quorum size, and removing it again would need a quorum.
    pub async fn promote(&self, id: u64) -> Result<(), Error> {
        self.has_caught_up(id)?;
        let mut voters = self.voters();
        voters.insert(id);
        self.check_quorum_reachable(&voters).await?;
        self.change(true, ChangeMembers::AddVoterIds(BTreeSet::from([id]))).await
    }

    /// Removes a member permanently. Leader only. Fails if the remaining voters would have no reachable quorum.
    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        let mut voters = self.voters();
        let (votes, only) = (voters.remove(&id), BTreeSet::from([id]));
        if !votes {
            return self.change(false, ChangeMembers::RemoveNodes(only)).await;
        }
        self.check_quorum_reachable(&voters).await?;
        self.change(true, ChangeMembers::RemoveVoters(only)).await
    }

    /// Submits a membership change to Raft and maps its error.
    async fn change(&self, in_two_steps: bool, change: ChangeMembers<u64, Address>) -> Result<(), Error> {
        // A removed leader stays the leader briefly.
        if !self.voters().contains(&self.0.id) {
            return Err(Error::NoLeader);
        }
        // Do not retain removed voters as learners, so that this also completes an abandoned removal.
        let changed = self.0.raft.change_membership(change, false);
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

    /// Completes abandoned voter changes until this node stops. Voters change in two steps, and the joint configuration
    /// between them needs a majority of both the old and the new voters. It would persist forever if the leader crashed
    /// between the steps.
    pub(super) async fn complete_changes(self) {
        let mut before = None;
        while !self.stopped() {
            sleep(ABANDONED_AFTER).await;
            let joint_config_log_id = self.joint_config_log_id();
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

    /// Returns the log id of the joint configuration, if there is one and this node is the leader.
    pub(super) fn joint_config_log_id(&self) -> Option<LogId> {
        let metrics = self.0.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let changing = metrics.state.is_leader() && membership.membership().get_joint_config().len() > 1;
        changing.then(|| *membership.log_id()).flatten()
    }

    /// Returns the voters. In a joint configuration, returns the union of both sets.
    pub(super) fn voters(&self) -> BTreeSet<u64> {
        self.0.raft.voter_ids().collect()
    }

    /// Returns the revision at which node `id` was removed, according to the applied state.
    pub(super) fn retired_at(&self, id: u64) -> Option<u64> {
        let revision = self.0.watchable.read(|catalog| catalog.retired_node(id))?;
        // Old ids are retired as a range, which can include the ids of current members.
        let is_member = self.members().iter().any(|member| member.id == id);
        (!is_member).then_some(revision)
    }

    /// Fails unless this node is the leader, and node `id` is reachable and has nearly all of the log.
    pub(super) fn has_caught_up(&self, id: u64) -> Result<(), Error> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref().ok_or(Error::NoLeader)?;
        let refused = |why: String| Err(Error::Refused { why });
        let Some(matched) = replication.get(&id) else {
            return refused(format!("node {id} is not a member: add it first"));
        };
        if matched.is_none() || !self.answering(&metrics).contains(&id) {
            return refused(format!("node {id} has not responded yet: check that it is running"));
        }
        let (last, at) = (metrics.last_log_index.unwrap_or(0), matched.map_or(0, |id| id.index));
        if last.saturating_sub(at) > PROMOTION_LAG_MAX {
            return refused(format!(
                "node {id} has replicated the log only up to index {at} of {last}: retry when it has caught up"
            ));
        }
        Ok(())
    }

    /// Rejects a voter set without a reachable majority, because the change could never be completed or undone. A new
    /// leader has no responses yet, so this waits for one liveness window before it fails.
    async fn check_quorum_reachable(&self, voters: &BTreeSet<u64>) -> Result<(), Error> {
        let deadline = Instant::now() + self.liveness_window();
        loop {
            let answering = {
                let metrics = self.0.raft.metrics();
                let metrics = metrics.borrow_watched();
                if metrics.replication.is_none() {
                    return Err(Error::NoLeader);
                }
                self.answering(&metrics).intersection(voters).copied().collect::<BTreeSet<u64>>()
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
            self.await_change(deadline).await;
        }
    }

    /// A peer that has been silent for this long counts as unreachable.
    fn liveness_window(&self) -> Duration {
        2 * self.0.timers.election_max
    }

    /// Returns this leader and the nodes that have recently responded to it.
    fn answering(&self, metrics: &RaftMetrics<Types>) -> BTreeSet<u64> {
        let liveness_window = self.liveness_window();
        let heard = metrics.heartbeat.iter().flatten().filter_map(|(id, acked)| acked.map(|at| (*id, at)));
        let fresh = heard.filter(|(_, at)| openraft::Instant::elapsed(&at.into_inner()) < liveness_window);
        fresh.map(|(id, _)| id).chain([self.0.id]).collect()
    }

    /// Transfers leadership to a reachable voter and waits until this node has stepped down. Leader only.
    pub async fn transfer(&self, to: Option<u64>) -> Result<(), Error> {
        let LeaderState::Here { term } = self.leader_state() else { return Err(Error::NoLeader) };
        self.transfer_in(term, to).await
    }

    /// Like `transfer`, for the leader of `term`. Also works after the node has halted.
    pub(super) async fn transfer_in(&self, term: u64, to: Option<u64>) -> Result<(), Error> {
        let transfer_target = self.transfer_target(to)?;
        let node = self.clone();
        // Spawned so that it continues if the caller is cancelled. A leader without its lease must step down.
        let handed_over = self.0.tracker.spawn(scoped(async move {
            node.give_up_lease(term);
            let triggered = node.0.raft.trigger().transfer_leader(transfer_target).await;
            triggered.is_ok() && node.await_successor(term, transfer_target).await
        }));
        match handed_over.await {
            Ok(true) => Ok(()),
            _ => Err(Error::Unknown { why: format!("node {transfer_target} has not become the leader") }),
        }
    }

    /// Chooses the next leader: `to`, or else the reachable voter with the longest log.
    fn transfer_target(&self, to: Option<u64>) -> Result<u64, Error> {
        let refused = |why: String| Err(Error::Refused { why });
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref().ok_or(Error::NoLeader)?;
        let others: BTreeSet<u64> =
            metrics.membership_config.voter_ids().filter(|id| *id != self.0.id).collect();
        let answering = self.answering(&metrics);
        match to {
            Some(to) if !others.contains(&to) => refused(format!("node {to} is not one of the other voters")),
            Some(to) if !answering.contains(&to) => {
                refused(format!("node {to} has not responded yet: check that it is running"))
            }
            Some(to) => Ok(to),
            None => {
                let candidates =
                    replication.iter().filter(|(id, _)| others.contains(id) && answering.contains(id));
                match candidates.max_by_key(|(_, matched)| **matched) {
                    Some((id, _)) => Ok(*id),
                    None => refused("no other voter is reachable".into()),
                }
            }
        }
    }

    /// Waits until this node is no longer the leader of `term`, and returns false on timeout.
    ///
    /// During a transfer, openraft's leader proposes nothing and sends no heartbeats, indefinitely if the target cannot
    /// take over. If its log is the longest, it also blocks the election of other nodes. On timeout it therefore steps
    /// down by voting for the target in the next term, as if the target had requested it, and takes part in elections
    /// again.
    async fn await_successor(self, term: u64, transfer_target: u64) -> bool {
        let mut lead = self.0.lead.clone();
        let gone = lead.wait_for(|lead| *lead != LeaderState::Here { term });
        if tokio::time::timeout(TRANSFER_TIMEOUT, gone).await.is_ok() {
            return true;
        }
        let last = self.0.raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
        // A leader's last entry is of its own term.
        let last = LogId { leader_id: RaftLeaderId::new(term, self.0.id), index: last };
        let vote = VoteRequest {
            vote: Vote::new(term + 1, transfer_target),
            last_log_id: Some(last),
            leadership_transfer: true,
        };
        if let Err(error) = self.0.raft.vote(vote).await {
            tracing::warn!(%error, "failed to step down after the leadership transfer timed out");
        }
        false
    }

    /// Transfers leadership if this node is the leader and another voter is reachable.
    pub async fn try_transfer_leadership(&self) {
        if matches!(self.leader_state(), LeaderState::Here { .. })
            && let Err(error) = self.transfer(None).await
        {
            tracing::info!(%error, "leadership transfer failed: the other nodes will hold an election");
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
