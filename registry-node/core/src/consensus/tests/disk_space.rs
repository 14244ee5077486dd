//! Nearly full disks, in simulated time. A leader that is low on space transfers leadership if most voters have space.
//! It refuses writes while too few followers have space.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{
    super::Error,
    trio::{Node, Trio, until},
};

/// The `--disk-free-min-mib` threshold for new writes. A follower accepts entries down to half of it.
const FREE_MIN: u64 = 64 << 20;
pub(super) const FULL: u64 = FREE_MIN - 1;
const AMPLE: u64 = 2 * FREE_MIN;
/// Free space at which a follower refuses entries.
const TOO_FULL_TO_FOLLOW: u64 = FREE_MIN / 2 - 1;

/// Nodes exchange their free space every second, so all have reacted after this time.
const PROPAGATION: Duration = Duration::from_secs(5);

/// Waits until all nodes report a different leader.
async fn await_new_leader(trio: &Trio, leader: &Node) {
    let another = |node: &Node| node.leads().is_some_and(|id| id != leader.id);
    until("the leader changes", || trio.nodes().all(another)).await;
}

#[tokio::test(start_paused = true)]
async fn leader_with_full_disk_transfers_leadership() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.space.leave(FULL);
    await_new_leader(&trio, leader).await;
    leader.register("after").await.expect("enough disk space");
}

/// A node just above the threshold would be full after a few writes, and one node with space cannot commit alone.
#[tokio::test(start_paused = true)]
async fn leader_stays_when_most_voters_lack_space() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let term = leader.consensus.status().term;
    trio.others(leader.id).next().expect("a follower").space.leave(AMPLE - 1);
    sleep_until(Instant::now() + PROPAGATION).await;
    leader.space.leave(FULL);
    sleep_until(Instant::now() + PROPAGATION).await;
    let refused = leader.register("more").await;
    assert!(matches!(refused, Err(Error::DiskFull { .. })), "{refused:?}");
    assert_eq!((leader.leads(), leader.consensus.status().term), (Some(leader.id), term));
}

/// The limit holds even if an operator transfers leadership back to the node.
#[tokio::test(start_paused = true)]
async fn full_disk_transfers_at_most_once_a_minute() {
    let trio = Trio::start().await;
    let full = trio.leader().await;
    let began = Instant::now();
    full.space.leave(FULL);
    await_new_leader(&trio, full).await;
    let successor = trio.leader().await;
    sleep_until(Instant::now() + PROPAGATION).await;
    successor.consensus.transfer(Some(full.id)).await.expect("the target is running");
    sleep_until(began + Duration::from_secs(59)).await;
    assert_eq!(full.leads(), Some(full.id), "second transfer within a minute");
    await_new_leader(&trio, full).await;
}

/// The first write blocks, which is how the leader detects the condition. Later writes fail at once.
#[tokio::test(start_paused = true)]
async fn writes_are_refused_without_quorum_of_disk_space() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let followers: Vec<&Node> = trio.others(leader.id).collect();
    followers[0].space.leave(TOO_FULL_TO_FOLLOW);
    for name in ["a", "b"] {
        leader.register(name).await.expect("two nodes have disk space");
        sleep_until(Instant::now() + PROPAGATION).await;
    }
    followers[1].space.leave(TOO_FULL_TO_FOLLOW);
    let refused = async {
        sleep_until(Instant::now() + PROPAGATION).await;
        let since = Instant::now();
        let refused = leader.register("more").await;
        assert!(since.elapsed() < Duration::from_secs(1), "it waited for {:?}: {refused:?}", since.elapsed());
        followers[1].space.leave(AMPLE);
        refused
    };
    let (first, refused) = tokio::join!(leader.register("first"), refused);
    first.expect("the retry succeeds once two nodes have space");
    let Err(Error::DiskFull { why }) = &refused else { panic!("{refused:?}") };
    for part in followers.iter().map(|node| format!("Node {}: the disk of", node.id)) {
        assert!(why.contains(&part), "{part}: {why}");
    }
    leader.register("after").await.expect("two nodes have disk space");
}

/// In the second case, the followers lack an entry of the old leader, which precedes the first entry of the new one.
#[tokio::test(start_paused = true)]
async fn nodes_that_restart_on_full_disks_serve_reads() {
    for (has_pending_write, free) in [(false, 0), (true, 4 << 20)] {
        let mut trio = Trio::start().await;
        let leader = trio.leader().await;
        leader.register("before").await.expect("enough disk space");
        sleep_until(Instant::now() + PROPAGATION).await;
        if has_pending_write {
            trio.others(leader.id).for_each(|node| node.space.leave(free));
            leader.register("pending").await.expect_err("the followers have no space");
            assert_eq!(leader.consensus.status().not_ready, None, "full disks do not stop reads");
        }
        trio.restart_all(free).await;
        until("all nodes are ready", || trio.nodes().all(|node| node.consensus.status().not_ready.is_none()))
            .await;
        for node in trio.nodes() {
            node.consensus.wait_for_read_index(Instant::now() + PROPAGATION).await.expect("a leader");
            assert!(node.watchable.read(|catalog| catalog.len()) >= 1);
            let refused = node.register("after").await;
            assert!(matches!(refused, Err(Error::DiskFull { .. })), "{refused:?}");
        }
    }
}
