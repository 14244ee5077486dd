//! The metrics of automatic certificates. They exist, at zero, on a balancer without `acme` too.

use prometheus::{IntCounterVec, IntGauge, IntGaugeVec};

use crate::telemetry::metrics::{Metrics, counters, gauge, gauges};

/// Handles to the metrics.
#[derive(Clone)]
pub struct AcmeMetrics {
    /// The names that this balancer needs, by state.
    pub certificates: IntGaugeVec,
    /// The earliest expiry among their certificates.
    pub expiry: IntGauge,
    /// This balancer's attempts, by result.
    pub attempts: IntCounterVec,
}

/// The `state` labels of [`AcmeMetrics::certificates`].
pub const STATES: [&str; 3] = ["valid", "failing", "missing"];

impl AcmeMetrics {
    pub fn register(metrics: &Metrics) -> AcmeMetrics {
        let registry = metrics.registry();
        let metrics = AcmeMetrics {
            certificates: gauges(
                registry,
                "balancer_acme_certificates",
                "Names that need an automatic certificate: `valid`, `failing` if it cannot be renewed, or `missing`",
                &["state"],
            ),
            expiry: gauge(
                registry,
                "balancer_acme_earliest_expiry_timestamp_seconds",
                "Unix time at which the first of their certificates expires, or 0",
            ),
            attempts: counters(
                registry,
                "balancer_acme_attempts_total",
                "This balancer's attempts to obtain a certificate: `issued`, `rejected` by the authority, or `failed`",
                &["result"],
            ),
        };
        for state in STATES {
            metrics.certificates.with_label_values(&[state]);
        }
        for result in ["issued", "rejected", "failed"] {
            metrics.attempts.with_label_values(&[result]);
        }
        metrics
    }
}
