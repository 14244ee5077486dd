//! Finds the services and instances that fail their requests.

use flux_client::tables::notices;
use flux_client::{Client, ServiceTraffic, Traffic, TrafficSummary};
use flux_input::command;
use flux_records::{Notice, Topic};
use proto::registry::v1::participant::State;

use super::checks::{About, Finding, Severity, count};
use crate::traffic::{Notes, percent};

/// The number of instances that a finding names.
const NAMED_MAX: usize = 5;

/// Returns a problem for each failing service, and a warning for each that only has failing or degraded instances.
pub(super) fn judge(traffic: &Traffic, notes: &Notes) -> Vec<Finding> {
    let findings: Vec<Finding> = traffic
        .services
        .iter()
        .filter_map(|it| finding(it).or_else(|| degraded(&it.service, notes)))
        .collect();
    if !findings.is_empty() {
        return findings;
    }
    let message = match traffic.services.iter().filter(|service| service.summary.attempts > 0).count() {
        0 => "no service has had requests in the last minute".to_owned(),
        busy => format!("{} with requests in the last minute, none failing", count(busy, "service")),
    };
    vec![Finding {
        check: "traffic",
        about: About::Cluster,
        severity: Severity::Ok,
        message,
        remedy: String::new(),
    }]
}

/// Returns a problem for each service whose requests a balancer keeps refusing, and none if the reports cannot be read.
pub(super) async fn examine_overloads(client: &Client) -> Vec<Finding> {
    let mut findings = Vec::new();
    for report in client.reports_on(Topic::Traffic, None).await.unwrap_or_default() {
        let Some(balancer) = report.participant.as_ref().filter(|it| it.state() == State::Connected) else {
            continue;
        };
        for notice in notices(&report) {
            let Notice::Overloaded { service, detail } = notice else { continue };
            findings.push(Finding {
                check: "traffic",
                about: About::Cluster,
                severity: Severity::Problem,
                message: format!(
                    "the balancer {} keeps refusing requests for {service} at their limit: {detail}",
                    balancer.name
                ),
                remedy: format!(
                    "see `{instances}`; repair or add instances, or raise --max-requests",
                    instances = command!("registryctl instances {}", service),
                ),
            });
        }
    }
    findings
}

fn degraded(service: &str, notes: &Notes) -> Option<Finding> {
    let (id, note) = notes.iter().find(|(_, note)| note.is_degraded && note.service == service)?;
    Some(Finding {
        check: "traffic",
        about: About::Cluster,
        severity: Severity::Warning,
        message: format!("{service} is degraded: {id} at {}", note.text),
        remedy: format!(
            "see `{instances}`; repair or add instances, or raise a limit that is reached",
            instances = command!("registryctl instances {}", service),
        ),
    })
}

fn finding(ServiceTraffic { service, summary, versions, instances, .. }: &ServiceTraffic) -> Option<Finding> {
    if !summary.failing && instances.is_empty() {
        return None;
    }
    let failed = |summary: &TrafficSummary| format!("{} of {}", summary.failures, summary.attempts);
    let mut message =
        format!("{service} failed {} requests ({}) in the last minute", failed(summary), percent(summary));
    for version in versions.iter().filter(|version| version.summary.failing && !version.version.is_empty()) {
        message += &format!("; version {} failed {}", version.version, failed(&version.summary));
    }
    if !instances.is_empty() {
        let named: Vec<&str> =
            instances.iter().take(NAMED_MAX).map(|instance| instance.id.as_str()).collect();
        let rest = if instances.len() > NAMED_MAX { ", ..." } else { "" };
        message += &format!("; {}: {}{rest}", count(instances.len(), "failing instance"), named.join(", "));
    }
    Some(Finding {
        check: "traffic",
        // Only the instances that are still registered are listed.
        about: if instances.is_empty() { About::LossOfAny } else { About::Cluster },
        severity: if summary.failing { Severity::Problem } else { Severity::Warning },
        message,
        remedy: format!(
            "read the output of the instances that `{instances}` shows as failing, as with `{logs}`; if a deploy caused \
             this, run `{rollback}`",
            instances = command!("registryctl instances {}", service),
            logs = command!("registryctl logs {}", service),
            rollback = command!("registryctl rollback {}", service),
        ),
    })
}
