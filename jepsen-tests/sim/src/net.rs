//! An in-memory network between the server's peer client and peer service. Everything except HTTP/2 itself runs. Each
//! message can be delayed, lost, duplicated or blocked by a partition. Messages can be reordered, except within one
//! stream. As with TCP, a lost message is retransmitted at growing intervals while the caller waits. As with HTTP/2
//! pings, a connection that stays silent is closed.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt, future::BoxFuture};
use http_body_util::{BodyExt, BodyStream, Collected, StreamBody};
use hyper::body::Frame;
use registry_core::{
    consensus::{Dial, NoConnection, PeerService, Tuning, Wire, WireError},
    sim_context::SimContext,
};
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, body::Body};
use tower::{Service, ServiceExt};

use crate::trace::Trace;

/// The first retransmission interval. It doubles after each attempt.
const RETRANSMIT: Duration = Duration::from_millis(200);
/// A connection fails after this much silence. This models pings every 4 s with a 3 s timeout.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(7);

/// The messages of the simulation are short. A heartbeat or a vote is below this size, and an entry is above it.
const LARGE_BYTES: usize = 128;

/// The frames of one stream that travel in one direction at the same time.
const FRAMES_IN_FLIGHT: usize = 32;
/// On a lossy link, a stream is reset once for this many lost messages.
const LOSSES_PER_RESET: u32 = 8;

/// The only bidirectional streaming call.
const STREAMING_PATH: &str = "/raft.v1.Raft/Append";
/// The only call that is not idempotent, and is therefore never duplicated. TCP delivers a request at most once, and a
/// follower relies on that when it reports that a rejected proposal had no effect.
const PROPOSE_PATH: &str = "/raft.v1.Raft/Propose";

/// The network. Cheap to clone.
#[derive(Clone)]
pub struct Net {
    state: Arc<Mutex<State>>,
    /// The settings of the connection that uses this handle.
    tuning: Tuning,
}

/// Which connections lose their large messages on a link with a wrong MTU.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LargeMessages {
    /// Those that do not limit the size of their packets.
    LostInFullPackets,
    /// All, because even the smallest segment size is too large.
    Lost,
}

struct State {
    rng: fastrand::Rng,
    trace: Trace,
    nodes: BTreeMap<u64, Port>,
    /// Blocked directions, as (from, to).
    cut: BTreeMap<(u64, u64), ()>,
    /// Directions that lose large messages.
    narrow: BTreeMap<(u64, u64), LargeMessages>,
    /// Whether a blocked direction refuses new calls, like a firewall that rejects packets instead of dropping them.
    refusing: bool,
    conditions: NetworkConditions,
    /// Directions that override the default conditions.
    local: BTreeMap<(u64, u64), NetworkConditions>,
    traffic: Traffic,
    /// Unary requests and duplicates that have reached their destination.
    arrived: u64,
}

/// What has happened on the network.
#[derive(Debug, Default, Clone, Copy)]
pub struct Traffic {
    pub messages: u64,
    pub lost: u64,
    /// Streams that broke while several appends awaited a response.
    pub broken_pipelines: u64,
}

#[derive(Clone)]
struct Port {
    service: PeerService,
    scope: SimContext,
    /// Cancelled when its process ends.
    gone: CancellationToken,
}

/// Delay, loss and duplication of messages.
#[derive(Debug, Clone, Copy)]
pub struct NetworkConditions {
    pub delay_min: Duration,
    pub delay_max: Duration,
    /// Messages lost, per thousand.
    pub lost: u32,
    pub doubled: u32,
    /// Messages delayed ten times as long, per thousand.
    pub late: u32,
}

impl NetworkConditions {
    /// A local network.
    pub const FAIR: Self = Self {
        delay_min: Duration::from_micros(100),
        delay_max: Duration::from_micros(600),
        lost: 0,
        doubled: 0,
        late: 0,
    };
}

