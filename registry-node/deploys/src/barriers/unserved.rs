//! Finds the routes whose requests no instance can take.
//!
//! Stored routes are checked one by one. For its other routes, a balancer reports only the services and versions that they
//! name. Those count as one route for each service, and are not checked if the balancer has more than 1,000 targets from
//! the registry. A route to all services is never reported.

use std::collections::{BTreeMap, BTreeSet};

use registry_catalog::{Catalog, Record, ServiceName, Status, tables::Table};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{State, Tracker, deploys::Readiness};

/// The routes of one service that have no instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnservedRoutes {
    /// The service.
    pub service: ServiceName,
    /// Their number, which may be 0.
    pub count: u32,
    /// Names the first route and the cause.
    pub problem: String,
}

/// The versions that a route sends requests to. The empty version selects all.
type Targets = BTreeSet<String>;

/// The routes of one service, grouped by their targets.
#[derive(Default)]
struct Routes<'a> {
    /// The key of the first stored route, and the number of routes.
    stored: BTreeMap<Targets, (&'a str, u32)>,
    /// A balancer whose routes from all sources have these targets between them.
    reported: BTreeMap<&'a Targets, &'a str>,
}

impl Tracker {
    /// Describes in name order each service that a route names. A paused or stopped one has no unserved route.
    pub fn unserved_routes(&self, catalog: &Catalog) -> Vec<UnservedRoutes> {
        let mut services = BTreeMap::<&str, Routes<'_>>::new();
        for (key, row) in catalog.table(Table::Routes).with_prefix("") {
            let targets = targets(&row.value);
            if let Some(service) = Table::Routes.service_of(key).filter(|_| !targets.is_empty()) {
                services.entry(service).or_default().stored.entry(targets).or_insert((&**key, 0)).1 += 1;
            }
        }
        let connected = self.entries.values().filter(|entry| entry.state == State::Connected);
        for entry in connected.filter(|entry| entry.participant.service.is_none()) {
            let selectors = entry.report.as_ref().and_then(|report| report.selectors.as_ref());
            for (service, targets) in selectors.into_iter().flat_map(|all| all.named_services()) {
                let routes = services.entry(service.as_str()).or_default();
                routes.reported.entry(targets).or_insert(entry.participant.name.as_str());
            }
        }
        let named =
            services.into_iter().filter_map(|(name, routes)| Some((ServiceName::new(name).ok()?, routes)));
        named
            .map(|(service, routes)| {
                let (count, problem) = self.count_unserved(catalog, &service, &routes).unwrap_or_default();
                UnservedRoutes { service, count, problem }
            })
            .collect()
    }

    fn count_unserved(
        &self,
        catalog: &Catalog,
        service: &ServiceName,
        routes: &Routes<'_>,
    ) -> Option<(u32, String)> {
        if catalog.table(Table::Pauses).get(service.as_str()).is_some() {
            return None;
        }
        let stored = routes.stored.iter().filter_map(|(targets, &(key, count))| {
            let lack = self.lack(catalog, service, targets)?;
            let name = catalog.held_route(key).map_or(key, |held| held.name);
            Some((count, format!("the route {name} has {lack}")))
        });
        stored.reduce(|first, next| (first.0 + next.0, first.1)).or_else(|| {
            routes.reported.iter().find_map(|(targets, balancer)| {
                let lack = self.lack(catalog, service, targets)?;
                let problem = match catalog.settings().get(service).is_some_and(|settings| settings.internal)
                {
                    true => format!("it is internal, and has {lack}"),
                    false => format!("its route at {balancer} has {lack}"),
                };
                Some((1, problem))
            })
        })
    }

    /// Says what is missing, unless one of the `targets` has an instance that takes requests.
    fn lack(&self, catalog: &Catalog, service: &ServiceName, targets: &Targets) -> Option<String> {
        let is_selected =
            |record: &Record| targets.contains("") || targets.contains(record.spec.version.as_str());
        let (mut is_registered, mut failure) = (false, None);
        for record in catalog.members(service).filter(|record| is_selected(record)) {
            is_registered = true;
            if record.spec.status == Status::Up {
                let Readiness::Unhealthy(why) = self.readiness(record) else { return None };
                failure = Some(why);
            }
        }
        let version = targets.first().filter(|version| !version.is_empty());
        let of = version.map(|version| format!(" of version {version}")).unwrap_or_default();
        Some(match failure {
            Some(why) => format!("no healthy instance{of}: {why}"),
            None if is_registered => format!("no instance{of} that is up"),
            None => format!("no instance{of}"),
        })
    }
}

/// Reads the targets of a stored route. One that redirects or responds by itself has none. The route is not compiled,
/// because its regexes would take too long.
fn targets(json: &[u8]) -> Targets {
    let route: Value = serde_json::from_slice(json).unwrap_or_default();
    // A version such as 2 is stored as a number, and a quoted weight as a string.
    let text = |value: &Value| match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let all = route["split"].as_array().map_or(std::slice::from_ref(&route), Vec::as_slice);
    let used = all.iter().filter(|target| !target["service"].is_null() && text(&target["weight"]) != "0");
    used.map(|target| text(&target["version"])).collect()
}
