//! The transitions that belong to no running deploy: the service's first start, and the end of what earlier deploys have left.

use std::time::Duration;

use flux_records::supervision::{TaskKind, TaskState};
use registry_catalog::deploys::StartStep;

use super::{fleet::Fleet, transitions::ServiceDeploys};

/// Returns the name of the transition that is due, and the rows afterwards. `on_standby` is how long this leader has
/// seen a version on standby.
pub(super) fn step(
    rows: &ServiceDeploys,
    fleet: Fleet<'_>,
    on_standby: Duration,
) -> Option<(&'static str, ServiceDeploys)> {
    let mut next = rows.clone();
    let orders = &mut next.versions.orders;
    if orders.end_holds() {
        return Some(("resume", next));
    }
    if orders
        .standby
        .as_ref()
        .and_then(|it| it.duration_ms)
        .is_some_and(|ms| on_standby.as_millis() >= u128::from(ms))
    {
        orders.end_standby();
        return Some(("end_standby", next));
    }
    if let Some(assigned) = &rows.versions.orders.assigned {
        let state = fleet.progress(assigned).map_or(TaskState::Running, |it| it.state);
        let is_awaited = rows.running().is_some_and(|it| it.id == assigned.deploy_id && it.outcome.is_none());
        let holder = assigned.supervisor.as_ref().and_then(|id| fleet.supervisors.get(id));
        let never_begins = rows.offered_task().is_none()
            && fleet.progress(assigned).is_none()
            && holder.is_some_and(|it| it.report.revision == fleet.catalog.versions_revision(fleet.service));
        if !is_awaited && (never_begins || state != TaskState::Running || fleet.is_abandoned(assigned)) {
            if assigned.deploy_id == 0 && state == TaskState::Done {
                orders.prepared = Some(assigned.task.version.clone());
            }
            orders.assigned = None;
            return Some(("end_task", next));
        }
    } else if rows.versions.running.is_none()
        && !rows.versions.has_candidate
        && orders.step <= StartStep::Load
        && !fleet.present().any(|it| it.has_task(TaskState::Running))
    {
        // A host whose command has failed asks again by clearing that report.
        let mut able = fleet.present().filter(|it| !it.has_task(TaskState::Failed));
        if let Some((host, version)) = able.find_map(|it| Some((it, fleet.unprepared(&rows.versions, it)?))) {
            orders.assigned = Some(fleet.assign_task(TaskKind::BeforeDeploy, &version, Some(host), 0));
            return Some(("before_first_start", next));
        }
    }
    if rows.running().is_none() {
        next.forget_losers(fleet.catalog);
    }
    (next.versions != rows.versions).then_some(("release_shares", next))
}
