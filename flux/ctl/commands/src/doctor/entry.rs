//! Finds the floating addresses that do not have exactly one holder, and the hosts that cannot take theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use flux_records::FloatingAddress;
use flux_records::drain::HostDrain;
use flux_records::floating::Obstacle;
use flux_session::Session;
use flux_session::registry::host_list::{fetch_brief, has_role};
use tokio::time::sleep;

use super::checks::{About, Finding, Severity};
use crate::balancers;
use crate::floating::{self, Holders};

/// How long an address that is moving has no holder or two, and how long a host takes to become a candidate.
const MOVE_TIME: Duration = Duration::from_secs(3);

/// Returns no finding if the reports cannot be read.
pub(super) async fn examine(session: &Session<'_>, drained: &BTreeMap<String, HostDrain>) -> Vec<Finding> {
    let client = &session.client;
    let all = floating::read(client).await.unwrap_or_default();
    if all.is_empty() {
        return Vec::new();
    }
    let drained: BTreeSet<String> = drained.keys().cloned().collect();
    // Another check names the hosts whose balancer is not connected.
    let roster = Box::pin(balancers::with_stopped(client)).await.map(|it| it.value).unwrap_or_default();
    let is_connected = |name: &str| {
        roster.iter().any(|it| it.name == name && it.state == flux_client::ParticipantState::Connected)
    };
    let hosts = fetch_brief(session).await.unwrap_or_default().into_iter();
    let hosts = hosts.filter(|host| has_role(host, "balancer") && is_connected(&host.name));
    let hosts: BTreeSet<String> = hosts.map(|host| host.name).collect();

    let findings = judge(&all, &hosts, &drained);
    if findings.iter().all(|finding| finding.severity == Severity::Ok) {
        return findings;
    }
    sleep(MOVE_TIME).await;
    floating::read(client).await.map_or(findings, |all| judge(&all, &hosts, &drained))
}

/// `hosts` are those with a connected balancer.
fn judge(
    all: &BTreeMap<IpAddr, Holders>,
    hosts: &BTreeSet<String>,
    drained: &BTreeSet<String>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (address, holders) in all {
        findings.push(judge_address(*address, holders, drained));
        findings.extend(judge_differences(*address, holders));
        for (name, state) in holders.connected.iter().filter(|(name, _)| hosts.contains(*name)) {
            let has_company = holders.connected.len() > 1;
            findings.extend(judge_host(name, state, drained.contains(name), has_company));
        }
    }
    let Some(address) = all.keys().next() else { return findings };
    for name in hosts.iter().filter(|name| all.values().all(|it| !it.connected.contains_key(*name))) {
        findings.push(finding(
            Severity::Warning,
            format!("{name} has a balancer, but is not set up to take the floating address {address}"),
            format!("run `registryctl hosts float {address}` on {name}, with --on-takeover if the other hosts have that"),
        ));
    }
    findings
}

fn judge_address(address: IpAddr, holders: &Holders, drained: &BTreeSet<String>) -> Finding {
    let names = |names: &BTreeSet<&str>| Vec::from_iter(names.iter().copied()).join(", ");
    let holding = holders.holding();
    let mut standbys = &holders.candidates() - &holding;
    standbys.retain(|name| !drained.contains(*name));
    if holding.len() > 1 {
        finding(
            Severity::Problem,
            format!("several hosts hold the floating address {address}: {}", names(&holding)),
            format!(
                "let the firewalls pass VRRP (IP protocol 112) between these hosts, remove the address from their own network \
                 settings, and run `registryctl hosts float {address} --on all`"
            ),
        )
    } else if !holders.connected.values().any(FloatingAddress::is_served) {
        finding(
            Severity::Problem,
            format!("no host that the registry hears from holds the floating address {address}"),
            format!("resume a host that is drained, or run `registryctl hosts float {address} --on all`"),
        )
    } else if standbys.is_empty() {
        let lone = finding(
            Severity::Warning,
            format!(
                "{} holds the floating address {address}, and no other host can take it",
                names(&holding)
            ),
            format!(
                "run `registryctl hosts float {address}` on another host with a balancer, or bring back one that is down or drained"
            ),
        );
        Finding { about: About::LossOfAny, ..lone }
    } else {
        let message = format!("{} holds {address}, and {} can take it", names(&holding), names(&standbys));
        finding(Severity::Ok, message, String::new())
    }
}

