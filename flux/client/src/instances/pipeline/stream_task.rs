//! The task that owns a pipeline's gRPC stream.
//!
//! The task follows the leader. When a stream breaks, it resends the unanswered calls on the next one. This is safe,
//! because heartbeats are idempotent and every write has an idempotency key. For the same reason, it retries temporary
//! rejections until the call's deadline.
//!
//! A write's error covers all of its attempts. If one attempt went unanswered or had an unknown outcome, the write may
//! have been applied, or may still be, whatever a later attempt returns.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tonic::Streaming;
use wire::pipeline_request::Call;
use wire::pipeline_response::Result as Reply;

use super::queue::{Queue, QueuedCall, Response};
use super::sequence_window::{SequenceSlot, SequenceWindows};
use crate::nodes::credentials::Bearer;
use crate::nodes::failover::{
    Dispatcher, ROUND_BACKOFF, attempt_timeout, cannot_serve, exhausted_message, final_error, is_exhausted,
    leader_of,
};
use crate::nodes::latency::{Latency, until};
use crate::nodes::leader_hint::Node;
use crate::nodes::transport::Failure;
use crate::{Code, Error, Transport};

/// The maximum number of calls in flight. The registry accepts 4,096 per stream.
const IN_FLIGHT_MAX: usize = 2_048;

/// After this many `ResourceExhausted` rejections of one call, the stream moves to another node. The current node may
/// recover soon, but another may have capacity already.
const REJECTIONS_BEFORE_FAILOVER: u32 = 3;

/// The background task of a pipeline.
pub(super) struct StreamTask {
    dispatcher: Arc<Dispatcher>,
    /// Unfinished calls by request id, which increases in queue order.
    pending: BTreeMap<u64, Pending>,
    next: u64,
    windows: SequenceWindows,
    /// When to run `service_pending` next. It may be earlier than necessary, but never later.
    due: Instant,
    /// Whether all handles have been dropped.
    closed: bool,
    /// The error from the last failed connection attempt or broken stream.
    last_error: Option<Error>,
    /// The number of streams that were left for an overdue response, since the last response.
    timeouts: u32,
}

struct Pending {
    queued: QueuedCall,
    /// The time that has been added to its deadline because a node is slow.
    extension: Duration,
    slot: Option<SequenceSlot>,
    /// When the call was sent on the current stream, if it is awaiting a response.
    sent_at: Option<Instant>,
    /// Whether an earlier attempt may have taken effect.
    outcome_unknown: bool,
    /// The number of times that the call was rejected.
    rejections: u32,
    /// The earliest time for the next attempt.
    retry_at: Instant,
    /// The most recent rejection.
    last_error: Option<Error>,
}

/// An open stream.
struct OpenStream {
    node: Node,
    latency: Arc<Latency>,
    requests: mpsc::UnboundedSender<wire::PipelineRequest>,
    responses: Streaming<wire::PipelineResponse>,
    /// The token that the stream was opened with.
    bearer: Bearer,
    /// From the last response header that included it.
    cluster_id: String,
    /// Set when another node is the leader, this node cannot serve, or the token is outdated. No more requests are sent
    /// on this stream.
    should_move: bool,
}

impl StreamTask {
    pub(super) fn new(dispatcher: Arc<Dispatcher>) -> StreamTask {
        let windows = SequenceWindows::new(dispatcher.new_client_id());
        let due = Instant::now();
        StreamTask {
            dispatcher,
            pending: BTreeMap::new(),
            next: 1,
            windows,
            due,
            closed: false,
            last_error: None,
            timeouts: 0,
        }
    }

    pub(super) async fn run(mut self, mut queue: Queue) {
        let mut failures = 0;
        while self.has_work(&mut queue).await {
            match self.connect(&mut queue).await {
                Some(stream) => {
                    failures = 0;
                    self.serve(stream, &mut queue).await;
                }
                None => {
                    failures += 1;
                    self.pause(ROUND_BACKOFF.wait(failures, &mut fastrand::Rng::new())).await;
                }
            }
            self.expire_overdue();
        }
    }

