//! Times the end of a stream or a TCP connection whose endpoint is draining, or whose balancer is stopping.
//!
//! A stream may never end by itself, so the balancer ends it at its instance's deadline. Only a client that reconnects is
//! ended earlier. The supervisor applies the deadline to all other responses, by stopping the program.

use std::task::Context;
use std::time::{Duration, Instant};

use super::context::RequestContext;
use super::message_boundary::{Format, MessageBoundary};
use super::worker::DRAIN_REQUEST_TIMEOUT;
use crate::net::deadline::Deadline;
use crate::pool::DrainTimes;
use crate::telemetry::access::reason::Reason;
use crate::{clock, grpc};

mod tcp;

pub use tcp::TcpActivity;

/// How long a stream may take to finish its current message and close. After that it is aborted.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The timer's setting while the endpoint is in service. The timer must be set for the worker to wake the task.
const IN_SERVICE_RECHECK: Duration = Duration::from_secs(3600);

/// The same while a draining copy still gets TCP connections. Nothing wakes the task when that ends.
const HELD_DRAIN_RECHECK: Duration = Duration::from_millis(100);

/// What a stream has to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Continue.
    Open,
    /// End after the current message.
    Closing,
    /// End now.
    Overdue,
}

/// The kinds of streams, which differ in when they end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamKind {
    /// A WebSocket, or the event stream of a GET.
    Reconnecting,
    /// The event stream of another method. It is usually one answer that arrives in parts.
    Answer,
    /// A gRPC call that awaits its response head.
    PendingCall,
    /// The response of a gRPC, gRPC-Web or Connect call, or a tunnel that is not a WebSocket.
    Call,
    /// A TCP connection.
    Tcp(TcpActivity),
}

impl StreamKind {
    /// Counts a visitor's request as this kind of stream from now on.
    pub fn count_visit(self, context: &mut RequestContext) {
        context.visit = context.visit.take().and_then(|visit| match self {
            StreamKind::Reconnecting => None,
            StreamKind::Answer => Some(visit),
            StreamKind::PendingCall | StreamKind::Call | StreamKind::Tcp(_) => {
                Some(context.worker.visits.stream())
            }
        });
    }

    /// Whether its client loses nothing if it ends now.
    fn reconnects(self) -> bool {
        match self {
            StreamKind::Reconnecting => true,
            StreamKind::Tcp(activity) => activity.quiet_at().is_some_and(|at| at <= clock::now()),
            StreamKind::Answer | StreamKind::PendingCall | StreamKind::Call => false,
        }
    }
}

/// The drain timer of one stream.
pub struct StreamDrain {
    /// The owner of a TCP connection keeps this current.
    pub kind: StreamKind,
    /// When its response has last moved. The owner of a response keeps this current.
    pub moved_at: Instant,
    timer: Deadline,
    opened: Instant,
    /// Once a stream is closing, it does not reopen if its endpoint returns to service.
    closing_since: Option<Instant>,
}

impl StreamDrain {
    /// Creates the timer of a stream that opens now.
    pub fn new(context: &RequestContext, kind: StreamKind) -> StreamDrain {
        let (timer, opened) = (context.worker.deadlines.add(), clock::now());
        StreamDrain { kind, moved_at: opened, timer, opened, closing_since: None }
    }

    /// Returns the current phase, and arranges for the task to be woken for the next one.
    pub fn phase(&mut self, cx: &mut Context<'_>, context: &RequestContext) -> Phase {
        if self.closing_since.is_none() {
            let Ends { early, at_limit, is_provisional } = self.ends(context);
            let recheck_at =
                clock::now() + if is_provisional { HELD_DRAIN_RECHECK } else { IN_SERVICE_RECHECK };
            let wake_at = earliest([early, at_limit]).map_or(recheck_at, |end| end.min(recheck_at));
            if self.timer.poll(cx, wake_at).is_pending() {
                return Phase::Open;
            }
        }
        let since = *self.closing_since.get_or_insert_with(clock::now);
        let is_stopping = context.worker.stopping_since().is_some();
        let timeout = if is_stopping { DRAIN_REQUEST_TIMEOUT } else { CLOSE_TIMEOUT };
        if self.timer.poll(cx, since + timeout).is_ready() { Phase::Overdue } else { Phase::Closing }
    }

