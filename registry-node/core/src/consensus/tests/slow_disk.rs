//! Tests the slow disk warning, which includes a remedy and clears after recovery, and snapshots triggered by log size.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{Instant, sleep_until};

use super::trio::{TEST_TIMEOUT, Trio, registration_at, until};

#[tokio::test(start_paused = true)]
async fn slow_disk_warning_is_raised_and_cleared() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let slow = trio.others(leader.id).next().expect("a follower");
    for name in ["a", "b", "c"] {
        leader.register(name).await.expect("a quorum");
    }
    assert!(trio.nodes().all(|node| node.consensus.disk_slow().is_none()));

    slow.disk_ms.store(150, Ordering::Relaxed);
    for number in 0..5 {
        let effect = leader.register(&format!("slow-{number}")).await.expect("a quorum of two");
        slow.watchable
            .reached(effect.revision, Instant::now() + TEST_TIMEOUT)
            .await
            .expect("the follower catches up");
    }
    let why = slow.consensus.status().disk_slow.expect("a slow disk warning");
    for part in ["150 ms", "--election-min-ms 600 --election-max-ms 1200"] {
        assert!(why.contains(part), "{part}: {why}");
    }
    assert!(
        trio.others(slow.id).all(|node| node.consensus.disk_slow().is_none()),
        "the other disks are fast"
    );

    slow.disk_ms.store(1, Ordering::Relaxed);
    leader.register("after").await.expect("a quorum");
    sleep_until(Instant::now() + Duration::from_secs(120)).await;
    assert_eq!(slow.consensus.status().disk_slow, None, "its last slow write was two minutes ago");
}

/// The test writes far fewer entries than the count that triggers a snapshot.
#[tokio::test(start_paused = true)]
async fn large_entries_trigger_snapshot_on_every_node() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let url = "x".repeat(20_000);
    for _ in 0..60 {
        let written = leader.consensus.propose(registration_at("large", &url), Instant::now() + TEST_TIMEOUT);
        written.await.expect("a quorum");
    }
    until("all have taken a snapshot", || {
        trio.nodes().all(|node| node.consensus.status().snapshot_index > 0)
    })
    .await;
}
