//! Injects bugs into the production code and verifies that the checker detects each within a limit of seeds.
//!
//!     cargo planted                                   every bug, from seed 1 until it is detected
//!     FLUX_SABOTAGE=NAME cargo planted                one bug
//!     FLUX_SABOTAGE=NAME cargo planted --seed N -v    one bug and one seed, with the full trace

use std::{
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use failpoints::{Bug, here};

use crate::{guard::guarded, world::RunOptions};

/// Maximum number of characters printed for a violation.
const LINE: usize = 160;

/// Returns the number of seeds within which `bug` must be detected, or `None` if the simulation does not cover it.
fn effort(bug: Bug) -> Option<u64> {
    let seeds = match bug {
        Bug::ResumeAtR | Bug::HashOrder => 5,
        Bug::SlowWatcherDrops | Bug::NoDedupe | Bug::AppliedIndexApart => 20,
        Bug::ReadWithoutQuorum | Bug::NoGrace => 50,
        Bug::ExpireUnchecked | Bug::SilentInstall | Bug::CompactionOffByOne => 200,
        Bug::DrainIgnoresBudget => 100,
        Bug::LeavingCopyCounts => 500,
        Bug::StopBeforeRecord | Bug::DeployEndsEarly => 100,
        Bug::VersionOnlyInDeploy => 500,
        Bug::KeptCopyStopped | Bug::LostBalancerIgnored => 500,
        Bug::ElectionWithoutPreVote | Bug::LongLeaderLease | Bug::NoEarlyElection => 100,
        Bug::DrainSkipsSilent => 500,
        Bug::KeyWatchSkipsDeletes | Bug::FenceRestarts => 50,
        Bug::StaleKeyRead | Bug::KeysNotLoaded => 200,
        Bug::LostPositionResumes | Bug::LostAckCounts | Bug::RollbackKeepsFences => 50,
        Bug::HistoriesNotCompared => 100,
        Bug::NoSessionGrace | Bug::RenewalKeepsRecord => 300,
        Bug::VoteNotPersisted => 500,
        Bug::ReadPointReused => 1_000,
        // These bugs prove the rules of the site test.
        Bug::KeyWriteDropped
        | Bug::ExpiredNotKept
        | Bug::UncountedPicks
        | Bug::AllowListIgnored
        | Bug::PostStreamEnded
        | Bug::GoodReleaseRejected
        | Bug::ReadyCopiesNotCounted => return None,
        // These bugs are in sled's files, the watch client or the balancer.
        Bug::SkipFdatasync
        | Bug::RevisionAdvances
        | Bug::OlderSnapshotAccepted
        | Bug::PostRetried
        | Bug::ExpiredOutlivesCheck
        | Bug::TaggedExpiredKept
        | Bug::EarlyDrainAck => {
            return None;
        }
    };
    Some(seeds)
}

/// Tests every bug, or only `named`, in parallel. Fails if a bug is not detected within its limit, or if the detecting
/// seed also fails without the bug.
pub fn run_all(named: Option<Bug>) -> ExitCode {
    let bugs = Bug::ALL.iter().filter(|bug| named.is_none_or(|named| named == **bug));
    let bugs: Vec<(Bug, u64)> = bugs.filter_map(|bug| Some((*bug, effort(*bug)?))).collect();
    if bugs.is_empty() {
        eprintln!(
            "the simulation does not cover this bug; see docs/internals/testing.md for the test that detects it"
        );
        return ExitCode::from(64);
    }
    let (began, next, missed) = (Instant::now(), AtomicUsize::new(0), AtomicUsize::new(0));
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(&(bug, effort)) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    match look_for(bug, effort) {
                        Ok(found) => println!("{bug}: {found}"),
                        Err(why) => {
                            eprintln!("{bug}: {why}");
                            missed.fetch_add(1, Ordering::Relaxed);
                        }
                    }
                }
            });
        }
    });
    let missed = missed.into_inner();
    println!(
        "injected bugs: {} of {} found in {:.0} s",
        bugs.len() - missed,
        bugs.len(),
        began.elapsed().as_secs_f64()
    );
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Describes the first seed that detects `bug`, and the violation.
fn look_for(bug: Bug, effort: u64) -> Result<String, String> {
    let mut seeds = 1..=effort;
    let finding = seeds.find_map(|seed| {
        let report = here(Some(bug), || guarded(seed, RunOptions::default()));
        report.violations.into_iter().next().map(|violation| (seed, violation))
    });
    let Some((seed, violation)) = finding else {
        return Err(format!("not detected in {effort} seeds"));
    };
    let sound = here(None, || guarded(seed, RunOptions::default()));
    if let Some(violation) = sound.violations.first() {
        return Err(format!("seed {seed} also fails without the bug: {violation}"));
    }
    let violation: String = violation.replace('\n', " ").chars().take(LINE).collect();
    Ok(format!("detected by seed {seed} (limit {effort}): {violation}"))
}
