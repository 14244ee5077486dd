//! An upstream connection while one request uses it.

use std::io;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use balancer_http1::{BodyDecoder, Framing, HeadScanner, PIECES_MAX, Request, Response, chunk_header};
use bytes::Bytes;
use http::Method;
use tokio_util::either::Either;

use super::error::HeadError;
use super::h2;
use super::retry::{Fault, is_idempotent};
use super::tls::TlsSocket;
use crate::message::Trailers;
use crate::net::buffer::{ReadBuffer, WriteBuffer};
use crate::net::socket::Socket;

/// An HTTP/1 connection, with or without TLS.
pub type Http1Stream = Either<Socket, TlsSocket>;

/// A dedicated connection, or a stream of a shared HTTP/2 connection. The stream reads and writes only body data.
pub type Transport = Either<Http1Stream, Box<h2::Stream>>;

/// The next part of a request, in a form that does not depend on the endpoint's protocol.
pub struct RequestPart<'a> {
    /// The HTTP/1 head. Empty in all parts but the first. An HTTP/2 stream [holds its own](h2::Stream::set_head).
    pub head: &'a [u8],
    /// Body data without framing, in at most [`PIECES_MAX`] slices.
    pub data: &'a [&'a [u8]],
    /// The same data, if it is in a buffer that HTTP/2 can send without a copy.
    pub shared: Option<&'a Bytes>,
    /// Whether the head announces a chunked body. In HTTP/1, no other body has trailers.
    pub is_chunked: bool,
    /// Present in the last part: the trailers, which may be empty.
    pub end: Option<Trailers<'a>>,
}

impl RequestPart<'_> {
    fn data_len(&self) -> usize {
        self.data.iter().map(|slice| slice.len()).sum()
    }

    fn send_http1(
        &self,
        cx: &mut Context<'_>,
        stream: &mut Http1Stream,
        output: &mut WriteBuffer,
    ) -> io::Result<()> {
        let len = self.data_len();
        if len == 0 && !self.is_chunked {
            return output.send(cx, stream, &[self.head]).map(drop);
        }
        let (mut slices, mut count) = ([&[][..]; PIECES_MAX + 6], 0);
        let mut scratch = [0; 18];
        let (size, crlf): (&[u8], &[u8]) = match self.is_chunked && len > 0 {
            true => (chunk_header(len, &mut scratch), b"\r\n"),
            false => (b"", b""),
        };
        let trailer = self.end.as_ref().filter(|_| self.is_chunked).map(Trailers::lines);
        let last_chunk: [&[u8]; 3] = match trailer.as_deref() {
            Some(trailer) => [b"0\r\n", trailer, b"\r\n"],
            None => [b"", b"", b""],
        };
        for group in [&[self.head, size][..], self.data, &[crlf], &last_chunk] {
            for &slice in group.iter().filter(|slice| !slice.is_empty()) {
                slices[count] = slice;
                count += 1;
            }
        }
        output.send(cx, stream, &slices[..count]).map(drop)
    }

    fn send_http2(
        &self,
        cx: &mut Context<'_>,
        stream: &mut h2::Stream,
        output: &mut WriteBuffer,
    ) -> io::Result<()> {
        let len = self.data_len();
        stream.open(len > 0 || !self.end.as_ref().is_some_and(Trailers::is_empty))?;
        if let Some(trailers) = &self.end {
            stream.end_request_after(output.len() + len, trailers);
        }
        if self.shared.is_some_and(|data| len > 0 && output.is_empty() && stream.try_send(data)) {
            return Ok(());
        }
        output.send(cx, stream, self.data).map(drop)
    }
}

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
    pub(super) key: u64,
    pub(super) lines: HeadScanner,
    pub(super) head_bytes_max: usize,
    pub(super) fields_max: usize,
    /// How long the connection may stay idle after this request.
    pub(super) idle_limit: Duration,
}

impl UpstreamConnection {
    /// Whether this is a stream of an HTTP/2 connection.
    pub fn is_http2(&self) -> bool {
        matches!(self.stream, Either::Right(_))
    }

    /// Returns the stream if this is one of an HTTP/2 connection.
    #[inline]
    pub fn http2(&mut self) -> Option<&mut h2::Stream> {
        match &mut self.stream {
            Either::Left(_) => None,
            Either::Right(stream) => Some(stream),
        }
    }

    /// Whether an HTTP/2 response has ended with trailers that have not been taken.
    #[inline]
    pub fn has_trailers(&self) -> bool {
        matches!(&self.stream, Either::Right(stream) if stream.has_trailers())
    }

    /// Returns the exact cause of a failure, which only an HTTP/2 stream may know.
    pub fn stream_fault(&self) -> Option<Fault> {
        match &self.stream {
            Either::Left(_) => None,
            Either::Right(stream) => stream.fault(),
        }
    }

