//! Elects a new leader early if the old one refuses connections, as the host of a crashed process does.
//!
//! openraft's followers reject votes for the maximum election timeout after a leader's last request, and campaign one
//! election timeout after that. A follower here considers the leader *down* sooner, once both of these hold:
//!
//! - The leader has been silent for longer than its lease (see `leader_lease`), so an election is safe even if it is
//!   running behind a firewall. A leader announces its lease when it opens an append stream. Until it has,
//!   it is never considered down.
//! - The leader's peer port has refused a connection since its last request.
//!
//! Such a follower grants pre-votes and votes, and runs a pre-vote round of its own, because openraft skips its round
//! at this stage. It campaigns only if a quorum grants the pre-vote, so a minority cannot depose a leader. It also
//! leaves the campaign to any voter with a newer log, or with an equal log and a higher id, so that candidates do not
//! collide. If no early election succeeds, the ordinary one follows.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use failpoints::Bug;
use futures_util::future::join_all;
use openraft::{
    async_runtime::watch::WatchReceiver,
    errors::RaftError,
    raft::{VoteRequest, VoteResponse},
};
use proto::raft::v1 as pb;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout, timeout_at},
};
use tracing::info;

use crate::{
    consensus::{
        node::Node,
        peer::{
            clients::{Purpose, was_refused},
            message::{self, to_log_id, to_vote},
        },
        types::{LogId, Types, Vote},
    },
    ordered_watch::Closed,
};

/// A follower waits this much longer than the leader's lease, because their clocks may run at different rates.
const CLOCK_DRIFT_PERCENT: u32 = 10;
/// The delay after the first failed pre-vote round. It is short because the followers notice the failure at almost the
/// same time. It doubles with each round, up to a quarter of the heartbeat interval.
const ROUND_DELAY_MIN: Duration = Duration::from_millis(2);

/// Handles vote requests and starts early elections.
pub struct Elections {
    node: Arc<Node>,
    /// The last request from a leader.
    ///
    /// An early vote holds the lock until Raft has received it. Otherwise Raft could acknowledge an append, and so renew
    /// the leader's lease, between the check and the vote.
    contact: Mutex<Option<Contact>>,
}

#[derive(Clone, Copy)]
struct Contact {
    vote: Vote,
    arrived: Instant,
    /// The lease that the leader has announced.
    lease: Option<Duration>,
    /// Whether the leader has refused a connection since `arrived`.
    refused: bool,
}

