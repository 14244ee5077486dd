//! What the registry and a supervisor tell each other. The registry sends labels and paths, never commands.
//!
//! These are not the generated messages, because their JSON is a format of its own: rows store some of them, a node forwards
//! them to the leader, and a supervisor passes its assignment to its successor. Each of those may be of another release.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Digests, LostBalancers, PinnedImage, ReleaseId, json_only};

/// The maximum number of entries in [`SupervisorState::copies`], and of [`SupervisorState::notes`].
pub const ENTRIES_MAX: usize = 8;
/// The maximum length of a detail, a note and a check's path.
pub const TEXT_BYTES_MAX: usize = 256;
/// The period that [`SupervisorState::restarts`] covers.
pub const RESTARTS_PERIOD: Duration = Duration::from_mins(10);
/// The period that [`SupervisorState::hung_copies`] covers.
pub const HANGS_PERIOD: Duration = Duration::from_hours(24);
/// How long a worker or a hung copy may take to finish its job, unless a flag sets another time.
pub const JOB_TIME_MAX: Duration = Duration::from_mins(10);
/// How long a program that cannot run twice may take to save its data, unless a flag sets another time.
pub const SAVE_TIME_MAX: Duration = Duration::from_secs(90);
/// The limits of the silence after which a run of a job is lost. A run must survive a change of leader.
pub const RUN_TTLS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_hours(1);
/// The limit of [`SupervisorState::health`]. A supervisor has up to 32 slots, each with up to four copies that are checked.
const HEALTH_ENTRIES_MAX: usize = 128;
/// The limit of [`SupervisorState::uses`].
const USES_MAX: usize = 32;
/// The limits of [`SupervisorState::output`].
const OUTPUT_LINES_MAX: usize = 20;
const OUTPUT_BYTES_MAX: usize = 8 << 10;

/// What a supervisor must run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Assignment {
    /// The recorded version. If it is empty, none is recorded, and the supervisor keeps its own.
    pub version: String,
    /// A version to run beside it.
    pub candidate: Option<String>,
    /// The running deploy or restart, or 0.
    pub deploy_id: u64,
    /// Identifies this assignment to the registry.
    pub revision: u64,
    /// What a supervisor must do besides. `None` until the registry has responded.
    #[serde(default)]
    pub orders: Option<Orders>,
}

/// The part of an [`Assignment`] beyond the versions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Orders {
    /// Work to do once, and to report in [`SupervisorState::task`].
    pub task: Option<Task>,
    /// The first start must wait, because `--before-deploy` has not succeeded yet. A candidate does not wait.
    pub delays_start: bool,
    /// Only the candidate may run, because the deploy stops the old version first.
    pub stops_old: bool,
    /// The candidate is an earlier version. Its remaining copies serve again, and it is neither pulled nor checked.
    pub is_rollback: bool,
    /// If not 0, a renewal pulls no tag. It returns to the image that this deploy or a later one has replaced.
    pub reverts: u64,
    /// A version whose ready copies keep running. None is started.
    pub standby: Option<String>,
    /// What to request from a new copy before it registers.
    pub checks: Checks,
    /// Whether a check may get a status from 400 to 499.
    pub allow_status_change: bool,
    /// The lost balancers, unless the running deploy ignores them.
    pub lost: Option<LostBalancers>,
    /// The release that goes with the recorded version. A supervisor whose copies are of an earlier one replaces them.
    pub recorded: ReleaseId,
    /// The release of the running deploy. Its generation is 0 unless that is a renewal.
    pub next: Option<ReleaseId>,
    /// The candidate is `next`, with the version that the supervisor already runs.
    pub renews: bool,
    /// No other host has checked the candidate. A failed check counts, even if the old copy's responses have been lost.
    pub checks_first: bool,
    /// The task whose `--before-deploy` must be stopped, or 0.
    pub aborted_task: u64,
    /// The ids of the failing copies that still complete requests.
    pub working: Vec<String>,
    /// The ids of the failing copies that are up, and that are known to complete no request.
    pub stalled: Vec<String>,
}

/// The requests by which a host compares a new copy with an old one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Checks {
    /// The route's path or `/`, if the service speaks HTTP.
    #[default]
    Default,
    /// These paths, which may be none.
    Paths(Vec<String>),
}

