//! The state of the two body transfers of a request: [`Upload`] to the endpoint and [`Download`] to the client. The
//! client's side depends on its protocol and lives in `h1::body` and `h2::body`.
//!
//! A transfer reads from one side only after the other side has accepted all earlier data, so a slow receiver slows the
//! sender down. A short request body is kept for retries and mirroring. A body that the route buffers is sent from its
//! [`StoredBody`].

use std::borrow::Cow;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Instant;

use balancer_http1::{BodyDecoder, BodyRanges, Framing, Malformed, Request};
use bytes::Bytes;
use tokio::io::AsyncWrite;

use super::body_store::StoredBody;
use super::compression::encoder::{Encoder, Then};
use super::stream_drain::BodyCloser;
use crate::message::{BodyPart, Data, Trailers};
use crate::net::buffer::WriteBuffer;
use crate::upstream::connection::{RequestPart, UpstreamConnection};
use crate::upstream::retry::RequestBody;
use crate::{clock, grpc};

#[cfg(test)]
mod tests;

/// Maximum size of a buffered request body: enough for a form or a gRPC call. A longer body cannot be sent again.
const REPLAY_BYTES_MAX: usize = 16 * 1024;

/// After compressing this much, a task lets the worker's other tasks run. It takes up to a millisecond.
const FILTER_STEP_BYTES: usize = 64 * 1024;

/// Ready when `stream` has accepted everything in `output`. Updates `last_progress` if it accepts any byte.
pub fn poll_flush(
    cx: &mut Context<'_>,
    output: &mut WriteBuffer,
    stream: &mut (impl AsyncWrite + Unpin),
    last_progress: &mut Instant,
) -> Poll<io::Result<()>> {
    let before = output.len();
    let flushed = output.poll_flush(cx, stream);
    if output.len() != before {
        *last_progress = clock::now();
    }
    flushed
}

/// How a client failed to send its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The client closed the connection or reset the stream.
    Closed,
    /// The client closed its sending side before the end of the body. It may still read a response.
    HalfClosed,
    /// The body is not valid HTTP.
    Malformed(Malformed),
    /// The body idle timeout expired.
    Timeout,
    /// The body is longer than `maxBodyBytes`.
    TooLarge,
    /// The file that holds the body in place of the client cannot be read.
    BufferFailed,
}

/// Why an upload stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadError {
    /// The client failed.
    Client(ClientError),
    /// The endpoint accepts no more of the request. It may still send a response.
    UpstreamClosed,
    /// The first write failed, so the endpoint received nothing.
    NothingSent,
}

/// Why a response could not be forwarded to its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DownloadError {
    /// Writing to the client failed.
    Client,
    /// The endpoint closed the connection early or sent a malformed body.
    Upstream,
}

/// The part of the request body that can be sent again, without framing.
#[derive(Default)]
pub struct ReplayBuffer {
    kept: Kept,
    is_mirrored: bool,
}

enum Kept {
    /// A copy of all that has been sent.
    Sent(Vec<u8>),
    /// The whole body, which was read before the first attempt.
    Stored(Box<StoredBody>),
    /// The start of the body, which was read before the first attempt. The client has the rest.
    StoredStart(Box<StoredBody>),
    Discarded,
}

impl Default for Kept {
    fn default() -> Kept {
        Kept::Sent(Vec::new())
    }
}

impl ReplayBuffer {
    /// Appends `slices` if the request is mirrored or `may_retry`, and if they fit. Otherwise discards the buffer.
    pub fn append(&mut self, may_retry: bool, slices: &[&[u8]]) {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        let Kept::Sent(bytes) = &mut self.kept else { return };
        if len == 0 {
            return;
        }
        if !(may_retry || self.is_mirrored) || bytes.len() + len > REPLAY_BYTES_MAX {
            self.kept = Kept::Discarded;
            return;
        }
        bytes.reserve(len);
        slices.iter().for_each(|slice| bytes.extend_from_slice(slice));
    }

    /// Makes every attempt send `body`, instead of reading from the client.
    pub fn store(&mut self, body: StoredBody) {
        self.kept = Kept::Stored(Box::new(body));
    }

    /// Makes an attempt send `start` before it reads the rest of the body from the client.
    pub fn store_start(&mut self, start: StoredBody) {
        self.kept = Kept::StoredStart(Box::new(start));
    }

