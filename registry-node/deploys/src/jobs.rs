//! Gives each run of a scheduled job to one supervisor.
//!
//! A job is one row of the table `jobs`, which `row` defines. A run starts only after a conditional write has recorded it and
//! moved the job's next time, so no time runs twice.
//!
//! The supervisor renews its claim while the run lasts, and stops the program if it cannot. The leader keeps those times in
//! memory, and records the run as lost once the claim's TTL has passed. A new leader counts the TTL from its own start. Only
//! then can the next run begin, so two runs do not overlap.

mod row;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use flux_input::command;
use flux_schedule::Schedule;
use registry_catalog::{
    Catalog, ServiceName,
    tables::{RowWrite, Table},
};
use serde::{Deserialize, Serialize};

pub use self::row::{ID_BYTES_MAX, Job, Run, RunState, for_backup};
use crate::traffic::pause_of;

/// A job takes another schedule once no supervisor has named the present one for this long. They call every second.
const SCHEDULE_SILENCE: Duration = Duration::from_secs(5);
/// A job without a host is forgotten after this time. If a host returns before that, it runs the time that was missed.
const FORGET_AFTER: Duration = Duration::from_hours(1);
/// The interval between two searches for lost runs.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A supervisor's call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Claim {
    /// Identifies the supervisor until it has had one run.
    pub id: String,
    /// What it wants.
    pub step: Step,
    /// The name shown to users.
    pub host: String,
    /// The version that it would run.
    pub version: String,
    /// Whether it keeps its version, whichever is recorded.
    pub fixed: bool,
    /// Its `--schedule`.
    pub schedule: Schedule,
    /// The silence after which it has stopped its run.
    pub ttl_ms: u32,
}

/// The kinds of [`Claim`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The supervisor can start a run.
    Ask,
    /// Its run continues.
    Renew,
    /// It has not started the claim's run, and never will.
    Withdraw,
    /// Its program has exited with 0.
    Succeeded,
    /// Its run has failed, with this evidence.
    Failed(String),
}

/// The leader's two clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Measures silences.
    pub instant: Instant,
    /// The Unix time in milliseconds, which decides when a run is due.
    pub ms: u64,
}

/// The response to a claim or to a request for a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Reply {
    /// The run of the claim or the request.
    pub run: Option<Run>,
    /// The time until the next run is due.
    pub due_in_ms: u64,
}

/// What the leader does about a call.
#[derive(Clone, Debug)]
pub enum Decision {
    /// It commits a change, and then decides again.
    Change(Change),
    /// It responds.
    Reply(Reply),
    /// It refuses, for this reason.
    Refuse(String),
}

/// A change of a job's row.
#[derive(Clone, Debug)]
pub struct Change {
    /// Its name in the audit log.
    pub operation: &'static str,
    /// The write, which fails if the row has changed.
    pub write: RowWrite,
    /// The run that it concerns, as it is afterwards.
    pub run: Option<Run>,
}

/// The leader's memory of all jobs during one term.
#[derive(Debug, Default)]
pub struct Scheduler {
    jobs: BTreeMap<ServiceName, Seen>,
    swept: Option<Instant>,
}

/// A job's row, and when the leader last heard of its supervisors.
#[derive(Debug)]
struct Seen {
    job: Job,
    mod_rev: u64,
    /// When the claim of the running run last called.
    renewed: Instant,
    /// When a supervisor last named the job's schedule.
    agreed: Instant,
    /// When the job last had a host.
    placed: Instant,
}

impl Scheduler {
    /// Decides on a supervisor's call. The caller must have confirmed its leadership since the call arrived.
    pub fn claim(&mut self, catalog: &Catalog, service: &ServiceName, claim: &Claim, now: Now) -> Decision {
        let Some(seen) = self.read(catalog, service, now.instant) else {
            if claim.step != Step::Ask {
                return Decision::Reply(Reply::default());
            }
            let mut job = Job::default();
            job.set_schedule(&claim.schedule, now.ms);
            let write = RowWrite::put(service.as_str(), job.encode()).expecting(0);
            return Decision::Change(Change { operation: "set_schedule", write, run: None });
        };
        if seen.job.schedule == claim.schedule.as_str() {
            seen.agreed = now.instant;
        }
        // A claim that is too late must not be renewed, because the write that ends it may be on its way.
        let change = seen.lose_silent_run(service, now).or_else(|| match seen.job.run_of(&claim.id) {
            Some(run) => seen.advance(service, run.state, claim, now),
            None if claim.step == Step::Ask => seen.ask(catalog, service, claim, now),
            None => None,
        });
        if let Some(change) = change {
            return Decision::Change(change);
        }
        let run = seen.job.run_of(&claim.id).cloned();
        if run.as_ref().is_some_and(|run| run.state == RunState::Running) {
            seen.renewed = now.instant;
        }
        Decision::Reply(Reply { run, due_in_ms: seen.job.next_ms.saturating_sub(now.ms) })
    }

    /// Decides on a user's request for a run.
    pub fn request(&mut self, catalog: &Catalog, service: &ServiceName, id: &str, now: Now) -> Decision {
        let Some(seen) = self.read(catalog, service, now.instant).filter(|_| has_host(catalog, service))
        else {
            return Decision::Refuse(format!("no host has {service} as a job: install it with --schedule"));
        };
        if let Some(run) = seen.job.runs.iter().find(|run| run.request_id.as_deref() == Some(id)) {
            return Decision::Reply(Reply { run: Some(run.clone()), due_in_ms: 0 });
        }
        match seen.job.waiting() {
            Some(run) => Decision::Refuse(format!(
                "run {} of {service} is already waiting to start: see `{}`",
                run.id,
                command!("registryctl job history {}", service)
            )),
            None => {
                Decision::Change(seen.change(service, "request_run", |job| Some(job.request(id, now.ms))))
            }
        }
    }

