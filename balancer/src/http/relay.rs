//! The state of the two body transfers of a request: [`Upload`] to the endpoint and [`Download`] to the client. The I/O
//! depends on the client's protocol and lives in `h1::body` and `h2::body`.
//!
//! A transfer reads from one side only after the other side has accepted all earlier data, so a slow receiver slows the
//! sender down. Only a short request body is buffered, for retries and mirroring.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use balancer_http1::{BodyDecoder, Framing, Malformed, Request};
use tokio::io::AsyncWrite;

use super::stream_drain::BodyCloser;
use crate::clock;
use crate::net::buffer::WriteBuffer;
use crate::upstream::connection::UpstreamConnection;
use crate::upstream::retry::RequestBody;

#[cfg(test)]
mod tests;

/// Maximum size of a buffered request body: enough for a form or a gRPC call. A longer body cannot be sent again.
const REPLAY_BYTES_MAX: usize = 16 * 1024;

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

/// A copy of the part of the request body that has been sent, without framing. It holds either all of that part or nothing.
#[derive(Debug, Default)]
pub struct ReplayBuffer {
    bytes: Vec<u8>,
    is_discarded: bool,
    is_mirrored: bool,
}

impl ReplayBuffer {
    /// Appends `slices` if the request is mirrored or `may_retry`, and if they fit. Otherwise discards the buffer.
    pub fn append(&mut self, may_retry: bool, slices: &[&[u8]]) {
        let len: usize = slices.iter().map(|slice| slice.len()).sum();
        if len == 0 || self.is_discarded {
            return;
        }
        if !(may_retry || self.is_mirrored) || self.bytes.len() + len > REPLAY_BYTES_MAX {
            return self.discard();
        }
        self.bytes.reserve(len);
        slices.iter().for_each(|slice| self.bytes.extend_from_slice(slice));
    }

    /// Frees the buffer. The body can no longer be sent again.
    pub fn discard(&mut self) {
        (self.bytes, self.is_discarded) = (Vec::new(), true);
    }

    /// Removes and returns the buffered bytes.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }

    /// Returns the buffered bytes, or `None` if they were discarded.
    pub fn bytes(&self) -> Option<&[u8]> {
        (!self.is_discarded).then_some(&self.bytes)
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
        match (request.has_body(), self.is_discarded) {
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
}

impl Upload {
    /// Creates the state of a request of which nothing has been sent.
    pub fn new(is_mirrored: bool) -> Upload {
        Upload {
            head_sent: false,
            complete: false,
            upstream_closed: false,
            truncated: false,
            awaiting_client: false,
            continue_sent: false,
            last_progress: clock::now(),
            body_bytes: 0,
            replay: ReplayBuffer { is_mirrored, ..ReplayBuffer::default() },
        }
    }

    /// Resets the state that belongs to one attempt.
    pub fn restart(&mut self) {
        (self.head_sent, self.complete, self.upstream_closed) = (false, false, false);
        self.last_progress = clock::now();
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
        }
    }

    /// Returns whether the balancer ends the body here, although the endpoint has more.
    pub fn is_cut(&self) -> bool {
        self.closer.as_ref().is_some_and(|closer| closer.is_closing && closer.boundary.is_reached())
            && !self.decoder.is_done()
    }

    /// Returns the trailer section of a body that has ended.
    pub fn trailer(&self) -> &[u8] {
        match &self.closer {
            Some(closer) if self.is_cut() => closer.trailer,
            _ => self.decoder.trailer(),
        }
    }

    /// Reads more of the body into the input buffer of `upstream`. Ready with `false` if the endpoint ended the body by
    /// closing the connection or the stream, or if the body [is cut](Download::is_cut).
    pub fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
    ) -> Poll<Result<bool, DownloadError>> {
        if self.is_cut() {
            return Poll::Ready(Ok(false));
        }
        self.awaiting_upstream = true;
        let read = upstream.input.poll_fill(cx, &mut upstream.stream);
        upstream.apply_stream_end(&mut self.decoder);
        read.map(|read| match read {
            Ok(1..) => Ok(true),
            Ok(0) if self.decoder.ends_with_connection() || self.decoder.is_done() => Ok(false),
            Ok(0) | Err(_) => Err(DownloadError::Upstream),
        })
    }
}
