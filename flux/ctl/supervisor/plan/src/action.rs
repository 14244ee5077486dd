//! What a plan asks of its supervisor, and what it is told in return.

use std::time::Duration;

use flux_records::supervision::{Checks, Profile};

/// The flags of `run` that the plan depends on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// Those that the registry knows too.
    pub profile: Profile,
    /// Whether the supervisor outlives its program.
    pub restarts: bool,
    /// Whether all copies have the same port, so that two cannot run at once.
    pub has_fixed_port: bool,
    /// `None` if no hung copy is replaced.
    pub hang_policy: Option<HangPolicy>,
}

/// When a hung copy is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HangPolicy {
    /// How long it must have been silent.
    pub after: Duration,
    /// Whether a flag has asked for it. Only then does it apply to copies that cannot overlap.
    pub is_explicit: bool,
}

/// Why a copy of the wanted release stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dismissal {
    /// It hangs.
    Hung,
    /// It is a substitute, but the other copy has responded, or a deploy or a reload has begun.
    Unneeded,
    /// It is a substitute, and has fallen silent too.
    AlsoSilent,
}

/// What the supervisor must do. Releases and copies take their ids from one counter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Do some work, and then call `Plan::finished` or `Plan::failed` with `release`.
    Work {
        /// The release that it is for.
        release: u64,
        /// The version of that release.
        version: String,
        /// What to do.
        work: Work,
    },
    /// Start a copy. Call `Plan::healthy` and `Plan::ready` as it comes up, and `Plan::ended` last.
    Start(Start),
    /// Drain and stop a copy.
    Stop {
        /// The copy.
        id: u64,
        /// Whether the drain ignores `minReady`, because no new copy can start before it has ended.
        force: bool,
    },
    /// Drain and stop a copy at the end of an attempt to replace a hung one. Its requests get their whole response timeout.
    Dismiss {
        /// The copy.
        id: u64,
        /// The reason.
        why: Dismissal,
    },
    /// Bring a copy up again if it is still draining. Otherwise let it end.
    Resume(u64),
    /// Stop a drained copy that keeps running. It answers `Plan::spared`.
    Release(u64),
    /// Stop the command of `--before-deploy`. Its work then fails.
    AbortCommand,
    /// The reload has ended, with this result.
    Reloaded(Result<(), String>),
    /// Stop all copies, and exit with the code of this copy or work.
    Exit(u64),
}

/// The kinds of work for a release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// Read the variables and find the image.
    Load(Cause),
    /// Run the command of `--before-deploy`.
    BeforeDeploy,
    /// Make sure that the program exists, and note how an old copy responds to these checks, because it is about to stop.
    Prepare(Option<Comparison>),
}

/// Why a release is loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The supervisor has started, or tries a failed start again.
    Start,
    /// It is a new version.
    Deploy,
    /// It is an earlier version.
    Rollback,
    /// SIGHUP or `registryctl reload` has asked for new copies.
    Reload,
    /// This deploy is a restart, or one of the running version. The image's tag may have moved.
    Renewal(u64),
    /// The host has missed such a deploy, or runs another image than the recorded one.
    CatchUp,
    /// A rollback asks for the image that this deploy or a later one has replaced under the same tag.
    Revert(u64),
}

/// A copy to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// Names the copy in later calls and actions.
    pub id: u64,
    /// The release to start it from.
    pub release: u64,
    /// The version of that release.
    pub version: String,
    /// The generation of a renewal that tries the copy, which its instance must name. Otherwise 0.
    pub generation: u64,
    /// Which of the `--copies` it is, from 0. It replaces the copies that have the same number.
    pub slot: u32,
    /// How long it may take.
    pub role: Role,
    /// Whether the copies of other releases have stopped for it, so that requests may be waiting.
    pub stops_first: bool,
    /// What it must pass before it registers.
    pub comparison: Option<Comparison>,
}

/// What a new copy is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// There is no other copy to fall back on. Once healthy, it keeps running whatever happens to the registry.
    First,
    /// It fails unless it is ready within the start timeout.
    Replacement,
    /// The same, with the timeout of a reload.
    Reload,
    /// It is a replacement for a hung copy, and the first to be killed if memory runs out.
    Substitute,
}

/// Something that fails a reload, unless its caller accepts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiver {
    /// No balancer is connected.
    LostBalancers,
    /// The new copy responds with 400 to 499 to a page that the old one serves.
    StatusChange,
    /// The copies keep running, because the new flags differ only for other versions.
    OldCopies,
}

/// How a new copy is compared with an old one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// What to request.
    pub checks: Checks,
    /// Whether the new copy may respond with 400 to 499.
    pub allow_status_change: bool,
    /// Whether a failed check counts although the responses of the old copy have been lost.
    pub needs_baseline: bool,
}

/// Why a copy or some work has failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// For example `exited with 3`. It has no output of the program.
    pub detail: String,
    /// The program's last lines.
    pub output: String,
    /// Whether the flags or the credentials are wrong. Before any copy was ready, that ends every supervisor.
    pub is_mistake: bool,
}

impl Failure {
    /// Creates a failure without output, which another attempt may not have.
    pub fn new(detail: impl Into<String>) -> Failure {
        Failure { detail: detail.into(), ..Failure::default() }
    }
}
