//! What the leader tells one supervisor.

use std::time::Instant;

use failpoints::Bug;
use flux_records::{
    check_version,
    follow::{Assignment, CopyState, Orders},
};
use registry_catalog::deploys::{DeployOutcome, Phase};

use super::{fleet::Fleet, followers::Follower, record::DeployKind, transitions::ServiceDeploys};
use crate::barriers::State;

/// Returns the assignment of `follower`.
pub(super) fn assign(fleet: Fleet<'_>, follower: &Follower, now: Instant) -> Assignment {
    let (versions, id) = (fleet.catalog.versions(fleet.service), &follower.report.id);
    let (orders, follows) = (&versions.orders, !follower.has(|profile| profile.fixed));
    let mut assignment = Assignment::default();
    assignment.revision = fleet.catalog.versions_revision(fleet.service);
    // Another tool's instances may have a version that followers cannot put into a command.
    let is_label = |version: &&str| follows && check_version(version).is_ok();
    assignment.version = Some(&*versions.current).filter(is_label).unwrap_or_default().to_owned();
    if versions.running.is_none() && failpoints::is(Bug::VersionOnlyInDeploy) {
        assignment.version.clear();
    }
    // The command of a first start is no part of a restart that waits for it.
    if orders.restarting && orders.assigned.as_ref().is_none_or(|assigned| assigned.deploy_id > 0) {
        assignment.deploy_id = versions.latest;
    }
    if let Some(running) = versions.running.as_ref().filter(|_| follows) {
        assignment.deploy_id = running.id;
        if (running.phase, running.share) == (Phase::Steps, 100) && failpoints::is(Bug::StopBeforeRecord) {
            assignment.version.clone_from(&running.new);
        } else if versions.has_candidate && orders.first.as_ref().is_none_or(|first| first == id) {
            assignment.candidate = Some(running.new.clone());
        }
    }
    if follower.report.profile.is_none() {
        return assignment;
    }
    let assigned =
        versions.offered_task().filter(|assigned| assigned.follower.as_ref().map_or(follows, |it| it == id));
    let is_held = || orders.paused && fleet.confirm_pause(now).is_ok();
    let mut own = Orders {
        task: assigned.map(|assigned| assigned.task.clone()),
        delays_start: fleet.unprepared(&versions, follower).is_some(),
        stops_old: follows
            && (orders.stops_old
                || assignment.deploy_id == 0 && has_missed_stop(fleet, follower, &assignment.version)),
        may_stop: follower.report.state.wants_pause && (!fleet.needs_pause() || is_held()),
        standby: orders.standby().filter(is_label).map(str::to_owned),
        keeps_copies: fleet.keeps_copies() && !failpoints::is(Bug::KeptCopyStopped),
        ..Orders::default()
    };
    if fleet.keeps_copies() && !follower.has(|profile| profile.worker) {
        own.lost = fleet.tracker.lost_balancers(fleet.service, &[State::Lost]);
    }
    if let Some(task) = own.task.as_mut().filter(|task| !is_label(&task.version.as_str())) {
        task.version.clear();
    }
    if assignment.deploy_id > 0
        && let Some(deploy) = ServiceDeploys::read(fleet.catalog, fleet.service, 1).deploys.pop()
    {
        own.is_rollback = deploy.undoes > 0;
        own.lost.take_if(|_| deploy.ignores_lost());
        if own.is_rollback && orders.restarting {
            own.reverts =
                ServiceDeploys::read(fleet.catalog, fleet.service, usize::MAX).first_reverted(deploy.undoes);
        }
        (own.checks, own.allow_status_change) = (deploy.plan.checks, deploy.plan.allow_status_change);
    }
    assignment.orders = Some(own);
    assignment
}

/// Returns whether `follower` was away during the `deploy --stop-first` of `version`, and still runs another. One with that
/// flag stops it without an order.
fn has_missed_stop(fleet: Fleet<'_>, follower: &Follower, version: &str) -> bool {
    let copies = &follower.report.copies;
    let runs_other = copies.iter().any(|it| it.version != version && it.state != CopyState::Failed);
    if !runs_other || follower.ready_copies(version) > 0 || follower.has(|profile| profile.stop_first) {
        return false;
    }
    let deploys = ServiceDeploys::read(fleet.catalog, fleet.service, usize::MAX).deploys;
    let last = deploys
        .iter()
        .find(|it| it.kind == DeployKind::Version && it.outcome == Some(DeployOutcome::Promoted));
    last.is_some_and(|it| it.plan.stop_first && it.to == version)
}