    /// Returns the code for the client if the HTTP/2 stream has been reset. It is `None` if the connection was lost.
    pub fn reset_code(&self) -> Option<::h2::Reason> {
        match &self.stream {
            Either::Left(_) => None,
            Either::Right(stream) => stream.reset_code(),
        }
    }

    /// Makes an unused HTTP/2 stream carry `request` as a WebSocket. Returns false if the request is not a WebSocket
    /// handshake, or the endpoint does not offer that.
    pub fn use_for_websocket(&mut self, request: &Request) -> bool {
        let is_websocket = request.upgrade().is_some_and(|name| name.eq_ignore_ascii_case(b"websocket"));
        match (&mut self.stream, request.fields.get_all(b"sec-websocket-key").next()) {
            (Either::Right(stream), Some(key)) if is_websocket => stream.use_for_websocket(key),
            _ => false,
        }
    }

    /// Ready when an endpoint that has sent its whole response closes the connection or resets the stream.
    pub fn poll_stopped_reading(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.stream {
            Either::Left(_) if !self.input.is_empty() => Poll::Ready(()),
            Either::Left(stream) => self.input.poll_fill(cx, stream).map(drop),
            Either::Right(stream) => stream.poll_request_closed(cx),
        }
    }

    /// Classifies an attempt in which the connection closed before the response.
    pub fn fault(&self) -> Fault {
        match self.stream_fault() {
            Some(fault) => fault,
            None if self.reused && !self.received_bytes => Fault::Stale,
            None => Fault::Broke,
        }
    }

    /// Whether a `method` request sent on this connection might be retried: the method is idempotent, or the endpoint
    /// can report that it did not process the request.
    pub fn may_repeat(&self, method: &Method) -> bool {
        self.is_http2() || is_idempotent(method)
    }

    /// Returns the socket if the connection uses HTTP/1 without TLS.
    pub fn plain_socket(&self) -> Option<&Socket> {
        match &self.stream {
            Either::Left(Either::Left(socket)) => Some(socket),
            _ => None,
        }
    }

    /// See [`Socket::confirm_first_segment`]. It applies only to HTTP/1 without TLS.
    pub fn confirm_first_segment(mut self) -> UpstreamConnection {
        if let Either::Left(Either::Left(socket)) = &mut self.stream {
            socket.confirm_first_segment();
        }
        self
    }

    /// Whether the whole body with this framing is already buffered.
    pub fn has_buffered_body(&self, framing: Framing) -> bool {
        match framing {
            Framing::Empty => true,
            Framing::Length(n) => {
                n <= self.input.bytes().len() as u64
                    || matches!(&self.stream, Either::Right(stream) if n <= stream.unread_bytes() as u64)
            }
            Framing::Chunked | Framing::UntilClose => false,
        }
    }

    /// Writes `part` in the endpoint's protocol, and keeps in `output` what the endpoint does not accept yet.
    pub fn send(&mut self, cx: &mut Context<'_>, part: &RequestPart<'_>) -> io::Result<()> {
        match &mut self.stream {
            Either::Left(stream) => part.send_http1(cx, stream, &mut self.output),
            Either::Right(stream) => part.send_http2(cx, stream, &mut self.output),
        }
    }

    /// Tells `body` where it ends, if it has no declared length and its HTTP/2 stream has ended. Call it after each read.
    #[inline]
    pub fn apply_stream_end(&mut self, body: &mut BodyDecoder) {
        if let Either::Right(stream) = &mut self.stream
            && body.ends_with_connection()
            && stream.has_ended()
        {
            body.end_after(self.input.bytes().len() as u64);
        }
    }

    /// Takes the HTTP/2 data that came with the final head `response`, so that both reach the client together. The data
    /// stays in its frame if `keeps_frames` is set. An error recurs later.
    #[inline]
    pub fn prefetch_body(&mut self, cx: &mut Context<'_>, response: &Response, keeps_frames: bool) {
        match &mut self.stream {
            Either::Right(_) if response.framing == Some(Framing::Empty) => {}
            Either::Right(stream) if keeps_frames => stream.fetch(cx, false),
            Either::Right(stream) => drop(self.input.poll_fill(cx, stream)),
            Either::Left(_) => {}
        }
    }

    /// Reads the next interim or final response head into `response`. `method` is the method of the request.
    pub fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        response: &mut Response,
        method: &Method,
    ) -> Poll<Result<(), HeadError>> {
        response.fields.set_limit(self.fields_max);
        if let Either::Right(stream) = &mut self.stream {
            let result = ready!(stream.poll_head(cx, response, method));
            self.received_bytes |= result != Err(HeadError::Closed);
            return Poll::Ready(result);
        }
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
