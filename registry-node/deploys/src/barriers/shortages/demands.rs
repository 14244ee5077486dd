//! Finds out which instances the routes, internal names and TCP ports select.
//!
//! The registry has the stored routes and the TCP ports. A balancer reports those routes of its file that select a version or a
//! tag. For the others and for internal names it reports only the services, unless it has more than 1,000 targets from the registry. A route to all
//! services is not checked.

use std::collections::{BTreeMap, BTreeSet};

use registry_catalog::{
    Catalog, ServiceName,
    tables::{KEY_SEPARATOR, Table},
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::barriers::{State, Tracker};

/// Selects instances of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Target {
    /// The version, or empty for all.
    pub version: String,
    /// A tag that the instances must have, or empty.
    pub tag: String,
}

/// A route or TCP listener in a balancer's file that selects only some instances of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileRoute {
    /// Its name.
    pub name: String,
    /// The service.
    pub service: ServiceName,
    /// It is served while any of these has an instance.
    pub targets: BTreeSet<Target>,
}

/// The routes of one service that have the same targets.
#[derive(Debug)]
pub(in crate::barriers) struct Demand {
    pub targets: BTreeSet<Target>,
    /// Names the first route, as the subject of a sentence.
    pub subject: String,
    pub routes: u32,
}

/// The demands on one service, in the order in which they were found.
#[derive(Debug, Default)]
pub(in crate::barriers) struct Demands {
    pub all: Vec<Demand>,
    positions: BTreeMap<BTreeSet<Target>, usize>,
}

impl Demands {
    /// Returns the demand with these targets. It is added without a route unless it exists.
    fn entry(&mut self, targets: BTreeSet<Target>, subject: impl FnOnce() -> String) -> &mut Demand {
        let position = *self.positions.entry(targets).or_insert_with_key(|targets| {
            self.all.push(Demand { targets: targets.clone(), subject: subject(), routes: 0 });
            self.all.len() - 1
        });
        &mut self.all[position]
    }

    /// Adds a route that may be one of those that are counted already.
    fn add_unless_known(&mut self, targets: BTreeSet<Target>, subject: impl FnOnce() -> String) {
        let demand = self.entry(targets, subject);
        demand.routes = demand.routes.max(1);
    }
}

/// Returns the demands on one service, or on each that has any.
pub(in crate::barriers) fn of_routes(
    tracker: &Tracker,
    catalog: &Catalog,
    only: Option<&ServiceName>,
) -> BTreeMap<ServiceName, Demands> {
    let mut services = BTreeMap::<ServiceName, Demands>::new();
    let is_wanted = |service: &str| only.is_none_or(|only| only.as_str() == service);
    let prefix = only.map(|service| format!("{service}{KEY_SEPARATOR}")).unwrap_or_default();
    for (key, row) in catalog.table(Table::Routes).with_prefix(&prefix) {
        let targets = stored_targets(&row.value);
        let service = Table::Routes.service_of(key).and_then(|name| ServiceName::new(name).ok());
        if let Some(service) = service.filter(|_| !targets.is_empty()) {
            let subject =
                || format!("the route {}", catalog.held_route(key).map_or(&**key, |held| held.name));
            services.entry(service).or_default().entry(targets, subject).routes += 1;
        }
    }
    for (service, settings) in catalog.settings().iter() {
        let calls = &settings.calls;
        if settings.internal && calls.tcp_port > 0 && is_wanted(service.as_str()) {
            let target = Target { tag: calls.tcp_tag.clone(), ..Target::default() };
            let demands = services.entry(service.clone()).or_default();
            demands.add_unless_known([target].into(), || format!("the TCP port {}", calls.tcp_port));
        }
    }
    for entry in tracker.entries.values().filter(|it| it.is_balancer() && it.state != State::Lost) {
        let balancer = &entry.participant.name;
        for route in entry.details().routes.iter().filter(|route| is_wanted(route.service.as_str())) {
            let demands = services.entry(route.service.clone()).or_default();
            demands.add_unless_known(route.targets.clone(), || {
                format!("the route {} at {balancer}", route.name)
            });
        }
        let selectors = entry.report.iter().flat_map(|report| &report.selectors);
        for (service, versions) in selectors.flat_map(|all| all.named_services()) {
            if is_wanted(service)
                && let Ok(service) = ServiceName::new(service)
            {
                let is_internal = catalog.settings().get(&service).is_some_and(|it| it.internal);
                // These stand for the routes from all sources, so they add nothing if a known route selects no more.
                let demands = services.entry(service).or_default();
                let selects_no_more = |demand: &Demand| {
                    versions.contains("") || demand.targets.iter().all(|it| versions.contains(&it.version))
                };
                if !demands.all.iter().any(selects_no_more) {
                    let target = |version: &String| Target { version: version.clone(), ..Target::default() };
                    let subject = || match is_internal {
                        true => "it is internal, and".to_owned(),
                        false => format!("its route at {balancer}"),
                    };
                    demands.add_unless_known(versions.iter().map(target).collect(), subject);
                }
            }
        }
    }
    services
}

/// Reads the targets of a stored route. One that redirects or responds by itself has none. The route is not compiled,
/// because its regexes would take too long.
pub fn stored_targets(json: &[u8]) -> BTreeSet<Target> {
    let route: Value = serde_json::from_slice(json).unwrap_or_default();
    // A version such as 2 is stored as a number, and a quoted weight as a string.
    let text = |value: &Value| match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let all = route["split"].as_array().map_or(std::slice::from_ref(&route), Vec::as_slice);
    let used = all.iter().filter(|target| !target["service"].is_null() && text(&target["weight"]) != "0");
    used.map(|target| Target { version: text(&target["version"]), ..Target::default() }).collect()
}
