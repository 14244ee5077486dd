//! The watch handle and the task that keeps a gRPC stream or a long poll open. `cursor` validates the messages. The
//! same task follows the `feed` of a participant.
//!
//! Any node can serve a watch, so watches start on a random node and do not follow the leader. If the stream goes idle
//! or ends, or the node loses its leader, the watch resumes at the same revision on another node.

mod cursor;
pub mod feed;
#[cfg(test)]
mod tests;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_util::{FutureExt, Stream, StreamExt};
use prometheus::IntGauge;
use proto::registry::v1 as wire;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, sleep_until};
use tokio_stream::wrappers::WatchStream;
use tokio_util::task::AbortOnDropHandle;

use self::cursor::{Action, Cursor};
use self::feed::{Assembler, Feed};
use crate::log::{debug, info, warn};
use crate::nodes::access_failures::AccessFailures;
use crate::nodes::backoff::{Backoff, should_log};
use crate::nodes::credentials::Bearer;
use crate::nodes::failover::{Dispatcher, is_exhausted, leader_of};
use crate::nodes::latency::{Latency, STREAM_INTERVAL, until};
use crate::nodes::leader_hint::Node;
use crate::nodes::transport::watch_message::{WatchMessage, Watcher};
use crate::nodes::transport::{Failure, grpc};
use crate::{Error, Participant, Transport, Update};

/// How long a REST poll waits for changes. It matches the progress interval of a gRPC stream.
const POLL_WAIT: Duration = STREAM_INTERVAL;

/// The minimum interval between polls that return nothing new. It prevents a busy loop against a node that responds
/// immediately, as one at revision 0 does.
const POLL_GAP: Duration = Duration::from_millis(250);

/// A node without leader contact for this long may be partitioned, so another node may be more up to date.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(3);

/// The minimum interval between moves away from a leaderless node. If the cluster has no leader, moving does not help.
const LEADERLESS_MOVE_INTERVAL: Duration = Duration::from_secs(10);

/// The reconnect backoff. The first retry goes to another node almost immediately.
const RECONNECT: Backoff = Backoff { base: Duration::from_millis(50), cap: Duration::from_secs(2) };

/// The number of updates buffered for the consumer. When the buffer is full, the stream is paused and no update is
/// lost.
const UPDATE_BUFFER_SIZE: usize = 64;

/// The connection state of a [`Watch`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct WatchStatus {
    /// Whether the watch is receiving from a node. While it is not, keep using the last known instances.
    pub connected: bool,
    /// The current or most recent protocol. It is [`Transport::Auto`] until a node has been reached.
    pub transport: Transport,
    /// The URL of the current or most recently tried node.
    pub endpoint: String,
    /// The revision that the watch has received. Buffered updates may not have been consumed yet.
    pub revision: u64,
    /// The time of the last contact with a node, or of the watch's creation if there has been none.
    #[doc(alias = "last_contact")]
    pub last_heard: Instant,
}

/// The state of a watch that has not reached a node yet.
impl Default for WatchStatus {
    fn default() -> WatchStatus {
        WatchStatus {
            connected: false,
            transport: Transport::Auto,
            endpoint: String::new(),
            revision: 0,
            last_heard: Instant::now(),
        }
    }
}

/// A stream of changes to one service or to all services. Created by [`Client::watch`](crate::Client::watch).
///
/// Updates arrive in order and without gaps, and the revision does not decrease within a cluster. After a connection
/// failure, or 3 s without data, the watch resumes at its revision, on another node if necessary. It waits longer for a
/// node that has shown to be slow, and ignores nodes that are behind that revision. If the missed events are no longer
/// available, it delivers an [`Update::Reset`]. So it does after the registry's data was rolled back, which is the only
/// case in which the revision can decrease.
///
/// A watch never fails. While no node is reachable, it keeps reconnecting and delivers nothing, so the application
/// keeps its last known instances. Use [`Watch::status`] to detect this. Drop the watch to stop it.
///
/// The same holds while the registry denies access: see [`Watch::access_error`]. When the token file changes, the watch
/// reconnects with the new token. A watch of all services then delivers a reset, because the tokens' grants may differ.
///
/// A watch is also an endless [`Stream`], which yields an access error when it occurs, and can be polled again afterwards.
#[derive(Debug)]
pub struct Watch {
    updates: mpsc::Receiver<Update>,
    status: watch::Receiver<WatchStatus>,
    access_error: watch::Receiver<Option<Error>>,
    /// The changes of `access_error`.
    access_errors: WatchStream<Option<Error>>,
    _task: AbortOnDropHandle<()>,
}