    /// Returns whether the whole body is stored.
    pub fn is_stored(&self) -> bool {
        matches!(self.kept, Kept::Stored(_))
    }

    /// Returns whether the body or its start is sent with [`Upload::poll_send_stored`].
    pub fn has_stored_bytes(&self) -> bool {
        matches!(self.kept, Kept::Stored(_) | Kept::StoredStart(_))
    }

    /// Removes and returns the copy of the bytes that have been sent.
    pub fn take(&mut self) -> Vec<u8> {
        match &mut self.kept {
            Kept::Sent(bytes) => std::mem::take(bytes),
            Kept::Stored(_) | Kept::StoredStart(_) | Kept::Discarded => Vec::new(),
        }
    }

    /// Returns the buffered bytes, or `None` if they were discarded or are in a file.
    pub fn bytes(&self) -> Option<&[u8]> {
        match &self.kept {
            Kept::Sent(bytes) => Some(bytes),
            Kept::Stored(body) => body.in_memory(),
            Kept::StoredStart(_) | Kept::Discarded => None,
        }
    }

    /// Returns whether the body of `request` will be available for a retry after all of it has been sent.
    pub fn forecast(request: &Request) -> RequestBody {
        match request.framing {
            Framing::Empty => RequestBody::None,
            Framing::Length(length) if length <= REPLAY_BYTES_MAX as u64 => RequestBody::Whole,
            _ => RequestBody::Consumed,
        }
    }

    /// Returns whether the body of `request` is available for a retry.
    pub fn availability(&self, request: &Request) -> RequestBody {
        match (request.has_body(), matches!(self.kept, Kept::Discarded)) {
            (false, _) => RequestBody::None,
            (_, false) => RequestBody::Whole,
            (_, true) => RequestBody::Consumed,
        }
    }
}

/// The state of sending a request to an endpoint. It persists across attempts.
pub struct Upload {
    /// The head has been written in the current attempt.
    pub head_sent: bool,
    /// The whole request has been written in the current attempt. Part of it may still be in the write buffer.
    pub complete: bool,
    /// A write to the endpoint failed.
    pub upstream_closed: bool,
    /// The client closed its sending side before the end of the body, and the endpoint has been told so.
    pub truncated: bool,
    /// The last poll stopped because the client had sent no more data.
    pub awaiting_client: bool,
    /// The client has been sent `100 Continue`.
    pub continue_sent: bool,
    /// When data last moved.
    pub last_progress: Instant,
    /// The number of body bytes forwarded.
    pub body_bytes: u64,
    /// The forwarded body, for a retry or a mirror.
    pub replay: ReplayBuffer,
    body_bytes_max: u64,
}

impl Upload {
    /// Creates the state of a request of which nothing has been sent.
    pub fn new(is_mirrored: bool, body_bytes_max: u64) -> Upload {
        Upload {
            head_sent: false,
            complete: false,
            upstream_closed: false,
            truncated: false,
            awaiting_client: false,
            continue_sent: false,
            last_progress: clock::now(),
            body_bytes: 0,
            body_bytes_max,
            replay: ReplayBuffer { is_mirrored, ..ReplayBuffer::default() },
        }
    }

    /// Resets the state that belongs to one attempt.
    pub fn restart(&mut self) {
        (self.head_sent, self.complete, self.upstream_closed) = (false, false, false);
        self.last_progress = clock::now();
        if let Kept::Stored(body) | Kept::StoredStart(body) = &mut self.replay.kept {
            body.rewind();
            self.body_bytes = 0;
        }
    }

    /// Frees the body that was kept for another attempt. A stored body stays if the current attempt still needs it.
    pub fn discard_replay(&mut self) {
        if self.complete || !self.replay.has_stored_bytes() {
            self.replay.kept = Kept::Discarded;
        }
    }

    /// Returns whether nothing has been sent to an endpoint or buffered.
    pub fn is_untouched(&self) -> bool {
        !self.head_sent && matches!(&self.replay.kept, Kept::Sent(bytes) if bytes.is_empty())
    }

    /// Returns whether the end of the body has been read from the client.
    pub fn is_received(&self) -> bool {
        self.complete || self.replay.is_stored()
    }

