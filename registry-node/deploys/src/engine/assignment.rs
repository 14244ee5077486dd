//! What the leader tells one supervisor.

use failpoints::Bug;
use flux_records::{
    check_version,
    supervision::{Assignment, CopyState, Orders},
};
use registry_catalog::deploys::{DeployOutcome, Phase};

use super::{fleet::Fleet, record::DeployKind, supervisors::Supervisor, transitions::ServiceDeploys};
use crate::barriers::State;

/// Returns the assignment of `supervisor`.
pub(super) fn assign(fleet: Fleet<'_>, supervisor: &Supervisor) -> Assignment {
    let (versions, id) = (fleet.catalog.versions(fleet.service), &supervisor.report.id);
    let (orders, follows) = (&versions.orders, !supervisor.report.profile.fixed);
    let mut assignment = Assignment::default();
    assignment.revision = fleet.catalog.versions_revision(fleet.service);
    // Another tool's instances may have a version that supervisors cannot put into a command.
    let is_label = |version: &&str| follows && check_version(version).is_ok();
    assignment.version = Some(&*versions.current).filter(is_label).unwrap_or_default().to_owned();
    if versions.running.is_none() && failpoints::is(Bug::VersionOnlyInDeploy) {
        assignment.version.clear();
    }
    let is_running = versions.running.is_some() || orders.is_renewing;
    let rows = ServiceDeploys::read(fleet.catalog, fleet.service, usize::from(is_running));
    let assigned = rows.offered_task();
    // The command of a first start is no part of a renewal that waits for it.
    let has_first_start = assigned.is_some_and(|it| it.deploy_id == 0 && it.supervisor.as_ref() == Some(id));
    let deploy = rows.running().filter(|it| {
        fleet.takes_part(&versions, it, supervisor) && (it.kind == DeployKind::Version || !has_first_start)
    });
    // A host that has missed a deploy with `--stop-first` catches up before it takes part in the next.
    // Its old copies may have the version to which a rollback returns, but they are not on trial.
    let joined = versions.running.as_ref().filter(|running| running.id == supervisor.report.deploy_id);
    let trial = joined.map(|running| running.new.as_str());
    let catches_up =
        follows && !orders.stops_old && has_missed_stop(fleet, supervisor, &versions.current, trial);
    let deploy = deploy.filter(|deploy| !catches_up || deploy.outcome == Some(DeployOutcome::Promoted));
    let is_reached =
        orders.first.as_ref().is_none_or(|first| first == id) || Some(supervisor.turn()) <= orders.turn;
    let has_candidate = versions.has_candidate && is_reached && !catches_up;
    assignment.deploy_id = deploy.map_or(0, |it| it.id);
    if let Some(running) = versions.running.as_ref().filter(|_| follows) {
        if (running.phase, running.share) == (Phase::Steps, 100) && failpoints::is(Bug::StopBeforeRecord) {
            assignment.version.clone_from(&running.new);
        } else if has_candidate {
            assignment.candidate = Some(running.new.clone());
        }
    }
    let assigned =
        assigned.filter(|it| it.supervisor.as_ref().map_or(deploy.is_some(), |holder| holder == id));
    let assigned = assigned.filter(|assigned| !catches_up || assigned.deploy_id == 0);
    let mut own = Orders {
        task: assigned.map(|assigned| assigned.task.clone()),
        delays_start: fleet.unprepared(&versions, supervisor).is_some(),
        stops_old: catches_up || (orders.stops_old && deploy.is_some()),
        standby: orders.standby().filter(is_label).map(str::to_owned),
        recorded: orders.recorded.clone(),
        aborted_task: orders.aborted_task,
        ..Orders::default()
    };
    if !supervisor.report.profile.worker {
        own.lost = fleet.tracker.lost_balancers(fleet.service, &[State::Lost]);
    }
    if let Some(task) = own.task.as_mut().filter(|task| !is_label(&task.version.as_str())) {
        task.version.clear();
    }
    if let Some(deploy) = deploy {
        own.is_rollback = deploy.undoes > 0;
        own.lost.take_if(|_| deploy.ignores_lost());
        if own.is_rollback && orders.is_renewing {
            own.reverts =
                ServiceDeploys::read(fleet.catalog, fleet.service, usize::MAX).first_reverted(deploy.undoes);
        }
        (own.checks, own.allow_status_change) = (deploy.plan.checks.clone(), deploy.plan.allow_status_change);
        own.next =
            (deploy.kind == DeployKind::Version || deploy.is_renewal()).then(|| deploy.release.clone());
        own.renews = deploy.is_renewal() && has_candidate;
        own.checks_first = orders.stops_old && orders.first.as_ref() == Some(id);
    }
    assignment.orders = Some(own);
    assignment
}

/// Returns whether `supervisor` was away during the `deploy --stop-first` of `version`, and still runs another that is not
/// on `trial`. One with that flag stops it without an order.
fn has_missed_stop(fleet: Fleet<'_>, supervisor: &Supervisor, version: &str, trial: Option<&str>) -> bool {
    let copies = &supervisor.report.copies;
    let runs_other = copies.iter().any(|copy| {
        copy.version != version && Some(copy.version.as_str()) != trial && copy.state != CopyState::Failed
    });
    if !runs_other
        || supervisor.copy(version, CopyState::Ready).is_some()
        || supervisor.report.profile.stop_first
    {
        return false;
    }
    let deploys = ServiceDeploys::read(fleet.catalog, fleet.service, usize::MAX).deploys;
    let last = deploys
        .iter()
        .find(|it| it.kind == DeployKind::Version && it.outcome == Some(DeployOutcome::Promoted));
    last.is_some_and(|it| it.plan.stop_first && it.to == version)
}
