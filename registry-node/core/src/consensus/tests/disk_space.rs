//! Disks that are nearly full, in simulated time. A leader's: it makes way for one that has room, if most have. Those of its
//! followers: it refuses writes while too few have room.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::{
    super::Error,
    trio::{Node, Trio, until},
};

/// Less is too little for new writes: `--disk-free-min-mib`. A follower takes what was agreed on down to half of it.
const FREE_MIN: u64 = 64 << 20;
const FULL: u64 = FREE_MIN - 1;
const AMPLE: u64 = 2 * FREE_MIN;
/// A follower takes nothing more.
const TOO_FULL_TO_FOLLOW: u64 = FREE_MIN / 2 - 1;

/// Nodes tell each other every second: by then all know, and have acted on it.
const HEARD: Duration = Duration::from_secs(5);

/// Waits until all follow another node.
async fn makes_way(trio: &Trio, leader: &Node) {
    let another = |node: &Node| node.leads().is_some_and(|id| id != leader.id);
    until("the lead has moved", || trio.nodes().all(another)).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_room_makes_way_for_one_that_has_room() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.space.leave(FULL);
    makes_way(&trio, leader).await;
    leader.register("after").await.expect("there is room");
}

/// With a little more than it needs a node would be full after a few writes, and one with room cannot commit anything alone.
#[tokio::test(start_paused = true)]
async fn where_most_voters_have_no_room_the_lead_stays() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let term = leader.consensus.status().term;
    trio.others(leader.id).next().expect("two others").space.leave(AMPLE - 1);
    sleep_until(Instant::now() + HEARD).await;
    leader.space.leave(FULL);
    sleep_until(Instant::now() + HEARD).await;
    let refused = leader.register("more").await;
    assert!(matches!(refused, Err(Error::DiskFull { .. })), "{refused:?}");
    assert_eq!((leader.leads(), leader.consensus.status().term), (Some(leader.id), term));
}

/// However often it is given the lead: here by an operator.
#[tokio::test(start_paused = true)]
async fn a_node_makes_way_once_a_minute_at_most() {
    let trio = Trio::start().await;
    let full = trio.leader().await;
    let began = Instant::now();
    full.space.leave(FULL);
    makes_way(&trio, full).await;
    let successor = trio.leader().await;
    sleep_until(Instant::now() + HEARD).await;
    successor.consensus.transfer(Some(full.id)).await.expect("it is up");
    sleep_until(began + Duration::from_secs(59)).await;
    assert_eq!(full.leads(), Some(full.id), "it has made way a moment ago");
    makes_way(&trio, full).await;
}

/// They would hang, as the first does, by which the leader finds out.
#[tokio::test(start_paused = true)]
async fn while_too_few_voters_have_room_writes_are_refused() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let followers: Vec<&Node> = trio.others(leader.id).collect();
    followers[0].space.leave(TOO_FULL_TO_FOLLOW);
    for name in ["a", "b"] {
        leader.register(name).await.expect("two have room");
        sleep_until(Instant::now() + HEARD).await;
    }
    followers[1].space.leave(TOO_FULL_TO_FOLLOW);
    let refused = async {
        sleep_until(Instant::now() + HEARD).await;
        let since = Instant::now();
        let refused = leader.register("more").await;
        assert!(since.elapsed() < Duration::from_secs(1), "it waited for {:?}: {refused:?}", since.elapsed());
        followers[1].space.leave(AMPLE);
        refused
    };
    let (first, refused) = tokio::join!(leader.register("first"), refused);
    first.expect("it is sent again, and now two have room");
    let Err(Error::DiskFull { why }) = &refused else { panic!("{refused:?}") };
    for part in followers.iter().map(|node| format!("Node {}: the disk of", node.id)) {
        assert!(why.contains(&part), "{part}: {why}");
    }
    leader.register("after").await.expect("two have room");
}
