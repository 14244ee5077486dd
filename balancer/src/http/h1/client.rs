//! The socket and buffers of an HTTP/1 client, and the ways to close its connection.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use balancer_http1::RequestDecoder;
use tokio::io::AsyncWrite;

use crate::clock;
use crate::http::headers::{self, LocalReplyParts};
use crate::http::worker::Worker;
use crate::net::buffer::{ReadBuffer, WriteBuffer};
use crate::net::deadline::Deadline;
use crate::net::stream::{self, Stream};

/// How long, and up to how many bytes, client input is discarded before the connection is closed.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: usize = 1024 * 1024;

/// A local reply is written in parts of this size, which bounds what is copied for a client that does not read.
const REPLY_WRITE_BYTES: usize = 64 * 1024;

/// The action to take on the connection after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum After {
    /// Serve the next request.
    KeepAlive,
    /// Close normally.
    Close,
    /// Close after briefly discarding what the client still sends. Closing a socket with unread data makes the kernel send a
    /// reset, which could keep the client from reading the response.
    Linger,
    /// Reset the connection, because the response is incomplete or the client is gone.
    Reset,
    /// Continue as HTTP/2. The preface is still in the read buffer.
    Http2,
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
    /// The worker that serves the connection.
    pub worker: Rc<Worker>,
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
            worker,
        }
    }

    /// Reads once into `input`. Ready with `false` at the end of the stream or on an error.
    pub fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<bool> {
        self.input.poll_fill(cx, &mut self.stream).map(|read| matches!(read, Ok(1..)))
    }

    /// Sends a 1xx response without waiting. Errors are ignored, because sending the final response will fail as well.
    pub fn send_interim(&mut self, cx: &mut Context<'_>, head: &[u8]) {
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
        let mut is_sent = self.write_all(&[&head, first], until).await;
        for part in rest.chunks(REPLY_WRITE_BYTES) {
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
            After::Reset => {
                // After a normal close, a truncated body that is delimited by the close would look complete.
                let tcp = stream::socket(&mut self.stream).tcp();
                let _ = socket2::SockRef::from(&*tcp).set_linger(Some(Duration::ZERO));
            }
            After::Close | After::KeepAlive | After::Http2 if self.input.is_empty() => {
                // Dropping a plain TCP stream sends the FIN.
                if !stream::is_plain(&self.stream) {
                    self.shutdown().await;
                }
            }
            After::Linger | After::Close | After::KeepAlive | After::Http2 => {
                self.shutdown().await;
                self.linger().await;
            }
        }
    }

    /// Closes the sending side. It needs a timeout, because the client might not read the TLS `close_notify`.
    async fn shutdown(&mut self) {
        let until = clock::now() + LINGER_TIMEOUT;
        poll_fn(|cx| match Pin::new(&mut self.stream).poll_shutdown(cx) {
            Poll::Ready(_) => Poll::Ready(()),
            Poll::Pending => self.timer.poll(cx, until),
        })
        .await;
    }

    /// Discards input until the client closes the connection or a linger limit is reached.
    async fn linger(&mut self) {
        let (until, mut remaining) = (clock::now() + LINGER_TIMEOUT, LINGER_BYTES_MAX);
        poll_fn(|cx| {
            while remaining > 0 {
                self.input.consume(self.input.bytes().len());
                match self.input.poll_fill(cx, &mut self.stream) {
                    Poll::Ready(Ok(n @ 1..)) => remaining = remaining.saturating_sub(n),
                    Poll::Ready(_) => break,
                    Poll::Pending => return self.timer.poll(cx, until),
                }
            }
            Poll::Ready(())
        })
        .await;
    }
}
