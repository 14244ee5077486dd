//! The end of a decided deploy: stops the losing version, and collects what the result must name.

use std::{collections::BTreeMap, time::Duration};

use failpoints::Bug;
use flux_records::supervision::{CopyState, JOB_TIME_MAX, TaskKind};
use registry_catalog::deploys::{DeployOutcome, StartStep};

use super::view::{BARRIER_MAX, Decision, DeployView, Next, name_hosts, with_detail};
use crate::engine::{
    record::{Deploy, DeployKind, Ending, HostState, HostStatus, LIST_MAX},
    sides::Side,
    supervisors::{Supervisor, restarted},
    transitions::ServiceDeploys,
};

/// Returns the next transition, or what the deploy waits for. `waited` is the time since the hosts' last order.
pub(super) fn next(rows: &ServiceDeploys, deploy: &Deploy, view: &DeployView<'_>, waited: Duration) -> Next {
    let (fleet, orders, timeout) = (view.fleet, &rows.versions.orders, deploy.plan.start_timeout());
    let (winner, loser) = deploy.winner_and_loser().expect("the deploy is decided");
    if rows.versions.has_candidate {
        return Next::Apply(Decision::StopCopies);
    }
    if let Some(host) = fleet.unheard_since(Duration::ZERO).filter(|_| !failpoints::is(Bug::DeployEndsEarly))
    {
        return Next::WaitFor(format!("{host} to report"));
    }
    // A job has this long to end, and so has a body that is still moving.
    let stop_time = timeout.max(JOB_TIME_MAX);
    let may_wait = waited < stop_time + fleet.catalog.settings().min_drain(&rows.service) + BARRIER_MAX;
    if let Some(hosts) = stopping(deploy, view).filter(|_| !failpoints::is(Bug::DeployEndsEarly))
        && may_wait
    {
        return Next::WaitFor(format!("{} to stop on {hosts}", deploy.name(loser)));
    }
    if orders.stops_old {
        return Next::Apply(Decision::order("start_old", rows, |it| it.stops_old = false));
    }
    if winner == Side::Old && has_stopped_old(rows, deploy) {
        let from = deploy.name(Side::Old);
        let has = |supervisor: &Supervisor, state| supervisor.copy_of(deploy, Side::Old, state).is_some();
        let starting = view.supervisors().filter(|it| {
            let is_trying = has(it, CopyState::Starting) || !has(it, CopyState::Failed);
            !has(it, CopyState::Ready) && is_trying && !it.awaits_first_start()
        });
        if let Some(hosts) = name_hosts(starting.map(|it| &*it.report.host)).filter(|_| waited < timeout) {
            return Next::WaitFor(format!("{from} to start again on {hosts}"));
        }
    }
    if let Some(id) = left_behind(deploy, view).filter(|_| may_wait) {
        return Next::WaitFor(format!("the lease of {id}, which has stopped, to expire"));
    }
    Next::Apply(Decision::End)
}

/// Returns whether a host may have stopped its old copies before the verdict.
fn has_stopped_old(rows: &ServiceDeploys, deploy: &Deploy) -> bool {
    let orders = &rows.versions.orders;
    orders.step == StartStep::Stop
        || deploy.plan.stop_first && !deploy.stops_all_first() && orders.step > StartStep::None
}

/// Returns an instance of the losing version that its supervisor has stopped, but has failed to deregister.
fn left_behind<'a>(deploy: &Deploy, view: &DeployView<'a>) -> Option<&'a str> {
    let loser = deploy.loser().filter(|_| deploy.kind == DeployKind::Version)?;
    let has_stopped = |supervisor: &Supervisor| {
        supervisor.report.copies.iter().all(|it| it.version != loser || it.state == CopyState::Failed)
    };
    let hosts =
        view.hosts.values().filter(|host| !host.is_absent() && host.supervisor.is_some_and(has_stopped));
    let record = hosts.flat_map(|host| &host.records).find(|record| record.spec.version == loser)?;
    Some(record.spec.id.as_str())
}

/// Names the supervisors that still run the losing version.
fn stopping(deploy: &Deploy, view: &DeployView<'_>) -> Option<String> {
    let supervisors = view.hosts.values().filter(|host| host.supervisor.is_some());
    name_hosts(
        supervisors.filter(|host| host.status(deploy).state == HostState::Stopping).map(|host| host.name),
    )
}

