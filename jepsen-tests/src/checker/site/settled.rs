//! Settled: soon after the faults, the hosts and the balancers agree with the registry.

use super::model::View;
use super::verdicts::Verdicts;
use crate::site_log::{At, Host, Instance, Process, Role, Service, ServiceView, SiteLog, State, Survey};

pub(super) fn check(log: &SiteLog, verdicts: &mut Verdicts) {
    let Some(survey) = &log.survey else { return };
    let differences = differences(log, survey);
    if !differences.is_empty() {
        let (at, end) = (At(survey.at), At(log.turmoil.end));
        let what = format!("at {at}, long after the faults had ended at {end}: {}", differences.join("; "));
        verdicts.report("Settled", Some(log.turmoil.end..survey.at), what);
    }
}

fn registry(log: &SiteLog, service: Service, at: u64) -> View<'_> {
    View { log, service, observer: Role::Operator, during: at..at }
}

/// Returns whether a command of the operator can explain that the service is paused or stopped.
pub(crate) fn may_be_paused(log: &SiteLog, service: Service, at: u64) -> bool {
    registry(log, service, at).states().values.iter().any(|state| *state != State::Running)
}

/// Returns whether a command of the operator can explain that the own status of an instance on `host` is not up.
pub(crate) fn may_be_drained(log: &SiteLog, service: Service, host: Host, at: u64) -> bool {
    !registry(log, service, at).instance_drains(host).is_empty()
}

/// Describes everything that distinguishes the surveyed site from a settled one.
pub(crate) fn differences(log: &SiteLog, survey: &Survey) -> Vec<String> {
    if let Some(error) = &survey.error {
        return vec![error.clone()];
    }
    let mut found: Vec<String> =
        survey.unready_nodes.iter().map(|it| format!("the node of {it} is not ready")).collect();
    let running: Vec<&Process> = log.copies.iter().filter(|copy| copy.runs_at(survey.at)).collect();
    let is_record = |it: &Instance, copy: &Process| (it.host, it.port) == (copy.host, copy.port);
    for ServiceView { service, version, standby, is_deploying, is_paused } in &survey.services {
        found.extend(is_deploying.then(|| format!("a deploy of {service} has not ended")));
        found.extend(is_paused.then(|| format!("{service} is paused")));
        let copies = || running.iter().filter(|copy| copy.service == *service);
        for host in log.hosts_running(*service, survey.at) {
            let count = copies().filter(|copy| copy.host == host && copy.version == *version).count();
            if count != log.layout.copies_per_host(*service) {
                found.push(format!("{} runs {count} copies of {service} {version}", Role::Services(host)));
            }
        }
        for copy in copies().filter(|copy| copy.version != *standby || copy.version == *version) {
            match survey.instances.iter().find(|instance| is_record(instance, copy)) {
                _ if copy.hung.is_some() => found.push(format!("{copy} still hangs")),
                _ if copy.version != *version => found.push(format!("{copy} is still running")),
                Some(instance) if instance.is_up => {}
                Some(_) => found.push(format!("{copy} is not up")),
                None => found.push(format!("{copy} is not registered")),
            }
        }
    }
    let dead = survey.instances.iter().filter(|it| !running.iter().any(|copy| is_record(it, copy)));
    found.extend(dead.map(|instance| format!("{} is registered, but does not run", instance.id)));
    let recorded: Vec<(String, bool)> = survey.instances.iter().map(|it| (it.id.clone(), it.is_up)).collect();
    for view in &survey.balancers {
        let balancer = Role::Balancer(view.host);
        let status = |is_up: &bool| if *is_up { "up" } else { "drained" };
        for (id, is_up) in recorded.iter().filter(|it| !view.instances.contains(it)) {
            found.push(format!("{balancer} does not know that {id} is {}", status(is_up)));
        }
        for (id, _) in view.instances.iter().filter(|(id, _)| !recorded.iter().any(|it| it.0 == *id)) {
            found.push(format!("{balancer} still has {id}"));
        }
    }
    found
}