impl Net {
    pub fn new(rng: fastrand::Rng, trace: Trace) -> Self {
        let state = Arc::new(Mutex::new(State {
            rng,
            trace,
            nodes: BTreeMap::new(),
            cut: BTreeMap::new(),
            narrow: BTreeMap::new(),
            refusing: false,
            conditions: NetworkConditions::FAIR,
            local: BTreeMap::new(),
            traffic: Traffic::default(),
            arrived: 0,
        }));
        Self { state, tuning: Tuning::default() }
    }

    /// Opens a node's peer port.
    pub fn open(&self, id: u64, service: PeerService, scope: SimContext, gone: CancellationToken) {
        self.state().nodes.insert(id, Port { service, scope, gone });
    }

    /// Closes a node's peer port when its process exits.
    pub fn close(&self, id: u64) {
        self.state().nodes.remove(&id);
    }

    /// Blocks all messages from `from` to `to`.
    pub fn cut(&self, from: u64, to: u64) {
        self.state().cut.insert((from, to), ());
    }

    /// Makes the direction from `from` to `to` lose large messages.
    pub fn narrow(&self, from: u64, to: u64, large: LargeMessages) {
        self.state().narrow.insert((from, to), large);
    }

    /// Sets whether partitions refuse new calls.
    pub fn set_refusing(&self, refusing: bool) {
        self.state().refusing = refusing;
    }

    /// Returns whether a new call from `from` to `to` is refused, and records that.
    fn refuses(&self, from: u64, to: u64) -> bool {
        let state = self.state();
        let refuses = state.refusing && state.cut.contains_key(&(from, to));
        if refuses {
            state.trace.note(&[1, from, to], "connection refused");
        }
        refuses
    }

    /// Removes all partitions and restores normal conditions.
    pub fn heal(&self) {
        let mut state = self.state();
        state.cut.clear();
        state.narrow.clear();
        state.local.clear();
        state.conditions = NetworkConditions::FAIR;
    }

    /// Removes all partitions.
    pub fn mend(&self) {
        self.state().cut.clear();
    }

    /// Removes the partitions among `nodes` and restores normal conditions between them.
    pub fn heal_among(&self, nodes: &[u64]) {
        self.state().cut.retain(|(from, to), ()| !(nodes.contains(from) && nodes.contains(to)));
        self.set_fair(nodes);
    }

    /// Gives the links among `nodes` fair conditions. Those that are cut stay cut.
    pub fn set_fair(&self, nodes: &[u64]) {
        let mut state = self.state();
        for &from in nodes {
            for &to in nodes {
                state.local.insert((from, to), NetworkConditions::FAIR);
            }
        }
    }

    /// Sets the conditions of both directions between two parties.
    pub fn set_link(&self, one: u64, other: u64, conditions: NetworkConditions) {
        self.state().local.extend([((one, other), conditions), ((other, one), conditions)]);
    }

    /// Sets the conditions of all directions without an override.
    pub fn set_conditions(&self, conditions: NetworkConditions) {
        self.state().conditions = conditions;
    }

    pub fn traffic(&self) -> Traffic {
        self.state().traffic
    }

    /// Draws whether a stream in this direction is reset now, and records that.
    fn resets(&self, (from, to): (u64, u64)) -> bool {
        let mut state = self.state();
        let lost = state.local.get(&(from, to)).unwrap_or(&state.conditions).lost;
        let resets = state.rng.u32(..1000 * LOSSES_PER_RESET) < lost;
        if resets {
            state.trace.note(&[1, from, to], "stream reset");
        }
        resets
    }

