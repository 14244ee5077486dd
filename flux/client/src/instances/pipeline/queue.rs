//! The queues between pipeline handles and the stream task.

#[cfg(test)]
mod tests;

use proto::registry::v1 as wire;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use wire::pipeline_request::Call;
use wire::pipeline_response::Result as Reply;

use crate::Error;

/// Calls waiting for the stream. Heartbeats have their own queue, because a registry that is rejecting writes may still
/// renew leases.
pub(super) struct Queue {
    pub(super) heartbeats: mpsc::Receiver<QueuedCall>,
    pub(super) writes: mpsc::Receiver<QueuedCall>,
}

/// A call, its deadline and the channel for its result.
#[derive(Debug)]
pub(super) struct QueuedCall {
    pub(super) call: Call,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<Response, Error>>,
}

/// A successful reply and the cluster that sent it.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) cluster_id: String,
    pub(super) reply: Reply,
}

impl Queue {
    /// Returns the next call, or `None` once the pipeline is closed. Writes are taken only if `has_capacity` is true. The queue
    /// is chosen at random, so neither kind of call can starve the other.
    pub(super) async fn next(&mut self, has_capacity: bool) -> Option<QueuedCall> {
        tokio::select! {
            Some(beat) = self.heartbeats.recv() => Some(beat),
            write = self.writes.recv(), if has_capacity => write,
            // The heartbeat queue is closed, but writes may remain until there is capacity for them.
            else => std::future::pending().await,
        }
    }
}