    /// Writes `head`, unless it has been sent, and then the stored body and `trailers`. Ready when all that is stored
    /// has been written. If that was only the start of the body, it is then discarded.
    #[inline(never)]
    pub fn poll_send_stored(
        &mut self,
        cx: &mut Context<'_>,
        request: &Request,
        trailers: &Trailers<'_>,
        upstream: &mut UpstreamConnection,
        head: &[u8],
    ) -> Poll<Result<(), UploadError>> {
        let is_whole = self.replay.is_stored();
        loop {
            ready!(self.poll_flush(cx, upstream))?;
            let body = match &mut self.replay.kept {
                Kept::Stored(body) | Kept::StoredStart(body) if !self.complete => body,
                _ => return Poll::Ready(Ok(())),
            };
            let data = match body.poll_read(cx) {
                Poll::Ready(read) => read.map_err(|_| UploadError::Client(ClientError::BufferFailed))?,
                Poll::Pending if self.head_sent => return Poll::Pending,
                // The head does not wait for the disk, because the endpoint may close an idle connection meanwhile.
                Poll::Pending => Bytes::new(),
            };
            let is_at_end = body.is_at_end();
            let is_last = is_at_end && is_whole;
            let part = RequestPart {
                head: if self.head_sent { &[] } else { head },
                data: &[&data],
                shared: Some(&data),
                is_chunked: request.framing == Framing::Chunked,
                end: is_last.then(|| trailers.clone()),
            };
            upstream.send(cx, &part).map_err(|_| self.write_error())?;
            self.record_write(data.len(), is_last);
            if is_at_end && !is_whole {
                self.replay.kept = Kept::Discarded;
            }
        }
    }

    /// Returns whether part of the request remains to be sent and `upstream` still accepts it.
    pub fn is_active(&self, upstream: &UpstreamConnection) -> bool {
        !self.upstream_closed && !self.truncated && (!self.complete || !upstream.output.is_empty())
    }

    /// Returns whether the upload needs more data from the client to continue.
    pub fn is_blocked_on_client(&self) -> bool {
        self.awaiting_client && !self.upstream_closed && !self.complete
    }

    /// Returns whether the client is waiting for `100 Continue` before it sends the body (RFC 9110 §10.1.1).
    pub fn needs_continue(&self, request: &Request) -> bool {
        request.expects_continue && self.body_bytes == 0 && !self.continue_sent
    }

    /// Returns the replay buffer if it holds the whole body.
    pub fn buffered_body(&self) -> Option<&[u8]> {
        self.replay.bytes().filter(|_| self.complete)
    }

    /// Fails if `len` more bytes would make the body too long. The endpoint then never receives its end.
    pub fn check_length(&self, len: usize) -> Result<(), UploadError> {
        match self.body_bytes + len as u64 > self.body_bytes_max {
            true => Err(UploadError::Client(ClientError::TooLarge)),
            false => Ok(()),
        }
    }

    /// Records a successful write of `body_bytes`, which included the head if that had not been sent.
    pub fn record_write(&mut self, body_bytes: usize, complete: bool) {
        (self.head_sent, self.complete) = (true, complete);
        self.body_bytes += body_bytes as u64;
        self.last_progress = clock::now();
    }

    /// Passes on the client's half-close in the middle of the body. The endpoint may still respond.
    pub fn truncate(&mut self, cx: &mut Context<'_>, upstream: &mut UpstreamConnection) {
        self.truncated = true;
        // If this fails, reading the response fails too.
        let _ = Pin::new(&mut upstream.stream).poll_shutdown(cx);
    }

    /// Returns the error for a failed write to the endpoint.
    pub fn write_error(&self) -> UploadError {
        if self.head_sent { UploadError::UpstreamClosed } else { UploadError::NothingSent }
    }

    /// Ready when the endpoint has accepted everything written so far.
    pub fn poll_flush(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
    ) -> Poll<Result<(), UploadError>> {
        poll_flush(cx, &mut upstream.output, &mut upstream.stream, &mut self.last_progress)
            .map_err(|_| UploadError::UpstreamClosed)
    }
}

/// The state of compressing a body.
pub struct Filter {
    encoder: Encoder,
    /// The endpoint's trailers, until the end of the compressed data has been sent.
    trailers: Option<Trailers<'static>>,
    must_yield: bool,
}

