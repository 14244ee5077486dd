//! The SDK's keys, watches and lock guard.

use std::{collections::BTreeMap, time::Duration};

use flux::{Acquisition, Code, KeySelector, Transport};
use futures_util::future::join_all;

use super::{client, one_node, soon, wait_for_waiters};
use crate::support::{TIMEOUT, leader, only_nodes, with_cluster};

#[test]
fn concurrent_calls_get_their_own_results_on_both_transports() {
    with_cluster(one_node("keys_concurrent"), async |cluster| {
        client(cluster).await;
        for transport in [Transport::Grpc, Transport::Rest] {
            let builder = cluster.client_builder().unwrap().transport(transport).call_timeout(TIMEOUT);
            let keys = builder.build().unwrap().keys();
            // More writes than the deduplication windows hold.
            let names: Vec<String> = (0..600).map(|nth| format!("a/../ +%2F?&é/{nth:03}")).collect();
            let written = join_all(names.iter().map(|name| keys.put(name, name.as_str()))).await;
            let read = join_all(names.iter().map(|name| keys.get(name))).await;
            for ((name, written), read) in names.iter().zip(written).zip(read) {
                let entry = read.unwrap().value.unwrap();
                assert_eq!((&entry.value[..], entry.mod_rev), (name.as_bytes(), written.unwrap().value));
            }
            assert_eq!(keys.delete_prefix("").await.unwrap_err().code(), Code::InvalidArgument);
            assert_eq!(keys.delete_prefix("a/../ +").await.unwrap().value, 600);

            let attempts = join_all((0..8).map(|nth| keys.compare_and_set("once", 0, [nth]))).await;
            assert_eq!(attempts.into_iter().filter_map(|it| it.unwrap().value).count(), 1);
            // More than the response to a batch holds.
            keys.put("once", vec![7; flux::VALUE_BYTES_MAX]).await.unwrap();
            for read in join_all((0..8).map(|_| keys.get("once"))).await {
                assert_eq!(read.unwrap().value.unwrap().value.len(), flux::VALUE_BYTES_MAX);
            }
            assert!(keys.delete("once").await.unwrap().value);
        }
    });
}

#[test]
fn more_watches_than_a_connection_has_streams_leave_room_for_writes() {
    with_cluster(one_node("keys_many_watches"), async |cluster| {
        let keys = client(cluster).await.keys();
        let mut watches: Vec<_> = (0..1_100).map(|_| keys.watch(KeySelector::key("k"))).collect();
        for watch in &mut watches {
            assert!(soon(watch.next()).await.unwrap().reset);
        }
        let revision = keys.put("k", "v").await.unwrap().value;
        for watch in &mut watches {
            assert_eq!(soon(watch.next()).await.unwrap().changes[0].revision, revision);
        }
    });
}

#[test]
fn watches_and_locks_outlast_the_leader() {
    with_cluster(only_nodes("keys_failover"), async |cluster| {
        let client = client(cluster).await;
        let (keys, lock) = (client.keys(), client.lock("lock").ttl(Duration::from_secs(60)));
        let over_rest = cluster.client_builder().unwrap().transport(Transport::Rest).build().unwrap().keys();
        let start = keys.put("p/old", "0").await.unwrap();
        let watch =
            |keys: &flux::Keys, id: &str| keys.watch_after(KeySelector::prefix("p/"), id, start.revision);
        let watches = [watch(&keys, &start.cluster_id), watch(&over_rest, &start.cluster_id)];
        let first = lock.acquire().await.unwrap();
        let waiter = lock.clone();
        let second = tokio::spawn(async move { waiter.acquire().await });
        wait_for_waiters(cluster, 1).await;

        let mut revisions = vec![keys.put("p/a", "1").await.unwrap().value];
        cluster.kill(&leader(cluster).await).await.unwrap();
        revisions.push(keys.put("p/a", "2").await.unwrap().value);
        revisions.push(keys.delete("p/old").await.unwrap().revision);
        for mut watch in watches {
            let mut seen = Vec::new();
            while seen.len() < revisions.len() {
                seen.extend(soon(watch.next()).await.unwrap().changes.iter().map(|change| change.revision));
            }
            assert_eq!(seen, revisions);
        }
        let (update, mut copy) =
            (soon(watch(&keys, "another cluster").next()).await.unwrap(), BTreeMap::new());
        assert!(update.reset);
        update.apply_to(&mut copy);
        assert_eq!(Vec::from_iter(copy.into_values()), keys.list("p/").await.unwrap().value);

        assert!(matches!(lock.try_acquire().await.unwrap(), Acquisition::Unavailable(_)));
        assert!(first.is_held() && !second.is_finished());
        let earlier = first.fence();
        drop(first);
        assert!(soon(second).await.unwrap().unwrap().fence() > earlier);
    });
}

#[test]
fn holder_learns_of_a_forced_release_before_the_next_one_starts() {
    with_cluster(one_node("keys_forced_release"), async |cluster| {
        let client = client(cluster).await;
        let first = client.lock("lock").ttl(Duration::from_secs(3)).acquire().await.unwrap();
        client.keys().delete("lock").await.unwrap();
        let second = soon(client.lock("lock").acquire()).await.unwrap();
        assert!(!first.is_held() && first.deadline() < std::time::Instant::now());
        assert_eq!(soon(first.lost()).await.code(), Code::LeaseLost);
        first.release().await.unwrap();
        assert_eq!(client.keys().get("lock").await.unwrap().value.unwrap().fence, second.fence());
    });
}
