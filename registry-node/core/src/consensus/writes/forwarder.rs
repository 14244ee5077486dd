//! Forwards this node's proposals to a remote leader. Proposals that queue up during earlier calls are batched into the
//! next call. A hung leader blocks proposals only until it is replaced. Those already sent to it then have an unknown
//! outcome, and queued ones go to its successor.

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use tokio::{
    sync::{Semaphore, mpsc},
    time::Instant,
};

use super::proposer::Reply;
use crate::consensus::{
    error::{Error, rejected_by_queue},
    node::Node,
    peer::clients::MESSAGE_BYTES_MAX,
    types::LeaderState,
};

/// Maximum size of one proposal's outcome: a record of up to 24 KiB, its provenance and a margin.
const OUTCOME_BYTES_MAX: usize = 32 << 10;
/// Maximum proposals per call. An oversized response would be lost and leave their outcomes unknown.
const BATCH_MAX: usize = MESSAGE_BYTES_MAX / OUTCOME_BYTES_MAX;
/// A batch is closed at this size, which is well below the peer message limit.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Maximum concurrent calls to one leader, which batches their proposals together. Each call ends by its deadline.
pub const CALLS: usize = 8;
/// Maximum queued proposals. Further proposals are rejected.
const QUEUE: usize = 16 << 10;

struct Forward {
    bytes: Bytes,
    deadline: Instant,
    reply: Reply,
}

/// A handle to the forwarding task. Cheap to clone.
#[derive(Clone)]
pub struct Forwarder {
    queue: mpsc::Sender<Forward>,
}

impl Forwarder {
    /// Starts the forwarding task.
    pub fn start(node: Arc<Node>) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE);
        node.spawn(forward_all(node.clone(), waiting));
        Self { queue }
    }

    /// Queues an encoded proposal for the leader without waiting. The outcome is sent to `reply`, and is
    /// [`Error::NoLeader`] if no other node is the leader.
    pub fn submit(&self, bytes: Bytes, deadline: Instant, reply: Reply) {
        if let Err(refused) = self.queue.try_send(Forward { bytes, deadline, reply }) {
            let (forward, error) = rejected_by_queue(refused, "proposals waiting for the leader");
            forward.reply.send(Err(error));
        }
    }
}

async fn forward_all(node: Arc<Node>, mut queue: mpsc::Receiver<Forward>) {
    let permits = Arc::new(Semaphore::new(CALLS));
    while let Some(first) = queue.recv().await {
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let mut bytes = 0;
        let mut batch = Vec::new();
        let mut next = Some(first);
        while let Some(forward) = next {
            // Skip proposals whose callers have timed out. Their outcome was already reported as unknown.
            if !forward.reply.is_closed() {
                bytes += forward.bytes.len();
                batch.push(forward);
            }
            let full = batch.len() == BATCH_MAX || bytes >= BATCH_BYTES_MAX;
            next = if full { None } else { queue.try_recv().ok() };
        }
        if batch.is_empty() {
            continue;
        }
        let (sender, mut lead) = (node.clone(), node.lead().clone());
        let leader = lead.borrow_and_update().clone();
        node.spawn(async move {
            let mut call = pin!(forward(&sender, leader, batch));
            tokio::select! {
                biased;
                () = &mut call => return,
                Ok(()) = lead.changed() => drop(permit),
            }
            call.await;
        });
    }
}

async fn forward(node: &Node, lead: LeaderState, batch: Vec<Forward>) {
    // Each caller enforces its own deadline, so the call uses the latest one.
    let deadline = batch.iter().map(|forward| forward.deadline).max().unwrap_or_else(Instant::now);
    let commands = batch.iter().map(|forward| forward.bytes.clone()).collect();
    let outcomes = match lead {
        LeaderState::Elsewhere { id, address } => tokio::select! {
            biased;
            outcomes = node.peers().propose(id, &address, commands, deadline) => outcomes,
            successor = node.await_replacement(id) => Err(Error::Unknown {
                why: format!("node {id} did not respond, and node {successor} has replaced it as the leader"),
            }),
        },
        _ => Err(Error::NoLeader),
    };
    match outcomes {
        Ok(outcomes) => {
            batch.into_iter().zip(outcomes).for_each(|(forward, outcome)| forward.reply.send(outcome));
        }
        Err(error) => batch.into_iter().for_each(|forward| forward.reply.send(Err(error.clone()))),
    }
}
