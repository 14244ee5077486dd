//! Migration of a data directory in format 1, which the first release wrote.
//!
//! `format1/` holds two such directories, which have no manifest (the `sidecar` file) and no versioned votes. Each has
//! 40 registrations across two starts, with updates and removals, a snapshot and a purged log. One node was stopped
//! with SIGTERM and the other was killed. `expected.json` is the last response of that node.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use super::node::Cluster;
use super::wire::call;

/// The original length of the sled file. The fixture omits its trailing zeros.
const DATABASE_BYTES: u64 = 524_287;

/// Restores the fixture `name` in `into` and returns its `expected.json`.
fn unpack(name: &str, into: &Path) -> Value {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/format1").join(name);
    fs::create_dir_all(into.join("sled/blobs")).expect("writable");
    for file in fs::read_dir(&fixture).expect("the fixture should exist") {
        let file = file.expect("readable");
        fs::copy(file.path(), into.join("sled").join(file.file_name())).expect("writable");
    }
    let expected = into.join("sled/expected.json");
    let answered =
        serde_json::from_slice(&fs::read(&expected).expect("the fixture should exist")).expect("JSON");
    fs::remove_file(expected).expect("the fixture was copied");
    let database = File::options().write(true).open(into.join("sled/db")).expect("the fixture was copied");
    database.set_len(DATABASE_BYTES).expect("writable");
    answered
}

/// Returns the last response header and all instances, ordered by service as in `expected.json`.
async fn instances(rest: &str) -> (Value, Vec<Value>) {
    let (mut header, mut found) = (Value::Null, Vec::new());
    for service in ["db", "web"] {
        let list = call("GET", &format!("{rest}/v1/services/{service}"), "").await.json();
        header = list["header"].clone();
        found.extend(list["instances"].as_array().cloned().unwrap_or_else(|| panic!("{list}")));
    }
    (header, found)
}

/// Starts a node with `flags` on the fixture `name`, which must then have `format`.
async fn assert_migrated(name: &str, flags: &[&str], format: u32) {
    let data = tempfile::tempdir().expect("a directory");
    let dir = data.path().join("node-1");
    let fixture = unpack(name, &dir);
    let mut cluster = Cluster::start_on(Some(data.path()), 1, flags).await;
    let rest = cluster.nodes[0].rest.clone();
    let (header, found) = instances(&rest).await;
    assert_eq!(found.len(), 37, "{name}");
    assert_eq!(Value::from(found.clone()), fixture["instances"], "{name}");
    assert_eq!(
        (&header["clusterId"], &header["revision"]),
        (&fixture["clusterId"], &fixture["revision"]),
        "{name}"
    );

    // The node accepts writes and keeps them across a clean stop and a kill, without migrating again.
    for (number, id) in ["i40", "i41"].into_iter().enumerate() {
        let body = json!({ "service": "zz", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
        let reply = call("PUT", &format!("{rest}/v1/instances/{id}"), &body).await;
        assert_eq!(reply.status, 201, "{name}: {}", reply.json());
        match number {
            0 => assert_eq!(cluster.nodes[0].stop().await, Some(0)),
            _ => cluster.nodes[0].kill(),
        }
        cluster.nodes[0].spawn();
        cluster.wait_ready().await;
        assert_eq!(instances(&rest).await.1, found, "{name}");
        let added = call("GET", &format!("{rest}/v1/services/zz"), "").await.json();
        assert_eq!(added["instances"].as_array().map(Vec::len), Some(number + 1), "{name}: {added}");
    }
    let log = cluster.nodes[0].log();
    let migrating = format!("the store has format 1: migrating it to {format}");
    assert_eq!(log.matches(&migrating).count(), 1, "{name}: {log}");
    cluster.nodes[0].kill();
    let inspect = Command::new(env!("CARGO_BIN_EXE_registry-node")).arg("inspect").arg(&dir).output();
    let inspect = inspect.expect("the binary starts");
    let stdout = String::from_utf8_lossy(&inspect.stdout);
    assert!(
        inspect.status.success() && stdout.contains(&format!("format     {format}")),
        "{name}: {inspect:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn format_1_directory_is_migrated() {
    assert_migrated("terminated", &[], 3).await;
    assert_migrated("killed", &[], 3).await;
    assert_migrated("killed", &["--log-store", "sled"], 4).await;
}