impl Elections {
    pub fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node, contact: Mutex::default() })
    }

    /// Records a request from the leader with `vote`. Must be called before Raft receives the request.
    pub async fn record_contact(&self, vote: Vote, lease: Option<Duration>) {
        let mut last = self.contact.lock().await;
        if last.is_none_or(|last| vote >= last.vote) {
            // A snapshot announces no lease.
            let lease = lease.or(last.filter(|last| last.vote == vote).and_then(|last| last.lease));
            *last = Some(Contact { vote, arrived: Instant::now(), lease, refused: false });
        }
    }

    /// Handles a pre-vote request.
    pub async fn pre_vote(
        &self,
        request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RaftError<Types>> {
        let (vote, last_log_id) = (request.vote, request.last_log_id);
        let mut response = self.node.raft().pre_vote(request).await?;
        if self.is_down(*self.contact.lock().await) {
            response.vote_granted = vote >= response.vote && last_log_id >= response.last_log_id;
        }
        Ok(response)
    }

    /// Handles a vote request.
    pub async fn vote(
        &self,
        mut request: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RaftError<Types>> {
        let mut contact = self.contact.lock().await;
        if !self.is_down(*contact) {
            drop(contact);
            return self.node.raft().vote(request).await;
        }
        // openraft then does not wait for the election timeout, provided that this node still follows that leader.
        request.leadership_transfer_from = contact.map(|contact| contact.vote);
        let response = self.node.raft().vote(request).await?;
        contact.take_if(|_| response.vote_granted);
        Ok(response)
    }

    /// Probes a silent leader and campaigns if it is down, until the node stops.
    pub async fn watch_leader(self: Arc<Self>) {
        let timers = self.node.timers();
        let mut lead = self.node.lead().clone();
        let mut round_delay = ROUND_DELAY_MIN;
        loop {
            let contact = *self.contact.lock().await;
            let now = Instant::now();
            let next = match contact.and_then(|contact| Some((contact, self.lease_end(&contact)?))) {
                Some((_, lease_end)) if now < lease_end => {
                    round_delay = ROUND_DELAY_MIN;
                    // The next leader may have a shorter lease.
                    lease_end.min(now + timers.election_min)
                }
                // After this time, openraft's own election is due.
                Some((contact, lease_end)) if now < lease_end + timers.election_max => {
                    if contact.refused {
                        self.campaign_if_preferred(contact.vote).await;
                        let delay = round_delay;
                        round_delay = (2 * delay).min(timers.heartbeat / 4);
                        Instant::now() + delay
                    } else if self.probe_leader(contact).await {
                        continue;
                    } else {
                        now + timers.heartbeat
                    }
                }
                _ => now + timers.election_min,
            };
            if let Ok(Err(Closed)) = timeout_at(next, lead.changed()).await {
                return;
            }
        }
    }

    /// Returns the time from which the leader of `contact` may be considered down. Returns `None` if this node no
    /// longer follows that leader, or if the leader has announced no lease.
    fn lease_end(&self, contact: &Contact) -> Option<Instant> {
        let lease = contact.lease?.max(self.node.timers().election_min);
        let follows = self.node.raft().server_metrics().borrow_watched().vote == contact.vote;
        follows.then(|| contact.arrived + lease + lease * CLOCK_DRIFT_PERCENT / 100)
    }

    fn is_down(&self, contact: Option<Contact>) -> bool {
        let lease_end =
            contact.filter(|contact| contact.refused).and_then(|contact| self.lease_end(&contact));
        lease_end.is_some_and(|end| Instant::now() >= end)
    }

    /// Opens a new connection to the leader of `contact`. Records a refusal, and returns whether there was one.
    async fn probe_leader(&self, contact: Contact) -> bool {
        let (peers, leader) = (self.node.peers(), contact.vote.leader_id.node_id);
        let membership = self.node.raft().server_metrics().borrow_watched().membership_config.clone();
        let Some(address) = membership.get_node(&leader) else { return false };
        let mut client = peers.client_at(Some(leader), &peers.url(leader, &address.peer));
        let probe = client.identify(pb::IdentifyRequest { from: self.node.id(), joining: false });
        let response = timeout(self.node.timers().election_min, probe).await;
        let refused = matches!(response, Ok(Err(status)) if was_refused(&status));
        if let Some(last) = &mut *self.contact.lock().await
            && (last.vote, last.arrived) == (contact.vote, contact.arrived)
        {
            last.refused = refused;
        }
        refused
    }

    /// Starts an election to replace the leader with `vote`, if this node wins the pre-vote.
    async fn campaign_if_preferred(&self, vote: Vote) {
        let may_campaign = || !self.node.quarantine().is_on() && !failpoints::is(Bug::NoEarlyElection);
        if !may_campaign() || !(failpoints::is(Bug::ElectionWithoutPreVote) || self.wins_pre_vote(vote).await)
        {
            return;
        }
        let mut contact = self.contact.lock().await;
        if may_campaign() && contact.is_some_and(|contact| contact.vote == vote) && self.is_down(*contact) {
            let leader = vote.leader_id.node_id;
            info!(node = self.node.id(), leader, "the leader refuses connections: starting an election");
            let _ = self.node.raft().trigger().elect(false).await; // fails only if Raft has stopped
            *contact = None;
        }
    }

    /// Returns whether a quorum would vote for this node, and no voter that responds is a better candidate.
    async fn wins_pre_vote(&self, vote: Vote) -> bool {
        let id = self.node.id();
        let membership = self.node.raft().server_metrics().borrow_watched().membership_config.clone();
        if !membership.voter_ids().any(|voter| voter == id) {
            return false;
        }
        let Ok(last_log_id) = self.node.last_log_id().await else { return false };
        let others = membership.voter_ids().filter(|voter| ![id, vote.leader_id.node_id].contains(voter));
        let next = Vote::new(vote.leader_id.term + 1, id);
        let requests: Vec<_> = others
            .filter_map(|voter| Some((voter, membership.get_node(&voter)?.peer.clone())))
            .map(|(voter, url)| self.request_pre_vote(voter, url, next, last_log_id))
            .collect();
        let mut granted = BTreeSet::from([id]);
        for (voter, response) in join_all(requests).await.into_iter().flatten() {
            if (response.last_log_id, voter) > (last_log_id, id) {
                return false;
            }
            granted.extend(response.vote_granted.then_some(voter));
        }
        let is_majority = |voters: &BTreeSet<u64>| 2 * voters.intersection(&granted).count() > voters.len();
        membership.membership().get_joint_config().iter().all(is_majority)
    }

    /// Returns `voter` and its response, unless the call fails or takes longer than a heartbeat interval.
    async fn request_pre_vote(
        &self,
        voter: u64,
        url: String,
        vote: Vote,
        last_log_id: Option<LogId>,
    ) -> Option<(u64, VoteResponse<Types>)> {
        let request = pb::VoteRequest {
            header: self.node.peers().header(voter),
            vote: Some(to_vote(&vote)),
            last_log: last_log_id.as_ref().map(to_log_id),
            leadership_transfer: false,
        };
        let mut client = self.node.peers().client(voter, &url, Purpose::Heartbeat);
        let response = timeout(self.node.timers().heartbeat, client.pre_vote(request)).await.ok()?.ok()?;
        Some((voter, message::voted(response.get_ref()).ok()?))
    }
}
