//! Deterministic simulation: whole clusters in one thread and in simulated time, everything that goes wrong drawn
//! from a seed, everything that must hold looked at every five simulated milliseconds.
//!
//!     cargo test                the regression seeds, the determinism check and 20 seeds
//!     cargo sim                 the same with `--seeds 2000`, which adds the coverage and injected-fault checks
//!     cargo sim --seeds N       N seeds from the first on
//!     cargo sim --seed N        one seed, once more
//!     cargo sim --seed N -v     ... and everything that happens in it; RUST_LOG=registry_node=info adds the nodes' log
//!     cargo planted             bugs planted in the nodes' own code: each must be found within its number of seeds
//!
//! What runs is what is shipped: Raft, its log and state machine on the store, the proposer, bootstrap, leases,
//! watches and the use cases above them, joined as `run.rs` joins them. Replaced are, behind seams that a server
//! has as well: the clock (tokio's, paused), the TCP connections between nodes (`net`), the database (`disk`), the thread
//! that writes. Every run is one seed; the same seed twice gives the same trace, whatever the nodes' wall clocks show
//! meanwhile, which each call of this program checks on a few seeds first.

mod checker;
mod clients;
mod cluster;
mod disk;
#[cfg(debug_assertions)]
mod injected_bugs;
mod injected_fault;
mod net;
mod run;
mod trace;

use std::{
    collections::HashMap,
    panic::{AssertUnwindSafe, catch_unwind},
    process::ExitCode,
    sync::{LazyLock, Mutex, MutexGuard},
    thread::ThreadId,
    time::{Duration, Instant},
};

use injected_fault::InjectedFault;
use run::{Report, RunOptions, run};
use tikv_jemallocator::Jemalloc;
use tracing_subscriber::{Layer, filter::Targets, layer::SubscriberExt, util::SubscriberInitExt};

/// As a node has it.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

/// Seeds to run without `--seeds`.
const SEEDS: u64 = 20;
/// Those beyond that have failed once: they always run, and first. In this order they found a leader that hears nobody and
/// is not replaced (C2), a lease that was renewed while it expired (E1), a repair without an end, mistakes of the
/// simulation itself, and a snapshot that ended before the log did.
const ONCE_FAILED: [u64; 7] = [2_779, 3_737, 7_548, 5_417, 8_218, 10_530, 8_813];
/// Seeds that are run twice, to compare.
const TWICE: u64 = 10;
/// Seeds within which every planted fault must be noticed.
const PLANTED: u64 = 100;
/// Seeds in which everything happens at least once.
const ENOUGH: u64 = 1_000;
/// Failures after which a run ends.
const FAILURES_MAX: usize = 5;
/// A seed takes 50 ms. One that takes this long hangs, and says nothing by itself: in a loop that never waits
/// simulated time stands still.
const HANGS: Duration = Duration::from_secs(120);

