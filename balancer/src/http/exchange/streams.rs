//! Applies the drain of an endpoint to a response body of unknown length.

use std::task::Context;

use failpoints::Bug;
use http::Method;

use super::Exchange;
use crate::grpc;
use crate::http::downstream::Downstream;
use crate::http::headers;
use crate::http::relay::Download;
use crate::http::stream_drain::{BodyCloser, Phase, StreamDrain, StreamKind};
use crate::telemetry::access::reason::Reason;
use crate::upstream::connection::UpstreamConnection;

impl<D: Downstream> Exchange<'_, D> {
    /// Whether the response is an event stream or belongs to a gRPC, gRPC-Web or Connect call.
    pub(super) fn is_stream(&self) -> bool {
        self.stream_kind().is_some()
    }

    fn stream_kind(&self) -> Option<StreamKind> {
        let fields = &self.response.fields;
        if self.downstream.is_grpc() || grpc::is_web_call(fields) {
            Some(StreamKind::Call)
        } else if !headers::is_event_stream(fields) {
            None
        } else if self.downstream.request().method == Method::GET || failpoints::is(Bug::PostStreamEnded) {
            Some(StreamKind::Reconnecting)
        } else {
            Some(StreamKind::Answer)
        }
    }

    /// Prepares the end of the response, if it is a stream that has not ended already.
    pub(super) fn start_stream(&mut self, download: &mut Download, is_buffered: bool) {
        let Some(kind) = self.stream_kind() else { return };
        kind.count_visit(&mut self.context);
        let context = &self.context;
        if kind == StreamKind::Reconnecting && context.metrics.is_adaptive() && !context.opens_stream {
            context.worker.stream_paths.insert(context.route_index, self.downstream.request());
        }
        if !is_buffered {
            let drain = StreamDrain::new(context, kind);
            download.closer = Some(Box::new(BodyCloser::new(drain, self.downstream.is_grpc())));
        }
    }

    /// Tells `download` how it may end. Fails if it must be aborted now.
    pub(super) fn apply_drain(
        &mut self,
        cx: &mut Context<'_>,
        upstream: &UpstreamConnection,
        download: &mut Download,
    ) -> Result<(), Reason> {
        if download.decoder.ends_with_connection()
            && !upstream.is_http2()
            && let Some(endpoint) = self.context.metrics.endpoint()
        {
            // The close can follow the deregistration sooner than the worker's periodic check does.
            self.context.worker.check_endpoints();
            download.fails_on_close = self.context.worker.endpoints.has_given_up_drain(endpoint.key);
        }
        let Some(closer) = &mut download.closer else { return Ok(()) };
        closer.drain.moved_at = download.last_progress;
        match closer.drain.phase(cx, &self.context) {
            Phase::Open => {}
            Phase::Closing if closer.can_close() => closer.is_closing = true,
            Phase::Closing | Phase::Overdue => {
                closer.drain.record_end(&mut self.context);
                return Err(Reason::Drained);
            }
        }
        Ok(())
    }
}
