//! [`Downstream`] for one request on an HTTP/1 connection.

use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use balancer_http1::{BodyDecoder, Framing, Request, Response, write_status_line};
use http::{Method, StatusCode};

use super::body::{self, ResponseWriter};
use super::client::{After, Client, Input};
use super::half_close::{HalfClose, NextByte};
use super::splice::{SPLICE_BYTES_MIN, Splicer};
use crate::clock;
use crate::http::context::RequestContext;
use crate::http::downstream::{Abort, Downstream, InvalidField, ListenerKind, Outcome, UpstreamResponse};
use crate::http::exchange::Exchange;
use crate::http::forwarded::{self, RealClient};
use crate::http::headers::{self, DownstreamResponseParts, LocalReplyParts};
use crate::http::relay::{ClientError, Download, DownloadError, Upload, UploadError};
use crate::http::stream_drain::{Phase, StreamDrain, StreamKind};
use crate::http::tunnel::Closer;
use crate::http::{response_head, tunnel};
use crate::message::Trailers;
use crate::net::deadline::Deadline;
use crate::net::stream;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::binding::Bindings;
use crate::upstream::connection::UpstreamConnection;

/// A response with a longer body may still be in the socket's send buffer when the connection is closed. This is a little
/// less than TCP's initial congestion window.
const SENT_AT_ONCE_BYTES_MAX: u64 = 12 * 1024;

/// Serves `request`, whose head has been read from `client`.
pub async fn serve(client: &mut Client, request: &mut Request) -> After {
    let worker = client.worker.clone();
    let mut buffers = worker.exchange_buffers.take();
    let scheme = stream::scheme(&client.stream);
    let real_client = match client.listener {
        ListenerKind::Internal(_) => None,
        _ => forwarded::resolve(
            worker.table.latest().table.routes.forwarding(),
            request,
            &client.address,
            scheme,
        ),
    };
    let downstream = H1Downstream {
        client,
        real_client,
        request,
        writer: ResponseWriter::new(false),
        keep_alive: false,
        framing: None,
        next_byte: NextByte::StatusLine,
        half_close: None,
        must_linger: false,
    };
    let mut exchange = Exchange::new(&worker, downstream, &mut buffers);
    exchange.downstream.request.limit_upgrade(|protocol| exchange.context.route().allows_upgrade(protocol));
    let after = match exchange.run().await {
        Outcome::Truncated if exchange.downstream.must_linger => After::Linger,
        Outcome::ClientGone | Outcome::Truncated => After::Reset,
        Outcome::Complete if exchange.downstream.keep_alive => exchange.downstream.finish_request(),
        Outcome::Complete if exchange.is_request_complete() && exchange.downstream.can_close_at_once() => {
            After::Close
        }
        Outcome::Complete if exchange.context.metrics.status() == StatusCode::REQUEST_TIMEOUT => {
            After::LingerBriefly
        }
        Outcome::Complete => After::Linger,
    };
    drop(exchange);
    buffers.release(&worker);
    after
}

struct H1Downstream<'a> {
    client: &'a mut Client,
    real_client: Option<Box<RealClient>>,
    request: &'a mut Request,
    writer: ResponseWriter,
    /// Whether the response head announced that the connection stays open.
    keep_alive: bool,
    /// The framing of the response for the client, once it has started.
    framing: Option<Framing>,
    next_byte: NextByte,
    /// Present once the client has closed its sending side.
    half_close: Option<Box<HalfClose>>,
    /// Whether the response has ended with bytes that a reset could keep from the client.
    must_linger: bool,
}

impl H1Downstream<'_> {
    /// Returns whether the connection may serve another request. It may not if part of this request is unread, because that
    /// part would be mistaken for the next request.
    fn can_keep_alive(&self, request_complete: bool) -> bool {
        self.request.keep_alive
            && request_complete
            && !self.client.worker.is_draining()
            && !self.client.worker.readiness.is_drained()
    }

    /// Returns whether the connection can be closed without lingering. A client that expects it to stay open may be sending
    /// another request, and some clients send an empty line after a body.
    fn can_close_at_once(&mut self) -> bool {
        !self.request.keep_alive && !self.must_linger && !self.client.has_input()
    }

    /// Ready when a client that has closed its sending side turns out to be gone.
    #[cold]
    fn poll_half_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let half_close = self.half_close.get_or_insert_with(|| Box::new(HalfClose::new(self.client)));
        half_close.poll_gone(cx, self.client, self.next_byte)
    }

    /// Prepares the decoder for the next request.
    fn finish_request(&mut self) -> After {
        if self.client.decoder.finish(self.request) { After::KeepAlive } else { After::Close }
    }

    /// Replaces the contents of `head` with the response head for the client.
    fn write_response_head(
        &mut self,
        context: &RequestContext,
        response: &Response,
        framing: Framing,
        upgrade: Option<&[u8]>,
        head: &mut Vec<u8>,
    ) {
        let parts = DownstreamResponseParts {
            is_http11: self.request.is_http11,
            framing,
            keep_alive: self.keep_alive,
            upgrade,
            edits: &context.route().response,
            date: &context.worker.date.now(),
        };
        head.clear();
        write_status_line(head, parts.is_http11, response.status, response.reason());
        headers::to_downstream(response, &parts, head);
        response_head::finish(context, self.request, &self.client(), response, head);
        head.extend_from_slice(b"\r\n");
        if self.client.head_bytes_sent > 0 {
            head.drain(..std::mem::take(&mut self.client.head_bytes_sent));
        }
        self.framing = Some(framing);
        self.next_byte = if framing == Framing::Chunked { NextByte::ChunkSize } else { NextByte::Unknown };
    }
}

