//! The start phase: `--before-deploy`, the steps of `--stop-first`, the first host, and then the others.

use std::time::Duration;

use flux_input::command;
use flux_records::supervision::{CopyState, TaskKind, TaskState};
use registry_catalog::deploys::{AssignedTask, StartStep};

use super::{
    renewal,
    view::{Decision, DeployView, Next, name_hosts, with_detail},
};
use crate::{
    barriers::Readiness,
    engine::{
        fleet::Fleet,
        hosts::{HostKey, HostView, any_healthy},
        record::{Deploy, HostState},
        sides::Side,
        supervisors::Supervisor,
        transitions::ServiceDeploys,
    },
};

/// How long a rollback waits for slow hosts if the other hosts have enough ready copies.
const STRAGGLERS_MAX: Duration = Duration::from_secs(60);

/// The state of the task that the hosts have been assigned.
enum TaskProgress {
    /// The text names what the deploy waits for.
    Awaited(String),
    /// The text is the reason for the rollback.
    Failed(String),
    Done,
}

/// `began` is when the leader first saw the phase, and `waited` the time since the hosts' last order.
pub(super) fn next(
    rows: &ServiceDeploys,
    deploy: &Deploy,
    view: &DeployView<'_>,
    (began, waited): (Duration, Duration),
) -> Next {
    let (fleet, orders, to) = (view.fleet, &rows.versions.orders, deploy.name(Side::New));
    if let Some(host) = fleet.unheard_since(began) {
        return Next::WaitFor(format!("{host} to report"));
    }
    if !rows.versions.has_candidate {
        return prepare(rows, deploy, view, began);
    }
    if let Some(first) = &orders.first {
        let host = view.hosts.get(&HostKey::Supervisor(first.clone())).filter(|host| !host.is_absent());
        let Some(status) = host.map(|host| host.status(deploy)) else {
            return Next::Apply(Decision::StopCopies);
        };
        return match status.state {
            // The trial of a renewal is on this host alone.
            HostState::Ready if deploy.is_renewal() && !deploy.is_direct() => Next::Apply(Decision::Advance),
            HostState::Ready => Next::Apply(Decision::StartCopies(None)),
            _ => Next::WaitFor(with_detail(format!("{to} on {}", status.name), &status.detail)),
        };
    }
    // A return goes ahead without the hosts that cannot run the earlier version.
    let is_excused = |host: &&HostView<'_>| deploy.undoes > 0 && host.failure(deploy).is_some();
    let awaited: Vec<_> =
        view.hosts.values().filter(|host| host.is_awaited(deploy) && !is_excused(host)).collect();
    let shortage = shortage(deploy, view);
    if let Some(hosts) = name_hosts(awaited.iter().map(|host| host.name)) {
        let patience = STRAGGLERS_MAX.min(deploy.plan.start_timeout());
        if deploy.undoes == 0 || shortage.is_some() || waited < patience {
            return Next::WaitFor(with_detail(format!("{to} on {hosts}"), &awaited[0].status(deploy).detail));
        }
    }
    let Some(shortage) = shortage else { return Next::Apply(Decision::Advance) };
    let is_unsure = view.present().flat_map(|host| &host.new).any(|it| matches!(it, Readiness::Unsure(_)));
    match view.present().find_map(|host| host.failure(deploy)).filter(|_| !is_unsure) {
        Some(failure) if view.present().all(|host| host.new.is_empty()) => {
            Next::Apply(Decision::RollBack(failure))
        }
        Some(failure) => Next::Apply(Decision::RollBack(format!("{failure}; it needs {shortage}"))),
        None => Next::WaitFor(shortage),
    }
}

