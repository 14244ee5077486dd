//! The record of one deploy, which the table `deploys` has under the service's name, a tab and the deploy's id.
//!
//! A row is JSON, so the names of the fields are part of the format.

use std::time::Duration;

use flux_records::{
    PinnedImage, ReleaseId, VERSION_BYTES_MAX, json_only,
    observations::Responses,
    supervision::{Checks, TEXT_BYTES_MAX},
};
use registry_catalog::{
    Invalid,
    deploys::{DeployOutcome, Phase, encode},
};
use serde::{Deserialize, Serialize};

use crate::traffic::Tally;

/// The number of deploys that a service remembers.
pub const HISTORY_MAX: usize = 20;
/// The maximum number of steps.
const STEPS_MAX: usize = 10;
/// The maximum of each duration in a plan.
pub(super) const DURATION_MAX: Duration = Duration::from_hours(24);
/// The maximum size of a deploy's row. One command has room for it, the next deploy and the service's row.
const ROW_BYTES_MAX: usize = 19 << 10;
/// The maximum number of notes, of hosts and of instances to stop that a deploy stores.
pub(super) const LIST_MAX: usize = 16;
/// A deploy without `min_requests` counts as judged from this many requests on.
const JUDGED_FROM: u32 = 20;

/// The default hold of a restart.
pub const RESTART_HOLD_MS: u32 = 10_000;
/// Starts the reason of a deploy that a user has rolled back.
pub(super) const REQUESTED: &str = "requested by";

/// How a deploy proceeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeployPlan {
    /// The new version's shares in percent. They increase, and the last is 100.
    pub steps: Vec<u32>,
    /// The duration of the trial and of each step.
    pub hold_ms: u32,
    /// By how many millionths the new version's failure share may exceed the old one's.
    pub max_errors_ppm: u32,
    /// The limit of the new version's p95 latency, or 0 for none.
    pub max_latency_ms: u32,
    /// With fewer requests on the new version, the deploy waits for a promotion.
    pub min_requests: u32,
    /// Whether the deploy always waits for a promotion.
    pub manual: bool,
    /// Whether a cookie keeps browsers on their version.
    pub pin: bool,
    /// How long the deploy waits for copies to become ready, and again for copies to stop.
    pub start_timeout_ms: u32,
    /// What each host requests from its new copy.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub checks: Checks,
    /// Whether the new version may answer with other statuses than the old one.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub allow_status_change: bool,
    /// How long the old version keeps running after the promotion.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub standby_ms: u32,
    /// Whether the old version stops before the new one starts.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub stop_first: bool,
    /// Whether it goes ahead although no balancer is connected.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub ignores_lost: bool,
    /// Whether the caller has declined the service's default standby.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub declines_standby: bool,
    /// Whether the caller has left the steps and the hold time to the registry.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub has_default_holds: bool,
    /// Whether the caller has asked for `stop_first`, so that `--before-deploy` waits until the old copies have stopped. The
    /// command of a service that always stops first may need the running program.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub stops_before_command: bool,
}

impl Default for DeployPlan {
    fn default() -> DeployPlan {
        DeployPlan {
            steps: vec![10, 50, 100],
            hold_ms: 20_000,
            max_errors_ppm: 10_000,
            max_latency_ms: 0,
            min_requests: 0,
            manual: false,
            pin: true,
            start_timeout_ms: 600_000,
            checks: Checks::Default,
            allow_status_change: false,
            standby_ms: 0,
            stop_first: false,
            ignores_lost: false,
            declines_standby: false,
            has_default_holds: false,
            stops_before_command: false,
        }
    }
}

