//! Under the strategy `adaptive`, repeats a safe request at another endpoint after a 5xx or a hang.
//!
//! The first attempt is given up only once the second has its slot. Without one, the client gets the first's response.

use std::time::Instant;

use balancer_http1::Framing;
use bytes::Bytes;

use super::Exchange;
use crate::adaptive::Baseline;
use crate::http::downstream::Downstream;
use crate::http::failure::AttemptError;
use crate::http::headers::{self, DownstreamResponseParts};
use crate::http::local_reply::{LocalReply, ReplyKind};
use crate::http::repetition::{self, Cause};
use crate::http::select::Selection;
use crate::http::{deploy, pick};
use crate::message::FieldSink;
use crate::picker::PickError;
use crate::pool::{Endpoint, HealthStatus, InFlight, clock_micros};
use crate::upstream::connection::UpstreamConnection;

impl<D: Downstream> Exchange<'_, D> {
    /// Starts the repetition if the response whose head has arrived on `upstream` is a 5xx. If it is a repetition's 4xx,
    /// returns the first error instead: that attempt may have used up what the request names, such as a one-time link.
    pub(super) fn review_status(
        &mut self,
        endpoint: &Endpoint,
        upstream: &UpstreamConnection,
    ) -> Option<Selection> {
        if self.response.status.is_client_error() {
            return self.first_error.take().map(|reply| Selection::LocalReply(*reply));
        }
        if !self.response.status.is_server_error()
            || !self.may_go_elsewhere()
            || self.response.fields.get_all(b"retry-after").next().is_some()
            || !repetition::ask(&self.context, endpoint, Cause::ServerError)
        {
            return None;
        }
        let slot = self.slot_elsewhere(endpoint)?;
        // The error of an endpoint that fails everything says nothing about the request.
        if endpoint.vitals.failures_in_a_row(true) < 2 {
            self.first_error = Some(Box::new(self.copy_response(upstream)));
        }
        let detail = format!("responded with {}", self.response.status.as_u16());
        Some(self.selector.repeat(&mut self.context, endpoint, Cause::ServerError, &detail, Ok(slot)))
    }

    /// Copies the response whose head has arrived. Only its status remains unless its whole body came with the head.
    #[cold]
    fn copy_response(&self, upstream: &UpstreamConnection) -> LocalReply {
        let status = self.response.status;
        let body = match self.response.framing {
            Some(Framing::Length(len)) if !upstream.is_http2() => upstream.input.bytes().get(..len as usize),
            _ => None,
        };
        let Some(body) = body else {
            return LocalReply::plain(status, status.canonical_reason().unwrap_or_default());
        };
        let mut reply = LocalReply {
            kind: ReplyKind::Verbatim,
            ..LocalReply::plain(status, Bytes::copy_from_slice(body))
        };
        let parts = DownstreamResponseParts {
            is_http11: true,
            framing: Framing::Empty,
            keep_alive: true,
            edits: &self.context.route().response,
            upgrade: None,
            date: "",
        };
        headers::to_downstream(self.response, &parts, &mut reply.headers);
        if let Some(kind) = reply.headers.values("content-type").next() {
            reply.content_type = String::from_utf8_lossy(kind).into_owned().into();
        }
        let own = ["content-type", "content-length", "date", "x-request-id"];
        reply.headers.remove_if(|name| own.iter().any(|own| name.eq_ignore_ascii_case(own.as_bytes())));
        reply
    }

    /// Gives up the attempt if `endpoint` is found to hang, and the request has a slot elsewhere.
    pub(super) fn leave_if_hung(&mut self, endpoint: &Endpoint, now: Instant) -> Option<AttemptError> {
        if !self.may_go_elsewhere()
            || !self.hangs(endpoint, now)
            || !repetition::is_allowed(&self.context, endpoint, Cause::Hung)
        {
            return None;
        }
        let slot = self.slot_elsewhere(endpoint)?;
        self.context.metrics.attempt_hung();
        Some(AttemptError::Hung(slot))
    }

    #[cold]
    fn hangs(&self, endpoint: &Endpoint, now: Instant) -> bool {
        let latest = self.context.worker.table.latest();
        let waited = now.saturating_duration_since(self.upload.last_progress).as_micros() as u64;
        latest.table.services.get(&endpoint.service).is_some_and(|pool| {
            let group = pool.sample_vitals(fastrand::usize(..));
            Baseline::hangs(&endpoint.vitals, &group, waited, clock_micros(now))
        })
    }

    fn may_go_elsewhere(&self) -> bool {
        let (context, retry) = (&self.context, self.context.route().retry);
        context.metrics.is_adaptive()
            && context.metrics.is_safe()
            && retry.sick
            && context.metrics.attempts() < u32::from(retry.attempts)
            && self.private_pool.is_none()
            && !context.is_past_deadline()
            && !context.asks_other_version()
            // A deploy has its own rules for the new version.
            && !self.may_repeat()
    }

    /// Takes a slot at another healthy endpoint.
    #[cold]
    fn slot_elsewhere(&mut self, endpoint: &Endpoint) -> Option<InFlight> {
        let context = &mut self.context;
        let tried = [self.selector.tried(), &[endpoint.key]].concat();
        let slot = match pick::for_retry(context, endpoint, &tried) {
            Err(PickError::NoEndpoint) => pick::fallback(context, &tried),
            picked => picked.ok(),
        };
        let (slot, latest) = (slot?, context.worker.table.latest());
        let other = slot.endpoint();
        let pool = latest.table.services.get(&other.service)?;
        let is_held_back = other.version() != endpoint.version()
            && deploy::split(&latest.table, &other.service)
                .is_some_and(|it| it.deploy.is_some() || it.leaves_out(other));
        if is_held_back
            || other.is_paused()
            || pool.entries()[pool.index_of(other.id_hash)?].health != HealthStatus::Up
        {
            return None;
        }
        Some(slot)
    }
}
