//! Heartbeats while disks are slow, in simulated time.

use std::{sync::atomic::Ordering, time::Duration};

use openraft::{
    async_runtime::watch::WatchReceiver,
    raft::{AppendEntriesRequest, AppendError},
};
use tokio::time::{Instant, sleep, timeout};

use super::{
    super::types::{LogId, Vote},
    trio::{Node, Trio, until},
};

const FSYNC_MS: u64 = 2_000;

fn vote_of(node: &Node) -> Vote {
    node.consensus.0.node.raft().metrics().borrow_watched().vote
}

/// Checks every 50 ms that `leader` is confirmed in `term` and serves linearizable reads.
async fn keeps_leading(leader: &Node, term: u64) {
    loop {
        assert_eq!(leader.consensus.confirmed_term(), Some(term), "the leader lost its quorum");
        let read = leader.consensus.wait_for_read_index(Instant::now() + Duration::from_millis(200)).await;
        read.expect("a read does not wait for the disks");
        sleep(Duration::from_millis(50)).await;
    }
}

async fn confirmed_term(leader: &Node) -> u64 {
    leader.register("first").await.expect("a quorum");
    until("the leader is confirmed", || leader.consensus.confirmed_term().is_some()).await;
    leader.consensus.confirmed_term().expect("the leader is confirmed")
}

#[tokio::test(start_paused = true)]
async fn slow_fsync_on_both_followers_costs_no_election() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let term = confirmed_term(leader).await;
    trio.others(leader.id).for_each(|node| node.disk_ms.store(FSYNC_MS, Ordering::Relaxed));
    let writes = async {
        for number in 0..10 {
            let began = Instant::now();
            leader.register(&format!("slow-{number}")).await.expect("a quorum");
            assert!(began.elapsed() >= Duration::from_millis(FSYNC_MS), "acknowledged before it was durable");
        }
    };
    tokio::select! {
        () = writes => {}
        () = keeps_leading(leader, term) => {}
    }
    assert!(trio.nodes().all(|node| node.consensus.status().term == term));
}

#[tokio::test(start_paused = true)]
async fn purging_on_slow_disks_costs_no_election() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let term = confirmed_term(leader).await;
    // The log keeps 1,000 entries behind a snapshot and purges at least 256 at a time.
    for _ in 0..1_300 {
        leader.register("again").await.expect("a quorum");
    }
    trio.nodes().for_each(|node| node.disk_ms.store(FSYNC_MS, Ordering::Relaxed));
    let purges = async {
        for node in trio.nodes() {
            node.consensus.snapshot().await.expect("enough disk space");
        }
        until("all logs are purged", || trio.nodes().all(|node| node.consensus.status().purged_index > 0))
            .await;
    };
    tokio::select! {
        () = purges => {}
        () = keeps_leading(leader, term) => {}
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeat_response_promises_only_what_holds() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let follower = trio.others(leader.id).next().expect("a follower");
    confirmed_term(leader).await;
    sleep(Duration::from_millis(100)).await;
    let vote = vote_of(leader);
    let last =
        |node: &Node| LogId { leader_id: vote.leader_id, index: node.consensus.status().last_log_index };
    let durable = last(follower);
    follower.disk_ms.store(60_000, Ordering::Relaxed);
    leader.register("pending").await.expect("a quorum of two");
    until("the follower has accepted the entry", || last(follower) > durable).await;
    let heartbeat = async |vote, prev| {
        let request =
            AppendEntriesRequest { vote, prev_log_id: Some(prev), entries: Vec::new(), leader_commit: None };
        let response =
            timeout(Duration::from_millis(50), follower.consensus.0.node.raft().append_entries(request))
                .await;
        matches!(response, Ok(Ok(Ok(_))))
    };
    assert!(heartbeat(vote, durable).await);
    assert!(!heartbeat(vote, last(follower)).await, "the entry is not durable yet");
}

/// The follower's durable state still names the old leader, because the disk has not written the new vote.
#[tokio::test(start_paused = true)]
async fn deposed_leader_is_not_acknowledged_during_a_slow_fsync() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let mut others = trio.others(leader.id);
    let (follower, successor) = (others.next().expect("a follower"), others.next().expect("a follower"));
    let term = confirmed_term(leader).await;
    sleep(Duration::from_millis(100)).await;
    follower.disk_ms.store(FSYNC_MS, Ordering::Relaxed);
    let heartbeat = async |vote| {
        let request =
            AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let began = Instant::now();
        let response = follower.consensus.0.node.raft().append_entries(request).await;
        (response.expect("Raft is running"), began.elapsed())
    };
    let (old, new) = (vote_of(leader), Vote::new_committed(term + 1, successor.id));
    let ((_, waited), (to_old, _)) = tokio::join!(biased; heartbeat(new), heartbeat(old));
    assert!(waited >= Duration::from_millis(FSYNC_MS), "the new vote was acknowledged before it was durable");
    assert!(matches!(to_old, Err(AppendError::HigherVote(_))), "{to_old:?}");
}
