//! Relays an upgraded connection in both directions until both sides close or it times out.
//!
//! The directions are independent. If one side resets its connection, the bytes that it sent before are still delivered.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::message_boundary::{Format, MessageBoundary};
use super::stream_drain::Phase;

#[cfg(test)]
mod tests;

/// The size of each direction's buffer.
const BUFFER_BYTES: usize = 8 * 1024;

/// A WebSocket Close frame with status 1001, "going away" (RFC 6455 §7.4.1).
const GOING_AWAY: &[u8] = &[0x88, 2, 0x03, 0xe9];

/// One side of a tunnel: its stream and the bytes already read from it.
type Side<'a, S> = (&'a mut S, &'a mut Vec<u8>);

/// Tells a tunnel when to close because its endpoint is draining.
pub struct Closer<'a> {
    /// Only a WebSocket has a way to say that it ends early.
    pub is_websocket: bool,
    /// Returns the current phase, and arranges for the task to be woken for the next one.
    pub phase: &'a mut dyn FnMut(&mut Context<'_>) -> Phase,
}

/// Relays bytes until both sides close or the tunnel is inactive for `idle`. Returns the bytes sent upstream and
/// downstream.
///
/// Once the endpoint has closed and all its data is sent, or a connection has broken, the shorter `close_timeout` applies.
/// Otherwise a vanished client would count as in flight until the kernel gives up, about 15 minutes later. It does not
/// apply when the client closes first, because the endpoint's output may continue long after the input ends.
///
/// A `closer` sends a WebSocket client a Close frame, whose reply tells the endpoint. It ends any other tunnel at once.
pub async fn run(
    (client, from_client): Side<'_, impl AsyncRead + AsyncWrite + Unpin>,
    (endpoint, from_endpoint): Side<'_, impl AsyncRead + AsyncWrite + Unpin>,
    idle: Duration,
    close_timeout: Duration,
    mut closer: Option<Closer<'_>>,
) -> (u64, u64) {
    let is_websocket = closer.as_ref().is_some_and(|closer| closer.is_websocket);
    let mut up = Direction::new(std::mem::take(from_client), Format::Opaque);
    let mut down = Direction::new(
        std::mem::take(from_endpoint),
        if is_websocket { Format::WebSocket } else { Format::Opaque },
    );
    let (mut timer, mut last_activity) = (pin!(sleep(idle)), Instant::now());
    poll_fn(|cx| {
        match closer.as_mut().map_or(Phase::Open, |closer| (closer.phase)(cx)) {
            Phase::Open => {}
            Phase::Closing if is_websocket => down.farewell = Some(GOING_AWAY),
            Phase::Closing | Phase::Overdue => return Poll::Ready(()),
        }
        let (is_up_done, is_down_done) =
            (up.poll(cx, client, endpoint).is_ready(), down.poll(cx, endpoint, client).is_ready());
        // Nothing more can be sent to a side whose connection is broken.
        if is_up_done && (is_down_done || up.source_failed) || is_down_done && down.source_failed {
            return Poll::Ready(());
        }
        if std::mem::take(&mut up.was_active) | std::mem::take(&mut down.was_active) {
            last_activity = Instant::now();
        }
        let is_ending = is_down_done || up.has_failed() || down.has_failed();
        let until = last_activity + if is_ending { close_timeout.min(idle) } else { idle };
        // Moving the timer is expensive, so it is moved forward only when it has fired.
        if until < timer.deadline() {
            timer.as_mut().reset(until);
        }
        loop {
            ready!(timer.as_mut().poll(cx));
            if timer.deadline() >= until {
                debug!(is_ending, "a tunnel was idle for too long");
                return Poll::Ready(());
            }
            timer.as_mut().reset(until);
        }
    })
    .await;
    (up.bytes_sent, down.bytes_sent)
}

/// The state of copying from a source to a sink.
struct Direction {
    buffer: Vec<u8>,
    /// The part of `buffer` that the sink has not accepted.
    unsent: Range<usize>,
    boundary: MessageBoundary,
    /// If set, these bytes replace the rest of the source from the next message boundary on.
    farewell: Option<&'static [u8]>,
    source_ended: bool,
    source_failed: bool,
    sink_closed: bool,
    sink_failed: bool,
    was_active: bool,
    bytes_sent: u64,
}

impl Direction {
    /// Starts with the bytes that were read together with the head.
    fn new(mut buffer: Vec<u8>, format: Format) -> Direction {
        let mut boundary = MessageBoundary::new(format);
        let unsent = 0..boundary.advance(&buffer, false);
        buffer.resize(buffer.len().max(BUFFER_BYTES), 0);
        Direction {
            buffer,
            unsent,
            boundary,
            farewell: None,
            source_ended: false,
            source_failed: false,
            sink_closed: false,
            sink_failed: false,
            was_active: false,
            bytes_sent: 0,
        }
    }

    fn has_failed(&self) -> bool {
        self.source_failed || self.sink_failed
    }

    /// Ready when the sink has all of the source's bytes and has been shut down, or when it accepts no more.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        source: &mut (impl AsyncRead + Unpin),
        sink: &mut (impl AsyncWrite + Unpin),
    ) -> Poll<()> {
        if !self.sink_closed {
            self.sink_failed = ready!(self.poll_copy(cx, source, Pin::new(sink))).is_err();
            (self.sink_closed, self.was_active) = (true, true);
        }
        Poll::Ready(())
    }

    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        source: &mut (impl AsyncRead + Unpin),
        mut sink: Pin<&mut impl AsyncWrite>,
    ) -> Poll<io::Result<()>> {
        loop {
            while !self.unsent.is_empty() {
                let sent = ready!(sink.as_mut().poll_write(cx, &self.buffer[self.unsent.clone()]))?;
                if sent == 0 {
                    return Poll::Ready(Err(ErrorKind::WriteZero.into()));
                }
                self.unsent.start += sent;
                self.bytes_sent += sent as u64;
                self.was_active = true;
            }
            if self.source_ended {
                return sink.poll_shutdown(cx);
            }
            if self.poll_fill(cx, source).is_pending() {
                // TLS would hold the bytes until the next write.
                ready!(sink.poll_flush(cx))?;
                return Poll::Pending;
            }
        }
    }

    /// Refills the empty buffer.
    fn poll_fill(&mut self, cx: &mut Context<'_>, source: &mut (impl AsyncRead + Unpin)) -> Poll<()> {
        if let Some(farewell) = self.farewell.filter(|_| self.boundary.is_reached()) {
            self.buffer[..farewell.len()].copy_from_slice(farewell);
            (self.unsent, self.source_ended) = (0..farewell.len(), true);
            return Poll::Ready(());
        }
        let mut read = ReadBuf::new(&mut self.buffer);
        let result = ready!(Pin::new(source).poll_read(cx, &mut read));
        // Many TLS clients send a FIN without `close_notify`.
        self.source_failed = result.is_err_and(|error| error.kind() != ErrorKind::UnexpectedEof);
        self.source_ended = read.filled().is_empty();
        self.unsent = 0..self.boundary.advance(read.filled(), self.farewell.is_some());
        self.was_active = true;
        Poll::Ready(())
    }
}
