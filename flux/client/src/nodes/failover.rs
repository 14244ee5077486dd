//! Sends a call with failover: selects nodes, follows the leader hint, and retries where that is safe.
//!
//! All attempts share one deadline. A write is retried only if the previous attempt certainly had no effect, or if the
//! write is idempotent. Otherwise the error reports that the outcome is unknown.
//!
//! An attempt that is overdue stays open while the next one runs, and the first response counts. A silent node thus costs
//! little time, and a slow node's work is not lost. `latency` lengthens the timeouts for a node that has proved to be slow.
//!
//! A denial ends the call, unless the token file has another token by then. A certificate error may concern only one
//! node, so it ends the call after each node has been tried once and none has responded.

mod attempt_log;
mod downloads;
mod instances;
mod strangers;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::attempt_log::AttemptLog;
use crate::error::Code;
use crate::metrics::Metrics;
use crate::nodes::backoff::Backoff;
use crate::nodes::credentials::{Bearer, Credentials};
use crate::nodes::home::{Home, Membership};
use crate::nodes::latency::{rounded, until};
use crate::nodes::leader_hint::{Node, Nodes, Trust};
use crate::nodes::positions::Positions;
use crate::nodes::survey::FirstSurvey;
use crate::nodes::transport::call::{Call, Reply, Request};
use crate::nodes::transport::grpc::PING_INTERVAL;
use crate::nodes::transport::{Connections, Failure};
use crate::{Answer, Error, Transport};

#[cfg(test)]
mod tests;

/// The maximum timeout of the first attempt at an idempotent call. With two of three nodes unresponsive, a call still
/// succeeds within the default timeout of 5 s.
const ATTEMPT_MAX: Duration = Duration::from_secs(2);

/// How long to wait for a node's probe before the next node is tried. It is enough to detect that only REST works.
const PROBE_WAIT: Duration = Duration::from_millis(1_250);

/// The slowest rate at which a large write still succeeds. A node commits it in parts, one after the other.
const UPLOAD_BYTES_PER_SECOND: usize = 48 << 10;

/// The delay after a round in which every node failed. An election takes about half a second.
pub(crate) const ROUND_BACKOFF: Backoff =
    Backoff { base: Duration::from_millis(50), cap: Duration::from_millis(400) };

/// The delay after a round in which a node was overloaded.
const OVERLOAD_BACKOFF: Backoff = Backoff { base: Duration::from_millis(50), cap: Duration::from_secs(2) };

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
    /// The length to which a timeout may grow while a node is slow.
    pub(crate) limit_max: Duration,
    /// Whether the client's own changes to instances carry an idempotency key, and so are repeated.
    pub(crate) numbers_writes: bool,
    pub(crate) home: Arc<Home>,
    first_survey: Arc<FirstSurvey>,
    pub(crate) positions: Arc<Positions>,
    nodes: Mutex<Nodes>,
    seen: Mutex<LastSeen>,
    /// A unique client id. Together with a `sequence` number, it forms the idempotency key of a write.
    identity: String,
    sequence: AtomicU64,
    /// Whether the member refresh task has been started.
    refresh_started: AtomicBool,
}

/// The timeouts of one call.
#[derive(Clone, Copy)]
struct Timeouts {
    /// For the first attempt on each node, if the call is idempotent.
    attempt: Duration,
    total: Duration,
    /// The length to which `total` may grow while a node is slow.
    total_max: Duration,
}