    /// Waits for a call. Returns `false` once the pipeline is closed and no call is pending.
    async fn has_work(&mut self, queue: &mut Queue) -> bool {
        if self.pending.is_empty() && !self.closed {
            match queue.next(true).await {
                Some(queued) => {
                    self.admit(queued);
                }
                None => self.closed = true,
            }
        }
        !self.pending.is_empty()
    }

    /// Opens a stream, trying each node in order. Returns `None` if all fail or no call is pending any more.
    async fn connect(&mut self, queue: &mut Queue) -> Option<OpenStream> {
        let dispatcher = Arc::clone(&self.dispatcher);
        let nodes = dispatcher.nodes().order(Instant::now());
        let bearer = dispatcher.credentials().bearer();
        let (mut certificate_error, mut reached) = (None, false);
        for node in nodes {
            let mut opening = std::pin::pin!(open(&dispatcher, &node, &bearer));
            let opened = loop {
                let Some(first) = self.first_deadline() else { break Err(connect_timed_out(&node)) };
                let has_capacity = !self.closed && self.has_capacity();
                tokio::select! {
                    biased;
                    opened = &mut opening => break opened,
                    () = sleep_until(first) => self.expire_overdue(),
                    queued = queue.next(self.windows.has_capacity()), if has_capacity => match queued {
                        Some(queued) => {
                            self.admit(queued);
                        }
                        None => self.closed = true,
                    },
                }
            };
            match opened {
                Ok(stream) => return Some(stream),
                Err(failure) if failure.error.is_denial() => {
                    dispatcher.credentials().check_token_file().await;
                    if let Err(error) = dispatcher.credentials().after_denial(&bearer, failure.error) {
                        self.fail_pending(&error);
                    }
                    return None;
                }
                Err(failure) => {
                    reached |= failure.reached;
                    if failure.error.code() == Code::Certificate {
                        certificate_error.get_or_insert_with(|| failure.error.clone());
                    }
                    dispatcher.nodes().failed(&node, Instant::now());
                    if is_exhausted(&failure.error) {
                        dispatcher.connections.grpc().forget(&node);
                    }
                    if !failure.reached || is_exhausted(&failure.error) {
                        dispatcher.connections.invalidate(&node);
                    }
                    self.last_error = Some(failure.error);
                }
            }
            // Otherwise the next node would be blamed for a deadline that passed together with this attempt.
            self.expire_overdue();
            if self.pending.is_empty() {
                return None;
            }
        }
        if let Some(error) = certificate_error.filter(|_| !reached) {
            self.fail_pending(&error);
        }
        None
    }

    fn fail_pending(&mut self, error: &Error) {
        while let Some(pending) = self.pending.keys().next().copied().and_then(|seq| self.finish(seq)) {
            pending.end(Err(error.clone()));
        }
    }

    /// Sleeps for `wait`, timing out calls meanwhile. Returns early if no call remains.
    async fn pause(&mut self, wait: Duration) {
        let until = Instant::now() + wait;
        while let Some(first) = self.first_deadline() {
            sleep_until(first.min(until)).await;
            if Instant::now() >= until {
                return;
            }
            self.expire_overdue();
        }
    }

    fn first_deadline(&self) -> Option<Instant> {
        self.pending.values().map(|pending| pending.queued.deadline).min()
    }

    /// Sends calls and handles responses until the stream ends or must be replaced.
    async fn serve(&mut self, mut stream: OpenStream, queue: &mut Queue) {
        self.service_pending(&stream);
        let mut due = std::pin::pin!(sleep_until(self.due));
        loop {
            if self.is_done_with(&stream) {
                return;
            }
            let has_capacity = !stream.should_move && !self.closed && self.has_capacity();
            if due.deadline() != self.due {
                due.as_mut().reset(self.due);
            }
            tokio::select! {
                biased;
                // Polled first, so that a busy stream cannot hide a call that never gets a response.
                () = &mut due, if !self.pending.is_empty() => {
                    if self.service_pending(&stream) {
                        self.timeouts += 1;
                        return self.on_disconnect(&stream, "the node is not responding");
                    }
                }
                response = stream.responses.message() => match response {
                    Ok(Some(response)) => {
                        if matches!(&response.result, Some(Reply::Error(error)) if Error::from_call(error.clone()).is_denial()) {
                            self.dispatcher.credentials().check_token_file().await;
                        }
                        self.on_response(response, &mut stream);
                    }
                    Ok(None) => return self.on_disconnect(&stream, "the stream ended"),
                    Err(status) => return self.on_disconnect(&stream, status.message()),
                },
                queued = queue.next(self.windows.has_capacity()), if has_capacity => self.take(queued, queue, &stream),
            }
        }
    }

