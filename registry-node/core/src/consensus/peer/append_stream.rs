//! A persistent stream of appends to one peer, and the coalescing of commit index updates. With one RPC per append, the
//! RPC overhead would dominate the cost of small appends.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use proto::raft::v1::{self as pb, raft_client::RaftClient};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{dialer::Wire, metadata};
use crate::consensus::types::Types;

/// Sends appends to one peer, one at a time. Cancelling an append drops the stream, so that a late response cannot be
/// matched with the next request.
pub struct AppendStream {
    /// The length of the leader lease, which each stream announces.
    lease: Duration,
    open: Option<Open>,
}

struct Open {
    requests: mpsc::Sender<pb::AppendRequest>,
    answers: Streaming<pb::AppendResponse>,
}

impl AppendStream {
    pub fn new(lease: Duration) -> Self {
        Self { lease, open: None }
    }

    /// Makes the next append open a new stream.
    pub fn close(&mut self) {
        self.open = None;
    }

    /// Sends an append and returns the peer's response. Calls `client` only to open a new stream.
    pub async fn append(
        &mut self,
        client: impl FnOnce() -> RaftClient<Wire>,
        request: pb::AppendRequest,
    ) -> Result<Response<pb::AppendResponse>, Status> {
        // A stream that broke while idle fails only now. Appends are idempotent, so retry on a new stream.
        if let Some(open) = self.open.take()
            && open.requests.send(request.clone()).await.is_ok()
            && let Ok(answer) = self.answer(open).await
        {
            return Ok(answer);
        }
        let (requests, waiting) = mpsc::channel(1);
        // Queue the first request before opening the stream.
        let _ = requests.try_send(request); // the channel is empty and open
        let mut call = Request::new(ReceiverStream::new(waiting));
        metadata::set_leader_lease(call.metadata_mut(), self.lease);
        let answers = client().append(call).await?.into_inner();
        self.answer(Open { requests, answers }).await
    }

    /// Waits for the response to the last request.
    async fn answer(&mut self, mut open: Open) -> Result<Response<pb::AppendResponse>, Status> {
        let answer = open.answers.message().await?;
        let answer = answer.ok_or_else(|| Status::unavailable("the peer closed the append stream"))?;
        self.open = Some(open);
        Ok(Response::new(answer))
    }
}

/// How long a commit index update waits for entries that can carry it.
const COMMIT_DELAY: Duration = Duration::from_millis(1);
/// Commit index updates are delayed only if the last entries came this soon after the previous ones or their commit.
const CLOSE: Duration = Duration::from_millis(2);

/// Drops appends that only advance the commit index if entries that carry it follow immediately. Under load, every
/// second append would be such an update, and entries would wait for its response.
pub fn coalesce_commits<S>(
    appends: S,
) -> impl Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    let coalescer =
        CommitCoalescer { appends: appends.fuse(), entries_at: None, commit_at: None, close: false };
    Box::pin(stream::unfold(coalescer, async |mut coalescer| Some((coalescer.next().await?, coalescer))))
}

struct CommitCoalescer<S> {
    appends: stream::Fuse<S>,
    /// When entries were last sent.
    entries_at: Option<Instant>,
    /// When the first commit index update since then arrived.
    commit_at: Option<Instant>,
    /// See [`CLOSE`].
    close: bool,
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> CommitCoalescer<S> {
    async fn next(&mut self) -> Option<AppendEntriesRequest<Types>> {
        let mut append = self.appends.next().await?;
        let until = Instant::now() + COMMIT_DELAY;
        if append.entries.is_empty() && self.entries_at.is_some() {
            self.commit_at.get_or_insert_with(Instant::now);
        }
        while self.close && append.entries.is_empty() {
            match timeout_at(until, self.appends.next()).await {
                Ok(Some(next)) => append = next,
                Ok(None) | Err(_) => break,
            }
        }
        if !append.entries.is_empty() {
            let before = self.commit_at.take().max(self.entries_at.replace(Instant::now()));
            self.close = before.is_some_and(|before| before.elapsed() < CLOSE);
        }
        Some(append)
    }
}

#[cfg(test)]
mod tests {
    use openraft::{EntryPayload, vote::RaftLeaderId};
    use tokio::time::sleep;

    use super::*;
    use crate::consensus::types::{Entry, LeaderId, LogId, Vote};

    /// Builds an append with a commit index and, optionally, one entry at index `last`.
    fn append(last: Option<u64>, commit: u64) -> AppendEntriesRequest<Types> {
        let id = |index| LogId { leader_id: LeaderId::new(1, 1), index };
        AppendEntriesRequest {
            vote: Vote::new_committed(1, 1),
            prev_log_id: None,
            entries: last
                .map(|last| Entry { log_id: id(last), payload: EntryPayload::Blank })
                .into_iter()
                .collect(),
            leader_commit: Some(id(commit)),
        }
    }

    /// Coalesces appends, each given with its delay in ms. Returns (time, has entries, commit index) for each one sent.
    async fn sent(appends: Vec<(u64, AppendEntriesRequest<Types>)>) -> Vec<(u128, bool, u64)> {
        let start = Instant::now();
        let appends = stream::iter(appends).then(async |(after, append)| {
            sleep(Duration::from_millis(after)).await;
            append
        });
        let described = async |append: AppendEntriesRequest<Types>| {
            let commit = append.leader_commit.map_or(0, |id| id.index);
            (start.elapsed().as_millis(), !append.entries.is_empty(), commit)
        };
        coalesce_commits(Box::pin(appends)).then(described).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn commit_update_is_merged_with_next_entries() {
        let steady = vec![
            (0, append(Some(1), 0)),
            (0, append(None, 1)),
            (1, append(Some(2), 1)),
            (0, append(None, 2)),
        ];
        // The first update is sent before entries count as frequent. The second is sent because the stream ends.
        assert_eq!(sent(steady.clone()).await, [(0, true, 0), (0, false, 1), (1, true, 1), (1, false, 2)]);
        let busy = steady.into_iter().chain([
            (0, append(Some(3), 2)),
            (0, append(None, 3)),
            (5, append(Some(4), 3)),
        ]);
        let seen = sent(busy.collect()).await;
        assert_eq!(
            seen,
            [(0, true, 0), (0, false, 1), (1, true, 1), (1, true, 2), (2, false, 3), (6, true, 3)],
            "a commit index update waits for entries, but only briefly"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn commit_update_is_merged_for_one_writer_on_a_slow_disk() {
        let writes = (1..=3).flat_map(|n| [(0, append(Some(n), n - 1)), (5, append(None, n))]);
        assert_eq!(
            sent(writes.collect()).await,
            [(0, true, 0), (5, false, 1), (5, true, 1), (10, true, 2), (15, false, 3)]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn commit_update_is_immediate_when_entries_are_rare() {
        let rare = vec![
            (0, append(Some(1), 0)),
            (5, append(Some(2), 0)),
            (0, append(None, 2)),
            (0, append(None, 3)),
        ];
        assert_eq!(sent(rare).await, [(0, true, 0), (5, true, 0), (5, false, 2), (5, false, 3)]);
    }
}