impl Downstream for H1Downstream<'_> {
    const IS_HTTP2: bool = false;

    fn request(&self) -> &Request {
        self.request
    }

    fn request_mut(&mut self) -> &mut Request {
        self.request
    }

    fn listener(&self) -> &ListenerKind {
        &self.client.listener
    }

    fn client(&self) -> ClientInfo<'_> {
        let protocol = if self.request.is_http11 { "HTTP/1.1" } else { "HTTP/1.0" };
        let scheme = stream::scheme(&self.client.stream);
        forwarded::client_info(self.real_client.as_deref(), &self.client.address, scheme, protocol)
    }

    fn timer(&self) -> &Deadline {
        &self.client.timer
    }

    fn is_grpc(&self) -> bool {
        // gRPC requires HTTP/2.
        false
    }

    fn bindings(&self) -> &Bindings {
        &self.client.bindings
    }

    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.half_close.is_some() {
            return self.poll_half_closed(cx);
        }
        // Any data is a pipelined request, and nothing more is read until that request is served.
        if !self.client.input.is_empty() {
            return Poll::Pending;
        }
        match ready!(self.client.poll_input(cx)) {
            Input::Data => Poll::Pending,
            Input::End => self.poll_half_closed(cx),
            Input::Failed => Poll::Ready(()),
        }
    }

    fn poll_left(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match stream::socket(&mut self.client.stream).has_received_end() {
            true => self.poll_half_closed(cx),
            false => Poll::Pending,
        }
    }

    fn poll_body(&mut self, cx: &mut Context<'_>, data: &mut Vec<u8>) -> Poll<Result<bool, ClientError>> {
        body::poll_read(cx, self.client, self.request, data)
    }

    fn rewind_body(&mut self, _: &mut Upload) {
        // `body::poll_upload` sends the replay buffer together with the head.
    }

    fn poll_upload(
        &mut self,
        cx: &mut Context<'_>,
        upload: &mut Upload,
        upstream: &mut UpstreamConnection,
        head: &[u8],
    ) -> Poll<Result<(), UploadError>> {
        if upload.replay.has_stored_bytes() {
            ready!(upload.poll_send_stored(cx, self.request, &self.request_trailers(), upstream, head))?;
            if upload.complete {
                return Poll::Ready(Ok(()));
            }
        }
        let result = ready!(body::poll_upload(cx, upload, self.client, self.request, upstream, head));
        if result != Err(UploadError::Client(ClientError::HalfClosed)) {
            return Poll::Ready(result);
        }
        // Most such clients have gone. Find out first, so that the endpoint's error is not recorded as their response.
        if self.poll_half_closed(cx).is_ready() {
            return Poll::Ready(Err(UploadError::Client(ClientError::Closed)));
        }
        match self.half_close.as_deref().is_some_and(HalfClose::is_confirmed) {
            true => Poll::Ready(result),
            false => Poll::Pending,
        }
    }

    fn request_trailers(&self) -> Trailers<'_> {
        Trailers::of_lines(self.client.decoder.body().map(BodyDecoder::trailer).unwrap_or_default())
    }

    fn send_continue(&mut self, cx: &mut Context<'_>) {
        self.client.send_interim(cx, b"HTTP/1.1 100 Continue\r\n\r\n");
    }

    fn send_interim(&mut self, cx: &mut Context<'_>, response: &Response) {
        if self.request.is_http11 {
            let mut head = Vec::new();
            write_status_line(&mut head, true, response.status, response.reason());
            headers::interim(response, &mut head);
            head.extend_from_slice(b"\r\n");
            self.client.send_interim(cx, &head);
        }
    }

    fn start_response(
        &mut self,
        context: &RequestContext,
        response: UpstreamResponse<'_>,
        _: &mut Download,
        head: &mut Vec<u8>,
    ) -> Result<(), InvalidField> {
        let framing = match response.framing {
            known_length @ (Framing::Empty | Framing::Length(_)) => known_length,
            _ if self.request.is_http11 => Framing::Chunked,
            _ => Framing::UntilClose,
        };
        self.keep_alive = self.can_keep_alive(response.request_complete) && framing != Framing::UntilClose;
        if framing == Framing::UntilClose {
            stream::socket(&mut self.client.stream).set_reset_on_close(true);
        }
        self.writer = ResponseWriter::new(framing == Framing::Chunked);
        if matches!(framing, Framing::Length(SPLICE_BYTES_MIN..)) && !response.is_buffered {
            self.writer.splicer = Some(Box::new(Splicer::new(context.worker.pipes.clone())));
        }
        self.write_response_head(context, response.head, framing, None, head);
        // A buffered response takes one write, which can be combined with other clients' writes or with the FIN.
        if response.is_buffered && framing != Framing::Chunked {
            let socket = stream::socket(&mut self.client.stream);
            // With a request limit, the slot must be free before the client can send its next request.
            let limit = context.route().load_balancing.requests_max;
            if context.metrics.endpoint().map_or(limit, |endpoint| endpoint.limit(limit)) == u32::MAX {
                socket.batch_next();
            }
            if !self.keep_alive {
                socket.cork_until_close();
            }
        }
        Ok(())
    }

    fn poll_download(
        &mut self,
        cx: &mut Context<'_>,
        download: &mut Download,
        upstream: &mut UpstreamConnection,
        head: &[u8],
    ) -> Poll<Result<(), DownloadError>> {
        let client = (&mut self.client.output, &mut self.client.stream);
        let polled = self.writer.poll(cx, download, client, upstream, head);
        if download.complete {
            self.next_byte = NextByte::Unknown;
        }
        if self.framing == Some(Framing::UntilClose) && matches!(polled, Poll::Ready(Ok(()))) {
            stream::socket(&mut self.client.stream).set_reset_on_close(false);
        }
        self.must_linger = match polled {
            Poll::Ready(Ok(())) => download.body_bytes > SENT_AT_ONCE_BYTES_MAX,
            // The client gets all that the endpoint sent. Unless the close ends the body, it still sees the truncation.
            Poll::Ready(Err(DownloadError::Upstream)) => self.framing != Some(Framing::UntilClose),
            Poll::Ready(Err(DownloadError::Client)) | Poll::Pending => false,
        };
        polled
    }

    fn abort(&mut self, _: Abort) {}

    fn is_write_batched(&mut self) -> bool {
        stream::socket(&mut self.client.stream).is_queued()
    }

    async fn send_local_reply(&mut self, reply: &LocalReplyParts<'_>, request_complete: bool) -> Outcome {
        self.keep_alive = self.can_keep_alive(request_complete);
        let head_only = self.request.method == Method::HEAD;
        match self.client.send_local_reply(reply, self.request.is_http11, self.keep_alive, head_only).await {
            true => Outcome::Complete,
            false => Outcome::ClientGone,
        }
    }

    async fn tunnel(
        &mut self,
        context: &mut RequestContext,
        response: &Response,
        upstream: &mut UpstreamConnection,
        head: &mut Vec<u8>,
    ) -> Outcome {
        let protocol = self.request.upgrade().unwrap_or_default().to_vec();
        self.write_response_head(context, response, Framing::Empty, Some(&protocol), head);
        self.half_close = None;
        context.release_pools();
        let (idle_timeout, body_idle) = (context.limits().tunnel_idle, context.limits().body_idle);
        // Either side may have sent bytes of the new protocol directly after its head.
        let mut from_upstream = upstream.input.bytes().to_vec();
        let mut from_client = self.client.input.bytes().to_vec();
        let (mut download, until) = (Download::new(Framing::Empty), clock::now() + body_idle);
        let head_sent = poll_fn(|cx| match self.poll_download(cx, &mut download, upstream, head) {
            Poll::Ready(sent) => Poll::Ready(sent.is_ok()),
            Poll::Pending => self.client.timer.poll(cx, until).map(|()| false),
        });
        if !head_sent.await {
            return Outcome::Truncated;
        }
        upstream.input.consume(from_upstream.len());
        self.client.input.consume(from_client.len());
        self.client.timer.clear();
        self.must_linger = true;
        let client_side = (&mut self.client.stream, &mut from_client);
        let upstream_side = (&mut upstream.stream, &mut from_upstream);
        let is_websocket = protocol.eq_ignore_ascii_case(b"websocket");
        let kind = if is_websocket { StreamKind::Reconnecting } else { StreamKind::Call };
        kind.count_visit(context);
        let mut drain = StreamDrain::new(context, kind);
        let mut phase = Phase::Open;
        let mut poll_phase = |cx: &mut Context<'_>| {
            phase = drain.phase(cx, context);
            phase
        };
        let closer = Some(Closer { is_websocket, phase: &mut poll_phase });
        let (sent, received) = tunnel::run(client_side, upstream_side, idle_timeout, body_idle, closer).await;
        context.set_body_bytes(sent, received);
        if phase != Phase::Open && drain.record_end(context) {
            self.must_linger = false;
            return Outcome::Truncated;
        }
        Outcome::Complete
    }
}
