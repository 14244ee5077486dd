//! Opens the directories and backups of earlier releases, and compares a node with their recorded responses.

pub mod with_keys;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::node::{Cluster, free_ports, host};
use super::offline::inspected;
use super::wire::{Reply, call_with_headers};

pub const ROOT: &str = "root-5f0c1d7e9a2b4c6d8e0f1a3b5c7d9e1f";

/// Fields that describe the node, its history position or the last heartbeat.
pub const NOT_STORED: &[&str] = &["header", "history", "lastRenewalTimestamp"];
/// A restore writes each record anew.
pub const NOT_RESTORED: &[&str] = &[
    "header",
    "history",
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

pub fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it").join(name)
}

pub fn json(name: &str) -> Value {
    serde_json::from_slice(&fs::read(fixture(name)).expect("the fixture exists")).expect("JSON")
}

/// Copies a directory on sled for [`Secured::start`], and asserts that `inspect` finds the values of `summary` in it.
/// Nodes of two versions compare the catalog's hash during an upgrade.
pub fn unpack(name: &str, summary: &Value) -> TempDir {
    let data = tempfile::tempdir().expect("a directory");
    let dir = data.path().join("node-1");
    testkit::copy_tree(&fixture(name), &dir, &|bytes| bytes);
    fs::create_dir_all(dir.join("sled/blobs")).expect("writable");
    let (code, found) = inspected(&dir, "json");
    assert_eq!(code, Some(0), "{found:#?}");
    assert_has(&found[0], summary, &[], "inspect");
    data
}

/// A node with authentication and both adapters.
pub struct Secured {
    pub cluster: Cluster,
    consul: String,
    eureka: String,
}

impl Secured {
    pub async fn start(data: &TempDir) -> Secured {
        let root = data.path().join("root.token");
        fs::write(&root, ROOT).expect("writable");
        let ports = free_ports(2);
        let [consul, eureka] = [0, 1].map(|index| format!("{}:{}", host(), ports[index]));
        let root = root.display().to_string();
        let flags = ["--root-token-file", &root, "--consul", &consul, "--eureka", &eureka];
        let cluster = Cluster::start_on(Some(data.path()), 1, &flags).await;
        Secured { cluster, consul: format!("http://{consul}"), eureka: format!("http://{eureka}") }
    }

    pub async fn kill_and_restart(&mut self) {
        self.cluster.nodes[0].kill();
        self.cluster.nodes[0].spawn();
        self.cluster.wait_ready().await;
    }

    pub async fn read(&self, path: &str) -> Value {
        get(&format!("{}{path}", self.cluster.nodes[0].rest), ROOT).await.json()
    }

    /// Asserts that the node gives the recorded responses, and accepts exactly the tokens that were not revoked.
    pub async fn assert_whole(&self, expected: &Value, ignored: &[&str]) {
        let rest = &self.cluster.nodes[0].rest;
        for (api, base) in [("native", rest), ("consul", &self.consul), ("eureka", &self.eureka)] {
            let Some(responses) = expected.get(api) else { continue };
            for (path, expected) in responses.as_object().expect("responses by path") {
                assert_has(&get(&format!("{base}{path}"), ROOT).await.json(), expected, ignored, path);
            }
        }
        for (name, secret) in expected["secrets"].as_object().expect("secrets by name") {
            let reply = get(&format!("{rest}/v1/instances"), secret.as_str().expect("a secret")).await;
            assert_eq!(reply.status, if name.ends_with("revoked") { 401 } else { 200 }, "{name}");
        }
    }

    pub async fn assert_absent_balancers(&self, expected: &Value) {
        let mut absent = self.read("/v1/absent-balancers").await["balancers"].take();
        // The balancer `first` was serving, and may have become lost during this test.
        absent.as_array_mut().expect("a list").retain(|balancer| balancer["name"] != "first");
        // The ignored fields depend on the current time.
        assert_has(&absent, expected, &["absentMs", "keepsCopies"], "absent");
    }

    /// Like [`Secured::assert_whole`], and asserts that the node has every row byte for byte. Invitations expire and are not
    /// in a backup, so only the catalog's hash covers them. `ignored` names fields and tables.
    pub async fn assert_whole_with_tables(&self, expected: &Value, ignored: &[&str]) {
        self.assert_whole(expected, &[ignored, &["invitations", "warnings"]].concat()).await;
        let is_lasting =
            |(key, _): &(String, Value)| !key.starts_with("invitation/") && !key.starts_with("sealed/");
        let tables = expected["tables"].as_object().expect("rows by table");
        for (table, rows) in tables.iter().filter(|(table, _)| !ignored.contains(&table.as_str())) {
            let reply = self.read(&format!("/v1/tables/{table}/rows")).await;
            let entry = |row: &Value| (row["key"].as_str().expect("a key").to_owned(), row["value"].clone());
            let found: Map<_, _> =
                reply["rows"].as_array().expect(table).iter().map(entry).filter(is_lasting).collect();
            let rows = rows.as_object().expect("values by key").clone();
            assert_eq!(found, Map::from_iter(rows.into_iter().filter(is_lasting)), "{table}");
        }
    }
}

pub async fn get(url: &str, token: &str) -> Reply {
    let headers = [("authorization", &*format!("Bearer {token}")), ("accept", "application/json")];
    call_with_headers("GET", url, &headers, b"", false).await
}

/// Asserts that `found` has every value of `expected`, except in the `ignored` fields. It may have more fields.
pub fn assert_has(found: &Value, expected: &Value, ignored: &[&str], at: &str) {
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

pub async fn restore(cluster: &Cluster, backup: &str, flags: &[&str]) {
    let backup = fixture(backup).display().to_string();
    let line = ["registryctl", "--endpoints", &cluster.nodes[0].rest, "snapshot", "restore", &backup];
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let code = flux::cli::run([&line, flags].concat(), &mut out, &mut err, CancellationToken::new()).await;
    assert_eq!(code, 0, "{}", String::from_utf8_lossy(&err));
}
