//! Hung disks and slow links, in simulated time. The simulation covers lost links and lost large packets.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{Instant, sleep};

use super::trio::{Node, TEST_TIMEOUT, Trio, registration_at, until};

const FOREVER_MS: u64 = 3_600_000;

fn is_not_ready(node: &Node, symptom: &str) -> bool {
    node.consensus.status().not_ready.is_some_and(|why| why.contains(symptom))
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_hung_disk_hands_over_and_forwards_writes() {
    let trio = Trio::start().await;
    let hung = trio.leader().await;
    hung.disk_ms.store(FOREVER_MS, Ordering::Relaxed);
    let began = Instant::now();
    hung.register("first").await.expect("the followers are a quorum");
    until("all follow another node", || {
        trio.nodes().all(|node| node.leads().is_some_and(|id| id != hung.id))
    })
    .await;
    for node in trio.nodes() {
        node.register(&format!("through-{}", node.id)).await.expect("a healthy leader");
    }
    assert!(began.elapsed() < Duration::from_secs(10), "{:?}", began.elapsed());
    let status = hung.consensus.status();
    assert!(is_not_ready(hung, &format!("the disk of node {} hangs", hung.id)), "{status:?}");
    assert!(status.disk_slow.is_some() && status.fsync_age >= Duration::from_secs(3), "{status:?}");
    assert!(trio.others(hung.id).all(|node| node.consensus.status().not_ready.is_none()));
}

#[tokio::test(start_paused = true)]
async fn leader_that_commits_nothing_is_not_ready_and_stays_if_no_node_is_better() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let term = leader.consensus.status().term;
    trio.others(leader.id).for_each(|node| node.disk_ms.store(FOREVER_MS, Ordering::Relaxed));
    leader.register("stuck").await.expect_err("no follower can store it");
    assert!(is_not_ready(leader, "has committed nothing"), "{:?}", leader.consensus.status());
    assert!(trio.others(leader.id).all(|node| is_not_ready(node, "hangs")));
    assert_eq!(leader.consensus.confirmed_term(), Some(term));
}

#[tokio::test(start_paused = true)]
async fn slow_disks_on_all_nodes_cause_no_election() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let term = leader.consensus.status().term;
    trio.nodes().for_each(|node| node.disk_ms.store(6_000, Ordering::Relaxed));
    for number in 0..10 {
        leader.register(&format!("slow-{number}")).await.expect("a slow quorum");
    }
    assert_eq!(leader.consensus.confirmed_term(), Some(term));
}

#[tokio::test(start_paused = true)]
async fn follower_that_gets_no_entries_is_not_ready() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let follower = trio.others(leader.id).next().expect("a follower");
    follower.space.leave(0);
    leader.register("missed").await.expect("a quorum of two");
    until("the follower reports it", || is_not_ready(follower, "has applied nothing")).await;
    follower.space.leave(1 << 40);
    until("the follower is ready", || follower.consensus.status().not_ready.is_none()).await;
}

/// Sixteen of these entries take six seconds, which is longer than the timeout of any append.
#[tokio::test(start_paused = true)]
async fn follower_on_a_slow_link_catches_up_without_repetitions() {
    const ENTRIES: u64 = 100;
    const ENTRY_BYTES: u64 = 20_000;
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let (term, slow) = (leader.consensus.status().term, trio.others(leader.id).next().expect("a follower"));
    let url = "x".repeat(ENTRY_BYTES as usize);
    trio.cut(slow.id, true);
    for _ in 0..ENTRIES {
        let written = leader.consensus.propose(registration_at("large", &url), Instant::now() + TEST_TIMEOUT);
        written.await.expect("a quorum of two");
    }
    let revision = leader.register("last").await.expect("a quorum of two").revision;
    sleep(Duration::from_secs(5)).await;
    trio.throttle(slow.id, 50_000);
    trio.cut(slow.id, false);
    slow.watchable
        .reached(revision, Instant::now() + 2 * TEST_TIMEOUT)
        .await
        .expect("the follower catches up");
    let (sent, behind) = (trio.throttled_bytes(), ENTRIES * ENTRY_BYTES);
    assert!((behind..behind * 3 / 2).contains(&sent), "{sent} bytes were sent for {behind}");
    assert_eq!(leader.consensus.confirmed_term(), Some(term));
}
