//! The life of one request, for both HTTP/1 and HTTP/2 clients.
//!
//! | phase | function | what happens |
//! |---|---|---|
//! | 1. Route | [`Exchange::new`] | Match a route and start the request's telemetry. |
//! | 2. Filter | [`Exchange::filter`] | Apply policies and limits, and answer requests that need no endpoint. Buffer the body if necessary. |
//! | 3. Select | [`UpstreamSelector`] | Pick an endpoint. Wait if all are at their limit, or the service is paused. |
//! | 4. Connect | [`Exchange::connect`] | Take an idle connection or open a new one. |
//! | 5. Send | [`Exchange::poll_response_head`] | Send the request, forward 1xx responses, wait for the final head. |
//! | 6. Respond | [`Exchange::respond`] | Start the mirror and stream the response, or tunnel an upgrade. |
//! | 7. Log | drop of [`RequestContext`] | Write the access log, submit spans, record metrics, free the slot. |
//!
//! Phases 3 to 5 are one attempt. If an attempt fails on the upstream side, the request returns to phase 3, where the retry
//! rules either allow another attempt or produce an error reply. Nothing is retried once phase 6 has started. Until then, any
//! phase can end the request with a [`LocalReply`].

use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use balancer_http1::{Framing, Response};
use http::StatusCode;

use super::access::{self, Access};
use super::context::RequestContext;
use super::downstream::{Downstream, ListenerKind, Outcome, UpstreamResponse};
use super::failure::{self, AttemptError};
use super::headers::{self, LocalReplyParts};
use super::local_reply::{self, LocalReply, ReplyKind};
use super::relay::{ClientError, Download, DownloadError, ReplayBuffer, Upload, UploadError};
use super::repetition::{self, Cause};
use super::select::{Selection, UpstreamSelector};
use super::stream_drain::{Phase, StreamDrain, StreamKind};
use super::worker::{ExchangeBuffers, Worker};
use super::{burst, debug_headers, https, internal, mirror, pages};
use crate::pool::Endpoint;
use crate::report::Failure;
use crate::telemetry::access::reason::Reason;
use crate::upstream::connection::UpstreamConnection;
use crate::upstream::pool::ConnectionPool;
use crate::upstream::retry::{Fault, RequestBody};
use crate::upstream::reuse::SentRequest;
use crate::{clock, grpc};

mod body_watch;
mod buffering;
mod compress;
mod elsewhere;
mod ending;
mod hold;
mod observe;
mod other_version;
mod progress;
mod repeat;
mod streams;
mod upgrade;
mod waiting;

/// Maximum number of 1xx responses in one attempt. Servers send only a few, and the client might not read them.
const INTERIM_RESPONSES_MAX: u32 = 16;

/// How long to wait for the endpoint's `100 Continue` before sending one to the client anyway. HTTP/1.0 endpoints never
/// send it, and some clients wait for it indefinitely.
const CONTINUE_TIMEOUT: Duration = Duration::from_secs(1);

/// Describes a 101 response to a request without `Upgrade`.
const UNREQUESTED_UPGRADE: &str = "switched protocols without an upgrade request";

/// One request and its response.
pub struct Exchange<'a, D> {
    /// The route, deadline and telemetry.
    pub context: RequestContext,
    /// The state of sending the request.
    pub upload: Upload,
    selector: UpstreamSelector,
    /// The client's side.
    pub downstream: D,
    /// The last response head of the current attempt.
    response: &'a mut Response,
    /// The HTTP/1 head that is being sent. The exclusive borrow keeps other requests from writing to it while a write is
    /// pending.
    head: &'a mut Vec<u8>,
    /// The number of 1xx responses in the current attempt.
    interim_responses: u32,
    /// The client's own pool, if the current attempt uses it instead of the worker's.
    private_pool: Option<Rc<ConnectionPool>>,
    hang_check: Option<waiting::HangCheck>,
    /// The 5xx after which the request was repeated.
    first_error: Option<Box<LocalReply>>,
    /// Present while a gRPC call awaits its response head.
    call_drain: Option<Box<StreamDrain>>,
}

