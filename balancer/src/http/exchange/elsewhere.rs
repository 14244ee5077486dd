//! Under the strategy `adaptive`, repeats a safe request at another endpoint after a 5xx or a hang.
//!
//! The first attempt is given up only once the second has its slot. Without one, the client gets the first's response.

use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use super::Exchange;
use crate::adaptive::{Baseline, Observation};
use crate::clock;
use crate::http::downstream::Downstream;
use crate::http::failure::AttemptError;
use crate::http::select::Selection;
use crate::http::{deploy, pick};
use crate::net::deadline::Deadline;
use crate::picker::PickError;
use crate::pool::{Endpoint, HealthStatus, InFlight, clock_micros};
use crate::telemetry::access::reason::Reason;

/// When the attempt that waits for its response head is next examined.
pub(super) struct HangCheck {
    timer: Deadline,
    at: Instant,
}

impl<D: Downstream> Exchange<'_, D> {
    /// Starts the repetition if the response whose head has arrived is a 5xx.
    pub(super) fn repeat_server_error(&mut self, endpoint: &Endpoint) -> Option<Selection> {
        if !self.response.status.is_server_error() || !self.may_go_elsewhere() {
            return None;
        }
        let slot = self.slot_elsewhere(endpoint, Reason::ServerError)?;
        let detail = format!("responded with {}", self.response.status.as_u16());
        Some(self.selector.repeat(&mut self.context, endpoint, &detail, Ok(slot)))
    }

    /// Ready when `endpoint` is found to hang, and the request has a slot elsewhere.
    pub(super) fn poll_hang(&mut self, cx: &mut Context<'_>, endpoint: &Endpoint) -> Poll<AttemptError> {
        while self.context.metrics.is_adaptive() {
            let check = self.hang_check.get_or_insert_with(|| HangCheck {
                timer: self.context.worker.deadlines.add(),
                at: clock::now() + Duration::from_micros(Observation::FIRST_CHECK),
            });
            ready!(check.timer.poll(cx, check.at));
            let now = clock::refresh();
            let Some(interval) = self.context.metrics.keep_waiting(now) else { break };
            check.at = now + interval;
            if self.may_go_elsewhere()
                && self.hangs(endpoint, now)
                && let Some(slot) = self.slot_elsewhere(endpoint, Reason::Hung)
            {
                self.context.metrics.attempt_hung();
                return Poll::Ready(AttemptError::Hung(slot));
            }
        }
        Poll::Pending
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
            && !context.is_repeated
            && self.private_pool.is_none()
            && !context.is_past_deadline()
            && context.deploy.as_ref().is_none_or(|it| it.repeats_at.is_none() && it.missing_at.is_none())
            // A deploy has its own rules for the new version.
            && !self.may_repeat()
    }

    /// Takes a slot at another healthy endpoint, and pays for it from the retry budget.
    #[cold]
    fn slot_elsewhere(&mut self, endpoint: &Endpoint, reason: Reason) -> Option<InFlight> {
        let (context, now) = (&mut self.context, Instant::now());
        if !context.worker.retry_budget(context.route()).has_spare(now) {
            context.worker.metrics.retries_unaffordable.inc();
            return None;
        }
        let tried = [self.selector.tried(), &[endpoint.key]].concat();
        // A version on trial must not get the requests that the old one fails.
        context.deploy.iter_mut().for_each(|state| state.repeats_at = Some(endpoint.service.clone()));
        let slot = match pick::endpoint(context, &tried) {
            Err(PickError::NoEndpoint) => pick::fallback(context, &tried),
            picked => picked.ok(),
        };
        context.deploy.iter_mut().for_each(|state| state.repeats_at = None);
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
        context.worker.retry_budget(context.route()).withdraw(now);
        context.worker.metrics.retries.with_label_values(&[reason.name()]).inc();
        context.is_repeated = true;
        Some(slot)
    }
}
