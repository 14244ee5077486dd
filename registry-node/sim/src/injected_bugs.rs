//! Bugs planted in the code that is shipped: what the checks are worth is how soon they find them.
//!
//!     cargo planted                                   each bug, from seed 1 on, until a check finds it
//!     FLUX_SABOTAGE=NAME cargo planted                that one alone
//!     FLUX_SABOTAGE=NAME cargo planted --seed N -v    ... in one seed, and everything that happens in it

use std::{
    process::ExitCode,
    sync::atomic::{AtomicUsize, Ordering},
    time::Instant,
};

use failpoints::{Bug, here};

use crate::{guarded, run::RunOptions};

/// What of a finding fits a line.
const LINE: usize = 160;

/// Seeds within which a bug must be found; none of one that lies outside of what is simulated.
fn effort(bug: Bug) -> Option<u64> {
    let seeds = match bug {
        Bug::ResumeAtR | Bug::HashOrder => 5,
        Bug::SlowWatcherDrops | Bug::NoDedupe | Bug::AppliedIndexApart => 20,
        Bug::ReadWithoutQuorum | Bug::NoGrace => 50,
        Bug::ExpireUnchecked | Bug::SilentInstall | Bug::CompactionOffByOne => 200,
        Bug::VoteNotPersisted => 500,
        Bug::ReadPointReused => 1_000,
        // Of sled's files, of watches at their other end, of a balancer.
        Bug::SkipFdatasync | Bug::RevisionAdvances | Bug::OlderSnapshotAccepted | Bug::PostRetried => {
            return None;
        }
    };
    Some(seeds)
}

/// Plants them, or only the one that is named, several at a time, and fails unless each is found in time, and its
/// seed finds nothing without it.
pub fn run_all(named: Option<Bug>) -> ExitCode {
    let bugs = Bug::ALL.iter().filter(|bug| named.is_none_or(|named| named == **bug));
    let bugs: Vec<(Bug, u64)> = bugs.filter_map(|bug| Some((*bug, effort(*bug)?))).collect();
    if bugs.is_empty() {
        eprintln!(
            "that bug lies outside of what is simulated: jepsen-tests/failpoints/README.md says what finds it"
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
        "planted bugs: {} of {} found in {:.0} s",
        bugs.len() - missed,
        bugs.len(),
        began.elapsed().as_secs_f64()
    );
    if missed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Which seed finds the bug, and what it says.
fn look_for(bug: Bug, effort: u64) -> Result<String, String> {
    let mut seeds = 1..=effort;
    let finding = seeds.find_map(|seed| {
        let report = here(Some(bug), || guarded(seed, RunOptions::default()));
        report.violations.into_iter().next().map(|violation| (seed, violation))
    });
    let Some((seed, violation)) = finding else {
        return Err(format!("{effort} seeds did not find it: the checks do not look there"));
    };
    let sound = here(None, || guarded(seed, RunOptions::default()));
    if let Some(violation) = sound.violations.first() {
        return Err(format!("seed {seed} fails without it as well: {violation}"));
    }
    let violation: String = violation.replace('\n', " ").chars().take(LINE).collect();
    Ok(format!("seen by seed {seed}, of {effort} at most: {violation}"))
}