impl Checks {
    /// Converts and validates the fields `checks` and `no_checks` of the API.
    pub fn from_fields(paths: Vec<String>, none: bool) -> Result<Checks, String> {
        if none && !paths.is_empty() {
            return Err("cannot be turned off and have paths too".to_owned());
        }
        if paths.len() > ENTRIES_MAX {
            return Err(format!("has {} paths; at most {ENTRIES_MAX} are allowed", paths.len()));
        }
        let is_path = |path: &String| {
            path.starts_with('/')
                && !path.starts_with("//")
                && path.len() <= TEXT_BYTES_MAX
                && path.bytes().all(|byte| byte.is_ascii_graphic() && !b"\"#<>\\`".contains(&byte))
        };
        if !paths.iter().all(is_path) {
            return Err(format!(
                "takes paths such as /login?next=1, without a host or a fragment, percent-encoded and of at most \
                 {TEXT_BYTES_MAX} bytes"
            ));
        }
        Ok(if none || !paths.is_empty() { Checks::Paths(paths) } else { Checks::Default })
    }

    /// Returns the fields `checks` and `no_checks` of the API.
    pub fn into_fields(self) -> (Vec<String>, bool) {
        match self {
            Checks::Default => (Vec::new(), false),
            Checks::Paths(paths) if paths.is_empty() => (paths, true),
            Checks::Paths(paths) => (paths, false),
        }
    }
}

/// Work that a supervisor does once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    /// Differs from that of every other task of the service.
    pub id: u64,
    /// What to do.
    pub kind: TaskKind,
    /// The version to do it in. It is empty for the version that the supervisor would start by itself.
    pub version: String,
}

/// The kinds of [`Task`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskKind {
    /// Run the command of `--before-deploy`.
    BeforeDeploy,
    /// Pull the image and take the checks' baseline, because the old copies are about to stop.
    Prepare,
    /// Replace all copies as a reload does. This and the next two are no longer assigned, but stored rows may have them.
    Restart,
    /// Pull the image, and replace all copies if its tag has moved.
    Refresh,
    /// The same, and run `--before-deploy` in a new image first.
    RefreshFirst,
    /// Pull the image, to learn whether its tag has moved.
    Load,
}

/// How a supervisor runs its service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// The version that it runs while none is recorded, or empty.
    pub version: String,
    /// The number of copies that it should run.
    pub copies: u32,
    /// It keeps its version, and takes part only in restarts.
    pub fixed: bool,
    /// `registryctl install` has set it up, so its placement outlasts it.
    pub installed: bool,
    /// Its copies have no port, and do not register.
    pub worker: bool,
    /// Its copies are containers.
    pub image: bool,
    /// It has `--before-deploy`.
    pub before_deploy: bool,
    /// It has `--stop-first`.
    pub stop_first: bool,
    /// It has `--schedule`. Its copy is a worker that starts the program only for a run.
    #[serde(skip_serializing_if = "json_only::is_default")]
    pub job: bool,
}

/// The state of a supervisor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SupervisorState {
    /// Its copies, and its failures to run a version.
    pub copies: Vec<CopyReport>,
    /// Whether it has ever started a copy other than a candidate, or kept a candidate.
    pub has_started: bool,
    /// Its latest task.
    pub task: Option<TaskReport>,
    /// It stops its copies before it starts new ones, for a restart or a reload, and those are not ready yet.
    #[serde(rename = "wants_pause")]
    pub is_between_copies: bool,
    /// What the result of the running deploy must say about this host.
    pub notes: Vec<String>,
    /// The last lines of the copy or task that has failed in the running deploy, or that makes the supervisor exit. The
    /// registry never stores them on disk.
    pub output: String,
    /// Whether it is of 0.1.6, and so neither announces a successor nor relays a port. No deploy starts while it reports.
    #[serde(rename = "can_keep")]
    pub is_outdated: bool,
    /// Always true. A leader of 0.1.6 leaves a supervisor without it out of restarts.
    pub can_renew: bool,
    /// The image of the release that should serve.
    pub image: Option<PinnedImage>,
    /// The image that it has loaded for the running deploy.
    pub next_image: Option<PinnedImage>,
    /// How often a copy of the wanted release has exited or failed to start in the last [`RESTARTS_PERIOD`].
    pub restarts: u32,
    /// The digests of the release that should serve, if `install` has given the supervisor a key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digests: Option<Digests>,
    /// The results of its health checks.
    pub health: Vec<HealthReport>,
    /// How long a copy must be silent before it is replaced, or 0 if none is.
    pub hang_ms: u32,
    /// How many hung copies it has replaced in the last [`HANGS_PERIOD`].
    pub hung_copies: u32,
    /// How the last copy that `restarts` counts has ended, such as `exited with 3`.
    pub last_crash: String,
    /// The number of its copies whose process a signal has stopped.
    pub frozen_copies: u32,
    /// The services that its program calls.
    pub uses: Vec<String>,
}

