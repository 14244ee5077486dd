//! The JSON form of a route, with its conditions, its targets and its traffic.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;

use crate::http::explain::named;
use crate::route::{self, Action, Mirror};
use crate::table::Table;
use crate::telemetry::metrics::Traffic;

/// The current state of one route.
#[derive(Serialize, JsonSchema)]
pub struct Route {
    /// The route's name in metrics and logs.
    name: Arc<str>,
    /// Where the route is defined: `file`, `registry`, `internal`, `traefik` or `fabio`.
    source: &'static str,
    /// The service that stores the route or has it in its tags. Absent for a route of the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    owner: Option<Arc<str>>,
    /// Why the balancer cannot serve the route, which then responds with 503.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    problem: Option<String>,
    /// The route's load-balancing strategy.
    strategy: &'static str,
    /// The conditions that a request must all meet, as text. Empty if there are none.
    conditions: Vec<String>,
    /// A description of what the route does with a request.
    takes: String,
    /// The route's policies and optional features, as text.
    options: Vec<String>,
    /// The route's services that are paused or stopped, as text. Absent if there is none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    paused: Vec<String>,
    /// The instances that get the route's requests. Empty if the balancer responds itself.
    targets: Vec<Target>,
    /// The number of endpoints in the route's pools.
    endpoints: usize,
    /// The number of those endpoints that get new requests.
    in_rotation: usize,
    /// Completed requests since startup.
    requests: u64,
    /// Completed requests with a 5xx status.
    errors: u64,
}

/// A destination of a route's requests.
#[derive(Serialize, JsonSchema)]
struct Target {
    /// A description of the selected instances.
    instances: String,
    /// The configured share of the route's requests.
    percent: f64,
    /// Whether the target gets copies, whose responses are discarded.
    is_mirror: bool,
    /// The number of selected endpoints.
    endpoints: usize,
    /// The number of those endpoints that get new requests.
    in_rotation: usize,
}

impl Route {
    /// Returns the routes at `indexes`.
    pub fn list(table: &Table, indexes: &[usize], traffic: &Traffic) -> Vec<Route> {
        let view = |&index: &usize| {
            let (route, origin) = (table.routes.get(index), table.routes.origin(index));
            let counts = traffic.by_route.get(&*route.name).cloned().unwrap_or_default();
            let targets = targets(table, route);
            let primary = || targets.iter().filter(|target| !target.is_mirror);
            Route {
                name: route.name.clone(),
                source: table.routes.source(index).name(),
                owner: origin.map(|origin| origin.service.clone()),
                problem: origin.and_then(|origin| origin.problem.clone()),
                strategy: route.load_balancing.strategy.name(),
                conditions: table.routes.conditions(index),
                takes: takes(table, route),
                options: route.policies_and_options(),
                paused: paused(table, route),
                endpoints: primary().map(|target| target.endpoints).sum(),
                in_rotation: primary().map(|target| target.in_rotation).sum(),
                targets,
                requests: counts.requests,
                errors: counts.errors,
            }
        };
        indexes.iter().map(view).collect()
    }
}

/// Returns the indexes of the file's routes, then of those with a problem, and then of the others by name.
pub fn in_order(routes: &route::Routes) -> Vec<usize> {
    let mut all: Vec<_> = routes.iter().collect();
    // An internal service has two routes, which share their name and their counts.
    all.retain(|&(index, route)| {
        routes.source(index) != route::Source::Internal || route.rewrite.prefix.is_none()
    });
    all.sort_by_key(|&(index, route)| {
        routes.origin(index).map(|of| (of.problem.is_none(), &route.name, &of.service))
    });
    all.into_iter().map(|(index, _)| index).collect()
}

fn paused(table: &Table, route: &route::Route) -> Vec<String> {
    let is_target = |service: &str| {
        route.targets(0).any(|target| {
            table.routes.selector(target.selector).service.as_deref().is_none_or(|own| own == service)
        })
    };
    let pauses = table.pauses.iter().filter(|(service, _)| is_target(service));
    pauses.map(|(service, pause)| format!("{service} is {}", pause.mode)).collect()
}

fn targets(table: &Table, route: &route::Route) -> Vec<Target> {
    let Action::Forward(targets) = &route.action else { return Vec::new() };
    let view = |selector: usize, percent: f64, is_mirror: bool| Target {
        instances: named(table.routes.selector(selector)),
        percent,
        is_mirror,
        endpoints: table.pool(selector, table).entries().len(),
        in_rotation: table.pool(selector, table).shares().count(),
    };
    let total: f64 = targets.iter().map(|target| f64::from(target.weight)).sum();
    let primary =
        targets.iter().map(|target| view(target.selector, 100.0 * f64::from(target.weight) / total, false));
    primary.chain(route.mirror.map(|mirror| view(mirror.selector, mirror.percent, true))).collect()
}

fn takes(table: &Table, route: &route::Route) -> String {
    let instances = |selector: usize| named(table.routes.selector(selector));
    let action = match &route.action {
        Action::Forward(targets) => {
            let share =
                |target: &route::Target| format!("{} (weight {})", instances(target.selector), target.weight);
            targets.iter().map(share).collect::<Vec<_>>().join(", ")
        }
        Action::Redirect(redirect) => format!("no backend: redirects with {}", redirect.status),
        Action::Respond(own) => format!("no backend: responds with {}", own.status),
        Action::NoRoute => "no backend: handles requests that match no route".to_owned(),
    };
    match route.mirror {
        Some(Mirror { selector, percent }) => {
            format!("{action}; {percent} % copied to {}", instances(selector))
        }
        None => action,
    }
}
