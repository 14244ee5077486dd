//! What the checks of one instance have shown, and when its next check is due. Does no I/O.

use std::time::{Duration, Instant};

use crate::rotation::{FALL, RECHECK_INTERVAL};

/// A check is late once it has taken this many times as long as the last one, and at least [`LATE_MIN`].
const LATE_FACTOR: u32 = 4;
const LATE_MIN: Duration = Duration::from_millis(250);

/// The time between the checks of an instance whose open requests make no progress. It grows to this many times the
/// duration of the last check, because a check may occupy the instance's only worker.
const STALLED_INTERVAL: Duration = Duration::from_secs(1);
const STALLED_FACTOR: u32 = 10;

/// The longest time between the checks of an instance that refuses connections. A pick may be waiting for it.
const REFUSING_INTERVAL_MAX: Duration = Duration::from_secs(2);

/// The health of an instance, from best to worst. Requests go to the best instances of a version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Up,
    /// A check is late, or the last results disagree. A caller repeats nothing, so it avoids the instance at once.
    Doubtful,
    /// Picks wait for the first check, rather than use an instance that is known to fail.
    Unchecked,
    /// It responds, but does not pass. So does every instance of a service that has no health check.
    Failing,
    /// It does not respond in time, which may only mean that it is busy.
    Silent,
    /// It refuses connections, and is never picked.
    Refusing,
}

#[derive(Debug)]
pub(super) struct Health {
    pub(super) verdict: Verdict,
    /// The failed checks since it was last up.
    failures: u32,
    /// Whether it has passed its last check, or was too busy for it.
    pub(super) seems_alive: bool,
    /// When it was last found to be refusing, or silent without being busy.
    pub(super) down_at: Option<Instant>,
    /// The start of the running check.
    pub(super) checking_since: Option<Instant>,
    checked_at: Instant,
    /// The duration of the last check.
    took: Duration,
}

impl Health {
    pub(super) fn new(now: Instant) -> Health {
        Health {
            verdict: Verdict::Unchecked,
            failures: 0,
            seems_alive: true,
            down_at: None,
            checking_since: None,
            checked_at: now,
            took: LATE_MIN,
        }
    }

    /// Returns when the next check is due, or `None` while one runs.
    pub(super) fn due(&self, routine: Duration, is_stalled: bool) -> Option<Instant> {
        let interval = match self.verdict {
            Verdict::Unchecked => Duration::ZERO,
            Verdict::Doubtful => RECHECK_INTERVAL,
            Verdict::Refusing => (RECHECK_INTERVAL * self.failures).min(REFUSING_INTERVAL_MAX),
            _ if is_stalled => (self.took * STALLED_FACTOR).clamp(STALLED_INTERVAL, routine),
            _ => routine,
        };
        self.checking_since.is_none().then(|| self.checked_at + interval)
    }

    /// Whether the running check takes unusually long.
    pub(super) fn is_late(&self, now: Instant) -> bool {
        self.checking_since.is_some_and(|since| now >= since + (self.took * LATE_FACTOR).max(LATE_MIN))
    }

    /// Ranks the instance below its like until the next check. Returns whether the verdict has changed.
    pub(super) fn doubt(&mut self) -> bool {
        self.verdict = match self.verdict {
            Verdict::Up | Verdict::Unchecked => Verdict::Doubtful,
            Verdict::Failing => Verdict::Silent,
            _ => return false,
        };
        true
    }

    /// Applies the result of the running check.
    pub(super) fn checked(&mut self, result: Verdict, has_open_requests: bool, now: Instant) {
        // A single worker answers no check while it serves a request.
        self.seems_alive = result == Verdict::Up || (result == Verdict::Silent && has_open_requests);
        let began = self.checking_since.take().unwrap_or(now);
        self.checked_at = now;
        self.took = now.saturating_duration_since(began);
        if result != Verdict::Up {
            self.failures = self.failures.saturating_add(1);
        }
        self.verdict = match (self.verdict, result) {
            // As at a balancer, an unhealthy instance needs two checks to return.
            (Verdict::Failing | Verdict::Silent | Verdict::Refusing, Verdict::Up) => Verdict::Doubtful,
            (Verdict::Up | Verdict::Doubtful, Verdict::Failing | Verdict::Silent) if self.failures < FALL => {
                Verdict::Doubtful
            }
            _ => result,
        };
        match self.verdict {
            Verdict::Up => self.failures = 0,
            Verdict::Silent | Verdict::Refusing if !self.seems_alive => self.down_at = Some(now),
            _ => {}
        }
    }
}
