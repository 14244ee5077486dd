//! Relays bytes between two sockets.
//!
//! The directions are independent, so a half-close is passed on while the other direction stays open. An idle connection
//! holds no buffer. Short writes join the worker's write batch, and bulk data is spliced.

use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::AsyncWrite;

use crate::clock;
use crate::http::worker::Worker;
use crate::net::buffer::{ReadBuffer, WriteBuffer};
use crate::net::deadline::Deadline;
use crate::net::socket::{Socket, is_broken};
use crate::net::splice::PooledPipe;
use crate::telemetry::access::reason::Reason;

/// After a read of this size, the next data is spliced. Less is cheaper to copy, because a splice takes one more system call
/// to find that nothing follows.
const BULK_BYTES_MIN: usize = 32 * 1024;

/// Byte counts are added to the shared metrics in steps of this size, and at the end.
const COUNT_STEP_BYTES: u64 = 64 * 1024;

/// The interval of the keepalive probes on an idle connection.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// Both directions of a connection.
pub struct Relay {
    worker: Rc<Worker>,
    up: Direction,
    down: Direction,
    timer: Deadline,
    last_activity: Instant,
    idle_timeout: Duration,
    /// When the side that has closed is next checked for a failed probe.
    next_check: Instant,
    client_sent_last: bool,
    /// The bytes of each direction that the metrics include.
    counted: (u64, u64),
    endpoint_ended_first: bool,
}

impl Relay {
    /// Creates a relay that first sends `header` and the client's bytes `already_read` to the endpoint.
    pub fn new(worker: &Rc<Worker>, header: Vec<u8>, already_read: Vec<u8>, idle_timeout: Duration) -> Relay {
        worker.metrics.tcp.connections.inc();
        let direction = |output| Direction {
            input: ReadBuffer::new(worker.buffers.clone()),
            output,
            pipe: None,
            is_bulk: false,
            source: Source::Open,
            outcome: None,
            bytes: 0,
        };
        Relay {
            client_sent_last: !already_read.is_empty(),
            up: Direction {
                bytes: already_read.len() as u64,
                ..direction(WriteBuffer::holding([header, already_read].concat()))
            },
            down: direction(WriteBuffer::default()),
            timer: worker.deadlines.add(),
            last_activity: clock::now(),
            idle_timeout,
            next_check: clock::now() + PROBE_INTERVAL,
            counted: (0, 0),
            endpoint_ended_first: false,
            worker: worker.clone(),
        }
    }

    /// Returns the bytes that the client and the endpoint have sent.
    pub fn bytes(&self) -> (u64, u64) {
        (self.up.bytes, self.down.bytes)
    }

    /// Whether the endpoint has closed or reset the connection before the client.
    pub fn endpoint_ended_first(&self) -> bool {
        self.endpoint_ended_first
    }

    /// Whether the client is not waiting for the server, and everything has been delivered.
    pub fn is_answered(&self) -> bool {
        let awaits_response = self.client_sent_last && self.down.source == Source::Open;
        !awaits_response && self.up.unsent() + self.down.unsent() == 0
    }

    /// Whether a side has reset its connection or has vanished, so that the other side must get a reset.
    pub fn is_broken(&self) -> bool {
        self.up.source == Source::Failed || self.down.source == Source::Failed
    }

    /// Ready when the connection has ended, with the reason unless both sides closed it in order.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut Socket,
        endpoint: &mut Socket,
    ) -> Poll<Option<Reason>> {
        let progress = |relay: &Relay| (relay.up.progress(), relay.down.progress());
        let before = progress(self);
        let (sent, received) = self.bytes();
        let is_up_done = self.up.poll(cx, &self.worker, client, endpoint, self.down.end_of_sink()).is_ready();
        let is_down_done =
            self.down.poll(cx, &self.worker, endpoint, client, self.up.end_of_sink()).is_ready();
        if self.bytes() != (sent, received) {
            self.client_sent_last = self.up.bytes != sent;
        }
        // Nothing reads from a side that has closed, so nothing else would notice that it has gone altogether.
        let is_half_closed = is_up_done != is_down_done;
        if is_half_closed && self.next_check <= clock::now() {
            self.next_check = clock::now() + PROBE_INTERVAL;
            let closed = if is_up_done { &*client } else { &*endpoint };
            if matches!(closed.tcp().take_error(), Ok(Some(_))) {
                return Poll::Ready(Some(Reason::Idle));
            }
        }
        let (up, down) = (&self.up, &self.down);
        self.endpoint_ended_first |= is_down_done && up.source == Source::Open;
        let failure = if up.source == Source::Failed || matches!(down.outcome, Some(Err(_))) {
            Some(Reason::ClientLeft)
        } else {
            (down.source == Source::Failed || matches!(up.outcome, Some(Err(_))))
                .then_some(Reason::UpstreamBroke)
        };
        // Nothing more can be sent to a side whose connection is broken.
        if is_up_done && (is_down_done || up.source == Source::Failed)
            || is_down_done && down.source == Source::Failed
        {
            return Poll::Ready(failure);
        }
        if progress(self) != before {
            self.last_activity = clock::now();
            if self.up.bytes + self.down.bytes >= self.counted.0 + self.counted.1 + COUNT_STEP_BYTES {
                self.count();
            }
        }
        let idle_at = self.last_activity + self.idle_timeout;
        let wake_at = if is_half_closed { idle_at.min(self.next_check) } else { idle_at };
        self.timer.poll(cx, wake_at).map(|()| failure.or(Some(Reason::Idle)))
    }

    fn count(&mut self) {
        let (metrics, now) = (&self.worker.metrics.tcp, self.bytes());
        metrics.received_bytes.inc_by(now.0 - self.counted.0);
        metrics.sent_bytes.inc_by(now.1 - self.counted.1);
        self.counted = now;
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.count();
        self.worker.metrics.tcp.connections.dec();
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Open,
    Ended,
    Failed,
}