impl Watch {
    /// Waits for the next update, with no timeout. To get access errors too, use the watch as a [`Stream`].
    ///
    /// This method is cancel-safe: dropping the future does not lose an update.
    pub async fn next(&mut self) -> Update {
        match self.updates.recv().await {
            Some(update) => update,
            // The task ends only when its runtime shuts down.
            None => std::future::pending().await,
        }
    }

    /// Returns a receiver for the connection state and its changes.
    pub fn status(&self) -> watch::Receiver<WatchStatus> {
        self.status.clone()
    }

    /// Returns a receiver for the last [access error](crate::Error::is_access_error). It holds `None` again once the watch is connected.
    pub fn access_error(&self) -> watch::Receiver<Option<Error>> {
        self.access_error.clone()
    }

    /// Starts watching `service`, or all services if it is empty.
    pub(crate) fn begin(dispatcher: Arc<Dispatcher>, service: &str) -> Watch {
        let (updates, incoming) = mpsc::channel(UPDATE_BUFFER_SIZE);
        let task = WatchTask::new(dispatcher, service, Consumer::Watch(updates));
        let (status, access_error) = (task.status.subscribe(), task.access_error.subscribe());
        let access_errors = WatchStream::from_changes(access_error.clone());
        let _task = AbortOnDropHandle::new(tokio::spawn(task.run()));
        Watch { updates: incoming, status, access_error, access_errors, _task }
    }
}

impl Stream for Watch {
    type Item = Result<Update, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Poll::Ready(Some(state)) = self.access_errors.poll_next_unpin(context) {
            if let Some(error) = state {
                return Poll::Ready(Some(Err(error)));
            }
        }
        self.updates.poll_recv(context).map(|update| update.map(Ok))
    }
}

impl Participant {
    /// Follows the participant's service, or all services. With `default_pool`, the instances of each service that has had a
    /// stored route are marked.
    ///
    /// The feed starts after the join, or after 1.5 s if the registry cannot record the join yet.
    pub fn feed(&self, default_pool: bool) -> Feed {
        let (sender, steps) = mpsc::channel(UPDATE_BUFFER_SIZE);
        let assembler = Box::new(Assembler::new(Arc::clone(&self.shared), sender, default_pool));
        let task = WatchTask::new(
            Arc::clone(&self.dispatcher),
            &self.shared.join.service,
            Consumer::Feed(assembler),
        );
        let (status, access_error) = (task.status.subscribe(), task.access_error.subscribe());
        Feed { steps, status, access_error, _task: AbortOnDropHandle::new(tokio::spawn(task.run())) }
    }
}

/// Where a task delivers what it receives.
enum Consumer {
    Watch(mpsc::Sender<Update>),
    Feed(Box<Assembler>),
}

/// The request that opens a stream or a long poll.
enum Opening {
    Watch(wire::WatchOpen, Watcher),
    Feed(wire::SyncRequest),
}

/// The background task of a watch or a feed.
struct WatchTask {
    dispatcher: Arc<Dispatcher>,
    service: String,
    cursor: Cursor,
    consumer: Consumer,
    status: watch::Sender<WatchStatus>,
    last_leaderless_move: Option<tokio::time::Instant>,
    /// The nodes disconnected from since the last message from a node with a leader, oldest first.
    tried: Vec<Node>,
    /// The response time of the current node.
    latency: Arc<Latency>,
    /// The node of the current or most recent stream.
    node: Option<Node>,
    /// The token of the current or most recent stream.
    bearer: Bearer,
    access_error: watch::Sender<Option<Error>>,
    access_failures: AccessFailures,
}

/// The reason that a stream ended.
#[derive(Debug)]
struct Disconnect {
    why: String,
    /// Whether the node itself failed, and not only this stream.
    unreachable: bool,
    /// Whether a limit was reached, which may be that of the connection's streams.
    is_exhausted: bool,
    /// Whether to reconnect to the same node.
    stay: bool,
    /// Set if the cause is an access error.
    access_error: Option<Error>,
}

/// Streams run until they are disconnected, so there is no success value.
type StreamResult = Result<!, Disconnect>;