impl DeployPlan {
    /// Adds the step to 100 % if it is missing, and reports the first invalid field by its API name.
    pub fn validated(mut self) -> Result<DeployPlan, Invalid> {
        if self.steps.last().is_none_or(|last| *last < 100) {
            self.steps.push(100);
        }
        let rises = self.steps.is_sorted_by(|a, b| a < b);
        if !rises || self.steps[0] == 0 || self.steps.last() != Some(&100) {
            return Err(Invalid::new(
                "steps",
                "must be increasing percentages from 1 to 100, such as 10, 50, 100",
            ));
        }
        if self.steps.len() > STEPS_MAX {
            let why = format!(
                "has {} steps, with the one to 100; at most {STEPS_MAX} are allowed",
                self.steps.len()
            );
            return Err(Invalid::new("steps", why));
        }
        let durations = [
            ("hold_ms", self.hold_ms),
            ("max_latency_ms", self.max_latency_ms),
            ("start_timeout_ms", self.start_timeout_ms),
            ("standby_ms", self.standby_ms),
        ];
        match durations.into_iter().find(|(_, ms)| u128::from(*ms) > DURATION_MAX.as_millis()) {
            Some((field, ms)) => Err(Invalid::new(field, format!("is {ms}; the maximum is 24 hours"))),
            None if self.start_timeout_ms < 1_000 => {
                Err(Invalid::new("start_timeout_ms", "must be at least 1000"))
            }
            None => Ok(self),
        }
    }

    pub(super) fn start_timeout(&self) -> Duration {
        Duration::from_millis(self.start_timeout_ms.into())
    }
}

/// Applies [`flux_records::check_version`] to a field of a request.
pub fn check_version(field: &'static str, label: &str) -> Result<(), Invalid> {
    let why = || {
        format!(
            "must have 1 to {VERSION_BYTES_MAX} letters, digits, dots, hyphens and underscores, start with a letter or \
             digit, and not contain \"..\""
        )
    };
    flux_records::check_version(label).map_err(|_| Invalid::new(field, why()))
}

/// Shortens `text` to the length that a deploy stores.
pub fn clip(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}

/// What a deploy replaces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeployKind {
    /// One version with another.
    #[default]
    Version,
    /// All copies, with the variables and the image read again. It leaves the version and the shares alone.
    Restart,
    /// The same, if the version's image tag has moved. Otherwise it succeeds only if the version serves.
    Refresh,
}

/// Why a deploy was rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ending {
    /// The release, a host or a balancer has failed.
    Failed,
    /// A user has asked for it.
    Requested,
    /// It was undecided when a backup was taken.
    Restored,
}

/// A period with one phase and one share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stage {
    /// The phase.
    pub phase: Phase,
    /// The new version's percentage: of the safe requests in the trial, and otherwise of all.
    pub share: u32,
    /// When it began, in Unix milliseconds.
    pub at_ms: u64,
    /// The old version's requests. It is set at the end of the stage, like the field below.
    pub old: Tally,
    /// The new version's requests.
    pub new: Tally,
}

/// What a host does with the new version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HostState {
    /// Its copy could not start, or has stopped working.
    Failed,
    /// The leader no longer hears from it.
    Vanished,
    /// It has no copy.
    Waiting,
    /// Its copy is not ready yet.
    Starting,
    /// It is stopping the losing version.
    Stopping,
    /// Its copy is ready.
    Ready,
    /// It runs only the winning version.
    Done,
}

/// A supervisor, or the instances that other tools have started at one address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostStatus {
    /// The host's name or address.
    pub name: String,
    /// Whether it is a `run --follow`.
    pub follows: bool,
    /// Its state.
    pub state: HostState,
    /// The reason for the state, or empty.
    pub detail: String,
}

/// What the judge needs of earlier stages and leaders, for the safe and the other requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The old version's responses in the stages that have ended.
    pub old: [Responses; 2],
    /// The same of the new version.
    pub new: [Responses; 2],
    /// Whether doubt has extended the current stage.
    pub doubted: [bool; 2],
    /// Set once the old version has clearly failed requests that the new one serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lead: Option<Lead>,
}

/// The requests of one kind and one period, which show that the new version is the better one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lead {
    /// The old version's requests.
    pub old: Tally,
    /// The new version's requests.
    pub new: Tally,
}

