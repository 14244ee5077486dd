//! Takes this node's proposals to the leader while that is another node: those that wait while calls are under way
//! share the next one. A leader that hangs keeps what it was sent, whose outcome only it may know, and nothing else: once
//! the lead has changed, what waits goes on without it.

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use tokio::{
    sync::{Semaphore, mpsc},
    time::Instant,
};
use tokio_util::task::TaskTracker;

use super::{
    error::{Error, rejected_by_queue},
    peers::{MESSAGE_BYTES_MAX, Peers},
    proposer::Reply,
    types::LeaderState,
};
use crate::{ordered_watch, sim_context::scoped};

/// What the leader may have to say of one proposal: a record of up to 24 KiB, who changed it, and room.
const OUTCOME_BYTES_MAX: usize = 32 << 10;
/// Proposals of one call. An answer that is too large would not come, and what was done would be unknown.
const BATCH_MAX: usize = MESSAGE_BYTES_MAX / OUTCOME_BYTES_MAX;
/// Bytes of one call after which it takes no further proposal: well below the size of a message between nodes.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Calls at once to one leader, which packs together what they carry. Each ends by its deadline.
pub const CALLS: usize = 8;
/// Proposals that may wait; beyond it callers are told.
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
    pub fn start(peers: Peers, lead: ordered_watch::Receiver<LeaderState>, tracker: &TaskTracker) -> Self {
        let (queue, waiting) = mpsc::channel(QUEUE);
        tracker.spawn(scoped(forward_all(peers, lead, waiting, tracker.clone())));
        Self { queue }
    }

    /// Takes a sealed proposal to the leader and answers by `reply`; [`Error::NoLeader`] if no other node leads.
    /// Returns at once.
    pub fn submit(&self, bytes: Bytes, deadline: Instant, reply: Reply) {
        if let Err(refused) = self.queue.try_send(Forward { bytes, deadline, reply }) {
            let (forward, error) = rejected_by_queue(refused, "proposals waiting for the leader");
            forward.reply.send(Err(error));
        }
    }
}

async fn forward_all(
    peers: Peers,
    lead: ordered_watch::Receiver<LeaderState>,
    mut queue: mpsc::Receiver<Forward>,
    tracker: TaskTracker,
) {
    let permits = Arc::new(Semaphore::new(CALLS));
    while let Some(first) = queue.recv().await {
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        let mut bytes = 0;
        let mut batch = Vec::new();
        let mut next = Some(first);
        while let Some(forward) = next {
            // Whoever gave up was told that the outcome is unknown; nobody waits for it any more.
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
        let (peers, mut lead) = (peers.clone(), lead.clone());
        let leader = lead.borrow_and_update().clone();
        tracker.spawn(scoped(async move {
            let mut call = pin!(forward(&peers, leader, batch));
            tokio::select! {
                biased;
                () = &mut call => return,
                Ok(()) = lead.changed() => drop(permit),
            }
            call.await;
        }));
    }
}

async fn forward(peers: &Peers, lead: LeaderState, batch: Vec<Forward>) {
    // Each caller keeps its own deadline; the call may last as long as one of them waits.
    let deadline = batch.iter().map(|forward| forward.deadline).max().unwrap_or_else(Instant::now);
    let commands = batch.iter().map(|forward| forward.bytes.clone()).collect();
    let outcomes = match lead {
        LeaderState::Elsewhere { id, address } => peers.propose(id, &address, commands, deadline).await,
        _ => Err(Error::NoLeader),
    };
    match outcomes {
        Ok(outcomes) => {
            batch.into_iter().zip(outcomes).for_each(|(forward, outcome)| forward.reply.send(outcome));
        }
        Err(error) => batch.into_iter().for_each(|forward| forward.reply.send(Err(error.clone()))),
    }
}
