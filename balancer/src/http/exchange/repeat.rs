//! Repeats a safe request on the old version of a deploy after the new version has failed it.
//!
//! The client must not pay for the test, so this ignores the route's retry rules. A request is repeated once, on the
//! version that would have had it without the deploy.

use std::task::{Context, Poll, ready};
use std::time::Instant;

use super::Exchange;
use super::other_version::not_found;
use crate::attempts::Observed;
use crate::http::deploy::OVERDUE_MIN;
use crate::http::downstream::Downstream;
use crate::http::failure::AttemptError;
use crate::http::repetition::{self, Cause};
use crate::http::select::Selection;
use crate::http::{deploy, pick};
use crate::picker::PickError;
use crate::pool::Endpoint;
use crate::upstream::retry::Fault;

impl<D: Downstream> Exchange<'_, D> {
    /// Whether the request would be repeated if its current attempt failed.
    pub(super) fn may_repeat(&self) -> bool {
        let Some(state) = &self.context.deploy else { return false };
        let Some(endpoint) = self.context.metrics.endpoint() else { return false };
        state.may_repeat(&self.context.worker.table.latest().table, endpoint)
            && repetition::is_allowed(&self.context, endpoint, Cause::NewVersion)
    }

    /// Starts the repetition if the response whose head has arrived is an error of the new version.
    pub(super) fn repeat_after_response(&mut self, endpoint: &Endpoint) -> Option<Selection> {
        if !self.response.status.is_server_error() || !self.may_repeat() {
            return None;
        }
        self.repeat(endpoint, &format!("responded with {}", self.response.status.as_u16()))
    }

    /// Starts the repetition if `endpoint`, which did not respond, has the new version.
    #[cold]
    pub(super) fn repeat_after_fault(
        &mut self,
        endpoint: &Endpoint,
        fault: Fault,
        detail: &str,
    ) -> Option<Selection> {
        if self.context.asks_other_version() {
            self.context.attempt_failed(endpoint, detail);
            return Some(not_found());
        }
        if fault == Fault::InvalidForHttp2 || !self.may_repeat() {
            return None;
        }
        // Healthy servers close idle connections too. Only a new connection shows whether this one is at fault.
        if fault.may_be_harmless()
            && !std::mem::replace(&mut self.context.deploy.as_mut()?.has_reconnected, true)
        {
            let in_flight = self.context.metrics.end_attempt()?;
            return Some(self.selector.repeat(
                &mut self.context,
                endpoint,
                Cause::Fault(fault),
                detail,
                Ok(in_flight),
            ));
        }
        self.context.metrics.count_failure(fault == Fault::Timeout);
        self.repeat(endpoint, detail)
    }

    /// Returns `None` if the old version has no endpoint left.
    #[cold]
    fn repeat(&mut self, endpoint: &Endpoint, detail: &str) -> Option<Selection> {
        self.context.deploy.as_mut()?.repeats_at = Some(endpoint.service.clone());
        let picked = pick::endpoint(&mut self.context, self.selector.tried());
        if matches!(picked, Err(PickError::NoEndpoint)) {
            self.context.deploy.as_mut()?.repeats_at = None;
            return None;
        }
        // The new version may have used up the route's total timeout.
        self.context.deadline = self.context.limits().total.map(|total| Instant::now() + total);
        self.context.metrics.start_repetition();
        Some(self.selector.repeat(&mut self.context, endpoint, Cause::NewVersion, detail, picked))
    }

    /// Counts an attempt at either version as failed once it has waited far longer than the old version usually takes.
    /// Ready if the request should then be repeated. Otherwise it keeps waiting.
    pub(super) fn poll_overdue(&mut self, cx: &mut Context<'_>, endpoint: &Endpoint) -> Poll<AttemptError> {
        if self.context.deploy.is_none() {
            return Poll::Pending;
        }
        if self.expects_stream() {
            self.context.observe_silence(cx, self.upload.last_progress);
            return Poll::Pending;
        }
        if !self.upload.complete {
            return Poll::Pending;
        }
        let (worker, Some(state)) = (&self.context.worker, &mut self.context.deploy) else {
            return Poll::Pending;
        };
        let (timer, since) =
            (state.timer.get_or_insert_with(|| worker.deadlines.add()), self.upload.last_progress);
        ready!(timer.poll(cx, since + OVERDUE_MIN));
        let latest = worker.table.latest();
        let old = deploy::running(&latest.table, &endpoint.service)
            .and_then(|(deploy, split)| split.pool(&deploy.old));
        let waits =
            old.into_iter().flat_map(|old| old.entries()).filter_map(|entry| entry.endpoint.unusual_wait());
        let limit = waits.max().map(|wait| wait.max(OVERDUE_MIN));
        if limit != Some(OVERDUE_MIN) {
            self.context.metrics.observe(Observed::Silent);
        }
        let Some(limit) = limit else { return Poll::Pending };
        ready!(timer.poll(cx, since + limit));
        self.context.metrics.count_failure(true);
        match self.may_repeat() || self.context.asks_other_version() {
            true => Poll::Ready(AttemptError::Upstream(
                Fault::Timeout,
                format!("did not respond within {} s", limit.as_secs()),
            )),
            false => Poll::Pending,
        }
    }
}
