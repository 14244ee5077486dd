//! How soon the watchers of every node hear of a change, in simulated time: what is bounded here is waiting, not work.

use std::time::Duration;

use registry_catalog::ServiceName;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::trio::Trio;
use crate::watch::{Update, Watcher};

/// From the acknowledgement to the event, on any node that hears its leader.
const SOON: Duration = Duration::from_millis(200);

/// Between two messages of an idle watch, and what simulated clocks round up.
const EVERY: Duration = Duration::from_millis(1_000 + 2);

/// Whether the watcher is told of `revision` in time, and not too early: it says what a majority has.
async fn hears(watcher: &mut Watcher, revision: u64, by: Instant) {
    loop {
        let update = timeout_at(by, watcher.next()).await;
        let update =
            update.unwrap_or_else(|_| panic!("nothing of revision {revision} in time")).expect("room for it");
        if matches!(update, Update::Events { .. }) && update.revision() >= revision {
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn every_nodes_watchers_hear_of_a_change_within_200_ms() {
    let trio = Trio::start().await;
    let start = trio.leader().await.watchable.revision();
    let mut watchers: Vec<Watcher> =
        trio.nodes().map(|node| node.watchable.watcher(None, Some(start)).expect("room for one")).collect();
    for number in 0..40 {
        // Through each node, at any moment between two heartbeats.
        let through = trio.nodes().nth(number % 3).expect("three nodes");
        sleep_until(Instant::now() + Duration::from_millis(7 * number as u64)).await;
        let effect = through.register(&format!("i{number}")).await.expect("a quorum");
        let by = Instant::now() + SOON;
        for watcher in &mut watchers {
            hears(watcher, effect.revision, by).await;
        }
    }
}

/// A watch that nothing concerns hears every second how far its node is.
#[tokio::test(start_paused = true)]
async fn an_idle_watch_hears_of_its_revision_every_second() {
    let trio = Trio::start().await;
    let quiet = Some(ServiceName::new("quiet").expect("valid"));
    let start = trio.leader().await.watchable.revision();
    let mut idle: Vec<(Watcher, Instant)> = trio
        .nodes()
        .map(|node| {
            (node.watchable.watcher(quiet.clone(), Some(start)).expect("room for one"), Instant::now())
        })
        .collect();
    for number in 0..20 {
        let through = trio.nodes().nth(number % 3).expect("three nodes");
        let effect = through.register(&format!("i{number}")).await.expect("a quorum");
        sleep_until(Instant::now() + SOON).await;
        for (watcher, heard) in &mut idle {
            let update = timeout_at(*heard + EVERY, watcher.next()).await.expect("a word every second");
            let update = update.expect("room for it");
            assert!(matches!(update, Update::Progress { .. }), "{update:?}");
            assert!(update.revision() >= effect.revision, "{update:?} after {effect:?}");
            *heard = Instant::now();
        }
    }
}
