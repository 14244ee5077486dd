//! Recovery from a damaged data directory. The node logs the damage, enters quarantine, is repaired by its peers and
//! rejoins under the same ID. A node without peers refuses to start.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use serde_json::json;
use tokio::time::sleep;

use super::corruption::copy;
use super::node::{Cluster, until};
use super::wire::{call, try_call};

async fn register(node: &str, ids: std::ops::Range<usize>) {
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
    for id in ids {
        let reply = call("PUT", &format!("{node}/v1/instances/i{id}"), &body).await;
        assert_eq!(reply.status, 201, "{}", reply.json());
    }
}

async fn count(node: &str) -> usize {
    let list = call("GET", &format!("{node}/v1/services/web"), "").await;
    assert_eq!(list.status, 200, "{}", list.json());
    list.json()["instances"].as_array().map_or(0, Vec::len)
}

/// The first segment of the Raft log in the journal store.
const JOURNAL: &str = "sled/journal/00000001";

/// Overwrites a file with zeros. sled treats a zeroed database as a new one and reports no error.
fn zero(dir: &Path, file: &str) {
    let path = dir.join(file);
    let length = fs::metadata(&path).expect("a database").len();
    fs::write(&path, vec![0; length as usize]).expect("writable");
}

/// A damaged follower is repaired from the leader's log, or from its snapshot if the log was purged. It must then vote
/// again, because the test kills another node and a quorum needs its vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_node_is_repaired_by_its_peers_and_votes_again() {
    let purging = &["--snapshot-every", "20", "--log-keep", "5"][..];
    let cases =
        [("journal", JOURNAL, &[][..]), ("journal", "sled/db", purging), ("sled", "sled/db", purging)];
    for (store, file, flags) in cases {
        let mut cluster = Cluster::start(3, &[flags, &["--log-store", store]].concat()).await;
        let leader = cluster.leader().await;
        register(&cluster.nodes[leader].rest, 0..60).await;
        let victim = (leader + 1) % 3;
        cluster.nodes[victim].kill();
        zero(&cluster.nodes[victim].dir(), file);
        cluster.nodes[victim].spawn();
        cluster.nodes[victim].wait_ready().await;
        let log = cluster.nodes[victim].log();
        // `jepsen-tests` recognizes a damaged node by the first of these messages.
        let messages = [
            "the database is damaged and was set aside",
            "this node is in quarantine",
            "has left quarantine",
        ];
        for words in messages {
            assert!(log.contains(words), "{words}: {log}");
        }
        assert!(cluster.nodes[victim].dir().join("sled.damaged-1/db").exists());
        assert_eq!(count(&cluster.nodes[victim].rest).await, 60);

        let leader = cluster.leader().await;
        let gone = if leader == victim { (victim + 1) % 3 } else { leader };
        cluster.nodes[gone].kill();
        cluster.wait_ready().await;
        assert_eq!(count(&cluster.nodes[victim].rest).await, 60);
        register(&cluster.nodes[victim].rest, 60..61).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rollback_is_repaired_and_logged_by_the_follower_and_the_leader() {
    let (mut cluster, old) = (Cluster::start(3, &[]).await, tempfile::tempdir().expect("a directory"));
    let victim = cluster.follower().await;
    cluster.nodes[victim].kill();
    copy(&cluster.nodes[victim].dir(), old.path());
    cluster.nodes[victim].spawn();
    cluster.wait_ready().await;
    let leader = cluster.leader().await;
    register(&cluster.nodes[leader].rest, 0..20).await;

    let node = &mut cluster.nodes[victim];
    assert_eq!(count(&node.rest).await, 20);
    node.kill();
    node.wipe();
    copy(old.path(), &node.dir());
    node.spawn();
    node.until_logged("the data directory was rolled back").await;
    node.until_logged("has left quarantine").await;
    node.wait_ready().await;
    assert_eq!(count(&node.rest).await, 20);
    cluster.nodes[leader].until_logged("the peer's data directory was rolled back").await;
}

/// Damage to one node must not lose data for the cluster. The damaged node neither leads nor votes, even when one
/// intact node is running. It rejects requests with the reason.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_node_does_not_help_elect_a_leader() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let (victim, intact) = ((leader + 1) % 3, (leader + 2) % 3);
    register(&cluster.nodes[leader].rest, 0..20).await;
    // Make the intact node lag. With the damaged node's vote it could win an election and lose acknowledged writes.
    cluster.nodes[intact].kill();
    register(&cluster.nodes[leader].rest, 20..40).await;
    cluster.nodes[victim].kill();
    cluster.nodes[leader].kill();
    fs::remove_dir_all(cluster.nodes[victim].dir().join("sled")).expect("the store should exist");
    cluster.nodes[victim].spawn();
    cluster.nodes[intact].spawn();

    let base = cluster.nodes[victim].rest.clone();
    let readiness = until("the node is in quarantine", async || {
        try_call("GET", &format!("{base}/readyz"), "")
            .await
            .ok()
            .filter(|reply| reply.text().contains("in quarantine"))
    })
    .await;
    assert_eq!(readiness.status, 503);
    let refused = call("GET", &format!("{base}/v1/services/web?consistency=stale"), "").await;
    let refused = (refused.status, refused.json());
    assert!(refused.0 == 503 && refused.1["detail"].to_string().contains("in quarantine"), "{refused:?}");
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1" }).to_string();
    assert_eq!(call("PUT", &format!("{base}/v1/instances/x"), &body).await.status, 503);
    let status = call("GET", &format!("{base}/v1/status"), "").await.json();
    assert!(status["notReadyReason"].to_string().contains("below index"), "{status}");
    let metrics = call("GET", &format!("{base}/metrics"), "").await;
    let metrics = String::from_utf8_lossy(&metrics.body);
    assert!(metrics.contains("registry_quarantined 1"), "{metrics}");

    // No leader is elected during several election timeouts, which are at most 600 ms each.
    let until = Instant::now() + Duration::from_secs(4);
    while Instant::now() < until {
        for node in [victim, intact] {
            if let Ok(reply) = try_call("GET", &format!("{}/v1/status", cluster.nodes[node].rest), "").await {
                // A node may still report the killed leader, but no other.
                let status = reply.json();
                let named = &status["header"]["leader"]["id"];
                assert!(
                    named.is_null() || *named == json!((leader + 1).to_string()),
                    "node {node}: {status}"
                );
            }
        }
        sleep(Duration::from_millis(100)).await;
    }

    cluster.nodes[leader].spawn();
    cluster.wait_ready().await;
    for node in &cluster.nodes {
        assert_eq!(count(&node.rest).await, 40, "{}", node.rest);
    }
    assert!(cluster.nodes[victim].log().contains("has left quarantine"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_node_without_peers_refuses_to_start() {
    for (store, file) in [("sled", "sled/db"), ("journal", JOURNAL)] {
        let mut cluster = Cluster::start(1, &["--log-store", store]).await;
        register(&cluster.nodes[0].rest, 0..5).await;
        cluster.nodes[0].kill();
        zero(&cluster.nodes[0].dir(), file);
        let node = &mut cluster.nodes[0];
        node.spawn();
        assert_eq!(node.exit_code().await, Some(78), "{}", node.log());
        let log = node.log();
        for word in ["node-1/sled: ", "no other voter", "--join", "recover"] {
            assert!(log.contains(word), "{word}: {log}");
        }
        assert!(node.dir().join("sled/db").exists() && !node.dir().join("sled.damaged-1").exists());
    }
}
