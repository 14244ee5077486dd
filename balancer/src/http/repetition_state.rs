//! What a request and a service remember about repetitions. `repetition` has the rules.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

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
    pub(super) fn reserve(self) -> f64 {
        match self {
            Cause::Fault(_) => 0.0,
            Cause::NewVersion => 25.0,
            Cause::MissingAsset | Cause::ServerError | Cause::Hung => 50.0,
        }
    }

    pub(super) fn is_of_deploy(self) -> bool {
        matches!(self, Cause::NewVersion | Cause::MissingAsset)
    }

    /// Returns its position in a service's streaks, if failed repetitions suspend it.
    pub(super) fn streak(self) -> Option<usize> {
        match self {
            Cause::ServerError => Some(0),
            Cause::Hung => Some(1),
            _ => None,
        }
    }
}

/// The repetition of a request that an endpoint has worked on.
pub struct Repetition {
    pub(super) cause: Cause,
    /// The service at which the request has failed, until the repetition has an outcome.
    pub(super) service: Option<Arc<str>>,
}

/// The failed repetitions in a row of one service for one cause.
#[derive(Clone, Copy)]
struct Streak {
    failures: u32,
    /// When the last of them ended, or a test began.
    at: Instant,
}

/// One for each cause that can be suspended, so that a URL that always responds with 500 does not suspend the other.
type Streaks = [Option<Streak>; 2];

/// The services whose repetitions fail. All workers share it, and use it only after a failure.
#[derive(Default)]
pub struct Suspensions(Mutex<HashMap<Arc<str>, Streaks>>);

impl Suspensions {
    pub(super) fn is_suspended(&self, service: &str, streak: usize, now: Instant) -> bool {
        self.lock().get(service).and_then(|streaks| streaks[streak]).is_some_and(|Streak { failures, at }| {
            failures
                .checked_sub(FAILURES_MAX)
                .is_some_and(|tests| now < at + SUSPENSION * (1 << tests.min(2)))
        })
    }

    /// After a suspension, one repetition is the test, and the others wait for its outcome.
    pub(super) fn begin(&self, service: &str, streak: usize, now: Instant) {
        if let Some(streak) = self.lock().get_mut(service).and_then(|streaks| streaks[streak].as_mut()) {
            streak.at = now;
        }
    }

    pub(super) fn end(&self, service: Arc<str>, streak: usize, has_failed: bool, now: Instant) {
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
