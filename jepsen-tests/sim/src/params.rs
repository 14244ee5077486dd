//! The timeouts and names that the nodes, the workloads and the checker must agree on.

use std::time::Duration;

use registry_catalog::ServiceName;

/// The shortest lease that simulated clients request.
pub const TTL: Duration = Duration::from_millis(1_500);

/// The TTL and the removal delay of every check. An abandoned instance is gone in about the time of a lease.
pub const CHECK_TTL: Duration = Duration::from_millis(700);
pub const REMOVE_AFTER: Duration = Duration::from_millis(500);
/// The name that the check workload's reader looks up. The instances write it in different cases.
pub const CHECKED_SERVICE: &str = "checked";

/// The silence after which a participant is lost. It is short enough to occur within a run.
pub const LOST_AFTER: Duration = Duration::from_millis(3_500);
/// The reason that a deployer gives for a drain that ignores the budget.
pub const FORCED: &str = "forced";

/// Returns the service of the deploy workload.
pub fn deployed_service() -> ServiceName {
    ServiceName::new("deployed").expect("a valid name")
}
