//! Decides whether a request may have another attempt, whichever rule asks for one.
//!
//! | [`Cause`] | Rule | Tokens that must remain | Can be suspended |
//! |---|---|---|---|
//! | `Fault` | [`RetryState`](crate::upstream::retry::RetryState) | 0 | After a broken connection, under `adaptive` |
//! | `NewVersion` | `exchange::repeat` | 25 | No |
//! | `MissingAsset` | `exchange::other_version` | 50 | No |
//! | `ServerError`, `Hung` | `exchange::elsewhere` | 50 | Yes |
//!
//! All of them draw on the route's [`RetryBudget`](crate::upstream::retry::RetryBudget). The reserves keep a URL that always
//! fails from using up the tokens that a crash or a broken release needs. An attempt at the other version of a deploy costs its
//! token only if it fails too: otherwise that version has only done the work that it would have had without the deploy.

use std::time::Instant;

use super::context::RequestContext;
pub use super::repetition_state::Cause;
use super::repetition_state::Repetition;
use crate::pool::Endpoint;
use crate::telemetry::access::reason::Reason;

/// Whether the request may have another attempt after one at `endpoint`.
pub fn is_allowed(context: &RequestContext, endpoint: &Endpoint, cause: Cause) -> bool {
    let (worker, now) = (&context.worker, Instant::now());
    if let Some(streak) = cause.streak(context.metrics.is_adaptive()) {
        let is_second = context.repetition.as_ref().is_some_and(|first| !first.cause.is_of_deploy());
        if is_second || worker.suspensions.is_suspended(&endpoint.service, streak, now) {
            return false;
        }
    }
    worker.retry_budget(context.route()).can_withdraw(cause.reserve(), now)
}

/// Like [`is_allowed`], and counts a refusal. Call it once for an attempt that has failed.
pub fn ask(context: &RequestContext, endpoint: &Endpoint, cause: Cause) -> bool {
    let is_allowed = is_allowed(context, endpoint, cause);
    if !is_allowed {
        context.worker.metrics.retries_unaffordable.inc();
    }
    is_allowed
}

/// Records that the request gets another attempt after one at `endpoint`.
pub fn begin(context: &mut RequestContext, endpoint: &Endpoint, cause: Cause) {
    let (worker, now, streak) =
        (&context.worker, Instant::now(), cause.streak(context.metrics.is_adaptive()));
    let count = |reason: Reason| worker.metrics.retries.with_label_values(&[reason.name()]).inc();
    match cause {
        Cause::Fault(fault) => count(fault.reason()),
        Cause::ServerError => count(Reason::ServerError),
        Cause::Hung => count(Reason::Hung),
        Cause::NewVersion => worker.metrics.repeats.inc(),
        Cause::MissingAsset => {}
    }
    if !cause.is_of_deploy() {
        worker.retry_budget(context.route()).withdraw(now);
    }
    if let Some(streak) = streak {
        worker.suspensions.begin(&endpoint.service, streak, now);
    }
    if streak.is_some() || cause.is_of_deploy() {
        context.repetition = Some(Box::new(Repetition { cause, service: Some(endpoint.service.clone()) }));
    }
}

/// Records the outcome of the request's repetition, if it awaits one. `status` is `None` without a response.
pub fn end(context: &mut RequestContext, status: Option<u16>) {
    let Some(repetition) = &mut context.repetition else { return };
    let (cause, Some(service)) = (repetition.cause, repetition.service.take()) else { return };
    let lowest_failure = if cause == Cause::MissingAsset { 400 } else { 500 };
    let (has_failed, now) = (status.is_none_or(|status| status >= lowest_failure), Instant::now());
    match cause.streak(context.metrics.is_adaptive()) {
        Some(streak) => context.worker.suspensions.end(service, streak, has_failed, now),
        None if has_failed => context.worker.retry_budget(context.route()).withdraw(now),
        None => {}
    }
}
