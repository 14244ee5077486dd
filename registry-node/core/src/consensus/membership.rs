//! Who is a member, and who leads next: the operator's changes, each refused where it would harm the cluster.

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
/// Log entries that a learner may be behind and still be given a vote; replicated within a heartbeat or two.
const PROMOTION_LAG_MAX: u64 = 100;
/// How long a membership change may take: a learner may need a snapshot first.
pub(super) const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(30);
/// A change of voters whose second step has not followed for so long was left by whoever began it.
const ABANDONED_AFTER: Duration = Duration::from_secs(1);

impl Consensus {
    /// Adds a learner, whose address is valid. The leader only; refused for the id of a node that was removed, for that of a
    /// member whose name or address is another, and by a cluster that is full. Who is a member already stays what it is.
    pub async fn add_learner(&self, member: Member) -> Result<(), Error> {
        // What was removed before this call is known after it.
        self.wait_for_read_index(Instant::now() + READ_INDEX_TIMEOUT).await?;
        if let Some(revision) = self.retired_at(member.id) {
            return Err(Error::Refused { why: removed_id_message(member.id, revision) });
        }
        let members = self.members();
        match members.iter().find(|known| known.id == member.id) {
            Some(known) if *known != (Member { role: known.role, ..member.clone() }) => {
                return Err(Error::Refused { why: settled(known) });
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

    /// Gives a learner a vote. The leader only; refused until it has nearly caught up: a voter that is behind or
    /// away counts for the quorum, and taking it out again would need one.
    pub async fn promote(&self, id: u64) -> Result<(), Error> {
        self.has_caught_up(id)?;
        let mut voters = self.voters();
        voters.insert(id);
        self.would_work(&voters).await?;
        self.change(true, ChangeMembers::AddVoterIds(BTreeSet::from([id]))).await
    }

    /// Takes a member out for good. The leader only; refused where those who are left could not decide anything.
    pub async fn remove(&self, id: u64) -> Result<(), Error> {
        let mut voters = self.voters();
        let (votes, only) = (voters.remove(&id), BTreeSet::from([id]));
        if !votes {
            return self.change(false, ChangeMembers::RemoveNodes(only)).await;
        }
        self.would_work(&voters).await?;
        self.change(true, ChangeMembers::RemoveVoters(only)).await
    }

    /// Has Raft change the members, and says what became of it.
    async fn change(&self, in_two_steps: bool, change: ChangeMembers<u64, Address>) -> Result<(), Error> {
        // One that was taken out leads a moment longer.
        if !self.voters().contains(&self.0.id) {
            return Err(Error::NoLeader);
        }
        // Nobody is retained: a removal that was left halfway ends with this.
        let changed = self.0.raft.change_membership(change, false);
        let Ok(changed) = tokio::time::timeout(MEMBERSHIP_TIMEOUT, changed).await else {
            return Err(Error::Unknown { why: "the membership change takes longer than expected".into() });
        };
        let Err(error) = changed else { return Ok(()) };
        Err(match error.into_api_error() {
            // Of a change in two steps the first may be done.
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

    /// Completes changes of voters that were begun and left. Voters change in two steps, and between them a majority of
    /// the old ones and of the new ones is needed for everything: for ever, had their leader died there. Runs until
    /// this node stops.
    pub(super) async fn complete_changes(self) {
        let mut before = None;
        while !self.stopped() {
            sleep(ABANDONED_AFTER).await;
            let halfway = self.halfway();
            if halfway.is_some() && halfway == before {
                // Nobody to add: the second step alone. Who was to be removed is no member after it.
                match self.change(false, ChangeMembers::AddVoterIds(BTreeSet::new())).await {
                    Ok(()) => tracing::info!("completed a change of voters that another leader had begun"),
                    Err(error) => tracing::warn!(%error, "a change of voters is still halfway"),
                }
            }
            before = halfway;
        }
    }

    /// The log entry that began a change of voters, if this node leads and the change is not complete.
    pub(super) fn halfway(&self) -> Option<LogId> {
        let metrics = self.0.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let changing = metrics.state.is_leader() && membership.membership().get_joint_config().len() > 1;
        changing.then(|| *membership.log_id()).flatten()
    }

    /// The members with a vote; of two sets while they change, both.
    pub(super) fn voters(&self) -> BTreeSet<u64> {
        self.0.raft.voter_ids().collect()
    }

    /// The revision at which the node of this id was removed, if it was, as far as this node has applied.
    pub(super) fn retired_at(&self, id: u64) -> Option<u64> {
        let revision = self.0.watchable.read(|catalog| catalog.retired_node(id))?;
        // Ids that are spent together with those before them may be those of members that never left.
        let is_member = self.members().iter().any(|member| member.id == id);
        (!is_member).then_some(revision)
    }

    /// Fails unless this node leads, and `id` answers it and has nearly all of its log.
    pub(super) fn has_caught_up(&self, id: u64) -> Result<(), Error> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref().ok_or(Error::NoLeader)?;
        let refused = |why: String| Err(Error::Refused { why });
        let Some(matched) = replication.get(&id) else {
            return refused(format!("node {id} is no member: add it first"));
        };
        if matched.is_none() || !self.answering(&metrics).contains(&id) {
            return refused(format!("node {id} does not answer: start it first"));
        }
        let (last, at) = (metrics.last_log_index.unwrap_or(0), matched.map_or(0, |id| id.index));
        if last.saturating_sub(at) > PROMOTION_LAG_MAX {
            return refused(format!(
                "node {id} has caught up to log index {at} of {last} only: try again when it has"
            ));
        }
        Ok(())
    }

    /// Refuses a set of voters of which no majority answers: the change could never be completed or undone. A leader
    /// that is new has heard nobody yet, so it listens for a while before it refuses.
    async fn would_work(&self, voters: &BTreeSet<u64>) -> Result<(), Error> {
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
                    "of the voters {voters:?} that this would leave only {answering:?} answer, and no majority could \
                     decide anything any more: start the others first, or remove one that is away"
                );
                return Err(Error::Refused { why });
            }
            self.await_change(deadline).await;
        }
    }

    /// Who was not heard for so long does not answer.
    fn liveness_window(&self) -> Duration {
        2 * self.0.timers.election_max
    }

    /// The nodes that this leader has heard lately, itself included.
    fn answering(&self, metrics: &RaftMetrics<Types>) -> BTreeSet<u64> {
        let liveness_window = self.liveness_window();
        let heard = metrics.heartbeat.iter().flatten().filter_map(|(id, acked)| acked.map(|at| (*id, at)));
        let fresh = heard.filter(|(_, at)| openraft::Instant::elapsed(&at.into_inner()) < liveness_window);
        fresh.map(|(id, _)| id).chain([self.0.id]).collect()
    }

    /// Hands leadership over to a voter that answers, and waits until it is gone. The leader only.
    pub async fn transfer(&self, to: Option<u64>) -> Result<(), Error> {
        let LeaderState::Here { term } = self.leader_state() else { return Err(Error::NoLeader) };
        self.transfer_in(term, to).await
    }

    /// The same for the leader of `term`, whether it takes part any more or not.
    pub(super) async fn transfer_in(&self, term: u64, to: Option<u64>) -> Result<(), Error> {
        let transfer_target = self.transfer_target(to)?;
        let trigger = self.0.raft.trigger();
        trigger.transfer_leader(transfer_target).await.map_err(|e| Error::Unknown { why: e.to_string() })?;
        // Goes on if the caller gives up.
        let handed_over =
            self.0.tracker.spawn(scoped(self.clone().await_successor(term, transfer_target))).await;
        match handed_over {
            Ok(true) => Ok(()),
            _ => Err(Error::Unknown { why: format!("node {transfer_target} has not taken over") }),
        }
    }

    /// Who is to lead next: `to`, or who has most of the log.
    fn transfer_target(&self, to: Option<u64>) -> Result<u64, Error> {
        let refused = |why: String| Err(Error::Refused { why });
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref().ok_or(Error::NoLeader)?;
        let others: BTreeSet<u64> =
            metrics.membership_config.voter_ids().filter(|id| *id != self.0.id).collect();
        let answering = self.answering(&metrics);
        match to {
            Some(to) if !others.contains(&to) => refused(format!("node {to} is no other voter")),
            Some(to) if !answering.contains(&to) => {
                refused(format!("node {to} does not answer: start it first"))
            }
            Some(to) => Ok(to),
            None => {
                let candidates =
                    replication.iter().filter(|(id, _)| others.contains(id) && answering.contains(id));
                match candidates.max_by_key(|(_, matched)| **matched) {
                    Some((id, _)) => Ok(*id),
                    None => refused("no other voter answers".into()),
                }
            }
        }
    }

    /// Waits until another node leads; says whether one does. While openraft's leader hands over it proposes nothing
    /// and sends no heartbeat, for ever if its heir cannot take over; and with the longest log of all it lets nobody
    /// else be elected. So it steps down then: it votes for its heir in the next term, as if that had asked for it,
    /// and takes part in elections again.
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
            tracing::warn!(%error, "the lead is handed over, nobody has taken it, and it cannot be given up");
        }
        false
    }

    /// Hands leadership over, if this node has it and another can take it.
    pub async fn hand_over(&self) {
        if matches!(self.leader_state(), LeaderState::Here { .. })
            && let Err(error) = self.transfer(None).await
        {
            tracing::info!(%error, "leadership was not handed over: the others elect");
        }
    }
}

/// What is said of a member that is added again as another. openraft can replace an address, but its leader goes on
/// calling the old one until the next is elected.
fn settled(Member { id, name, peer, grpc, rest, .. }: &Member) -> String {
    format!(
        "node {id} is a member already, as {name:?} at {peer}, {grpc} and {rest}, and that cannot be changed: start it there \
         again, or replace it by a node with a new id: start `registry-node --id NEW --dir DIR --join HOST:PEER_PORT`, then \
         `registryctl cluster replace {id} REST_URL_OF_NEW`"
    )
}
