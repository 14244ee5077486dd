//! The unusual ends of a request: resets, aborted responses, and uploads that outlast their response.
//!
//! Clients decide from the way a stream ends whether to retry, so it must end as it would on a direct connection.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use balancer_http1::Framing;
use http::StatusCode;

use super::Exchange;
use crate::grpc::{self, Code};
use crate::http::downstream::{Abort, Downstream, Outcome};
use crate::http::failure::{self, AttemptError};
use crate::http::headers;
use crate::http::relay::{ClientError, UploadError};
use crate::pool::Endpoint;
use crate::telemetry::access::reason::Reason;
use crate::upstream::connection::UpstreamConnection;
use crate::upstream::error::HeadError;
use crate::upstream::retry::{Fault, RequestBody};

/// A client that gives up sooner than this, and has stated no deadline, has not timed out.
const CLIENT_TIMEOUT_MIN: Duration = Duration::from_secs(1);

impl<D: Downstream> Exchange<'_, D> {
    /// Whether the response may be a stream, whose head can come as late as its first message.
    pub(super) fn expects_stream(&self) -> bool {
        let fields = &self.downstream.request().fields;
        self.downstream.is_grpc() || grpc::is_web_call(fields) || headers::accepts_only_events(fields)
    }

    /// Counts the attempt as failed if the client, which has left, waited for the response head until its own timeout.
    pub fn count_client_timeout(&self) {
        let metrics = &self.context.metrics;
        let timeout = match grpc::timeout(&self.downstream.request().fields) {
            // The client's timer started before the attempt.
            Some(timeout) => {
                let timeout = timeout / 4 * 3;
                // Some servers send the head of a call before they work on it.
                if metrics.elapsed().1.is_some_and(|waited| waited >= timeout) {
                    metrics.hold_against_endpoint();
                }
                timeout
            }
            None if self.expects_stream() => return,
            // Long polls end like this too, but their endpoint is always slow.
            None => metrics
                .endpoint()
                .and_then(Endpoint::unusual_wait)
                .unwrap_or_default()
                .max(CLIENT_TIMEOUT_MIN),
        };
        if metrics.waited_for_head().is_some_and(|waited| waited >= timeout) {
            metrics.count_failure(true);
        }
    }

    /// Classifies an attempt that ended without a response head.
    #[cold]
    pub(super) fn head_failed(&self, error: HeadError, upstream: &UpstreamConnection) -> AttemptError {
        if self.is_cancelled_call(upstream) {
            self.context.metrics.attempt_abandoned();
            self.count_client_timeout();
            return AttemptError::Reset(Fault::Broke, h2::Reason::CANCEL);
        }
        let fault = upstream.fault();
        let failed = failure::no_response(&self.context, self.downstream.request(), error, fault);
        match (fault, upstream.reset_code()) {
            // The balancer no longer has the body, but the client can safely send it again.
            (Fault::Declined, _) if D::IS_HTTP2 && self.body_for_retry() == RequestBody::Consumed => {
                AttemptError::Reset(fault, h2::Reason::REFUSED_STREAM)
            }
            // A local reply would be UNAVAILABLE, which invites the client to repeat a call that may have run.
            (Fault::Broke, Some(code)) if self.downstream.is_grpc() => AttemptError::Reset(fault, code),
            _ => failed,
        }
    }

    /// Whether the endpoint has cancelled a gRPC call. Healthy servers do that when the client's deadline passes.
    pub(super) fn is_cancelled_call(&self, upstream: &UpstreamConnection) -> bool {
        upstream.reset_code() == Some(h2::Reason::CANCEL) && self.downstream.is_grpc()
    }

    /// Resets the client's stream in place of a response.
    #[cold]
    pub(super) fn pass_on_reset(&mut self, endpoint: &Endpoint, fault: Fault, code: h2::Reason) -> Outcome {
        self.context.attempt_failed(endpoint, &format!("reset the stream with {code:?}"));
        self.context.set_reason(fault.reason());
        self.context.response_started(StatusCode::BAD_GATEWAY);
        self.context.call.end(Code::of_reset(code));
        self.downstream.abort(Abort::Reset(code));
        Outcome::Truncated
    }

    /// Ends a response that cannot be completed for `reason`.
    #[cold]
    pub(super) fn abort_response(&mut self, reason: Reason, upstream: &UpstreamConnection) -> Outcome {
        self.context.set_reason(reason);
        // A reset would mean INTERNAL to a gRPC client, which reconnects only on UNAVAILABLE.
        let takes_status = self.downstream.is_grpc()
            && grpc::is_call(&self.response.fields)
            && !matches!(self.response.framing, Some(Framing::Length(_)));
        let trailers = |lines, status| (Some(Abort::Trailers(lines)), status);
        let (abort, status) = match (reason, upstream.reset_code()) {
            (Reason::ClientLeft, _) => return Outcome::Truncated,
            (Reason::UpstreamBroke, Some(code)) => (Some(Abort::Reset(code)), Code::of_reset(code)),
            _ if !takes_status => (None, Code::INTERNAL),
            (Reason::UpstreamBroke, None) => trailers(grpc::BROKEN_TRAILERS, Code::UNAVAILABLE),
            (Reason::Drained, _) => trailers(grpc::DRAINING_TRAILERS, Code::UNAVAILABLE),
            (Reason::Idle, _) => trailers(grpc::TIMEOUT_TRAILERS, Code::DEADLINE_EXCEEDED),
            _ => (None, Code::INTERNAL),
        };
        self.context.call.end(status);
        if let Some(abort) = abort {
            self.downstream.abort(abort);
        }
        Outcome::Truncated
    }

    /// Whether the endpoint may still be reading the request after its complete response. The client has been told of a
    /// success, so it would not notice that the rest was lost. A gRPC call ends with its response.
    pub(super) fn upload_outlasts_response(&self, upstream: &UpstreamConnection) -> bool {
        let request = self.downstream.request();
        self.upload.is_active(upstream)
            && self.response.status.is_success()
            && request.is_http11
            && !self.upload.needs_continue(request)
            && !self.downstream.is_grpc()
    }

    /// Sends the rest of the request after the response. Ready when it has ended, either side has closed, or it is idle.
    pub(super) fn poll_rest_of_upload(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &mut UpstreamConnection,
    ) -> Poll<()> {
        let sent = self.downstream.poll_upload(cx, &mut self.upload, upstream, &[]);
        match sent {
            Poll::Ready(Ok(())) if self.upload.poll_flush(cx, upstream).is_ready() => return Poll::Ready(()),
            Poll::Ready(Err(UploadError::Client(error))) => {
                let is_too_large = error == ClientError::TooLarge;
                self.context.set_reason(if is_too_large { Reason::TooLarge } else { Reason::ClientLeft });
                return Poll::Ready(());
            }
            Poll::Ready(Err(_)) => return Poll::Ready(()),
            Poll::Ready(Ok(())) | Poll::Pending => {}
        }
        if upstream.poll_stopped_reading(cx).is_pending() {
            ready!(self.poll_upload_idle(cx, self.context.limits().body_idle));
            self.context.set_reason(Reason::Idle);
        }
        Poll::Ready(())
    }
}
