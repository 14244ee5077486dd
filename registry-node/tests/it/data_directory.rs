//! How a node treats its data directory at startup: the choice of the log store, and the lock.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::node::Cluster;
use super::offline::inspected;
use super::wire::call;

/// Runs a node that must fail to start on `dir`. Returns its exit code and its standard error.
fn refused(dir: &Path, log_store: Option<&str>) -> (Option<i32>, String) {
    let mut node = Command::new("timeout");
    node.args(["30", env!("CARGO_BIN_EXE_registry-node"), "--dir"]).arg(dir);
    node.args(["--rest", "127.0.0.1:0", "--grpc", "127.0.0.1:0", "--peer", "127.0.0.1:0"]);
    node.envs(log_store.map(|store| ("REGISTRY_LOG_STORE", store)));
    let output = node.output().expect("the binary starts");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_keeps_its_log_store_and_admits_one_node() {
    let cases = [(&[][..], "sled", "journal"), (&["--log-store", "journal"], "journal", "sled")];
    for (flags, store, other) in cases {
        let mut cluster = Cluster::start(1, flags).await;
        let node = &mut cluster.nodes[0];
        let (dir, instance) = (node.dir(), format!("{}/v1/instances/a", node.rest));
        let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
        assert_eq!(call("PUT", &instance, &body).await.status, 201);
        assert!(node.log().contains(&format!("log_store={store}")), "{}", node.log());

        let (code, error) = refused(&dir, None);
        assert_eq!(code, Some(74), "{error}");
        for words in [&*dir.to_string_lossy(), "another process is using the directory", "its own --dir"] {
            assert!(error.contains(words), "{words}: {error}");
        }

        assert_eq!(node.stop().await, Some(0));
        let (code, error) = refused(&dir, Some(other));
        assert_eq!(code, Some(78), "{error}");
        assert!(error.contains(&format!("uses the {store} log store")), "{error}");
        let (code, found) = inspected(&dir, "json");
        assert_eq!((code, &found[0]["log_store"]), (Some(0), &json!(store)));

        node.spawn();
        node.wait_ready().await;
        assert_eq!(call("GET", &instance, "").await.status, 200);
    }
}

#[test]
fn unknown_log_store_is_rejected() {
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path().join("data");
    let (code, error) = refused(&dir, Some("rocksdb"));
    assert_eq!(code, Some(2), "{error}");
    assert!(error.contains("--log-store") && error.contains("expected sled or journal"), "{error}");
    assert!(!dir.exists());
}
