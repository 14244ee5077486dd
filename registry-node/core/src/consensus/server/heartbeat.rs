//! Passes a leader's append requests to Raft, and acknowledges heartbeats without waiting for the disk.
//!
//! openraft holds every response until all entries that it has accepted are durable. During a slow fsync on a majority,
//! the leader would lose its quorum. A response to a request without entries promises less:
//!
//! - The leader's vote and the log up to `prev_log_id` are durable. The leader may count that entry as replicated.
//! - This node still followed that leader after the request arrived, and restarted its election timer. Read index
//!   rounds and the leader's lease depend on that.
//!
//! The response is sent as soon as both hold. It says nothing about later entries.

use std::{pin::pin, sync::Mutex, time::Duration};

use openraft::{
    errors::RaftError,
    raft::{AppendEntriesRequest, AppendEntriesResponse},
};
use tokio::time::Instant;

use crate::consensus::{node::Node, types::Types};

/// After this long without a completed write, the disk counts as hung and heartbeats wait for it. The leader then sees
/// this node as unreachable. The limit also bounds openraft's queue of held responses.
pub const DISK_WAIT_MAX: Duration = Duration::from_secs(10);

/// The time since which Raft has held all responses, if it does.
#[derive(Default)]
pub struct DiskWait(Mutex<Option<Instant>>);

impl DiskWait {
    /// Records that a response is held, and returns for how long that has been the case.
    fn extend(&self) -> Duration {
        self.0.lock().expect("the lock is not poisoned").get_or_insert_with(Instant::now).elapsed()
    }

    fn end(&self) {
        *self.0.lock().expect("the lock is not poisoned") = None;
    }

    /// Handles an append request, which carries entries or is a heartbeat.
    pub async fn append(
        &self,
        node: &Node,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Types>, RaftError<Types>> {
        let (raft, vote) = (node.raft(), request.vote);
        // Under one leader's vote, the durable log is a prefix of that leader's log.
        let is_durable = request.entries.is_empty()
            && raft
                .watch_log_progress()
                .get()
                .is_some_and(|flushed| flushed.vote == vote && flushed.last_log_id >= request.prev_log_id);
        let mut response = pin!(async {
            let response = raft.append_entries(request).await;
            self.end();
            response
        });
        if is_durable {
            let arrived = Some(openraft::Instant::now());
            let follows = raft.with_raft_state(move |state| {
                *state.vote_ref() == vote && state.vote_last_modified() >= arrived
            });
            // Raft handles both messages in the order in which they are polled.
            tokio::select! {
                biased;
                response = &mut response => return response,
                follows = follows => {
                    if matches!(follows, Ok(true)) && self.extend() < DISK_WAIT_MAX {
                        return Ok(AppendEntriesResponse::Success);
                    }
                }
            }
        }
        response.await
    }
}
