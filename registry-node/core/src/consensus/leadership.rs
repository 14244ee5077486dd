//! Gaining, holding and giving up leadership, and the contact with the leader.

mod early_election;
pub mod followers;
mod leader_lease;

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::{async_runtime::watch::WatchReceiver, raft::VoteRequest, vote::RaftLeaderId};

use self::{early_election::Elections, leader_lease::LeaderLease};
use super::{
    error::Error,
    node::Node,
    types::{LeaderState, LogId, Vote},
};

/// How long a leader that stops waits for its successor.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// This node's part in elections, its leader lease, and leadership transfers.
pub struct Leadership {
    node: Arc<Node>,
    lease: Arc<LeaderLease>,
    elections: Arc<Elections>,
    /// Milliseconds from the node's start to the last contact with a leader.
    heard_ms: AtomicU64,
}

impl Leadership {
    /// `restarted` says whether this node had voted before this process started.
    pub fn new(node: Arc<Node>, restarted: bool) -> Arc<Self> {
        let (lease, elections) = (LeaderLease::new(node.clone()), Elections::new(node.clone(), restarted));
        Arc::new(Self { node, lease, elections, heard_ms: AtomicU64::new(0) })
    }

    pub fn lease(&self) -> &LeaderLease {
        &self.lease
    }

    pub fn elections(&self) -> &Arc<Elections> {
        &self.elections
    }

    /// Transfers leadership to a reachable voter and waits until this node has stepped down. Leader only.
    pub async fn transfer(&self, to: Option<u64>) -> Result<(), Error> {
        let LeaderState::Here { term } = self.node.leader_state() else { return Err(Error::NoLeader) };
        self.transfer_in(term, to).await
    }

    /// Like `transfer`, for the leader of `term`. Also works after the node has halted.
    async fn transfer_in(&self, term: u64, to: Option<u64>) -> Result<(), Error> {
        let transfer_target = self.transfer_target(to)?;
        let (node, lease) = (self.node.clone(), self.lease.clone());
        // Spawned so that it continues if the caller is cancelled. A leader without its lease must step down.
        let handed_over = self.node.spawn(async move {
            lease.give_up(term);
            let triggered = node.raft().trigger().transfer_leader(transfer_target).await;
            triggered.is_ok() && await_successor(&node, term, transfer_target).await
        });
        match handed_over.await {
            Ok(true) => Ok(()),
            _ => Err(Error::Unknown { why: format!("node {transfer_target} has not become the leader") }),
        }
    }

    /// Chooses the next leader: `to`, or else the reachable voter with the longest log.
    fn transfer_target(&self, to: Option<u64>) -> Result<u64, Error> {
        let refused = |why: String| Err(Error::Refused { why });
        let metrics = self.node.raft().metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref().ok_or(Error::NoLeader)?;
        let others: BTreeSet<u64> =
            metrics.membership_config.voter_ids().filter(|id| *id != self.node.id()).collect();
        let answering = followers::answering(&self.node, &metrics);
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

    /// Transfers leadership if this node is the leader and another voter is reachable.
    pub async fn try_transfer_leadership(&self) {
        if matches!(self.node.leader_state(), LeaderState::Here { .. })
            && let Err(error) = self.transfer(None).await
        {
            tracing::info!(%error, "leadership transfer failed: the other nodes will hold an election");
        }
    }

    /// Stops participating until the process restarts: the node does not vote or lead, and fails requests with `why`. A
    /// leader transfers leadership first. During the transfer, Raft accepts no writes and confirms no reads on this
    /// node.
    pub async fn halt(&self, why: String) {
        let lead = self.node.leader_state(); // always `Nowhere` after the halt
        if !self.node.mark_halted(why.clone()) {
            return;
        }
        tracing::error!(node = self.node.id(), "this node has halted: {why}");
        if let LeaderState::Here { term } = lead {
            let _ = self.transfer_in(term, None).await; // on failure, the other nodes hold an election
        }
        self.node.stop().await;
    }

    /// Records that a message from a leader has just arrived.
    pub fn record_leader_contact(&self) {
        self.heard_ms.store(self.node.uptime().as_millis() as u64, Ordering::Relaxed);
    }

    /// Returns the time since the last contact with a leader or, on the leader, with a quorum. It grows on an isolated
    /// leader.
    pub fn age(&self, lead: &LeaderState) -> Duration {
        let heard = Duration::from_millis(self.heard_ms.load(Ordering::Relaxed));
        let since_heard = self.node.uptime().saturating_sub(heard);
        match lead {
            LeaderState::Here { .. } => self.node.quorum_age().unwrap_or(since_heard),
            _ => since_heard,
        }
    }

    /// Returns whether this node has not heard from a leader, or as the leader from a quorum, for longer than an
    /// election takes.
    pub fn is_out_of_contact(&self) -> bool {
        self.age(&self.node.leader_state()) > 2 * self.node.timers().election_max
    }
}

/// Waits until this node is no longer the leader of `term`, and returns false on timeout.
///
/// During a transfer, openraft's leader proposes nothing and sends no heartbeats, indefinitely if the target cannot
/// take over. If its log is the longest, it also blocks the election of other nodes. On timeout it therefore steps
/// down by voting for the target in the next term, as if the target had requested it, and takes part in elections
/// again.
async fn await_successor(node: &Node, term: u64, transfer_target: u64) -> bool {
    let mut lead = node.lead().clone();
    let gone = lead.wait_for(|lead| *lead != LeaderState::Here { term });
    if tokio::time::timeout(TRANSFER_TIMEOUT, gone).await.is_ok() {
        return true;
    }
    let last = node.raft().metrics().borrow_watched().last_log_index.unwrap_or(0);
    // A leader's last entry is of its own term.
    let last = LogId { leader_id: RaftLeaderId::new(term, node.id()), index: last };
    let vote = VoteRequest {
        vote: Vote::new(term + 1, transfer_target),
        last_log_id: Some(last),
        leadership_transfer: true,
    };
    if let Err(error) = node.raft().vote(vote).await {
        tracing::warn!(%error, "failed to step down after the leadership transfer timed out");
    }
    false
}
