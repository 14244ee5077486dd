//! The `jepsen` binary: runs seeded fault tests and checks their histories. See `docs/internals/fault-tests.md`.

// The unit tests belong to the system tier, so the quick tier compiles nothing for them.
#![cfg(any(not(test), feature = "system-tests"))]
// A run is a single, deeply nested future.
#![recursion_limit = "256"]

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::{Parser as _, ValueEnum as _};
use jepsen_tests::artifacts::Artifacts;
use jepsen_tests::checker::Report;
use jepsen_tests::history::edn::edn;
use jepsen_tests::plan::nemesis::Profile;
use jepsen_tests::plan::power_loss::Fs;
use jepsen_tests::report::{page as page_of, power_loss};
use jepsen_tests::run::{
    Interrupted, PAGE, Settings, history_of, power, run, run_keys, run_script, site, temporary_dir,
};
use jepsen_tests::upgrade::Totals;
use tikv_jemallocator::Jemalloc;

mod args;
mod seeds;
#[cfg(test)]
mod tests;

use args::{Args, Command, FsArg, PowerCutsArgs, RunArgs, SiteArgs, SoakArgs, UpgradeArgs};

/// The clients share the machine's cores with the nodes, and this allocator takes less CPU time.
#[global_allocator]
static ALLOCATOR: Jemalloc = Jemalloc;

