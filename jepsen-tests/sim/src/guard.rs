//! Detects panics and hangs while a seed runs.

use std::{
    collections::HashMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{LazyLock, Mutex, MutexGuard},
    thread::ThreadId,
    time::{Duration, Instant},
};

use crate::{
    checker::Counts,
    run::{Report, run},
    world::{Faults, RunOptions},
};

/// Wall-clock limit for one seed, which normally takes 50 ms. A busy loop stops simulated time, so no simulated timeout
/// can detect it.
const HANG_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs a seed and reports any panic as a violation.
pub fn guarded(seed: u64, how: RunOptions) -> Report {
    PANICS.with(|panics| panics.borrow_mut().clear());
    running().insert(std::thread::current().id(), (seed, Instant::now()));
    let outcome = catch_unwind(AssertUnwindSafe(|| run(seed, how)));
    running().remove(&std::thread::current().id());
    let mut report = outcome.unwrap_or_else(|_| Report {
        seed,
        violations: Vec::new(),
        hash: 0,
        simulated: Duration::ZERO,
        counts: Counts::default(),
        faults: Faults::default(),
    });
    PANICS.with(|panics| {
        report.violations.extend(panics.borrow_mut().drain(..).map(|panic| format!("R4: {panic}")))
    });
    report
}

/// Returns the seed that each thread is running, and its start time.
fn running() -> MutexGuard<'static, HashMap<ThreadId, (u64, Instant)>> {
    static RUNNING: LazyLock<Mutex<HashMap<ThreadId, (u64, Instant)>>> = LazyLock::new(Mutex::default);
    RUNNING.lock().expect("mutex poisoned")
}

/// Exits the program if a seed hangs.
pub fn watch_for_hangs() {
    loop {
        std::thread::park_timeout(Duration::from_secs(1));
        if let Some((seed, _)) = running().values().find(|(_, since)| since.elapsed() > HANG_TIMEOUT) {
            eprintln!(
                "seed {seed} has not finished after {HANG_TIMEOUT:?}; reproduce with: cargo sim --seed {seed} -v"
            );
            std::process::exit(1);
        }
    }
}

thread_local! {
    static PANICS: std::cell::RefCell<Vec<String>> = const { std::cell::RefCell::new(Vec::new()) };
}

/// Installs a hook that records panics, because tokio catches those of spawned tasks.
pub fn keep_panics() {
    std::panic::set_hook(Box::new(|panic| {
        if std::env::args().any(|argument| argument == "-v") {
            eprintln!("{panic}");
        }
        PANICS.with(|panics| panics.borrow_mut().push(panic.to_string()));
    }));
}
