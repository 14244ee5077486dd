//! Sends a call with failover: selects nodes, follows the leader hint, and retries where that is safe.
//!
//! All attempts share one deadline. A write is retried only if the previous attempt certainly had no effect, or if the
//! write is idempotent. Otherwise the error reports that the outcome is unknown.
//!
//! A denial ends the call, unless the token file has another token by then. A certificate error may concern only one
//! node, so it ends the call after each node has been tried once and none has responded.

mod attempt_log;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep, timeout_at};

use self::attempt_log::AttemptLog;
use crate::backoff::Backoff;
use crate::credentials::{Bearer, Credentials};
use crate::error::Code;
use crate::leader_hint::{Node, Nodes, Trust};
use crate::metrics::Metrics;
use crate::transport::call::{Call, Message, Reply, Request};
use crate::transport::{ByteStream, Connections, Failure};
use crate::{Answer, Error, ErrorKind, Instance, Status, Transport, WriteOptions};

#[cfg(test)]
mod tests;

/// The maximum timeout of one attempt at an idempotent call. With two of three nodes unresponsive, a call still
/// succeeds within the default timeout of 5 s.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// The slowest rate at which a large write still succeeds. A node commits it in parts, one after the other.
const UPLOAD_BYTES_PER_SECOND: usize = 48 << 10;

/// The delay after a round in which every node failed. An election takes about half a second.
pub(crate) const ROUND_BACKOFF: Backoff =
    Backoff { base: Duration::from_millis(50), cap: Duration::from_millis(400) };

/// How often a long-lived client refreshes the member list. Over time, every configured node may be replaced.
const MEMBER_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// Sends calls to the cluster. Shared by all clones of a client.
#[derive(Debug)]
pub(crate) struct Dispatcher {
    pub(crate) connections: Arc<Connections>,
    pub(crate) metrics: Metrics,
    /// The client's name, recorded as the actor of its writes.
    pub(crate) name: String,
    /// The default timeout of a call.
    pub(crate) limit: Duration,
    /// Whether the client's own changes to instances carry an idempotency key, and so are repeated.
    pub(crate) numbers_writes: bool,
    nodes: Mutex<Nodes>,
    seen: Mutex<LastSeen>,
    /// A unique client id. Together with a `sequence` number, it forms the idempotency key of a write.
    identity: String,
    sequence: AtomicU64,
    /// Whether the member refresh task has been started.
    refresh_started: AtomicBool,
}

/// The newest revision seen in any response, and its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastSeen {
    /// Empty before the first response.
    pub(crate) cluster_id: String,
    pub(crate) revision: u64,
}

impl Dispatcher {
    pub(crate) fn new(
        nodes: Vec<Node>,
        connections: Arc<Connections>,
        name: String,
        limit: Duration,
    ) -> Dispatcher {
        let credentials = &connections.credentials;
        let trust = Trust::new(&nodes, credentials.tls.is_some(), credentials.has_token());
        Dispatcher {
            metrics: connections.metrics.clone(),
            connections,
            identity: format!("{name}-{:016x}", fastrand::u64(..)),
            name,
            limit,
            numbers_writes: false,
            nodes: Mutex::new(Nodes::new(nodes).with_trust(trust)),
            seen: Mutex::default(),
            sequence: AtomicU64::new(0),
            refresh_started: AtomicBool::new(false),
        }
    }

    /// Returns a dispatcher for `node` that shares this one's connections and credentials.
    pub(crate) fn sibling(&self, node: Node, limit: Duration) -> Dispatcher {
        Dispatcher::new(vec![node], Arc::clone(&self.connections), self.name.clone(), limit)
    }

    /// Returns a dispatcher for the same nodes that opens its own connections.
    pub(crate) fn with_new_connections(&self) -> Dispatcher {
        let nodes = self.nodes().clone();
        let configured = nodes.order_configured(Instant::now());
        let dispatcher =
            Dispatcher::new(configured, self.connections.separate(), self.name.clone(), self.limit);
        Dispatcher { nodes: Mutex::new(nodes), ..dispatcher }
    }

