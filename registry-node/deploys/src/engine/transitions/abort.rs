//! Stops a `--before-deploy` that does not end.

use flux_records::supervision::{TaskKind, TaskState};
use registry_catalog::Provenance;
use serde::{Deserialize, Serialize};

use super::ServiceDeploys;
use crate::engine::fleet::Fleet;

/// A `--before-deploy` that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunningCommand {
    /// The host that runs it.
    pub host: String,
    /// Its task.
    pub task: u64,
}

impl ServiceDeploys {
    /// Returns the command of `task` if it is still running. With 0, it returns any command.
    pub(in crate::engine) fn running_command(&self, fleet: Fleet<'_>, task: u64) -> Option<RunningCommand> {
        let (host, id) = match &self.versions.orders.assigned {
            Some(it) if it.task.kind == TaskKind::BeforeDeploy => (&it.host, it.task.id),
            Some(_) => return None,
            // A host that had vanished may have returned with its command still running.
            None => fleet.present().filter(|it| it.report.profile.before_deploy).find_map(|it| {
                let running =
                    it.report.state.task.as_ref().filter(|task| task.state == TaskState::Running)?;
                Some((&it.report.host, running.id))
            })?,
        };
        (task == 0 || task == id).then(|| RunningCommand { host: host.clone(), task: id })
    }

    pub(super) fn abort_command(&mut self, fleet: Fleet<'_>, task: u64, cause: &Provenance) -> u64 {
        let Some(RunningCommand { task, .. }) = self.running_command(fleet, task) else { return 0 };
        self.versions.orders.aborted_task = task;
        if self.running().is_some_and(|it| it.outcome.is_none()) {
            self.roll_back_on_request(cause);
        }
        self.running().map_or(0, |it| it.id)
    }
}
