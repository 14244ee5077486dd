//! The defaults that the `balancer.yaml` of a host from an earlier release spells out.

/// A file with one of these lines means the same as one without it, so the comparisons between hosts ignore them.
pub const BALANCER_DEFAULTS: &str = "\
strategy: adaptive
queue: { size: 100, timeout: 1s }
reconnectAfter: 10s
keepExpired: 1h
readinessUrl: true
";
