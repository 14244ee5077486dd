//! Several appends in flight to one follower, in simulated time.

use std::{sync::atomic::Ordering, time::Duration};

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::trio::{Node, Trio};

const ROUND_TRIP: Duration = Duration::from_millis(40);

async fn timed_write(leader: &Node, number: u32) -> Duration {
    let began = Instant::now();
    leader.register(&format!("i{number}")).await.expect("a quorum");
    began.elapsed()
}

/// Returns the longest time that one of four writes takes, which start 2 ms apart.
async fn slowest_of_four(leader: &Node) -> Duration {
    let writes = (0..4).map(async |number| {
        sleep(Duration::from_millis(2) * number).await;
        timed_write(leader, number).await
    });
    join_all(writes).await.into_iter().max().expect("four writes")
}

#[tokio::test(start_paused = true)]
async fn a_write_takes_one_round_trip_whatever_is_in_flight() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    timed_write(leader, 100).await;
    trio.delay(ROUND_TRIP / 2);
    // Each of these follows an update of the commit index.
    for number in 101..105 {
        let took = timed_write(leader, number).await;
        assert!(took >= ROUND_TRIP && took < ROUND_TRIP * 5 / 4, "{took:?}");
    }
    let took = slowest_of_four(leader).await;
    assert!(took < ROUND_TRIP * 5 / 4, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn appends_that_arrive_during_an_fsync_share_the_next() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    timed_write(leader, 100).await;
    trio.others(leader.id).for_each(|follower| follower.disk_ms.store(30, Ordering::Relaxed));
    let (one, slowest) = (timed_write(leader, 101).await, slowest_of_four(leader).await);
    assert!(slowest > one && slowest < one * 5 / 2, "{one:?} alone, and {slowest:?} among four");
}
