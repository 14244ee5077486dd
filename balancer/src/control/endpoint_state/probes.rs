//! Active health checks: what an endpoint's probe requests, and how its result changes the verdict.

use std::time::{Duration, Instant};

use flux_records::Cause;

use super::policy::Policy;
use super::{EndpointState, Verdict};
use crate::control::record::Probe;
use crate::pool::Protocol;

/// A failing endpoint is probed after this fraction of the time for which it has failed. That delays noticing its
/// recovery, or the end of a slow start of its process, by no more than 3%.
const BACKOFF_DIVISOR: u32 = 30;

/// The result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    /// The endpoint passed.
    Healthy,
    /// The response was wrong or late. The string describes the failure.
    Unhealthy(String),
    /// The response to a GET had a status that does not count as healthy.
    BadStatus {
        /// The requested path.
        path: String,
        /// The status code.
        status: u16,
    },
    /// The connection was refused.
    Refused,
}

impl EndpointState {
    /// Returns the probe type that the record specifies or that the protocol implies.
    pub fn probe(&self) -> Option<Probe> {
        self.record.probe.or((self.endpoint.protocol == Protocol::Grpc).then_some(Probe::Grpc))
    }

    /// Returns the probe path, including the base path.
    pub fn probe_path(&self, default: &str) -> String {
        let path = if self.record.health_path.is_empty() { default } else { &self.record.health_path };
        format!("{}/{}", self.endpoint.address.base_path, path.trim_start_matches('/'))
    }

    /// Applies a probe result.
    pub fn apply_probe(&mut self, result: ProbeResult, policy: &Policy, now: Instant) {
        let failure = match result {
            ProbeResult::Healthy => return self.probe_passed(policy, now),
            ProbeResult::Unhealthy(why) => {
                self.probe_failed(&why, policy, now);
                (Cause::FailedCheck, format!("health check failed: {why}"))
            }
            ProbeResult::BadStatus { path, status } => {
                self.probe_failed(&format!("{path} returned {status}"), policy, now);
                let setting =
                    if self.record.health_path.is_empty() { "backendHealthPath" } else { "--health-path" };
                // A query may hold a secret.
                let path = path.split('?').next().unwrap_or_default();
                (Cause::BadStatus, format!("health check got {status} for {path}, set by {setting}"))
            }
            ProbeResult::Refused => {
                self.refused_at = Some(now);
                self.contrary_probes = 0;
                if self.verdict != Verdict::Down {
                    self.set_verdict(Verdict::Down, "probe: connection refused".into(), now);
                }
                (Cause::FailedCheck, "health check failed: connection refused".into())
            }
        };
        self.probe_failure = Some(failure);
        self.failing_since.get_or_insert(now);
        self.refresh_host();
    }

    /// Returns the time until the next probe, after one has finished.
    pub fn probe_interval(&self, policy: &Policy, now: Instant) -> Duration {
        if self.verdict == Verdict::Up && self.contrary_probes == 0 {
            return policy.interval;
        }
        let failed_for =
            self.failing_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since));
        (failed_for / BACKOFF_DIVISOR).max(policy.fast_interval).min(policy.interval)
    }

    fn probe_passed(&mut self, policy: &Policy, now: Instant) {
        (self.is_verified, self.probe_failure, self.starting_since) = (true, None, None);
        self.failing_since = None;
        if self.verdict == Verdict::Up {
            (self.contrary_probes, self.connect_failures, self.first_reset) = (0, 0, None);
            return;
        }
        self.contrary_probes += 1;
        if self.verdict == Verdict::Unproven || self.contrary_probes >= policy.rise {
            self.set_verdict(Verdict::Up, "probe passed".into(), now);
        }
    }

    fn probe_failed(&mut self, why: &str, policy: &Policy, now: Instant) {
        match self.verdict {
            Verdict::Up if self.contrary_probes + 1 < policy.fall => self.contrary_probes += 1,
            Verdict::Failing => {
                self.contrary_probes = 0;
                self.why = format!("probe: {why}");
            }
            Verdict::Up | Verdict::Unproven | Verdict::Down => {
                self.set_verdict(Verdict::Failing, format!("probe: {why}"), now);
            }
        }
    }
}
