//! The health states of an endpoint, and their order of preference.

/// The health of an endpoint, from most to least preferred. See [`Pool::new`](super::Pool::new).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HealthStatus {
    /// Probed and healthy.
    Up,
    /// The first health check is pending.
    Unproven,
    /// Temporarily removed by outlier detection.
    Ejected,
    /// Accepts connections, but its probe fails.
    Failing,
    /// Refuses connections.
    Down,
    /// Finishes its requests and gets no new ones.
    Draining,
    /// Taken out of rotation by an operator.
    Maintenance,
    /// The record cannot be used, for example because of its scheme or a forbidden IP address.
    Unusable,
    /// A newer record has taken the instance's address.
    Superseded,
}

impl HealthStatus {
    /// All statuses.
    pub const ALL: [HealthStatus; 9] = [
        HealthStatus::Up,
        HealthStatus::Unproven,
        HealthStatus::Ejected,
        HealthStatus::Failing,
        HealthStatus::Down,
        HealthStatus::Draining,
        HealthStatus::Maintenance,
        HealthStatus::Unusable,
        HealthStatus::Superseded,
    ];

    /// The name used in metrics, logs and the admin API.
    pub fn name(self) -> &'static str {
        match self {
            HealthStatus::Up => "up",
            HealthStatus::Unproven => "unproven",
            HealthStatus::Ejected => "ejected",
            HealthStatus::Failing => "failing",
            HealthStatus::Down => "down",
            HealthStatus::Draining => "draining",
            HealthStatus::Maintenance => "maintenance",
            HealthStatus::Unusable => "unusable",
            HealthStatus::Superseded => "superseded",
        }
    }

    /// Returns the fallback tier, where 0 is the best, or `None` if the endpoint must never get requests.
    pub fn tier(self) -> Option<u8> {
        match self {
            HealthStatus::Up => Some(0),
            HealthStatus::Unproven => Some(1),
            HealthStatus::Ejected | HealthStatus::Failing => Some(2),
            HealthStatus::Down => Some(3),
            HealthStatus::Draining
            | HealthStatus::Maintenance
            | HealthStatus::Unusable
            | HealthStatus::Superseded => None,
        }
    }
}