impl Filter {
    /// Creates a filter that passes the body through `encoder`.
    pub fn new(encoder: Encoder) -> Box<Filter> {
        Box::new(Filter { encoder, trailers: None, must_yield: false })
    }

    /// Compresses `part`, and returns the length of its data.
    fn write(&mut self, part: BodyPart<'_>) -> io::Result<usize> {
        let (mut result, is_last) = (Ok(0), part.is_last());
        match part {
            BodyPart::Data { data, .. } => data.for_each_slice(|slice| {
                if let Ok(len) = result {
                    result = self.encoder.write(slice, Then::Continue).map(|()| len + slice.len());
                }
            }),
            BodyPart::Trailers(trailers) => self.trailers = Some(trailers.into_owned()),
        }
        if is_last && result.is_ok() {
            self.encoder.write(&[], Then::Finish)?;
        }
        result
    }
}

/// The state of sending a response to the client.
pub struct Download {
    /// Decodes the body that the endpoint sends.
    pub decoder: BodyDecoder,
    /// The whole response has been written. Part of it may still be buffered.
    pub complete: bool,
    /// The last poll stopped because the endpoint had sent no more data.
    pub awaiting_upstream: bool,
    /// When data last moved.
    pub last_progress: Instant,
    /// The number of body bytes forwarded.
    pub body_bytes: u64,
    /// Present for a stream that must end if its endpoint drains.
    pub closer: Option<Box<BodyCloser>>,
    /// Whether a close by the endpoint is a failure, although the body has no other end.
    pub fails_on_close: bool,
    /// Whether the DATA frames of an HTTP/2 endpoint are passed on as they are, instead of through the read buffer.
    pub takes_frames: bool,
    /// Present if the body is compressed.
    pub filter: Option<Box<Filter>>,
    /// How the endpoint's trailers have ended a gRPC call.
    pub call_end: grpc::CallEnd,
    /// The status in the trailers that the client is sent.
    pub grpc_status: Option<grpc::Code>,
}

impl Download {
    /// Creates the state of a response whose body arrives with `framing`.
    pub fn new(framing: Framing) -> Download {
        Download {
            decoder: BodyDecoder::new(framing),
            complete: false,
            awaiting_upstream: false,
            last_progress: clock::now(),
            body_bytes: 0,
            closer: None,
            fails_on_close: false,
            takes_frames: false,
            filter: None,
            call_end: grpc::CallEnd::Ok,
            grpc_status: None,
        }
    }

    /// Returns whether the balancer ends the body here, although the endpoint has more.
    pub fn is_cut(&self) -> bool {
        self.closer.as_ref().is_some_and(|closer| closer.is_closing && closer.boundary.is_reached())
            && !self.decoder.is_done()
    }

