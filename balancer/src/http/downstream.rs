//! The interface between the attempt loop and the client's protocol.

use std::net::SocketAddr;
use std::task::{Context, Poll};

use balancer_http1::{Framing, Request, Response};

use super::context::RequestContext;
use super::headers::LocalReplyParts;
use super::relay::{ClientError, Download, DownloadError, Upload, UploadError};
use crate::message::Trailers;
use crate::net::deadline::Deadline;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::binding::Bindings;
use crate::upstream::connection::UpstreamConnection;

/// The listener that accepted a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ListenerKind {
    /// It serves plain HTTP.
    #[default]
    Plain,
    /// It has `redirectToHttps`.
    Redirecting,
    /// It has `tls`, and this configured address.
    Tls(SocketAddr),
    /// It has `internal`, and is bound to this port.
    Internal(u16),
}

/// How a request ended on the client's side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A whole response was sent, or a tunnel ended.
    Complete,
    /// The client closed the connection or stopped reading before it was sent a response from an endpoint.
    ClientGone,
    /// The response from an endpoint was cut short. The client must be able to detect that.
    Truncated,
}

/// A response whose head has been received from an endpoint.
pub struct UpstreamResponse<'a> {
    /// The parsed head.
    pub head: &'a Response,
    /// How the body ends. An HTTP/2 stream whose trailers are awaited is [`Framing::UntilClose`], even if it has a length.
    pub framing: Framing,
    /// Whether the whole body has been received, too.
    pub is_buffered: bool,
    /// Whether neither data nor trailers follow the head.
    pub is_over: bool,
    /// Whether the whole request has been read from the client.
    pub request_complete: bool,
}

/// The response head has a field that the client's protocol does not allow.
pub struct InvalidField;

/// How an HTTP/2 stream ends without a complete response.
#[derive(Clone, Copy, Debug)]
pub enum Abort {
    /// RST_STREAM with this code.
    Reset(h2::Reason),
    /// These header lines as trailers, which report an error to a gRPC client.
    Trailers(&'static [u8]),
}

/// The client's side of one request: an HTTP/1 connection or an HTTP/2 stream.
///
/// Implementations only perform I/O and framing. Retries, timeouts and health reports belong to the attempt loop.
pub trait Downstream {
    /// Whether the request is an HTTP/2 stream. A stream can be reset, and can have trailers after any body, but cannot
    /// switch protocols with [`Downstream::tunnel`].
    const IS_HTTP2: bool;

    /// Returns the request head. The attempt loop has no other access to it.
    fn request(&self) -> &Request;

    /// Returns the request head, so that it can describe a body that has been buffered.
    fn request_mut(&mut self) -> &mut Request;

    /// Returns the client's address and protocol.
    fn client(&self) -> ClientInfo<'_>;

    /// Returns the client's listener.
    fn listener(&self) -> &ListenerKind;

    /// Returns the timer for this request's timeouts.
    fn timer(&self) -> &Deadline;

    /// Returns whether the request is a gRPC call, which may be a stream that stays idle for a long time.
    fn is_grpc(&self) -> bool;

    /// Returns the upstream connections that belong to the client's connection.
    fn bindings(&self) -> &Bindings;

    /// Ready when the client can no longer receive a response. Call it only when no request body remains to be read. An
    /// implementation that cancels the whole exchange in that case is never ready.
    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    /// Like [`Downstream::poll_closed`], while the request body is left unread. The caller must poll it periodically.
    fn poll_left(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_closed(cx)
    }

    /// Appends the next part of the request body to `data`, without framing. Ready with whether the body has ended.
    fn poll_body(&mut self, cx: &mut Context<'_>, data: &mut Vec<u8>) -> Poll<Result<bool, ClientError>>;

    /// Prepares to send the request body from its start, before each attempt.
    fn rewind_body(&mut self, upload: &mut Upload);

    /// Writes `head`, unless it has been sent, and then the available request body to `upstream`. Ready when the whole
    /// request has been written.
    fn poll_upload(
        &mut self,
        cx: &mut Context<'_>,
        upload: &mut Upload,
        upstream: &mut UpstreamConnection,
        head: &[u8],
    ) -> Poll<Result<(), UploadError>>;

    /// Returns the trailers of a completely read request.
    fn request_trailers(&self) -> Trailers<'_>;

    /// Sends `100 Continue`.
    fn send_continue(&mut self, cx: &mut Context<'_>);

    /// Forwards any other 1xx response, such as early hints, if the client can receive it.
    fn send_interim(&mut self, cx: &mut Context<'_>, response: &Response);

    /// Writes the head of the final response, into `head` for HTTP/1, and prepares to send the body. Nothing has been sent if
    /// it fails.
    fn start_response(
        &mut self,
        context: &RequestContext,
        response: UpstreamResponse<'_>,
        download: &mut Download,
        head: &mut Vec<u8>,
    ) -> Result<(), InvalidField>;

    /// Writes `head`, unless it has been sent, and then the available response body to the client. Ready when the client has
    /// accepted the whole response.
    fn poll_download(
        &mut self,
        cx: &mut Context<'_>,
        download: &mut Download,
        upstream: &mut UpstreamConnection,
        head: &[u8],
    ) -> Poll<Result<(), DownloadError>>;

    /// Chooses how the stream ends, before [`Outcome::Truncated`] is returned. An HTTP/1 connection can only be closed.
    fn abort(&mut self, how: Abort);

    /// Returns whether the last write is in the worker's write batch, which is about to be sent.
    fn is_write_batched(&mut self) -> bool;

    /// Sends a local reply. `request_complete` is whether the whole request has been read from the client.
    async fn send_local_reply(&mut self, reply: &LocalReplyParts<'_>, request_complete: bool) -> Outcome;

    /// Forwards a 101 `response` to the requested upgrade, and then relays bytes in both directions until the tunnel ends.
    async fn tunnel(
        &mut self,
        context: &mut RequestContext,
        response: &Response,
        upstream: &mut UpstreamConnection,
        head: &mut Vec<u8>,
    ) -> Outcome;
}
