//! Bodies between a client's HTTP/2 stream and an endpoint's HTTP/1 connection, piece by piece: [`Upload`] carries a
//! request, [`Download`] a response.
//!
//! Each reads from one side only when the other has taken everything before; what is not read stays within the
//! stream's window, and so the sender waits. Nothing is collected but a short body, which is kept until its request is
//! answered: it may have to be sent again, or copied.

use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use h2::RecvStream;

use super::heads;
use super::writer::Writer;
use crate::proxy::deadline;
use crate::proxy::http1::{Body, Framing, Malformed, Pieces, Request, chunk_head};
use crate::proxy::relay::{Broken, Kept, Stopped, UploadFailure, flush};
use crate::proxy::retry;
use crate::proxy::upstream::Link;

/// What a client's stream brings of a request's body.
pub struct Source {
    incoming: RecvStream,
    /// How long it says that it is.
    length: Option<u64>,
    /// How long it was so far.
    received: u64,
    /// Lines of HTTP/1.
    trailer: Vec<u8>,
    ended: bool,
}

impl Source {
    /// The body of `request`.
    pub fn new(incoming: RecvStream, request: &Request) -> Source {
        let length = match request.framing {
            Framing::Length(length) => Some(length),
            _ => None,
        };
        let ended = !request.has_body();
        Source { incoming, length, received: 0, trailer: Vec::new(), ended }
    }

    /// The next data; nothing at the end.
    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, UploadFailure>> {
        while !self.ended {
            let Some(data) = ready!(self.incoming.poll_data(cx)) else {
                let trailers = ready!(pin!(self.incoming.trailers()).poll(cx));
                if let Some(trailers) = trailers.map_err(|_| UploadFailure::Left)? {
                    self.trailer = heads::trailer(&trailers).map_err(UploadFailure::Malformed)?;
                }
                self.end()?;
                break;
            };
            let data = data.map_err(|_| UploadFailure::Left)?;
            // Fails only for more than has come.
            let _ = self.incoming.flow_control().release_capacity(data.len());
            self.received += data.len() as u64;
            if self.length.is_some_and(|length| self.received > length) {
                return Poll::Ready(Err(UploadFailure::Malformed(Malformed::Length)));
            }
            if self.incoming.is_end_stream() {
                self.end()?;
            }
            if !data.is_empty() {
                return Poll::Ready(Ok(Some(data)));
            }
        }
        Poll::Ready(Ok(None))
    }

    /// The latest `data` as HTTP/1 frames it, with the end of the body if that has come. A chunk's head is written into `room`.
    fn framed<'a>(&'a self, request: &Request, data: &'a [u8], room: &'a mut [u8; 18]) -> [&'a [u8]; 6] {
        let is_chunked = request.framing == Framing::Chunked;
        let (before, after): (&[u8], &[u8]) = match is_chunked && !data.is_empty() {
            true => (chunk_head(data.len(), room), b"\r\n"),
            false => (b"", b""),
        };
        match is_chunked && self.ended {
            true => [before, data, after, b"0\r\n", &self.trailer, b"\r\n"],
            false => [before, data, after, b"", b"", b""],
        }
    }

    fn end(&mut self) -> Result<(), UploadFailure> {
        self.ended = true;
        match self.length {
            Some(length) if length != self.received => Err(UploadFailure::Malformed(Malformed::Length)),
            _ => Ok(()),
        }
    }
}

/// A request on its way to an endpoint, and perhaps to another after that.
pub struct Upload {
    /// The endpoint has been sent all of it.
    pub over: bool,
    /// How the client failed, if it did.
    pub failed: Option<UploadFailure>,
    /// Whether it is the client that is being waited for.
    pub waiting: bool,
    /// When something last moved.
    pub progress: Instant,
    /// Bytes of the body that have been sent on.
    pub carried: u64,
    source: Source,
    /// Has come, and was not sent.
    held: Option<Bytes>,
    /// What was sent of the body's data.
    kept: Kept,
    head_sent: bool,
    /// The client was told to send the body, if it held that back.
    pub invited: bool,
}

impl Upload {
    /// Nothing has been sent, of a request that `is_mirrored` or not.
    pub fn new(source: Source, is_mirrored: bool) -> Upload {
        Upload {
            over: false,
            failed: None,
            waiting: false,
            progress: deadline::now(),
            carried: 0,
            source,
            held: None,
            kept: Kept::new(is_mirrored),
            head_sent: false,
            invited: false,
        }
    }

    /// It begins anew, at another endpoint or on another connection.
    pub fn restart(&mut self) {
        let mut again = self.kept.take();
        if !again.is_empty() {
            again.extend_from_slice(self.held.as_deref().unwrap_or_default());
            self.held = Some(again.into());
        }
        self.carried = 0;
        self.head_sent = false;
        self.over = false;
        self.progress = deadline::now();
    }

    /// The body as it was sent, if that was all of it and it is still at hand.
    pub fn copy(&self, request: &Request) -> Option<Vec<u8>> {
        let data = self.kept.all().filter(|_| self.over)?;
        Some(self.source.framed(request, data, &mut [0; 18]).concat())
    }

    /// The response has begun: nothing is sent again.
    pub fn answered(&mut self) {
        self.kept.lose();
    }

    /// Whether something is still to be done for it over `link`.
    pub fn goes_on(&self, link: &Link) -> bool {
        !self.over || !link.output.is_empty()
    }

