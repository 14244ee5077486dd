//! Sorts the balancers' reports by service, so that the states of all services need only one look at each balancer.

use std::{collections::BTreeMap, sync::Arc};

use flux_records::{Cause, Notice, Topic};
use registry_catalog::{
    Catalog, InstanceId, Record, ServiceName,
    tables::{KEY_SEPARATOR, Table},
};

use super::{
    ObstacleKind, Shortage, State, Tracker,
    shortages::{Demands, Opinions, Supply, of_routes},
};

/// Whether any balancer serves.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Balancers<'a> {
    /// None is on the roster.
    None,
    /// These are on the roster, and all are silent or have stopped.
    Absent(Vec<&'a str>),
    /// None has reported to this leader, but one still may.
    Unreported,
    /// At least one reports.
    Connected { takes_routes: bool },
}

/// What the connected balancers say about one service. Each entry starts with the name of a balancer.
#[derive(Debug, Default)]
pub(crate) struct Reported<'a> {
    pub notices: Vec<(&'a str, &'a Notice)>,
    /// The key of each stored route that is not served, and the reason.
    pub failed_routes: Vec<(&'a str, &'a str, &'a str)>,
    /// The instances that have failed a check or requests at a balancer, with the reason.
    pub avoided: BTreeMap<&'a InstanceId, (&'a str, &'a str)>,
}

/// The instances of one service, and the routes that need them.
pub(crate) struct Instances {
    /// Whether a route, an internal name or a TCP port names the service.
    pub is_routed: bool,
    /// Whether an instance may be getting requests.
    pub has_usable: bool,
    pub unhealthy: Vec<(Arc<Record>, String)>,
    pub unserved: Vec<Shortage>,
}

/// The balancers' reports at one moment.
pub(crate) struct Survey<'a> {
    pub balancers: Balancers<'a>,
    catalog: &'a Catalog,
    opinions: Opinions<'a>,
    demands: BTreeMap<ServiceName, Demands>,
    services: BTreeMap<&'a str, Reported<'a>>,
}

impl<'a> Survey<'a> {
    /// Covers the service `only`, or all.
    pub fn new(tracker: &'a Tracker, catalog: &'a Catalog, only: Option<&'a ServiceName>) -> Survey<'a> {
        let prefix = only.map(|service| format!("{service}{KEY_SEPARATOR}")).unwrap_or_default();
        let mut services = BTreeMap::<&str, Reported<'_>>::new();
        for entry in tracker.entries.values().filter(|it| it.is_balancer() && it.state == State::Connected) {
            let name = entry.participant.name.as_str();
            for topic in [Topic::Traffic, Topic::Routes, Topic::ClosedPorts] {
                for notice in entry.notices(topic, only.map(ServiceName::as_str)) {
                    if let Some(service) = troubled_service(notice) {
                        services.entry(service).or_default().notices.push((name, notice));
                    }
                }
            }
            for (key, reason) in entry.failed_routes(&prefix) {
                let service = Table::Routes.service_of(key).unwrap_or_default();
                services.entry(service).or_default().failed_routes.push((name, key, reason));
            }
            for (id, obstacle) in entry.report.iter().flat_map(|report| &report.obstacles) {
                let has_failed = obstacle.cause.is_failed_check() || obstacle.cause == Cause::Ejected;
                if obstacle.kind == ObstacleKind::NotReady
                    && has_failed
                    && let Some(record) = catalog.get(id)
                {
                    let avoided = &mut services.entry(record.service().as_str()).or_default().avoided;
                    avoided.entry(id).or_insert((name, &obstacle.reason));
                }
            }
        }
        Survey {
            balancers: tracker.balancers(),
            catalog,
            opinions: Opinions::new(tracker),
            demands: of_routes(tracker, catalog, only),
            services,
        }
    }

    /// Iterates over the names of the services that a route names or a balancer reports on. It may repeat a name.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        self.demands.keys().map(ServiceName::as_str).chain(self.services.keys().copied())
    }

    /// Removes and returns all that is known about `service`.
    pub fn take(&mut self, service: &ServiceName) -> (Instances, Reported<'a>) {
        let demands = self.demands.remove(service).unwrap_or_default();
        let is_routed = !demands.all.is_empty();
        let supply = Supply::new(&self.opinions, self.catalog, service, demands);
        let instances = Instances {
            is_routed,
            has_usable: supply.has_usable(),
            unhealthy: supply.unhealthy().map(|(record, why)| (record.clone(), why.to_owned())).collect(),
            unserved: supply.unserved(),
        };
        (instances, self.services.remove(service.as_str()).unwrap_or_default())
    }
}

/// Returns the service of a notice that says that something is wrong.
fn troubled_service(notice: &Notice) -> Option<&str> {
    match notice {
        Notice::Expired(instance) => Some(&instance.service),
        Notice::LessTraffic { service, .. }
        | Notice::Overloaded { service, .. }
        | Notice::ClosedPort { service, .. }
        | Notice::Route { service, rejection: Some(_), .. } => Some(service),
        _ => None,
    }
}

impl Tracker {
    fn balancers(&self) -> Balancers<'_> {
        let all = || self.entries.values().filter(|entry| entry.is_balancer());
        let connected = || all().filter(|entry| entry.state == State::Connected);
        if connected().any(|entry| entry.report.is_some()) {
            // One that has not reported may take them.
            let takes_routes = all().any(|entry| entry.takes_routes() || entry.report.is_none());
            return Balancers::Connected { takes_routes };
        }
        if connected().next().is_some() {
            return Balancers::Unreported;
        }
        let silent = all().map(|entry| entry.participant.name.as_str());
        let names = Vec::from_iter(silent.chain(self.stopped.iter().map(String::as_str)));
        if names.is_empty() { Balancers::None } else { Balancers::Absent(names) }
    }
}