    /// Returns whether the stream has no more requests to send and no responses outstanding.
    fn is_done_with(&self, stream: &OpenStream) -> bool {
        (self.closed && self.pending.is_empty())
            || (stream.should_move && self.pending.values().all(|pending| pending.sent_at.is_none()))
    }

    /// Returns how long a response may take. It doubles after each timeout.
    fn response_timeout(&self, stream: &OpenStream) -> Duration {
        stream.latency.timeout(attempt_timeout(self.dispatcher.limit) * (1 << self.timeouts.min(4)))
    }

    /// Times out expired calls and sends those due for a retry. Returns `true` if a response is overdue.
    fn service_pending(&mut self, stream: &OpenStream) -> bool {
        self.expire_overdue();
        let (now, response_timeout) = (Instant::now(), self.response_timeout(stream));
        let mut due: Option<Instant> = None;
        for (seq, pending) in &mut self.pending {
            if pending.sent_at.is_some_and(|at| at + response_timeout <= now) {
                return true;
            }
            if pending.sent_at.is_none() && pending.retry_at <= now && !stream.should_move {
                pending.send(*seq, stream, now);
            }
            let next = pending.due(response_timeout, stream);
            due = Some(due.map_or(next, |due| due.min(next)));
        }
        self.due = due.unwrap_or(self.due);
        false
    }

    /// Sends a call and the writes that are already queued, as one batch.
    fn take(&mut self, queued: Option<QueuedCall>, queue: &mut Queue, stream: &OpenStream) {
        let (now, response_timeout) = (Instant::now(), self.response_timeout(stream));
        let mut next = queued;
        self.closed = next.is_none();
        while let Some(queued) = next {
            let seq = self.admit(queued);
            if let Some(pending) = self.pending.get_mut(&seq) {
                if pending.queued.deadline > now {
                    pending.send(seq, stream, now);
                }
                self.due = self.due.min(pending.due(response_timeout, stream));
            }
            let has_capacity = self.has_capacity() && self.windows.has_capacity();
            next = if has_capacity { queue.writes.try_recv().ok() } else { None };
        }
    }

    /// Returns whether another call may be in flight. A write also needs a free sequence number.
    fn has_capacity(&self) -> bool {
        self.pending.len() < IN_FLIGHT_MAX
    }

    fn admit(&mut self, mut queued: QueuedCall) -> u64 {
        let seq = self.next;
        self.next += 1;
        let slot = match &mut queued.call {
            Call::Heartbeat(_) => None,
            Call::Register(call) => Some(self.windows.assign(&mut call.client, &mut call.seq)),
            Call::Deregister(call) => Some(self.windows.assign(&mut call.client, &mut call.seq)),
            Call::SetStatus(call) => Some(self.windows.assign(&mut call.client, &mut call.seq)),
        };
        let pending = Pending {
            queued,
            extension: Duration::ZERO,
            slot,
            sent_at: None,
            outcome_unknown: false,
            rejections: 0,
            retry_at: Instant::now(),
            last_error: None,
        };
        self.pending.insert(seq, pending);
        seq
    }

