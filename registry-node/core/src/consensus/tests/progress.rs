//! Hung disks and slow links, in simulated time. The simulation covers lost links and lost large packets.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    super::{Error, LinkState},
    trio::{Node, TEST_TIMEOUT, Trio, registration_at, until},
};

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

/// Watchers leave a node whose responses have an age of more than 3 s. The node is a former leader, and then a follower.
#[tokio::test(start_paused = true)]
async fn node_with_a_hung_disk_sends_its_watchers_away() {
    for leads in [true, false] {
        let trio = Trio::start().await;
        let leader = trio.leader().await;
        let follower = trio.others(leader.id).next().expect("a follower");
        let (hung, other) = if leads { (leader, follower) } else { (follower, leader) };
        hung.disk_ms.store(FOREVER_MS, Ordering::Relaxed);
        other.register_again("first").await;
        sleep(Duration::from_secs(7)).await;
        let revision = other.register_again("missed").await.revision;
        sleep(Duration::from_secs(5)).await;
        assert!(hung.watchable.revision() < revision);
        let age = hung.consensus.header(0, 0).age;
        assert!(age > Duration::from_secs(3) && hung.consensus.is_out_of_contact(), "{age:?}");
        assert!(!other.consensus.is_out_of_contact());
    }
}

/// The remaining voters could commit nothing, so the change could not be undone.
#[tokio::test(start_paused = true)]
async fn voter_with_a_hung_disk_does_not_count_for_a_removal() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let followers: Vec<&Node> = trio.others(leader.id).collect();
    followers[0].disk_ms.store(FOREVER_MS, Ordering::Relaxed);
    leader.register("first").await.expect("a quorum of two");
    sleep(Duration::from_secs(5)).await;
    for refused in [
        leader.consensus.remove(followers[1].id).await,
        leader.consensus.transfer(Some(followers[0].id)).await,
    ] {
        assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");
    }
    leader.consensus.remove(followers[0].id).await.expect("the other two work");
}

#[tokio::test(start_paused = true)]
async fn another_alarm_does_not_hide_a_bad_link() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let node = trio.others(leader.id).next().expect("a follower");
    node.consensus.quarantine("a test").await.expect("the disk works");
    let links = node.consensus.0.node.peers().links();
    for _ in 0..2 {
        links.record(leader.id, LinkState::SmallPackets, Instant::now(), Duration::ZERO);
    }
    let alarm = node.consensus.alarm().expect("an alarm");
    assert!(alarm.contains("a test") && alarm.contains("only small packets"), "{alarm}");
}
