//! Leases in simulated time: while the lead changes hands again and again, and at nodes that take no part.

use std::{collections::BTreeMap, slice, sync::Arc, time::Duration};

use registry_catalog::Outcome;
use tokio::time::{Instant, sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::trio::{Node, PATIENCE, Trio};
use crate::{consensus::Error, lease::LeaseKeeper, metrics::Metrics};

/// Leaders after each other, each for half a lease.
const LEADERS: u64 = 12;

/// Looks after the leases of a node while that leads, as in a server.
fn keeper(node: &Node) -> LeaseKeeper {
    let (keeper, queue) =
        LeaseKeeper::new(node.consensus.clone(), node.watchable.clone(), Arc::new(Metrics::new()));
    tokio::spawn(keeper.clone().run(queue, CancellationToken::new(), TaskTracker::new()));
    keeper
}

/// Whoever beats is kept by all of them. Whoever fell silent is gone once one of them has led for a lease, a third of it
/// and an election; not before, because each can only count from its own beginning.
#[tokio::test(start_paused = true)]
async fn changes_of_the_leader_without_end_expire_nobody_who_beats() {
    let trio = Trio::start().await;
    let keepers: BTreeMap<u64, LeaseKeeper> = trio.nodes().map(|node| (node.id, keeper(node))).collect();
    let first = trio.leader().await;
    let term = first.consensus.status().term;
    first.register("silent").await.expect("a quorum");
    let Outcome::Registered(record) = first.register("beats").await.expect("a quorum").outcome else {
        panic!("not registered")
    };
    let ttl = Duration::from_millis(record.spec.ttl_ms.into());
    let lease = (record.spec.id.clone(), Some(record.reg_rev));
    let beat = async || {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = trio.leader().await;
            match keepers[&leader.id].renew_here(slice::from_ref(&lease), deadline).await {
                Ok(renewed) => return assert_eq!(renewed, [true], "its lease is lost"),
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            // It cannot prove yet that it leads.
            leader.consensus.await_change(deadline).await;
        }
    };
    for _ in 0..LEADERS {
        beat().await;
        sleep(ttl / 2).await;
        trio.leader().await.consensus.hand_over().await;
    }
    let last = trio.leader().await;
    assert!(last.consensus.status().term >= term + LEADERS, "the lead has not changed each time");

    let gone = ttl + ttl / 3 + last.consensus.election_max() + Duration::from_secs(1);
    for _ in 0..4 {
        beat().await;
        sleep(gone / 4).await;
    }
    for node in trio.nodes() {
        let there: Vec<String> = node
            .watchable
            .read(|catalog| catalog.records().map(|record| record.spec.id.to_string()).collect());
        assert_eq!(there, ["beats"], "on node {}", node.id);
    }
}

/// The lease may be over before the deadline, until which it would wait for an answer.
#[tokio::test(start_paused = true)]
async fn a_heartbeat_that_a_leader_that_hangs_has_not_answered_goes_to_the_next_one() {
    let trio = Trio::start().await;
    let leader = trio.leader().await.id;
    let keeper = keeper(trio.others(leader).next().expect("two of them"));
    trio.hang(leader);
    let renewed = keeper.renew(&[], Instant::now() + PATIENCE).await;
    assert!(renewed.is_ok(), "{renewed:?}");
}

/// A lease may last no longer than 3 s: whoever hears so late has lost it before another node is asked.
#[tokio::test(start_paused = true)]
async fn heartbeats_are_sent_away_at_once_by_a_node_that_takes_no_part() {
    const AT_ONCE: Duration = Duration::from_millis(50);
    const WRONG: &str = "its catalog is wrong";
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let others: Vec<&Node> = trio.others(leader.id).collect();
    let [damaged, removed] = others[..] else { panic!("there are three") };
    let keepers = [damaged, removed].map(keeper);
    damaged.consensus.quarantine(WRONG).await.expect("its disk works");
    leader.consensus.remove(removed.id).await.expect("a quorum");
    for (keeper, reason) in keepers.iter().zip([WRONG, "was removed"]) {
        let began = Instant::now();
        let refused = keeper.renew(&[], began + PATIENCE).await;
        assert!(matches!(&refused, Err(Error::NotReady { why }) if why.contains(reason)), "{refused:?}");
        let took = began.elapsed();
        assert!(took <= AT_ONCE, "{reason}: it took {took:?}");
    }
}