/// A request that has been sent.
type Attempt<'a> = BoxFuture<'a, Result<Reply, Failure>>;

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
            home: Home::new(nodes.clone(), credentials.has_ca, connections.metrics.strangers.clone()),
            first_survey: Arc::default(),
            positions: Arc::default(),
            metrics: connections.metrics.clone(),
            connections,
            identity: format!("{name}-{:016x}", fastrand::u64(..)),
            name,
            limit,
            limit_max: limit,
            numbers_writes: false,
            nodes: Mutex::new(Nodes::new(nodes).with_trust(trust)),
            seen: Mutex::default(),
            sequence: AtomicU64::new(0),
            refresh_started: AtomicBool::new(false),
        }
    }

    /// Returns a dispatcher for `node` that shares this one's connections and credentials.
    pub(crate) fn sibling(&self, node: Node, limit: Duration) -> Dispatcher {
        let sibling = Dispatcher::new(vec![node], Arc::clone(&self.connections), self.name.clone(), limit);
        Dispatcher { limit_max: self.limit_max, ..sibling }
    }

    /// Returns a dispatcher for the same nodes that opens its own connections.
    pub(crate) fn with_new_connections(&self) -> Dispatcher {
        let nodes = self.nodes().clone();
        let configured = nodes.order_configured(Instant::now());
        let dispatcher =
            Dispatcher::new(configured, self.connections.separate(), self.name.clone(), self.limit);
        Dispatcher {
            nodes: Mutex::new(nodes),
            limit_max: self.limit_max,
            home: Arc::clone(&self.home),
            first_survey: Arc::clone(&self.first_survey),
            ..dispatcher
        }
    }

    /// Returns whether the node that the next call tries first is known to speak gRPC.
    pub(crate) fn uses_grpc(&self) -> bool {
        let order = self.nodes().order(Instant::now());
        order.first().and_then(|node| self.connections.cached(node)) == Some(Transport::Grpc)
    }

    /// Returns the timeout `usual`, lengthened if a node is slow.
    pub(crate) fn lengthen(&self, usual: Duration) -> Duration {
        self.lengthen_to(usual, self.limit_max)
    }

    fn lengthen_to(&self, usual: Duration, most: Duration) -> Duration {
        if usual >= most { usual } else { most.min(usual + self.connections.latencies.allowance()) }
    }

    /// Awaits `work` for the time `usual`, or longer if a node is slow.
    pub(crate) async fn within<T>(&self, usual: Duration, work: impl Future<Output = T>) -> Option<T> {
        let began = Instant::now();
        until(|| began + self.lengthen(usual), work).await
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
        let timeouts = Timeouts { attempt: self.limit / 2, total: self.limit, total_max: self.limit_max };
        self.call_within(&mut self.credentials().bearer(), &request(client, seq), timeouts).await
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
        let left = rounded(deadline.saturating_duration_since(Instant::now()));
        if left.is_zero() {
            return Err(Error::new(Code::Unavailable, exhausted_message(self.limit)));
        }
        let extra = Duration::from_secs((bytes / UPLOAD_BYTES_PER_SECOND) as u64);
        let (attempt, total) = (self.limit * 2 / 5 + extra, left + extra * 2);
        // The wait in the client counts towards a timeout that the user has set.
        let total_max = if self.limit < self.limit_max { self.limit_max + extra * 2 } else { total };
        self.call_within(&mut self.credentials().bearer(), call, Timeouts { attempt, total, total_max }).await
    }

    /// Sends `call` with the token `bearer`. If that is denied and the token file has another one, it replaces `bearer`
    /// and sends the call again.
    pub(crate) async fn call_as<C: Call>(
        &self,
        bearer: &mut Bearer,
        call: &C,
        limit: Duration,
    ) -> Result<Answer<C::Reply>, Error> {
        let timeouts = Timeouts { attempt: attempt_timeout(limit), total: limit, total_max: self.limit_max };
        self.call_within(bearer, call, timeouts).await
    }

    /// The only generic step of a call.
    async fn call_within<C: Call>(
        &self,
        bearer: &mut Bearer,
        call: &C,
        timeouts: Timeouts,
    ) -> Result<Answer<C::Reply>, Error> {
        let Reply { header, message } = self.start(bearer, call, timeouts).await?;
        self.observe_revision(&header.cluster_id, header.revision);
        Ok(Answer::new(header, message.of::<C>()))
    }

    /// The future is boxed here, because an `async fn` is compiled again in each package that polls it.
    #[inline(never)]
    fn start<'a>(
        &'a self,
        bearer: &'a mut Bearer,
        call: &'a dyn Request,
        timeouts: Timeouts,
    ) -> BoxFuture<'a, Result<Reply, Error>> {
        Box::pin(self.try_nodes(bearer, call, timeouts))
    }

    async fn try_nodes(
        &self,
        bearer: &mut Bearer,
        call: &dyn Request,
        timeouts: Timeouts,
    ) -> Result<Reply, Error> {
        let (began, limit) = (Instant::now(), || self.lengthen_to(timeouts.total, timeouts.total_max));
        let mut attempts = AttemptLog::new(call.policy().is_read_only);
        let mut overdue = FuturesUnordered::new();
        loop {
            let Some(node) = self.next(call, &attempts.tried) else {
                let wait = attempts.next_round();
                if began.elapsed() + wait >= limit() || attempts.certificate_error().is_some() {
                    return Err(attempts.give_up(limit()));
                }
                match timeout(wait, late_reply(&mut overdue)).await {
                    Ok(reply) => return Ok(reply),
                    Err(_) => continue,
                }
            };
            let timeouts = Timeouts { attempt: attempts.timeout_on(&node, timeouts.attempt), ..timeouts };
            let (failure, open) = tokio::select! {
                biased;
                reply = late_reply(&mut overdue) => return Ok(reply),
                result = self.attempt(&node, bearer.clone(), call, timeouts, began) => match result {
                    Ok(reply) => return Ok(reply),
                    Err(failed) => failed,
                },
            };
            overdue.extend(open);
            if failure.error.is_denial() {
                self.credentials().check_token_file().await;
                let replacement = self.credentials().after_denial(bearer, failure.error);
                *bearer = replacement.map_err(|error| attempts.finish(error))?;
            } else if should_retry(&failure.error, call) {
                attempts.record_failure(node, failure);
            } else {
                return Err(attempts.finish(failure.error));
            }
            if began.elapsed() >= limit() {
                return Err(attempts.give_up(limit()));
            }
        }
    }

    /// Returns the transport that reaches `node`, and records any member list received while detecting it. Fails
    /// after [`PROBE_WAIT`], but the probe goes on.
    pub(crate) async fn transport_for(&self, node: &Node) -> Result<Transport, Failure> {
        let detection = timeout(PROBE_WAIT, self.connections.transport_for(node)).await;
        let detection = detection.unwrap_or_else(|_| Err(self.not_connected(node)));
        let detection = detection.inspect_err(|_| self.home.note_failure(Instant::now()))?;
        let probed = detection.members.as_ref().and_then(|members| Membership::new(node, members));
        if !self.first_survey.has_ended() {
            Box::pin(self.first_survey.wait(self.survey(), node, probed.clone())).await;
        }
        if self.home.is_stranger(node) || probed.is_some_and(|it| self.home.differs_from(&it.cluster_id)) {
            Box::pin(self.check_cluster(node, detection.transport)).await?;
        }
        if let Some(members) = detection.members {
            self.learn(&members);
        }
        Ok(detection.transport)
    }

    /// Returns the failure of an attempt whose timeout elapsed before it connected to `node`.
    fn not_connected(&self, node: &Node) -> Failure {
        if self.connections.latencies.of(node).is_resolving() {
            let why = "timed out while resolving the host name; check this machine's DNS servers";
            return Failure::no_response(Error::new(Code::Unavailable, why));
        }
        Failure::no_response(connect_timed_out())
    }

    fn learn(&self, members: &wire::MembersResponse) {
        self.nodes().learn(members.members.iter().filter_map(Node::from_member));
    }

    /// Makes one attempt at the call that `began` then. An attempt that is overdue is returned with its failure.
    async fn attempt<'a>(
        &'a self,
        node: &Node,
        bearer: Bearer,
        call: &'a dyn Request,
        timeouts: Timeouts,
        began: Instant,
    ) -> Result<Reply, (Failure, Option<Attempt<'a>>)> {
        let deadline = || began + self.lengthen_to(timeouts.total, timeouts.total_max);
        let failed = |failure: Failure, open| {
            self.note_failure(node, &failure);
            (failure, open)
        };
        // The call is not sent until the transport is known, so any call can still fail over at this point.
        let transport = match self.connections.cached(node) {
            Some(transport) if self.first_survey.has_ended() && !self.home.is_stranger(node) => transport,
            _ => timeout_at(deadline().min(Instant::now() + timeouts.attempt), self.transport_for(node))
                .await
                .unwrap_or_else(|_| Err(self.not_connected(node)))
                .map_err(|failure| failed(failure, None))?,
        };
        let (policy, latency, sent) = (call.policy(), self.connections.latencies.of(node), Instant::now());
        let due = || {
            let usual = sent + latency.timeout(timeouts.attempt);
            let due = if policy.is_idempotent { deadline().min(usual) } else { deadline() } + policy.wait();
            match transport {
                Transport::Rest => due,
                // A node answers pings however long the call takes.
                _ => due.min(latency.heard_at(sent) + PING_INTERVAL + latency.idle_timeout()),
            }
        };
        let limit = timeouts.total.max(timeouts.total_max).saturating_sub(sent - began) + policy.wait();
        let mut attempt: Attempt<'a> = Box::pin(self.send(node.clone(), transport, bearer, call, limit));
        let timer = self.metrics.call(policy.label, transport);
        let result = until(due, &mut attempt).await;
        timer.done(matches!(result, Some(Ok(_))));
        let Some(result) = result else {
            self.connections.invalidate(node);
            return Err(failed(Failure::timed_out(rounded(due() - sent)), Some(attempt)));
        };
        result.map_err(|failure| failed(failure, None))
    }

    async fn send(
        &self,
        node: Node,
        transport: Transport,
        bearer: Bearer,
        call: &dyn Request,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        let reply = self.call_at_home(&node, transport, &bearer, call, limit).await?;
        self.nodes().answered(&node, leader_of(&reply.header).as_ref());
        Ok(reply)
    }

    fn note_failure(&self, node: &Node, failure: &Failure) {
        let mut nodes = self.nodes();
        if !failure.reached || cannot_serve(&failure.error) || is_exhausted(&failure.error) {
            nodes.failed(node, Instant::now());
        }
        if let Some(leader) = &failure.leader {
            nodes.follow(leader);
        }
    }

    fn next(&self, call: &dyn Request, tried: &[Node]) -> Option<Node> {
        let (nodes, now) = (self.nodes(), Instant::now());
        let order =
            if call.policy().configured_only { nodes.order_configured(now) } else { nodes.order(now) };
        order.into_iter().find(|node| !tried.contains(node))
    }
}

