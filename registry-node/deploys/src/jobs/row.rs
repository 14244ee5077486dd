//! The row of a job, which is stored as JSON. Times are Unix times in milliseconds, from the leader's clock.

use std::sync::Arc;

use failpoints::Bug;
use flux_schedule::Schedule;
use registry_catalog::{Catalog, ServiceName, tables::Table};
use serde::{Deserialize, Serialize};

use super::Claim;

/// The maximum length of the id of a claim or of a request.
pub const ID_BYTES_MAX: usize = 64;
/// The number of runs that a job keeps, apart from the last that has failed and the last that was lost.
const HISTORY_MAX: usize = 10;

/// A job's place in its schedule, and its recent runs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Job {
    /// The text of its [`Schedule`].
    pub schedule: String,
    /// The first time that has had no run. With 0, the schedule begins at the next call of a supervisor.
    pub next_ms: u64,
    /// The last time that has had a run. No schedule goes back beyond it, even if the clock does.
    covered_ms: u64,
    /// Newest first.
    pub runs: Vec<Run>,
}

/// One run of a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Run {
    /// Counts the job's runs from 1.
    pub id: u64,
    /// Its state.
    pub state: RunState,
    /// Its time in the schedule, or the time of the request.
    pub due_ms: u64,
    /// Set if a user has asked for it.
    pub request_id: Option<String>,
    /// When a supervisor got it, or 0.
    pub started_ms: u64,
    /// When the leader learnt of its end, or 0.
    pub ended_ms: u64,
    /// The address of its host.
    pub host: String,
    /// The version that it runs.
    pub version: String,
    /// The evidence of a failure, such as `exited with 3`.
    pub detail: String,
    pub(super) claim: String,
    pub(super) ttl_ms: u32,
}

/// The states of a [`Run`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunState {
    /// No host has started it.
    #[default]
    Waiting,
    /// A supervisor holds it.
    Running,
    /// Its program has exited with 0.
    Succeeded,
    /// Its program has not.
    Failed,
    /// Its host has fallen silent.
    Lost,
}

impl Job {
    /// Returns the job `service`, if it has a row.
    pub fn read(catalog: &Catalog, service: &ServiceName) -> Option<Job> {
        catalog.table(Table::Jobs).get(service.as_str()).map(|row| Job::decode(&row.value))
    }

    /// A row that is unreadable begins anew.
    pub(super) fn decode(row: &[u8]) -> Job {
        serde_json::from_slice(row).unwrap_or_default()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the fields are plain data")
    }

    /// Returns the run that a supervisor holds.
    pub fn running(&self) -> Option<&Run> {
        self.runs.iter().find(|run| run.state == RunState::Running)
    }

    /// Returns the oldest run that waits for a supervisor.
    pub fn waiting(&self) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.state == RunState::Waiting)
    }

    pub(super) fn run_of(&self, claim: &str) -> Option<&Run> {
        self.runs.iter().find(|run| run.claim == claim)
    }

    /// Makes the first time of `schedule` after `from_ms` the next.
    pub(super) fn set_schedule(&mut self, schedule: &Schedule, from_ms: u64) {
        schedule.as_str().clone_into(&mut self.schedule);
        self.next_ms = schedule.after(from_ms.max(self.covered_ms)).unwrap_or(u64::MAX);
    }

    pub(super) fn request(&mut self, request_id: &str, now_ms: u64) -> Run {
        self.add(now_ms, Some(request_id.to_owned()));
        self.runs[0].clone()
    }

    /// Gives `claim` the run that waits, or else one run for all the times that are due.
    pub(super) fn start(&mut self, claim: &Claim, now_ms: u64) -> Run {
        if self.waiting().is_none() {
            self.covered_ms = claim.schedule.latest(now_ms).unwrap_or_default().max(self.next_ms);
            if !failpoints::is(Bug::TimeNotCovered) {
                self.set_schedule(&claim.schedule, now_ms);
            }
            self.add(self.covered_ms, None);
        }
        let run = self.runs.iter_mut().rfind(|run| run.state == RunState::Waiting).expect("one was added");
        run.state = RunState::Running;
        run.started_ms = now_ms;
        run.host.clone_from(&claim.host);
        run.version.clone_from(&claim.version);
        run.claim.clone_from(&claim.id);
        run.ttl_ms = claim.ttl_ms;
        run.clone()
    }

    /// Lets the run of `claim` wait again. It keeps the claim, so that a delayed call does not get it back.
    pub(super) fn take_back(&mut self, claim: &str) -> Option<Run> {
        let run = self.runs.iter_mut().find(|run| run.claim == claim)?;
        run.state = RunState::Waiting;
        run.started_ms = 0;
        run.host.clear();
        run.version.clear();
        Some(run.clone())
    }

    pub(super) fn end(&mut self, claim: &str, state: RunState, detail: &str, now_ms: u64) -> Option<Run> {
        let run = self.runs.iter_mut().find(|run| run.claim == claim)?;
        run.state = state;
        run.ended_ms = now_ms;
        detail.clone_into(&mut run.detail);
        Some(run.clone())
    }

    fn add(&mut self, due_ms: u64, request_id: Option<String>) {
        let id = self.runs.first().map_or(1, |last| last.id.saturating_add(1));
        self.runs.insert(0, Run { id, due_ms, request_id, ..Run::default() });
        for run in self.runs.split_off(HISTORY_MAX.min(self.runs.len())) {
            let is_fault = matches!(run.state, RunState::Failed | RunState::Lost);
            if is_fault && self.runs.iter().all(|later| later.state != run.state) {
                self.runs.push(run);
            }
        }
    }
}

/// Returns the value that a backup holds for a row. The cluster may run further times after the backup, so a restored job
/// waits for its next time.
pub fn for_backup(row: &[u8]) -> Arc<[u8]> {
    let mut job = Job::decode(row);
    job.next_ms = 0;
    job.runs.retain(|run| !matches!(run.state, RunState::Waiting | RunState::Running));
    job.encode().into()
}
