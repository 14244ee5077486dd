//! The read-only metadata keys of an instance that was registered through Consul's or Eureka's API.
//!
//! The registry adds them to its responses and does not store them. They have these meanings only beside [`PROTOCOL`].

/// `consul` or `eureka`. A registration with one of these values is refused.
pub const PROTOCOL: &str = "flux.protocol";
/// The health of the instance's worst check: `passing`, `warning` or `critical`.
pub const HEALTH: &str = "flux.health";
/// The worst check and its output. Absent while the health is `passing`.
pub const HEALTH_REASON: &str = "flux.health-reason";
/// `up` if the instance is reported as draining only because its health is `critical`. Otherwise absent.
pub const STATUS: &str = "flux.status";
/// `true` if the instance has no lease, so that its TTL does not apply. Otherwise absent.
pub const PERSISTENT: &str = "flux.persistent";
/// `true` if the instance is unhealthy only because the reports of its TTL checks have ceased. Otherwise absent.
pub const MISSED_TTL: &str = "flux.missed-ttl";

/// All the read-only keys.
pub const READ_ONLY: &[&str] = &[PROTOCOL, HEALTH, HEALTH_REASON, STATUS, PERSISTENT, MISSED_TTL];

/// Returns whether `value` is one that the registry sets for [`PROTOCOL`].
pub fn is_protocol(value: &str) -> bool {
    matches!(value, "consul" | "eureka")
}