    /// Whether the client waits to be told that its body is wanted (RFC 9110 §10.1.1).
    pub fn is_held_back(&self, request: &Request) -> bool {
        request.expects_continue && self.carried == 0 && !self.invited
    }

    /// What is left to send.
    pub fn left(&self, request: &Request) -> retry::Upload {
        self.kept.left(request)
    }

    /// Sends on what there is: `head` first, which is looked at by the first call only, then the body. Ready once all of
    /// it is handed over.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request,
        link: &mut Link,
        head: &[u8],
    ) -> Poll<Result<(), Stopped>> {
        loop {
            self.waiting = false;
            // Without a flush, which would wait for the outbox: that costs a wake-up, and the write leaves by itself.
            if self.over && link.output.is_empty() {
                return Poll::Ready(Ok(()));
            }
            if ready!(flush(cx, &mut link.output, &mut link.stream, &mut self.progress)).is_err() {
                return Poll::Ready(Err(Stopped::Endpoint));
            }
            if self.over {
                return Poll::Ready(Ok(()));
            }
            if self.held.is_none() {
                match self.source.poll_data(cx) {
                    Poll::Ready(Ok(data)) => self.held = data,
                    Poll::Ready(Err(failure)) => {
                        self.failed = Some(failure);
                        return Poll::Ready(Err(Stopped::Client));
                    }
                    Poll::Pending if self.head_sent => {
                        self.waiting = true;
                        return Poll::Pending;
                    }
                    // The head goes ahead.
                    Poll::Pending => {}
                }
            }
            if self.send(cx, request, link, if self.head_sent { &[] } else { head }).is_err() {
                let stopped = if self.head_sent { Stopped::Endpoint } else { Stopped::Unsent };
                return Poll::Ready(Err(stopped));
            }
        }
    }

    fn send(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request,
        link: &mut Link,
        head: &[u8],
    ) -> std::io::Result<()> {
        let data = self.held.as_deref().unwrap_or_default();
        let mut room = [0; 18];
        let [before, data, after, zero, trailer, end] = self.source.framed(request, data, &mut room);
        link.output.send(cx, &mut link.stream, &[head, before, data, after, zero, trailer, end])?;
        self.carried += data.len() as u64;
        self.kept.add(link.may_repeat(&request.method), &[data]);
        self.held = None;
        self.head_sent = true;
        self.over = self.source.ended;
        self.progress = deadline::now();
        Ok(())
    }
}

/// A response on its way to the client. Its head has been handed over.
pub struct Download {
    /// Whether it is the endpoint that is being waited for.
    pub waiting: bool,
    /// When something last moved.
    pub progress: Instant,
    /// Bytes of the body that have been handed over.
    pub carried: u64,
    body: Body,
    ended: bool,
}

impl Download {
    /// A body that comes framed as `from`.
    pub fn new(from: Framing) -> Download {
        let body = Body::new(from);
        Download { waiting: false, progress: deadline::now(), carried: 0, ended: body.is_done(), body }
    }

    /// Whether all of it was handed over: at once, if there is no body.
    pub fn has_ended(&self) -> bool {
        self.ended
    }

    /// Whether the endpoint's connection is in step: the body had an end of its own.
    pub fn is_in_step(&self) -> bool {
        self.body.is_done()
    }

    /// Hands on what there is. Ready once all of it was taken.
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        writer: &Writer,
        link: &mut Link,
    ) -> Poll<Result<(), Broken>> {
        let mut pieces = Pieces::default();
        loop {
            self.waiting = false;
            if ready!(writer.poll_taken(cx)).is_err() {
                return Poll::Ready(Err(Broken::Client));
            }
            if self.ended {
                return Poll::Ready(Ok(()));
            }
            pieces.clear();
            let mut is_end = self.body.is_done();
            if !is_end && link.input.is_empty() {
                self.waiting = true;
                match ready!(link.input.poll_fill(cx, &mut link.stream)) {
                    Ok(1..) => {}
                    Ok(0) if self.body.ends_with_connection() => is_end = true,
                    Ok(0) | Err(_) => return Poll::Ready(Err(Broken::Endpoint)),
                }
            }
            self.progress = deadline::now();
            let mut data = Bytes::new();
            if !self.body.is_done() && !is_end {
                let decoded = self.body.decode(link.input.bytes(), &mut pieces);
                let consumed = decoded.map_err(|_| Broken::Endpoint)?;
                data = gather(&pieces, link.input.bytes());
                link.input.consume(consumed);
                is_end = self.body.is_done();
            }
            self.hand_over(writer, data, is_end)?;
        }
    }

    /// The last piece ends the response, unless trailers follow: those once it was taken.
    fn hand_over(&mut self, writer: &Writer, data: Bytes, is_end: bool) -> Result<(), Broken> {
        self.carried += data.len() as u64;
        let trailer: &[u8] = if is_end { self.body.trailer() } else { b"" };
        if trailer.is_empty() {
            self.ended = is_end;
            if is_end || !data.is_empty() {
                writer.send(data, is_end);
            }
        } else if data.is_empty() {
            self.ended = true;
            writer.trailers(heads::fields(trailer).ok_or(Broken::Endpoint)?);
        } else {
            writer.send(data, false);
        }
        Ok(())
    }
}

/// The pieces of `input`, together.
fn gather(pieces: &Pieces, input: &[u8]) -> Bytes {
    let mut data = BytesMut::with_capacity(pieces.len());
    pieces.iter().for_each(|place| data.extend_from_slice(&input[place]));
    data.freeze()
}
