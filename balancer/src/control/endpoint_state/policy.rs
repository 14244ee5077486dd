//! The settings that decide when an endpoint's health changes.

use std::time::Duration;

use flux_client::rotation;

use crate::control::outlier;
use crate::pool::RotationRules;

/// Settings for active and passive health checks.
#[derive(Clone, Debug)]
pub struct Policy {
    /// The probe interval for a healthy endpoint.
    pub interval: Duration,
    /// The shortest probe interval after a failed probe, if shorter than `interval`.
    pub fast_interval: Duration,
    /// The probe path for instances without their own.
    pub health_path: String,
    /// Consecutive passed probes that mark an endpoint as up.
    pub rise: u32,
    /// Consecutive failed probes that take an endpoint out of rotation. One refused connection is enough.
    pub fall: u32,
    /// Consecutive connect failures of requests that mark an endpoint as down. One refused connection is enough.
    pub connect_failures_max: u32,
    /// How long endpoints are kept after the catalog suddenly becomes empty.
    pub hold: Duration,
    /// The outlier detection settings.
    pub outlier: outlier::Policy,
    /// The time over which a newly healthy endpoint ramps up to its full weight. Zero disables slow start.
    pub slow_start: Duration,
    /// The zone preference and the panic threshold.
    pub rules: RotationRules,
}

impl Default for Policy {
    fn default() -> Policy {
        Policy {
            interval: rotation::CHECK_INTERVAL,
            fast_interval: rotation::RECHECK_INTERVAL,
            health_path: rotation::HEALTH_PATH.into(),
            rise: 2,
            fall: rotation::FALL,
            connect_failures_max: 3,
            hold: Duration::from_secs(30),
            outlier: outlier::Policy::default(),
            slow_start: Duration::ZERO,
            rules: RotationRules::default(),
        }
    }
}
