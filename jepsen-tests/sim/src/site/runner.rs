//! Runs each seed in a new process. The programs have global counters, so a second run in one process would differ.

use std::collections::BTreeMap;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use failpoints::Bug;

use super::play::{Job, Report, play};
use super::sandbox;

/// The variable that tells a child its [`Job`].
const JOB_VARIABLE: &str = "FLUX_SIM_SITE";
const BUG_VARIABLE: &str = "FLUX_SABOTAGE";

/// A child that takes more real time is in a loop that never waits.
const HANG_TIMEOUT: Duration = Duration::from_mins(10);
/// The programs' futures are large without optimisation.
const STACK_BYTES: usize = 64 << 20;
/// One in this many seeds runs twice, and must give the same trace.
const REPEATED_EVERY: u64 = 20;
/// Number of failed seeds after which no further ones start.
const FAILURES_MAX: usize = 20;

/// Runs a seed and prints its report, if this process was started for that.
pub fn run_as_child() -> Option<ExitCode> {
    let job: Job =
        serde_json::from_str(&std::env::var(JOB_VARIABLE).ok()?).expect("the parent has written it");
    if job.verbose {
        crate::log_to_stderr();
    }
    failpoints::from_environment().expect("the parent has checked it");
    // Tokio would only end the task that has panicked.
    std::panic::set_hook(Box::new(|panic| finish(&Report::of_failure(format!("panic: {panic}")))));
    let run = move || finish(&sandbox::run(job.seed, Box::pin(play(job))));
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(run).expect("failed to start a thread");
    #[expect(clippy::disallowed_methods, reason = "this thread has no runtime")]
    std::thread::sleep(HANG_TIMEOUT);
    finish(&Report::of_failure(format!("hang: the run has not ended after {HANG_TIMEOUT:?}")))
}

fn finish(report: &Report) -> ! {
    println!("{}", serde_json::to_string(report).expect("its keys are strings"));
    std::process::exit(0)
}

/// Runs one seed, with `bug` switched on.
pub fn run_one(job: Job, bug: Option<Bug>) -> Report {
    let run = || {
        // The programs sync their files, which costs nothing in memory.
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        let mut child = Command::new(std::env::current_exe()?);
        child.env_clear().env(JOB_VARIABLE, serde_json::to_string(&job)?).env("FLUX_INSTALLED", "1");
        child.envs(bug.map(|bug| (BUG_VARIABLE, bug.name())));
        child.envs(std::env::var_os("RUST_LOG").map(|levels| ("RUST_LOG", levels)));
        let output = child.current_dir(&directory).stderr(Stdio::inherit()).output()?;
        anyhow::ensure!(output.status.success(), "{}", output.status);
        Ok(serde_json::from_slice(&output.stdout)?)
    };
    run().unwrap_or_else(|error| Report::of_failure(format!("crash: {error}")))
}

/// Runs `count` seeds from that of `first` on all cores, and prints the failures and a summary.
pub fn run_all(first: Job, count: u64) -> ExitCode {
    let bug = failpoints::from_environment().expect("`main` has checked it");
    let (seeds, totals) = (Mutex::new(first.seed..first.seed + count), Mutex::new(Totals::default()));
    let next = || {
        let may_continue = totals.lock().expect("mutex poisoned").failed < FAILURES_MAX;
        seeds.lock().expect("mutex poisoned").next().filter(|_| may_continue)
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(2, usize::from) {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    let (job, began) = (Job { seed, ..first }, Instant::now());
                    let mut report = run_one(job, bug);
                    let took = began.elapsed();
                    if count > 1
                        && (seed - first.seed).is_multiple_of(REPEATED_EVERY)
                        && run_one(job, bug).hash != report.hash
                    {
                        report.violations.push("a second run has given another trace".to_owned());
                    }
                    if let Some(violation) = report.violations.first() {
                        eprintln!(
                            "seed {seed}: {violation}\n  repeat it with `cargo sim --site --seed {seed} -v`"
                        );
                    }
                    totals.lock().expect("mutex poisoned").add(report, took);
                }
            });
        }
    });
    let Totals { passed, failed, simulated, took, counts } = totals.into_inner().expect("mutex poisoned");
    println!(
        "simulation: {passed} sites passed, {failed} failed; {} s in simulated time, {:.0} times real time on a core; {}",
        simulated.as_secs(),
        simulated.div_duration_f64(took),
        Vec::from_iter(counts.iter().map(|(what, count)| format!("{count} {what}"))).join(", ")
    );
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[derive(Default)]
struct Totals {
    passed: usize,
    failed: usize,
    simulated: Duration,
    took: Duration,
    counts: BTreeMap<String, u64>,
}

impl Totals {
    fn add(&mut self, report: Report, took: Duration) {
        *if report.violations.is_empty() { &mut self.passed } else { &mut self.failed } += 1;
        self.simulated += report.simulated;
        self.took += took;
        for (what, count) in report.counts {
            *self.counts.entry(what).or_default() += count;
        }
    }
}
