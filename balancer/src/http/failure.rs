//! Classifies failed attempts, and reports those that count against the endpoint's health.

use std::time::{Duration, Instant};

use balancer_http1::{Request, Response};
use http::StatusCode;

use super::context::RequestContext;
use super::relay::ClientError;
use crate::clock;
use crate::pool::InFlight;
use crate::report::Failure;
use crate::upstream::connection::UpstreamConnection;
use crate::upstream::error::{ConnectError, HeadError};
use crate::upstream::retry::{Fault, RequestBody, RetryState};

/// Why an attempt ended without a final response head.
pub enum AttemptError {
    /// The failure is on the upstream side. The text continues a sentence that starts with "backend ID".
    Upstream(Fault, String),
    /// The failure is on the upstream side, and the client's HTTP/2 stream is reset with this code.
    Reset(Fault, h2::Reason),
    /// The client closed the connection or failed to send its body. This never counts against the endpoint.
    Client(ClientError),
    /// The request is a gRPC call, and its endpoint has been draining for as long as the call may last.
    Drained,
    /// The endpoint hangs, and the request is repeated in this slot of another one.
    Hung(InFlight),
}

/// Connecting to the endpoint failed.
pub fn connect_failed(context: &RequestContext, mut error: ConnectError) -> AttemptError {
    let metrics = &context.metrics;
    context.worker.metrics.connect_failures.inc();
    match &mut error {
        ConnectError::Refused => metrics.report_failure(Failure::Refused),
        ConnectError::Timeout(timeout) => {
            if had_enough_time(context, metrics.elapsed().1.unwrap_or_default()) {
                metrics.report_failure(Failure::Unreachable);
            }
            *timeout = expired_total_timeout(context).unwrap_or(*timeout);
        }
        ConnectError::Other(_) => metrics.report_failure(Failure::Unreachable),
        // This triggers a health check, which gives the endpoint a more precise reason than "cannot connect".
        ConnectError::Tls | ConnectError::Forbidden => metrics.report_failure(Failure::Aborted),
        // A lack of local resources is not the endpoint's fault.
        ConnectError::Local(_) => {}
    }
    AttemptError::Upstream(Fault::Connect, error.to_string())
}

/// The first write to `upstream` failed, so the endpoint received nothing.
pub fn nothing_sent(
    context: &RequestContext,
    request: &Request,
    upstream: &UpstreamConnection,
) -> AttemptError {
    let fault =
        upstream.stream_fault().unwrap_or(if upstream.reused { Fault::Unsent } else { Fault::Connect });
    no_response(context, request, HeadError::Closed, fault)
}

/// The connection or stream ended without a valid response head.
pub fn no_response(
    context: &RequestContext,
    request: &Request,
    error: HeadError,
    fault: Fault,
) -> AttemptError {
    let detail = match fault {
        Fault::InvalidForHttp2 => "uses HTTP/2, to which this request cannot be converted".to_owned(),
        // An endpoint that refuses a stream is alive, so this is not a health failure.
        Fault::Declined => "refused the stream".to_owned(),
        _ => {
            // A failed upgrade does not indicate that the endpoint is unhealthy.
            if request.upgrade().is_none() {
                let failure = if fault == Fault::Broke { Failure::Aborted } else { Failure::Reset };
                context.metrics.report_failure(failure);
            }
            error.to_string()
        }
    };
    AttemptError::Upstream(fault, detail)
}

/// The endpoint sent a well-formed response that is not allowed at this point.
pub fn invalid_response(context: &RequestContext, detail: String) -> AttemptError {
    context.metrics.report_failure(Failure::Aborted);
    AttemptError::Upstream(Fault::Broke, detail)
}

/// Fails if `response` is a 408 with which the endpoint closed an idle connection (RFC 9110 §15.5.9) just as the connection
/// was reused. If the request cannot be retried, the 408 is passed on as its response.
pub fn check_stale_408(
    response: &Response,
    upstream: &UpstreamConnection,
    retry: &RetryState,
    body: RequestBody,
) -> Result<(), AttemptError> {
    let is_closing_408 = response.status == StatusCode::REQUEST_TIMEOUT && !response.keep_alive;
    if upstream.reused && is_closing_408 && retry.allows(Fault::Stale, body) {
        return Err(AttemptError::Upstream(Fault::Stale, "closed the idle connection with a 408".to_owned()));
    }
    Ok(())
}

/// The endpoint has not responded since `waiting_since`, and `timeout` or the route's total timeout has expired.
pub fn response_timeout(context: &RequestContext, waiting_since: Instant, timeout: Duration) -> AttemptError {
    if had_enough_time(context, clock::now().duration_since(waiting_since)) {
        context.metrics.report_failure(Failure::Timeout);
    }
    unreported_timeout(context, timeout)
}

/// Like [`response_timeout`], but does not count against the endpoint.
pub fn unreported_timeout(context: &RequestContext, timeout: Duration) -> AttemptError {
    let timeout = humantime::format_duration(expired_total_timeout(context).unwrap_or(timeout));
    AttemptError::Upstream(Fault::Timeout, format!("did not respond within {timeout}"))
}

/// Returns whether a timeout after `waited` counts against the endpoint. It does not if the route's total timeout expired
/// and the endpoint had less than half of it.
fn had_enough_time(context: &RequestContext, waited: Duration) -> bool {
    expired_total_timeout(context).is_none_or(|total| waited >= total / 2)
}

/// Returns the route's total timeout if it has expired.
fn expired_total_timeout(context: &RequestContext) -> Option<Duration> {
    context.limits().total.filter(|_| context.is_past_deadline())
}
