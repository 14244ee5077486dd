//! Nodes that restart from an old copy of their disk.

use std::time::Duration;

use openraft::{RaftNetworkFactory, RaftNetworkV2, network::RPCOption, raft::AppendEntriesRequest};
use registry_catalog::Catalog;
use registry_storage::memory::Memory;
use tokio::time::{Instant, sleep};

use super::{
    super::types::{Address, Vote},
    id,
    trio::{TEST_TIMEOUT, Trio, until},
};

/// Long enough for many elections.
const A_WHILE: Duration = Duration::from_secs(10);

/// Returns a cluster, its leader and its two followers.
async fn start() -> (Trio, [u64; 3]) {
    let trio = Trio::start().await;
    let leader = trio.leader().await.id;
    write(&trio, leader, "before", 1).await;
    let followers: Vec<u64> = trio.others(leader).map(|node| node.id).collect();
    (trio, [leader, followers[0], followers[1]])
}

/// Registers `count` instances, and lets every reachable node store them.
async fn write(trio: &Trio, leader: u64, prefix: &str, count: usize) {
    for number in 0..count {
        trio.node(leader).register_again(&format!("{prefix}-{number}")).await;
    }
    sleep(Duration::from_millis(200)).await;
}

fn copy(trio: &Trio, id: u64) -> Memory {
    trio.node(id).disk.killed()
}

fn is_quarantined(trio: &Trio, id: u64) -> bool {
    trio.node(id).consensus.quarantined().is_some_and(|why| why.contains("rolled back"))
}

/// Waits until node `id` is in service, and checks that it has `count` instances.
async fn expect_repair(trio: &Trio, id: u64, count: usize) {
    let node = trio.node(id);
    until("the node is in service", || node.consensus.caught_up().is_ok()).await;
    node.consensus.wait_for_read_index(Instant::now() + TEST_TIMEOUT).await.expect("a quorum");
    assert_eq!(node.watchable.read(Catalog::len), count);
}

#[tokio::test(start_paused = true)]
async fn follower_is_repaired_and_votes_again() {
    let (mut trio, [leader, follower, other]) = start().await;
    let old = copy(&trio, follower);
    write(&trio, leader, "lost", 50).await;
    trio.cut(follower, true);
    // The leader's first request then carries entries.
    write(&trio, leader, "missed", 5).await;
    trio.restart(follower, old).await;
    trio.cut(follower, false);
    until("the rollback is noticed", || is_quarantined(&trio, follower)).await;
    expect_repair(&trio, follower, 56).await;

    // The quarantine has also ended on disk.
    trio.restart(follower, copy(&trio, follower)).await;
    trio.cut(leader, true);
    trio.leader_among(&[follower, other]).await.register_again("after").await;
}

#[tokio::test(start_paused = true)]
async fn both_followers_are_repaired_at_once() {
    let (mut trio, [leader, one, two]) = start().await;
    let old = [one, two].map(|id| (id, copy(&trio, id)));
    write(&trio, leader, "lost", 20).await;
    for (id, disk) in old {
        trio.restart(id, disk).await;
    }
    expect_repair(&trio, one, 21).await;
    expect_repair(&trio, two, 21).await;
}

/// The two followers are a majority, and neither has the last writes.
#[tokio::test(start_paused = true)]
async fn follower_does_not_vote_before_its_repair_even_after_a_restart() {
    let (mut trio, [leader, follower, lagging]) = start().await;
    let old = copy(&trio, follower);
    trio.cut(lagging, true);
    write(&trio, leader, "lost", 20).await;
    trio.restart(follower, old).await;
    until("the rollback is noticed", || is_quarantined(&trio, follower)).await;
    sleep(Duration::from_millis(200)).await;
    trio.cut(leader, true);
    trio.restart(follower, copy(&trio, follower)).await;
    trio.cut(lagging, false);
    sleep(A_WHILE).await;
    assert!(is_quarantined(&trio, follower));
    for id in [follower, lagging] {
        assert_ne!(trio.node(id).leads(), Some(id), "a node without the last writes was elected");
    }
    trio.cut(leader, false);
    expect_repair(&trio, follower, 21).await;
    expect_repair(&trio, lagging, 21).await;
}

/// The node has forgotten that it helped to elect a new leader. With it, the old leader would have a quorum again.
#[tokio::test(start_paused = true)]
async fn deposed_leader_does_not_repair_the_node() {
    let (mut trio, [deposed, one, two]) = start().await;
    let old = [one, two].map(|id| copy(&trio, id));
    write(&trio, deposed, "lost", 5).await;
    trio.cut(deposed, true);
    let successor = trio.leader_among(&[one, two]).await.id;
    write(&trio, successor, "newer", 5).await;
    let (follower, old) =
        [one, two].into_iter().zip(old).find(|(id, _)| *id != successor).expect("two nodes");
    trio.cut(successor, true);
    trio.restart(follower, old).await;
    trio.cut(deposed, false);
    until("the rollback is noticed", || is_quarantined(&trio, follower)).await;
    // The node remembers across a restart that this is not a damaged database, whose vote would be intact.
    sleep(Duration::from_millis(200)).await;
    trio.restart(follower, copy(&trio, follower)).await;
    sleep(A_WHILE).await;
    let node = trio.node(deposed);
    assert!(node.consensus.wait_for_read_index(Instant::now() + A_WHILE).await.is_err(), "a stale read");
    assert!(node.register("conflicting").await.is_err(), "two leaders have committed");
    trio.cut(successor, false);
    for id in [follower, deposed] {
        expect_repair(&trio, id, 11).await;
    }
}

/// No leader knows what the former leader had stored, so it looks like any lagging node.
#[tokio::test(start_paused = true)]
async fn former_leader_catches_up_with_its_successor() {
    let (mut trio, [former, one, two]) = start().await;
    let old = copy(&trio, former);
    write(&trio, former, "lost", 20).await;
    trio.cut(former, true);
    trio.leader_among(&[one, two]).await;
    trio.restart(former, old).await;
    trio.cut(former, false);
    expect_repair(&trio, former, 21).await;
}

/// A leader that knows nothing of the rollback sends one heartbeat and fails. Neither follower has the last writes.
#[tokio::test(start_paused = true)]
async fn node_supports_no_log_that_lacks_a_known_commit() {
    let (mut trio, [leader, follower, lagging]) = start().await;
    let old = copy(&trio, follower);
    trio.cut(lagging, true);
    write(&trio, leader, "lost", 20).await;
    trio.cut(leader, true);
    trio.restart(follower, old).await;
    let status = trio.node(leader).consensus.status();
    let heartbeat = AppendEntriesRequest {
        vote: Vote::new_committed(status.term, leader),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: Some(id(status.term, leader, status.applied_index)),
    };
    let mut link = trio.network(leader, follower).new_client(follower, &Address::default()).await;
    let response = link.append_entries(heartbeat, RPCOption::new(TEST_TIMEOUT)).await;
    response.expect("a valid heartbeat").expect("the follower accepts it");
    trio.cut(lagging, false);
    sleep(A_WHILE).await;
    for id in [follower, lagging] {
        assert_ne!(trio.node(id).leads(), Some(id), "a node without the last writes was elected");
    }
    trio.cut(leader, false);
    expect_repair(&trio, follower, 21).await;
}
