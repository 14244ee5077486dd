//! Finds the floating addresses that do not have exactly one holder.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use flux_client::Client;
use tokio::time::sleep;

use super::checks::{Finding, Severity};
use crate::drains;
use crate::floating::{self, Holders};

/// How long an address that is moving has no holder, or two.
const MOVE_TIME: Duration = Duration::from_secs(3);

/// Returns no finding if the reports cannot be read.
pub(super) async fn examine(client: &Client) -> Vec<Finding> {
    let mut all = floating::read(client).await.unwrap_or_default();
    if all.values().any(|it| it.holding.len() != 1) {
        sleep(MOVE_TIME).await;
        all = floating::read(client).await.unwrap_or(all);
    }
    let drained = Box::pin(drains::drained(client)).await;
    all.values_mut().for_each(|it| it.candidates.retain(|name| !drained.contains_key(name)));
    all.iter().map(|(address, holders)| judge(*address, holders)).collect()
}

fn judge(address: IpAddr, Holders { candidates, holding }: &Holders) -> Finding {
    let names = |names: &BTreeSet<String>| Vec::from_iter(names.iter().map(String::as_str)).join(", ");
    let (severity, message, remedy) = match (holding.len(), (candidates - holding).len()) {
        (0, _) => (
            Severity::Problem,
            format!("no host that the registry hears from holds the floating address {address}"),
            format!(
                "see `systemctl status flux-float` on the balancers' hosts, resume one that is drained, or run `registryctl \
                 hosts float {address}` there"
            ),
        ),
        (1, 0) => (
            Severity::Warning,
            format!("{} holds the floating address {address}, and no other host can take it", names(holding)),
            format!("run `registryctl hosts float {address}` on another host with a balancer, or bring back one that is down or drained"),
        ),
        (1, _) => (
            Severity::Ok,
            format!("{} holds {address}, and {} can take it", names(holding), names(&(candidates - holding))),
            String::new(),
        ),
        _ => (
            Severity::Problem,
            format!("several hosts hold the floating address {address}: {}", names(holding)),
            "let the firewalls pass VRRP (IP protocol 112) between these hosts, and remove the address from their own network \
             settings"
                .to_owned(),
        ),
    };
    Finding { check: "entry", severity, message, remedy }
}
