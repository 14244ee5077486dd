//! The row that the table `deploys` has under a service's name.

use flux_records::json_only;
use serde::{Deserialize, Serialize};

use super::orders::ServiceOrders;
use crate::Traffic;

/// The phases of a deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The new version starts, and gets no requests.
    Starting,
    /// The new version gets a share of the safe requests.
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

/// The result of a deploy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeployOutcome {
    /// The new version is the current one.
    Promoted,
    /// The old version stays.
    RolledBack,
}

/// The part of a running deploy that balancers get with the settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routing {
    /// The deploy.
    pub id: u64,
    /// The old version.
    pub old: String,
    /// The new version.
    pub new: String,
    /// The phase.
    pub phase: Phase,
    /// The new version's percentage: of the safe requests in the trial, and otherwise of all.
    pub share: u32,
    /// Whether a cookie keeps browsers on their version.
    pub pin: bool,
    /// Whether the new version may answer with other statuses than the old one.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub allow_status_change: bool,
    /// Whether the old version stops before the new one starts.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub stop_first: bool,
}

/// The versions of a service. Applying this row sets the service's shares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The recorded version, or empty.
    pub current: String,
    /// The version before it, or empty.
    pub previous: String,
    /// The id of the latest deploy, or 0.
    pub latest: u64,
    /// Set until the latest deploy has ended, unless that keeps the version.
    pub running: Option<Routing>,
    /// Whether supervisors run the new version beside the current one.
    pub has_candidate: bool,
    /// The losing versions of ended deploys that still have instances, each with that deploy's outcome.
    pub losers: Vec<(String, DeployOutcome)>,
    /// What else the hosts are told.
    #[serde(default, rename = "control", deserialize_with = "json_only::deserialize")]
    pub orders: ServiceOrders,
}

impl Versions {
    /// Returns the service's shares, while deploys own them.
    pub fn shares(&self) -> Option<Traffic> {
        let mut shares: Traffic = self.losers.iter().map(|(version, _)| (version.clone(), 0)).collect();
        match &self.running {
            None if shares.is_empty() => return None,
            None => shares.extend([(self.current.clone(), 100)]),
            Some(routing) if routing.old.is_empty() => shares.extend([(routing.new.clone(), 100)]),
            Some(routing) => {
                let share = if routing.phase == Phase::Trial { 0 } else { routing.share.min(100) };
                shares.extend([(routing.old.clone(), 100 - share), (routing.new.clone(), share)]);
            }
        }
        Some(shares)
    }

    /// Returns whether the leader has a transition to watch for.
    pub fn is_active(&self) -> bool {
        let ServiceOrders { is_renewing, assigned, .. } = &self.orders;
        self.running.is_some()
            || !self.losers.is_empty()
            || *is_renewing
            || self.orders.has_holds()
            || assigned.is_some()
    }

    /// Returns whether the readers that ignore shares must not see the instances of `version`.
    pub(super) fn hides(&self, version: &str) -> bool {
        // Without an old version beside it, they would see no instance at all.
        let beside_old =
            self.running.as_ref().filter(|routing| !routing.stop_first && !routing.old.is_empty());
        beside_old.is_some_and(|routing| routing.new == version && routing.phase != Phase::Finishing)
            || self.has_withdrawn(version)
    }

    /// Returns whether `version` is on trial or on standby, or was rolled back.
    pub(crate) fn sets_aside(&self, version: &str) -> bool {
        let is_on_trial =
            self.running.as_ref().is_some_and(|routing| routing.new == version && !routing.old.is_empty());
        version != self.current && (is_on_trial || self.has_withdrawn(version))
    }

    /// Returns whether `version` is on standby, or was rolled back.
    pub(crate) fn has_withdrawn(&self, version: &str) -> bool {
        self.orders.standby.as_ref().is_some_and(|standby| standby.version == version)
            || self
                .losers
                .iter()
                .any(|(loser, outcome)| loser == version && *outcome == DeployOutcome::RolledBack)
    }
}
