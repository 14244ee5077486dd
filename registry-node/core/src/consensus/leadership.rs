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

use openraft::async_runtime::watch::WatchReceiver;

use self::{early_election::Elections, leader_lease::LeaderLease};
use super::{error::Error, node::Node, types::LeaderState};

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
    pub fn new(node: Arc<Node>) -> Arc<Self> {
        let (lease, elections) = (LeaderLease::new(node.clone()), Elections::new(node.clone()));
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
        self.transfer_in(term, to, TRANSFER_TIMEOUT).await
    }

    /// Like `transfer`, for a leader that must not be elected again. If the target cannot take over, this node abstains
    /// for as long as the others need for an ordinary election.
    pub async fn resign(&self, to: u64) -> Result<(), Error> {
        let LeaderState::Here { term } = self.node.leader_state() else { return Err(Error::NoLeader) };
        self.transfer_in(term, Some(to), 5 * self.node.timers().election_max).await
    }

    /// Like `transfer`, for the leader of `term`. Also works after the node has halted.
    async fn transfer_in(&self, term: u64, to: Option<u64>, timeout: Duration) -> Result<(), Error> {
        let transfer_target = self.transfer_target(to)?;
        let (node, lease) = (self.node.clone(), self.lease.clone());
        // Spawned so that it continues if the caller is cancelled. A leader without its lease must hand over.
        let handed_over = self.node.spawn(async move {
            lease.give_up(term);
            hand_over(&node, term, transfer_target, timeout).await
        });
        match handed_over.await {
            Ok(true) => Ok(()),
            _ => Err(Error::Unknown { why: format!("node {transfer_target} has not become the leader") }),
        }
    }

    /// Chooses the next leader: `to`, or else the reachable voter with the longest log, preferably with a fast disk.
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
            Some(to) if !answering.contains(&to) => refused(format!(
                "node {to} has not responded yet: check that it is running and that its disk works"
            )),
            Some(to) => Ok(to),
            None => {
                let candidates =
                    replication.iter().filter(|(id, _)| others.contains(id) && answering.contains(id));
                let links = self.node.peers().links().all();
                let report = |id: &u64| links.get(id).and_then(|link| link.report.as_ref());
                let has_fast_disk = |id: &u64| report(id).is_none_or(|report| report.has_fast_disk);
                match candidates.max_by_key(|(id, matched)| (has_fast_disk(id), **matched)) {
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
            let _ = self.transfer_in(term, None, TRANSFER_TIMEOUT).await; // on failure, the other nodes hold an election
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

/// Asks node `target` to take over. Returns whether this node has ceased to be the leader of `term` within `timeout`.
///
/// From the start of a transfer, openraft's leader proposes nothing and sends no heartbeats. It would campaign again
/// after one election timeout, and so compete with a target that has a slow disk. It therefore abstains while it waits.
async fn hand_over(node: &Node, term: u64, target: u64, timeout: Duration) -> bool {
    node.raft().runtime_config().elect(false);
    let mut lead = node.lead().clone();
    let replaced = async {
        node.raft().trigger().transfer_leader(target).await.is_ok()
            && lead.wait_for(|lead| *lead != LeaderState::Here { term }).await.is_ok()
    };
    let is_replaced = tokio::time::timeout(timeout, replaced).await.unwrap_or(false);
    node.raft().runtime_config().elect(!node.quarantine().is_on());
    is_replaced
}
