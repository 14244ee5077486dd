//! A node whose catalog is not what the log says: nothing in its files is damaged, and still it must not serve.

use registry_storage::NoMetrics;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use registry_catalog::{Catalog, Command, InstanceId, Proposal, Status};
use registry_storage::{Snapshot, Store};
use serde_json::json;
use tokio::time::sleep;

use super::node::{Cluster, Node, PATIENCE};
use super::wire::{call, try_call};

/// Marks one instance as draining in the newest snapshot of the store in `dir`, with every checksum right.
async fn alter(dir: &std::path::Path) {
    let (store, found) =
        Store::open(dir, &|_| Ok(()), Arc::new(NoMetrics), |e| panic!("{e}")).expect("it is sound");
    let snapshot = found.snapshot.expect("the node has taken one");
    let mut catalog = Catalog::from_chunks(&snapshot.chunks).expect("it is sound");
    let id = InstanceId::new("i0").expect("valid");
    let command = Command::SetStatus { id, status: Status::Draining, reg_rev: None };
    catalog.apply(1, &Proposal { command, cause: Arc::default(), origin: None });
    let chunks = catalog.to_chunks().into_iter().map(Bytes::from).collect();
    store.save_snapshot(Snapshot { chunks, ..snapshot }).await.expect("it can be written");
    drop(store);
    // The storage thread ends a moment after its last handle.
    let database = std::fs::File::open(dir.join("lock")).expect("it is there");
    let deadline = Instant::now() + PATIENCE;
    while database.try_lock().is_err() {
        assert!(Instant::now() < deadline, "the store is still in use");
        sleep(Duration::from_millis(10)).await;
    }
}

async fn register(node: &Node, id: &str) {
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
    let reply = call("PUT", &format!("{}/v1/instances/{id}", node.rest), &body).await;
    assert_eq!(reply.status, 201, "{}", reply.json());
}

/// Three nodes that hold 60 instances, and a follower among them that has taken a snapshot: it can be altered.
async fn with_a_snapshot() -> (Cluster, usize) {
    let mut cluster = Cluster::start(3, &["--snapshot-every", "20", "--log-keep", "5"]).await;
    let odd = cluster.follower().await;
    for number in 0..60 {
        register(&cluster.nodes[(odd + 1) % 3], &format!("i{number}")).await;
    }
    let node = cluster.nodes[odd].rest.clone();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let status = call("GET", &format!("{node}/v1/status"), "").await.json();
        if status["snapshotIndex"].as_str().is_some_and(|index| index != "0") {
            break;
        }
        assert!(Instant::now() < deadline, "no snapshot: {status}");
        sleep(Duration::from_millis(20)).await;
    }
    (cluster, odd)
}

/// What a node raises the alarm for, once it does.
async fn alarm(node: &Node) -> String {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Ok(reply) = try_call("GET", &format!("{}/v1/status", node.rest), "").await
            && let Some(alarm) = reply.json()["alarm"].as_str().filter(|alarm| !alarm.is_empty())
        {
            return alarm.to_owned();
        }
        assert!(Instant::now() < deadline, "{}", node.log());
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_a_majority_contradicts_takes_no_part_and_says_why() {
    let (mut cluster, odd) = with_a_snapshot().await;
    let (base, node) = (cluster.nodes[(odd + 1) % 3].rest.clone(), cluster.nodes[odd].rest.clone());
    cluster.nodes[odd].kill();
    alter(&cluster.nodes[odd].dir()).await;
    cluster.nodes[odd].spawn();

    let alarm = alarm(&cluster.nodes[odd]).await;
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
    let log = cluster.nodes[odd].log();
    // By the second `jepsen-tests` knows such a node (`TELLING` in its evidence.rs).
    for words in ["takes itself out of service", "a majority of the voters holds another catalog"] {
        assert!(log.contains(words), "{words}: {log}");
    }

    // The others hold the truth and go on.
    register(&cluster.nodes[(odd + 1) % 3], "later").await;
    let kept = call("GET", &format!("{base}/v1/instances/i0"), "").await.json();
    assert_eq!(kept["instance"]["status"], "UP", "{kept}");

    // Started again, it is repaired by them and holds what they hold.
    cluster.nodes[odd].kill();
    cluster.nodes[odd].spawn();
    cluster.nodes[odd].wait_ready().await;
    let repaired = call("GET", &format!("{node}/v1/instances/i0?consistency=stale"), "").await.json();
    assert_eq!(repaired["instance"]["status"], "UP", "{repaired}");
    let status = call("GET", &format!("{node}/v1/status"), "").await.json();
    assert!(status["alarm"].as_str().is_none_or(str::is_empty), "{status}");
}

/// One against one while the third is away: nobody can know who is right, and to stop would take away what is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn where_no_majority_agrees_all_raise_the_alarm_and_none_stops() {
    let (mut cluster, odd) = with_a_snapshot().await;
    cluster.nodes[(odd + 1) % 3].kill();
    cluster.nodes[odd].kill();
    alter(&cluster.nodes[odd].dir()).await;
    cluster.nodes[odd].spawn();
    cluster.wait_ready().await;

    let both = [odd, (odd + 2) % 3].map(|index| &cluster.nodes[index]);
    for node in both {
        let alarm = alarm(node).await;
        // By these words `jepsen-tests` knows such a node (`TELLING` in its evidence.rs).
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
