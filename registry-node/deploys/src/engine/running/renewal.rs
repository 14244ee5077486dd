//! What only a renewal needs: it must find out whether there is anything to replace, and no shares limit its new release, so
//! it limits the hosts that run that.

use std::time::Duration;

use flux_records::supervision::{CopyState, TaskKind, TaskState};
use registry_catalog::deploys::{AssignedTask, Phase, StartStep};

use super::view::{Decision, DeployView, Next, name_hosts};
use crate::engine::{
    record::{Deploy, DeployKind},
    supervisors::Supervisor,
    transitions::ServiceDeploys,
};

/// How long a version that is down gets to recover. A supervisor tries it again at least every 10 s.
const RECOVERY_MAX: Duration = Duration::from_secs(15);

const NO_EARLIER_IMAGE: &str = "no host that reports has one to return to";

fn has_image(supervisor: &Supervisor) -> bool {
    supervisor.report.profile.image
}

/// Returns the first transition of a renewal, or what it waits for.
pub(super) fn begin(rows: &ServiceDeploys, deploy: &Deploy, view: &DeployView<'_>, began: Duration) -> Next {
    if view.supervisors().any(has_image) {
        let assigned = view.fleet.assign_task(TaskKind::Load, &rows.versions.current, None, deploy.id);
        Next::Apply(Decision::order("load", rows, |it| {
            (it.step, it.assigned) = (StartStep::Load, Some(assigned))
        }))
    } else if deploy.kind == DeployKind::Restart && view.supervisors().next().is_some() {
        Next::Apply(Decision::Loaded { has_new_image: false })
    } else {
        without_change(deploy, view, began)
    }
}

/// Returns what follows once all hosts have loaded the release.
pub(super) fn after_load(deploy: &Deploy, view: &DeployView<'_>, assigned: &AssignedTask) -> Decision {
    let has_new =
        |it: &Supervisor| it.task(assigned.task.id).is_some_and(|task| task.state != TaskState::Unchanged);
    let has_new_image = view.supervisors().any(|it| has_image(it) && has_new(it));
    // A return that is tried again finds the hosts that had failed recovered.
    let is_retry =
        deploy.undoes > 0 && deploy.release.image.is_some() && deploy.release.image == deploy.old_image;
    if !has_new_image && deploy.undoes > 0 && !is_retry {
        return Decision::RollBack(NO_EARLIER_IMAGE.to_owned());
    }
    if !has_new_image && (is_retry || deploy.kind == DeployKind::Refresh && view.fleet.serves(&deploy.to)) {
        return Decision::Unchanged;
    }
    match (Deploy { has_new_image, ..deploy.clone() }).unhonoured_flag(view.fleet) {
        Some(why) => Decision::RollBack(why),
        None => Decision::Loaded { has_new_image },
    }
}

/// Decides a deploy that no host has anything to replace for. One of the running version succeeds if that serves.
fn without_change(deploy: &Deploy, view: &DeployView<'_>, began: Duration) -> Next {
    let (fleet, to) = (view.fleet, &deploy.to);
    if deploy.undoes > 0 {
        return Next::Apply(Decision::RollBack(NO_EARLIER_IMAGE.to_owned()));
    }
    if deploy.kind == DeployKind::Refresh && fleet.serves(to) {
        return Next::Apply(Decision::Unchanged);
    }
    if fleet.present().next().is_none() {
        let hosts = name_hosts(fleet.missing().into_iter().map(|it| it.0));
        return Next::Apply(Decision::RollBack(format!(
            "no supervisor reports from {}",
            hosts.as_deref().unwrap_or("any host")
        )));
    }
    let is_starting =
        fleet.present().any(|it| it.copy(to, CopyState::Starting).is_some() && !it.awaits_first_start());
    if is_starting || fleet.now < began + RECOVERY_MAX {
        return Next::WaitFor(format!("a ready copy of {to}"));
    }
    let failure = fleet.present().find_map(|it| {
        let task = it.report.state.task.as_ref().filter(|task| task.state == TaskState::Failed);
        let detail =
            it.copy(to, CopyState::Failed).map(|copy| &copy.detail).or(task.map(|task| &task.detail))?;
        Some(format!("{}: {detail}", it.report.host))
    });
    Next::Apply(Decision::RollBack(failure.unwrap_or_else(|| "no host has a ready copy".to_owned())))
}

/// Returns why the trial has no verdict, if its supervisor has ended. A successor reads the new variables for its old copies
/// too, so it has nothing to compare with.
pub(super) fn lost_trial(rows: &ServiceDeploys, deploy: &Deploy, view: &DeployView<'_>) -> Option<String> {
    let is_open = deploy.is_renewal() && deploy.stage().phase != Phase::Steps;
    let id = rows.versions.orders.first.as_ref().filter(|id| is_open && view.fleet.is_gone(id))?;
    let host = view.fleet.supervisors.get(id).map_or("the first host", |it| &it.report.host);
    Some(format!(
        "the supervisor on {host} stopped or vanished during the trial, and reads the new variables when it starts again"
    ))
}

/// Returns the transition that lets further hosts start the new release after the trial, if one is due. Hosts that stop their
/// old copies first take turns, so that the others keep serving.
pub(super) fn widen(rows: &ServiceDeploys, deploy: &Deploy, view: &DeployView<'_>) -> Option<Decision> {
    let orders = &rows.versions.orders;
    let first = orders.first.as_ref()?;
    if !deploy.plan.stop_first {
        return Some(Decision::StartCopies(None));
    }
    let awaited = view.present().filter(|host| host.is_awaited(deploy)).filter_map(|host| host.supervisor);
    match awaited.min_by_key(|it| (it.report.id != *first, it.turn())) {
        None => Some(Decision::StartCopies(None)),
        Some(next) if next.report.id == *first || Some(next.turn()) <= orders.turn => None,
        Some(next) => Some(Decision::order("start_next_host", rows, |it| it.turn = Some(next.turn()))),
    }
}
