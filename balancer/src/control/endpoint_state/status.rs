//! Describes an endpoint's state to its pools and to the registry.

use std::time::{Duration, Instant};

use flux_records::Cause;

use super::{EndpointState, Superseded, Verdict};
use crate::control::record::InstanceStatus;
use crate::pool::{Entry, HealthStatus, RAMP_FULL};

impl EndpointState {
    /// Returns the endpoint's pool entry.
    pub fn entry(&self) -> Entry {
        let (health, why) = self.health();
        let weight = self.record.weight.max(1);
        Entry {
            ramp: self.ramp,
            zone: self.zone.clone(),
            keeps_sessions: self.sessions.is_some(),
            is_routed: self.is_routed,
            is_expired: self.expired_at.is_some(),
            is_supervised: self.record.succession.is_some(),
            is_being_checked: self.record.is_being_checked && self.is_probed() && self.passes_checks(),
            ..Entry::new(self.endpoint.clone(), weight, health, why)
        }
    }

    /// Returns the health status and its reason.
    pub fn health(&self) -> (HealthStatus, String) {
        if let Some(why) = &self.unusable {
            return (HealthStatus::Unusable, why.clone());
        }
        if let Some(Superseded { by, .. }) = self.superseded.as_deref() {
            return (HealthStatus::Superseded, format!("the newer instance {by} has taken its address"));
        }
        match self.record.intent {
            InstanceStatus::Drain if self.sessions.is_some() => {
                let why = "marked as draining in the registry; keeps its sticky sessions";
                return (HealthStatus::Draining, why.into());
            }
            InstanceStatus::Drain => {
                return (HealthStatus::Draining, "marked as draining in the registry".into());
            }
            InstanceStatus::Maintain => {
                return (HealthStatus::Maintenance, "marked for maintenance in the registry".into());
            }
            InstanceStatus::Serve if !self.is_routed => return (HealthStatus::Unproven, "not routed".into()),
            InstanceStatus::Serve if self.record.is_being_checked => {
                return (HealthStatus::Maintenance, "its supervisor is still checking it".into());
            }
            InstanceStatus::Serve => {}
        }
        let health = match self.verdict {
            Verdict::Up if self.outlier.ejected_until().is_some() => HealthStatus::Ejected,
            Verdict::Up => HealthStatus::Up,
            Verdict::Unproven => HealthStatus::Unproven,
            Verdict::Failing => HealthStatus::Failing,
            Verdict::Down => HealthStatus::Down,
        };
        match self.expired_at {
            Some(_) => (health, format!("expired, and kept while it passes its health checks; {}", self.why)),
            None => (health, self.why.clone()),
        }
    }

    /// Returns why an instance that is up in the registry does not count as ready, or `None` if it does.
    pub fn not_ready_reason(&self) -> Option<(Cause, String)> {
        if self.is_up() && self.is_verified {
            return None;
        }
        Some(match (self.health(), &self.probe_failure) {
            ((HealthStatus::Ejected, why), _) => (Cause::Ejected, why),
            ((HealthStatus::Unusable | HealthStatus::Superseded, why), _) => (Cause::FailedCheck, why),
            (_, Some(failure)) => failure.clone(),
            ((_, why), None) if self.record.is_being_checked => (Cause::Unchecked, why),
            ((HealthStatus::Up | HealthStatus::Unproven, _), None) => {
                (Cause::Unchecked, "waiting for a health check".into())
            }
            ((_, why), None) => (Cause::FailedCheck, format!("waiting for more health checks after {why}")),
        })
    }

    /// Returns the effective fraction of the weight, in tenths, rising linearly from 1 over `window`. This is Envoy's
    /// slow start, but in ten steps, because each step needs a new pool.
    pub fn ramp_at(&self, window: Duration, now: Instant) -> u8 {
        if window.is_zero() || self.verdict != Verdict::Up {
            return RAMP_FULL;
        }
        let steps = now.saturating_duration_since(self.since).as_nanos() * u128::from(RAMP_FULL);
        (steps / window.as_nanos()).clamp(1, u128::from(RAMP_FULL)) as u8
    }

    /// Returns the time of the next slow-start step.
    pub fn next_ramp(&self, window: Duration) -> Option<Instant> {
        (self.ramp < RAMP_FULL).then(|| self.since + window * u32::from(self.ramp + 1) / u32::from(RAMP_FULL))
    }
}
