//! Data written by the release at commit 4983c8a must keep opening, whole.
//!
//! The files in `released_4983c8a/` come from that release's programs, and must never be regenerated with newer ones.
//!
//! `node` is of the host in `cluster/tests/it/hosts/released.rs`, at feature level 10. Its records are like those in
//! `released_0b1aa02.rs`, without the recovery and the lost balancers. The operator's changes of the copies of `shop` are in
//! the table of orders, and the tokens have a grant for a prefix of keys that does not end with a slash.
//!
//! `level_0` has two nodes of a cluster whose third member fell silent before the first election, so that the cluster never
//! raised its feature level. All nodes were killed with SIGKILL.

use std::fs;

use serde_json::json;
use tempfile::TempDir;

use super::fixtures::{self, NOT_STORED, assert_has, with_keys};
use super::node::Cluster;
use super::offline::{inspected, registry_node};
use super::wire::call;

const RELEASE: &str = "released_4983c8a";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_opens_whole() {
    let stored = json!({
        "format": 4,
        "log_store": "sled",
        "snapshot": { "revision": 19 },
        "catalog": { "hash": "6ac91acfe598fd72", "revision": 29 },
    });
    let data = fixtures::unpack("released_4983c8a/node", &stored);
    let node = with_keys::assert_opens_whole(RELEASE, &data).await;
    node.assert_absent_balancers(&with_keys::expected(RELEASE)["absent"]).await;
}

/// It takes a minute, because the restore waits that long for the supervisor of `shop`.
#[cfg(feature = "system-tests")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_is_restored_whole() {
    // The file omits the keys of the hosts' backups, and the drains.
    let omitted = [
        ("hosts", "backup-key"),
        ("hosts", "backup-key/retired"),
        ("pauses", "\tearly"),
        ("pauses", "\tlate"),
    ];
    with_keys::assert_restored_whole(RELEASE, "backup-6", &omitted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_at_feature_level_0_opens_whole_and_raises_its_level_without_the_third_member() {
    let data = unpack_level_0(&[1, 2]);
    let mut cluster = Cluster::prepare_with(Some(data.path()), 3, |_, peers| {
        vec![format!("--peer-override=1={},2={},3={}", peers[0], peers[1], peers[2])]
    });
    cluster.nodes[..2].iter_mut().for_each(|node| node.spawn());
    cluster.wait_ready().await;
    let leader = cluster.leader().await;
    let rest = &cluster.nodes[leader].rest;
    assert_stores_a_key(rest).await;
    assert_has_instances(rest).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn survivor_at_feature_level_0_is_recovered_whole() {
    let data = unpack_level_0(&[1]);
    let recovered = registry_node(&["recover", &data.path().join("node-1").to_string_lossy(), "--yes"]);
    assert!(recovered.status.success(), "{recovered:?}");
    let stored = inspected(&data.path().join("node-1"), "--catalog").1;
    assert_eq!(stored[0]["feature_level"], 10);
    let cluster = Cluster::start_on(Some(data.path()), 1, &[]).await;
    assert_stores_a_key(&cluster.nodes[0].rest).await;
    assert_has_instances(&cluster.nodes[0].rest).await;
}

fn unpack_level_0(ids: &[u64]) -> TempDir {
    let data = tempfile::tempdir().expect("a directory");
    for name in ids.iter().map(|id| format!("node-{id}")) {
        let dir = data.path().join(&name);
        testkit::copy_tree(&fixtures::fixture(&format!("{RELEASE}/level_0/{name}")), &dir, &|bytes| bytes);
        fs::create_dir_all(dir.join("sled/blobs")).expect("writable");
        let catalog = json!({ "hash": "bdca62f23a37d7d0", "revision": 6 });
        assert_has(&inspected(&dir, "json").1[0]["catalog"], &catalog, &[], &name);
    }
    data
}

async fn assert_has_instances(rest: &str) {
    let expected = fixtures::json(&format!("{RELEASE}/level_0/expected.json"));
    let found = call("GET", &format!("{rest}/v1/instances"), "").await.json();
    assert_has(&found, &expected["native"]["/v1/instances"], NOT_STORED, "instances");
}

/// Keys need a higher feature level than 0.
async fn assert_stores_a_key(rest: &str) {
    assert_eq!(call("PUT", &format!("{rest}/v1/key?key=a"), r#"{"value":""}"#).await.status, 200);
}