/// The state of copying from a source to a sink.
struct Direction {
    input: ReadBuffer,
    /// Bytes that the sink has not accepted. They are either here or in `pipe`.
    output: WriteBuffer,
    pipe: Option<PooledPipe>,
    is_bulk: bool,
    source: Source,
    /// Present once the sink takes no more.
    outcome: Option<io::Result<()>>,
    /// The bytes read from the source.
    bytes: u64,
}

impl Direction {
    /// Returns a value that changes whenever data moves or the direction ends.
    fn progress(&self) -> (u64, usize, bool) {
        (self.bytes, self.unsent(), self.outcome.is_some())
    }

    /// Returns what it means if a read from the sink finds its end. A write may have taken the error of a reset.
    fn end_of_sink(&self) -> Source {
        match &self.outcome {
            Some(Err(error)) if is_broken(error) => Source::Failed,
            _ => Source::Ended,
        }
    }

    fn unsent(&self) -> usize {
        self.output.len() + self.pipe.as_ref().map_or(0, PooledPipe::len)
    }

    /// Ready when the sink has all of the source's bytes and has been shut down, or when it accepts no more.
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        worker: &Worker,
        source: &mut Socket,
        sink: &mut Socket,
        at_end: Source,
    ) -> Poll<()> {
        if self.outcome.is_none() {
            self.outcome = Some(ready!(self.poll_copy(cx, worker, source, sink, at_end)));
        }
        Poll::Ready(())
    }

    fn poll_copy(
        &mut self,
        cx: &mut Context<'_>,
        worker: &Worker,
        source: &mut Socket,
        sink: &mut Socket,
        at_end: Source,
    ) -> Poll<io::Result<()>> {
        loop {
            // A batched write is sent anyway, and waiting for it would cost a wake-up.
            if !self.output.is_empty() || !sink.is_queued() {
                ready!(self.output.poll_flush(cx, sink))?;
            }
            if let Some(pipe) = &mut self.pipe {
                if ready!(pipe.poll_drain(cx, sink)).is_none() {
                    self.output = WriteBuffer::holding(pipe.read_all()?);
                }
                self.pipe.take_if(|pipe| pipe.len() == 0);
                continue;
            }
            match self.source {
                Source::Open => {}
                Source::Ended => return Pin::new(sink).poll_shutdown(cx),
                // The sink gets a reset, and a FIN before that would look like the end of the data.
                Source::Failed => return Pin::new(sink).poll_flush(cx),
            }
            if self.is_bulk && sink.is_flushed() {
                match ready!(worker.pipes.poll_fill(cx, source, u64::MAX)) {
                    Ok(Some(pipe)) => {
                        self.bytes += pipe.len() as u64;
                        self.is_bulk = pipe.len() >= BULK_BYTES_MIN;
                        self.pipe = Some(pipe);
                        continue;
                    }
                    Ok(None) => {}
                    Err(_) => {
                        self.source = Source::Failed;
                        continue;
                    }
                }
            }
            match ready!(self.input.poll_fill(cx, source)) {
                Ok(0) => self.source = at_end,
                Err(_) => self.source = Source::Failed,
                Ok(len) => {
                    (self.bytes, self.is_bulk) = (self.bytes + len as u64, len >= BULK_BYTES_MIN);
                    sink.batch_next();
                    self.output.send(cx, sink, &[self.input.bytes()])?;
                    self.input.consume(len);
                }
            }
        }
    }
}
