//! Early elections and the leader lease, in simulated time. A node that is cut off refuses connections.

use std::{slice, sync::Arc, time::Duration};

use openraft::raft::VoteRequest;
use proto::raft::v1::{self as pb, raft_client::RaftClient};
use registry_catalog::InstanceId;
use tokio::time::{Instant, sleep};

use super::{
    super::{
        Error,
        peer::message::{to_log_id, to_vote},
        types::{LogId, Vote},
    },
    id,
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
    let mut trio = Trio::start().await;
    let leader = settled_leader(&trio).await;
    let (vote, last) = next_vote(&trio, leader);
    let voter = trio.others(leader.id).last().expect("a follower").id;
    trio.hang(voter);
    let killed = Instant::now();
    trio.restart(voter, trio.node(voter).disk.killed()).await;
    let elections = trio.node(voter).consensus.0.leadership.elections();
    while !elections.vote(VoteRequest::new(vote, Some(last))).await.expect("Raft is running").vote_granted {
        assert!(killed.elapsed() < TEST_TIMEOUT, "the vote was never granted");
        sleep(Duration::from_millis(10)).await;
    }
    assert!(killed.elapsed() >= ELECTION_MIN);
}

/// Returns the vote with which the first follower of `leader` would campaign, and the end of the log.
fn next_vote(trio: &Trio, leader: &Node) -> (Vote, LogId) {
    let (status, candidate) = (leader.consensus.status(), trio.others(leader.id).next().expect("a follower"));
    (Vote::new(status.term + 1, candidate.id), id(status.term, leader.id, status.last_log_index))
}

/// The request does not say which leader has handed over, so the voter infers it.
#[tokio::test(start_paused = true)]
async fn transfer_overrides_only_the_lease_of_the_leader_that_began_it() {
    let trio = Trio::start().await;
    let leader = settled_leader(&trio).await;
    let (vote, last) = next_vote(&trio, leader);
    let voter = trio.others(leader.id).last().expect("a follower");
    let is_granted = async |vote: Vote, last: LogId, leadership_transfer| {
        let request = pb::VoteRequest {
            header: voter.header(vote.leader_id.node_id),
            vote: Some(to_vote(&vote)),
            last_log: Some(to_log_id(&last)),
            leadership_transfer,
        };
        let response = RaftClient::new(voter.server.service()).vote(request).await;
        response.expect("a valid request").into_inner().granted
    };
    assert!(!is_granted(vote, last, false).await, "an ordinary election overrode the lease");
    let of_other_leader = id(last.leader_id.term, 9, last.index);
    assert!(!is_granted(vote, of_other_leader, true).await, "another leader's transfer overrode the lease");
    assert!(is_granted(vote, last, true).await);
}

#[tokio::test(start_paused = true)]
async fn writes_resume_after_a_transfer_to_a_silent_node() {
    let trio = Trio::start().await;
    let leader = settled_leader(&trio).await;
    let target = trio.others(leader.id).next().expect("a follower");
    trio.hang(target.id);
    leader.register("unknown to the target").await.expect("a quorum of two");
    let _ = leader.consensus.transfer(Some(target.id)).await; // the third node may win instead
    leader.register_again("after").await;
}
