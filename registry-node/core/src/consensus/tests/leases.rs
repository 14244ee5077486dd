//! Leases during repeated leader changes and on nodes that are out of service, in simulated time.

use std::{collections::BTreeMap, slice, sync::Arc, time::Duration};

use registry_catalog::Outcome;
use tokio::time::{Instant, sleep};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::trio::{Node, TEST_TIMEOUT, Trio};
use crate::{consensus::Error, lease::LeaseKeeper, metrics::Metrics};

/// Number of consecutive leaders. Each leads for half a lease.
const LEADERS: u64 = 12;

/// Starts the lease keeper of a node, as the server does.
fn keeper(node: &Node) -> LeaseKeeper {
    let (keeper, queue) =
        LeaseKeeper::new(node.consensus.clone(), node.watchable.clone(), Arc::new(Metrics::new()));
    tokio::spawn(keeper.clone().run(queue, CancellationToken::new(), TaskTracker::new()));
    keeper
}

/// An instance that sends heartbeats survives all leader changes. A silent one expires once a single leader has lasted
/// 4/3 of a lease plus an election timeout. It cannot expire earlier, because each leader counts from the start of its
/// own term.
#[tokio::test(start_paused = true)]
async fn leader_changes_do_not_expire_renewed_leases() {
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
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            let leader = trio.leader().await;
            match keepers[&leader.id].renew_here(slice::from_ref(&lease), deadline).await {
                Ok(renewed) => return assert_eq!(renewed, [true], "the lease was lost"),
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            // A quorum has not confirmed the leader yet.
            leader.consensus.await_change(deadline).await;
        }
    };
    for _ in 0..LEADERS {
        beat().await;
        sleep(ttl / 2).await;
        trio.leader().await.consensus.try_transfer_leadership().await;
    }
    let last = trio.leader().await;
    assert!(last.consensus.status().term >= term + LEADERS, "some leadership transfers failed");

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

/// Waiting for the hung leader until the deadline could outlast the lease.
#[tokio::test(start_paused = true)]
async fn heartbeat_to_hung_leader_goes_to_next_leader() {
    let trio = Trio::start().await;
    let leader = trio.leader().await.id;
    let keeper = keeper(trio.others(leader).next().expect("a follower"));
    trio.hang(leader);
    let renewed = keeper.renew(&[], Instant::now() + TEST_TIMEOUT).await;
    assert!(renewed.is_ok(), "{renewed:?}");
}

/// A lease can be as short as 3 s. After a slow rejection it would expire before the client tries another node.
#[tokio::test(start_paused = true)]
async fn out_of_service_node_rejects_heartbeats_at_once() {
    const AT_ONCE: Duration = Duration::from_millis(50);
    const WRONG: &str = "its catalog is wrong";
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let others: Vec<&Node> = trio.others(leader.id).collect();
    let [damaged, removed] = others[..] else { panic!("expected two followers") };
    let keepers = [damaged, removed].map(keeper);
    damaged.consensus.quarantine(WRONG).await.expect("the disk write succeeds");
    leader.consensus.remove(removed.id).await.expect("a quorum");
    for (keeper, reason) in keepers.iter().zip([WRONG, "was removed"]) {
        let began = Instant::now();
        let refused = keeper.renew(&[], began + TEST_TIMEOUT).await;
        assert!(matches!(&refused, Err(Error::NotReady { why }) if why.contains(reason)), "{refused:?}");
        let took = began.elapsed();
        assert!(took <= AT_ONCE, "{reason}: it took {took:?}");
    }
}
