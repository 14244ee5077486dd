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

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::context::RequestContext;
use crate::pool::Endpoint;
use crate::telemetry::access::reason::Reason;
use crate::upstream::retry::Fault;

#[cfg(test)]
mod tests;

/// This many failed repetitions in a row suspend repeating.
const FAILURES_MAX: u32 = 3;

/// The length of the first suspension. Each failed test doubles it, up to four times this.
const SUSPENSION: Duration = Duration::from_secs(30);

/// How long failed repetitions are remembered.
const MEMORY: Duration = Duration::from_secs(600);

/// Why a request needs another attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The attempt ended without a response.
    Fault(Fault),
    /// The endpoint responded with a 5xx.
    ServerError,
    /// The endpoint answers nothing, while its peers do.
    Hung,
    /// The new version of a deploy has failed the request.
    NewVersion,
    /// One version of a deploy lacks the asset.
    MissingAsset,
}

impl Cause {
    fn reserve(self) -> f64 {
        match self {
            Cause::Fault(_) => 0.0,
            Cause::NewVersion => 25.0,
            Cause::MissingAsset | Cause::ServerError | Cause::Hung => 50.0,
        }
    }

    fn is_of_deploy(self) -> bool {
        matches!(self, Cause::NewVersion | Cause::MissingAsset)
    }

    /// Returns its position in a service's [`Streaks`], if failed repetitions suspend it.
    fn streak(self, context: &RequestContext) -> Option<usize> {
        match self {
            Cause::ServerError => Some(0),
            Cause::Hung => Some(1),
            Cause::Fault(Fault::Broke) if context.metrics.is_adaptive() => Some(2),
            _ => None,
        }
    }
}

/// The repetition of a request that an endpoint has worked on.
pub struct Repetition {
    cause: Cause,
    /// The service at which the request has failed, until the repetition has an outcome.
    service: Option<Arc<str>>,
}

impl Repetition {
    /// Whether the strategy `adaptive` has made it.
    pub fn is_adaptive(&self) -> bool {
        matches!(self.cause, Cause::ServerError | Cause::Hung)
    }
}

/// Whether the request may have another attempt after one at `endpoint`.
pub fn is_allowed(context: &RequestContext, endpoint: &Endpoint, cause: Cause) -> bool {
    let (worker, now) = (&context.worker, Instant::now());
    if let Some(streak) = cause.streak(context) {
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
    let (worker, now, streak) = (&context.worker, Instant::now(), cause.streak(context));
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
    match cause.streak(context) {
        Some(streak) => context.worker.suspensions.end(service, streak, has_failed, now),
        None if has_failed => context.worker.retry_budget(context.route()).withdraw(now),
        None => {}
    }
}

/// The failed repetitions in a row of one service for one cause.
#[derive(Clone, Copy)]
struct Streak {
    failures: u32,
    /// When the last of them ended, or a test began.
    at: Instant,
}

/// One for each cause that can be suspended, so that a URL that always responds with 500 does not suspend the others.
type Streaks = [Option<Streak>; 3];

/// The services whose repetitions fail. All workers share it, and use it only after a failure.
#[derive(Default)]
pub struct Suspensions(Mutex<HashMap<Arc<str>, Streaks>>);

impl Suspensions {
    fn is_suspended(&self, service: &str, streak: usize, now: Instant) -> bool {
        self.lock().get(service).and_then(|streaks| streaks[streak]).is_some_and(|Streak { failures, at }| {
            failures
                .checked_sub(FAILURES_MAX)
                .is_some_and(|tests| now < at + SUSPENSION * (1 << tests.min(2)))
        })
    }

    /// After a suspension, one repetition is the test, and the others wait for its outcome.
    fn begin(&self, service: &str, streak: usize, now: Instant) {
        if let Some(streak) = self.lock().get_mut(service).and_then(|streaks| streaks[streak].as_mut()) {
            streak.at = now;
        }
    }

    fn end(&self, service: Arc<str>, streak: usize, has_failed: bool, now: Instant) {
        let mut services = self.lock();
        let streak = &mut services.entry(service).or_default()[streak];
        let failures = streak.map_or(0, |streak| streak.failures).saturating_add(1);
        *streak = has_failed.then_some(Streak { failures, at: now });
    }

    /// Forgets the services without a recent failed repetition.
    pub fn sweep(&self, now: Instant) {
        self.lock().retain(|_, streaks| streaks.iter().flatten().any(|streak| now < streak.at + MEMORY));
    }

    /// The data is plain counters, so a poisoned lock is safe to use.
    fn lock(&self) -> MutexGuard<'_, HashMap<Arc<str>, Streaks>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
