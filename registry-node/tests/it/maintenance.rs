//! Maintenance lasts until the instance is set to up or deregistered.

use serde_json::{Value, json};

use super::node::{Cluster, until};
use super::wire::call;

const FLAGS: [&str; 1] = ["--ttl-min-ms=100"];

/// Registers an instance as up and returns the status that the registry gives it.
async fn register(node: &str, id: &str, ttl_ms: u32) -> Value {
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": ttl_ms, "status": "UP" });
    let reply = call("PUT", &format!("{node}/v1/instances/{id}"), &body.to_string()).await;
    assert_eq!(reply.status, 201, "{}", reply.json());
    reply.json()["instance"]["status"].clone()
}

async fn set_status(node: &str, id: &str, status: &str) -> Value {
    let body = json!({ "status": status }).to_string();
    let reply = call("PUT", &format!("{node}/v1/instances/{id}/status"), &body).await;
    assert_eq!(reply.status, 200, "{}", reply.json());
    reply.json()["instance"]["status"].clone()
}

/// Puts an instance into maintenance, restarts it with a short lease, and waits until that expires.
async fn expire_in_maintenance(node: &str, id: &str) {
    register(node, id, 600_000).await;
    set_status(node, id, "MAINTENANCE").await;
    assert_eq!(register(node, id, 100).await, "MAINTENANCE", "a restart ended the maintenance");
    let url = format!("{node}/v1/instances/{id}");
    until(&format!("{id} expires"), async || call("GET", &url, "").await.status == 404).await;
}

#[tokio::test]
async fn maintenance_survives_expiry_and_a_restart_from_a_snapshot() {
    let mut cluster = Cluster::start(1, &FLAGS).await;
    let node = cluster.nodes[0].rest.clone();
    for id in ["kept", "legacy", "up", "deregistered"] {
        expire_in_maintenance(&node, id).await;
    }
    assert_eq!(call("POST", &format!("{node}/v1/snapshot"), "").await.status, 200);
    cluster.nodes[0].restart_with(&[]).await;

    assert_eq!(register(&node, "kept", 600_000).await, "MAINTENANCE");
    assert_eq!(
        set_status(&node, "kept", "DRAINING").await,
        "MAINTENANCE",
        "a shutdown ended the maintenance"
    );
    assert_eq!(set_status(&node, "kept", "UP").await, "UP");
    assert_eq!(register(&node, "kept", 600_000).await, "UP");

    let legacy = json!({
        "id": "legacy", "serviceName": "web", "host": "127.0.0.1", "port": 1, "url": "http://127.0.0.1:1",
        "healthPath": "/health",
    });
    let reply = call("POST", &format!("{node}/api/v1/services/register"), &legacy.to_string()).await;
    assert!(reply.status < 300, "{reply:?}");
    let record = call("GET", &format!("{node}/v1/instances/legacy"), "").await.json();
    assert_eq!(record["instance"]["status"], "MAINTENANCE");

    assert_eq!(set_status(&node, "up", "UP").await, "UP");
    assert_eq!(call("GET", &format!("{node}/v1/instances/up"), "").await.status, 404, "it has no lease");
    assert_eq!(register(&node, "up", 600_000).await, "UP");

    let reply = call("DELETE", &format!("{node}/v1/instances/deregistered"), "").await;
    assert_eq!(reply.json()["found"], true);
    assert_eq!(register(&node, "deregistered", 600_000).await, "UP");
}

#[tokio::test]
async fn backups_keep_maintenance_and_a_replacing_restore_ends_it() {
    let cluster = Cluster::start(1, &FLAGS).await;
    let node = &cluster.nodes[0].rest;
    register(node, "b", 600_000).await;
    expire_in_maintenance(node, "a").await;
    let mut records = Vec::new();
    let file = call("GET", &format!("{node}/v1/snapshot"), "").await.body;
    proto::backup::read(&file[..], |record| records.push(record)).expect("a valid backup");
    let saved: Vec<_> = records.iter().map(|record| (&*record.id, record.status().as_str_name())).collect();
    assert_eq!(saved, [("a", "MAINTENANCE"), ("b", "UP")]);

    set_status(node, "b", "MAINTENANCE").await;
    let restore = json!({ "instances": [records[1]], "mode": "REPLACE" }).to_string();
    assert_eq!(call("POST", &format!("{node}/v1/snapshot/restore"), &restore).await.status, 200);
    assert_eq!(call("GET", &format!("{node}/v1/instances/b"), "").await.json()["instance"]["status"], "UP");
}
