//! An upstream connection while one request uses it.

use std::task::{Context, Poll, ready};

use balancer_http1::{Framing, HeadScanner, Response};
use http::Method;
use tokio::io::DuplexStream;
use tokio_util::either::Either;

use super::error::HeadError;
use super::h2c;
use super::retry::{Fault, is_idempotent};
use crate::net::buffer::{ReadBuffer, WriteBuffer};
use crate::net::socket::Socket;

/// What leads to an endpoint: a connection of its own, or a pipe to a stream of a connection that others use, too.
pub type Transport = Either<Socket, DuplexStream>;

/// One connection for one request. Dropping it closes the connection.
pub struct UpstreamConnection {
    /// Its socket.
    pub stream: Transport,
    /// What the endpoint has sent and nobody has looked at.
    pub input: ReadBuffer,
    /// What it has not taken yet.
    pub output: WriteBuffer,
    /// Whether it served a request before: then its end says nothing about the endpoint.
    pub reused: bool,
    /// Whether anything of a response has come.
    pub received_bytes: bool,
    /// In the stream at the other end of a pipe. How it failed is told there, and need not be guessed.
    pub(super) guard: Option<h2c::StreamGuard>,
    pub(super) key: u64,
    pub(super) lines: HeadScanner,
    pub(super) head_bytes_max: usize,
}

impl UpstreamConnection {
    /// How the attempt failed, whose response did not come because the endpoint broke off.
    pub fn fault(&self) -> Fault {
        match self.guard.as_ref().and_then(h2c::StreamGuard::fault) {
            Some(fault) => fault,
            None if self.reused && !self.received_bytes => Fault::Stale,
            None => Fault::Broke,
        }
    }

    /// Whether a request with `method` that was sent over it may have to be sent again: if its effect may come twice, or if
    /// the endpoint can say that there was none.
    pub fn may_repeat(&self, method: &Method) -> bool {
        self.guard.is_some() || is_idempotent(method)
    }

    /// Whether all of a body that is delimited like that has come.
    pub fn has_buffered_body(&self, framing: Framing) -> bool {
        match framing {
            Framing::Empty => true,
            Framing::Length(n) => n <= self.input.bytes().len() as u64,
            Framing::Chunked | Framing::UntilClose => false,
        }
    }

    /// Ready once a response's head is in `response`: an interim one, or the one that `method` asked for.
    pub fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        response: &mut Response,
        method: &Method,
    ) -> Poll<Result<(), HeadError>> {
        loop {
            let head = self.lines.scan(self.input.bytes(), self.head_bytes_max);
            if let Some(place) = head.map_err(HeadError::Malformed)? {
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
