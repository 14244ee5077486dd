//! Keeps checking a copy that has become healthy.
//!
//! A check does not wait for the one before it, and stays open long after its timeout. An overloaded copy therefore keeps
//! responding, however late, whereas a hung one does not.

use std::cell::Cell;
use std::time::Duration;

use flux_plan::Health;
use flux_probe::{Failure, FormSearch, Probe};
use flux_records::supervision::HealthReport;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, sleep_until};

use super::Check;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(5);

/// A copy fails after this many failed checks in a row.
const FAILURES_MIN: u32 = 2;

/// It also fails after this much silence, or after the timeout of its check if that is longer.
const SILENCE_MIN: Duration = Duration::from_secs(10);

/// This many checks wait for [`LATE_TIMEOUT`]. Further ones end at their timeout.
const LATE_CHECKS_MAX: usize = 12;
const LATE_TIMEOUT: Duration = Duration::from_mins(10);

/// The result of one check.
enum Outcome {
    Passed,
    /// The copy has responded, but not as it should.
    Rejected(String),
    Unreachable(String),
    TimedOut,
}

impl Check {
    /// Calls `report` at the start, after each change, and at each check while the copy is silent.
    pub async fn monitor(&self, report: impl Fn(Health)) -> ! {
        // Without a timeout of its own, that of the probe has grown during a slow start.
        let silence_max =
            if self.has_own_timeout { self.probe.timeout.max(SILENCE_MIN) } else { SILENCE_MIN };
        let search = Cell::new(self.search);
        let mut open = FuturesUnordered::new();
        let mut next = Instant::now() + INTERVAL;
        let mut failures = 0;
        // When the first check since the last response was sent.
        let mut owes_since = None;
        let mut current = HealthReport { id: self.forms.instance.id.clone(), failure: None };
        let mut last = None;
        loop {
            let silent_since = owes_since.filter(|since: &Instant| since.elapsed() >= INTERVAL);
            if silent_since.is_some_and(|since| since.elapsed() >= silence_max) && current.failure.is_none() {
                current.failure = Some("the supervisor's health check gets no response".to_owned());
            }
            let health =
                Health { report: current.clone(), silent_since: silent_since.map(Instant::into_std) };
            if last.replace(health.clone()).as_ref() != Some(&health) || silent_since.is_some() {
                report(health);
            }
            let outcome = tokio::select! {
                biased;
                Some(outcome) = open.next() => outcome,
                () = sleep_until(next) => {
                    let timeout = if open.len() < LATE_CHECKS_MAX { LATE_TIMEOUT } else { silence_max };
                    open.push(self.check_again(&search, timeout));
                    owes_since.get_or_insert_with(Instant::now);
                    next = Instant::now() + INTERVAL;
                    continue;
                }
            };
            if matches!(outcome, Outcome::Passed | Outcome::Rejected(_)) {
                owes_since = None;
            }
            match outcome {
                Outcome::Passed => {
                    self.finish();
                    failures = 0;
                    current.failure = None;
                }
                Outcome::Rejected(why) | Outcome::Unreachable(why) => {
                    failures += 1;
                    // A later reason would be a further write to the registry.
                    if failures == FAILURES_MIN {
                        current.failure = Some(format!("the supervisor's health check failed: {why}"));
                    }
                }
                Outcome::TimedOut => {}
            }
        }
    }

    /// Waits until the copy responds in any way.
    pub async fn response(&self) {
        let (search, timeout) = (Cell::new(self.search), self.probe.timeout.max(SILENCE_MIN));
        while !matches!(self.check_again(&search, timeout).await, Outcome::Passed | Outcome::Rejected(_)) {
            sleep(INTERVAL).await;
        }
    }

    /// Continues the search for a form, because an adopted copy may not have passed in any yet.
    async fn check_again(&self, shared: &Cell<FormSearch>, timeout: Duration) -> Outcome {
        let probe = Probe { timeout, ..self.probe.clone() };
        let mut search = shared.get();
        let result = self.prober.check(&probe, &self.forms.latest(), &mut search).await;
        shared.set(search);
        match result {
            Ok(_) => Outcome::Passed,
            Err(failure) if self.lacks_certificate(&failure) => Outcome::Passed,
            Err(Failure::Timeout(_)) => Outcome::TimedOut,
            Err(failure @ Failure::Connect(_)) => Outcome::Unreachable(failure.to_string()),
            Err(failure) => Outcome::Rejected(failure.to_string()),
        }
    }
}