/// Names the hosts at which visitors of the address would not get what they get at another.
fn judge_differences(address: IpAddr, holders: &Holders) -> Vec<Finding> {
    let has_takeover = |state: &FloatingAddress| state.guard.map(|it| it.has_takeover);
    let mut findings = Vec::new();
    for (name, state) in &holders.connected {
        if has_takeover(state) == Some(false)
            && let Some((other, _)) = holders.all().find(|(_, it)| has_takeover(it) == Some(true))
        {
            findings.push(finding(
                Severity::Warning,
                format!("{name} has no --on-takeover for {address}, although {other} has one"),
                format!(
                    "run `registryctl hosts float {address} --on all --on-takeover COMMAND` with that command"
                ),
            ));
        }
        let own = &holders.listeners[name];
        let lacking =
            holders.listeners.iter().find_map(|(other, its)| Some((other, its.difference(own).next()?)));
        if let Some((other, listener)) = lacking {
            findings.push(finding(
                Severity::Warning,
                format!("{name} lacks the listener {listener}, at which {other} would serve {address}"),
                "unless that is intended, give all balancers the same ports with `registryctl hosts ports`"
                    .to_owned(),
            ));
        }
    }
    findings
}

/// `has_company` says whether the registry hears from another host with the same address.
fn judge_host(name: &str, state: &FloatingAddress, is_drained: bool, has_company: bool) -> Option<Finding> {
    let address = state.address;
    let repeat = format!("run `registryctl hosts float {address}` on {name}");
    let open_ports = format!(
        "repair the networks of {name}, and let the firewalls pass HTTP between the hosts, also on the visitors' network"
    );
    let (severity, remedy) = match state.obstacle() {
        None if state.guard.is_some_and(|it| it.is_cut_off) && has_company => {
            let message = format!(
                "{name} reaches too few of the other hosts, so it cannot tell which should have {address}"
            );
            return Some(finding(Severity::Warning, message, open_ports));
        }
        None if state.guard.is_some() => return None,
        None if state.can_take || state.is_held => {
            return Some(finding(
                Severity::Warning,
                format!(
                    "an earlier release has set up {address} on {name}, so the state of its keepalived is unknown"
                ),
                format!("upgrade all hosts, and run `registryctl hosts float {address} --on all`"),
            ));
        }
        None | Some(Obstacle::Unknown) => (Severity::Warning, repeat),
        Some(Obstacle::Unready) if is_drained => return None,
        Some(Obstacle::Unready) => {
            (Severity::Warning, format!("see `systemctl status flux-balancer` on {name}"))
        }
        Some(Obstacle::CutOff) => (Severity::Warning, open_ports),
        Some(Obstacle::Stopped | Obstacle::NoGuard) => (Severity::Problem, repeat),
        Some(Obstacle::Fault) => (
            Severity::Problem,
            format!("bring up the interface or the address that `journalctl -u flux-float` names on {name}"),
        ),
        Some(Obstacle::TakeoverFailed) => (
            Severity::Problem,
            format!("correct the cause, which `journalctl -t flux-takeover` shows, and {repeat}"),
        ),
    };
    let verb = if state.is_held { "keep" } else { "take" };
    let message = format!("{name} cannot {verb} the floating address {address}: {}", floating::cause(state));
    Some(Finding { about: About::Host(name.to_owned()), ..finding(severity, message, remedy) })
}

fn finding(severity: Severity, message: String, remedy: String) -> Finding {
    Finding { check: "entry", about: About::Cluster, severity, message, remedy }
}
