//! Gives more time to a body that is still moving in a drain, and to a download that its client has paused.

use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use balancer_http1::Framing;
use http::Method;

use super::Exchange;
use crate::http::downstream::Downstream;
use crate::http::headers;
use crate::{clock, grpc};

/// How often a paused download looks whether other clients need its place.
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<D: Downstream> Exchange<'_, D> {
    /// Tells a draining endpoint that the body counts as moving at `moved_at`. The response to a GET may never end, unless
    /// it is a file, and neither may a gRPC call.
    pub(super) fn note_moving_body(&self, moved_at: Instant, has_response: bool) {
        let Some(endpoint) = self.context.metrics.shared_endpoint() else { return };
        if self.context.worker.endpoints.draining_since(endpoint).is_none() {
            return;
        }
        let request = self.downstream.request();
        let has_length = matches!(self.response.framing, Some(Framing::Length(_)));
        let is_file = has_response && (has_length || headers::is_attachment(&self.response.fields));
        let is_call = self.downstream.is_grpc() || grpc::is_web_call(&request.fields);
        if (is_file || request.method != Method::GET) && !is_call {
            endpoint.note_moving_body(moved_at);
        }
    }

    /// Ready when a client that has read nothing since `moved_at` may wait no longer. It may not keep another client from a
    /// connection, or from an instance that has a request limit.
    #[cold]
    pub(super) fn poll_paused_download(&self, cx: &mut Context<'_>, moved_at: Instant) -> Poll<()> {
        let context = &self.context;
        let limit = context.route().load_balancing.requests_max;
        let is_limited =
            context.metrics.shared_endpoint().is_none_or(|endpoint| endpoint.limit(limit) < u32::MAX);
        if is_limited || context.worker.is_short_of_connections() {
            return Poll::Ready(());
        }
        let end = context.clamp_to_deadline(moved_at + context.limits().download_pause);
        self.downstream.timer().poll(cx, end.min(clock::now() + PAUSE_CHECK_INTERVAL))
    }
}