/// Takes the steps that come before any copy starts.
fn prepare(rows: &ServiceDeploys, deploy: &Deploy, view: &DeployView<'_>, began: Duration) -> Next {
    let (fleet, orders) = (view.fleet, &rows.versions.orders);
    if let Some(assigned) = &orders.assigned {
        if assigned.deploy_id != deploy.id {
            return Next::WaitFor(format!("--before-deploy on {}", assigned.host));
        }
        let progress = match assigned.task.kind {
            TaskKind::Load | TaskKind::Prepare => preparation_progress(deploy, view, assigned),
            _ => command_progress(fleet, assigned),
        };
        return match progress {
            TaskProgress::Awaited(what) => Next::WaitFor(what),
            TaskProgress::Failed(reason) => Next::Apply(Decision::RollBack(reason)),
            TaskProgress::Done if assigned.task.kind == TaskKind::Load => {
                Next::Apply(renewal::after_load(deploy, view, assigned))
            }
            TaskProgress::Done => Next::Apply(Decision::order("end_task", rows, |it| it.assigned = None)),
        };
    }
    if deploy.is_renewal() && orders.step == StartStep::None {
        return renewal::begin(rows, deploy, view, began);
    }
    let assign = |name, step, kind, supervisor: Option<&Supervisor>| {
        let assigned = fleet.assign_task(kind, &deploy.to, supervisor, deploy.id);
        Next::Apply(Decision::order(name, rows, |it| (it.step, it.assigned) = (step, Some(assigned))))
    };
    let is_late = deploy.plan.stops_before_command && deploy.stops_all_first();
    let is_due = if is_late { !deploy.has_assigned_command } else { orders.step <= StartStep::Load };
    let needs_command = is_due && deploy.undoes == 0 && deploy.changes_code();
    let runner = choose(deploy, view, |it| it.report.profile.before_deploy).filter(|_| needs_command);
    match runner {
        Some(_) if !is_late => {
            return assign("before_deploy", StartStep::BeforeDeploy, TaskKind::BeforeDeploy, runner);
        }
        None if needs_command => {
            let missing = fleet.missing().into_iter().find(|it| it.1.before_deploy && !it.1.fixed);
            if let Some((host, _)) = missing {
                // Requests are waiting once the old copies have been told to stop.
                return match orders.stops_old {
                    true => Next::Apply(Decision::RollBack(format!(
                        "{host} vanished before it ran --before-deploy"
                    ))),
                    false => Next::WaitFor(format!(
                        "{host}, which has --before-deploy: start it, or run `{uninstall}`",
                        uninstall = command!("registryctl uninstall {} --host {}", rows.service, host),
                    )),
                };
            }
        }
        _ => {}
    }
    let Some(first) = choose(deploy, view, |_| true) else {
        // Other tools start the instances, or a host has yet to return.
        return shortage(deploy, view).map_or(Next::Apply(Decision::StartCopies(None)), Next::WaitFor);
    };
    match orders.step {
        _ if !deploy.stops_all_first() => {}
        StartStep::None | StartStep::Load | StartStep::BeforeDeploy => {
            return assign("prepare", StartStep::Prepare, TaskKind::Prepare, None);
        }
        StartStep::Prepare | StartStep::Pause => {
            return Next::Apply(Decision::order("stop_old", rows, |it| {
                (it.step, it.stops_old) = (StartStep::Stop, true)
            }));
        }
        StartStep::Stop => {
            let has_copy = |it: &Supervisor| {
                !it.awaits_first_start()
                    && it.report.copies.iter().any(|copy| copy.state != CopyState::Failed)
            };
            let running =
                view.present().filter(|host| host.is_behind || host.supervisor.is_some_and(has_copy));
            if let Some(hosts) = name_hosts(running.map(|host| host.name)) {
                return Next::WaitFor(format!("{} to stop on {hosts}", deploy.name(Side::Old)));
            }
            if runner.is_some() {
                let task = fleet.assign_task(TaskKind::BeforeDeploy, &deploy.to, runner, deploy.id);
                return Next::Apply(Decision::RunCommand(task));
            }
        }
    }
    Next::Apply(Decision::StartCopies((deploy.undoes == 0).then(|| first.report.id.clone())))
}

/// Chooses a supervisor to go first. It can compare the releases if it has a working old copy, or has noted that copy's
/// responses in a task before it stopped.
fn choose<'a>(
    deploy: &Deploy,
    view: &DeployView<'a>,
    fits: impl Fn(&Supervisor) -> bool,
) -> Option<&'a Supervisor> {
    let rank = |host: &HostView<'a>, it: &Supervisor| {
        let has_nothing_new = deploy.has_new_image && it.has_task(TaskState::Unchanged);
        let lacks_old = it.copy_of(deploy, Side::Old, CopyState::Ready).is_none();
        let lacks_baseline = deploy.stops_all_first() && lacks_old && it.report.state.task.is_none();
        (
            // A drained host may be stopped at any time, and gets no requests.
            view.fleet.catalog.is_drained_address(&it.report.host),
            lacks_baseline,
            has_nothing_new,
            lacks_old,
            !any_healthy(&host.old),
            host.name,
        )
    };
    let fitting = view.present().filter_map(|host| Some((host, host.supervisor.filter(|it| fits(it))?)));
    fitting.min_by_key(|(host, supervisor)| rank(host, supervisor)).map(|it| it.1)
}

