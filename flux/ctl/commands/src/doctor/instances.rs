//! Finds the instances that an operator has taken out, and the hosts that are drained.

use std::collections::BTreeMap;

use flux_client::internal::is_retiring;
use flux_client::{Client, Instance, Status};
use flux_input::command;
use flux_records::drain::HostDrain;
use flux_records::slot::SLOT_KEY;
use flux_records::wording::{count, some_of};
use flux_session::flags::instance::TURN_SERVICE;
use flux_session::output::time;

use super::checks::{About, Finding, Severity};
use crate::drains;

/// Returns no finding if the registry cannot be read, which other checks report.
pub(super) async fn examine(client: &Client, drained: &BTreeMap<String, HostDrain>) -> Vec<Finding> {
    let listed = Box::pin(client.list(None)).await.map(|answer| answer.value).unwrap_or_default();
    let mut findings = Vec::new();
    findings.extend(drained.iter().map(|(host, drain)| {
        Finding {
            check: "instances",
            about: About::Host(host.clone()),
            severity: Severity::Warning,
            message: format!(
                "{host} has been drained since {}, by {}: {}",
                time(drain.at_ms),
                drain.by,
                drain.why
            )
            .trim_end_matches(": ")
            .to_owned(),
            remedy: format!(
                "it gets no requests until you run `{resume}`",
                resume = command!("registryctl hosts resume {}", host),
            ),
        }
    }));
    // Only a supervised copy shows whether its drain is an operator's.
    let is_ordered = |instance: &&Instance| {
        let is_out = instance.status == Status::Maintenance
            || (instance.metadata.contains_key(SLOT_KEY) && !is_retiring(instance));
        is_out
            && instance.service != TURN_SERVICE
            && !drained.values().any(|drain| drains::covers(drain, instance))
    };
    for (status, state) in [(Status::Maintenance, "in maintenance"), (Status::Draining, "drained")] {
        let resting = listed.iter().filter(|instance| instance.status == status).filter(is_ordered);
        for (service, ids) in by_service(resting.map(|instance| (&instance.service, &instance.id))) {
            findings.push(Finding {
                check: "instances",
                about: About::Cluster,
                severity: Severity::Warning,
                message: format!("{service} has {} {state}: {}", count(ids.len(), "instance"), some_of(&ids)),
                remedy: "they get no requests until you run `registryctl up ID`".to_owned(),
            });
        }
    }
    findings
}

fn by_service<'a>(all: impl Iterator<Item = (&'a String, &'a String)>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut services = BTreeMap::<_, Vec<_>>::new();
    all.for_each(|(service, id)| services.entry(service.as_str()).or_default().push(id.as_str()));
    services
}