    /// Returns the dialer of node `from`. URLs have the form `http://node-ID`.
    pub fn dial(&self, from: u64) -> Dial {
        let net = self.clone();
        Arc::new(move |url: &str, tuning| {
            let to = url.rsplit_once("node-").and_then(|(_, id)| id.split(':').next()?.parse().ok());
            Wire::new(Connection { net: Self { tuning, ..net.clone() }, from, to: to.unwrap_or(0) })
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("mutex poisoned")
    }

    /// Draws the delays of a message and of its duplicate. `None` means that the copy does not arrive.
    fn draw_delays(
        &self,
        from: u64,
        to: u64,
        what: &str,
        bytes: usize,
    ) -> (Option<Duration>, Option<Duration>) {
        let mut state = self.state();
        let conditions = state.local.get(&(from, to)).copied().unwrap_or(state.conditions);
        let is_too_large = state.narrow.get(&(from, to)).is_some_and(|large| {
            bytes > LARGE_BYTES && (*large == LargeMessages::Lost || !self.tuning.small_packets)
        });
        let cut = state.cut.contains_key(&(from, to)) || is_too_large;
        let delay = |rng: &mut fastrand::Rng| {
            let range = conditions.delay_min.as_micros() as u64..=conditions.delay_max.as_micros() as u64;
            let micros = rng.u64(range) * if rng.u32(..1000) < conditions.late { 10 } else { 1 };
            Duration::from_micros(micros)
        };
        let lost = state.rng.u32(..1000) < conditions.lost || cut;
        let doubled = state.rng.u32(..1000) < conditions.doubled && !lost;
        let first = (!lost).then(|| delay(&mut state.rng));
        let second = doubled.then(|| delay(&mut state.rng));
        state.traffic.messages += 1;
        state.traffic.lost += u64::from(lost);
        state.trace.note(&[1, from, to, bytes as u64, first.map_or(0, |d| d.as_micros() as u64)], what);
        if let Some(delay) = second {
            state.trace.note(&[1, from, to, delay.as_micros() as u64], "duplicate drawn");
        }
        (first, second)
    }

    /// Transmits a message, with retransmissions. Returns false if the connection fails first. If the message is
    /// duplicated, calls `double` with the duplicate's delay.
    pub async fn carry(
        &self,
        (from, to): (u64, u64),
        what: &str,
        bytes: usize,
        double: impl FnOnce(Duration),
    ) -> bool {
        let (mut waited, mut again) = (Duration::ZERO, RETRANSMIT);
        loop {
            let (first, second) = self.draw_delays(from, to, what, bytes);
            if let Some(delay) = first {
                second.map(double);
                sleep(delay).await;
                return true;
            }
            if waited + again > SILENCE_TIMEOUT {
                sleep(SILENCE_TIMEOUT - waited).await;
                return false;
            }
            sleep(again).await;
            (waited, again) = (waited + again, 2 * again);
        }
    }

    /// Delivers a request and returns the response. Fails if the process is not running or exits meanwhile.
    async fn deliver(&self, to: u64, request: BufferedRequest) -> Result<BufferedResponse, WireError> {
        self.state().arrived += 1;
        let port = self.state().nodes.get(&to).cloned().ok_or_else(|| WireError(NoConnection.into()))?;
        let service = port.service.clone();
        let work = async move {
            let response: Result<_, !> = service.oneshot(request.unpack()).await;
            let (head, body) = response.unwrap_or_else(|never| match never {}).into_parts();
            let body = body.collect().await.unwrap_or_default();
            BufferedResponse { head, body }
        };
        // The handler is a task of the server: it continues if the caller gives up, and stops with its node.
        let answer = tokio::spawn(port.scope.run(work));
        tokio::select! {
            biased;
            () = port.gone.cancelled() => Err(broken()),
            answer = answer => answer.map_err(|_| broken()),
        }
    }
}

/// One direction of a stream.
type Messages = mpsc::Sender<Result<Frame<Bytes>, Status>>;

/// A long-lived stream. Its messages travel at the same time, and arrive in order. The stream fails if one cannot be
/// delivered, and a lossy network also resets it at random.
#[derive(Clone)]
struct Link {
    net: Net,
    path: String,
    /// Cancelled when the called process exits or the connection fails.
    broken: CancellationToken,
    /// The requests that have been sent and whose responses have not arrived.
    unanswered: Arc<AtomicUsize>,
}

impl Link {
    /// Forwards requests, or else responses, until the stream ends or either side is closed.
    async fn pump(
        self,
        way: (u64, u64),
        are_requests: bool,
        from: Body,
        to: Messages,
        double: impl Fn(Bytes, Duration) + Send + Sync,
    ) {
        let data_of = |frame: &Frame<Bytes>| frame.data_ref().cloned().unwrap_or_default();
        let (link, double) = (&self, &double);
        let carried = move |frame: Result<Frame<Bytes>, Status>| async move {
            let frame = frame?;
            let data = data_of(&frame);
            if are_requests {
                link.unanswered.fetch_add(messages_in(&data), Ordering::Relaxed);
            }
            let crosses =
                link.net.carry(way, &link.path, data.len(), |delay| double(data.clone(), delay)).await;
            if crosses && !link.net.resets(way) { Ok(frame) } else { Err(lost()) }
        };
        let frames = BodyStream::new(from).map(carried).boxed();
        let mut arrivals = frames.buffered(FRAMES_IN_FLIGHT);
        loop {
            let frame = tokio::select! {
                biased;
                () = self.broken.cancelled() => Some(Err(lost())),
                frame = arrivals.next() => frame,
            };
            let Some(frame) = frame else { return };
            if !are_requests {
                let answered = frame.as_ref().map_or(0, |frame| messages_in(&data_of(frame)));
                let is_pipelined = self.unanswered.fetch_sub(answered, Ordering::Relaxed) > 1;
                self.net.state().traffic.broken_pipelines += u64::from(is_pipelined && frame.is_err());
            }
            let ends = frame.is_err();
            if to.send(frame).await.is_err() || ends {
                return self.broken.cancel();
            }
        }
    }
}

/// Counts the gRPC messages in `data`. Each begins with a flag and its length.
fn messages_in(mut data: &[u8]) -> usize {
    let mut count = 0;
    while let Some(([_, length @ ..], rest)) = data.split_first_chunk::<5>() {
        data = &rest[u32::from_be_bytes(*length) as usize..];
        count += 1;
    }
    count
}

fn lost() -> Status {
    Status::unavailable("the connection broke")
}

impl Net {
    /// Makes a bidirectional streaming call.
    async fn call_streaming(
        self,
        from: u64,
        to: u64,
        request: http::Request<Body>,
    ) -> Result<http::Response<Body>, WireError> {
        let (head, body) = request.into_parts();
        let path = head.uri.path().to_owned();
        if !self.carry((from, to), &path, 0, |_| ()).await {
            return Err(broken());
        }
        let port = self.state().nodes.get(&to).cloned().ok_or_else(|| WireError(NoConnection.into()))?;
        let link = Link {
            net: self.clone(),
            path: path.clone(),
            broken: port.gone.child_token(),
            unanswered: Arc::default(),
        };
        let buffered = |body| BufferedRequest {
            uri: head.uri.clone(),
            method: head.method.clone(),
            headers: head.headers.clone(),
            body,
        };
        // A duplicate arrives on a separate stream.
        let (net, alone) = (self.clone(), buffered(Bytes::new()));
        let double = move |body, delay| {
            let (net, buffered) = (net.clone(), BufferedRequest { body, ..alone.clone() });
            drop(tokio::spawn(async move {
                sleep(delay).await;
                drop(net.deliver(to, buffered).await);
            }));
        };
        let (there, arriving) = mpsc::channel(1);
        tokio::spawn(link.clone().pump((from, to), true, body, there, double));
        let request = buffered(Bytes::new()).unpack().map(|_| streamed(arriving));
        let service = port.service.clone();
        let begun = tokio::spawn(port.scope.run(async move {
            let response: Result<_, !> = service.oneshot(request).await;
            response.unwrap_or_else(|never| match never {})
        }));
        let response = tokio::select! {
            biased;
            () = link.broken.cancelled() => return Err(broken()),
            response = begun => response.map_err(|_| broken())?,
        };
        let (head, mut answers) = response.into_parts();
        // Poll the response stream in a task of the server.
        let (made, making) = mpsc::channel(1);
        tokio::spawn(port.scope.run(async move {
            while let Some(frame) = answers.frame().await
                && made.send(frame).await.is_ok()
            {}
        }));
        let (back, arriving) = mpsc::channel(1);
        tokio::spawn(link.pump((to, from), false, streamed(making), back, |_, _| ()));
        match self.carry((to, from), &path, 0, |_| ()).await {
            true => Ok(http::Response::from_parts(head, streamed(arriving))),
            false => Err(broken()),
        }
    }
}

fn streamed(frames: mpsc::Receiver<Result<Frame<Bytes>, Status>>) -> Body {
    Body::new(StreamBody::new(ReceiverStream::new(frames)))
}

/// Returns the size of a probe's padding.
fn padding(headers: &http::HeaderMap) -> usize {
    headers.get("padding").map_or(0, http::HeaderValue::len)
}

fn broken() -> WireError {
    WireError("the connection broke".into())
}

/// A fully buffered request, which can be delivered twice.
#[derive(Clone)]
struct BufferedRequest {
    uri: http::Uri,
    method: http::Method,
    headers: http::HeaderMap,
    body: Bytes,
}

impl BufferedRequest {
    async fn pack(request: http::Request<Body>) -> Option<Self> {
        let (head, body) = request.into_parts();
        let body = body.collect().await.ok()?.to_bytes();
        Some(Self { uri: head.uri, method: head.method, headers: head.headers, body })
    }

    fn unpack(self) -> http::Request<Body> {
        let mut request = http::Request::new(Body::new(http_body_util::Full::new(self.body)));
        (*request.uri_mut(), *request.method_mut(), *request.headers_mut()) =
            (self.uri, self.method, self.headers);
        *request.version_mut() = http::Version::HTTP_2;
        request
    }
}

/// A fully buffered response, with its trailers.
struct BufferedResponse {
    head: http::response::Parts,
    body: Collected<Bytes>,
}

/// A connection from one node to another.
#[derive(Clone)]
struct Connection {
    net: Net,
    from: u64,
    to: u64,
}

impl Service<http::Request<Body>> for Connection {
    type Response = http::Response<Body>;
    type Error = WireError;
    type Future = BoxFuture<'static, Result<Self::Response, WireError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), WireError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let Self { net, from, to } = self.clone();
        if net.refuses(from, to) {
            return Box::pin(async {
                sleep(NetworkConditions::FAIR.delay_max).await;
                Err(WireError(NoConnection.into()))
            });
        }
        if request.uri().path() == STREAMING_PATH {
            return Box::pin(net.call_streaming(from, to, request));
        }
        Box::pin(async move {
            let path = request.uri().path().to_owned();
            let buffered = BufferedRequest::pack(request).await.ok_or_else(broken)?;
            let double = |delay| {
                if path == PROPOSE_PATH {
                    return;
                }
                let (net, buffered) = (net.clone(), buffered.clone());
                drop(tokio::spawn(async move {
                    sleep(delay).await;
                    drop(net.deliver(to, buffered).await);
                }));
            };
            if !net.carry((from, to), &path, buffered.body.len() + padding(&buffered.headers), double).await {
                return Err(broken());
            }
            let answer = net.deliver(to, buffered.clone()).await?;
            match net.carry((to, from), &path, padding(&answer.head.headers), |_| ()).await {
                true => Ok(http::Response::from_parts(answer.head, Body::new(answer.body))),
                false => Err(broken()),
            }
        })
    }
}

/// Checks that a network that duplicates every message delivers a vote twice, but a proposal only once.
pub fn check_duplication() -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("failed to build the runtime").block_on(async {
        for (path, expected) in [("/raft.v1.Raft/Vote", 2), ("/raft.v1.Raft/Propose", 1)] {
            let net = Net::new(fastrand::Rng::with_seed(1), Trace::new(false));
            net.set_conditions(NetworkConditions { doubled: 1_000, ..NetworkConditions::FAIR });
            let request = http::Request::post(path).body(Body::empty()).expect("the path is valid");
            drop(net.dial(1)("http://node-2", Tuning::default()).oneshot(request).await);
            sleep(SILENCE_TIMEOUT).await;
            let arrived = net.state().arrived;
            if arrived != expected {
                return Err(format!("the network delivered {path} {arrived} times instead of {expected}"));
            }
        }
        Ok(())
    })
}
