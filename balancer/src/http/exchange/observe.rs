//! Observes a response for the judge of a deploy. Requests to other services never get here.

use std::sync::Arc;
use std::task::Context;

use http::StatusCode;

use super::Exchange;
use crate::attempts::Observed;
use crate::grpc::CallEnd;
use crate::http::comparison;
use crate::http::deploy::classify;
use crate::http::downstream::Downstream;
use crate::http::relay::Download;
use crate::http::select::Selection;
use crate::pool::Endpoint;

/// A download counts as a success from this size on, because it may outlast the deploy.
const SUCCESS_BYTES: u64 = 64 << 10;

/// The headers in which a client names its session.
const SESSION_HEADERS: [&str; 2] = ["cookie", "authorization"];

impl<D: Downstream> Exchange<'_, D> {
    /// Looks at the head that `endpoint` has sent. Returns the next step if the client must not get this response.
    #[cold]
    pub(super) fn review_response(&mut self, endpoint: &Arc<Endpoint>) -> Option<Selection> {
        let (state, status) = (self.context.deploy.as_ref()?, self.response.status);
        let is_safe = state.traits.is_safe;
        if state.missing_at.is_some() {
            return self.review_other_version();
        }
        if status == StatusCode::NOT_FOUND
            && state.asset.is_some()
            && state.repeats_at.is_none()
            && let Some(selection) = self.ask_other_version(endpoint)
        {
            return Some(selection);
        }
        let Some(observed) = classify(self.response) else { return self.repeat_after_response(endpoint) };
        let (request, metrics) = (self.downstream.request(), &self.context.metrics);
        // The deploy moves sessions, and a program refuses one that it does not know. It rarely does so with 404.
        let may_lack_session = observed != Observed::Succeeded
            && status != StatusCode::NOT_FOUND
            && self.context.affinity.may_have_moved_to(endpoint)
            && SESSION_HEADERS.iter().any(|name| request.fields.get_all(name.as_bytes()).next().is_some());
        if may_lack_session {
            metrics.ignore_response();
        } else if status == StatusCode::SWITCHING_PROTOCOLS {
            metrics.observe(Observed::Succeeded);
        } else if request.upgrade().is_some_and(|protocol| protocol.eq_ignore_ascii_case(b"websocket")) {
            metrics.observe(Observed::Refused);
        } else if observed != Observed::Succeeded {
            metrics.observe(observed);
        }
        if is_safe && metrics.is_judged() {
            // A lost session does not explain the refusal if the old version serves the request without one.
            let omitted: &[&str] = if may_lack_session { &SESSION_HEADERS } else { &[] };
            let client = self.downstream.client();
            comparison::sample(&self.context, request, &client, endpoint, self.response, omitted);
        }
        None
    }

    /// A good head is a success only once its body, or the first message of a stream, has followed.
    #[cold]
    pub(super) fn observe_body(&mut self, cx: &mut Context<'_>, download: &Download, has_ended: bool) {
        let needed = if self.is_stream() { 1 } else { SUCCESS_BYTES };
        if download.call_end == CallEnd::ClientError {
            self.context.metrics.observe(Observed::Refused);
        } else if has_ended || download.complete || download.body_bytes >= needed {
            self.context.metrics.observe(Observed::Succeeded);
        } else if download.awaiting_upstream {
            self.context.observe_silence(cx, download.last_progress);
        }
    }
}
