//! A persistent stream of appends to one peer. With one RPC per append, the RPC overhead would dominate the cost of
//! small appends.

use std::{collections::VecDeque, time::Duration};

use futures_util::{FutureExt, StreamExt, TryFutureExt, stream::BoxStream};
use proto::raft::v1::{self as pb, raft_client::RaftClient};
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status};

use super::{dialer::Wire, metadata};

/// Sends appends to one peer, which responds to them in order. The caller limits how many await a response.
pub struct AppendStream {
    /// The length of the leader lease, which each stream announces.
    lease: Duration,
    open: Option<Open>,
    /// The appends that await a response, oldest first.
    unanswered: VecDeque<pb::AppendRequest>,
}

struct Open {
    requests: mpsc::UnboundedSender<pb::AppendRequest>,
    /// The mutex is never locked. It makes this type `Sync`, as openraft requires.
    answers: Mutex<BoxStream<'static, Result<pb::AppendResponse, Status>>>,
    has_answered: bool,
}

impl AppendStream {
    pub fn new(lease: Duration) -> Self {
        Self { lease, open: None, unanswered: VecDeque::new() }
    }

    /// Makes the next call of [`AppendStream::answer`] open a new stream.
    pub fn close(&mut self) {
        self.open = None;
    }

    /// Gives up the appends that await a response. That closes the stream, so that a late response cannot be matched
    /// with another request.
    pub fn abandon(&mut self) {
        if !self.unanswered.is_empty() {
            self.unanswered.clear();
            self.close();
        }
    }

    /// Sends an append, or queues it until the stream is open.
    pub fn send(&mut self, request: pb::AppendRequest) {
        if let Some(open) = &self.open {
            let _ = open.requests.send(request.clone()); // `answer` notices a broken stream
        }
        self.unanswered.push_back(request);
    }

    /// Returns the response to the oldest append that awaits one. Calls `client` only to open a new stream. Cancel safe.
    pub async fn answer(
        &mut self,
        client: impl Fn() -> RaftClient<Wire>,
    ) -> Result<Response<pb::AppendResponse>, Status> {
        loop {
            let open = self.open.get_or_insert_with(|| Open::new(client(), self.lease, &self.unanswered));
            let answer = open.answers.get_mut().next().await;
            match answer.unwrap_or_else(|| Err(Status::unavailable("the peer closed the append stream"))) {
                Ok(answer) => {
                    open.has_answered = true;
                    self.unanswered.pop_front();
                    return Ok(Response::new(answer));
                }
                // A stream that broke while idle fails only now. Appends are idempotent, so retry on a new stream.
                Err(_) if open.has_answered => self.close(),
                Err(status) => return Err(status),
            }
        }
    }
}

impl Open {
    fn new(mut client: RaftClient<Wire>, lease: Duration, first: &VecDeque<pb::AppendRequest>) -> Self {
        let (requests, waiting) = mpsc::unbounded_channel();
        for request in first {
            let _ = requests.send(request.clone()); // the channel is open
        }
        let mut call = Request::new(UnboundedReceiverStream::new(waiting));
        metadata::set_leader_lease(call.metadata_mut(), lease);
        let opened = async move { client.append(call).await.map(Response::into_inner) }.boxed();
        Self { requests, answers: Mutex::new(opened.try_flatten_stream().boxed()), has_answered: false }
    }
}
