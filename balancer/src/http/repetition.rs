//! Decides whether a request may have another attempt, whichever rule asks for one.
//!
//! A request that an endpoint may have received is sent once more at most, unless its route sets `retry.attempts`. The
//! request itself may be what has crashed or blocked that endpoint.
//!
//! | [`Cause`] | Rule | Tokens that must remain | Can be suspended |
//! |---|---|---|---|
//! | `Fault` | [`RetryState`](crate::upstream::retry::RetryState) | 0 | No |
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
use crate::route::Retry;
use crate::telemetry::access::reason::Reason;

/// Whether the request may have another attempt after one at `endpoint`.
pub fn is_allowed(context: &RequestContext, endpoint: &Endpoint, cause: Cause) -> bool {
    has_delivery_left(context, cause) && is_affordable(context, endpoint, cause)
}

/// Like [`is_allowed`], and counts a refusal by the budget or a suspension. Call it once for an attempt that has failed.
pub fn ask(context: &RequestContext, endpoint: &Endpoint, cause: Cause) -> bool {
    if !has_delivery_left(context, cause) {
        return false;
    }
    let is_affordable = is_affordable(context, endpoint, cause);
    if !is_affordable {
        context.worker.metrics.retries_unaffordable.inc();
    }
    is_affordable
}

fn has_delivery_left(context: &RequestContext, cause: Cause) -> bool {
    // A route without retries must not make its clients pay for the test of a release.
    context.deliveries < context.route().retry.deliveries
        || cause.is_of_deploy() && context.deliveries < Retry::DELIVERIES_DEFAULT
}

fn is_affordable(context: &RequestContext, endpoint: &Endpoint, cause: Cause) -> bool {
    let worker = &context.worker;
    let now = Instant::now();
    let is_suspended = |streak| worker.suspensions.is_suspended(&endpoint.service, streak, now);
    !cause.streak().is_some_and(is_suspended)
        && worker.retry_budget(context.route()).can_withdraw(cause.reserve(), now)
}

/// Records that the request gets another attempt after one at `endpoint`.
pub fn begin(context: &mut RequestContext, endpoint: &Endpoint, cause: Cause) {
    let worker = &context.worker;
    let now = Instant::now();
    let streak = cause.streak();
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
    match cause.streak() {
        Some(streak) => context.worker.suspensions.end(service, streak, has_failed, now),
        None if has_failed => context.worker.retry_budget(context.route()).withdraw(now),
        None => {}
    }
}