impl WatchTask {
    fn new(dispatcher: Arc<Dispatcher>, service: &str, consumer: Consumer) -> WatchTask {
        dispatcher.start_member_refresh();
        WatchTask {
            service: service.to_owned(),
            bearer: dispatcher.credentials().bearer(),
            dispatcher,
            cursor: Cursor::default(),
            consumer,
            status: watch::Sender::default(),
            last_leaderless_move: None,
            tried: Vec::new(),
            latency: Arc::default(),
            node: None,
            access_error: watch::Sender::new(None),
            access_failures: AccessFailures::default(),
        }
    }

    async fn run(mut self) {
        let mut rng = fastrand::Rng::new();
        let turn = rng.usize(..1024);
        let mut failures = 0;
        if let Consumer::Feed(assembler) = &mut self.consumer {
            assembler.participant.wait_for_join().await;
            let history = assembler.participant.report().saved_history.clone();
            assembler.resume(history);
        }
        loop {
            let node = self.choose(turn);
            let Err(why) = self.follow(&node).await;
            if why.access_error.is_some() {
                self.dispatcher.credentials().check_token_file().await;
            }
            failures = if self.disconnected(&node, &why, failures) { 1 } else { failures + 1 };
            sleep(RECONNECT.wait(failures, &mut rng)).await;
        }
    }

    fn choose(&self, turn: usize) -> Node {
        let order = self.dispatcher.nodes().order_for_watch(turn, &self.tried, tokio::time::Instant::now());
        order.into_iter().next().expect("a client has at least one endpoint")
    }

    /// Records a disconnect after `failures` earlier failures. Returns whether the stream had received any message.
    fn disconnected(&mut self, node: &Node, disconnect: &Disconnect, failures: u32) -> bool {
        if disconnect.is_exhausted {
            self.dispatcher.connections.grpc().forget(node);
        }
        if disconnect.unreachable {
            self.dispatcher.connections.invalidate(node);
            self.dispatcher.nodes().failed(node, tokio::time::Instant::now());
        }
        let mut was_connected = false;
        self.status.send_modify(|status| {
            was_connected = std::mem::replace(&mut status.connected, false);
        });
        self.tried.retain(|other| other != node);
        if !disconnect.stay {
            self.tried.push(node.clone());
        }
        if let Some(error) = disconnect.access_error.clone() {
            self.report_access_error(error);
            return was_connected;
        }
        let (service, node, why, failures) = (&self.service, &node.rest, &disconnect.why, failures + 1);
        if was_connected {
            info!(service, %node, why, "watch interrupted");
        } else if should_log(failures) {
            warn!(service, %node, why, failures, "watch not connected");
        } else {
            debug!(service, %node, why, failures, "watch not connected");
        }
        was_connected
    }

    /// Reports an access error, unless the token file already has another token to try.
    fn report_access_error(&mut self, error: Error) {
        let error = if error.is_denial() {
            self.dispatcher.credentials().after_denial(&self.bearer, error).err()
        } else {
            Some(error)
        };
        if let Some(error) = error {
            self.access_failures.log("watch", &error);
            self.access_error.send_if_modified(|last| {
                last.replace(error.clone()).is_none_or(|last| last.code() != error.code())
            });
        }
    }

    async fn follow(&mut self, node: &Node) -> StreamResult {
        let bearer = self.dispatcher.credentials().bearer();
        // The new token may read other services than the old one. The cursor of a feed tells that to the node.
        if bearer != self.bearer && self.service.is_empty() {
            self.cursor.request_snapshot();
        }
        self.bearer = bearer;
        self.latency = self.dispatcher.connections.latencies.of(node);
        self.node = Some(node.clone());
        self.status.send_modify(|status| status.endpoint = node.rest.to_string());
        let transport = self.dispatcher.transport_for(node).await?;
        let endpoint = if transport == Transport::Rest { &node.rest } else { &node.grpc };
        self.status.send_modify(|status| {
            status.transport = transport;
            status.endpoint = endpoint.to_string();
        });
        match transport {
            Transport::Rest => self.poll(node).await,
            _ => self.open(node).await,
        }
    }

