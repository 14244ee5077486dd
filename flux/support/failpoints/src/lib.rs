//! Bugs that can be injected into the project's own code, to verify that the tests detect them.
//!
//! The code calls [`is`] at the line that a bug changes. Without debug assertions, as in every release build, the call
//! is a constant `false` and is compiled out. Other builds can inject one bug at run time: into a process through the
//! environment ([`from_environment`]), or into a test's thread with `here`.

use std::fmt::{self, Display};

/// The environment variable that names the bug to inject into a process.
pub const VARIABLE: &str = "FLUX_SABOTAGE";

/// Declares each bug with its external name and its description.
macro_rules! bugs {
    ($($(#[doc = $what:literal])+ $bug:ident = $name:literal,)+) => {
        /// A bug that can be injected.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Bug {
            $($(#[doc = $what])+ $bug,)+
        }

        impl Bug {
            /// All bugs.
            pub const ALL: &[Bug] = &[$(Bug::$bug,)+];

            /// The name used in [`VARIABLE`].
            pub const fn name(self) -> &'static str {
                match self {
                    $(Bug::$bug => $name,)+
                }
            }
        }
    };
}

bugs! {
    /// The database and its manifest (the `sidecar` file) are never synced.
    SkipFdatasync = "skip-fdatasync",
    /// The response to an append also acknowledges the later ones in flight, before the follower has synced them.
    AckBeforeFsync = "ack-before-fsync",
    /// A vote is never written to disk.
    VoteNotPersisted = "vote-not-persisted",
    /// A leader serves linearizable reads without confirming its leadership with a quorum.
    ReadWithoutQuorum = "read-without-quorum",
    /// A failed read index round returns the index of an earlier round.
    ReadPointReused = "read-point-reused",
    /// An expiry is applied without checking its term or the instance's incarnation.
    ExpireUnchecked = "expire-unchecked",
    /// A new leader treats every lease as just expired instead of granting a grace period.
    NoGrace = "no-grace",
    /// A watch that resumes after revision r receives r again.
    ResumeAtR = "resume-at-r",
    /// A watcher that is far behind loses its oldest undelivered events.
    SlowWatcherDrops = "slow-watcher-drops",
    /// A snapshot replaces the catalog without resetting the watchers.
    SilentInstall = "silent-install",
    /// A watch may resume one revision before the retained history.
    CompactionOffByOne = "compaction-off-by-one",
    /// A request that is sent twice is applied twice.
    NoDedupe = "no-dedupe",
    /// The events of one command are emitted in hash map order.
    HashOrder = "hash-order",
    /// A starting node treats all committed entries as applied, as if the applied index were stored apart from the
    /// data.
    AppliedIndexApart = "applied-index-apart",
    /// A reconnecting watch resumes after the newest revision seen in any response, not after its own position.
    RevisionAdvances = "revision-advances",
    /// A watch accepts a snapshot that is older than its current state.
    OlderSnapshotAccepted = "older-snapshot-accepted",
    /// The balancer retries a request regardless of its method.
    PostRetried = "post-retried",
    /// The balancer acknowledges a drain but keeps sending requests to the instance.
    EarlyDrainAck = "early-drain-ack",
    /// A guarded drain proceeds regardless of the service's `min_ready`.
    DrainIgnoresBudget = "drain-ignores-budget",
    /// The drained barrier counts a participant as confirmed if it is silent or has not reported to the leader.
    DrainSkipsSilent = "drain-skips-silent",
    /// A follower that cannot connect to the leader starts an election without a pre-vote.
    ElectionWithoutPreVote = "election-without-pre-vote",
    /// A leader acknowledges heartbeats for longer than the leader lease that it has announced.
    LongLeaderLease = "long-leader-lease",
    /// Followers wait for the election timeout although the leader refuses connections.
    NoEarlyElection = "no-early-election",
    /// Supervisors stop the old version of a deploy at the step to 100 %, before the new one is recorded.
    StopBeforeRecord = "stop-before-record",
    /// A deploy ends without waiting for its supervisors to stop the losing version.
    DeployEndsEarly = "deploy-ends-early",
    /// Supervisors learn the recorded version only during a deploy, so one that returns or restarts later runs another.
    VersionOnlyInDeploy = "version-only-in-deploy",
    /// A supervisor does not relay the port of a copy that a lost balancer still knows.
    PortNotRelayed = "port-not-relayed",
    /// A drain does not name the stopped balancers, so no port is relayed for them.
    StoppedBalancerIgnored = "stopped-balancer-ignored",
    /// A supervisor forgets its relays when it starts again.
    RelaysNotSaved = "relays-not-saved",
    /// A supervisor stops a copy without a drain if the registry has lost its record.
    LapsedCopyNotDrained = "lapsed-copy-not-drained",
    /// A supervisor stops a copy although the registry has not confirmed the drain.
    DrainNotAwaited = "drain-not-awaited",
    /// A copy that stops before its successor starts does not announce that.
    SuccessorNotAnnounced = "successor-not-announced",
    /// The balancer's requests do not wait after a crash.
    CrashNotAwaited = "crash-not-awaited",
    /// The balancer leaves out the settings of a step of its feed that also changes instances.
    StepAppliedInPart = "step-applied-in-part",
    /// A copy that is about to stop counts as one that will serve the requests.
    LeavingCopyCounts = "leaving-copy-counts",
    /// The balancer keeps an expired instance after it has failed a health check.
    ExpiredOutlivesCheck = "expired-outlives-check",
    /// The balancer keeps an expired instance that a route selects by its tag.
    TaggedExpiredKept = "tagged-expired-kept",
    /// A linearizable read of keys returns the node's own state, without asking the leader.
    StaleKeyRead = "stale-key-read",
    /// A node that loads a snapshot or its database leaves out the keys.
    KeysNotLoaded = "keys-not-loaded",
    /// A position counts as part of the history although its leadership ended before it.
    LostPositionResumes = "lost-position-resumes",
    /// An acknowledgement from a lost history confirms barriers.
    LostAckCounts = "lost-ack-counts",
    /// A recorded rollback leaves the sessions and the fencing numbers as they are.
    RollbackKeepsFences = "rollback-keeps-fences",
    /// Nodes do not compare their histories, so one with lost writes is overwritten or stays out without a reason.
    HistoriesNotCompared = "histories-not-compared",
    /// A watch of keys does not report deletions.
    KeyWatchSkipsDeletes = "key-watch-skips-deletes",
    /// Fencing numbers start again when a key is deleted.
    FenceRestarts = "fence-restarts",
    /// A new leader treats every session as just expired instead of restarting its time.
    NoSessionGrace = "no-session-grace",
    /// A renewal is acknowledged although the catalog still has the session's earlier remaining time.
    RenewalKeepsRecord = "renewal-keeps-record",
    /// A write of keys is acknowledged, but not stored.
    KeyWriteDropped = "key-write-dropped",
    /// The balancer drops every expired instance, in spite of `keepExpired`.
    ExpiredNotKept = "expired-not-kept",
    /// A drain does not wait for the requests of a caller that uses the SDK's `discover`.
    UncountedPicks = "uncounted-picks",
    /// An access policy admits the addresses that its `allow` list lacks.
    AllowListIgnored = "allow-list-ignored",
    /// A drain ends the event stream of a POST like that of a GET, although its client cannot reconnect.
    PostStreamEnded = "post-stream-ended",
    /// A deploy takes any request to the new version for proof that this version is too slow.
    GoodReleaseRejected = "good-release-rejected",
    /// The leader takes a copy that still completes requests for a hung one.
    BusyCopyReplaced = "busy-copy-replaced",
    /// A placement counts none of its copies as ready, so `doctor` reports healthy hosts.
    ReadyCopiesNotCounted = "ready-copies-not-counted",
    /// A copy does not inherit the status that an operator has given its predecessor.
    OrderNotInherited = "order-not-inherited",
    /// An operator's `up` puts a retiring instance back into rotation.
    UpEndsRetiring = "up-ends-retiring",
    /// A supervisor forgets `--stop-first` when it finds that a release has no volumes.
    StopFirstForgotten = "stop-first-forgotten",
    /// A run of a job does not move the job's next time, so another host runs the same time.
    TimeNotCovered = "time-not-covered",
    /// A supervisor lets a run of a job continue although it cannot renew its claim.
    RunOutlivesClaim = "run-outlives-claim",
}

impl Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Returns `false`: bugs cannot be injected into this build.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn is(_: Bug) -> bool {
    false
}

/// Returns `Ok(None)`: bugs cannot be injected into this build.
#[cfg(not(debug_assertions))]
pub fn from_environment() -> Result<Option<Bug>, String> {
    Ok(None)
}

/// Returns `items` unchanged: bugs cannot be injected into this build.
#[cfg(not(debug_assertions))]
pub fn in_hash_order<T>(items: Vec<T>) -> Vec<T> {
    items
}

#[cfg(debug_assertions)]
pub use self::injected::{from_environment, here, in_hash_order, is};

#[cfg(debug_assertions)]
mod injected;
