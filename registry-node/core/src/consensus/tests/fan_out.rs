//! Watch latency on every node. The tests use simulated time, so they bound waiting time and not CPU time.

use std::time::Duration;

use registry_catalog::ServiceName;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::trio::Trio;
use crate::watch::{Update, Watcher};

/// Maximum time from the acknowledgement to the event, on any node connected to the leader.
const SOON: Duration = Duration::from_millis(200);

/// Maximum interval between messages of an idle watch, including timer rounding.
const EVERY: Duration = Duration::from_millis(1_000 + 2);

/// Waits for the events of `revision`. Panics if they have not arrived at `by`.
async fn await_revision(watcher: &mut Watcher, revision: u64, by: Instant) {
    loop {
        let update = timeout_at(by, watcher.next()).await;
        let update = update
            .unwrap_or_else(|_| panic!("timed out waiting for revision {revision}"))
            .expect("the watch is within its limits");
        if matches!(update, Update::Events { .. }) && update.revision() >= revision {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn changes_reach_all_watchers_within_200_ms() {
    let trio = Trio::start().await;
    let start = trio.leader().await.watchable.revision();
    let mut watchers: Vec<Watcher> = trio
        .nodes()
        .map(|node| node.watchable.watcher(None, Some(start)).expect("the watch is within its limits"))
        .collect();
    for number in 0..40 {
        // Write through each node, at varying offsets from the Raft heartbeat.
        let through = trio.nodes().nth(number % 3).expect("three nodes");
        sleep_until(Instant::now() + Duration::from_millis(7 * number as u64)).await;
        let effect = through.register(&format!("i{number}")).await.expect("a quorum");
        let by = Instant::now() + SOON;
        for watcher in &mut watchers {
            await_revision(watcher, effect.revision, by).await;
        }
    }
}

/// A watch without matching events receives its node's revision every second.
#[tokio::test(start_paused = true)]
async fn idle_watch_receives_progress_every_second() {
    let trio = Trio::start().await;
    let quiet = Some(ServiceName::new("quiet").expect("valid"));
    let start = trio.leader().await.watchable.revision();
    let mut idle: Vec<(Watcher, Instant)> = trio
        .nodes()
        .map(|node| {
            (
                node.watchable.watcher(quiet.clone(), Some(start)).expect("the watch is within its limits"),
                Instant::now(),
            )
        })
        .collect();
    for number in 0..20 {
        let through = trio.nodes().nth(number % 3).expect("three nodes");
        let effect = through.register(&format!("i{number}")).await.expect("a quorum");
        sleep_until(Instant::now() + SOON).await;
        for (watcher, last_update) in &mut idle {
            let update =
                timeout_at(*last_update + EVERY, watcher.next()).await.expect("progress every second");
            let update = update.expect("the watch is within its limits");
            assert!(matches!(update, Update::Progress { .. }), "{update:?}");
            assert!(update.revision() >= effect.revision, "{update:?} after {effect:?}");
            *last_update = Instant::now();
        }
    }
}