    /// Builds the request that continues after the last delivery.
    fn opening(&mut self) -> Opening {
        if let Consumer::Feed(assembler) = &mut self.consumer {
            assembler.rewind(&mut self.cursor);
        }
        let open = self.cursor.open(&self.service, &self.dispatcher.name, self.dispatcher.last_seen());
        match &self.consumer {
            Consumer::Watch(_) => Opening::Watch(open, Watcher { history: self.cursor.history().to_owned() }),
            Consumer::Feed(assembler) => Opening::Feed(assembler.request(open)),
        }
    }

    async fn open(&mut self, node: &Node) -> StreamResult {
        let (opening, bearer) = (self.opening(), self.dispatcher.visiting(node, &self.bearer));
        let (grpc, began) = (self.dispatcher.connections.grpc(), tokio::time::Instant::now());
        let opening = async {
            match opening {
                Opening::Watch(open, watcher) => {
                    grpc.watch(node, &bearer, open, watcher).await.map(StreamExt::boxed)
                }
                Opening::Feed(request) => grpc.sync(node, &bearer, request).await.map(StreamExt::boxed),
            }
        };
        let opened = until(|| began + self.latency.idle_timeout(), Box::pin(opening)).await;
        let stream = opened.ok_or_else(|| Disconnect::node("the node is not responding"))??;
        self.latency.record(began.elapsed(), Duration::ZERO);
        self.read(stream).await
    }

    /// Reads a stream to its end.
    async fn read(
        &mut self,
        stream: impl Stream<Item = Result<impl Into<WatchMessage>, tonic::Status>>,
    ) -> StreamResult {
        let mut stream = pin!(stream);
        let mut _connected = None;
        loop {
            let (began, latency) = (tokio::time::Instant::now(), &self.latency);
            let next = until(|| began + latency.idle_timeout(), stream.next()).await;
            let next =
                next.ok_or_else(|| Disconnect::node(format!("no data for {:?}", latency.idle_timeout())))?;
            latency.raise(began.elapsed().saturating_sub(STREAM_INTERVAL));
            let message = next.ok_or_else(|| Disconnect::stream("the node ended the stream"))?;
            _connected.get_or_insert_with(|| self.connected(Transport::Grpc));
            // The stream was established, so a rejection now does not indicate a connection problem.
            let message = message.map_err(|status| Disconnect::refused(&grpc::failure(&status)))?;
            self.take(message).await?;
        }
    }

    /// Long-polls until gRPC works again or REST fails.
    async fn poll(&mut self, node: &Node) -> StreamResult {
        let mut _connected = None;
        loop {
            let next = tokio::time::Instant::now() + POLL_GAP;
            let (opening, bearer) = (self.opening(), self.dispatcher.visiting(node, &self.bearer));
            let (held, rest) = (self.cursor.revision(), self.dispatcher.connections.rest());
            let messages = match opening {
                Opening::Watch(open, watcher) => rest.poll(node, &bearer, &open, watcher, POLL_WAIT).await?,
                Opening::Feed(request) => rest.sync(node, &bearer, &request, POLL_WAIT).await?,
            };
            let has_other_changes = messages.iter().any(|message| !message.step.cursor.is_empty());
            _connected.get_or_insert_with(|| self.connected(Transport::Rest));
            for message in messages {
                self.take(message).await?;
            }
            // The protocol is normally cached. A failed call clears it and stops the background probe, so detect it
            // again here.
            if self.dispatcher.transport_for(node).await? == Transport::Grpc {
                return Err(Disconnect::reopen("gRPC is reachable again"));
            }
            if self.cursor.revision() == held && !has_other_changes {
                sleep_until(next).await;
            }
        }
    }

    async fn take(&mut self, message: impl Into<WatchMessage>) -> Result<(), Disconnect> {
        let message = message.into();
        let header = message.response.header.clone().unwrap_or_default();
        if let Some(node) = &self.node {
            let admitted = self.dispatcher.home.admit(node, &header.cluster_id);
            admitted.map_err(|error| Disconnect::stream(error.to_string()))?;
        }
        let history_lost = message.history.history_lost;
        let delivery = match &mut self.consumer {
            Consumer::Watch(updates) => match self.cursor.take(message) {
                Action::Disconnect(why) => return Err(Disconnect::stream(why)),
                Action::Skip => None,
                Action::Deliver(update) => Some(deliver(updates.clone(), update).left_future()),
            },
            Consumer::Feed(assembler) => {
                let step = assembler.take(&mut self.cursor, message).map_err(Disconnect::stream)?;
                step.map(|step| deliver(assembler.steps.clone(), step).right_future())
            }
        };
        self.record_contact(&header);
        // Moving to another node now would drop the first parts of a step, each time.
        let Some(delivery) = delivery else { return Ok(()) };
        if history_lost {
            warn!(service = %self.service, "the registry lacks the watch's position, as after a rollback; starting over");
        }
        delivery.await?;
        if self.dispatcher.credentials().has_rotated(&self.bearer) {
            return Err(Disconnect::reopen("the token has changed"));
        }
        self.check_leader_contact(Duration::from_millis(header.age_ms))
    }