struct Options {
    planted: bool,
    first: u64,
    seeds: u64,
    /// Whether to verify first that the checker detects injected faults. Set by `--seeds`.
    self_check: bool,
    verbose: bool,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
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
    if options.seeds == 1 {
        let report = guarded(options.first, RunOptions { verbose: options.verbose, ..RunOptions::default() });
        println!("{report:#?}");
        tell(&report);
        return if report.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    if options.planted {
        return all_planted(named);
    }
    if let Err(what) = repeats() {
        eprintln!("{what}");
        return ExitCode::FAILURE;
    }
    if !options.self_check {
        return run_all(&options);
    }
    let mut planted = Vec::new();
    for fault in InjectedFault::ALL {
        let how = RunOptions { fault: Some(fault), ..RunOptions::default() };
        match (1..=PLANTED).map(|seed| guarded(seed, how)).find(|report| !report.violations.is_empty()) {
            Some(report) if !can_be_repeated(&report) => {
                eprintln!("this does not say how to see it again: {}", told(&report));
                return ExitCode::FAILURE;
            }
            Some(report) => planted.push(format!("{fault:?} by seed {}", report.seed)),
            None => {
                eprintln!("{PLANTED} seeds did not notice {fault:?}: the checks see nothing");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("simulation: planted faults noticed: {}", planted.join(", "));
    run_all(&options)
}

#[cfg(debug_assertions)]
fn all_planted(named: Option<failpoints::Bug>) -> ExitCode {
    injected_bugs::run_all(named)
}

#[cfg(not(debug_assertions))]
fn all_planted(_: Option<failpoints::Bug>) -> ExitCode {
    eprintln!("a release has no bugs to plant: build with debug assertions, as `cargo planted` does");
    ExitCode::from(64)
}

/// Flags of other test programs are none of ours: `cargo test -- --nocapture` reaches every one of them.
fn options(arguments: &[String]) -> Option<Options> {
    let mut options = Options { planted: false, first: 1, seeds: SEEDS, self_check: false, verbose: false };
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
            ("-v", _) => options.verbose = true,
            ("--planted", _) => options.planted = true,
            ("--list", _) => return None,
            // A test's name: this program has no tests of that name.
            (word, _) if !word.starts_with('-') && at == 0 => return (word == "sim").then_some(options),
            _ => {}
        }
    }
    Some(options)
}

fn run_all(options: &Options) -> ExitCode {
    let began = Instant::now();
    let others = (options.first..options.first + options.seeds).filter(|seed| !ONCE_FAILED.contains(seed));
    let seeds = Mutex::new(ONCE_FAILED.into_iter().chain(others));
    let (reports, failures) = (Mutex::new(Vec::new()), Mutex::new(Vec::new()));
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    if failures.lock().expect("no panic").len() >= FAILURES_MAX {
                        return;
                    }
                    let Some(seed) = seeds.lock().expect("no panic").next() else { return };
                    let report = guarded(seed, RunOptions::default());
                    tell(&report);
                    if report.counts.stranded > 0 {
                        println!("seed {seed}: no majority of the voters was left, so nothing was owed");
                    }
                    let list = if report.violations.is_empty() { &reports } else { &failures };
                    list.lock().expect("no panic").push(report);
                }
            });
        }
    });
    let failures = failures.into_inner().expect("no panic");
    let reports = reports.into_inner().expect("no panic");
    println!("{}", summary(&reports, began.elapsed()));
    let unseen = totals(&reports).into_iter().find(|(count, _)| *count == 0);
    if let Some((_, what)) = unseen.filter(|_| failures.is_empty() && options.seeds >= ENOUGH) {
        eprintln!("{} seeds saw no {what}: the simulation does not exercise what it should", options.seeds);
        return ExitCode::FAILURE;
    }
    if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// A run, and whatever panicked in it as something that does not hold.
fn guarded(seed: u64, how: RunOptions) -> Report {
    PANICS.with(|panics| panics.borrow_mut().clear());
    running().insert(std::thread::current().id(), (seed, Instant::now()));
    let outcome = catch_unwind(AssertUnwindSafe(|| run(seed, how)));
    running().remove(&std::thread::current().id());
    let mut report = outcome.unwrap_or_else(|_| Report {
        seed,
        violations: Vec::new(),
        hash: 0,
        simulated: Duration::ZERO,
        counts: checker::Counts::default(),
        faults: run::Faults::default(),
    });
    PANICS.with(|panics| {
        report.violations.extend(panics.borrow_mut().drain(..).map(|panic| format!("R4: {panic}")))
    });
    report
}

/// The seeds that run now, and since when.
fn running() -> MutexGuard<'static, HashMap<ThreadId, (u64, Instant)>> {
    static RUNNING: LazyLock<Mutex<HashMap<ThreadId, (u64, Instant)>>> = LazyLock::new(Mutex::default);
    RUNNING.lock().expect("no panic while it is held")
}

/// Ends the program when a seed does not end.
fn watch_for_hangs() {
    loop {
        std::thread::park_timeout(Duration::from_secs(1));
        if let Some((seed, _)) = running().values().find(|(_, since)| since.elapsed() > HANGS) {
            eprintln!(
                "seed {seed} has not ended after {HANGS:?}: it hangs; again: cargo sim --seed {seed} -v"
            );
            std::process::exit(1);
        }
    }
}

thread_local! {
    static PANICS: std::cell::RefCell<Vec<String>> = const { std::cell::RefCell::new(Vec::new()) };
}

/// tokio keeps the panics of tasks to itself.
fn keep_panics() {
    std::panic::set_hook(Box::new(|panic| {
        if std::env::args().any(|argument| argument == "-v") {
            eprintln!("{panic}");
        }
        PANICS.with(|panics| panics.borrow_mut().push(panic.to_string()));
    }));
}

