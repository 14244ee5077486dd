//! Tests of partitions between nodes.

use cluster::{Cluster, Error, Options};

use crate::support::{TIMEOUT, eventually, leader, only_nodes, rest_urls, with_cluster};

/// Returns the leader id that the node `name` reports, or 0 if it reports none.
async fn leader_id_seen_by(cluster: &Cluster, name: &str) -> u64 {
    let rest = &rest_urls(cluster)[name];
    let client = flux::Client::builder([rest]).build().expect("a URL");
    client.status().await.map_or(0, |answer| answer.value.leader_id)
}

#[test]
fn partitioned_leader_is_replaced_and_rejoins_after_heal() {
    with_cluster(Options { wires: true, ..only_nodes("partition") }, async |cluster| {
        let old = leader(cluster).await;
        cluster.partition(std::slice::from_ref(&old)).expect("the partition proxy is enabled");
        let new = eventually("another node leads", TIMEOUT, async || {
            cluster.leader().await.expect("readable").filter(|now| *now != old)
        })
        .await;
        assert_ne!(
            leader_id_seen_by(cluster, &old).await,
            leader_id_seen_by(cluster, &new).await,
            "the partitioned node learned of the new leader"
        );

        cluster.partition(&[]).expect("the partition proxy is enabled");
        eventually("the old leader follows the new leader", TIMEOUT, async || {
            let (here, there) =
                (leader_id_seen_by(cluster, &old).await, leader_id_seen_by(cluster, &new).await);
            (here != 0 && here == there).then_some(())
        })
        .await;
    });
}

#[test]
fn partition_requires_the_proxy_and_known_nodes() {
    with_cluster(only_nodes("no_wires"), async |cluster| {
        assert!(matches!(cluster.partition(&["node-1".into()]), Err(Error::NoWires)));
        assert!(matches!(cluster.partition(&["node-9".into()]), Err(Error::Unknown { .. })));
    });
}
