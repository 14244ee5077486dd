//! Deterministic simulation of whole clusters, each on one thread in simulated time. A seed determines all faults. The
//! invariants are checked every five simulated milliseconds.
//!
//!     cargo test                the regression seeds, the determinism check and 20 seeds
//!     cargo sim                 the same with `--seeds 2000`, which adds the coverage and injected-fault checks
//!     cargo sim --seeds N       the first N seeds
//!     cargo sim --seed N        one seed
//!     cargo sim --seed N -v     one seed with its full trace; RUST_LOG=registry_core=info adds the nodes' log
//!     cargo sim --site          whole sites instead, with the same flags; see `site`
//!     cargo planted             bugs injected into the shipped code, each to be detected within its limit of seeds
//!
//! The simulation runs the production code for Raft, the log, the state machine, the store, the proposer, bootstrap,
//! leases, checks, watches, deploys and the registry API, assembled as in the server's `run.rs`. It replaces the clock (tokio's,
//! paused), the TCP connections between nodes (`net`), the database (`disk`) and the writer thread, through interfaces
//! that the server also uses. A seed always produces the same trace, regardless of the nodes' wall clocks. The program
//! verifies this on a few seeds first.

mod actor;
mod checker;
mod checks;
mod clients;
mod cluster;
mod deploys;
mod disk;
mod guard;
#[cfg(debug_assertions)]
mod injected_bugs;
mod injected_fault;
mod keys;
mod net;
mod params;
mod rollback;
mod run;
mod site;
mod tables;
mod trace;
mod world;

use std::{
    process::ExitCode,
    sync::Mutex,
    time::{Duration, Instant},
};

use guard::{guarded, keep_panics, watch_for_hangs};
use injected_fault::InjectedFault;
use run::Report;
use tikv_jemallocator::Jemalloc;
use tracing_subscriber::{Layer, filter::Targets, layer::SubscriberExt, util::SubscriberInitExt};
use world::RunOptions;

/// The same allocator as the server.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// Seeds to run without `--seeds`.
const SEEDS: u64 = 20;
/// Seeds that failed in the past. They always run first. In order, they found: a leader that receives no messages and
/// is not replaced (C2), a lease that was renewed while it expired (E1), a repair that never finished, bugs in the
/// simulation itself, a snapshot that ended before the end of the log, and a change of voters by a leader that was being
/// removed.
const REGRESSION_SEEDS: [u64; 8] = [2_779, 3_737, 7_548, 5_417, 8_218, 10_530, 8_813, 249_807_064];
/// Number of seeds that the determinism check repeats.
const DETERMINISM_SEEDS: u64 = 10;
/// Number of seeds within which every injected fault must be detected.
const FAULT_SEEDS: u64 = 100;
/// With at least this many seeds, every coverage counter must be nonzero.
const COVERAGE_SEEDS: u64 = 1_000;
/// Number of failed seeds after which the program stops.
const FAILURES_MAX: usize = 5;