    fn on_response(&mut self, response: wire::PipelineResponse, stream: &mut OpenStream) {
        let Some(reply) = response.result else { return };
        self.timeouts = 0;
        let header = match &reply {
            Reply::Register(reply) => reply.header.as_ref(),
            Reply::Heartbeat(reply) => reply.header.as_ref(),
            Reply::Deregister(reply) => reply.header.as_ref(),
            Reply::SetStatus(reply) => reply.header.as_ref(),
            Reply::Error(_) => None,
        };
        if let Some(header) = header.filter(|header| !header.cluster_id.is_empty()) {
            stream.cluster_id.clone_from(&header.cluster_id);
            self.follow(leader_of(header).as_ref(), stream);
            self.due = Instant::now(); // waiting calls may now be sendable on this stream
        }
        if let Some(header) = header {
            self.dispatcher.observe_revision(&stream.cluster_id, header.revision);
        }
        if let Reply::Error(error) = reply {
            return self.on_error(response.seq, Error::from_call(error), stream);
        }
        // A call that timed out has already received its error.
        let Some(pending) = self.finish(response.seq) else { return };
        pending.sent_at.iter().for_each(|sent_at| stream.latency.record(sent_at.elapsed(), Duration::ZERO));
        pending.end(Ok(Response { cluster_id: stream.cluster_id.clone(), reply }));
    }

    /// Schedules a retry for a retryable rejection. Otherwise returns the error to the caller.
    fn on_error(&mut self, seq: u64, mut error: Error, stream: &mut OpenStream) {
        if error.is_denial() {
            error = match self.dispatcher.credentials().after_denial(&stream.bearer, error.clone()) {
                // The call is sent again on a stream with the new token.
                Ok(_) => {
                    stream.should_move = true;
                    error.retryable(Some(true))
                }
                Err(error) => error,
            };
        }
        let now = Instant::now();
        let rejections = self.pending.get(&seq).map_or(0, |pending| pending.rejections + 1);
        let exhausted = error.code() == Code::ResourceExhausted && rejections > 0;
        let elsewhere =
            cannot_serve(&error) || (exhausted && rejections.is_multiple_of(REJECTIONS_BEFORE_FAILOVER));
        if elsewhere && !stream.should_move {
            let mut nodes = self.dispatcher.nodes();
            nodes.failed(&stream.node, now);
            stream.should_move = nodes.order(now).first() != Some(&stream.node);
        }
        let response_timeout = self.response_timeout(stream);
        let Some(pending) = self.pending.get_mut(&seq) else { return };
        pending.sent_at = None;
        if error.is_retryable() && now < pending.queued.deadline {
            pending.outcome_unknown |= !error.had_no_effect();
            pending.rejections = rejections;
            pending.retry_at = now + ROUND_BACKOFF.wait(pending.rejections, &mut fastrand::Rng::new());
            pending.last_error = Some(error);
            self.due = self.due.min(pending.due(response_timeout, stream));
        } else if let Some(pending) = self.finish(seq) {
            pending.end(Err(error));
        }
    }

    /// Updates the leader hint, and marks the stream for replacement if its node is no longer preferred.
    fn follow(&self, leader: Option<&Node>, stream: &mut OpenStream) {
        let mut nodes = self.dispatcher.nodes();
        nodes.answered(&stream.node, leader);
        stream.should_move = (leader.is_some() && nodes.order(Instant::now()).first() != Some(&stream.node))
            || self.dispatcher.credentials().has_rotated(&stream.bearer);
    }

    fn on_disconnect(&mut self, stream: &OpenStream, why: &str) {
        crate::log::debug!(node = %stream.node.grpc, why, "pipeline stream interrupted");
        self.dispatcher.nodes().failed(&stream.node, Instant::now());
        self.dispatcher.connections.invalidate(&stream.node);
        self.last_error = Some(Error::new(Code::Unavailable, format!("{}: {why}", stream.node.grpc)));
        for pending in self.pending.values_mut().filter(|pending| pending.sent_at.is_some()) {
            pending.sent_at = None;
            pending.outcome_unknown = true;
            pending.last_error = None; // the stream failure is the more recent error
        }
    }

    fn expire_overdue(&mut self) {
        let (now, limit) = (Instant::now(), self.dispatcher.lengthen(self.dispatcher.limit));
        let extension = limit - self.dispatcher.limit;
        if !extension.is_zero() {
            for pending in self.pending.values_mut().filter(|pending| pending.extension < extension) {
                pending.queued.deadline += extension - std::mem::replace(&mut pending.extension, extension);
            }
        }
        let overdue = |(seq, pending): (&u64, &Pending)| (pending.queued.deadline <= now).then_some(*seq);
        let overdue: Vec<u64> = self.pending.iter().filter_map(overdue).collect();
        for seq in overdue {
            let pending = self.finish(seq).expect("the id was just read from the map");
            let error =
                pending.deadline_error(self.dispatcher.limit + pending.extension, self.last_error.as_ref());
            pending.end(Err(error));
        }
    }

