//! Repeats a safe request on the old version of a deploy after the new version has failed it.
//!
//! The client must not pay for the test, so this ignores the route's retry rules. A request is repeated once, on the
//! version that would have had it without the deploy.

use std::time::Instant;

use super::Exchange;
use super::other_version::not_found;
use crate::http::downstream::Downstream;
use crate::http::pick;
use crate::http::repetition::{self, Cause};
use crate::http::select::Selection;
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
        // A healthy server closes connections too. That should neither move a session, nor count if nothing was sent.
        let is_ordinary = !fault.may_be_delivered() || self.selector.retry.is_sticky();
        if fault.may_be_harmless() && is_ordinary && self.selector.retry.allows(fault, self.body_for_retry())
        {
            return None;
        }
        self.context.metrics.count_failure(fault.is_timeout());
        self.repeat(endpoint, detail)
    }

    /// Returns `None` if the old version has no endpoint left.
    #[cold]
    fn repeat(&mut self, endpoint: &Endpoint, detail: &str) -> Option<Selection> {
        self.context.deploy.as_mut()?.repeats_at = Some(endpoint.service.clone());
        let picked = pick::for_retry(&mut self.context, endpoint, self.selector.tried());
        if matches!(picked, Err(PickError::NoEndpoint)) {
            self.context.deploy.as_mut()?.repeats_at = None;
            return None;
        }
        // The new version may have used up the route's total timeout.
        self.context.deadline = self.context.limits().total.map(|total| Instant::now() + total);
        self.context.metrics.start_repetition();
        Some(self.selector.repeat(&mut self.context, endpoint, Cause::NewVersion, detail, picked))
    }
}