/// One deploy of a service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deploy {
    /// Counts the service's deploys from 1.
    pub id: u64,
    /// The old version. It is empty if the service had none.
    pub from: String,
    /// The new version.
    pub to: String,
    /// The settings.
    pub plan: DeployPlan,
    /// For a return to an earlier version, the deploy that it undoes. Otherwise 0.
    pub undoes: u64,
    /// The client's key for retries, or empty.
    pub request_id: String,
    /// The actor.
    pub by: String,
    /// The actor's reason.
    pub why: String,
    /// The stages so far. The last is the current one.
    pub stages: Vec<Stage>,
    /// Whether the remaining holds are skipped.
    pub skips_holds: bool,
    /// Whether it waits for a promotion or a rollback.
    pub awaits_promotion: bool,
    /// Set once it is decided, which is before the losing version stops.
    pub outcome: Option<DeployOutcome>,
    /// Why it was rolled back, or why it waits for a promotion.
    pub reason: String,
    /// The old version's last measured safe and other requests.
    pub baseline: [Tally; 2],
    /// Facts that limit what the result means.
    pub notes: Vec<String>,
    /// The hosts at the end, those that need attention first.
    pub hosts: Vec<HostStatus>,
    /// The instances of the losing version that other tools must stop.
    pub to_stop: Vec<String>,
    /// What it replaces.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub kind: DeployKind,
    /// In a renewal, the number of hosts that have replaced their copies for good.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub replaced: u32,
    /// Whether all copies are workers, which get no requests.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub workers: bool,
    /// What the judge remembers.
    #[serde(default, deserialize_with = "json_only::deserialize")]
    pub findings: Findings,
    /// Set if it was rolled back.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub ending: Option<Ending>,
    /// The new release. A renewal has the generation 0 if it has found nothing to replace.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub release: ReleaseId,
    /// The image of the old release, for a rollback.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub old_image: Option<PinnedImage>,
    /// Whether a renewal has found that the image's tag has moved.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub has_new_image: bool,
    /// The requests that the balancers have refused in the stages that have ended.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub refused: u64,
    /// The hosts that stopped reporting during the deploy, and that a note names.
    #[serde(default, deserialize_with = "json_only::deserialize", skip_serializing_if = "Vec::is_empty")]
    pub vanished: Vec<String>,
    /// The name of the actor's token, or empty.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub identity: String,
    /// Whether a host has been told to run `--before-deploy` after the old copies had stopped.
    #[serde(
        default,
        deserialize_with = "json_only::deserialize",
        skip_serializing_if = "json_only::is_default"
    )]
    pub has_assigned_command: bool,
}

impl Deploy {
    /// Returns the current stage.
    pub fn stage(&self) -> Stage {
        *self.stages.last().expect("a deploy has a stage")
    }

    /// Returns whether it deploys the first version of a service, which has nothing to be compared with.
    pub(super) fn is_first(&self) -> bool {
        self.kind == DeployKind::Version && self.from.is_empty()
    }

    /// Returns whether it tries new copies of the running version.
    pub(super) fn is_renewal(&self) -> bool {
        self.release.generation > 0
    }

    /// Returns whether the new release has other code than the old one, and so needs `--before-deploy`.
    pub(crate) fn changes_code(&self) -> bool {
        self.kind == DeployKind::Version || self.has_new_image
    }

    /// Returns whether all hosts stop the old release before any starts the new one. The same code may run on other hosts.
    pub(super) fn stops_all_first(&self) -> bool {
        self.plan.stop_first && self.changes_code()
    }

    /// Returns whether the releases cannot share the requests, so that there is no trial and only the step to 100 %.
    pub fn is_direct(&self) -> bool {
        self.stops_all_first() || self.kind == DeployKind::Version && (self.workers || self.is_first())
    }