/// `RUST_LOG=registry_node=info,openraft=debug cargo sim --seed N -v`: what the nodes themselves say.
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

/// The same seed leaves the same trace, and with other wall clocks too (E7).
fn repeats() -> Result<(), String> {
    for seed in 1..=TWICE {
        let trace = |clocks| guarded(seed, RunOptions { clocks, ..RunOptions::default() }).hash;
        let first = trace(0);
        if trace(0) != first {
            return Err(format!(
                "seed {seed} ran twice and left two traces: something depends on more than the seed"
            ));
        }
        if trace(1) != first {
            return Err(format!("E7: seed {seed} runs otherwise when the wall clocks show something else"));
        }
    }
    Ok(())
}

/// Says at once what did not hold, if anything.
fn tell(report: &Report) {
    if !report.violations.is_empty() {
        eprintln!("{}", told(report));
    }
}

/// What did not hold, and on the first line how to see it again.
fn told(report: &Report) -> String {
    let what: Vec<String> = report.violations.iter().take(4).map(|what| format!("\n    {what}")).collect();
    format!(
        "seed {} failed after {:?}; again: cargo sim --seed {}{}",
        report.seed,
        report.simulated,
        report.seed,
        what.concat()
    )
}

/// Whether whoever copies the line that is told of a failure runs its seed, and no other.
fn can_be_repeated(report: &Report) -> bool {
    let told = told(report);
    let line = told.lines().next().and_then(|line| Some(line.split_once("cargo sim ")?.1));
    let arguments: Vec<String> = line.unwrap_or_default().split(' ').map(str::to_owned).collect();
    options(&arguments).is_some_and(|again| (again.first, again.seeds) == (report.seed, 1))
}

/// How often everything happened that a run exercises.
fn totals(reports: &[Report]) -> Vec<(u64, &'static str)> {
    let sum = |of: fn(&Report) -> u64| reports.iter().map(of).sum::<u64>();
    vec![
        (sum(|r| r.counts.entries), "entries"),
        (sum(|r| r.counts.revisions), "revisions"),
        (sum(|r| r.counts.leaders), "leaders"),
        (sum(|r| r.counts.writes), "writes"),
        (sum(|r| r.counts.unknown), "of unknown outcome"),
        (sum(|r| r.counts.sent_again), "sent again"),
        (sum(|r| r.counts.conditions), "on a condition"),
        (sum(|r| r.counts.reads), "reads"),
        (sum(|r| r.counts.renewals), "renewals"),
        (sum(|r| r.counts.expiries), "expiries"),
        (sum(|r| r.counts.late_expiries), "expiries of a term that was over"),
        (sum(|r| r.counts.watched), "updates watched"),
        (sum(|r| r.counts.resets), "resets"),
        (sum(|r| r.counts.quarantines), "quarantines"),
        (sum(|r| r.counts.repairs), "repairs"),
        (sum(|r| r.counts.outages), "outages"),
        (sum(|r| r.faults.power_cuts), "power cuts"),
        (sum(|r| r.faults.torn), "in the middle of a write"),
        (sum(|r| r.faults.kills), "kills"),
        (sum(|r| r.faults.flips), "flips"),
        (sum(|r| r.faults.pauses), "pauses"),
        (sum(|r| r.faults.cuts), "partitions"),
        (sum(|r| r.faults.weathers), "weathers"),
        (sum(|r| r.faults.transfers), "transfers"),
        (sum(|r| r.faults.snapshots), "snapshots"),
        (sum(|r| r.faults.members), "membership changes"),
        (sum(|r| r.faults.cores), "cores"),
        (sum(|r| r.faults.messages), "messages"),
        (sum(|r| r.faults.lost), "lost"),
    ]
}

fn summary(reports: &[Report], took: Duration) -> String {
    let simulated: Duration = reports.iter().map(|report| report.simulated).sum();
    let totals: Vec<String> =
        totals(reports).into_iter().map(|(count, what)| format!("{count} {what}")).collect();
    let stranded: u64 = reports.iter().map(|report| report.counts.stranded).sum();
    format!(
        "simulation: {} seeds in {:.0} s, {:.0} s simulated: {}; {stranded} clusters without a majority in the end",
        reports.len(),
        took.as_secs_f64(),
        simulated.as_secs_f64(),
        totals.join(", "),
    )
}
