//! What the leader remembers of the reports of the `registryctl run` processes.
//!
//! Reports are not replicated. A new leader finds the expected supervisors in the metadata of their instances.

use std::{collections::BTreeMap, time::Duration};

pub use flux_records::supervision::CopyState;
use flux_records::supervision::{Assignment, CopyReport, Profile, SupervisorState, TaskReport, TaskState};
use registry_catalog::Record;
use serde::{Deserialize, Serialize};

pub use flux_records::SUPERVISOR_ID_KEY;
/// A supervisor has vanished after this much silence. It calls at least every two seconds, and fails over within four.
pub const VANISHED_AFTER: Duration = Duration::from_secs(8);
/// A failure counts once its supervisor is heard this much later. A host that dies fails requests too, but stays silent.
const SURVIVAL: Duration = Duration::from_millis(100);

/// The complete state of a supervisor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SupervisorReport {
    /// Unique to the process.
    pub id: String,
    /// The name shown to users.
    pub host: String,
    /// Orders the supervisor's calls.
    pub seq: u64,
    /// The revision of the assignment that the supervisor has acted on.
    pub revision: u64,
    /// The deploy of that assignment.
    pub deploy_id: u64,
    /// Its copies.
    pub copies: Vec<CopyReport>,
    /// Whether the process is stopping.
    pub leaving: bool,
    /// With `leaving`: nobody asked it to stop.
    pub gave_up: bool,
    /// How it runs the service.
    pub profile: Profile,
    /// The rest of its state. It has no copies, because those are in [`SupervisorReport::copies`].
    pub state: SupervisorState,
    /// The name of its token, which the receiving node sets.
    pub owner: String,
}

impl SupervisorReport {
    /// Creates the report of a supervisor that is not leaving.
    pub fn new(
        id: &str,
        host: &str,
        seq: u64,
        acted_on: &Assignment,
        profile: Profile,
        state: SupervisorState,
    ) -> SupervisorReport {
        let mut state = state.bounded();
        SupervisorReport {
            id: id.to_owned(),
            host: host.to_owned(),
            seq,
            revision: acted_on.revision,
            deploy_id: acted_on.deploy_id,
            copies: std::mem::take(&mut state.copies),
            profile,
            state,
            ..SupervisorReport::default()
        }
    }
}

/// A supervisor as the leader sees it. Times are those of the engine's clock.
#[derive(Clone, Debug)]
pub(super) struct Supervisor {
    /// Empty, apart from the host, until the supervisor has called.
    pub report: SupervisorReport,
    /// When the leader learnt of it, and when it last called.
    appeared: Duration,
    pub heard: Duration,
    /// When the supervisor first reported the failures that it now reports.
    failing_since: Duration,
}

/// The supervisors of one service, by id.
pub(super) type Supervisors = BTreeMap<String, Supervisor>;

impl Supervisor {
    /// Creates a supervisor that has not called yet.
    pub fn expected(host: &str, now: Duration) -> Supervisor {
        let report = SupervisorReport { host: host.to_owned(), ..SupervisorReport::default() };
        Supervisor { report, appeared: now, heard: now, failing_since: now }
    }

    /// Stores a report, unless a later one has overtaken it.
    pub fn hear(&mut self, report: &SupervisorReport, now: Duration) {
        if report.seq < self.report.seq {
            return;
        }
        let is_new =
            |copy: &CopyReport| copy.state == CopyState::Failed && !self.report.copies.contains(copy);
        if report.deploy_id != self.report.deploy_id || report.copies.iter().any(is_new) {
            self.failing_since = now;
        }
        (self.report, self.heard) = (report.clone(), now);
        self.report.state.output = String::new(); // the engine keeps one output for each service
    }

    pub fn silence(&self, now: Duration) -> Duration {
        now.saturating_sub(self.heard)
    }

    pub fn has_vanished(&self, now: Duration) -> bool {
        self.silence(now) >= VANISHED_AFTER
    }

    /// Returns whether it has appeared on the host of `old` since the last report of that supervisor.
    pub fn succeeds(&self, old: &Supervisor) -> bool {
        self.appeared > old.heard && self.report.host == old.report.host
    }

    /// Returns whether it has stopped or vanished.
    pub fn is_absent(&self, now: Duration) -> bool {
        self.report.leaving || self.has_vanished(now)
    }

    pub fn wanted_copies(&self) -> u32 {
        self.report.profile.copies.max(1)
    }

    /// Returns whether it needs the leader's consent for its first start.
    pub fn awaits_first_start(&self) -> bool {
        self.report.profile.before_deploy && !self.report.state.has_started
    }

    /// Returns its report about the task `id`.
    pub fn task(&self, id: u64) -> Option<&TaskReport> {
        self.report.state.task.as_ref().filter(|task| task.id == id)
    }

    pub fn has_task(&self, state: TaskState) -> bool {
        self.report.state.task.as_ref().is_some_and(|task| task.state == state)
    }

    /// Returns whether an instance of the service is one of its copies.
    pub fn owns(&self, record: &Record) -> bool {
        match record.spec.metadata.get(SUPERVISOR_ID_KEY) {
            Some(id) => id == self.report.id,
            None => self.report.profile.fixed && record.spec.address() == self.report.host,
        }
    }

    /// Returns whether the supervisor was still at work after `time`.
    pub fn outlived(&self, time: Duration) -> bool {
        self.report.seq > 0 && !self.report.leaving && self.heard >= time + SURVIVAL
    }

    /// Returns its copy of `version` in `state`.
    pub fn copy(&self, version: &str, state: CopyState) -> Option<&CopyReport> {
        self.report.copies.iter().find(|copy| copy.version == version && copy.state == state)
    }

    /// Returns whether it was still at work after it first reported its present failures.
    pub fn has_outlived_failures(&self) -> bool {
        self.outlived(self.failing_since)
    }
}

/// Returns the supervisors that ended during a deploy and have a successor on their host.
pub(super) fn restarted(supervisors: &Supervisors, deploy_id: u64, now: Duration) -> Vec<&Supervisor> {
    let ended = supervisors.values().filter(|it| it.report.deploy_id == deploy_id && it.is_absent(now));
    ended.filter(|old| supervisors.values().any(|new| new.succeeds(old))).collect()
}

/// Returns the evidence if supervisors keep ending during a deploy, as they do when a release exhausts their host's
/// memory. One restart may be a reboot, and one requested restart on each host an upgrade.
pub(super) fn repeated_restarts(supervisors: &Supervisors, deploy_id: u64, now: Duration) -> Option<String> {
    let ended = restarted(supervisors, deploy_id, now);
    let has_crashed = |it: &Supervisor| !it.report.leaving || it.report.gave_up;
    ended.iter().enumerate().find_map(|(index, second)| {
        let host = &second.report.host;
        let mut earlier = ended[..index].iter();
        let first = earlier.find(|it| it.report.host == *host || (has_crashed(it) && has_crashed(second)))?;
        Some(match &first.report.host {
            other if other == host => format!("{host}: the supervisor restarted twice during the deploy"),
            other => format!("{other} and {host}: the supervisor restarted during the deploy"),
        })
    })
}