/// Returns the state of `--before-deploy`.
fn command_progress(fleet: Fleet<'_>, assigned: &AssignedTask) -> TaskProgress {
    let host = &assigned.host;
    match fleet.progress(assigned).map_or((TaskState::Running, ""), |it| (it.state, &*it.detail)) {
        (TaskState::Done | TaskState::Unchanged, _) => TaskProgress::Done,
        (TaskState::Failed, detail) => TaskProgress::Failed(format!("{host}: {detail}")),
        (TaskState::Running, _) if fleet.is_abandoned(assigned) => {
            let supervisor = assigned.supervisor.as_ref().and_then(|id| fleet.supervisors.get(id));
            TaskProgress::Failed(match supervisor.is_some_and(|it| it.report.leaving) {
                true => format!(
                    "the supervisor on {host} was stopped during --before-deploy; its log says how the command ended"
                ),
                false => format!("{host} vanished during --before-deploy, whose outcome is unknown"),
            })
        }
        (TaskState::Running, detail) => {
            TaskProgress::Awaited(with_detail(format!("--before-deploy on {host}"), detail))
        }
    }
}

/// Returns the state of a task that all hosts have.
fn preparation_progress(deploy: &Deploy, view: &DeployView<'_>, assigned: &AssignedTask) -> TaskProgress {
    let (mut failure, mut pending, mut able) = (None, Vec::new(), 0_u32);
    let fleet = view.fleet;
    for supervisor in view.supervisors().filter(|it| it.report.seq > 0) {
        let host = supervisor.report.host.as_str();
        match supervisor.task(assigned.task.id).filter(|it| it.state != TaskState::Running) {
            Some(task) if task.state == TaskState::Failed => {
                failure = Some(format!("{host}: {}", task.detail))
            }
            Some(_) => able = able.saturating_add(supervisor.wanted_copies()),
            None => pending.push(host),
        }
    }
    // A rollback continues if the other hosts can run enough copies.
    let is_fatal = deploy.undoes == 0
        || pending.is_empty() && able < fleet.catalog.settings().min_ready(fleet.service).max(1);
    if is_fatal && let Some(failure) = failure {
        return TaskProgress::Failed(failure);
    }
    match name_hosts(pending) {
        Some(hosts) => TaskProgress::Awaited(format!("{hosts} to prepare {}", deploy.name(Side::New))),
        None => TaskProgress::Done,
    }
}

/// Describes the ready copies that the new version lacks.
fn shortage(deploy: &Deploy, view: &DeployView<'_>) -> Option<String> {
    let (fleet, to) = (view.fleet, deploy.name(Side::New));
    let ready = view.present().flat_map(|host| &host.new).filter(|it| **it == Readiness::Ready).count();
    let before = |host: &HostView<'_>| match host.supervisor {
        // The old copies are gone. A host that has failed would have had its full number.
        Some(it) if deploy.plan.stop_first && host.failure(deploy).is_some() => it.wanted_copies() as usize,
        _ if deploy.plan.stop_first => host.new.len(),
        _ => host.old.len(),
    };
    let old: usize = view.present().map(before).sum();
    match old.min(fleet.catalog.settings().min_ready(fleet.service) as usize).max(1) {
        needed if ready >= needed => None,
        1 if view.present().all(|host| host.supervisor.is_none() && host.new.is_empty()) => {
            Some(match name_hosts(fleet.missing().into_iter().map(|it| it.0)) {
                Some(hosts) => format!("a host to run {to}: no supervisor reports from {hosts}"),
                None => format!("an instance of {to} to register: no host runs `registryctl run --follow`"),
            })
        }
        1 => Some(format!("an instance of {to} to register and become ready")),
        needed => Some(format!("{needed} ready instances of {to} (minReady), of which there are {ready}")),
    }
}
