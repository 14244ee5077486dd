//! The socket and buffers of an HTTP/1 client, and the ways to close its connection.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use balancer_http1::RequestDecoder;
use tokio::io::AsyncWrite;

use crate::clock;
use crate::http::downstream::ListenerKind;
use crate::http::headers::{self, LocalReplyParts};
use crate::http::worker::Worker;
use crate::net::buffer::{ReadBuffer, WriteBuffer};
use crate::net::deadline::Deadline;
use crate::net::stream::{self, Stream};
use crate::upstream::binding::Bindings;

/// After a response, client input is discarded until it pauses for `LINGER_IDLE`, and for `LINGER_TOTAL` at most. Many
/// clients read nothing until they have sent their whole request. These are the defaults of nginx.
const LINGER_IDLE: Duration = Duration::from_secs(5);
const LINGER_TOTAL: Duration = Duration::from_secs(30);

/// The time limit for each step of any other close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// A local reply is written in parts of this size, which bounds what is copied for a client that does not read.
const REPLY_WRITE_BYTES: usize = 64 * 1024;

/// The action to take on the connection after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// Serve the next request.
    KeepAlive,
    /// Close normally.
    Close,
    /// Close after discarding what the client still sends. Closing a socket with unread data makes the kernel send a
    /// reset, which could keep the client from reading the response.
    Linger,
    /// Like `Linger`, but for a second at most, because the client has already timed out.
    LingerBriefly,
    /// Reset the connection, because the response is incomplete or the client is gone.
    Reset,
    /// Continue as HTTP/2. The preface is still in the read buffer.
    Http2,
}

/// The result of a read from a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input {
    /// Bytes were added to the read buffer.
    Data,
    /// The client has closed its sending side. It may still be reading.
    End,
    /// The connection is broken.
    Failed,
}

/// An HTTP/1 client.
pub struct Client {
    /// The TCP or TLS stream.
    pub stream: Stream,
    /// Received bytes that have not been decoded.
    pub input: ReadBuffer,
    /// Written bytes that the socket has not accepted.
    pub output: WriteBuffer,
    /// Decodes `input` into request heads and bodies.
    pub decoder: RequestDecoder,
    /// The timer for all timeouts of this connection's task.
    pub timer: Deadline,
    /// The client's IP address.
    pub address: String,
    /// The listener that accepted the connection.
    pub listener: ListenerKind,
    /// The worker that serves the connection.
    pub worker: Rc<Worker>,
    /// The upstream connections on which this client has authenticated.
    pub bindings: Bindings,
    /// How many bytes of the next response head have already been sent, to [probe](super::half_close) the connection.
    pub head_bytes_sent: usize,
}

impl Client {
    /// Wraps a connection from `peer`.
    pub fn new(worker: Rc<Worker>, stream: Stream, peer: SocketAddr) -> Client {
        Client {
            stream,
            input: ReadBuffer::new(worker.buffers.clone()),
            output: WriteBuffer::default(),
            decoder: RequestDecoder::new(worker.limits.buffer_bytes_max),
            timer: worker.deadlines.add(),
            address: peer.ip().to_canonical().to_string(),
            listener: ListenerKind::Plain,
            worker,
            bindings: Bindings::default(),
            head_bytes_sent: 0,
        }
    }

