//! The part of a running deploy that decides where requests go. It arrives with the service's settings.

use proto::registry::v1 as wire;
use serde::Serialize;

/// What a balancer needs to know about a running deploy. It changes together with the service's shares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DeployRouting {
    /// The deploy's number within its service.
    pub id: u64,
    /// The version that is being replaced.
    pub old_version: String,
    /// The version that is being deployed.
    pub new_version: String,
    /// The current phase.
    pub phase: DeployPhase,
    /// The percentage of safe requests that the new version gets in the trial phase, and otherwise 0.
    pub trial_share: u32,
    /// Whether a cookie keeps browsers on their version.
    pub pin: bool,
    /// Whether the new version may answer with other statuses than the old one.
    pub allow_status_change: bool,
    /// Whether the old version stops before the new one starts.
    pub stop_first: bool,
}

/// The phases of a deploy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DeployPhase {
    /// The new version starts beside the old one, and gets no requests.
    #[default]
    Starting,
    /// The new version gets a share of the requests that are safe to repeat.
    Trial,
    /// The new version gets a share of all requests.
    Steps,
    /// The new version is recorded, and the old copies stop.
    Finishing,
    /// The old version gets all requests, and the new copies stop.
    RollingBack,
    /// The deploy has ended.
    Done,
}

impl DeployRouting {
    pub(crate) fn from_wire(routing: wire::DeployRouting) -> DeployRouting {
        let phase = DeployPhase::from_wire(routing.phase());
        let wire::DeployRouting {
            id,
            old_version,
            new_version,
            trial_share,
            pin,
            allow_status_change,
            stop_first,
            ..
        } = routing;
        DeployRouting {
            id,
            old_version,
            new_version,
            phase,
            trial_share,
            pin,
            allow_status_change,
            stop_first,
        }
    }
}

impl DeployPhase {
    /// An unknown phase reads as the one in which the new version gets nothing but its share.
    pub(crate) fn from_wire(phase: wire::DeployPhase) -> DeployPhase {
        match phase {
            wire::DeployPhase::Unspecified | wire::DeployPhase::Starting => DeployPhase::Starting,
            wire::DeployPhase::Trial => DeployPhase::Trial,
            wire::DeployPhase::Steps => DeployPhase::Steps,
            wire::DeployPhase::Finishing => DeployPhase::Finishing,
            wire::DeployPhase::RollingBack => DeployPhase::RollingBack,
            wire::DeployPhase::Done => DeployPhase::Done,
        }
    }
}
