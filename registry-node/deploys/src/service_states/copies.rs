//! The problems that the supervisors' reports and the deploys show.

use flux_input::command;
use flux_records::Placement;

use super::{Cause, Problem, State, Subject};
use crate::engine::{Copies, ServiceDeploys};

pub(super) fn problems(subject: &Subject<'_>) -> Vec<Problem> {
    let has_ready = subject.copies.iter().any(|host| host.placement.ready > 0 || host.placement.unreported);
    // Balancers keep using the copies of a supervisor that is only silent, and other tools may run instances too.
    let serves = has_ready || subject.instances.has_usable || subject.expired().next().is_some();
    let mut problems = Vec::new();
    for host in &subject.copies {
        problems.extend(match host.cause {
            // The port of a stopped process still accepts the balancers' connections.
            Some(Cause::Hang) => Some(lack(subject, host, Cause::Hang, has_ready)),
            Some(cause) => Some(lack(subject, host, cause, serves)),
            None => crashes(host),
        });
        problems.extend(running_command(&host.placement));
    }
    problems.extend(waiting_deploy(subject));
    problems
}

/// Describes a host that lacks copies. `serves` says whether the service has others.
fn lack(subject: &Subject<'_>, copies: &Copies, cause: Cause, serves: bool) -> Problem {
    let Placement { host, copies: wanted, ready, problem, .. } = &copies.placement;
    let state = if !copies.is_expected || subject.known.catalog.is_drained_address(host) {
        State::Warning
    } else if serves {
        State::Degraded
    } else {
        State::Failing
    };
    let message = match ready {
        0 => format!("no ready copy on {host}: {problem}"),
        _ => format!("{ready} of {wanted} copies are ready on {host}: {problem}"),
    };
    Problem { output: copies.output.clone(), ..Problem::new(cause, state, message, remedy(copies, cause)) }
        .on_hosts([host.clone()])
        .of_instances(copies.unhealthy.iter().cloned())
}

fn remedy(copies: &Copies, cause: Cause) -> String {
    let Placement { service, host, installed, .. } = &copies.placement;
    let logs = command!("registryctl logs {} --host {}", service, host);
    let uninstall = command!("registryctl uninstall {} --host {}", service, host);
    let restart = command!("registryctl restart {}", service);
    if !copies.has_supervisor {
        let see = if cause == Cause::Crash { format!("see `{logs}`, and ") } else { String::new() };
        let start = match installed {
            true => format!("run `{}` on that host", command!("systemctl start flux-run@{}", service)),
            false => {
                "start `registryctl run` on that host again; with `--restart always`, it outlives its program"
                    .to_owned()
            }
        };
        return match copies.is_expected {
            true => format!("{see}{start}; if the host is gone for good, run `{uninstall}`"),
            false => format!("{see}{start}"),
        };
    }
    match cause {
        Cause::Hang => format!("continue the process with SIGCONT, or run `{restart}`"),
        Cause::FailedCheck => format!("see `{logs}`; if a hung copy is not replaced, run `{restart}`"),
        _ if *installed => {
            format!(
                "see `{logs}`; if the host lacks the release, repeat `install` with --on all and --upload"
            )
        }
        _ => format!("see `{logs}`"),
    }
}

/// Describes the recent crashes of a host whose copies are ready at the moment.
fn crashes(Copies { placement, crashes: (times, last), .. }: &Copies) -> Option<Problem> {
    let Placement { service, host, .. } = placement;
    let times = match times {
        0 => return None,
        1 => "once".to_owned(),
        _ => format!("{times} times"),
    };
    let how = if last.is_empty() { String::new() } else { format!(": {last}") };
    let message = format!("a copy on {host} has crashed {times} in the last ten minutes{how}");
    let remedy = format!("see `{}`", command!("registryctl logs {} --host {}", service, host));
    Some(Problem::new(Cause::Crash, State::Warning, message, remedy).on_hosts([host.clone()]))
}

fn running_command(Placement { service, host, blocks_deploys, .. }: &Placement) -> Option<Problem> {
    blocks_deploys.then(|| {
        let message =
            format!("it cannot be deployed, because {host} still runs the --before-deploy of a deploy that was rolled back");
        let abort = command!("registryctl rollback {} --abort-command", service);
        Problem::new(Cause::Deploy, State::Degraded, message, format!("wait for the command, or stop it with `{abort}`"))
    })
}

fn waiting_deploy(Subject { known, service, versions, .. }: &Subject<'_>) -> Option<Problem> {
    if versions.running.is_none() && !versions.orders.is_renewing {
        return None;
    }
    let rows = ServiceDeploys::read(known.catalog, service, 1);
    let deploy = rows.running().filter(|deploy| deploy.awaits_promotion)?;
    let message = format!("deploy {}, to {}, waits because {}", deploy.id, deploy.to, deploy.reason);
    let rollback = match deploy.danger_of_return() {
        Some(_) => command!("registryctl rollback {} --to {}", service, deploy.from),
        None => command!("registryctl rollback {}", service),
    };
    let remedy = format!("run `{}` or `{rollback}`", command!("registryctl promote {}", service));
    Some(Problem::new(Cause::Deploy, State::Warning, message, remedy))
}
