//! What the participants' reports tell a deploy.

use std::collections::BTreeSet;

use flux_records::{ExpiredInstance, LostBalancers};
use registry_catalog::{Health, InstanceId, Record, ServiceName};

use super::{Entry, ObstacleKind, State, Tracker, selectors::Selection};

/// Whether an instance that is up gets requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// It is in rotation at every connected participant that routes to it.
    Ready,
    /// The participants have not caught up, disagree, or keep it out of rotation although it passes its health check.
    Unsure(String),
    /// It fails its health check at every participant that has checked it, or else at its supervisor.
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
                Some(obstacle) if obstacle.cause.is_failed_check() => {
                    (reason, fails_check) = (Some(obstacle.reason.as_str()), true)
                }
                Some(obstacle) => reason = reason.or(Some(&obstacle.reason)),
                // A caller does not report its health checks.
                None => in_rotation |= entry.is_balancer() && selection != Some(Selection::None),
            }
        }
        // A balancer trusts its own check, so the supervisor's counts only where none has an opinion.
        if let Some(why) = spec.own_failure().filter(|_| !fails_check && !in_rotation) {
            return Readiness::Unhealthy(why.to_owned());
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

    /// Returns those balancers of `service` whose state is one of `states`. A balancer that has not reported to this leader
    /// may have a route to any service.
    pub fn lost_balancers(&self, service: &ServiceName, states: &[State]) -> Option<LostBalancers> {
        let has_route = |entry: &&Entry| {
            let selectors = entry.report.as_ref().and_then(|report| report.selectors.as_ref());
            entry.is_balancer() && selectors.is_none_or(|all| all.reaches(service.as_str()))
        };
        let is_lost = |entry: &Entry| states.contains(&entry.state) && !self.is_off(entry);
        // Every call of a supervisor comes here, and the states are cheaper to read than the routes.
        self.entries.values().find(|entry| is_lost(entry))?;
        let balancers = self.entries.values().filter(has_route).filter(|entry| !self.is_off(entry));
        LostBalancers::among(balancers.map(|entry| (entry.participant.name.as_str(), is_lost(entry))))
    }

    /// Returns the instance `id` if a balancer serves it although its lease has expired.
    pub fn expired_instance(&self, id: &InstanceId) -> Option<ExpiredInstance> {
        self.entries.values().flat_map(|entry| entry.expired(None)).find(|it| it.id == id.as_str())
    }

    /// Returns all such instances of one service or of all, once for each balancer.
    pub(super) fn served_expired(&self, service: Option<&ServiceName>) -> Vec<ExpiredInstance> {
        let connected = self.entries.values().filter(|entry| entry.state == State::Connected);
        connected.flat_map(|entry| entry.expired(service.map(ServiceName::as_str))).collect()
    }

    /// Returns the ids of such instances of `service`, apart from those of `version`.
    pub fn expired_instances(&self, service: &ServiceName, version: Option<&str>) -> BTreeSet<String> {
        let expired = self.served_expired(Some(service)).into_iter();
        expired.filter(|it| Some(it.version.as_str()) != version).map(|it| it.id).collect()
    }

    /// Whether a balancer forwards TCP connections to `service`, which is being deployed.
    pub fn has_tcp_traffic(&self, service: &ServiceName) -> bool {
        self.connected(service).any(|entry| entry.forwards_tcp(service.as_str()))
    }

    /// Returns the names of the callers that reach `service` through the SDK, and report no results.
    pub fn unjudged_callers(&self, service: &ServiceName) -> Vec<&str> {
        let own = self
            .connected(service)
            .filter(|entry| !entry.is_balancer() && !entry.reports_results(service.as_str()));
        // The copies of one program have the same name.
        BTreeSet::from_iter(own.map(|entry| entry.participant.name.as_str())).into_iter().collect()
    }
}
