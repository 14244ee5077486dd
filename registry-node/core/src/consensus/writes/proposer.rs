//! Batches queued proposals into one log entry, so that they share a round trip and an fsync.

use std::sync::Arc;

use bytes::Bytes;
use openraft::{Raft, errors::ClientWriteError, impls::ProgressResponder};
use registry_catalog::{Command, Effect, Proposal, decode_proposal, encode_proposal, keys::KeyCommand};
use registry_envelope as envelope;
use registry_storage::Space;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio_util::task::TaskTracker;

use crate::{
    consensus::{
        error::{Error, rejected_by_queue, stopped, stopping},
        peer::network::Network,
        store::state_machine::StateMachine,
        types::{Batch, EncodedProposal, Types},
    },
    sim_context::scoped,
};

/// Limits on the count and size of the proposals in one entry. A log frame holds 96 KiB.
const BATCH_MAX: usize = 2_048;
const BATCH_BYTES_MAX: usize = 60 << 10;
/// Maximum size of a proposal: a record of 16 KiB, its provenance and a margin.
const PROPOSAL_BYTES_MAX: usize = 30 << 10;
/// Maximum entries in flight: enough to overlap disk and network I/O, and few enough that batches form.
const IN_FLIGHT: usize = 8;
/// Maximum queued proposals. Further proposals are rejected.
const QUEUE: usize = 16 << 10;

/// The result of a proposal.
pub type Outcome = Result<Effect, Error>;

/// Where the outcome of a proposal goes.
#[derive(Debug)]
pub enum Reply {
    /// To a caller with a single proposal.
    One(oneshot::Sender<Outcome>),
    /// To a caller with many proposals in flight, identified by number. The caller must limit how many.
    Many(u64, mpsc::UnboundedSender<(u64, Outcome)>),
}

impl Reply {
    /// Sends the outcome. Does nothing if the receiver was dropped.
    pub fn send(self, outcome: Outcome) {
        match self {
            Self::One(reply) => drop(reply.send(outcome)),
            Self::Many(number, replies) => drop(replies.send((number, outcome))),
        }
    }

    /// Returns whether the receiver was dropped.
    pub fn is_closed(&self) -> bool {
        match self {
            Self::One(reply) => reply.is_closed(),
            Self::Many(_, replies) => replies.is_closed(),
        }
    }
}

/// A handle to the batching task. Cheap to clone.
#[derive(Clone)]
pub struct Proposer {
    queue: mpsc::Sender<(EncodedProposal, Reply)>,
    space: Space,
    network: Network,
}

impl Proposer {
    /// Starts the batching task.
    pub fn start(
        raft: Raft<Types, StateMachine>,
        space: Space,
        network: Network,
        tracker: &TaskTracker,
    ) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE);
        tracker.spawn(scoped(pack(raft, waiting, tracker.clone())));
        Self { queue, space, network }
    }

    /// Queues a proposal for replication without waiting. The outcome is sent to `reply`, and a dropped reply means
    /// that the node stopped.
    ///
    /// The outcome is [`Error::NoLeader`] if this node is not the leader. It is [`Error::DiskFull`] if the local disk
    /// is nearly full, which would fail the store, or if too few voters have space, which would make the write hang.
    pub fn submit(&self, encoded: EncodedProposal, reply: Reply) {
        if let Err(error) = encoded.check() {
            return reply.send(Err(error));
        }
        let space = match &encoded.proposal {
            // Like a leader's first entry, it is small and rare, and the node may be unable to serve reads without it.
            Proposal { command: Command::SetFeatureLevel { .. }, .. } => Ok(()),
            proposal if is_needed_by_renewals(proposal) => {
                self.space.for_replication(encoded.bytes.len() as u64)
            }
            _ => self.space.for_proposals(),
        };
        if let Err(full) = space {
            return reply.send(Err(Error::DiskFull { why: full.to_string() }));
        }
        if let Err(full) = self.network.check_quorum_space() {
            return reply.send(Err(full));
        }
        if let Err(refused) = self.queue.try_send((encoded, reply)) {
            let ((_, reply), error) = rejected_by_queue(refused, "proposals waiting");
            reply.send(Err(error));
        }
    }
}

