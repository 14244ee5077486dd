//! Conversions of a supervisor's messages. Versions end up in a command line and paths in a request, so the registry is not
//! trusted to have checked them.

use flux_records::supervision::{
    Assignment, Checks, CopyReport, CopyState, HealthReport, Orders, Profile, SupervisorState, Task,
    TaskKind, TaskReport, TaskState,
};
use flux_records::{LostBalancers, PinnedImage, ReleaseId, check_version};
use proto::registry::v1 as wire;

use crate::Error;

pub(super) fn profile(from: Profile) -> wire::FollowerProfile {
    let mut to = wire::FollowerProfile::default();
    (to.version, to.copies, to.fixed, to.installed) = (from.version, from.copies, from.fixed, from.installed);
    (to.worker, to.image) = (from.worker, from.image);
    to.job = from.job;
    (to.before_deploy, to.stop_first) = (from.before_deploy, from.stop_first);
    to
}

pub(super) fn set_report(to: &mut wire::FollowRequest, from: SupervisorState) {
    let SupervisorState {
        copies,
        has_started,
        task,
        is_between_copies,
        notes,
        output,
        is_outdated,
        can_renew,
        image,
        next_image,
        restarts,
        digests,
        health,
        hang_ms,
        hung_copies,
        last_crash,
        frozen_copies,
        uses,
    } = from.bounded();
    to.last_crash = last_crash;
    to.frozen_copies = frozen_copies;
    to.uses = uses;
    to.health = health.into_iter().map(health_report).collect();
    to.hang_ms = hang_ms;
    to.hung_copies = hung_copies;
    (to.can_keep, to.can_renew, to.restarts) = (is_outdated, can_renew, restarts);
    to.digests = digests.map(wire_digests);
    [to.image, to.next_image] = [image, next_image].map(|it| PinnedImage::text(it.as_ref()));
    (to.copies, to.task) = (copies.into_iter().map(copy).collect(), task.map(task_report));
    (to.has_started, to.wants_pause, to.notes, to.output) = (has_started, is_between_copies, notes, output);
}

fn health_report(from: HealthReport) -> wire::FollowerHealth {
    wire::FollowerHealth { id: from.id, failure: from.failure.unwrap_or_default() }
}

fn wire_digests(from: flux_records::Digests) -> wire::SetupDigests {
    let mut to = wire::SetupDigests::default();
    (to.key, to.flags, to.variables) = (from.key, from.flags, from.variables);
    to
}

fn copy(from: CopyReport) -> wire::FollowerCopy {
    use wire::follower_copy::State;
    let mut to = wire::FollowerCopy::default();
    (to.version, to.detail, to.others, to.generation) =
        (from.version, from.detail, from.others, from.generation);
    to.set_state(match from.state {
        CopyState::Starting => State::Starting,
        CopyState::Ready => State::Ready,
        CopyState::Failed => State::Failed,
        CopyState::Stopping => State::Stopping,
        _ => State::Unspecified,
    });
    to
}

fn task_report(from: TaskReport) -> wire::FollowerTaskReport {
    use wire::follower_task_report::State;
    let mut to = wire::FollowerTaskReport::default();
    (to.id, to.detail) = (from.id, from.detail);
    to.set_state(match from.state {
        TaskState::Running => State::Running,
        TaskState::Done => State::Done,
        TaskState::Unchanged => State::Unchanged,
        TaskState::Failed => State::Failed,
    });
    to
}

pub(super) fn assignment(from: wire::FollowResponse) -> Result<Assignment, Error> {
    let mut to = Assignment::default();
    (to.version, to.candidate) = (label(from.version)?.unwrap_or_default(), label(from.candidate)?);
    (to.deploy_id, to.revision) = (from.deploy_id, from.revision);
    to.orders = from.orders.map(orders).transpose()?;
    Ok(to)
}

fn orders(from: wire::FollowerOrders) -> Result<Orders, Error> {
    let wire::FollowerOrders {
        delays_start,
        stops_old,
        is_rollback,
        reverts,
        allow_status_change,
        renews,
        checks_first,
        aborted_task,
        ..
    } = from;
    let checks = Checks::from_fields(from.checks, from.no_checks)
        .map_err(|why| Error::invalid(format!("cannot follow the deploy: --check {why}")))?;
    let (task, standby) = (from.task.map(task).transpose()?, label(from.standby)?);
    let lost = LostBalancers { names: from.lost_balancers, are_all: from.all_balancers_lost };
    Ok(Orders {
        task,
        delays_start,
        stops_old,
        is_rollback,
        reverts,
        standby,
        checks,
        allow_status_change,
        lost: Some(lost).filter(|lost| !lost.names.is_empty()),
        recorded: from.recorded.map(release).transpose()?.unwrap_or_default(),
        next: from.next.map(release).transpose()?,
        renews,
        checks_first,
        aborted_task,
        working: from.working,
        stalled: from.stalled,
    })
}

fn release(from: wire::FollowerRelease) -> Result<ReleaseId, Error> {
    match PinnedImage::parse(&from.image) {
        None if !from.image.is_empty() => {
            Err(Error::invalid(format!("cannot follow the image {:?}", from.image)))
        }
        image => Ok(ReleaseId { generation: from.generation, image }),
    }
}

fn task(from: wire::FollowerTask) -> Result<Task, Error> {
    use wire::follower_task::Kind;
    let kind = match from.kind() {
        Kind::BeforeDeploy => TaskKind::BeforeDeploy,
        Kind::Prepare => TaskKind::Prepare,
        Kind::Load => TaskKind::Load,
        _ => {
            return Err(Error::invalid(format!("cannot do a task of kind {}: upgrade this host", from.kind)));
        }
    };
    Ok(Task { id: from.id, kind, version: label(from.version)?.unwrap_or_default() })
}

fn label(label: String) -> Result<Option<String>, Error> {
    if label.is_empty() {
        return Ok(None);
    }
    check_version(&label)
        .map_err(|why| Error::invalid(format!("cannot follow the version {label:?}: {why}")))?;
    Ok(Some(label))
}