/// Stores in the latest deploy of `rows` what its result must name.
pub(super) fn summarise(rows: &mut ServiceDeploys, view: &DeployView<'_>, hosts: &[HostStatus]) {
    let has_stopped_old = rows.running().is_some_and(|deploy| has_stopped_old(rows, deploy));
    let (fleet, orders, deploy) = (view.fleet, rows.versions.orders.clone(), rows.latest());
    deploy.hosts = hosts.iter().take(LIST_MAX).cloned().collect();
    let is_named = |name: &&str| deploy.vanished.iter().any(|host| host == name);
    if let Some(hosts) = name_hosts(fleet.missing().into_iter().map(|it| it.0).filter(|it| !is_named(it))) {
        deploy.note(format!("missed {hosts}, whose supervisor is stopped or unreachable"));
    }
    fleet.note_unreplaced(deploy);
    if let Some(assigned) =
        orders.assigned.as_ref().filter(|it| !it.host.is_empty() && it.task.id != orders.aborted_task)
    {
        let what =
            if assigned.task.kind == TaskKind::BeforeDeploy { "--before-deploy" } else { "the restart" };
        deploy.note(format!(
            "{what} is still running on {}, and no deploy starts until it ends",
            assigned.host
        ));
    }
    let is_rolled_back = deploy.outcome == Some(DeployOutcome::RolledBack);
    if deploy.kind == DeployKind::Version || deploy.is_renewal() {
        summarise_hosts(deploy, view);
    } else if is_rolled_back && deploy.replaced > 0 {
        deploy.note("the hosts that had their turn earlier keep their new copies".to_owned());
    }
    if deploy.kind == DeployKind::Version {
        summarise_other_tools(deploy, view);
    } else if is_rolled_back && has_stopped_old && !view.supervisors().all(|it| it.report.profile.image) {
        deploy.note(
            "any old copy that had stopped first has started again from the program's present files, which may have changed"
                .to_owned(),
        );
    }
    // Without shares, a host that has not returned keeps serving the image that the user wants gone.
    if deploy.is_renewal()
        && deploy.undoes > 0
        && !is_rolled_back
        && let Some(host) =
            hosts.iter().find(|it| matches!(it.state, HostState::Failed | HostState::Stopping))
    {
        (deploy.outcome, deploy.ending) = (Some(DeployOutcome::RolledBack), Some(Ending::Failed));
        deploy.reason = with_detail(format!("{} has not returned", host.name), &host.detail);
    }
    if deploy.refused > 0 {
        let requests = if deploy.refused == 1 { "request" } else { "requests" };
        deploy
            .note(format!("the balancers refused {} {requests} with 503 during the deploy", deploy.refused));
    }
    let mut notes = BTreeMap::<&str, Vec<&str>>::new();
    for supervisor in fleet.supervisors.values().filter(|it| it.report.deploy_id == deploy.id) {
        for note in &supervisor.report.state.notes {
            notes.entry(note).or_default().push(&supervisor.report.host);
        }
    }
    for (note, mut hosts) in notes {
        hosts.sort_unstable();
        hosts.dedup();
        deploy.note(format!("{}: {note}", name_hosts(hosts).unwrap_or_default()));
    }
}

fn summarise_hosts(deploy: &mut Deploy, view: &DeployView<'_>) {
    let Some((winner, loser)) = deploy.winner_and_loser() else { return };
    let (winner_name, loser_name) = (deploy.name(winner).to_owned(), deploy.name(loser).to_owned());
    if let Some(hosts) = stopping(deploy, view) {
        deploy.note(format!("{loser_name} has not stopped on {hosts}"));
    }
    for supervisor in view.supervisors() {
        if let Some(copy) = supervisor.copy_of(deploy, winner, CopyState::Failed) {
            deploy.note(format!("{} cannot run {winner_name}: {}", supervisor.report.host, copy.detail));
        }
    }
    if winner == Side::New {
        // Such a host has returned, or has lost its copies, since the promotion.
        let unready = view.supervisors().filter(|it| {
            it.report.copies.iter().all(|copy| copy.state != CopyState::Ready)
                && it.copy_of(deploy, winner, CopyState::Failed).is_none()
        });
        if let Some(hosts) = name_hosts(unready.map(|it| &*it.report.host)) {
            deploy.note(format!("no copy is ready yet on {hosts}"));
        }
        let out = view.present().filter(|host| host.is_taken_out(deploy));
        if let Some(hosts) = name_hosts(out.map(|host| host.name)) {
            deploy.note(format!("{winner_name} stays drained or in maintenance on {hosts}"));
        }
        let restarted = restarted(view.fleet.supervisors, deploy.id, view.now);
        if let Some(hosts) = name_hosts(restarted.iter().map(|it| &*it.report.host)) {
            deploy.note(format!("the supervisor restarted on {hosts} during the deploy"));
        }
    }
}

fn summarise_other_tools(deploy: &mut Deploy, view: &DeployView<'_>) {
    let (fleet, loser) = (view.fleet, deploy.loser().unwrap_or_default().to_owned());
    let others = view.hosts.values().filter(|host| host.supervisor.is_none()).flat_map(|host| &host.records);
    let losing = others.filter(|record| record.spec.version == loser);
    let mut ids: Vec<_> = losing.map(|record| record.spec.id.to_string()).collect();
    if ids.len() > LIST_MAX {
        deploy.note(format!("{} more instances must be stopped", ids.len() - LIST_MAX));
        ids.truncate(LIST_MAX);
    }
    deploy.to_stop = ids;
    let callers = fleet.tracker.unjudged_callers(fleet.service);
    if !callers.is_empty() && deploy.undoes == 0 {
        deploy.note(format!("the requests of SDK callers were not judged: {}", callers.join(", ")));
    }
}
