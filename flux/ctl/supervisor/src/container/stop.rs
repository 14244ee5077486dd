//! Stops a container. The engine sends the stop signal, and gets the longest time that the container may need. The
//! supervisor watches the container's processes, and has it killed earlier if waiting cannot help.

use std::io;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use tokio::time::Instant;

use super::engine::{CALL_TIMEOUT, Engine};
use super::inspect::Inspected;
use crate::process::grace::run_out;
use crate::settings::flags::stop_signal;
use crate::settings::grace::Grace;
use crate::system::processes::{self, Process};

/// Returns the engine's arguments that send a container the stop signal, and SIGKILL after `time`.
pub(super) fn arguments(name: &str, time: Duration) -> [String; 4] {
    ["stop", "-t", &seconds(time), name].map(String::from)
}

pub(super) fn seconds(time: Duration) -> String {
    time.as_millis().div_ceil(1_000).to_string()
}

/// Returns the processes of the container `id`, with its first process first. Their control group reveals them even while the
/// engine is down.
pub(super) async fn processes(id: &str) -> Vec<Process> {
    if id.len() != 64 {
        return Vec::new();
    }
    let id = id.to_owned();
    let is_inside = move |process: &Process| {
        let groups = std::fs::read_to_string(format!("/proc/{}/cgroup", process.pid)).unwrap_or_default();
        // Podman's monitor has a group with the same id.
        groups.contains(&id) && !groups.contains("libpod-conmon-")
    };
    let mut found: Vec<Process> = processes::find(|all| all.into_iter().filter(is_inside).collect()).await;
    found.sort_by_key(|process| (process.started, process.pid));
    found
}

/// Stops the container `name`, and returns the time that it had if that has run out. `id` is empty if it is not known.
/// Fails if the container does not exist, or if the engine is down.
pub(super) async fn stop(
    engine: &Engine,
    name: &str,
    id: &str,
    grace: Grace,
) -> io::Result<Option<Duration>> {
    let inspected =
        Inspected::all(engine, &[name]).await.ok().and_then(|mut all| all.pop()).unwrap_or_default();
    let id = if id.is_empty() { &inspected.id } else { id };
    let inside = processes(id).await;
    let signal = match inspected.stop_signal() {
        Some(text) => stop_signal(&text).ok(),
        None => Some(engine.launch.flags.stop_signal()),
    };
    // The kernel discards a signal for which the first process of a container has no handler.
    let is_ignored = |(first, signal): (&Process, Signal)| !first.is_init() && !first.handles(signal);
    let grace = if inside.first().zip(signal).is_some_and(is_ignored) {
        Grace::Fixed(grace.shortest())
    } else {
        grace
    };
    // The official image of PostgreSQL has this signal as its STOPSIGNAL. See `Child::hasten_postgres`.
    let has_default_signal = signal == Some(Signal::SIGTERM) && engine.launch.flags.stop_signal.is_none();
    if has_default_signal && inside.iter().find(|it| !it.is_init()).is_some_and(Process::is_postgres) {
        let _ = engine.call(["kill", "--signal", "INT", name], CALL_TIMEOUT).await; // the stop reports a failure
    }

    let began = Instant::now();
    let end_of_grace = || run_out(grace, &engine.family.hurry, async || processes(id).await);
    let mut killed_after = None;
    let kill_early = async {
        let time = end_of_grace().await;
        if time < grace.longest() {
            killed_after = Some(time);
            let _ = engine.call(["kill", name], CALL_TIMEOUT).await; // the stop kills it later
        }
        std::future::pending().await
    };
    let result = tokio::select! {
        biased;
        result = Box::pin(engine.call(arguments(name, grace.longest()), grace.longest() + CALL_TIMEOUT)) => result,
        never = Box::pin(kill_early) => never,
    };
    // The engine is down. If this user may not send the signal, the next start removes the container.
    if result.is_err()
        && let Some(first) = processes(id).await.first()
        && kill(first.pid, signal).is_ok()
    {
        tokio::select! {
            () = first.exit() => {}
            _ = Box::pin(end_of_grace()) => {
                let _ = kill(first.pid, Signal::SIGKILL); // it may have just exited
            }
        }
    }
    result.map(|_| killed_after.or((began.elapsed() >= grace.longest()).then_some(grace.longest())))
}
