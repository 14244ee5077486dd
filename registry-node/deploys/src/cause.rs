//! The kinds of problems that a service can have.

use serde::{Deserialize, Serialize};

/// The kind of a problem. An earlier variant may be the cause of a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "availability.proto describes the variants")]
pub enum Cause {
    Pause,
    NoBalancer,
    Dependency,
    Crash,
    Hang,
    FailedCheck,
    MissingCopy,
    FailedRun,
    LostRun,
    OverdueRun,
    RejectedRoute,
    ClosedPort,
    NoInstance,
    Expired,
    Overload,
    FailedRequests,
    Deploy,
    DifferentSetup,
    NewLeader,
}

impl Cause {
    /// Returns the name in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Cause::Pause => "pause",
            Cause::NoBalancer => "no_balancer",
            Cause::Dependency => "dependency",
            Cause::Crash => "crash",
            Cause::Hang => "hang",
            Cause::FailedCheck => "failed_check",
            Cause::MissingCopy => "missing_copy",
            Cause::FailedRun => "failed_run",
            Cause::LostRun => "lost_run",
            Cause::OverdueRun => "overdue_run",
            Cause::RejectedRoute => "rejected_route",
            Cause::ClosedPort => "closed_port",
            Cause::NoInstance => "no_instance",
            Cause::Expired => "expired",
            Cause::Overload => "overload",
            Cause::FailedRequests => "failed_requests",
            Cause::Deploy => "deploy",
            Cause::DifferentSetup => "different_setup",
            Cause::NewLeader => "new_leader",
        }
    }
}
