//! Passive health checks: how failed requests mark an endpoint as down or lead to its ejection.

use std::time::Instant;

use super::policy::Policy;
use super::{EndpointState, Verdict};
use crate::control::outlier;
use crate::report::{Failure, Report};

impl EndpointState {
    /// Applies the report of a failed request.
    pub fn apply_report(&mut self, report: Report, policy: &Policy, now: Instant) {
        self.connections.note_failed_request();
        match report.failure {
            Failure::Refused => {
                self.refresh_host();
                self.refused_at = Some(now);
                self.mark_down("request: connection refused", now);
            }
            Failure::Unreachable => {
                self.refresh_host();
                self.count_failure(report.answered, now);
                self.count_connect_failure(report.reached);
                if self.connect_failures >= policy.connect_failures_max {
                    self.mark_down("requests: cannot connect", now);
                }
            }
            Failure::Aborted | Failure::Timeout | Failure::Gateway => {
                self.count_failure(report.answered, now);
                self.probe_due = self.probe_due.min(now);
            }
            Failure::Compared => {
                self.count_consecutive_failure(report.answered);
                self.probe_due = self.probe_due.min(now);
            }
            Failure::Reset => {
                self.probe_due = self.probe_due.min(now);
                if self.resets_again(&report, now) {
                    self.mark_down("requests: connections reset", now);
                }
            }
        }
    }

    /// Whether this reset is the second in a row: its request started after the first reset, with no response in
    /// between. An event that closes many connections at once, such as the endpoint's idle timeout, therefore counts
    /// once.
    fn resets_again(&mut self, report: &Report, now: Instant) -> bool {
        match self.first_reset {
            Some((at, answered)) if answered == report.answered => at < report.began,
            _ => {
                self.first_reset = Some((now, report.answered));
                false
            }
        }
    }

    /// Counts only consecutive failures. An endpoint that is reached in between is busy rather than down.
    fn count_connect_failure(&mut self, reached: u64) {
        if reached != self.contacts_seen {
            self.contacts_seen = reached;
            self.connect_failures = 0;
        }
        self.connect_failures += 1;
    }

    /// Marks the endpoint as down and schedules an immediate probe. A running probe is obsolete, because it started
    /// earlier.
    fn mark_down(&mut self, why: &str, now: Instant) {
        if self.verdict != Verdict::Down {
            self.set_verdict(Verdict::Down, why.to_owned(), now);
            self.sessions = None;
            self.probe_due = now;
            self.probe_running = None;
        }
    }

    /// Ends an ejection that has expired by `now`. Returns whether the endpoint became unproven. One that failed its
    /// probes during the ejection keeps that verdict.
    pub fn readmit(&mut self, now: Instant) -> bool {
        if !self.outlier.readmit(now) {
            return false;
        }
        self.consecutive_failures = 0;
        let was_up = self.verdict == Verdict::Up;
        if was_up {
            self.set_verdict(Verdict::Unproven, "ejection ended, not probed yet".into(), now);
            self.probe_due = now;
        }
        was_up
    }

    /// Returns the reason to eject the endpoint, if there is one.
    pub fn should_eject(&self, policy: &outlier::Policy) -> Option<String> {
        let (window, in_a_row) = (policy.window.as_secs(), self.consecutive_failures);
        if policy.consecutive_max.is_some_and(|max| in_a_row >= max) {
            return Some(format!("{in_a_row} failed requests in a row"));
        }
        let failures = self.outlier.failures();
        self.outlier.should_eject(policy).then(|| format!("{failures} failed requests within {window} s"))
    }

    fn count_failure(&mut self, answered: u64, now: Instant) {
        self.outlier.failure(now);
        self.count_consecutive_failure(answered);
    }

    fn count_consecutive_failure(&mut self, answered: u64) {
        if std::mem::replace(&mut self.responses_seen, answered) != answered {
            self.consecutive_failures = 0;
        }
        self.consecutive_failures += 1;
    }

    /// Adds the requests since the last call to the outlier window.
    pub fn count_requests(&mut self, now: Instant) {
        let served = self.endpoint.served();
        self.outlier.requests(served - self.served_seen, now);
        self.served_seen = served;
    }
}
