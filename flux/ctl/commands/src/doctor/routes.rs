//! Finds the routes that a balancer does not serve, and the public ones that look internal.

use flux_client::{Client, RouteInfo, RouteState};
use flux_input::command;
use flux_records::internal::SUFFIX;
use flux_session::registry::exposure::{is_open, private_host};

use super::checks::{About, Finding, Severity, count};
use crate::routes::states;

/// The most routes that get a finding of their own.
const NAMED_MAX: usize = 20;

/// Returns no finding if the routes cannot be listed. Other checks report a missing leader.
pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let Ok(list) = client.routes(None).await else { return Vec::new() };
    let mut findings: Vec<Finding> = list.value.routes.iter().filter_map(finding).collect();
    findings.sort_by_key(|finding| finding.severity != Severity::Problem);
    if findings.len() > NAMED_MAX {
        let message = format!("not served everywhere: {}", count(findings.len() - NAMED_MAX, "more route"));
        let remedy = "`registryctl routes` lists them".to_owned();
        findings.truncate(NAMED_MAX);
        findings.push(Finding {
            check: "routes",
            about: About::Cluster,
            severity: Severity::Warning,
            message,
            remedy,
        });
    }
    findings.extend(list.value.routes.iter().filter_map(looks_internal).take(NAMED_MAX));
    findings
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

fn finding(RouteInfo { service, name, definition, balancers, .. }: &RouteInfo) -> Option<Finding> {
    let has_failed = balancers.iter().any(|at| at.state == RouteState::Failed);
    let (severity, remedy) = if has_failed && definition.is_empty() {
        (Severity::Warning, "correct the instance's tags, or that balancer's configuration")
    } else if has_failed {
        (
            Severity::Problem,
            "correct that balancer's configuration, such as `policies` in balancer.yaml, or change the route",
        )
    } else if !balancers.is_empty() && balancers.iter().all(|at| at.state == RouteState::Off) {
        (Severity::Warning, "set registryRoutes: true in a balancer's configuration")
    } else {
        return None;
    };
    let message = format!("the route {name} of {service}: {}", states(balancers));
    Some(Finding { check: "routes", about: About::Cluster, severity, message, remedy: remedy.to_owned() })
}
