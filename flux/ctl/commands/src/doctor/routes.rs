//! Finds the rejected routes that belong to no service, and the public ones that look internal.

use flux_client::{Client, RouteInfo, RouteState};
use flux_input::command;
use flux_records::internal::SUFFIX;
use flux_session::registry::exposure::{is_open, private_host};

use super::checks::{About, Finding, Severity};

/// The most findings of each kind.
const NAMED_MAX: usize = 20;

/// Returns no finding if the routes cannot be listed. Other checks report a missing leader.
pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let Ok(list) = client.routes(None).await else { return Vec::new() };
    let routes = || list.value.routes.iter();
    routes()
        .filter_map(rejected)
        .take(NAMED_MAX)
        .chain(routes().filter_map(looks_internal).take(NAMED_MAX))
        .collect()
}

/// A name that no public DNS server knows protects nothing, because a client chooses its `Host`.
fn looks_internal(RouteInfo { service, name, definition, .. }: &RouteInfo) -> Option<Finding> {
    let host = match definition.as_str() {
        // Only the name of a route from a file or a tag is known. It starts with the host by default.
        "" => name.split(['/', ' ', ',']).find(|word| word.ends_with(SUFFIX))?.to_owned(),
        definition => private_host(definition).filter(|_| is_open(definition))?,
    };
    Some(Finding {
        check: "routes",
        about: About::Cluster,
        severity: Severity::Warning,
        message: format!(
            "the route {name} of {service} looks internal, but public listeners serve it for `Host: {host}`"
        ),
        remedy: format!(
            "remove the route, or give it a policy; callers with `{uses}` need none once it has --internal",
            uses = command!("--uses {}", service),
        ),
    })
}

/// The state of a service has the problems of its own routes.
fn rejected(RouteInfo { service, problem, balancers, .. }: &RouteInfo) -> Option<Finding> {
    let has_failed = service.is_empty() && balancers.iter().any(|at| at.state == RouteState::Failed);
    let message = problem.clone().filter(|_| has_failed)?;
    let remedy = "correct that balancer's configuration".to_owned();
    Some(Finding { check: "routes", about: About::Cluster, severity: Severity::Warning, message, remedy })
}
