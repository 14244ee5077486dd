//! What the participants' reports tell a deploy.

use super::{ObstacleKind, State, Tracker, selectors::Selection};
use crate::{Health, Record, ServiceName};

/// Whether an instance that is up gets requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// It is in rotation at every connected participant that routes to it.
    Ready,
    /// The participants have not caught up, disagree, or have only ejected it.
    Unsure(String),
    /// It fails its health check at every participant that has checked it.
    Unhealthy(String),
}

impl Readiness {
    /// Returns why the instance is not ready.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Readiness::Ready => None,
            Readiness::Unsure(reason) | Readiness::Unhealthy(reason) => Some(reason),
        }
    }
}

impl Tracker {
    /// Returns the state of an instance whose status is up.
    pub fn readiness(&self, record: &Record) -> Readiness {
        let spec = &record.spec;
        if spec.health() == Health::Critical {
            return Readiness::Unhealthy("one of its checks is critical".to_owned());
        }
        let (mut reason, mut fails_check, mut in_rotation) = (None, false, false);
        for entry in self.connected(record.service()) {
            let Some(report) = entry.report.as_ref().filter(|report| report.revision >= record.mod_rev)
            else {
                reason = reason.or(Some("a balancer has not seen it yet"));
                continue;
            };
            let selection =
                report.selectors.as_ref().map(|all| all.select(spec.service.as_str(), &spec.version));
            match report.obstacle(&spec.id, ObstacleKind::NotReady) {
                Some(why) if why.contains("ejected") => reason = reason.or(Some(why)),
                Some(why) => (reason, fails_check) = (Some(why), true),
                None => in_rotation |= selection != Some(Selection::None),
            }
        }
        match reason.map(str::to_owned) {
            None => Readiness::Ready,
            Some(reason) if fails_check && !in_rotation => Readiness::Unhealthy(reason),
            Some(reason) => Readiness::Unsure(reason),
        }
    }

    /// Returns the name of a balancer that has a route to one version of `service`, and that version.
    pub fn route_to_version(&self, service: &ServiceName) -> Option<(&str, &str)> {
        let present = self.entries.values().filter(|entry| entry.state != State::Lost);
        present.filter(|entry| entry.participant.service.is_none()).find_map(|entry| {
            let version = entry.report.as_ref()?.selectors.as_ref()?.named_version(service.as_str())?;
            Some((entry.participant.name.as_str(), version))
        })
    }

    /// Returns the names of the SDK's channels to `service`.
    pub fn channels(&self, service: &ServiceName) -> Vec<&str> {
        let own = self.connected(service).filter(|entry| entry.participant.service.is_some());
        own.map(|entry| entry.participant.name.as_str()).collect()
    }
}