fn main() -> ExitCode {
    let command = Args::parse().command;
    let needs_cluster = !matches!(
        command,
        Command::Check { .. }
            | Command::Edn { .. }
            | Command::App(_)
            | Command::Caller(_)
            | Command::Site(SiteArgs { cluster: Some(_), .. })
    );
    if needs_cluster && let Err(error) = cluster::internal::executable::prepare() {
        eprintln!("error: {error:#}");
        return ExitCode::FAILURE;
    }
    let outcome = match command {
        Command::Run(args) => run_command(&args, std::env::args().collect()),
        Command::Site(args) => site_command(&args, std::env::args().collect()),
        Command::App(args) => site_program(site::app::serve(&args)),
        Command::Caller(args) => site_program(site::caller::run(&args)),
        Command::PowerCuts(args) => power_cuts_command(&args),
        Command::Upgrade(args) => upgrade_command(&args),
        Command::Secure { dir } => secure_command(dir.as_deref()),
        Command::Soak(args) => soak_command(&args),
        Command::Replay { file } => replay_command(&file),
        Command::Check { file } => check_command(&file),
        Command::Edn { file } => edn_command(&file),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// `argv` is recorded in the history for `replay`.
fn run_command(args: &RunArgs, argv: Vec<String>) -> anyhow::Result<bool> {
    log_to_stderr(args.verbose);
    let attempt = |dir: &Path| {
        let settings = run_settings(args, dir, argv.clone());
        match args.script {
            script if args.keys => runtime()?.block_on(run_keys(&settings, script)),
            Some(script) => runtime()?.block_on(run_script(&settings, script)),
            None => runtime()?.block_on(run(&settings)),
        }
    };
    conclude_tries(args.seed, args.dir.as_deref(), args.tries, &args.expect_violation, attempt)
}

fn run_settings(args: &RunArgs, dir: &Path, argv: Vec<String>) -> Settings {
    Settings {
        seed: args.seed,
        time_limit: Duration::from_secs(args.time_limit_s),
        nodes: args.nodes.into(),
        profile: args.profile,
        secure: args.secure,
        dir: dir.to_owned(),
        git: git_commit(),
        argv,
        exe: None,
    }
}

/// `argv` is recorded in the history for `replay`.
fn site_command(args: &SiteArgs, argv: Vec<String>) -> anyhow::Result<bool> {
    if let Some(count) = args.seeds {
        let me = std::env::current_exe()?;
        let command = |seed: u64| {
            let mut command = std::process::Command::new(&me);
            command.args([
                "site",
                &format!("--seed={seed}"),
                &format!("--time-limit-s={}", args.time_limit_s),
            ]);
            command.arg("--cluster").arg(tested_executable(args));
            if let Some(preset) = args.preset.and_then(|preset| preset.to_possible_value()) {
                command.args(["--preset", preset.get_name()]);
            }
            match &args.dir {
                Some(dir) => command.arg("--dir").arg(dir.join(format!("seed-{seed}"))),
                None => command.arg(format!("--tries={}", args.tries)),
            };
            command
        };
        return Ok(seeds::run_all(
            args.seed..args.seed.saturating_add(count.into()),
            args.jobs.into(),
            command,
        ));
    }
    log_to_stderr(args.verbose);
    let attempt = |dir: &Path| runtime()?.block_on(site::run(&site_settings(args, dir, argv.clone())));
    conclude_tries(args.seed, args.dir.as_deref(), args.tries, &args.expect_violation, attempt)
}

fn site_settings(args: &SiteArgs, dir: &Path, argv: Vec<String>) -> site::Settings {
    site::Settings {
        seed: args.seed,
        preset: args.preset,
        time_limit: Duration::from_secs(args.time_limit_s),
        exe: tested_executable(args),
        dir: dir.to_owned(),
        git: git_commit(),
        argv,
    }
}

fn tested_executable(args: &SiteArgs) -> PathBuf {
    args.cluster.clone().unwrap_or_else(cluster::internal::executable::path)
}

fn site_program(program: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<bool> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_ansi(false).init();
    failpoints::from_environment().map_err(anyhow::Error::msg)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(program)?;
    Ok(true)
}

fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()
}

/// Runs the command recorded in the history's header.
fn replay_command(file: &Path) -> anyhow::Result<bool> {
    let argv = Artifacts::read(file)?.history().header.argv.clone();
    let mut args = Args::try_parse_from(&argv).map_err(|error| {
        anyhow::anyhow!(
            "{} was recorded by {argv:?}, which is no longer a valid command: {error}",
            file.display()
        )
    })?;
    match &mut args.command {
        Command::Run(args) => {
            (args.dir, args.verbose) = (None, true);
            run_command(args, argv)
        }
        Command::Site(args) => {
            (args.dir, args.verbose) = (None, true);
            site_command(args, argv)
        }
        _ => anyhow::bail!(
            "{} was recorded by {argv:?}; only `run` and `site` can be replayed",
            file.display()
        ),
    }
}

/// The cluster sizes that a soak cycles through. With five entries, every profile gets each size, with both complete
/// and purged logs.
const SOAK_NODES: [u8; 5] = [3, 5, 3, 4, 3];

/// Continues after a failed run and keeps its directory. The last line printed is the summary.
fn soak_command(args: &SoakArgs) -> anyhow::Result<bool> {
    log_to_stderr(false);
    let (began, limit) = (Instant::now(), Duration::from_secs(60 * args.minutes));
    let seeds = (args.seed..).take_while(|_| began.elapsed() < limit);
    let runs = seeds.map(|seed| (temporary_dir(seed), soak_argv(args, seed)));
    SoakTotals::default().soak(runs, |dir, argv| match &Args::try_parse_from(&argv)?.command {
        Command::Run(args) => runtime()?.block_on(run(&run_settings(args, dir, argv))),
        Command::Site(args) => runtime()?.block_on(site::run(&site_settings(args, dir, argv))),
        _ => unreachable!("a soak only generates `run` and `site` commands"),
    })
}

/// Returns the command line of the soak's run with this seed.
fn soak_argv(args: &SoakArgs, seed: u64) -> Vec<String> {
    // The cycle has one extra slot, for `site`.
    let profiles = Profile::value_variants();
    let profile = args.profile.or_else(|| profiles.get(seed as usize % (profiles.len() + 1)).copied());
    let kind = if profile.is_some() { "run" } else { "site" };
    let (number, limit) = (seed.to_string(), args.time_limit_s.to_string());
    let mut argv = ["jepsen", kind, "--seed", &number, "--time-limit-s", &limit].map(str::to_owned).to_vec();
    if let Some(profile) = profile {
        let nodes = SOAK_NODES[seed as usize % SOAK_NODES.len()];
        argv.extend(["--profile".into(), profile.to_string(), "--nodes".into(), nodes.to_string()]);
    } else {
        argv.extend(["--preset".into(), "proxy".into()]);
    }
    argv
}

/// Totals over the runs of a soak.
#[derive(Debug, Default)]
struct SoakTotals {
    runs: u64,
    failed: u64,
    operations: u64,
    requests: u64,
    violations: u64,
    /// The number of installed faults, by name.
    faults: BTreeMap<String, u64>,
}

impl SoakTotals {
    /// Executes `runs`, each a directory and a command line, and prints the totals. Returns whether all passed.
    fn soak(
        &mut self,
        runs: impl Iterator<Item = (PathBuf, Vec<String>)>,
        mut attempt: impl FnMut(&Path, Vec<String>) -> anyhow::Result<Report>,
    ) -> anyhow::Result<bool> {
        let began = Instant::now();
        for (dir, argv) in runs {
            println!("{:6.0} s  cargo {}", began.elapsed().as_secs_f64(), argv.join(" "));
            let outcome = attempt(&dir, argv);
            if outcome.as_ref().is_err_and(|error| error.is::<Interrupted>()) {
                println!("{self} in {:.0} min", began.elapsed().as_secs_f64() / 60.0);
                anyhow::bail!(Interrupted);
            }
            self.add(&dir, &outcome);
            // An error is printed here and counts as a failed run.
            let passed = conclude(outcome, &dir, false).unwrap_or_else(|error| {
                println!("error: {error:#}");
                false
            });
            self.failed += u64::from(!passed);
        }
        println!("{self} in {:.0} min", began.elapsed().as_secs_f64() / 60.0);
        Ok(self.failed == 0)
    }

    fn add(&mut self, dir: &Path, outcome: &anyhow::Result<Report>) {
        self.runs += 1;
        if let Ok(report) = outcome {
            self.operations += report.operations;
            self.requests += report.site.as_ref().map_or(0, |tally| tally.requests);
            self.violations += report.violation_count();
        }
        let Ok(artifacts) = Artifacts::read(&history_of(dir)) else { return };
        for episode in artifacts.history().episodes() {
            *self.faults.entry(episode.install.name()).or_default() += 1;
        }
    }
}

impl fmt::Display for SoakTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by_name: Vec<String> =
            self.faults.iter().map(|(name, count)| format!("{name} {count}")).collect();
        write!(
            f,
            "{}: {} runs, {} failed; {} operations, {} requests, {} faults ({}), {} violations",
            if self.failed == 0 { "passed" } else { "FAILED" },
            self.runs,
            self.failed,
            self.operations,
            self.requests,
            self.faults.values().sum::<u64>(),
            by_name.join(", "),
            self.violations
        )
    }
}

