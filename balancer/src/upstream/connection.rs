//! An upstream connection while one request uses it.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use balancer_http1::{Framing, HeadScanner, Response};
use http::Method;
use tokio::io::DuplexStream;
use tokio_util::either::Either;

use super::error::HeadError;
use super::h2c;
use super::retry::{Fault, is_idempotent};
use super::tls::TlsSocket;
use crate::net::buffer::{ReadBuffer, WriteBuffer};
use crate::net::socket::Socket;

/// An HTTP/1 connection, with or without TLS.
pub type Http1Stream = Either<Socket, TlsSocket>;

/// A dedicated connection, or an in-memory pipe to a stream of a shared HTTP/2 connection.
pub type Transport = Either<Http1Stream, DuplexStream>;

/// One connection for one request. Dropping it closes the connection.
pub struct UpstreamConnection {
    /// The transport.
    pub stream: Transport,
    /// Unconsumed input from the endpoint.
    pub input: ReadBuffer,
    /// Output that the endpoint has not accepted yet.
    pub output: WriteBuffer,
    /// Whether the connection served an earlier request. If so, a close does not indicate an endpoint failure.
    pub reused: bool,
    /// Whether any byte of a response has arrived.
    pub received_bytes: bool,
    /// The HTTP/2 stream behind a pipe, which reports the exact cause of a failure.
    pub(super) guard: Option<h2c::StreamGuard>,
    pub(super) key: u64,
    pub(super) lines: HeadScanner,
    pub(super) head_bytes_max: usize,
    pub(super) fields_max: usize,
    /// How long the connection may stay idle after this request.
    pub(super) idle_limit: Duration,
}

impl UpstreamConnection {
    /// Classifies an attempt in which the connection closed before the response.
    pub fn fault(&self) -> Fault {
        match self.guard.as_ref().and_then(h2c::StreamGuard::fault) {
            Some(fault) => fault,
            None if self.reused && !self.received_bytes => Fault::Stale,
            None => Fault::Broke,
        }
    }

    /// Whether a `method` request sent on this connection might be retried: the method is idempotent, or the endpoint
    /// can report that it did not process the request.
    pub fn may_repeat(&self, method: &Method) -> bool {
        self.guard.is_some() || is_idempotent(method)
    }

    /// Whether the whole body with this framing is already buffered.
    pub fn has_buffered_body(&self, framing: Framing) -> bool {
        match framing {
            Framing::Empty => true,
            Framing::Length(n) => n <= self.input.bytes().len() as u64,
            Framing::Chunked | Framing::UntilClose => false,
        }
    }

    /// Reads the next interim or final response head into `response`. `method` is the method of the request.
    pub fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        response: &mut Response,
        method: &Method,
    ) -> Poll<Result<(), HeadError>> {
        loop {
            let head = self.lines.scan(self.input.bytes(), self.head_bytes_max);
            if let Some(place) = head.map_err(HeadError::Malformed)? {
                response.fields.set_limit(self.fields_max);
                response.parse(&self.input.bytes()[place.clone()], method).map_err(HeadError::Malformed)?;
                self.input.consume(place.end);
                self.lines = HeadScanner::default();
                return Poll::Ready(Ok(()));
            }
            match ready!(self.input.poll_fill(cx, &mut self.stream)) {
                Ok(1..) => self.received_bytes = true,
                Ok(0) | Err(_) => return Poll::Ready(Err(HeadError::Closed)),
            }
        }
    }
}
