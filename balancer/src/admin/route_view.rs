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
    /// The route's load-balancing strategy.
    strategy: &'static str,
    /// The conditions that a request must all meet, as text. Empty if there are none.
    conditions: Vec<String>,
    /// A description of what the route does with a request.
    takes: String,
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
    /// Returns the routes of `table`.
    pub fn all(table: &Table, traffic: &Traffic) -> Vec<Route> {
        let view = |(index, route): (usize, &route::Route)| {
            let counts = traffic.by_route.get(&*route.name).cloned().unwrap_or_default();
            let targets = targets(table, route);
            let primary = || targets.iter().filter(|target| !target.is_mirror);
            Route {
                name: route.name.clone(),
                strategy: route.load_balancing.strategy.name(),
                conditions: table.routes.conditions(index),
                takes: takes(table, route),
                endpoints: primary().map(|target| target.endpoints).sum(),
                in_rotation: primary().map(|target| target.in_rotation).sum(),
                targets,
                requests: counts.requests,
                errors: counts.errors,
            }
        };
        table.routes.iter().map(view).collect()
    }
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