    /// Records that the balancer has ended the stream. Returns whether that has interrupted a message, so that the peers
    /// must get a reset.
    pub fn record_end(&self, context: &mut RequestContext) -> bool {
        context.set_reason(Reason::Drained);
        if self.kind.reconnects() {
            return false;
        }
        // A connection between two queries counts too, because it may be in a transaction.
        context.metrics.count_cut();
        let is_between_queries = matches!(self.kind, StreamKind::Tcp(activity) if activity.is_answered())
            && self.ends(context).early.is_some_and(|at| at <= clock::now());
        !is_between_queries
    }

    fn ends(&self, context: &RequestContext) -> Ends {
        let Some(endpoint) = context.metrics.shared_endpoint() else { return Ends::default() };
        // A sticky session can open a stream at an endpoint that is already draining. It gets the full time.
        let draining = context.worker.endpoints.draining_since(endpoint).map(|since| since.max(self.opened));
        let stopping = context.worker.stopping_since();
        if draining.is_none() && stopping.is_none() {
            return Ends::default();
        }
        let latest = context.worker.table.latest();
        let reconnect_after = latest.table.routes.reconnect_after();
        let deadline = match self.kind {
            StreamKind::PendingCall => endpoint.deadline().of_pending(context.limits().response_timeout),
            StreamKind::Answer => {
                let moved = draining.map(|since| self.moved_at.saturating_duration_since(since));
                endpoint.deadline().of_moving(moved.unwrap_or_default())
            }
            _ => endpoint.deadline().duration(),
        };
        let at_limit = draining.map(|since| since + deadline);
        let reconnect_at = earliest([draining.map(|since| since + reconnect_after), stopping]);
        let StreamKind::Tcp(activity) = self.kind else {
            let early = reconnect_at.filter(|_| self.kind == StreamKind::Reconnecting);
            return Ends { early, at_limit, is_provisional: false };
        };
        let when_quiet =
            |due: Option<Instant>| due.zip(activity.quiet_at()).map(|(due, quiet)| due.max(quiet));
        let held = endpoint.held_drain();
        // While the copy gets new connections, an early end would only make the client reconnect to it.
        if held.is_some_and(|drain| drain.admits_connections && clock::now() < drain.times.closing) {
            return Ends { early: when_quiet(stopping), at_limit: None, is_provisional: true };
        }
        let times = held.map(|drain| drain.times).or(draining.map(|since| DrainTimes::new(since, deadline)));
        // The next copy waits for this connection, so its idle time before the drain counts too.
        let when_idle = held.and_then(|_| activity.idle_for(reconnect_after));
        let when_busy = times.and_then(|times| activity.busy_end(self.opened, times));
        Ends {
            early: earliest([when_quiet(reconnect_at), when_idle, when_busy]),
            at_limit: times.map(|times| times.deadline),
            is_provisional: false,
        }
    }
}

/// When a stream ends if nothing changes.
#[derive(Default)]
struct Ends {
    /// Because its client can reconnect.
    early: Option<Instant>,
    /// Because its time is up.
    at_limit: Option<Instant>,
    /// Whether these may change without a wake-up.
    is_provisional: bool,
}

fn earliest<const N: usize>(times: [Option<Instant>; N]) -> Option<Instant> {
    times.into_iter().flatten().min()
}

/// Ends a response body between two messages.
pub struct BodyCloser {
    /// When to close.
    pub drain: StreamDrain,
    /// The position in the body.
    pub boundary: MessageBoundary,
    /// Whether the body ends at the next boundary.
    pub is_closing: bool,
    /// The trailer section of a body that is ended early.
    pub trailer: &'static [u8],
}

impl BodyCloser {
    /// Returns a closer for a gRPC response or another stream. A client discards an incomplete event, so an event stream
    /// may end anywhere.
    pub fn new(drain: StreamDrain, is_grpc: bool) -> BodyCloser {
        let (format, trailer): (_, &[u8]) = match is_grpc {
            true => (Format::Grpc, grpc::DRAINING_TRAILERS),
            false => (Format::Opaque, b""),
        };
        BodyCloser { drain, boundary: MessageBoundary::new(format), is_closing: false, trailer }
    }

    /// Whether the body may have a regular end although it is incomplete. Any other body must be aborted.
    pub fn can_close(&self) -> bool {
        self.has_messages() || self.drain.kind.reconnects()
    }

    /// Whether the body may end only at certain places, so that [`BodyCloser::boundary`] must see all of it.
    pub fn has_messages(&self) -> bool {
        !self.trailer.is_empty()
    }
}