    /// Passes the next part of the body to `send`. Call it only while the download is not complete.
    #[inline]
    pub fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
        send: impl FnOnce(&mut Context<'_>, BodyPart<'_>) -> Result<(), DownloadError>,
    ) -> Poll<Result<(), DownloadError>> {
        let (mut len, mut is_last) = (0, false);
        let send = |cx: &mut Context<'_>, part: BodyPart<'_>| {
            is_last = part.is_last();
            if let BodyPart::Data { data, .. } = &part {
                len = data.len();
            }
            send(cx, part)
        };
        match self.filter.take() {
            None => ready!(self.poll_received(cx, upstream, send))?,
            Some(mut filter) => {
                let part = self.poll_filtered(cx, upstream, &mut filter);
                self.filter = Some(filter);
                send(cx, ready!(part)?)?;
            }
        }
        self.body_bytes += len as u64;
        self.complete = is_last;
        Poll::Ready(Ok(()))
    }

    /// Returns the next part of the compressed body. If the endpoint breaks off, the compressed stream is not finished,
    /// because it would look complete.
    #[inline(never)]
    fn poll_filtered(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
        filter: &mut Filter,
    ) -> Poll<Result<BodyPart<'static>, DownloadError>> {
        if let Some(trailers) = filter.trailers.take() {
            return Poll::Ready(Ok(BodyPart::Trailers(trailers)));
        }
        if std::mem::take(&mut filter.must_yield) {
            // The first poll makes the runtime wake this task after it has checked for input.
            ready!(pin!(tokio::task::yield_now()).poll(cx));
        }
        let mut len = 0;
        while len < FILTER_STEP_BYTES && !filter.encoder.is_finished() {
            let polled = self.poll_received(cx, upstream, |_, part| {
                len += filter.write(part).map_err(|_| DownloadError::Upstream)?;
                Ok(())
            });
            if polled?.is_pending() {
                if filter.encoder.is_flushed() {
                    return Poll::Pending;
                }
                filter.encoder.write(&[], Then::Flush).map_err(|_| DownloadError::Upstream)?;
                break;
            }
        }
        filter.must_yield = len >= FILTER_STEP_BYTES;
        let is_last = filter.encoder.is_finished() && filter.trailers.is_none();
        Poll::Ready(Ok(BodyPart::Data { data: Data::Shared(filter.encoder.take_output()), is_last }))
    }

    /// Passes the next part of the body to `send` as the endpoint sent it.
    #[inline]
    fn poll_received(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
        send: impl FnOnce(&mut Context<'_>, BodyPart<'_>) -> Result<(), DownloadError>,
    ) -> Poll<Result<(), DownloadError>> {
        let (mut ranges, mut frame, mut consumed) = (BodyRanges::default(), None, 0);
        let mut is_end = self.decoder.is_done() || self.is_cut();
        if !is_end {
            self.awaiting_upstream = true;
            if let Some(stream) = upstream.http2().filter(|_| self.takes_frames) {
                frame = Some(ready!(stream.poll_data(cx)).map_err(|_| DownloadError::Upstream)?);
                upstream.apply_stream_end(&mut self.decoder);
            } else if !upstream.input.is_empty() || ready!(self.poll_read(cx, upstream))? {
                let decoded = self.decoder.decode(upstream.input.bytes(), &mut ranges);
                consumed = decoded.map_err(|_| DownloadError::Upstream)?;
            } else {
                is_end = true;
            }
            self.awaiting_upstream = false;
            is_end |= self.decoder.is_done();
        }
        self.last_progress = clock::now();
        let lines = match &self.closer {
            Some(closer) if self.is_cut() => closer.trailer,
            _ => self.decoder.trailer(),
        };
        let has_trailers = is_end && (!lines.is_empty() || upstream.has_trailers());
        if has_trailers && ranges.is_empty() && frame.as_ref().is_none_or(|frame| frame.is_empty()) {
            let map = upstream.http2().filter(|_| lines.is_empty()).and_then(|stream| stream.take_trailers());
            let trailers = map.map_or(Trailers::of_lines(lines), |map| Trailers::Map(Cow::Owned(map)));
            let status = grpc::status_in_trailers(&trailers);
            self.grpc_status = status.and_then(grpc::Code::parse);
            if !self.is_cut() {
                self.call_end = grpc::CallEnd::of(status);
            }
            send(cx, BodyPart::Trailers(trailers))?;
        } else {
            let mut data = frame.map_or(Data::Ranges(upstream.input.bytes(), &ranges), Data::Shared);
            if let Some(closer) = self.closer.as_mut().filter(|closer| closer.has_messages()) {
                let mut bytes = data.into_bytes();
                bytes.truncate(closer.boundary.advance(&bytes, closer.is_closing && !is_end));
                data = Data::Shared(bytes);
            }
            send(cx, BodyPart::Data { data, is_last: is_end && !has_trailers })?;
        }
        upstream.input.consume(consumed);
        Poll::Ready(Ok(()))
    }

    /// Reads more of the body into the input buffer of `upstream`. Ready with `false` if the endpoint ended the body by
    /// closing the connection or the stream.
    fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
    ) -> Poll<Result<bool, DownloadError>> {
        let read = upstream.input.poll_fill(cx, &mut upstream.stream);
        upstream.apply_stream_end(&mut self.decoder);
        read.map(|read| match read {
            Ok(1..) => Ok(true),
            Ok(0) if self.fails_on_close => Err(DownloadError::Upstream),
            Ok(0) if self.decoder.ends_with_connection() || self.decoder.is_done() => Ok(false),
            Ok(0) | Err(_) => Err(DownloadError::Upstream),
        })
    }
}
