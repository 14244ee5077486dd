//! Decides when a request stops waiting for its endpoint's response, and moves to another endpoint.
//!
//! A health check, a deploy or the strategy `adaptive` can ask for that. None of them can tell a hung endpoint from one that
//! is busy with a costly request, and moving that request would only block the next endpoint too. So a request that may be
//! running stays until its response timeout. Any request moves only if its repetition can start.

use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use super::Exchange;
use crate::adaptive::Observation;
use crate::attempts::Observed;
use crate::clock;
use crate::http::deploy::{self, OVERDUE_MIN};
use crate::http::downstream::Downstream;
use crate::http::failure::AttemptError;
use crate::http::pick;
use crate::http::repetition::{self, Cause};
use crate::net::deadline::Deadline;
use crate::pool::Endpoint;
use crate::upstream::retry::Fault;

/// The longest time between two checks during a deploy, or at an endpoint that is down.
const CHECK_INTERVAL: Duration = Duration::from_micros(Observation::FIRST_CHECK);

/// When the attempt that waits for its endpoint is next examined.
pub(super) struct HangCheck {
    pub timer: Deadline,
    pub at: Instant,
}

impl<D: Downstream> Exchange<'_, D> {
    /// Ready when the request should leave `endpoint` before its response timeout.
    pub(super) fn poll_leave(&mut self, cx: &mut Context<'_>, endpoint: &Endpoint) -> Poll<AttemptError> {
        let is_urgent =
            self.context.deploy.is_some() || self.context.worker.endpoints.give_up_at(endpoint.key).is_some();
        if !is_urgent && !self.context.metrics.is_adaptive() {
            return Poll::Pending;
        }
        loop {
            let check = self.hang_check.get_or_insert_with(|| HangCheck {
                timer: self.context.worker.deadlines.add(),
                at: clock::now() + CHECK_INTERVAL,
            });
            if is_urgent {
                check.at = check.at.min(clock::now() + CHECK_INTERVAL);
            }
            ready!(check.timer.poll(cx, check.at));
            let now = clock::refresh();
            check.at = now + self.context.metrics.keep_waiting(now).unwrap_or(CHECK_INTERVAL);
            if let Some(error) = self.examine_wait(endpoint, now) {
                return Poll::Ready(error);
            }
        }
    }

    /// Turns a timeout at an endpoint that is down into a fault after which the request is repeated.
    #[cold]
    pub(super) fn review_timeout(&self, endpoint: &Endpoint, error: AttemptError) -> AttemptError {
        match error {
            AttemptError::Upstream(Fault::Timeout, _) => self.leave_if_down(endpoint).unwrap_or(error),
            _ => error,
        }
    }

    #[cold]
    fn examine_wait(&mut self, endpoint: &Endpoint, now: Instant) -> Option<AttemptError> {
        let waited = now.saturating_duration_since(self.upload.last_progress);
        let is_overdue = self.judge_wait(endpoint, waited, now);
        if self.context.metrics.may_be_running() {
            // A stream has no response timeout of its own.
            let has_timed_out = waited >= self.context.limits().response_timeout;
            return if has_timed_out { self.leave_if_down(endpoint) } else { None };
        }
        if is_overdue && (self.may_repeat() || self.context.asks_other_version()) {
            let detail = format!("did not respond within {} s", waited.as_secs());
            return Some(AttemptError::Upstream(Fault::Timeout, detail));
        }
        self.leave_if_down(endpoint).or_else(|| self.leave_if_hung(endpoint, now))
    }

    fn leave_if_down(&self, endpoint: &Endpoint) -> Option<AttemptError> {
        let context = &self.context;
        let may_leave = context.worker.endpoints.give_up_at(endpoint.key)? <= clock::now()
            && !self.upload.truncated
            && !context.is_past_deadline()
            && self.selector.retry.allows(Fault::EndpointDown, self.body_for_retry())
            && repetition::is_allowed(context, endpoint, Cause::Fault(Fault::EndpointDown))
            && pick::has_healthy_endpoint(context, self.selector.tried());
        if !may_leave {
            return None;
        }
        context.metrics.attempt_abandoned();
        Some(AttemptError::Upstream(Fault::EndpointDown, "went down before it responded".to_owned()))
    }

    /// Tells the judge of a deploy about an attempt that has `waited` at either version. Returns whether it is overdue,
    /// which means that it takes far longer than the old version does. That counts as a failure.
    fn judge_wait(&self, endpoint: &Endpoint, waited: Duration, now: Instant) -> bool {
        let metrics = &self.context.metrics;
        if self.context.deploy.is_none() || waited < OVERDUE_MIN {
            return false;
        }
        if self.expects_stream() {
            metrics.observe(Observed::Silent);
            return false;
        }
        if !self.upload.complete {
            return false;
        }
        let latest = self.context.worker.table.latest();
        let old = deploy::running(&latest.table, &endpoint.service)
            .and_then(|(deploy, split)| split.pool(&deploy.old));
        let entries = old.into_iter().flat_map(|old| old.entries());
        let limit = entries.filter_map(|entry| entry.endpoint.overdue_after(now)).max();
        let is_overdue = limit.is_some_and(|limit| waited >= limit);
        if is_overdue {
            metrics.count_failure(true);
        } else {
            metrics.observe(Observed::Silent);
        }
        is_overdue
    }
}