/// A holder keeps its lock while the disk is full, so the removal of a remaining time may use the reserve. That happens at
/// most once for each session, because no new time is recorded then.
fn is_needed_by_renewals(proposal: &Proposal) -> bool {
    let Command::Keys(command) = &proposal.command else { return false };
    matches!(&**command, KeyCommand::SetRemaining { timers, .. } if timers.iter().all(|(_, ms)| ms.is_none()))
}

async fn pack(
    raft: Raft<Types, StateMachine>,
    mut waiting: mpsc::Receiver<(EncodedProposal, Reply)>,
    tracker: TaskTracker,
) {
    let slots = Arc::new(Semaphore::new(IN_FLIGHT));
    let mut carried = None;
    loop {
        let Some(first) = (match carried.take() {
            Some(first) => Some(first),
            None => waiting.recv().await,
        }) else {
            return;
        };
        let slot = slots.clone().acquire_owned().await.expect("the semaphore is never closed");
        // Let other runnable tasks queue their proposals, so that requests that arrived together share an entry.
        tokio::task::yield_now().await;
        let (mut batch, mut replies) = (Vec::new(), Vec::new());
        let mut bytes = 0;
        let mut next = Some(first);
        while let Some((encoded, reply)) = next {
            if batch.len() == BATCH_MAX || (bytes + encoded.weight() > BATCH_BYTES_MAX && !batch.is_empty()) {
                carried = Some((encoded, reply));
                break;
            }
            // Skip proposals whose callers have timed out. Their outcome was already reported as unknown.
            if !reply.is_closed() {
                bytes += encoded.weight();
                batch.push(encoded);
                replies.push(reply);
            }
            next = waiting.try_recv().ok();
        }
        if batch.is_empty() {
            continue;
        }
        submit(&raft, Batch::new(batch), replies, slot, &tracker).await;
    }
}

/// Submits the entry to Raft, preserving order, and waits for its outcome in a separate task.
async fn submit(
    raft: &Raft<Types, StateMachine>,
    batch: Batch,
    replies: Vec<Reply>,
    slot: OwnedSemaphorePermit,
    tracker: &TaskTracker,
) {
    let (responder, written) = ProgressResponder::complete_only();
    if raft.client_write_ff(batch, Some(responder)).await.is_err() {
        return replies.into_iter().for_each(|reply| reply.send(Err(stopping())));
    }
    tracker.spawn(scoped(async move {
        let result = match written.await {
            Ok(Ok(written)) => Ok(written.data),
            // Refused before it was appended.
            Ok(Err(ClientWriteError::ForwardToLeader(_))) => Err(Error::NoLeader),
            Ok(Err(other)) => Err(Error::Unknown { why: format!("leadership was lost: {other}") }),
            Err(_) => Err(stopped()),
        };
        drop(slot);
        match result {
            Ok(effects) => {
                replies.into_iter().zip(effects).for_each(|(reply, effect)| reply.send(Ok(effect)))
            }
            Err(error) => replies.into_iter().for_each(|reply| reply.send(Err(error.clone()))),
        }
    }));
}

/// Encoding overhead per proposal in an entry, in bytes.
const PER_PROPOSAL: usize = 8;

impl EncodedProposal {
    /// Encodes a proposal.
    pub fn new(proposal: Proposal) -> Self {
        let bytes = Bytes::from(encode_proposal(&proposal));
        Self { proposal, bytes }
    }

    /// Decodes a proposal from `bytes`.
    pub fn of(bytes: Bytes) -> Result<Self, envelope::Error> {
        Ok(Self { proposal: decode_proposal(&bytes)?, bytes })
    }

    /// Decodes a locally encoded proposal for a retry.
    pub fn for_retry(bytes: &Bytes) -> Self {
        Self::of(bytes.clone()).expect("locally encoded proposals are valid")
    }

    /// Fails if the proposal is too large for a log entry.
    fn check(&self) -> Result<(), Error> {
        let bytes = self.bytes.len();
        if bytes > PROPOSAL_BYTES_MAX {
            let why = format!("the command is {bytes} bytes long, at most {PROPOSAL_BYTES_MAX} are allowed");
            return Err(Error::Refused { why });
        }
        Ok(())
    }

    fn weight(&self) -> usize {
        self.bytes.len() + PER_PROPOSAL
    }
}