/// The result of a supervisor's health checks of one running copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthReport {
    /// The id of the copy's instance.
    pub id: String,
    /// Why the copy fails, or `None` if it passes.
    pub failure: Option<String>,
}

impl SupervisorState {
    /// Merges the copies that have the same release and state, and applies the limits.
    pub fn bounded(mut self) -> SupervisorState {
        let mut merged = Vec::<CopyReport>::new();
        for copy in self.copies {
            let key = (&copy.version, copy.generation, copy.state);
            match merged.iter_mut().find(|it| (&it.version, it.generation, it.state) == key) {
                Some(first) => {
                    first.others = first.others.saturating_add(copy.count());
                    if first.detail.is_empty() {
                        first.detail = copy.detail;
                    }
                }
                None => merged.push(copy),
            }
        }
        if merged.len() > ENTRIES_MAX {
            merged.sort_by_key(|copy| copy.state == CopyState::Stopping);
            merged.truncate(ENTRIES_MAX);
        }
        self.copies = merged;
        self.notes.truncate(ENTRIES_MAX);
        self.health.truncate(HEALTH_ENTRIES_MAX);
        self.uses.truncate(USES_MAX);
        let of_checks = self.health.iter_mut().flat_map(|copy| copy.failure.iter_mut().chain([&mut copy.id]));
        let details = self.copies.iter_mut().map(|copy| &mut copy.detail).chain(of_checks);
        let details = details.chain(&mut self.uses).chain([&mut self.last_crash]);
        for text in details.chain(&mut self.notes).chain(self.task.iter_mut().map(|task| &mut task.detail)) {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        let output = self.output.trim_end();
        let by_lines = output.rmatch_indices('\n').nth(OUTPUT_LINES_MAX - 1).map_or(0, |(at, _)| at + 1);
        let by_bytes = output.ceil_char_boundary(output.len().saturating_sub(OUTPUT_BYTES_MAX));
        self.output = output[by_lines.max(by_bytes)..].to_owned();
        self
    }
}

/// The progress of a [`Task`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskReport {
    /// The task.
    pub id: u64,
    /// Its state.
    pub state: TaskState,
    /// The evidence of a failure, such as `exited with 3`, or what the task waits for. It has no output of the program.
    pub detail: String,
}

/// The states of a [`Task`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TaskState {
    /// It has not ended.
    Running,
    /// It has succeeded.
    Done,
    /// It has succeeded, and the image is the one that already serves.
    Unchanged,
    /// It has failed.
    Failed,
}

/// The state of one copy of a supervisor's program. A copy that has stopped is left out of the report.
// Nodes send each other a variant's position, so a new one goes at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum CopyState {
    /// It is not ready yet.
    Starting,
    /// It is registered, and its ready barrier has held.
    Ready,
    /// It could not start, or has exited. For a candidate, this rolls the deploy back.
    Failed,
    /// It is draining or stopping.
    Stopping,
}

/// One copy of a supervisor's program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CopyReport {
    /// Its version.
    pub version: String,
    /// Its state.
    pub state: CopyState,
    /// The evidence of a failure, such as `exited with 3`, or what the copy is waiting for.
    pub detail: String,
    /// The number of further copies with this version and state.
    #[serde(default)]
    pub others: u32,
    /// The generation of its release, or 0.
    #[serde(default, skip_serializing_if = "json_only::is_default")]
    pub generation: u64,
}

impl CopyReport {
    /// Creates a report without a detail.
    pub fn new(version: &str, state: CopyState) -> CopyReport {
        CopyReport { version: version.to_owned(), state, detail: String::new(), others: 0, generation: 0 }
    }

    /// Sets the detail, of which the first 256 bytes are sent.
    pub fn detail(mut self, detail: impl Into<String>) -> CopyReport {
        self.detail = detail.into();
        self
    }

    /// Returns the number of copies that this entry stands for.
    pub fn count(&self) -> u32 {
        self.others.saturating_add(1)
    }
}