/// Calls `attempt` in the `given` directory or a temporary one, and repeats it while the result is inconclusive, up to
/// `tries` times in total. The last result is passed to [`conclude_expecting`].
fn conclude_tries(
    seed: u64,
    given: Option<&Path>,
    tries: u8,
    rules: &[String],
    mut attempt: impl FnMut(&Path) -> anyhow::Result<Report>,
) -> anyhow::Result<bool> {
    let first = given.map_or_else(|| temporary_dir(seed), Path::to_owned);
    let (mut dir, mut outcome) = (first.clone(), attempt(&first));
    // A run that misses an injected bug gets no more tries than one that misses a real bug.
    let is_inconclusive = |report: &&Report| report.is_inconclusive() && report.proof(rules).is_none();
    for number in 2..=tries {
        let Some(report) = outcome.as_ref().ok().filter(is_inconclusive) else { break };
        print_report(report);
        // Keep the directory, so that the cause can be investigated.
        println!("inconclusive, retrying; kept: {}", history_of(&dir).display());
        dir = first.with_extension(number.to_string());
        outcome = attempt(&dir);
    }
    conclude_expecting(rules, outcome, &dir, given.is_some())
}

/// Keeps the directory if needed, prints the replay command and the result, and returns whether the run passed.
fn conclude(outcome: anyhow::Result<Report>, dir: &Path, keep: bool) -> anyhow::Result<bool> {
    let passed = matches!(&outcome, Ok(report) if report.passed());
    if passed && !keep {
        keep_only_report(dir)?;
    } else if history_of(dir).exists() {
        println!("kept: {}", history_of(dir).display());
    }
    if dir.join(PAGE).exists() {
        println!("page: {}", dir.join(PAGE).display());
    }
    if !passed && history_of(dir).exists() {
        println!("replay: cargo jepsen replay {}", history_of(dir).display());
    }
    print_report(&outcome?);
    Ok(passed)
}

/// Like [`conclude`], but if `rules` is not empty, returns whether one of them was violated.
fn conclude_expecting(
    rules: &[String],
    outcome: anyhow::Result<Report>,
    dir: &Path,
    keep: bool,
) -> anyhow::Result<bool> {
    if rules.is_empty() {
        return conclude(outcome, dir, keep);
    }
    let report = outcome?;
    let Some(first) = report.proof(rules) else {
        println!("kept: {}", history_of(dir).display());
        print_report(&report);
        println!("FAILED: expected a violation of {}, but the checkers found none", rules.join(" or "));
        return Ok(false);
    };
    if !keep {
        std::fs::remove_dir_all(dir)?;
    }
    println!("passed: {} violations, as expected; {}: {}", report.violations.len(), first.rule, first.what);
    Ok(true)
}

/// Deletes everything in `dir` except the HTML report.
fn keep_only_report(dir: &Path) -> std::io::Result<()> {
    let page = std::fs::read(dir.join(PAGE))?;
    std::fs::remove_dir_all(dir)?;
    std::fs::create_dir(dir)?;
    std::fs::write(dir.join(PAGE), page)
}