struct Options {
    injected: bool,
    /// Whether the seeds are those of whole sites.
    site: bool,
    first: u64,
    seeds: u64,
    /// Whether to verify first that the checker detects injected faults. Set by `--seeds`.
    self_check: bool,
    verbose: bool,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Some(code) = site::run_as_child() {
        return code;
    }
    let Some(options) = options(&arguments) else { return ExitCode::SUCCESS };
    keep_panics();
    std::thread::spawn(watch_for_hangs);
    if options.verbose {
        log_to_stderr();
    }
    let named = match failpoints::from_environment() {
        Ok(named) => named,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::from(64);
        }
    };
    if options.site {
        let Options { first: seed, verbose, .. } = options;
        return site::run_all(site::Job { seed, verbose }, options.seeds);
    }
    if options.seeds == 1 {
        let report = guarded(options.first, RunOptions { verbose: options.verbose, ..RunOptions::default() });
        println!("{report:#?}");
        print_failure(&report);
        return if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    if options.injected {
        return run_injected_bugs(named);
    }
    if let Err(what) = net::check_duplication().and_then(|()| check_determinism()) {
        eprintln!("{what}");
        return ExitCode::FAILURE;
    }
    if !options.self_check {
        return run_all(&options);
    }
    let mut injected = Vec::new();
    for fault in InjectedFault::ALL {
        let how = RunOptions { fault: Some(fault), ..RunOptions::default() };
        match (1..=FAULT_SEEDS).map(|seed| guarded(seed, how)).find(|report| !report.violations.is_empty()) {
            Some(report) if !can_be_repeated(&report) => {
                eprintln!(
                    "the failure report has no valid command to reproduce it: {}",
                    format_failure(&report)
                );
                return ExitCode::FAILURE;
            }
            Some(report) => injected.push(format!("{fault:?} by seed {}", report.seed)),
            None => {
                eprintln!("the checker did not detect {fault:?} in {FAULT_SEEDS} seeds");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("simulation: injected faults detected: {}", injected.join(", "));
    run_all(&options)
}

#[cfg(debug_assertions)]
fn run_injected_bugs(named: Option<failpoints::Bug>) -> ExitCode {
    injected_bugs::run_all(named)
}

#[cfg(not(debug_assertions))]
fn run_injected_bugs(_: Option<failpoints::Bug>) -> ExitCode {
    eprintln!(
        "bugs cannot be injected into a release build; build with debug assertions, as `cargo planted` does"
    );
    ExitCode::from(64)
}

/// Parses the arguments. Unknown flags are ignored, because `cargo test -- --nocapture` passes them to every test
/// binary.
fn options(arguments: &[String]) -> Option<Options> {
    let mut options =
        Options { injected: false, site: false, first: 1, seeds: SEEDS, self_check: false, verbose: false };
    let number = |at: usize| arguments.get(at + 1).and_then(|n| n.parse().ok());
    for (at, argument) in arguments.iter().enumerate() {
        match (argument.as_str(), number(at)) {
            ("--seeds", Some(seeds)) => (options.seeds, options.self_check) = (seeds, true),
            ("--seed", Some(seed)) => (options.first, options.seeds) = (seed, 1),
            ("--from", Some(seed)) => options.first = seed,
            ("--seeds" | "--seed" | "--from", None) => {
                eprintln!("{argument} needs a number, as in `cargo sim {argument} 7`");
                std::process::exit(64);
            }
            ("--site", _) => options.site = true,
            ("-v", _) => options.verbose = true,
            ("--planted", _) => options.injected = true,
            ("--list", _) => return None,
            // A test name filter. Only `sim` matches this program.
            (word, _) if !word.starts_with('-') && at == 0 => return (word == "sim").then_some(options),
            _ => {}
        }
    }
    Some(options)
}

fn run_all(options: &Options) -> ExitCode {
    let began = Instant::now();
    let others =
        (options.first..options.first + options.seeds).filter(|seed| !REGRESSION_SEEDS.contains(seed));
    let seeds = Mutex::new(REGRESSION_SEEDS.into_iter().chain(others));
    let (reports, failures) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    if failures.lock().expect("mutex poisoned").len() >= FAILURES_MAX {
                        return;
                    }
                    let Some(seed) = seeds.lock().expect("mutex poisoned").next() else { return };
                    let report = guarded(seed, RunOptions::default());
                    print_failure(&report);
                    if report.counts.stranded > 0 {
                        println!("seed {seed}: no quorum remained, so liveness was not checked");
                    }
                    let list = if report.violations.is_empty() { &reports } else { &failures };
                    list.lock().expect("mutex poisoned").push(report);
                }
            });
        }
    });
    let failures = failures.into_inner().expect("mutex poisoned");
    let reports = reports.into_inner().expect("mutex poisoned");
    println!("{}", summary(&reports, began.elapsed()));
    let unseen = totals(&reports).into_iter().find(|(count, _)| *count == 0);
    if let Some((_, what)) = unseen.filter(|_| failures.is_empty() && options.seeds >= COVERAGE_SEEDS) {
        eprintln!("coverage counter '{what}' is zero after {} seeds", options.seeds);
        return ExitCode::FAILURE;
    }
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the nodes' log, as in `RUST_LOG=registry_core=info,openraft=debug cargo sim --seed N -v`.
fn log_to_stderr() {
    let Some(levels) = std::env::var("RUST_LOG").ok().and_then(|levels| levels.parse::<Targets>().ok())
    else {
        return;
    };
    // `registry_node` also selects the packages that a node is built from: `registry_node::consensus` is
    // `registry_core::consensus`, and `registry_node::storage` is `registry_storage`.
    let mut aliases = Vec::new();
    for (target, level) in levels.iter() {
        let Some(module) = target.strip_prefix("registry_node") else { continue };
        aliases.push((format!("registry_core{module}"), level));
        if let Some(module) = module.strip_prefix("::storage").or(module.is_empty().then_some("")) {
            aliases.push((format!("registry_storage{module}"), level));
        }
    }
    let levels = levels.with_targets(aliases);
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr).without_time();
    tracing_subscriber::registry().with(lines.with_filter(levels)).init();
}

/// Checks that a seed always produces the same trace, even with different wall clocks (E7).
fn check_determinism() -> Result<(), String> {
    for seed in 1..=DETERMINISM_SEEDS {
        let trace = |clocks| guarded(seed, RunOptions { clocks, ..RunOptions::default() }).hash;
        let first = trace(0);
        if trace(0) != first {
            return Err(format!(
                "seed {seed} produced two different traces: the simulation is not deterministic"
            ));
        }
        if trace(1) != first {
            return Err(format!("E7: the trace of seed {seed} depends on the wall clock"));
        }
    }
    Ok(())
}

/// Prints the violations of a run, if there are any.
fn print_failure(report: &Report) {
    if !report.violations.is_empty() {
        eprintln!("{}", format_failure(report));
    }
}

/// Formats the violations of a run. The first line contains the command that reproduces them.
fn format_failure(report: &Report) -> String {
    let what: Vec<String> = report.violations.iter().take(4).map(|what| format!("\n    {what}")).collect();
    format!(
        "seed {} failed after {:?}; reproduce with: cargo sim --seed {}{}",
        report.seed,
        report.simulated,
        report.seed,
        what.concat()
    )
}

