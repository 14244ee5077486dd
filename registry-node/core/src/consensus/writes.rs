//! Routes a proposal to the leader, locally or through the forwarder, and retries it while it certainly had no effect.

pub mod forwarder;
pub mod proposer;

use std::sync::Arc;

use registry_catalog::{Command, Effect, NAME_BYTES_MAX, Proposal, Provenance};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};

use self::{
    forwarder::Forwarder,
    proposer::{Outcome, Proposer, Reply},
};
use super::{
    error::{Error, stopped},
    node::Node,
    types::{EncodedProposal, LeaderState},
};

/// Sends proposals to the leader.
pub struct Writes {
    node: Arc<Node>,
    proposer: Proposer,
    forwarder: Forwarder,
}

impl Writes {
    pub fn new(node: Arc<Node>, proposer: Proposer, forwarder: Forwarder) -> Arc<Self> {
        Arc::new(Self { node, proposer, forwarder })
    }

    /// Replicates a proposal through the leader and returns its effect. Retries until `deadline` while the proposal
    /// certainly had no effect, unless this node is an isolated leader.
    pub async fn propose(&self, encoded: EncodedProposal, deadline: Instant) -> Result<Effect, Error> {
        let (since, bytes) = (Instant::now(), encoded.bytes.clone());
        let mut next = encoded;
        loop {
            let (reply, outcome) = oneshot::channel();
            self.submit(next, deadline, Reply::One(reply));
            // An entry that was appended may still be committed.
            let late =
                |_| Err(Error::Unknown { why: "timed out waiting for a quorum to commit the write".into() });
            match tokio::time::timeout_at(deadline, answered(outcome)).await.unwrap_or_else(late) {
                Err(Error::NoLeader) if Instant::now() < deadline && !self.node.is_isolated_leader(since) => {
                    self.node.await_change(deadline).await;
                }
                done => return done,
            }
            next = EncodedProposal::for_retry(&bytes);
        }
    }

    /// Submits a proposal to the leader once, without waiting. The outcome is sent to `reply`. [`Error::NoLeader`]
    /// means that the proposal had no effect. A dropped reply means that the node stopped.
    pub fn submit(&self, encoded: EncodedProposal, deadline: Instant, reply: Reply) {
        if let Err(error) = self.node.check_serving() {
            return reply.send(Err(error));
        }
        if !self.node.has_min_level() && !matches!(encoded.proposal.command, Command::SetFeatureLevel { .. })
        {
            return reply.send(Err(Error::NoLeader));
        }
        match *self.node.lead().borrow() {
            // Earlier proposals occupy every proposer slot until the quorum is back, so do not queue behind them.
            LeaderState::Here { .. }
                if self.node.quorum_age().is_some_and(|age| age >= self.node.timers().election_max) =>
            {
                reply.send(Err(Error::NoLeader));
            }
            LeaderState::Here { .. } => self.proposer.submit(encoded, reply),
            LeaderState::Elsewhere { .. } => self.forwarder.submit(encoded.bytes, deadline, reply),
            LeaderState::Nowhere => reply.send(Err(Error::NoLeader)),
        }
    }

    /// Replicates a proposal if this node leads; [`Error::NoLeader`] if it does not.
    pub async fn propose_here(&self, proposal: Proposal) -> Result<Effect, Error> {
        self.node.quarantine().check()?;
        if !self.node.has_min_level() {
            return Err(Error::NoLeader);
        }
        let (reply, outcome) = oneshot::channel();
        self.proposer.submit(EncodedProposal::new(proposal), Reply::One(reply));
        answered(outcome).await
    }

    /// Replicates several proposals if this node leads. Returns one outcome for each, in order.
    pub async fn propose_all_here(&self, proposals: Vec<EncodedProposal>) -> Vec<Result<Effect, Error>> {
        // A corrupt catalog would give wrong outcomes. The forwarding node is healthy and can wait for the next leader.
        if self.node.quarantine().is_on() || !self.node.has_min_level() {
            return vec![Err(Error::NoLeader); proposals.len()];
        }
        let (replies, mut outcomes) = mpsc::unbounded_channel();
        let mut results = vec![Err(stopped()); proposals.len()];
        for (number, encoded) in (0..).zip(proposals) {
            self.proposer.submit(encoded, Reply::Many(number, replies.clone()));
        }
        drop(replies);
        while let Some((number, outcome)) = outcomes.recv().await {
            results[number as usize] = outcome;
        }
        results
    }
}

/// Builds a proposal's provenance: its author, reason and this node's wall-clock time. It is informational only.
/// Both texts are cut to the length that a restore accepts.
pub fn provenance(mut by: String, mut why: String) -> Arc<Provenance> {
    for text in [&mut by, &mut why] {
        text.truncate(text.floor_char_boundary(NAME_BYTES_MAX));
    }
    let at_ms = crate::sim_context::wall_ms();
    Arc::new(Provenance { by: by.into(), why: why.into(), at_ms, identity: "".into() })
}

/// Waits for a proposal's outcome, which is unknown if the sender was dropped.
async fn answered(outcome: oneshot::Receiver<Outcome>) -> Outcome {
    outcome.await.unwrap_or_else(|_| Err(stopped()))
}