fn power_cuts_command(args: &PowerCutsArgs) -> anyhow::Result<bool> {
    log_to_stderr(args.verbose);
    let dir = args.dir.clone().unwrap_or_else(|| temporary_dir(args.seed));
    let settings = power::Settings {
        seed: args.seed,
        cycles: args.cycles.into(),
        fs: match args.fs {
            FsArg::Ext4 => vec![Fs::Ext4],
            FsArg::Xfs => vec![Fs::Xfs],
            FsArg::Both => vec![Fs::Ext4, Fs::Xfs],
        },
        nodes: args.nodes.as_deref().map(|nodes| if nodes == "1" { 1 } else { 3 }),
        drop_syncs: args.drop_syncs,
        must_lose: args.drop_syncs || args.expect_violation.is_some(),
        dir: dir.clone(),
    };
    let began = Instant::now();
    let outcome = runtime()?.block_on(power::run(&settings));
    let (passed, took) = (outcome.is_ok(), began.elapsed().as_secs());
    let sum = match outcome {
        Ok(_) if settings.must_lose => format!("passed: data loss was detected as expected, in {took} s"),
        Ok(tally) => format!("passed: {tally}, in {took} s"),
        Err(error) => format!("FAILED: {error:#}"),
    };
    // Without root, the run fails before it creates the directory.
    if dir.exists() {
        std::fs::write(dir.join(PAGE), power_loss::page(&dir, args.seed, passed, &sum)?)?;
    }
    if passed && args.dir.is_none() {
        keep_only_report(&dir)?;
    }
    if !passed {
        println!("kept: {} (to inspect a disk image: mount -o loop IMAGE DIR)", dir.display());
    }
    if dir.exists() {
        println!("page: {}", dir.join(PAGE).display());
    }
    if !passed {
        let flags: Vec<String> = std::env::args().skip(2).filter(|flag| flag != "-v").collect();
        println!("replay: cargo jepsen power-cuts {} -v", flags.join(" "));
    }
    println!("{sum}");
    Ok(passed)
}

fn upgrade_command(args: &UpgradeArgs) -> anyhow::Result<bool> {
    log_to_stderr(false);
    let from =
        args.from.canonicalize().with_context(|| format!("cannot open --from {}", args.from.display()))?;
    under_load(args.dir.as_deref(), async |dir| jepsen_tests::upgrade::run(&from, dir).await)
}

fn secure_command(dir: Option<&Path>) -> anyhow::Result<bool> {
    log_to_stderr(false);
    under_load(dir, async |dir| jepsen_tests::secure::run(dir).await)
}

/// Runs `test` in the `given` directory or a temporary one, prints the result, and returns whether it passed.
fn under_load(
    given: Option<&Path>,
    test: impl AsyncFnOnce(&Path) -> anyhow::Result<Totals>,
) -> anyhow::Result<bool> {
    let dir = given.map_or_else(|| temporary_dir(0), Path::to_owned);
    match runtime()?.block_on(test(&dir)) {
        Ok(totals) => {
            if given.is_none() {
                std::fs::remove_dir_all(&dir)?;
            }
            println!("passed: {totals}");
            Ok(true)
        }
        Err(error) => {
            println!("kept: {}\nFAILED: {error:#}", dir.display());
            Ok(false)
        }
    }
}

fn log_to_stderr(verbose: bool) {
    let level = if verbose { tracing::Level::INFO } else { tracing::Level::ERROR };
    tracing_subscriber::fmt().with_max_level(level).with_writer(std::io::stderr).with_target(false).init();
}

fn check_command(file: &Path) -> anyhow::Result<bool> {
    let artifacts = Artifacts::read(file)?;
    let report = artifacts.analyze()?;
    let page = file.with_file_name(PAGE);
    std::fs::write(&page, page_of(&artifacts, &report))
        .with_context(|| format!("cannot write {}", page.display()))?;
    print_report(&report);
    Ok(report.passed())
}

fn edn_command(file: &Path) -> anyhow::Result<bool> {
    print!("{}", edn(Artifacts::read(file)?.history()));
    Ok(true)
}

/// Prints violations, missed coverage requirements and, as the last line, the result.
fn print_report(report: &Report) {
    if let Some(tally) = report.site.as_ref().filter(|_| !report.passed()) {
        println!("{}", tally.story.join("\n"));
    }
    for violation in &report.violations {
        println!("violation {}: {}", violation.rule, violation.what);
    }
    for gate in &report.gates {
        println!("coverage: {gate}");
    }
    if !report.stalls.is_empty() {
        println!("the machine stalled for {} ms", report.stall_ms());
    }
    println!("{report}");
}

/// Returns the current commit for the history's header, or `unknown` if git fails.
fn git_commit() -> String {
    let git = std::process::Command::new("git").args(["rev-parse", "--short", "HEAD"]).output();
    match git {
        Ok(output) if output.status.success() => String::from_utf8_lossy(&output.stdout).trim().to_owned(),
        _ => "unknown".into(),
    }
}