/// Waits for the first success of the attempts that are overdue. Their failures are already in the log as timeouts.
async fn late_reply(overdue: &mut FuturesUnordered<Attempt<'_>>) -> Reply {
    while let Some(result) = overdue.next().await {
        if let Ok(reply) = result {
            return reply;
        }
    }
    std::future::pending().await
}

/// Refreshes the member list periodically until the client is dropped.
async fn refresh_members(dispatcher: Weak<Dispatcher>) {
    loop {
        // Jitter spreads out clients that started together.
        sleep(MEMBER_REFRESH_INTERVAL.mul_f64(0.75 + fastrand::f64() / 2.0)).await;
        let Some(dispatcher) = dispatcher.upgrade() else { return };
        let _ = dispatcher.review_members().await; // the client's other tasks report an outage
    }
}

/// The error for an attempt whose timeout elapsed before it connected. It does not imply that the node is down.
fn connect_timed_out() -> Error {
    Error::new(Code::Unavailable, "timed out while connecting")
}

/// Returns whether another attempt, on any node, is safe and may succeed.
fn should_retry(error: &Error, call: &dyn Request) -> bool {
    error.code() == Code::Certificate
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
    format!("no node could serve the request within {:?}", rounded(limit))
}

/// Returns the leader named in a response header.
pub(crate) fn leader_of(header: &wire::ResponseHeader) -> Option<Node> {
    header.leader.as_ref().and_then(Node::from_member)
}