/// Returns whether the command in a failure report runs exactly the failed seed.
fn can_be_repeated(report: &Report) -> bool {
    let text = format_failure(report);
    let line = text.lines().next().and_then(|line| Some(line.split_once("cargo sim ")?.1));
    let arguments: Vec<String> = line.unwrap_or_default().split(' ').map(str::to_owned).collect();
    options(&arguments).is_some_and(|again| (again.first, again.seeds) == (report.seed, 1))
}

/// Returns the coverage counters, summed over all runs.
fn totals(reports: &[Report]) -> Vec<(u64, &'static str)> {
    let sum = |of: fn(&Report) -> u64| reports.iter().map(of).sum::<u64>();
    vec![
        (sum(|r| r.counts.entries), "entries"),
        (sum(|r| r.counts.revisions), "revisions"),
        (sum(|r| r.counts.leaders), "leaders"),
        (sum(|r| r.counts.writes), "writes"),
        (sum(|r| r.counts.unknown), "of unknown outcome"),
        (sum(|r| r.counts.sent_again), "sent again"),
        (sum(|r| r.counts.conditions), "conditional"),
        (sum(|r| r.counts.reads), "reads"),
        (sum(|r| r.counts.renewals), "renewals"),
        (sum(|r| r.counts.expiries), "expiries"),
        (sum(|r| r.counts.late_expiries), "expiries from an earlier term"),
        (sum(|r| r.counts.watched), "updates watched"),
        (sum(|r| r.counts.resets), "resets"),
        (sum(|r| r.counts.quarantines), "quarantines"),
        (sum(|r| r.counts.repairs), "repairs"),
        (sum(|r| r.counts.outages), "outages"),
        (sum(|r| r.counts.drains), "drains confirmed"),
        (sum(|r| r.counts.drains_with_lost), "with a lost participant"),
        (sum(|r| r.counts.budget_waits), "drains over budget"),
        (sum(|r| r.counts.reports), "check reports"),
        (sum(|r| r.counts.misses), "missed TTLs"),
        (sum(|r| r.counts.removals), "critical instances removed"),
        (sum(|r| r.counts.lookups), "lookups"),
        (sum(|r| r.counts.keys.reads), "reads of keys"),
        (sum(|r| r.counts.keys.writes), "writes of keys"),
        (sum(|r| r.counts.keys.deletions), "deletions of keys"),
        (sum(|r| r.counts.keys.lists), "lists of keys"),
        (sum(|r| r.counts.keys.watched), "changes of keys watched"),
        (sum(|r| r.counts.keys.holds), "locks acquired"),
        (sum(|r| r.counts.keys.losses), "locks lost"),
        (sum(|r| r.counts.keys.fenced_writes), "fenced writes"),
        (sum(|r| r.faults.power_cuts), "power cuts"),
        (sum(|r| r.faults.torn), "in the middle of a write"),
        (sum(|r| r.faults.kills), "kills"),
        (sum(|r| r.faults.flips), "bit flips"),
        (sum(|r| r.faults.rollbacks), "rollbacks"),
        (sum(|r| r.faults.pauses), "pauses"),
        (sum(|r| r.faults.cuts), "partitions"),
        (sum(|r| r.faults.network_changes), "network changes"),
        (sum(|r| r.faults.transfers), "transfers"),
        (sum(|r| r.faults.snapshots), "snapshots"),
        (sum(|r| r.faults.members), "membership changes"),
        (sum(|r| r.faults.cores), "healthy-majority phases"),
        (sum(|r| r.faults.leader_kills), "timed failovers"),
        (sum(|r| r.faults.leader_freezes), "frozen leaders"),
        (sum(|r| r.faults.flaky_links), "flaky-link phases"),
        (sum(|r| r.faults.firewalls), "firewalled leaders"),
        (sum(|r| r.faults.bad_links), "leaders with bad links"),
        (sum(|r| r.faults.hung_disks), "leaders with a hung disk"),
        (sum(|r| r.faults.shared_faults), "faults of all nodes"),
        (sum(|r| r.faults.traffic.messages), "messages"),
        (sum(|r| r.faults.traffic.lost), "lost"),
        (sum(|r| r.faults.traffic.broken_pipelines), "streams broken with several appends in flight"),
    ]
}

fn summary(reports: &[Report], took: Duration) -> String {
    let simulated: Duration = reports.iter().map(|report| report.simulated).sum();
    let totals: Vec<String> =
        totals(reports).into_iter().map(|(count, what)| format!("{count} {what}")).collect();
    let stranded: u64 = reports.iter().map(|report| report.counts.stranded).sum();
    format!(
        "simulation: {} seeds in {:.0} s, {:.0} s simulated: {}; {stranded} clusters ended without a quorum",
        reports.len(),
        took.as_secs_f64(),
        simulated.as_secs_f64(),
        totals.join(", "),
    )
}
