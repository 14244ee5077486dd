//! A renewal that has begun while the cluster had a node or a supervisor of 0.1.3 or earlier. Those cannot try new copies of
//! the running version, so one host after the other reloads. It can go once upgrades from 0.1.3 are no longer supported.

use std::time::Duration;

use flux_records::follow::{TaskKind, TaskState};

use super::{
    renewal,
    view::{Decision, DeployView, Next, with_detail},
};
use crate::{
    barriers::State,
    engine::{
        followers::Follower,
        record::{Deploy, DeployKind},
        transitions::ServiceDeploys,
    },
};

/// Returns the next transition, or what the deploy waits for. `began` is when the leader first saw it.
pub(super) fn next(rows: &ServiceDeploys, deploy: &Deploy, view: &DeployView<'_>, began: Duration) -> Next {
    let (fleet, orders) = (view.fleet, &rows.versions.orders);
    if let Some(assigned) = &orders.assigned {
        let host = &assigned.host;
        return match fleet.progress(assigned).map_or((TaskState::Running, ""), |it| (it.state, &*it.detail)) {
            _ if assigned.deploy_id != deploy.id => Next::WaitFor(format!("--before-deploy on {host}")),
            (TaskState::Done, _) => Next::Apply(Decision::Replaced),
            (TaskState::Unchanged, _) => {
                Next::Apply(Decision::order("end_task", rows, |it| it.assigned = None))
            }
            // A rollback goes ahead on the other hosts.
            (TaskState::Failed, _) if deploy.undoes > 0 => {
                Next::Apply(Decision::order("end_task", rows, |it| it.assigned = None))
            }
            (TaskState::Failed, detail) => Next::Apply(Decision::RollBack(format!("{host}: {detail}"))),
            (TaskState::Running, _) if fleet.is_abandoned(assigned) => {
                Next::Apply(Decision::RollBack(format!("{host} vanished, so the outcome there is unknown")))
            }
            (TaskState::Running, detail) => {
                Next::WaitFor(with_detail(format!("the new copies on {host}"), detail))
            }
        };
    }
    if let Some(host) = fleet.unheard_since(began) {
        return Next::WaitFor(format!("{host} to report"));
    }
    let members = || {
        view.followers().filter(|it| it.has(|profile| deploy.kind == DeployKind::Restart || profile.image))
    };
    let Some(follower) = members().filter(|it| Some(it.turn()) > orders.turn).min_by_key(|it| it.turn())
    else {
        let failure = |it: &Follower| {
            let task = it.report.state.task.as_ref().filter(|task| task.state == TaskState::Failed)?;
            Some(format!("{}: {}", it.report.host, task.detail))
        };
        return if let Some(failure) = members().filter(|_| deploy.undoes > 0).find_map(failure) {
            Next::Apply(Decision::RollBack(failure))
        } else if deploy.replaced > 0 {
            Next::Apply(Decision::Advance)
        } else {
            renewal::without_change(deploy, view, began)
        };
    };
    if let Some(reason) = fleet.objection(deploy, &[State::Lost]) {
        return Next::Apply(Decision::RollBack(reason));
    }
    let kind = match deploy.kind {
        DeployKind::Refresh if deploy.replaced == 0 && deploy.undoes == 0 => TaskKind::RefreshFirst,
        DeployKind::Restart if deploy.undoes == 0 => TaskKind::Restart,
        _ => TaskKind::Refresh,
    };
    let assigned = fleet.assign_task(kind, &rows.versions.current, Some(follower), deploy.id);
    Next::Apply(Decision::order("restart_host", rows, |it| {
        (it.turn, it.assigned) = (Some(follower.turn()), Some(assigned))
    }))
}