    fn finish(&mut self, seq: u64) -> Option<Pending> {
        let pending = self.pending.remove(&seq)?;
        if let Some(slot) = pending.slot {
            self.windows.release(slot);
        }
        Some(pending)
    }
}

impl Pending {
    fn send(&mut self, seq: u64, stream: &OpenStream, now: Instant) {
        self.sent_at = Some(now);
        let request = wire::PipelineRequest { seq, call: Some(self.queued.call.clone()) };
        let _ = stream.requests.send(request); // a closed stream is detected on the response side
    }

    /// Returns when this call next needs attention: a response timeout, a retry or its deadline.
    fn due(&self, response_timeout: Duration, stream: &OpenStream) -> Instant {
        let next = match self.sent_at {
            Some(at) => at + response_timeout,
            None if stream.should_move => self.queued.deadline,
            None => self.retry_at,
        };
        next.min(self.queued.deadline)
    }

    /// Builds the error for a call whose deadline has passed. `last_error` is the stream's most recent failure.
    fn deadline_error(&self, limit: Duration, last_error: Option<&Error>) -> Error {
        let (code, begin) = match &self.last_error {
            Some(rejection) if self.sent_at.is_none() => (rejection.code(), exhausted_message(limit)),
            _ if self.may_have_taken_effect() => {
                (Code::Timeout, format!("no node responded within {limit:?}"))
            }
            _ => (Code::Unavailable, exhausted_message(limit)),
        };
        let why = self
            .last_error
            .as_ref()
            .or(last_error)
            .map_or_else(String::new, |last_error| format!(": {last_error}"));
        Error::new(code, begin + &why).retryable(Some(true)).no_effect(Some(true))
    }

    /// Returns whether the call was sent and its outcome is unknown.
    fn may_have_taken_effect(&self) -> bool {
        self.outcome_unknown || self.sent_at.is_some()
    }

    fn end(self, result: Result<Response, Error>) {
        // Only writes have an idempotency key. A heartbeat counts as having no effect.
        let (changes_nothing, open) = (self.slot.is_none(), self.may_have_taken_effect());
        let result = result.map_err(|error| final_error(error, changes_nothing, open));
        let _ = self.queued.reply.send(result); // the caller may have stopped waiting
    }
}

/// Opens a stream to `node` within the timeout of one attempt.
async fn open(dispatcher: &Dispatcher, node: &Node, bearer: &Bearer) -> Result<OpenStream, Failure> {
    let (began, latency) = (Instant::now(), dispatcher.connections.latencies.of(node));
    let limit = || latency.timeout(attempt_timeout(dispatcher.limit));
    let timed_out = || {
        Failure::no_response(Error::new(
            Code::Timeout,
            format!("{}: no response within {:?}", node.grpc, limit()),
        ))
    };
    let (requests, outbound) = mpsc::unbounded_channel();
    let responses = async {
        if dispatcher.transport_for(node).await? == Transport::Rest {
            let why = format!("{}: unreachable over gRPC, which a pipeline requires", node.grpc);
            return Err(Failure::response(Error::new(Code::Unavailable, why)));
        }
        dispatcher.connections.grpc().pipeline(node, &dispatcher.visiting(node, bearer), outbound).await
    };
    let responses = until(|| began + limit(), responses).await.ok_or_else(timed_out)??;
    let (node, bearer) = (node.clone(), bearer.clone());
    Ok(OpenStream {
        node,
        latency,
        requests,
        responses,
        bearer,
        cluster_id: String::new(),
        should_move: false,
    })
}

fn connect_timed_out(node: &Node) -> Failure {
    let why = format!("{}: no response before the call's deadline", node.grpc);
    Failure::no_response(Error::new(Code::Timeout, why))
}
