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

use crate::{
    guard::guarded,
    site::{self, Job},
    world::RunOptions,
};

/// Maximum number of characters printed for a violation.
const LINE: usize = 160;

/// The number of sites within which a rule must detect its bug.
const SITES: u64 = 200;

/// What must detect a bug.
#[derive(Clone, Copy)]
enum Search {
    /// Any invariant, within this many seeds of the registry.
    Registry(u64),
    /// This rule of a site.
    Site(&'static str),
}

impl Search {
    fn violation(self, seed: u64, bug: Option<Bug>) -> Option<String> {
        match self {
            Search::Registry(_) => {
                here(bug, || guarded(seed, RunOptions::default())).violations.into_iter().next()
            }
            Search::Site(rule) => site::run_one(Job { seed, verbose: false }, bug)
                .violations
                .into_iter()
                .find(|text| text.starts_with(rule)),
        }
    }
}

/// Returns `None` if the simulation does not cover `bug`.
fn search(bug: Bug) -> Option<Search> {
    let seeds = match bug {
        Bug::ResumeAtR | Bug::HashOrder => 5,
        Bug::AckBeforeFsync | Bug::SlowWatcherDrops | Bug::NoDedupe | Bug::AppliedIndexApart => 20,
        Bug::ReadWithoutQuorum | Bug::NoGrace => 50,
        Bug::ExpireUnchecked | Bug::SilentInstall | Bug::CompactionOffByOne => 200,
        Bug::DrainIgnoresBudget => 100,
        Bug::ElectionWithoutPreVote | Bug::LongLeaderLease | Bug::NoEarlyElection => 100,
        Bug::DrainSkipsSilent => 500,
        Bug::KeyWatchSkipsDeletes | Bug::FenceRestarts => 50,
        Bug::StaleKeyRead | Bug::KeysNotLoaded => 200,
        Bug::LostPositionResumes | Bug::LostAckCounts | Bug::RollbackKeepsFences => 50,
        Bug::HistoriesNotCompared => 100,
        Bug::NoSessionGrace | Bug::RenewalKeepsRecord => 300,
        Bug::VoteNotPersisted => 500,
        Bug::ReadPointReused => 1_000,
        Bug::EarlyDrainAck | Bug::DrainNotAwaited | Bug::LapsedCopyNotDrained => {
            return Some(Search::Site("Drained"));
        }
        Bug::LeavingCopyCounts | Bug::ExpiredNotKept | Bug::SuccessorNotAnnounced | Bug::CrashNotAwaited => {
            return Some(Search::Site("Served"));
        }
        Bug::PortNotRelayed | Bug::StoppedBalancerIgnored | Bug::RelaysNotSaved => {
            return Some(Search::Site("Relayed"));
        }
        Bug::StepAppliedInPart => return Some(Search::Site("Whole")),
        Bug::DeployEndsEarly | Bug::VersionOnlyInDeploy => return Some(Search::Site("Settled")),
        Bug::StopBeforeRecord | Bug::GoodReleaseRejected => return Some(Search::Site("Promoted")),
        Bug::UpEndsRetiring => return Some(Search::Site("Drained")),
        Bug::OrderNotInherited => return Some(Search::Site("Ordered")),
        Bug::BusyCopyReplaced => return Some(Search::Site("Replaced")),
        Bug::StopFirstForgotten => return Some(Search::Site("Alone")),
        Bug::TimeNotCovered | Bug::RunOutlivesClaim => return Some(Search::Site("Once")),
        // These bugs prove the rules of the site test.
        Bug::KeyWriteDropped
        | Bug::UncountedPicks
        | Bug::AllowListIgnored
        | Bug::PostStreamEnded
        | Bug::ReadyCopiesNotCounted => return None,
        // These bugs are in sled's files, the watch client or the balancer.
        Bug::SkipFdatasync
        | Bug::RevisionAdvances
        | Bug::OlderSnapshotAccepted
        | Bug::PostRetried
        | Bug::ExpiredOutlivesCheck
        | Bug::TaggedExpiredKept => {
            return None;
        }
    };
    Some(Search::Registry(seeds))
}

/// Tests every bug, or only `named`, in parallel. Fails if a bug is not detected within its limit, or if the detecting
/// seed also fails without the bug.
pub fn run_all(named: Option<Bug>) -> ExitCode {
    let bugs = Bug::ALL.iter().filter(|bug| named.is_none_or(|named| named == **bug));
    let bugs: Vec<(Bug, Search)> = bugs.filter_map(|bug| Some((*bug, search(*bug)?))).collect();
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
                while let Some(&(bug, search)) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    match look_for(bug, search) {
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
fn look_for(bug: Bug, search: Search) -> Result<String, String> {
    let effort = if let Search::Registry(seeds) = search { seeds } else { SITES };
    let finding = (1..=effort).find_map(|seed| Some((seed, search.violation(seed, Some(bug))?)));
    let Some((seed, violation)) = finding else {
        return Err(format!("not detected in {effort} seeds"));
    };
    if let Some(violation) = search.violation(seed, None) {
        return Err(format!("seed {seed} also fails without the bug: {violation}"));
    }
    let violation: String = violation.replace('\n', " ").chars().take(LINE).collect();
    Ok(format!("detected by seed {seed} (limit {effort}): {violation}"))
}