    /// Returns whether only requests can tell anything in this stage's hold. The copies have kept running through the
    /// trial by then, and the user has not asked for certain steps or times.
    pub(super) fn holds_only_for_requests(&self) -> bool {
        self.plan.has_default_holds
            && self.stage().phase == Phase::Steps
            && !self.is_renewal()
            && self.stages.iter().any(|stage| stage.phase == Phase::Trial)
    }

    /// Returns how long the current stage lasts at least. Only the last step has a hold while the old version fails.
    pub(super) fn planned_hold(&self) -> Duration {
        let is_last = (self.stage().phase, self.stage().share) == (Phase::Steps, 100);
        match self.skips_holds || (self.findings.lead.is_some() && !is_last) {
            true => Duration::ZERO,
            false => Duration::from_millis(self.plan.hold_ms.into()),
        }
    }

    /// Returns the phase and the share that follow the current stage of an undecided deploy.
    pub(super) fn next_stage(&self) -> (Phase, u32) {
        let (current, DeployPlan { steps, manual, min_requests, .. }) = (self.stage(), &self.plan);
        let first = steps.first().copied().unwrap_or(100);
        let has_gate = *manual || *min_requests > 0;
        let hurries = self.findings.lead.is_some() && !has_gate;
        match current.phase {
            _ if self.kind != DeployKind::Version && !self.is_renewal() => (Phase::Finishing, 100),
            Phase::Steps if current.share >= 100 => (Phase::Finishing, 100),
            _ if self.skips_holds || self.is_direct() || hurries => (Phase::Steps, 100),
            // The copies of the first host get their part of all requests, which no share describes.
            Phase::Starting if self.is_renewal() => (Phase::Trial, 0),
            Phase::Starting => (Phase::Trial, first),
            Phase::Trial => (Phase::Steps, first),
            _ => (Phase::Steps, steps.iter().copied().find(|step| *step > current.share).unwrap_or(100)),
        }
    }

    /// Returns the number of requests that the new version has had in the stages that have ended.
    pub(super) fn requests(&self) -> u64 {
        self.stages.iter().map(|stage| stage.new.attempts).sum()
    }

    /// Returns whether the new version has had enough requests for the result to say something about it.
    pub fn is_judged(&self) -> bool {
        let needed = if self.plan.min_requests > 0 { self.plan.min_requests } else { JUDGED_FROM };
        self.undoes == 0 && self.requests() >= needed.into()
    }

    /// Returns the version that stops, once the deploy is decided.
    pub(super) fn loser(&self) -> Option<&str> {
        self.outcome.map(|outcome| if outcome == DeployOutcome::Promoted { &*self.from } else { &*self.to })
    }

    /// Returns the version that stays, which is the old one until the deploy is promoted.
    pub fn winner(&self) -> &str {
        if self.outcome == Some(DeployOutcome::Promoted) { &self.to } else { &self.from }
    }

    /// Adds a note, unless it is there or the list is full.
    pub(super) fn note(&mut self, text: String) {
        let text = clip(text);
        if self.notes.len() < LIST_MAX && !self.notes.contains(&text) {
            self.notes.push(text);
        }
    }

    pub(super) fn note_vanished(&mut self, host: &str) {
        if self.vanished.len() < LIST_MAX && self.vanished.iter().all(|known| known != host) {
            self.vanished.push(host.to_owned());
            self.note(format!("{host} vanished, and was not waited for"));
        }
    }
}

/// Like [`encode`], and shortens the deploy's lists if the row would be too long.
pub(super) fn encode_deploy(mut deploy: Deploy) -> Vec<u8> {
    loop {
        let row = encode(&deploy);
        let Deploy { hosts, to_stop, notes, vanished, .. } = &mut deploy;
        if row.len() <= ROW_BYTES_MAX
            || (hosts.pop().is_none()
                && to_stop.pop().or_else(|| vanished.pop()).or_else(|| notes.pop()).is_none())
        {
            return row;
        }
    }
}
