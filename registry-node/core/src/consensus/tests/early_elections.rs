//! Early elections and the leader lease, in simulated time. A node that is cut off refuses connections.

use std::{slice, sync::Arc, time::Duration};

use openraft::raft::VoteRequest;
use registry_catalog::{FEATURE_LEVEL, InstanceId};
use registry_storage::memory::Memory;
use tokio::time::{Instant, sleep};

use super::{
    super::{Error, types::Vote},
    trio::{Node, TEST_TIMEOUT, Trio, until},
};
use crate::{lease::LeaseKeeper, metrics::Metrics};

const ELECTION_MIN: Duration = Duration::from_millis(300);
const ELECTION_MAX: Duration = Duration::from_millis(600);

/// Returns the leader after a write that both followers have applied.
async fn settled_leader(trio: &Trio) -> &Node {
    let leader = trio.leader().await;
    let revision = leader.register("before").await.expect("a quorum").revision;
    until("all nodes have the write", || trio.nodes().all(|node| node.watchable.revision() >= revision))
        .await;
    leader
}

/// Returns how long it takes until a follower of `old` sees another leader and completes a write.
async fn failover(trio: &Trio, old: &Node) -> Duration {
    let (began, follower) = (Instant::now(), trio.others(old.id).next().expect("a follower"));
    until("another node leads", || follower.leads().is_some_and(|id| id != old.id)).await;
    follower.register("after").await.expect("a quorum");
    began.elapsed()
}

/// Sends a heartbeat for an unknown instance to the lease keeper of `node`.
async fn heartbeat(node: &Node) -> Result<Vec<bool>, Error> {
    let (keeper, _) =
        LeaseKeeper::new(node.consensus.clone(), node.watchable.clone(), Arc::new(Metrics::new()));
    let beat = (InstanceId::new("unknown").expect("valid"), None);
    match keeper.renew_now(slice::from_ref(&beat)) {
        Some(renewed) => Ok(renewed),
        None => keeper.renew_here(&[beat], Instant::now() + TEST_TIMEOUT).await,
    }
}

#[tokio::test(start_paused = true)]
async fn leader_that_refuses_connections_is_replaced_after_its_lease() {
    let trio = Trio::start().await;
    let leader = settled_leader(&trio).await;
    let term = leader.consensus.status().term;
    trio.cut(leader.id, true);
    let took = failover(&trio, leader).await;
    assert!((ELECTION_MIN..ELECTION_MIN * 4 / 3).contains(&took), "{took:?}");
    assert!(trio.others(leader.id).all(|node| node.consensus.status().term == term + 1));
    let response = heartbeat(leader).await;
    assert!(matches!(response, Err(Error::NoLeader)), "the deposed leader responded: {response:?}");
}

#[tokio::test(start_paused = true)]
async fn silent_leader_gets_the_full_timeout() {
    let trio = Trio::start().await;
    let leader = settled_leader(&trio).await;
    trio.hang(leader.id);
    assert!(failover(&trio, leader).await > ELECTION_MAX);
}

/// An older version acknowledges heartbeats for the maximum election timeout.
#[tokio::test(start_paused = true)]
async fn leader_that_announces_no_lease_gets_the_full_timeout() {
    let trio = Trio::start().await;
    trio.strip_metadata("leader-lease-ms");
    // The next leader opens new append streams.
    trio.leader().await.consensus.transfer(None).await.expect("the followers are up to date");
    let leader = settled_leader(&trio).await;
    trio.cut(leader.id, true);
    assert!(failover(&trio, leader).await > ELECTION_MAX);
}

#[tokio::test(start_paused = true)]
async fn quarantined_follower_takes_no_part_in_an_early_election() {
    for position in 0..2 {
        let trio = Trio::start().await;
        let leader = settled_leader(&trio).await;
        let term = leader.consensus.status().term;
        let follower = trio.others(leader.id).nth(position).expect("a follower");
        follower.consensus.quarantine("a test").await.expect("the disk works");
        trio.cut(leader.id, true);
        sleep(4 * ELECTION_MAX).await;
        assert!(trio.nodes().all(|node| node.consensus.status().term == term));
    }
}

/// The followers may vote as soon as the transfer has begun, and the leader may never learn of it.
#[tokio::test(start_paused = true)]
async fn leader_acknowledges_no_heartbeat_during_a_transfer() {
    let trio = Trio::start().await;
    let leader = settled_leader(&trio).await;
    heartbeat(leader).await.expect("the leader holds its lease");
    trio.delay(Duration::from_millis(20));
    let consensus = leader.consensus.clone();
    tokio::spawn(async move { consensus.transfer(None).await });
    sleep(Duration::from_millis(1)).await;
    assert_eq!(leader.leads(), Some(leader.id));
    assert!(matches!(heartbeat(leader).await, Err(Error::NoLeader)));
}

/// With a round trip of 240 ms, the lease lapses between acknowledgements. Heartbeats then wait instead of failing.
#[tokio::test(start_paused = true)]
async fn heartbeats_wait_for_a_slow_quorum() {
    let trio = Trio::start().await;
    let leader = settled_leader(&trio).await;
    trio.delay(Duration::from_millis(120));
    let writes = async {
        loop {
            leader.register("again").await.expect("a quorum");
        }
    };
    let heartbeats = async {
        let mut lapsed = 0;
        for _ in 0..50 {
            sleep(Duration::from_millis(30)).await;
            lapsed += u32::from(leader.consensus.leased_term().is_none());
            heartbeat(leader).await.expect("the leader has a quorum");
        }
        assert!(lapsed > 0, "the lease never lapsed");
    };
    tokio::select! {
        () = writes => {}
        () = heartbeats => {}
    }
}

/// The node may have acknowledged a leader just before it was killed.
#[tokio::test(start_paused = true)]
async fn restarted_node_delays_its_vote() {
    let before = Node::alone(FEATURE_LEVEL, Memory::default()).await;
    before.register("before").await.expect("it leads");
    let killed = Instant::now();
    let after = Node::alone(FEATURE_LEVEL, before.disk.killed()).await;
    let elections = after.consensus.0.leadership.elections();
    elections.vote(VoteRequest::new(Vote::new(100, 2), None)).await.expect("Raft is running");
    assert!(killed.elapsed() >= ELECTION_MIN);
}
