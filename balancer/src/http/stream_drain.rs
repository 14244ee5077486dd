//! Times the end of a tunnel, event stream or gRPC call whose endpoint is draining (`streamDrainTimeout`).

use std::task::Context;
use std::time::{Duration, Instant};

use super::context::RequestContext;
use super::message_boundary::{Format, MessageBoundary};
use crate::net::deadline::Deadline;
use crate::{clock, grpc};

/// How long a stream may take to finish its current message and close. After that it is aborted.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The timer's setting while the endpoint is in service. The timer must be set for the worker to wake the task.
const IN_SERVICE_RECHECK: Duration = Duration::from_secs(3600);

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

/// The drain timer of one stream.
pub struct StreamDrain {
    timer: Deadline,
    timeout: Duration,
    /// Once a stream is closing, it does not reopen if its endpoint returns to service.
    closing_since: Option<Instant>,
}

impl StreamDrain {
    /// Returns `None` if streams may outlast a drain.
    pub fn new(context: &RequestContext) -> Option<StreamDrain> {
        let timeout = context.worker.limits.stream_drain?;
        Some(StreamDrain { timer: context.worker.deadlines.add(), timeout, closing_since: None })
    }

    /// Returns the current phase, and arranges for the task to be woken for the next one.
    pub fn phase(&mut self, cx: &mut Context<'_>, context: &RequestContext) -> Phase {
        if self.closing_since.is_none() {
            let since =
                context.metrics.shared_endpoint().and_then(|e| context.worker.endpoints.draining_since(e));
            // A sticky session can open a stream at an endpoint that is already draining. It gets the full time.
            let close_at = since.map(|since| since.max(context.metrics.started()) + self.timeout);
            if self.timer.poll(cx, close_at.unwrap_or_else(|| clock::now() + IN_SERVICE_RECHECK)).is_pending()
            {
                return Phase::Open;
            }
        }
        let since = *self.closing_since.get_or_insert_with(clock::now);
        if self.timer.poll(cx, since + CLOSE_TIMEOUT).is_ready() { Phase::Overdue } else { Phase::Closing }
    }
}

/// Ends a response body between two messages.
pub struct BodyCloser {
    /// When to close.
    pub drain: StreamDrain,
    /// The position in the body.
    pub boundary: MessageBoundary,
    /// Whether the body can end early without an error. If not, it continues until it is [overdue](Phase::Overdue).
    pub can_close: bool,
    /// Whether the body ends at the next boundary.
    pub is_closing: bool,
    /// The trailer section of a body that is ended early.
    pub trailer: &'static [u8],
}

impl BodyCloser {
    /// Returns a closer for a gRPC response or an event stream. A client discards an incomplete event, so an event stream
    /// may end anywhere.
    pub fn new(drain: StreamDrain, is_grpc: bool, can_close: bool) -> BodyCloser {
        let (format, trailer): (_, &[u8]) = match is_grpc {
            true => (Format::Grpc, grpc::DRAINING_TRAILERS),
            false => (Format::Opaque, b""),
        };
        BodyCloser { drain, boundary: MessageBoundary::new(format), can_close, is_closing: false, trailer }
    }

    /// Whether the body may end only at certain places, so that [`BodyCloser::boundary`] must see all of it.
    pub fn has_messages(&self) -> bool {
        !self.trailer.is_empty()
    }
}
