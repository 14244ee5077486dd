//! Conversions of the messages of the call `Follow`.

use flux_records::{
    PinnedImage, ReleaseId,
    supervision::{
        Assignment, CopyReport, CopyState, ENTRIES_MAX, HealthReport, Orders, Profile, SupervisorState, Task,
        TaskKind, TaskReport, TaskState,
    },
};
use proto::registry::v1 as pb;
use registry_catalog::{Invalid, check_label};
use registry_deploys::engine::SupervisorReport;

pub(super) fn report(request: pb::FollowRequest) -> Result<SupervisorReport, Invalid> {
    let pb::FollowRequest { id, host, copies, has_started, wants_pause, notes, output, can_keep, .. } =
        request;
    if copies.len() > ENTRIES_MAX {
        return Err(Invalid::new(
            "copies",
            format!("has {} entries; at most {ENTRIES_MAX} are allowed", copies.len()),
        ));
    }
    let copies = copies.into_iter().map(copy).collect::<Result<_, _>>()?;
    let task = request.task.map(task_report).transpose()?;
    let [image, next_image] = [&request.image, &request.next_image].map(|text| PinnedImage::parse(text));
    let (can_renew, restarts) = (request.can_renew, request.restarts);
    let state = SupervisorState {
        copies,
        has_started,
        task,
        is_between_copies: wants_pause,
        notes,
        output,
        is_outdated: can_keep,
        can_renew,
        image,
        next_image,
        restarts,
        health: request.health.into_iter().map(health_report).collect(),
        hang_ms: request.hang_ms,
        hung_copies: request.hung_copies,
        last_crash: request.last_crash,
        frozen_copies: request.frozen_copies,
        uses: request.uses,
        digests: request.digests.map(|it| flux_records::Digests {
            key: it.key,
            flags: it.flags,
            variables: it.variables,
        }),
    };
    let mut acted_on = Assignment::default();
    (acted_on.revision, acted_on.deploy_id) = (request.revision, request.deploy_id);
    let (host, profile) =
        (if host.is_empty() { &id } else { &host }, profile(request.profile.unwrap_or_default())?);
    let report = SupervisorReport::new(&id, host, request.seq.max(1), &acted_on, profile, state);
    Ok(SupervisorReport { leaving: request.leaving, gave_up: request.gave_up, ..report })
}

fn copy(from: pb::FollowerCopy) -> Result<CopyReport, Invalid> {
    use pb::follower_copy::State;
    // A state that this release lacks is one on the way to a stop.
    let state = match State::try_from(from.state).unwrap_or(State::Stopping) {
        State::Starting => CopyState::Starting,
        State::Ready => CopyState::Ready,
        State::Failed => CopyState::Failed,
        State::Stopping => CopyState::Stopping,
        _ => return Err(Invalid::new("copies", "has an entry without a state")),
    };
    check_label("version", &from.version)?;
    let mut copy = CopyReport::new(&from.version, state).detail(from.detail);
    (copy.others, copy.generation) = (from.others, from.generation);
    Ok(copy)
}

fn health_report(from: pb::FollowerHealth) -> HealthReport {
    HealthReport { id: from.id, failure: Some(from.failure).filter(|failure| !failure.is_empty()) }
}

fn task_report(from: pb::FollowerTaskReport) -> Result<TaskReport, Invalid> {
    use pb::follower_task_report::State;
    let state = match from.state() {
        State::Running => TaskState::Running,
        State::Done => TaskState::Done,
        State::Unchanged => TaskState::Unchanged,
        State::Failed => TaskState::Failed,
        _ => return Err(Invalid::new("task", "has no state")),
    };
    Ok(TaskReport { id: from.id, state, detail: from.detail })
}

fn profile(from: pb::FollowerProfile) -> Result<Profile, Invalid> {
    let pb::FollowerProfile {
        version,
        copies,
        fixed,
        installed,
        worker,
        image,
        before_deploy,
        stop_first,
        job,
        ..
    } = from;
    check_label("version", &version)?;
    Ok(Profile {
        version,
        copies: copies.max(1),
        fixed,
        installed,
        worker,
        image,
        before_deploy,
        stop_first,
        job,
    })
}

pub(super) fn response(from: Assignment) -> pb::FollowResponse {
    let mut to = pb::FollowResponse::default();
    (to.version, to.candidate) = (from.version, from.candidate.unwrap_or_default());
    (to.deploy_id, to.revision, to.orders) = (from.deploy_id, from.revision, from.orders.map(orders));
    to
}

fn orders(from: Orders) -> pb::FollowerOrders {
    let mut to = pb::FollowerOrders::default();
    (to.task, to.standby) = (from.task.map(task), from.standby.unwrap_or_default());
    (to.delays_start, to.stops_old) = (from.delays_start, from.stops_old);
    (to.is_rollback, to.allow_status_change) = (from.is_rollback, from.allow_status_change);
    to.reverts = from.reverts;
    (to.lost_balancers, to.all_balancers_lost) =
        from.lost.map(|it| (it.names, it.are_all)).unwrap_or_default();
    (to.checks, to.no_checks) = from.checks.into_fields();
    to.recorded = Some(from.recorded).filter(|it| *it != ReleaseId::default()).map(release);
    (to.next, to.renews) = (from.next.map(release), from.renews);
    (to.checks_first, to.aborted_task) = (from.checks_first, from.aborted_task);
    to.working = from.working;
    to.stalled = from.stalled;
    to
}

fn release(from: ReleaseId) -> pb::FollowerRelease {
    let mut to = pb::FollowerRelease::default();
    (to.generation, to.image) = (from.generation, PinnedImage::text(from.image.as_ref()));
    to
}

fn task(from: Task) -> pb::FollowerTask {
    use pb::follower_task::Kind;
    let mut to = pb::FollowerTask::default();
    (to.id, to.version) = (from.id, from.version);
    to.set_kind(match from.kind {
        TaskKind::BeforeDeploy => Kind::BeforeDeploy,
        TaskKind::Prepare => Kind::Prepare,
        TaskKind::Load => Kind::Load,
        TaskKind::Restart => Kind::Restart,
        TaskKind::Refresh => Kind::Refresh,
        TaskKind::RefreshFirst => Kind::RefreshFirst,
    });
    to
}
