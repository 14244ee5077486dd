//! Data written by the release at commit 2b64b1d must keep opening, whole.
//!
//! The files in `released_2b64b1d/` come from that release's code, and must never be regenerated with newer binaries.
//! A single node on sled received tokens, a revocation, service settings, and native, Consul and Eureka instances. Those
//! named `early` are in its snapshot, and those named `late` only in its log. The log also has writes that feature
//! level 4 refuses: a check id and a Consul node that another service uses, and an id in Consul's form.
//!
//! `expected.json` has the node's responses and the tokens' secrets, and `backup-3` is its backup. The node was then
//! killed with SIGKILL. `backup-2` is from a node without tokens.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::node::{Cluster, free_ports, host};
use super::offline::inspected;
use super::wire::{Reply, call, call_with_headers};

const ROOT: &str = "root-5f0c1d7e9a2b4c6d8e0f1a3b5c7d9e1f";

/// Fields that describe the node or the last heartbeat.
const NOT_STORED: &[&str] = &["header", "lastRenewalTimestamp"];
/// A restore writes each record anew.
const NOT_RESTORED: &[&str] = &[
    "header",
    "regRev",
    "modRev",
    "changed",
    "settingsRevision",
    "CreateIndex",
    "ModifyIndex",
    "lastRenewalTimestamp",
    "lastUpdatedTimestamp",
    "lastDirtyTimestamp",
    "registrationTimestamp",
    "serviceUpTimestamp",
];

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/released_2b64b1d").join(name)
}

/// A node with authentication and both adapters.
struct Secured {
    cluster: Cluster,
    consul: String,
    eureka: String,
}

impl Secured {
    async fn start(data: &TempDir) -> Secured {
        let root = data.path().join("root.token");
        fs::write(&root, ROOT).expect("writable");
        let ports = free_ports(2);
        let [consul, eureka] = [0, 1].map(|index| format!("{}:{}", host(), ports[index]));
        let root = root.display().to_string();
        let flags = ["--root-token-file", &root, "--consul", &consul, "--eureka", &eureka];
        let cluster = Cluster::start_on(Some(data.path()), 1, &flags).await;
        Secured { cluster, consul: format!("http://{consul}"), eureka: format!("http://{eureka}") }
    }

    /// Asserts that the node gives the recorded responses, and accepts exactly the tokens that were not revoked.
    async fn assert_whole(&self, ignored: &[&str]) {
        let expected = fs::read(fixture("expected.json")).expect("the fixture exists");
        let mut expected: Value = serde_json::from_slice(&expected).expect("JSON");
        // These instances have the weights 3 and 1, and a check that warns. The release ignored the second weight.
        for instance in expected["native"]["/v1/instances"]["instances"].as_array_mut().expect("a list") {
            if instance["metadata"]["flux.health"] == "warning" {
                instance["weight"] = json!(1);
            }
        }
        let rest = &self.cluster.nodes[0].rest;
        for (api, base) in [("native", rest), ("consul", &self.consul), ("eureka", &self.eureka)] {
            for (path, expected) in expected[api].as_object().expect("responses by path") {
                assert_has(&get(&format!("{base}{path}"), ROOT).await.json(), expected, ignored, path);
            }
        }
        for (name, secret) in expected["secrets"].as_object().expect("secrets by name") {
            let reply = get(&format!("{rest}/v1/instances"), secret.as_str().expect("a secret")).await;
            assert_eq!(reply.status, if name.ends_with("revoked") { 401 } else { 200 }, "{name}");
        }
    }
}

async fn get(url: &str, token: &str) -> Reply {
    let headers = [("authorization", &*format!("Bearer {token}")), ("accept", "application/json")];
    call_with_headers("GET", url, &headers, b"", false).await
}

/// Asserts that `found` has every value of `expected`, except in the `ignored` fields. It may have more fields.
fn assert_has(found: &Value, expected: &Value, ignored: &[&str], at: &str) {
    match expected {
        Value::Object(fields) => {
            for (name, value) in fields.iter().filter(|(name, _)| !ignored.contains(&name.as_str())) {
                assert_has(&found[name], value, ignored, &format!("{at}.{name}"));
            }
        }
        Value::Array(items) => {
            assert_eq!(found.as_array().map(Vec::len), Some(items.len()), "{at}: {found}");
            for (index, item) in items.iter().enumerate() {
                assert_has(&found[index], item, ignored, &format!("{at}[{index}]"));
            }
        }
        _ => assert_eq!(found, expected, "{at}"),
    }
}

async fn restore(cluster: &Cluster, backup: &str, flags: &[&str]) {
    let backup = fixture(backup).display().to_string();
    let line = ["registryctl", "--endpoints", &cluster.nodes[0].rest, "snapshot", "restore", &backup];
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let code = flux::cli::run([&line, flags].concat(), &mut out, &mut err, CancellationToken::new()).await;
    assert_eq!(code, 0, "{}", String::from_utf8_lossy(&err));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_opens_whole() {
    let data = tempfile::tempdir().expect("a directory");
    let dir = data.path().join("node-1");
    fs::create_dir_all(dir.join("sled/blobs")).expect("writable");
    for name in ["sidecar", "sled/conf", "sled/db"] {
        fs::copy(fixture("node").join(name), dir.join(name)).expect("the fixture exists");
    }
    let (code, summary) = inspected(&dir, "json");
    assert_eq!(code, Some(0), "{summary:#?}");
    // Nodes of both versions compare the hash during an upgrade.
    let stored = json!({
        "format": 4,
        "log_store": "sled",
        "snapshot": { "revision": 7 },
        "catalog": { "revision": 16, "hash": "3aa22a5dbac41a40" },
    });
    assert_has(&summary[0], &stored, &[], "inspect");

    let mut node = Secured::start(&data).await;
    node.assert_whole(NOT_STORED).await;
    node.cluster.nodes[0].kill();
    node.cluster.nodes[0].spawn();
    node.cluster.wait_ready().await;
    node.assert_whole(NOT_STORED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_tokens_is_restored_whole() {
    let data = tempfile::tempdir().expect("a directory");
    let node = Secured::start(&data).await;
    restore(&node.cluster, "backup-3", &["--token", ROOT]).await;
    node.assert_whole(NOT_RESTORED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_settings_is_restored_whole() {
    let cluster = Cluster::start(1, &[]).await;
    restore(&cluster, "backup-2", &[]).await;
    let settings = json!({ "settings": [{ "service": "web", "minReady": 2, "traffic": { "v1": 100 } }] });
    let instances =
        json!({ "instances": [{ "id": "web-1", "url": "http://127.0.0.1:10", "version": "v1" }] });
    for (path, expected) in [("/v1/settings", settings), ("/v1/instances", instances)] {
        let found = call("GET", &format!("{}{path}", cluster.nodes[0].rest), "").await.json();
        assert_has(&found, &expected, &[], path);
    }
}