    /// Reads once into `input`. Ready with `false` at the end of the stream or on an error.
    pub fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        self.poll_input(cx).map(|input| input == Input::Data)
    }

    /// Reads once into `input`.
    pub fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<Input> {
        self.input.poll_fill(cx, &mut self.stream).map(|read| match read {
            Ok(1..) => Input::Data,
            Ok(0) => Input::End,
            // Many TLS clients send a FIN without `close_notify`.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Input::End,
            Err(_) => Input::Failed,
        })
    }

    /// Whether the client has sent bytes that no request has consumed. Makes a system call only if the runtime has seen
    /// a readiness event.
    pub fn has_input(&mut self) -> bool {
        !self.input.is_empty() || self.poll_read(&mut Context::from_waker(Waker::noop())) == Poll::Ready(true)
    }

    /// Sends a 1xx response without waiting. Errors are ignored, because sending the final response will fail as well.
    pub fn send_interim(&mut self, cx: &mut Context<'_>, head: &[u8]) {
        let head = &head[std::mem::take(&mut self.head_bytes_sent)..];
        let _ = self.output.send(cx, &mut self.stream, &[head]);
        let _ = self.output.poll_flush(cx, &mut self.stream);
    }

    /// Sends a local reply. Returns whether the client accepted all of it within the body idle timeout.
    pub async fn send_local_reply(
        &mut self,
        reply: &LocalReplyParts<'_>,
        is_http11: bool,
        keep_alive: bool,
        head_only: bool,
    ) -> bool {
        let mut head = Vec::with_capacity(256);
        headers::local_reply(reply, is_http11, keep_alive, &self.worker.date.now(), &mut head);
        let until = clock::now() + self.worker.body_idle_timeout();
        let body: &[u8] = if head_only { &[] } else { &reply.body };
        let (first, rest) = body.split_at(body.len().min(REPLY_WRITE_BYTES));
        let head = &head[std::mem::take(&mut self.head_bytes_sent)..];
        let mut is_sent = self.write_all(&[head, first], until).await;
        for part in rest.chunks(REPLY_WRITE_BYTES) {
            // A scrape can have megabytes. Serve the worker's other requests meanwhile.
            tokio::task::yield_now().await;
            is_sent = is_sent && self.write_all(&[part], until).await;
        }
        is_sent
    }

    /// Writes `slices`. Returns whether the socket accepted them before `until`.
    async fn write_all(&mut self, slices: &[&[u8]], until: Instant) -> bool {
        let mut is_first_poll = true;
        poll_fn(|cx| {
            if std::mem::take(&mut is_first_poll) && self.output.send(cx, &mut self.stream, slices).is_err() {
                return Poll::Ready(false);
            }
            match self.output.poll_flush(cx, &mut self.stream) {
                Poll::Ready(flushed) => Poll::Ready(flushed.is_ok()),
                Poll::Pending => self.timer.poll(cx, until).map(|()| false),
            }
        })
        .await
    }

    /// Prepares the connection to be dropped in the way that `after` requires.
    pub async fn close(&mut self, after: After) {
        match after {
            After::Reset => stream::socket(&mut self.stream).set_reset_on_close(true),
            After::Close | After::KeepAlive | After::Http2 if self.input.is_empty() => {
                // Dropping a plain TCP stream sends the FIN.
                if !stream::is_plain(&self.stream) {
                    self.shutdown().await;
                }
            }
            After::Linger | After::LingerBriefly | After::Close | After::KeepAlive | After::Http2 => {
                self.shutdown().await;
                self.linger(if after == After::Linger { LINGER_TOTAL } else { CLOSE_TIMEOUT }).await;
            }
        }
    }

    /// Closes the sending side. It needs a timeout, because the client might not read the TLS `close_notify`.
    async fn shutdown(&mut self) {
        let until = clock::now() + CLOSE_TIMEOUT;
        poll_fn(|cx| match Pin::new(&mut self.stream).poll_shutdown(cx) {
            Poll::Ready(_) => Poll::Ready(()),
            Poll::Pending => self.timer.poll(cx, until),
        })
        .await;
    }

    /// Discards input until the client closes the connection or pauses, and for `total` at most.
    async fn linger(&mut self, total: Duration) {
        let (mut last_read, until) = (clock::now(), clock::now() + total);
        // The upstream connections are not needed for this.
        self.bindings = Bindings::default();
        poll_fn(|cx| {
            loop {
                self.input.consume(self.input.bytes().len());
                match self.poll_read(cx) {
                    Poll::Ready(true) if clock::now() < until => last_read = clock::now(),
                    Poll::Ready(_) => return Poll::Ready(()),
                    Poll::Pending => break,
                }
            }
            let idle = LINGER_IDLE.min(until.saturating_duration_since(last_read));
            self.worker.poll_client_timeout(cx, &self.timer, last_read, idle)
        })
        .await;
    }
}
