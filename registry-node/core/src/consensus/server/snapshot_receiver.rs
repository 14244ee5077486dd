//! Receives a snapshot from the leader, unless this node already has its entries.

use futures_util::{Stream, TryStreamExt};
use openraft::raft::{AppendEntriesRequest, AppendError};
use proto::raft::v1 as pb;
use registry_catalog::Restoring;
use tonic::Status;

use crate::consensus::{
    node::Node,
    peer::message::{malformed_message, stopped},
    types::{LogId, Payload, Vote},
};

/// Maximum size of a received snapshot. No catalog within the limits is this large.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;

/// Returns this node's vote if it does not need a snapshot up to `last`. Either its log already contains `last`,
/// which is then marked as committed, or the sender is deposed. The snapshot is then neither transferred nor
/// installed.
pub async fn holds(node: &Node, vote: Vote, last: Option<LogId>) -> Result<Option<Vote>, Status> {
    let told = AppendEntriesRequest { vote, prev_log_id: last, entries: Vec::new(), leader_commit: last };
    Ok(match node.raft().append_entries(told).await.map_err(stopped)? {
        Ok(_) => Some(vote),
        Err(AppendError::HigherVote(higher)) => Some(higher),
        Err(AppendError::Conflict { .. }) => None,
    })
}

/// Receives a snapshot up to the chunk marked as last. An undecodable snapshot must be rejected here, because it would
/// make openraft stop the node. Each chunk is decoded on arrival, and then the task yields: decoding takes seconds in
/// total, and a small machine has only one runtime thread.
pub async fn receive(
    stream: &mut (impl Stream<Item = Result<pb::SnapshotChunk, Status>> + Unpin),
    total_bytes: u64,
) -> Result<Payload, Status> {
    if total_bytes > SNAPSHOT_BYTES_MAX {
        return Err(Status::resource_exhausted(format!("a snapshot of {total_bytes} bytes is too large")));
    }
    let unreadable = |error| malformed_message("the snapshot", error);
    let mut catalog = Restoring::default();
    let mut bytes = 0;
    while let Some(chunk) = stream.try_next().await? {
        if chunk.last {
            return match bytes == total_bytes {
                true => Ok(Payload::Received(Box::new(catalog.finish().map_err(unreadable)?))),
                false => Err(Status::data_loss(format!(
                    "incomplete snapshot: received {bytes} of {total_bytes} bytes"
                ))),
            };
        }
        bytes += chunk.data.len() as u64;
        if bytes > total_bytes {
            return Err(Status::invalid_argument("the snapshot exceeds its declared size"));
        }
        catalog.add(&chunk.data).map_err(unreadable)?;
        tokio::task::yield_now().await;
    }
    Err(Status::data_loss("the snapshot ended early"))
}