    fn record_contact(&mut self, header: &wire::ResponseHeader) {
        if self.access_failures.clear("watch") {
            self.access_error.send_replace(None);
        }
        if let Some(leader) = leader_of(header) {
            self.dispatcher.nodes().follow(&leader);
        }
        let revision = self.cursor.revision();
        let shown = i64::try_from(revision).unwrap_or(i64::MAX);
        self.dispatcher.metrics.watch_revision.with_label_values(&[self.service_label()]).set(shown);
        self.status.send_modify(|status| {
            status.connected = true;
            status.revision = revision;
            status.last_heard = Instant::now();
        });
    }

    /// Disconnects from a node that has lost its leader, unless it is the only node or the watch moved recently.
    fn check_leader_contact(&mut self, age: Duration) -> Result<(), Disconnect> {
        if age <= LEADER_CONTACT_TIMEOUT {
            self.tried.clear();
            return Ok(());
        }
        let now = tokio::time::Instant::now();
        let just_tried = self.last_leaderless_move.is_some_and(|then| now < then + LEADERLESS_MOVE_INTERVAL);
        if just_tried || self.dispatcher.nodes().len() == 1 {
            return Ok(());
        }
        self.last_leaderless_move = Some(now);
        Err(Disconnect::stream(format!("the node has had no leader contact for {age:?}")))
    }

    fn connected(&self, transport: Transport) -> ConnectedGuard {
        let node = self.status.borrow().endpoint.clone();
        info!(service = %self.service, %node, %transport, revision = self.cursor.revision(), "watch connected");
        ConnectedGuard::new(
            self.dispatcher.metrics.watch_connected.with_label_values(&[&transport.to_string()]),
        )
    }

    fn service_label(&self) -> &str {
        if self.service.is_empty() { "*" } else { &self.service }
    }
}

async fn deliver<T>(consumer: mpsc::Sender<T>, item: T) -> Result<(), Disconnect> {
    consumer.send(item).await.map_err(|_| Disconnect::stream("the watch was dropped"))
}

impl Drop for WatchTask {
    fn drop(&mut self) {
        // Another watch of the same service recreates the series on its next message.
        let _ = self.dispatcher.metrics.watch_revision.remove_label_values(&[self.service_label()]);
    }
}

impl Disconnect {
    fn stream(why: impl Into<String>) -> Disconnect {
        Disconnect {
            why: why.into(),
            unreachable: false,
            is_exhausted: false,
            stay: false,
            access_error: None,
        }
    }

    fn reopen(why: &str) -> Disconnect {
        Disconnect { stay: true, ..Disconnect::stream(why) }
    }

    fn refused(failure: &Failure) -> Disconnect {
        let access_error = failure.error.is_access_error().then(|| failure.error.clone());
        Disconnect {
            unreachable: !failure.reached,
            access_error,
            ..Disconnect::stream(failure.error.to_string())
        }
    }

    fn node(why: impl Into<String>) -> Disconnect {
        Disconnect { unreachable: true, ..Disconnect::stream(why) }
    }
}

impl From<Failure> for Disconnect {
    fn from(failure: Failure) -> Disconnect {
        let (disconnect, is_exhausted) = (Disconnect::refused(&failure), is_exhausted(&failure.error));
        Disconnect { unreachable: disconnect.unreachable || is_exhausted, is_exhausted, ..disconnect }
    }
}

/// Increments the connected-watches gauge until it is dropped.
struct ConnectedGuard(IntGauge);

impl ConnectedGuard {
    fn new(gauge: IntGauge) -> ConnectedGuard {
        gauge.inc();
        ConnectedGuard(gauge)
    }
}

impl Drop for ConnectedGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}
