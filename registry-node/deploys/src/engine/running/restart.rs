//! A restart, or a deploy of the running version: gives one host after the other the task to replace its copies.

use std::time::Duration;

use flux_records::follow::{CopyState, TaskKind, TaskState};
use registry_catalog::deploys::Turn;

use super::view::{Decision, name_hosts, with_detail};
use crate::{
    barriers::State,
    engine::{
        fleet::Fleet,
        followers::Follower,
        record::{Deploy, DeployKind, HostState, HostStatus},
        transitions::ServiceDeploys,
    },
};

/// How long a version that is down gets to recover. A supervisor tries it again at least every 10 s.
const RECOVERY_MAX: Duration = Duration::from_secs(15);

/// Returns the next transition of an undecided restart, or what it waits for. `began` is when the leader first saw it.
pub(super) fn next(
    rows: &ServiceDeploys,
    deploy: &Deploy,
    fleet: Fleet<'_>,
    began: Duration,
) -> Result<Decision, String> {
    let (orders, to) = (&rows.versions.orders, &deploy.to);
    if let Some(assigned) = &orders.assigned {
        let host = &assigned.host;
        return match fleet.progress(assigned).map_or((TaskState::Running, ""), |it| (it.state, &*it.detail)) {
            _ if assigned.deploy_id != deploy.id => Err(format!("--before-deploy on {host}")),
            (TaskState::Done, _) => Ok(Decision::Replaced),
            (TaskState::Unchanged, _) => Ok(Decision::order("end_task", rows, |it| it.assigned = None)),
            // A rollback goes ahead on the other hosts.
            (TaskState::Failed, _) if deploy.undoes > 0 => {
                Ok(Decision::order("end_task", rows, |it| it.assigned = None))
            }
            (TaskState::Failed, detail) => Ok(Decision::RollBack(format!("{host}: {detail}"))),
            (TaskState::Running, _) if fleet.is_abandoned(assigned) => {
                Ok(Decision::RollBack(format!("{host} vanished, so the outcome there is unknown")))
            }
            (TaskState::Running, detail) => Err(with_detail(format!("the new copies on {host}"), detail)),
        };
    }
    if let Some(host) = fleet.unheard_since(began) {
        return Err(format!("{host} to report"));
    }
    let turns = members(rows, deploy, fleet).map(|follower| (Some(turn(follower)), follower));
    if let Some((turn, follower)) = turns.filter(|it| it.0 > orders.turn).min_by(|a, b| a.0.cmp(&b.0)) {
        if let Some(reason) = fleet.objection(deploy, &[State::Lost]) {
            return Ok(Decision::RollBack(reason));
        }
        let kind = match deploy.kind {
            DeployKind::Refresh if deploy.replaced == 0 && deploy.undoes == 0 => TaskKind::RefreshFirst,
            DeployKind::Refresh => TaskKind::Refresh,
            _ => TaskKind::Restart,
        };
        let assigned = fleet.assign_task(kind, &rows.versions.current, Some(follower), deploy.id);
        return Ok(Decision::order("restart_host", rows, |it| {
            (it.turn, it.assigned) = (turn, Some(assigned))
        }));
    }
    if deploy.undoes > 0 {
        let failed = hosts(rows, deploy, fleet).into_iter().find(|host| host.state == HostState::Failed);
        return Ok(match failed {
            Some(host) => Decision::RollBack(format!("{}: {}", host.name, host.detail)),
            None if deploy.replaced == 0 => {
                Decision::RollBack("no host that reports has one to return to".to_owned())
            }
            None => Decision::Advance,
        });
    }
    if deploy.replaced > 0 || (deploy.kind == DeployKind::Refresh && fleet.serves(to)) {
        return Ok(Decision::Advance);
    }
    if fleet.present().next().is_none() {
        let hosts = name_hosts(fleet.missing().into_iter().map(|it| it.0));
        return Ok(Decision::RollBack(format!(
            "no supervisor reports from {}",
            hosts.as_deref().unwrap_or("any host")
        )));
    }
    let is_starting =
        fleet.present().any(|it| it.copy(to, CopyState::Starting).is_some() && !it.awaits_first_start());
    if is_starting || fleet.now < began + RECOVERY_MAX {
        return Err(format!("a ready copy of {to}"));
    }
    let failure = fleet.present().find_map(|it| {
        let task = it.report.state.task.as_ref().filter(|task| task.state == TaskState::Failed);
        let detail =
            it.copy(to, CopyState::Failed).map(|copy| &copy.detail).or(task.map(|task| &task.detail))?;
        Some(format!("{}: {detail}", it.report.host))
    });
    Ok(Decision::RollBack(failure.unwrap_or_else(|| "no host has a ready copy".to_owned())))
}

/// Returns the state of each host that takes part.
pub(super) fn hosts(rows: &ServiceDeploys, deploy: &Deploy, fleet: Fleet<'_>) -> Vec<HostStatus> {
    let orders = &rows.versions.orders;
    let status = |follower: &Follower| {
        let (turn, task) = (Some(turn(follower)), follower.report.state.task.as_ref());
        let (state, detail) = match (&orders.assigned, task) {
            _ if turn > orders.turn => (HostState::Waiting, ""),
            (Some(assigned), _) if turn == orders.turn => {
                (HostState::Starting, fleet.progress(assigned).map_or("", |it| &*it.detail))
            }
            (_, Some(task)) if task.state == TaskState::Failed => (HostState::Failed, &*task.detail),
            _ => (HostState::Done, ""),
        };
        HostStatus { name: follower.report.host.clone(), follows: true, state, detail: detail.to_owned() }
    };
    members(rows, deploy, fleet).map(status).collect()
}

/// Iterates over the supervisors that have something to replace.
fn members<'a>(
    rows: &'a ServiceDeploys,
    deploy: &'a Deploy,
    fleet: Fleet<'a>,
) -> impl Iterator<Item = &'a Follower> {
    fleet.present().filter(move |it| {
        it.has(|profile| deploy.kind == DeployKind::Restart || (profile.image && !profile.fixed))
            && fleet.unprepared(&rows.versions, it).is_none()
    })
}

fn turn(follower: &Follower) -> Turn {
    let (host, id) = (follower.report.host.clone(), follower.report.id.clone());
    Turn { lacks_command: !follower.has(|it| it.before_deploy), host, follower: id }
}
