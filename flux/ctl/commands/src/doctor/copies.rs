//! Finds the hosts that lack copies, and the routes that have no instance. Does no I/O.

use flux_client::{Error, Placement};
use flux_input::command;
use proto::registry::v1::UnservedRoutes;

use super::checks::{About, Finding, Severity, count};
use crate::availability::{Availability, Services};
use crate::expired::Served;

/// A host with this many recent restarts gets a warning, although its copies are ready at the moment.
const RESTARTS_WARNED_FROM: u32 = 3;

pub(super) fn judge(
    services: &Result<Services, Error>,
    expired: &[Served],
    unchecked: Severity,
) -> Vec<Finding> {
    let services = match services {
        Ok(services) => services,
        Err(error) => {
            let message = format!("cannot check the copies and routes of the services: {error}");
            let remedy = "this check needs a leader, and a token with the grant read".to_owned();
            return vec![Finding {
                check: "copies",
                about: About::Cluster,
                severity: unchecked,
                message,
                remedy,
            }];
        }
    };
    let mut findings: Vec<Finding> =
        services.values().flat_map(|service| service.lacking()).map(host).collect();
    let placed = services.values().filter(|service| !service.placements.is_empty()).count();
    if findings.is_empty() && placed > 0 {
        let message = format!("{} under `run`, and no host lacks a copy", count(placed, "service"));
        findings.push(Finding {
            check: "copies",
            about: About::Cluster,
            severity: Severity::Ok,
            message,
            remedy: String::new(),
        });
    }
    let placements = services.values().flat_map(|service| &service.placements);
    findings.extend(placements.flat_map(|it| [crashes(it), command(it)]).flatten());
    findings.extend(services.iter().flat_map(|(name, service)| differences(name, service)));
    // Expired instances that serve have a finding of their own.
    let unserved = services.values().filter_map(|service| service.unserved.as_ref());
    let is_served = |service: &str| expired.iter().any(|it| it.instance.service == service);
    findings.extend(
        unserved
            .filter(|routes| !is_served(&routes.service))
            .map(|routes| route(routes, &services[&routes.service].placements)),
    );
    findings
}

fn host(Placement { service, host, installed, copies, ready, problem, .. }: &Placement) -> Finding {
    let message = match ready {
        0 => format!("{service} has no ready copy on {host}: {problem}"),
        _ => format!("{service} has {ready} of {copies} copies ready on {host}: {problem}"),
    };
    let unit = if *installed {
        format!(
            ", or `{status}` on that host; if it lacks the release, repeat `install` with --on all and --upload",
            status = command!("systemctl status flux-run@{}", service),
        )
    } else {
        String::new()
    };
    let remedy = format!(
        "see `{logs}`{unit}; if a hung copy is not replaced, run `{restart}`; if the host is gone for good, run \
         `{uninstall}`",
        logs = command!("registryctl logs {} --host {}", service, host),
        restart = command!("registryctl restart {}", service),
        uninstall = command!("registryctl uninstall {} --host {}", service, host),
    );
    Finding {
        check: "copies",
        about: About::Host(host.clone()),
        severity: Severity::Problem,
        message,
        remedy,
    }
}

fn differences(name: &str, service: &Availability) -> Vec<Finding> {
    let (key, others) = service.compared();
    let unknown = (key.is_some() && !others.is_empty()).then(|| {
        format!(
            "the flags and variables of {name} on {} cannot be compared with the other hosts'",
            others.join(", ")
        )
    });
    let known = service.differences().into_iter().map(|difference| format!("{name} has {difference}"));
    let remedy = format!(
        "`{describe}` shows each host's flags and variables; unless the difference is intended, repeat `{install}` with \
         --on all, and with --unset-env for a variable that only some hosts have",
        describe = command!("registryctl describe {} --on all", name),
        install = command!("registryctl install {}", name),
    );
    let finding = |message| Finding {
        check: "copies",
        about: About::Cluster,
        severity: Severity::Warning,
        message,
        remedy: remedy.clone(),
    };
    known.chain(unknown).map(finding).collect()
}

fn crashes(Placement { service, host, restarts, problem, .. }: &Placement) -> Option<Finding> {
    (*restarts >= RESTARTS_WARNED_FROM && problem.is_empty()).then(|| Finding {
        check: "copies",
        about: About::Cluster,
        severity: Severity::Warning,
        message: format!("{service} on {host} has exited {restarts} times in the last ten minutes"),
        remedy: format!("see `{logs}`", logs = command!("registryctl logs {} --host {}", service, host)),
    })
}

fn command(Placement { service, host, blocks_deploys, .. }: &Placement) -> Option<Finding> {
    blocks_deploys.then(|| Finding {
        check: "copies", about: About::Cluster,
        severity: Severity::Problem,
        message: format!("{service} cannot be deployed: {host} still runs the --before-deploy of a deploy that was rolled back"),
        remedy: format!(
            "wait for the command, or stop it with `{rollback}`",
            rollback = command!("registryctl rollback {} --abort-command", service),
        ),
    })
}

fn route(
    UnservedRoutes { service, count: routes, problem, .. }: &UnservedRoutes,
    placements: &[Placement],
) -> Finding {
    let others = if *routes > 1 { format!(" ({routes} routes are unserved)") } else { String::new() };
    Finding {
        check: "routes",
        about: About::LossOfAll(placements.iter().map(|placement| placement.host.clone()).collect()),
        severity: Severity::Problem,
        message: format!("{service}: {problem}{others}"),
        remedy: format!(
            "see `{instances}`, and start the service or resume its host; if it is meant to be down, remove its routes, end \
             internal calls with `{set}`, or run `{stop}`",
            instances = command!("registryctl instances {}", service),
            set = command!("service set {} --internal=false", service),
            stop = command!("registryctl service stop {}", service),
        ),
    }
}