impl<'a, D: Downstream> Exchange<'a, D> {
    /// Phase 1: routes the request of `downstream`.
    pub fn new(worker: &Rc<Worker>, downstream: D, buffers: &'a mut ExchangeBuffers) -> Exchange<'a, D> {
        let ExchangeBuffers { response, head } = buffers;
        head.clear();
        let context = Self::route(worker, &downstream);
        Exchange {
            upload: Upload::new(context.mirror.is_some(), context.route().body_bytes_max),
            selector: UpstreamSelector::new(&context, &downstream.request().method),
            call_drain: downstream
                .is_grpc()
                .then(|| Box::new(StreamDrain::new(&context, StreamKind::PendingCall))),
            private_pool: None,
            hang_check: None,
            first_error: None,
            context,
            downstream,
            response,
            head,
            interim_responses: 0,
        }
    }

    #[inline(always)]
    fn route(worker: &Rc<Worker>, downstream: &D) -> RequestContext {
        match *downstream.listener() {
            ListenerKind::Internal(port) => {
                RequestContext::internal(worker, downstream.request(), &downstream.client(), port)
            }
            _ => RequestContext::new(worker, downstream.request(), &downstream.client()),
        }
    }

    /// Runs phases 2 to 6.
    pub async fn run(&mut self) -> Outcome {
        let mut selection = match self.filter() {
            Some(reply) => Selection::LocalReply(reply),
            None if self.must_buffer() => match Box::pin(self.buffer_and_select()).await {
                Some(selection) => selection,
                None => return self.client_closed(),
            },
            None if self.context.route().policies.iter().any(|policy| policy.authenticates()) => {
                match Box::pin(access::authenticate(&mut self.context, &mut self.downstream)).await {
                    Access::Admitted => self.first_selection(),
                    Access::Refused(reply) => Selection::LocalReply(reply),
                    Access::ClientLeft => return self.client_closed(),
                }
            }
            None => self.first_selection(),
        };
        let mut is_retry = false;
        loop {
            let endpoint = match selection {
                // The request has waited for an endpoint, so the protocol was not known in phase 2.
                Selection::Endpoint(endpoint) if self.lacks_length_for(&endpoint) => {
                    let Some(next) = Box::pin(self.buffer_and_select_again()).await else {
                        return self.client_closed();
                    };
                    selection = next;
                    continue;
                }
                Selection::Endpoint(endpoint) => endpoint,
                Selection::Queued => {
                    let Some(next) = poll_fn(|cx| self.poll_queue(cx)).await else {
                        return self.client_closed();
                    };
                    selection = next;
                    continue;
                }
                Selection::Paused(service) => {
                    let Some(next) = Box::pin(self.hold(service)).await else { return self.client_closed() };
                    selection = next;
                    continue;
                }
                Selection::LocalReply(reply) => return self.reply(reply).await,
            };
            self.context.deliveries += 1;
            selection = match self.attempt(&endpoint, is_retry).await {
                Ok(upstream) => {
                    self.hang_check = None;
                    repetition::end(&mut self.context, Some(self.response.status.as_u16()));
                    let next =
                        self.context.deploy.is_some().then(|| self.review_response(&endpoint)).flatten();
                    match next.or_else(|| self.review_status(&endpoint, &upstream)) {
                        Some(selection) => selection,
                        None => return self.respond(&endpoint, upstream).await,
                    }
                }
                Err(AttemptError::Client(error)) => match self.client_error_reply(error) {
                    Some(reply) => Selection::LocalReply(reply),
                    None => return self.client_closed(),
                },
                Err(AttemptError::Reset(fault, code)) => return self.pass_on_reset(&endpoint, fault, code),
                Err(AttemptError::Hung(slot)) => self.selector.repeat(
                    &mut self.context,
                    &endpoint,
                    Cause::Hung,
                    "has stopped responding",
                    Ok(slot),
                ),
                Err(AttemptError::Drained) => {
                    self.context.set_reason(Reason::Drained);
                    self.context.metrics.count_cut();
                    Selection::LocalReply(LocalReply::plain(
                        StatusCode::SERVICE_UNAVAILABLE,
                        "The backend is draining",
                    ))
                }
                Err(AttemptError::Upstream(fault, detail)) => {
                    self.downstream.bindings().unbind(&endpoint);
                    if fault.may_be_delivered() {
                        repetition::end(&mut self.context, None);
                    } else {
                        self.context.deliveries -= 1;
                    }
                    let body = self.body_for_retry();
                    self.repeat_after_fault(&endpoint, fault, &detail).unwrap_or_else(|| {
                        self.selector.after_failure(&mut self.context, &endpoint, fault, &detail, body)
                    })
                }
            };
            self.hang_check = None;
            is_retry = true;
        }
    }

    /// Phase 2, up to the authentication.
    fn filter(&mut self) -> Option<LocalReply> {
        let (request, client) = (self.downstream.request(), self.downstream.client());
        let (listener, routes) = (self.downstream.listener(), &self.context.local.table.routes);
        // A browser reuses a connection for every name in its certificate, and opens a new one after a 421.
        if let ListenerKind::Tls(address) = listener
            && routes.has_tcp()
            && request.host().is_some_and(|host| routes.is_passed_through(*address, host))
        {
            self.context.reject(Reason::Misdirected);
            let text = "This host needs a connection of its own, with its name in SNI";
            return Some(LocalReply::plain(StatusCode::MISDIRECTED_REQUEST, text));
        }
        if matches!(listener, ListenerKind::Internal(_)) {
            return local_reply::filter_internal(&mut self.context, request);
        }
        let must_redirect = matches!(listener, ListenerKind::Redirecting) && client.scheme != "https";
        local_reply::readiness(&mut self.context, request, &client)
            .or_else(|| https::filter(&self.context.worker.automatic, request, must_redirect))
            .or_else(|| local_reply::filter_request(&mut self.context, request, &client))
    }

    /// Returns the route's own reply to an admitted request, or else starts phase 3.
    fn first_selection(&mut self) -> Selection {
        let (request, client) = (self.downstream.request(), self.downstream.client());
        if let Some(mut reply) = local_reply::answer(self.context.route(), request, &client) {
            if self.context.is_internal {
                internal::name_tcp_port(
                    &self.context.local.table.routes,
                    self.context.route_index,
                    &mut reply.headers,
                );
            }
            return Selection::LocalReply(reply);
        }
        match self.selector.bound(&mut self.context, self.downstream.bindings()) {
            Some(selection) => selection,
            None => self.selector.first(&mut self.context),
        }
    }

    /// Phase 3: waits in the pending queue. Ready with `None` if the client closes the connection.
    fn poll_queue(&mut self, cx: &mut Context<'_>) -> Poll<Option<Selection>> {
        if let Poll::Ready(selection) = self.selector.poll_queue(cx, &mut self.context) {
            return Poll::Ready(Some(selection));
        }
        // The body is not read while the request is queued, so a close behind it cannot be detected.
        if self.downstream.request().has_body() && !self.upload.replay.is_stored() {
            return Poll::Pending;
        }
        self.downstream.poll_closed(cx).map(|()| None)
    }

    /// Phases 4 and 5: returns the connection on which the final response head has arrived. A retry does not reuse an idle
    /// connection.
    async fn attempt(
        &mut self,
        endpoint: &Arc<Endpoint>,
        is_retry: bool,
    ) -> Result<UpstreamConnection, AttemptError> {
        self.private_pool = match self.downstream.request().authenticates_connection {
            true => Some(self.bind(endpoint)),
            false => self.downstream.bindings().pool(endpoint),
        };
        if !D::IS_HTTP2
            && self.downstream.request().upgrade().is_some()
            && endpoint.protocol.is_http2()
            && let Some(upstream) = Box::pin(self.attempt_upgrade(endpoint)).await?
        {
            self.context.metrics.response_received(self.response);
            return Ok(upstream);
        }
        let idle = if is_retry { None } else { self.take_idle(endpoint) };
        let mut upstream = match idle {
            Some(upstream) => upstream,
            // Rare paths are boxed, because a task occupies the memory of its largest state for its whole life.
            None => Box::pin(self.connect(endpoint)).await?,
        };
        self.begin_request(endpoint, &mut upstream);
        poll_fn(|cx| self.poll_response_head(cx, endpoint, &mut upstream)).await?;
        failure::check_stale_408(self.response, &upstream, &self.selector.retry, self.body_for_retry())?;
        self.context.metrics.response_received(self.response);
        if self.response.challenges_connection() {
            self.private_pool = Some(self.bind(endpoint));
        }
        Ok(upstream)
    }

    /// Prepares to send the request to `endpoint` from its start.
    fn begin_request(&mut self, endpoint: &Endpoint, upstream: &mut UpstreamConnection) {
        self.interim_responses = 0;
        self.upload.restart();
        self.downstream.rewind_body(&mut self.upload);
        let (request, client) = (self.downstream.request(), self.downstream.client());
        match upstream.http2() {
            Some(stream) => stream.set_head(self.context.http2_request_head(request, &client, endpoint)),
            None => self.context.write_request_head(request, &client, endpoint, self.head),
        }
    }

    /// Binds the client's connection to `endpoint`, and returns its private pool.
    fn bind(&self, endpoint: &Arc<Endpoint>) -> Rc<ConnectionPool> {
        self.downstream.bindings().bind(endpoint, &self.context.worker.upstreams)
    }

    /// Returns the connection pool of the current attempt.
    fn pool(&self) -> &ConnectionPool {
        self.private_pool.as_deref().unwrap_or(&self.context.worker.upstreams)
    }

    /// Phase 4: takes an idle connection to `endpoint`.
    fn take_idle(&self, endpoint: &Endpoint) -> Option<UpstreamConnection> {
        let retry = &self.selector.retry;
        // In a deploy, a stale connection would count as a failure and use up the one repetition.
        let can_retry = || {
            self.context.deploy.is_none()
                && retry.allows(Fault::Stale, ReplayBuffer::forecast(self.downstream.request()))
        };
        self.pool().take_for(endpoint.key, retry.is_idempotent(), can_retry)
    }

    /// Phase 4: opens a new connection to `endpoint`.
    async fn connect(&mut self, endpoint: &Endpoint) -> Result<UpstreamConnection, AttemptError> {
        let pool = self.pool();
        let connect = async || match self.context.deadline {
            None => pool.connect(endpoint).await,
            Some(deadline) => pool.connect_until(endpoint, deadline).await,
        };
        let connected = if burst::affects(&self.context.worker, endpoint) {
            let connected = Box::pin(burst::connect(&self.context, endpoint, connect)).await;
            connected.map(UpstreamConnection::confirm_first_segment)
        } else {
            connect().await
        };
        let upstream = connected.map_err(|error| failure::connect_failed(&self.context, error))?;
        self.context.connected();
        Ok(upstream)
    }

    /// Phase 5: sends the request while waiting for the final response head.
    fn poll_response_head(
        &mut self,
        cx: &mut Context<'_>,
        endpoint: &Endpoint,
        upstream: &mut UpstreamConnection,
    ) -> Poll<Result<(), AttemptError>> {
        if self.upload.is_active(upstream) {
            match self.downstream.poll_upload(cx, &mut self.upload, upstream, self.head) {
                // HTTP/2 cannot pass on a half-close, so the endpoint would wait for the rest until it times out.
                Poll::Ready(Err(UploadError::Client(ClientError::HalfClosed))) if !upstream.is_http2() => {
                    self.upload.truncate(cx, upstream)
                }
                Poll::Ready(Err(UploadError::Client(error))) => {
                    return Poll::Ready(Err(AttemptError::Client(error)));
                }
                Poll::Ready(Err(UploadError::NothingSent)) => {
                    return Poll::Ready(Err(failure::nothing_sent(
                        &self.context,
                        self.downstream.request(),
                        upstream,
                    )));
                }
                // Keep reading: the endpoint may have sent an error response before it closed.
                Poll::Ready(Err(UploadError::UpstreamClosed)) => self.upload.upstream_closed = true,
                Poll::Ready(Ok(())) | Poll::Pending => {}
            }
        }
        if let Poll::Ready(result) = self.poll_read_heads(cx, upstream) {
            return Poll::Ready(result);
        }
        if self.poll_client_gone(cx).is_ready() {
            self.context.metrics.attempt_abandoned();
            self.count_client_timeout();
            return Poll::Ready(Err(AttemptError::Client(ClientError::Closed)));
        }
        if self.call_drain.as_mut().is_some_and(|drain| drain.phase(cx, &self.context) != Phase::Open) {
            return Poll::Ready(Err(AttemptError::Drained));
        }
        if let Poll::Ready(error) = self.poll_leave(cx, endpoint) {
            return Poll::Ready(Err(error));
        }
        let error = ready!(self.poll_attempt_timeout(cx, upstream));
        Poll::Ready(Err(self.review_timeout(endpoint, error)))
    }

    /// Ready when the client has gone after the end of its upload. Until then, the upload detects that.
    fn poll_client_gone(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.upload.complete || self.upload.truncated {
            self.downstream.poll_closed(cx)
        } else {
            Poll::Pending
        }
    }

    /// Reads response heads and forwards the interim ones (RFC 9110 §15.2). Ready when the final head has been read.
    fn poll_read_heads(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
    ) -> Poll<Result<(), AttemptError>> {
        let detail = loop {
            let request = self.downstream.request();
            if let Err(error) = ready!(upstream.poll_head(cx, self.response, &request.method)) {
                // An endpoint may close the connection of an incomplete request.
                if self.upload.truncated {
                    return Poll::Ready(Err(AttemptError::Client(ClientError::Closed)));
                }
                return Poll::Ready(Err(self.head_failed(error, upstream)));
            }
            match self.response.status {
                status if !status.is_informational() => {
                    upstream.prefetch_body(cx, self.response, D::IS_HTTP2);
                    return Poll::Ready(Ok(()));
                }
                StatusCode::SWITCHING_PROTOCOLS if !D::IS_HTTP2 => return Poll::Ready(Ok(())),
                StatusCode::SWITCHING_PROTOCOLS => break UNREQUESTED_UPGRADE.to_owned(),
                _ if self.interim_responses == INTERIM_RESPONSES_MAX => {
                    break format!("sent more than {INTERIM_RESPONSES_MAX} interim responses");
                }
                StatusCode::CONTINUE => self.send_continue(cx),
                // The final response may come from another version.
                _ if self.may_repeat() => {}
                _ => self.downstream.send_interim(cx, self.response),
            }
            self.interim_responses += 1;
        };
        Poll::Ready(Err(failure::invalid_response(&self.context, detail)))
    }

    /// Sends `100 Continue` if the client is waiting for it.
    fn send_continue(&mut self, cx: &mut Context<'_>) {
        if self.upload.needs_continue(self.downstream.request()) {
            self.upload.continue_sent = true;
            // The client's idle timeout starts now.
            self.upload.last_progress = clock::now();
            self.downstream.send_continue(cx);
        }
    }

    /// The timeouts of phase 5. Ready when the side that the attempt is waiting for has been idle for too long.
    fn poll_attempt_timeout(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &UpstreamConnection,
    ) -> Poll<AttemptError> {
        let Upload { awaiting_client, upstream_closed, .. } = self.upload;
        if awaiting_client && !upstream_closed && self.upload.needs_continue(self.downstream.request()) {
            ready!(self.poll_upload_idle(cx, CONTINUE_TIMEOUT));
            self.send_continue(cx);
        }
        let limits = self.context.limits();
        // Many gRPC servers send the response head only with the first message, which may take a long time.
        let is_grpc = self.downstream.is_grpc();
        if self.upload.is_active(upstream) {
            self.note_moving_body(self.upload.last_progress, false);
        }
        if self.upload.is_blocked_on_client() {
            ready!(self.poll_upload_idle(cx, if is_grpc { limits.tunnel_idle } else { limits.body_idle }));
            if grpc::is_web_call(&self.downstream.request().fields) {
                ready!(self.poll_upload_idle(cx, limits.tunnel_idle));
            }
            return Poll::Ready(AttemptError::Client(ClientError::Timeout));
        }
        // The response timeout starts when the endpoint has the whole request, so a slow client does not count against it.
        let timeout = match self.upload.is_active(upstream) {
            true => limits.body_idle,
            false if is_grpc => limits.tunnel_idle,
            false => limits.response_timeout,
        };
        ready!(self.poll_upload_idle(cx, timeout));
        // Other streams may also start with their first message. Checking only now keeps this off the usual path.
        let fields = &self.downstream.request().fields;
        if !self.upload.is_active(upstream)
            && (grpc::is_web_call(fields) || headers::accepts_only_events(fields))
        {
            let timeout = timeout.max(limits.tunnel_idle);
            ready!(self.poll_upload_idle(cx, timeout));
            return Poll::Ready(failure::unreported_timeout(&self.context, timeout));
        }
        Poll::Ready(match is_grpc {
            true => failure::unreported_timeout(&self.context, timeout),
            false => failure::response_timeout(&self.context, self.upload.last_progress, timeout),
        })
    }

    /// Ready when the upload has made no progress for `timeout`, or at the request's deadline.
    fn poll_upload_idle(&self, cx: &mut Context<'_>, timeout: Duration) -> Poll<()> {
        self.downstream.timer().poll(cx, self.context.clamp_to_deadline(self.upload.last_progress + timeout))
    }

    /// Phase 6: forwards the response whose head has arrived on `upstream`.
    async fn respond(&mut self, endpoint: &Endpoint, mut upstream: UpstreamConnection) -> Outcome {
        if !D::IS_HTTP2 && self.response.status == StatusCode::SWITCHING_PROTOCOLS {
            return Box::pin(self.upgrade(endpoint, upstream)).await;
        }
        if self.context.route().error_pages.is_some()
            && let Some(reply) = pages::replacement(&self.context, self.downstream.request(), self.response)
        {
            return self.reply(reply).await;
        }
        let Some(mut download) = self.start_response(&mut upstream) else {
            // Only HTTP/2 restricts fields further than the response parser does.
            return self.bad_gateway(endpoint, "sent a header field that is not valid in HTTP/2").await;
        };
        if let Err(reason) = poll_fn(|cx| self.poll_response_body(cx, &mut upstream, &mut download)).await {
            return self.abort_response(reason, &upstream);
        }
        let is_drained = self.upload.complete && upstream.input.is_empty() && upstream.output.is_empty();
        if let Some(closer) = &download.closer
            && download.is_cut()
        {
            closer.drain.record_end(&mut self.context);
        } else if self.upload_outlasts_response(&upstream) {
            poll_fn(|cx| self.poll_rest_of_upload(cx, &mut upstream)).await;
            self.context.set_body_bytes(self.upload.body_bytes, download.body_bytes);
        } else if is_drained && download.decoder.is_done() {
            self.pool().release(upstream, SentRequest::of(self.downstream.request()), self.response);
        }
        Outcome::Complete
    }

    /// Commits the request to the received response. Returns `None` if its head cannot be sent to the client.
    fn start_response(&mut self, upstream: &mut UpstreamConnection) -> Option<Download> {
        let framing = self.response.framing.unwrap_or(Framing::UntilClose);
        let is_buffered = upstream.has_buffered_body(framing);
        // In HTTP/2, trailers may follow a body of known length. h2 enforces the length.
        let awaits_trailers = matches!(framing, Framing::Length(_))
            && upstream.is_http2()
            && (D::IS_HTTP2 || headers::accepts_trailers(self.downstream.request()));
        let received = if awaits_trailers { Framing::UntilClose } else { framing };
        let mut download = Download::new(received);
        download.takes_frames = D::IS_HTTP2;
        upstream.apply_stream_end(&mut download.decoder);
        if self.context.route().compression.is_some() {
            self.start_compression(&mut download, upstream);
        }
        let response = UpstreamResponse {
            head: self.response,
            framing: if download.filter.is_some() { Framing::UntilClose } else { received },
            is_buffered: is_buffered && download.filter.is_none(),
            is_over: download.decoder.is_done() && download.filter.is_none() && !upstream.has_trailers(),
            request_complete: self.upload.is_received(),
        };
        self.downstream.start_response(&self.context, response, &mut download, self.head).ok()?;
        self.context.response_started(self.response.status);
        self.context.call.read_head(self.response);
        let body = || self.upload.buffered_body().map(|data| (data, self.downstream.request_trailers()));
        mirror::spawn(&self.context, self.downstream.request(), &self.downstream.client(), body);
        self.upload.discard_replay();
        self.upload.upstream_closed = false;
        self.call_drain = None;
        // A body of known length cannot end early.
        if matches!(framing, Framing::Chunked | Framing::UntilClose) {
            self.start_stream(&mut download, is_buffered);
        }
        if !is_buffered {
            self.context.release_pools();
        }
        Some(download)
    }

    /// Sends the response and the rest of the request body. Fails with the reason for the access log.
    fn poll_response_body(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
        download: &mut Download,
    ) -> Poll<Result<(), Reason>> {
        self.apply_drain(cx, upstream, download)?;
        let downloaded = self.downstream.poll_download(cx, download, upstream, self.head);
        self.context.set_body_bytes(self.upload.body_bytes, download.body_bytes);
        if download.complete {
            self.context.call.end(download.grpc_status.unwrap_or(grpc::Code::UNKNOWN));
        }
        if download.call_end == grpc::CallEnd::ServerError {
            self.context.metrics.count_failure(false);
        }
        if self.context.metrics.is_adaptive() {
            self.watch_body(cx, download);
        }
        if self.context.deploy.is_some() {
            self.observe_body(cx, download, matches!(downloaded, Poll::Ready(Ok(()))));
        }
        match downloaded {
            Poll::Ready(Ok(())) => return Poll::Ready(Ok(())),
            Poll::Ready(Err(DownloadError::Client)) => return Poll::Ready(Err(Reason::ClientLeft)),
            Poll::Ready(Err(DownloadError::Upstream)) if self.upload.truncated => {
                return Poll::Ready(Err(Reason::ClientLeft));
            }
            Poll::Ready(Err(DownloadError::Upstream)) => {
                if !self.is_cancelled_call(upstream) {
                    self.context.metrics.report_failure(Failure::Aborted);
                }
                return Poll::Ready(Err(Reason::UpstreamBroke));
            }
            // The write batch is about to send the end of the response, so skip the upload and the timeouts.
            Poll::Pending if download.complete && self.downstream.is_write_batched() => return Poll::Pending,
            Poll::Pending => {}
        }
        if self.upload.is_active(upstream) {
            // `self.head` now holds the response head, which must not go to the endpoint.
            match self.downstream.poll_upload(cx, &mut self.upload, upstream, &[]) {
                Poll::Ready(Err(UploadError::Client(ClientError::HalfClosed))) => {
                    self.upload.truncate(cx, upstream)
                }
                Poll::Ready(Err(UploadError::Client(ClientError::TooLarge))) => {
                    return Poll::Ready(Err(Reason::TooLarge));
                }
                Poll::Ready(Err(UploadError::Client(_))) => return Poll::Ready(Err(Reason::ClientLeft)),
                Poll::Ready(Err(UploadError::UpstreamClosed | UploadError::NothingSent)) => {
                    self.upload.upstream_closed = true;
                }
                Poll::Ready(Ok(())) | Poll::Pending => {}
            }
        }
        if self.poll_client_gone(cx).is_ready() {
            self.watch_abandoned_body(download);
            return Poll::Ready(Err(Reason::ClientLeft));
        }
        self.poll_response_timeout(cx, download).map(Err)
    }

    /// The timeouts of phase 6. Ready when neither body has moved for too long, or at the request's deadline.
    fn poll_response_timeout(&self, cx: &mut Context<'_>, download: &Download) -> Poll<Reason> {
        let limits = self.context.limits();
        // Event streams and gRPC streams may be idle for a long time. A gRPC client sets its own deadline if it needs one.
        let is_stream = self.is_stream();
        let timeout =
            if is_stream && download.awaiting_upstream { limits.tunnel_idle } else { limits.body_idle };
        let moved_at = download.last_progress.max(self.upload.last_progress);
        let idle_at = moved_at + timeout;
        // The sockets' buffers hide a slow client's progress for minutes, so a body that waits for it counts as moving.
        let awaits_client = !is_stream && !download.awaiting_upstream;
        self.note_moving_body(if awaits_client { idle_at.max(clock::now()) } else { moved_at }, true);
        let at = self.context.clamp_to_deadline(idle_at);
        ready!(self.downstream.timer().poll(cx, at));
        if awaits_client {
            ready!(self.poll_paused_download(cx, moved_at));
        }
        if self.awaits_endpoint(download) && !is_stream {
            if at == idle_at {
                self.context.metrics.report_failure(Failure::Timeout);
                return Poll::Ready(Reason::UpstreamSilent);
            }
            self.context.metrics.count_failure(false);
        }
        Poll::Ready(Reason::Idle)
    }

    /// Replaces an unusable final response from `endpoint` with a 502.
    fn bad_gateway(&mut self, endpoint: &Endpoint, detail: &str) -> impl Future<Output = Outcome> {
        self.context.metrics.report_failure(Failure::Aborted);
        let body = format!("Bad gateway: backend {} {detail}", endpoint.id);
        self.reply(LocalReply::plain(StatusCode::BAD_GATEWAY, body))
    }

    /// Returns the reply to a client that failed to send its body, or `None` if the client has closed the connection.
    #[cold]
    fn client_error_reply(&mut self, error: ClientError) -> Option<LocalReply> {
        match error {
            ClientError::Closed | ClientError::HalfClosed => None,
            ClientError::Timeout => {
                self.context.set_reason(Reason::ClientSilent);
                Some(LocalReply::plain(StatusCode::REQUEST_TIMEOUT, "Timed out waiting for the request body"))
            }
            ClientError::TooLarge => {
                self.context.reject(Reason::TooLarge);
                Some(LocalReply::too_large(self.context.route().body_bytes_max))
            }
            ClientError::BufferFailed => Some(self.buffer_failed()),
            ClientError::Malformed(why) => {
                self.context.reject(Reason::Malformed);
                Some(LocalReply::plain(StatusCode::BAD_REQUEST, format!("Bad request: {why}")))
            }
        }
    }

    fn client_closed(&mut self) -> Outcome {
        self.context.set_reason(Reason::ClientLeft);
        Outcome::ClientGone
    }

    /// Ends the request with a local reply. The future is boxed to keep the task of a forwarded request small.
    fn reply(&mut self, mut reply: LocalReply) -> impl Future<Output = Outcome> {
        Box::pin(async move {
            pages::apply(&mut self.context, self.downstream.request(), &mut reply);
            let LocalReply { status, content_type, body, kind, headers: reply_headers } = reply;
            let body =
                if kind == ReplyKind::Scrape { self.context.worker.exposition.text().await } else { body };
            self.context.response_started(status);
            self.context.call.end(grpc::Code::of_local_reply(status));
            self.context.set_body_bytes(self.upload.body_bytes, body.len() as u64);
            let request = self.downstream.request();
            let id = status.is_server_error().then(|| self.context.request_id(request).to_owned());
            let mut headers = debug_headers::render(&self.context, request);
            headers.extend_from_slice(&reply_headers);
            if let Some(identity) = &self.context.identity {
                headers.extend_from_slice(identity.cookies());
            }
            let parts = LocalReplyParts {
                status,
                content_type: &content_type,
                body,
                id: id.as_deref(),
                headers: &headers,
            };
            // Few HTTP/1 clients give up a connection after a 421, so it is closed as if a body were unread.
            let request_complete =
                self.is_request_complete() && (D::IS_HTTP2 || status != StatusCode::MISDIRECTED_REQUEST);
            self.downstream.send_local_reply(&parts, request_complete).await
        })
    }

    /// Returns whether the whole request has been read from the client.
    pub fn is_request_complete(&self) -> bool {
        self.upload.is_received() || !self.downstream.request().has_body()
    }

    fn body_for_retry(&self) -> RequestBody {
        self.upload.replay.availability(self.downstream.request())
    }
}
