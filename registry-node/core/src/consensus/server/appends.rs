//! Receives a leader's stream of appends, and responds to them in order.

use std::time::Duration;

use futures_util::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream, TryReadyChunksError},
};
use openraft::{
    EntryPayload,
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, AppendError},
};
use proto::raft::v1::{
    self as pb,
    append_response::{Conflict, Result as Answer, Success},
};
use registry_storage::{Full, Space};
use tonic::{Request, Status, Streaming};

use super::{PeerServer, auth::Sender, full, shares_history};
use crate::consensus::{
    peer::{
        message::{self, missing, stopped, to_vote},
        metadata,
    },
    types::{Entry, Types},
};

pub type Answers = BoxStream<'static, Result<pb::AppendResponse, Status>>;

impl PeerServer {
    pub(super) async fn serve_appends(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Result<Answers, Status> {
        let lease = metadata::leader_lease(request.metadata());
        let (sender, mut requests) = (Sender::of(&request), request.into_inner());
        let first = requests.message().await?.ok_or_else(|| missing("append"))?;
        let server = self.clone();
        let arrivals = stream::iter([Ok(first)]).chain(requests).try_ready_chunks(message::APPENDS_IN_FLIGHT);
        let answers = arrivals.map_err(|TryReadyChunksError(_, status)| status).and_then(move |requests| {
            let server = server.clone();
            async move { Ok(stream::iter(server.take_all(sender, lease, requests).await)) }
        });
        Ok(Box::pin(answers.try_flatten()))
    }

    /// Handles the appends that have arrived together, and returns their responses up to the first error. Raft gets
    /// them as one request if possible, so that they share an fsync.
    async fn take_all(
        &self,
        sender: Sender,
        lease: Option<Duration>,
        requests: Vec<pb::AppendRequest>,
    ) -> Vec<Result<pb::AppendResponse, Status>> {
        if let Some(joined) = message::joined(&requests)
            && let Ok(answer) = self.take(sender, lease, joined).await
            && matches!(answer.result, Some(Answer::Success(_)))
        {
            return vec![Ok(answer); requests.len()];
        }
        let mut answers: Vec<Result<_, _>> = Vec::new();
        for request in requests {
            if answers.last().is_none_or(Result::is_ok) {
                answers.push(self.take(sender, lease, request).await);
            }
        }
        answers
    }

    /// Handles an append request, which carries entries or is a heartbeat. `lease` is the leader's announced lease.
    async fn take(
        &self,
        sender: Sender,
        lease: Option<Duration>,
        request: pb::AppendRequest,
    ) -> Result<pb::AppendResponse, Status> {
        let consensus = self.checked(sender, request.header.as_ref())?;
        let append = message::append(&request)?;
        sender.must_own(&append.vote)?;
        let ends = [append.entries.first(), append.entries.last()].into_iter().flatten();
        let told = ends.map(|entry| entry.log_id).chain(append.prev_log_id).chain(append.leader_commit);
        shares_history(&consensus.0.node, &append.vote, told)?;
        consensus.0.node.peers().known_commit().note(append.leader_commit);
        if let Some(why) = consensus.0.health.hung_disk() {
            if append.vote >= consensus.0.node.raft().server_metrics().borrow_watched().vote {
                consensus.0.node.note_leader(append.vote);
                consensus.0.leadership.record_leader_contact();
            }
            // The entries would pile up in memory.
            if !append.entries.is_empty() {
                return Err(Status::unavailable(why));
            }
        }
        // A failed append would stop this node, whereas the leader retries a rejected one.
        let bytes = request.entries.iter().map(|entry| entry.len() as u64).sum();
        check_space(self.0.store.space(), &append, bytes).map_err(full)?;
        consensus.0.leadership.elections().record_contact(append.vote, lease).await;
        // A request without entries always follows an entry that this node has acknowledged to that leader.
        let (leader, acknowledged) = (append.vote, append.prev_log_id.filter(|_| append.entries.is_empty()));
        let answer = consensus.0.node.raft().append_entries(append).await.map_err(stopped)?;
        let result = match answer {
            Ok(_) => Answer::Success(Success {}),
            Err(AppendError::Conflict { .. }) => {
                if let Some(lost) = acknowledged {
                    consensus.0.integrity.note_rollback(&leader, lost);
                }
                Answer::Conflict(Conflict { log_lost: consensus.0.node.quarantine().is_for_damage() })
            }
            Err(AppendError::HigherVote(vote)) => Answer::HigherVote(to_vote(&vote)),
        };
        if !matches!(result, Answer::HigherVote(_)) {
            consensus.0.leadership.record_leader_contact();
        }
        Ok(pb::AppendResponse { result: Some(result) })
    }
}

/// Checks that there is space for the entries of `append`, which take `bytes`.
///
/// No node serves reads until a new leader has committed its first entry, which is blank and as small as a vote. That
/// entry and those before it are therefore accepted on a nearly full disk.
fn check_space(space: &Space, append: &AppendEntriesRequest<Types>, bytes: u64) -> Result<(), Full> {
    let is_blank = |entry: &Entry| matches!(entry.payload, EntryPayload::Blank);
    let has_committed = append.leader_commit.is_some_and(|id| id.leader_id == append.vote.leader_id);
    if append.entries.iter().all(is_blank) {
        Ok(())
    } else if !has_committed || append.entries.iter().any(is_blank) {
        space.for_election(bytes)
    } else {
        space.for_replication(0)
    }
}
