//! Why a participant has not confirmed a barrier. Programs decide by the cause, and show its description to people.

use serde::{Deserialize, Serialize};

/// The cause of an obstacle, or of a participant's delay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Cause {
    /// The sender has named none, or one that this release does not know.
    #[default]
    Unknown,
    /// The participant is silent.
    Unreachable,
    /// The participant has not reported to the current leader.
    NoReport,
    /// The participant has applied only an earlier position.
    Behind,
    /// The participant has yet to check the instance.
    Unchecked,
    /// The instance fails its health check, or cannot be checked.
    FailedCheck,
    /// The instance's health check gets a status that does not count as healthy.
    BadStatus,
    /// The balancer has ejected the instance because of failed requests.
    Ejected,
    /// The balancer cannot serve a stored route of the instance's service, or a route in its tags.
    RouteRejected,
}

/// The names in the API.
const NAMES: [(Cause, &str); 8] = [
    (Cause::Unreachable, "unreachable"),
    (Cause::NoReport, "no_report"),
    (Cause::Behind, "behind"),
    (Cause::Unchecked, "unchecked"),
    (Cause::FailedCheck, "failed_check"),
    (Cause::BadStatus, "bad_status"),
    (Cause::Ejected, "ejected"),
    (Cause::RouteRejected, "route_rejected"),
];

impl Cause {
    /// Returns the name in the API, which is empty for [`Cause::Unknown`].
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(cause, _)| *cause == self).map_or("", |(_, name)| name)
    }

    /// Reads a name in the API.
    pub fn named(name: &str) -> Cause {
        NAMES.iter().find(|(_, known)| *known == name).map_or(Cause::Unknown, |(cause, _)| *cause)
    }

    /// Returns whether the participant may not have applied the change that the barrier is about.
    pub fn is_lag(self) -> bool {
        matches!(self, Cause::Unreachable | Cause::NoReport | Cause::Behind)
    }

    /// Returns whether the instance has failed a health check.
    pub fn is_failed_check(self) -> bool {
        matches!(self, Cause::FailedCheck | Cause::BadStatus)
    }
}

/// Why the registry refuses a change of routes, as the `cause` of its error.
pub mod route_refusal {
    /// Another service has the host.
    pub const HOST_TAKEN: &str = "host_taken";
    /// The change would lift an access policy.
    pub const LIFTS_POLICY: &str = "lifts_policy";
}
