//! Catalog divergence. A node whose catalog differs from the log must not serve, even though its files are intact.

use registry_storage::NoMetrics;
use std::sync::Arc;

use bytes::Bytes;
use registry_catalog::{Catalog, Command, InstanceId, Proposal, Status};
use registry_storage::{Snapshot, Store};
use serde_json::json;

use super::node::{Cluster, Node, until};
use super::wire::{call, try_call};

/// Marks one instance as draining in the latest snapshot in `dir`, keeping all checksums valid.
async fn alter(dir: &std::path::Path) {
    let (store, found) =
        Store::open(dir, &|_| Ok(()), Arc::new(NoMetrics), |e| panic!("{e}")).expect("the store should open");
    let snapshot = found.snapshot.expect("the node should have a snapshot");
    let mut catalog = Catalog::from_chunks(&snapshot.chunks).expect("the snapshot should decode");
    let id = InstanceId::new("i0").expect("valid");
    let command = Command::SetStatus { id, status: Status::Draining, reg_rev: None };
    catalog.apply(1, &Proposal { command, cause: Arc::default(), origin: None, guard: None });
    let chunks = catalog.to_chunks().into_iter().map(Bytes::from).collect();
    store.save_snapshot(Snapshot { chunks, ..snapshot }).await.expect("the snapshot should be saved");
    drop(store);
    // The storage thread exits shortly after its last handle is dropped.
    let database = std::fs::File::open(dir.join("lock")).expect("the lock file should exist");
    until("the store is closed", async || database.try_lock()).await;
}

async fn register(node: &Node, id: &str) {
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
    let reply = call("PUT", &format!("{}/v1/instances/{id}", node.rest), &body).await;
    assert_eq!(reply.status, 201, "{}", reply.json());
}

/// Starts three nodes with 60 instances. Also returns the index of a follower that has taken a snapshot.
async fn with_a_snapshot() -> (Cluster, usize) {
    let mut cluster = Cluster::start(3, &["--snapshot-every", "20", "--log-keep", "5"]).await;
    let diverged = cluster.follower().await;
    for number in 0..60 {
        register(&cluster.nodes[(diverged + 1) % 3], &format!("i{number}")).await;
    }
    let node = cluster.nodes[diverged].rest.clone();
    until("the node has a snapshot", async || {
        let status = call("GET", &format!("{node}/v1/status"), "").await.json();
        status["snapshotIndex"].as_str().is_some_and(|index| index != "0").then_some(()).ok_or(status)
    })
    .await;
    (cluster, diverged)
}

/// Waits until the node raises an alarm, and returns its text.
async fn alarm(node: &Node) -> String {
    until("the node raises an alarm", async || {
        let status = try_call("GET", &format!("{}/v1/status", node.rest), "").await.ok()?.json();
        status["alarm"].as_str().filter(|alarm| !alarm.is_empty()).map(str::to_owned)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_diverges_from_the_majority_is_quarantined() {
    let (mut cluster, diverged) = with_a_snapshot().await;
    let (base, node) = (cluster.nodes[(diverged + 1) % 3].rest.clone(), cluster.nodes[diverged].rest.clone());
    cluster.nodes[diverged].kill();
    alter(&cluster.nodes[diverged].dir()).await;
    cluster.nodes[diverged].spawn();

    let alarm = alarm(&cluster.nodes[diverged]).await;
    assert!(alarm.contains("majority of the voters") && alarm.contains("after log index"), "{alarm}");
    let ready = call("GET", &format!("{node}/readyz"), "").await;
    let why = String::from_utf8_lossy(&ready.body).into_owned();
    assert!(ready.status == 503 && why.contains("majority of the voters"), "{why}");
    for consistency in ["linearizable", "stale"] {
        let refused = call("GET", &format!("{node}/v1/services/web?consistency={consistency}"), "").await;
        assert_eq!(refused.status, 503, "{}", refused.json());
    }
    let metrics = call("GET", &format!("{node}/metrics"), "").await;
    assert!(String::from_utf8_lossy(&metrics.body).contains("\nregistry_alarm 1\n"));
    let log = cluster.nodes[diverged].log();
    // `jepsen-tests` recognizes a diverged node by the second of these messages.
    for words in ["is entering quarantine", "a majority of the voters holds another catalog"] {
        assert!(log.contains(words), "{words}: {log}");
    }

    // The other nodes have the correct catalog and keep serving.
    register(&cluster.nodes[(diverged + 1) % 3], "later").await;
    let kept = call("GET", &format!("{base}/v1/instances/i0"), "").await.json();
    assert_eq!(kept["instance"]["status"], "UP", "{kept}");

    // After a restart, the node is repaired from its peers.
    cluster.nodes[diverged].kill();
    cluster.nodes[diverged].spawn();
    cluster.nodes[diverged].wait_ready().await;
    let repaired = call("GET", &format!("{node}/v1/instances/i0?consistency=stale"), "").await.json();
    assert_eq!(repaired["instance"]["status"], "UP", "{repaired}");
    let status = call("GET", &format!("{node}/v1/status"), "").await.json();
    assert!(status["alarm"].as_str().is_none_or(str::is_empty), "{status}");
}

/// Two nodes disagree while the third is down. Neither can be proven wrong, and stopping one would lose the quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn divergence_without_a_majority_raises_alarms_and_stops_no_node() {
    let (mut cluster, diverged) = with_a_snapshot().await;
    cluster.nodes[(diverged + 1) % 3].kill();
    cluster.nodes[diverged].kill();
    alter(&cluster.nodes[diverged].dir()).await;
    cluster.nodes[diverged].spawn();
    cluster.wait_ready().await;

    let both = [diverged, (diverged + 2) % 3].map(|index| &cluster.nodes[index]);
    for node in both {
        let alarm = alarm(node).await;
        // `jepsen-tests` recognizes such a node by this message.
        let words = "nodes disagree about the catalog";
        assert!(alarm.contains(words) && alarm.contains("after log index"), "{alarm}");
        assert!(node.log().contains(words), "{}", node.log());
        let metrics = call("GET", &format!("{}/metrics", node.rest), "").await;
        assert!(String::from_utf8_lossy(&metrics.body).contains("\nregistry_alarm 1\n"));
    }
    for (node, id) in both.into_iter().zip(["later", "latest"]) {
        register(node, id).await;
        assert_eq!(call("GET", &format!("{}/readyz", node.rest), "").await.status, 200);
        let list = call("GET", &format!("{}/v1/services/web", node.rest), "").await;
        assert_eq!(list.status, 200, "{}", list.json());
    }
}
