//! Runs the site test with many seeds, each in a process of its own.

use std::ops::Range;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

/// Runs the command for each seed, `jobs` at a time, and returns whether all passed. A run that passes prints only its
/// last line.
pub fn run_all(seeds: Range<u64>, jobs: usize, command: impl Fn(u64) -> Command + Sync) -> bool {
    let (count, waiting) = (seeds.end - seeds.start, Mutex::new(seeds));
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work =
        || std::iter::from_fn(next).filter(|seed| !passes(*seed, command(*seed))).collect::<Vec<u64>>();
    let mut failed: Vec<u64> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
    });
    failed.sort_unstable();
    match failed.len() {
        0 => println!("passed: {count} seeds"),
        failures => println!("FAILED: {failures} of {count} seeds: {failed:?}"),
    }
    failed.is_empty()
}

fn passes(seed: u64, mut command: Command) -> bool {
    let (has_passed, text) = match command.output() {
        Ok(output) => (
            output.status.success(),
            String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned(),
        ),
        Err(error) => (false, format!("cannot start the run: {error}")),
    };
    let skipped = if has_passed { text.lines().count().saturating_sub(1) } else { 0 };
    let lines: Vec<String> = text.lines().skip(skipped).map(|line| format!("seed {seed}: {line}")).collect();
    println!("{}", lines.join("\n"));
    has_passed
}
