//! Finds the hosts whose balancer the registry does not hear from, although the roster lists none as silent.

use std::collections::BTreeMap;

use flux_client::ParticipantState;
use flux_input::command;
use flux_records::drain::HostDrain;
use flux_session::Session;
use flux_session::registry::host_list::{fetch_brief, has_role};

use super::checks::{About, Finding, Severity};
use crate::balancers;

/// If the lists cannot be read, the check of the balancers says so.
pub(super) async fn examine(session: &Session<'_>, drained: &BTreeMap<String, HostDrain>) -> Vec<Finding> {
    let (Ok(hosts), Ok(roster)) =
        tokio::join!(fetch_brief(session), Box::pin(balancers::with_stopped(&session.client)))
    else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for host in hosts.iter().filter(|host| has_role(host, "balancer") || has_role(host, "internal")) {
        let name = &host.name;
        let own = Vec::from_iter(roster.value.iter().filter(|it| it.name == *name && it.service.is_empty()));
        if drained.contains_key(name) || own.iter().any(|it| it.state != ParticipantState::Stopped) {
            continue;
        }
        let message = match own.first() {
            Some(stopped) => {
                format!(
                    "the balancer of {name} stopped {} s ago, and has not reached the registry since",
                    stopped.silent.as_secs()
                )
            }
            None => format!("the balancer of {name} is not on the roster"),
        };
        let remedy = format!(
            "run `systemctl start flux-balancer` on {name}; if it runs already, it serves a stale catalog, and its log says \
             why; if the host needs no balancer, run `{remove}` while that is listed as stopped; if the host is meant to \
             be down, run `{drain}` or `{hosts_remove}`",
            remove = command!("registryctl balancers remove {}", name),
            drain = command!("registryctl hosts drain {}", name),
            hosts_remove = command!("registryctl hosts remove {}", name),
        );
        findings.push(Finding {
            check: "balancers",
            about: About::Host(name.clone()),
            severity: Severity::Problem,
            message,
            remedy,
        });
    }
    findings
}