    /// Returns whether the node that the next call tries first is known to speak gRPC.
    pub(crate) fn uses_grpc(&self) -> bool {
        let order = self.nodes().order(Instant::now());
        order.first().and_then(|node| self.connections.cached(node)) == Some(Transport::Grpc)
    }

    pub(crate) fn identity(&self) -> &str {
        &self.identity
    }

    pub(crate) fn credentials(&self) -> &Credentials {
        &self.connections.credentials
    }

    /// Starts refreshing the member list in the background, once per client. Requires a Tokio runtime.
    pub(crate) fn start_member_refresh(self: &Arc<Self>) {
        if !self.refresh_started.swap(true, Ordering::Relaxed) {
            tokio::spawn(refresh_members(Arc::downgrade(self)));
        }
    }

    pub(crate) fn nodes(&self) -> MutexGuard<'_, Nodes> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the newest revision seen so far. A new watch must not start before it.
    pub(crate) fn last_seen(&self) -> LastSeen {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the revision of a response. A new cluster id replaces the old revision even if it is lower.
    pub(crate) fn observe_revision(&self, cluster_id: &str, revision: u64) {
        if cluster_id.is_empty() {
            return;
        }
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.cluster_id != cluster_id {
            *seen = LastSeen { cluster_id: cluster_id.to_owned(), revision };
        }
        seen.revision = seen.revision.max(revision);
    }

    /// Builds a register request. `why` applies if `options` has no reason.
    pub(crate) fn register(
        &self,
        instance: &Instance,
        options: WriteOptions,
        why: &str,
    ) -> wire::RegisterRequest {
        wire::RegisterRequest {
            instance: Some(instance.into()),
            expected_revision: options.expected_revision,
            by: if options.by.is_empty() { self.name.clone() } else { options.by },
            why: if options.why.is_empty() { why.to_owned() } else { options.why },
            ..Default::default()
        }
    }

    /// Builds a deregister request. A `reg_rev` of 0 matches any registration.
    pub(crate) fn deregister(&self, id: &str, reg_rev: u64, why: &str) -> wire::DeregisterRequest {
        let (id, by, why) = (id.to_owned(), self.name.clone(), why.to_owned());
        wire::DeregisterRequest { id, reg_rev, by, why, ..Default::default() }
    }

    /// Builds a status change request. A `reg_rev` of 0 matches any registration.
    pub(crate) fn set_status(
        &self,
        id: &str,
        status: Status,
        reg_rev: u64,
        why: &str,
    ) -> wire::SetStatusRequest {
        let status = wire::instance::Status::from(status).into();
        let (id, by, why) = (id.to_owned(), self.name.clone(), why.to_owned());
        wire::SetStatusRequest { id, status, reg_rev, by, why, ..Default::default() }
    }

    /// Returns a new idempotency key, to be used for one write and its retries. Sequence numbers start at 1.
    pub(crate) fn next_idempotency_key(&self) -> (String, u64) {
        (self.identity.clone(), 1 + self.sequence.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns a new unique client id, for a pipeline that assigns its own sequence numbers.
    pub(crate) fn new_client_id(&self) -> String {
        let number = 1 + self.sequence.fetch_add(1, Ordering::Relaxed);
        format!("{}.{number}", self.identity)
    }

    /// Sends `call` with failover, within the client's default timeout.
    pub(crate) async fn call<C: Call>(&self, call: C) -> Result<Answer<C::Reply>, Error> {
        self.call_with_timeout(call, self.limit).await
    }

    /// Sends a change to an instance, which `request` builds from an idempotency key. The key is empty unless the client
    /// numbers its writes.
    pub(crate) async fn write<C: Call>(
        &self,
        request: impl FnOnce(String, u64) -> C,
    ) -> Result<Answer<C::Reply>, Error> {
        let (client, seq) =
            if self.numbers_writes { self.next_idempotency_key() } else { Default::default() };
        // A longer timeout must also lengthen each attempt, or it could not help with a slow disk.
        self.call_within(&mut self.credentials().bearer(), &request(client, seq), self.limit, self.limit / 2)
            .await
    }

    /// Sends `call` with failover, within `limit`.
    pub(crate) async fn call_with_timeout<C: Call>(
        &self,
        call: C,
        limit: Duration,
    ) -> Result<Answer<C::Reply>, Error> {
        self.call_as(&mut self.credentials().bearer(), &call, limit).await
    }

    /// Sends `call` with failover, in what remains of the client's timeout after a wait in the client.
    pub(crate) async fn call_until<C: Call>(
        &self,
        call: &C,
        deadline: Instant,
    ) -> Result<Answer<C::Reply>, Error> {
        self.upload_until(call, 0, deadline).await
    }

    /// Like [`Dispatcher::call_until`], with more time for a write of `bytes`.
    pub(crate) async fn upload_until<C: Call>(
        &self,
        call: &C,
        bytes: usize,
        deadline: Instant,
    ) -> Result<Answer<C::Reply>, Error> {
        // Errors show the time, so it is rounded.
        let left_us = deadline.saturating_duration_since(Instant::now()).as_micros() as u64;
        let left = Duration::from_millis(left_us.div_ceil(10_000) * 10);
        if left.is_zero() {
            return Err(Error::new(Code::Unavailable, exhausted_message(self.limit)));
        }
        let extra = Duration::from_secs((bytes / UPLOAD_BYTES_PER_SECOND) as u64);
        let (limit, per_attempt) = (left + extra * 2, self.limit * 2 / 5 + extra);
        self.call_within(&mut self.credentials().bearer(), call, limit, per_attempt).await
    }

    /// Sends `call` with the token `bearer`. If that is denied and the token file has another one, it replaces `bearer`
    /// and sends the call again.
    pub(crate) async fn call_as<C: Call>(
        &self,
        bearer: &mut Bearer,
        call: &C,
        limit: Duration,
    ) -> Result<Answer<C::Reply>, Error> {
        self.call_within(bearer, call, limit, attempt_timeout(limit)).await
    }

    /// The only generic step of a call. `per_attempt` is the timeout of each attempt, if the call is idempotent.
    async fn call_within<C: Call>(
        &self,
        bearer: &mut Bearer,
        call: &C,
        limit: Duration,
        per_attempt: Duration,
    ) -> Result<Answer<C::Reply>, Error> {
        Ok(self.start(bearer, call, limit, per_attempt).await?.map(Message::of::<C>))
    }

    /// The future is boxed here, because an `async fn` is compiled again in each package that polls it.
    #[inline(never)]
    fn start<'a>(
        &'a self,
        bearer: &'a mut Bearer,
        call: &'a dyn Request,
        limit: Duration,
        per_attempt: Duration,
    ) -> BoxFuture<'a, Result<Answer<Message>, Error>> {
        Box::pin(self.try_nodes(bearer, call, limit, per_attempt))
    }

    async fn try_nodes(
        &self,
        bearer: &mut Bearer,
        call: &dyn Request,
        limit: Duration,
        per_attempt: Duration,
    ) -> Result<Answer<Message>, Error> {
        let deadline = Instant::now() + limit;
        let mut attempts = AttemptLog::new(call.policy().is_read_only);
        loop {
            let Some(node) = self.next(call, &attempts.tried) else {
                let wait = attempts.next_round();
                if Instant::now() + wait >= deadline || attempts.certificate_error().is_some() {
                    return Err(attempts.give_up(limit));
                }
                sleep(wait).await;
                continue;
            };
            match self.attempt(&node, bearer, call, per_attempt, deadline).await {
                Ok(Reply { header, message }) => {
                    self.observe_revision(&header.cluster_id, header.revision);
                    return Ok(Answer::new(header, message));
                }
                Err(failure) if failure.error.is_denial() => {
                    self.credentials().check_token_file().await;
                    let replacement = self.credentials().after_denial(bearer, failure.error);
                    *bearer = replacement.map_err(|error| attempts.finish(error))?;
                }
                Err(failure) if should_retry(&failure.error, call) => attempts.record_failure(node, failure),
                Err(failure) => return Err(attempts.finish(failure.error)),
            }
            if Instant::now() >= deadline {
                return Err(attempts.give_up(limit));
            }
        }
    }

    /// Renews one lease within `limit`. Returns `false` for a lost lease, which REST reports as an error and gRPC as a
    /// result.
    pub(crate) async fn heartbeat(
        &self,
        id: &str,
        reg_rev: u64,
        limit: Duration,
    ) -> Result<Answer<bool>, Error> {
        let request = wire::HeartbeatRequest { beats: vec![wire::Beat { id: id.to_owned(), reg_rev }] };
        match self.call_with_timeout(request, limit).await {
            Ok(answer) => Ok(answer.map(|reply| reply.results().next() == Some(wire::BeatResult::Renewed))),
            Err(error) if error.code() == Code::LeaseLost => Ok(Answer::new(Default::default(), false)),
            Err(error) => Err(error),
        }
    }

    /// Opens a backup stream on the first node that responds within the client's timeout.
    pub(crate) async fn backup(&self) -> Result<ByteStream, Error> {
        let order = self.nodes().order(Instant::now());
        // Each node is tried once, and a single node gets the whole timeout. A third of the timeout is enough to detect
        // that only REST works.
        let (deadline, part) = (Instant::now() + self.limit, self.limit / order.len().min(3) as u32);
        let mut attempts = AttemptLog::new(true);
        for node in order {
            let attempt_timeout = part.min(deadline.saturating_duration_since(Instant::now()));
            if attempt_timeout.is_zero() {
                break;
            }
            let open = async {
                let transport = self.transport_for(&node).await?;
                let bearer = self.credentials().bearer();
                match self.connections.backup(&node, transport, &bearer).await {
                    Err(failure) if failure.error.is_denial() => {
                        self.credentials().check_token_file().await;
                        let replacement = self.credentials().after_denial(&bearer, failure.error);
                        let bearer = replacement.map_err(Failure::response)?;
                        Box::pin(self.connections.backup(&node, transport, &bearer)).await
                    }
                    result => result,
                }
            };
            match tokio::time::timeout(attempt_timeout, open).await {
                Ok(Ok(chunks)) => return Ok(chunks),
                Ok(Err(failure)) if failure.error.is_denial() => return Err(failure.error),
                Ok(Err(failure)) => attempts.record_failure(node, failure),
                Err(_) => attempts.record(
                    node,
                    Error::new(Code::Timeout, format!("no response within {attempt_timeout:?}")),
                ),
            }
        }
        Err(attempts.give_up(self.limit))
    }

    /// Returns the body of a GET of `path` from the first configured node, within the client's timeout.
    pub(crate) async fn fetch(&self, path: &str, bearer: &Bearer) -> Result<bytes::Bytes, Error> {
        let node = self.nodes().order_configured(Instant::now()).remove(0);
        let body = tokio::time::timeout(self.limit, self.connections.rest().get(&node, bearer, path)).await;
        body.map_err(|_| Error::new(Code::Timeout, format!("no response within {:?}", self.limit)))?
    }

    /// Returns the transport that reaches `node`, and records any member list received while detecting it.
    pub(crate) async fn transport_for(&self, node: &Node) -> Result<Transport, Failure> {
        let detection = self.connections.transport_for(node).await?;
        if let Some(members) = detection.members {
            self.learn(&members);
        }
        Ok(detection.transport)
    }

    fn learn(&self, members: &wire::MembersResponse) {
        self.nodes().learn(members.members.iter().filter_map(Node::from_member));
    }

    async fn attempt(
        &self,
        node: &Node,
        bearer: &Bearer,
        call: &dyn Request,
        per_attempt: Duration,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        let result = self.send(node, bearer, call, per_attempt, deadline).await;
        let now = Instant::now();
        let mut nodes = self.nodes();
        match &result {
            Ok(reply) => nodes.answered(node, leader_of(&reply.header).as_ref()),
            Err(failure) => {
                if !failure.reached || cannot_serve(&failure.error) || is_exhausted(&failure.error) {
                    nodes.failed(node, now);
                }
                if let Some(leader) = &failure.leader {
                    nodes.follow(leader);
                }
            }
        }
        result
    }

    async fn send(
        &self,
        node: &Node,
        bearer: &Bearer,
        call: &dyn Request,
        per_attempt: Duration,
        deadline: Instant,
    ) -> Result<Reply, Failure> {
        let late = |_| Err(Failure::no_response(connect_timed_out()));
        // The call is not sent until the transport is known, so any call can still fail over at this point.
        let reached_by = deadline.min(Instant::now() + per_attempt.min(ATTEMPT_MAX));
        let transport = timeout_at(reached_by, self.transport_for(node)).await.unwrap_or_else(late)?;
        let left = deadline.saturating_duration_since(Instant::now());
        let left = if call.policy().is_idempotent { left.min(per_attempt) } else { left };
        let wait = Duration::from_millis(call.policy().wait_ms.into());
        self.connections.call(node, transport, bearer, call, left + wait).await
    }

    fn next(&self, call: &dyn Request, tried: &[Node]) -> Option<Node> {
        let (nodes, now) = (self.nodes(), Instant::now());
        let order =
            if call.policy().configured_only { nodes.order_configured(now) } else { nodes.order(now) };
        order.into_iter().find(|node| !tried.contains(node))
    }
}

/// Refreshes the member list periodically until the client is dropped.
async fn refresh_members(dispatcher: Weak<Dispatcher>) {
    loop {
        // Jitter spreads out clients that started together.
        sleep(MEMBER_REFRESH_INTERVAL.mul_f64(0.75 + fastrand::f64() / 2.0)).await;
        let Some(dispatcher) = dispatcher.upgrade() else { return };
        // On failure, keep the previous list.
        if let Ok(answer) = dispatcher.call(wire::MembersRequest {}).await {
            dispatcher.learn(&answer.value);
        }
    }
}

/// The error for an attempt whose timeout elapsed before it connected. It does not imply that the node is down.
fn connect_timed_out() -> Error {
    Error::new(Code::Unavailable, "timed out while connecting")
}

/// Returns whether another attempt, on any node, is safe and may succeed.
fn should_retry(error: &Error, call: &dyn Request) -> bool {
    error.kind() == ErrorKind::Certificate
        || (error.is_retryable() && (error.had_no_effect() || call.policy().is_idempotent))
}

/// Returns the timeout of one attempt at a call whose total timeout is `limit`.
pub(crate) fn attempt_timeout(limit: Duration) -> Duration {
    ATTEMPT_MAX.min(limit / 2)
}

/// Returns whether a node's `error` means that the next attempt should prefer another node.
pub(crate) fn cannot_serve(error: &Error) -> bool {
    matches!(error.code(), Code::Unavailable | Code::Timeout)
}

/// Returns whether `error` reports a limit of the node or the connection. The next attempt should prefer another node
/// and use a new connection.
pub(crate) fn is_exhausted(error: &Error) -> bool {
    error.code() == Code::ResourceExhausted
}

/// Sets `had_no_effect` for a whole call. It is true if the call is read-only, or if no attempt, including the last,
/// may have taken effect.
pub fn final_error(error: Error, changes_nothing: bool, outcome_unknown: bool) -> Error {
    let no_effect = changes_nothing || (error.had_no_effect() && !outcome_unknown);
    error.no_effect(Some(no_effect))
}

/// Returns the start of the error message for a call that ran out of time.
pub(crate) fn exhausted_message(limit: Duration) -> String {
    format!("no node could serve the request within {limit:?}")
}

/// Returns the leader named in a response header.
pub(crate) fn leader_of(header: &wire::ResponseHeader) -> Option<Node> {
    header.leader.as_ref().and_then(Node::from_member)
}