    /// Returns the changes that record lost runs, and that forget the jobs without a host.
    pub fn sweep(&mut self, catalog: &Catalog, now: Now) -> Vec<Change> {
        if self.swept.is_some_and(|swept| now.instant < swept + SWEEP_INTERVAL) {
            return Vec::new();
        }
        self.swept = Some(now.instant);
        let table = catalog.table(Table::Jobs);
        self.jobs.retain(|service, _| table.get(service.as_str()).is_some());
        let mut changes = Vec::new();
        for service in table.with_prefix("").filter_map(|(key, _)| ServiceName::new(&**key).ok()) {
            let Some(seen) = self.read(catalog, &service, now.instant) else { continue };
            if has_host(catalog, &service) || seen.job.running().is_some() {
                seen.placed = now.instant;
            }
            changes.extend(seen.lose_silent_run(&service, now));
            if now.instant >= seen.placed + FORGET_AFTER {
                let write = RowWrite::delete(service.as_str()).expecting(seen.mod_rev);
                changes.push(Change { operation: "remove_job", write, run: None });
            }
        }
        changes
    }

    /// Brings the memory of a job up to date with its row, if it has one.
    fn read(&mut self, catalog: &Catalog, service: &ServiceName, now: Instant) -> Option<&mut Seen> {
        let row = catalog.table(Table::Jobs).get(service.as_str())?;
        let unseen = || Seen { job: Job::default(), mod_rev: 0, renewed: now, agreed: now, placed: now };
        let seen = self.jobs.entry(service.clone()).or_insert_with(unseen);
        if seen.mod_rev != row.mod_rev {
            let job = Job::decode(&row.value);
            if job.running() != seen.job.running() {
                seen.renewed = now;
            }
            (seen.job, seen.mod_rev) = (job, row.mod_rev);
        }
        Some(seen)
    }
}

impl Seen {
    /// Returns the change that `edit` makes. It returns the run that it concerns.
    fn change(
        &self,
        service: &ServiceName,
        operation: &'static str,
        edit: impl FnOnce(&mut Job) -> Option<Run>,
    ) -> Change {
        let mut job = self.job.clone();
        let run = edit(&mut job);
        Change {
            operation,
            write: RowWrite::put(service.as_str(), job.encode()).expecting(self.mod_rev),
            run,
        }
    }

    fn lose_silent_run(&self, service: &ServiceName, now: Now) -> Option<Change> {
        let run = self.job.running()?;
        let is_silent = now.instant >= self.renewed + Duration::from_millis(run.ttl_ms.into());
        is_silent
            .then(|| self.change(service, "end_run", |job| job.end(&run.claim, RunState::Lost, "", now.ms)))
    }

    /// Applies the step of a claim whose run is in `state`.
    fn advance(&self, service: &ServiceName, state: RunState, claim: &Claim, now: Now) -> Option<Change> {
        let end =
            |state, detail| self.change(service, "end_run", |job| job.end(&claim.id, state, detail, now.ms));
        match (&claim.step, state) {
            (Step::Withdraw, RunState::Running) => {
                Some(self.change(service, "return_run", |job| job.take_back(&claim.id)))
            }
            // A host that was only cut off knows how its run has ended.
            (Step::Succeeded, RunState::Running | RunState::Lost) => Some(end(RunState::Succeeded, "")),
            (Step::Failed(detail), RunState::Running | RunState::Lost) => Some(end(RunState::Failed, detail)),
            _ => None,
        }
    }

    /// Returns the change that a supervisor without a run calls for.
    fn ask(&self, catalog: &Catalog, service: &ServiceName, claim: &Claim, now: Now) -> Option<Change> {
        let recorded = catalog.versions(service).current;
        if !claim.fixed && !recorded.is_empty() && recorded != claim.version {
            return None;
        }
        let reschedule = |from_ms| {
            self.change(service, "set_schedule", |job| {
                job.set_schedule(&claim.schedule, from_ms);
                None
            })
        };
        if self.job.next_ms == 0 {
            return Some(reschedule(now.ms));
        }
        if self.job.schedule != claim.schedule.as_str() {
            // The new schedule also covers the time in which the old one has had no supervisor.
            let silence = now.instant.saturating_duration_since(self.agreed);
            let from_ms =
                now.ms.saturating_sub(SCHEDULE_SILENCE.as_millis() as u64).min(self.job.next_ms - 1);
            return (silence >= SCHEDULE_SILENCE).then(|| reschedule(from_ms));
        }
        let is_due = self.job.next_ms <= now.ms && pause_of(catalog, service).is_none();
        let may_start = self.job.running().is_none() && !catalog.is_drained_address(&claim.host);
        (may_start && (is_due || self.job.waiting().is_some()))
            .then(|| self.change(service, "start_run", |job| Some(job.start(claim, now.ms))))
    }
}

fn has_host(catalog: &Catalog, service: &ServiceName) -> bool {
    catalog.placements(service).any(|(_, row)| row.profile.job)
}
