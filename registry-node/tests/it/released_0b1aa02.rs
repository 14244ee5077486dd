//! Data written by the release at commit 0b1aa02 must keep opening, whole.
//!
//! The files in `released_0b1aa02/` come from that release's programs, and must never be regenerated with newer ones. They
//! are of the host in `cluster/tests/it/hosts/released.rs`. Its node is at feature level 9, and `recover` created its cluster.
//!
//! The records named `early` are in its snapshot, and those named `late` are only in its log. They are like those in
//! `released_789f6c7.rs`. Each of the two also has:
//!
//! - Settings of internal calls, and a route that buffers requests.
//! - A drained host with a stopped balancer and two instances of `drained`, of which one is in its own maintenance.
//! - A lost balancer that belongs to no host.
//! - Three supervised copies of `shop`. An operator has drained one, put one in maintenance and changed the weight of one.
//!
//! `expected.json` also has the absent balancers, and `backup-6` is the node's backup. The node was then killed with SIGKILL.

use serde_json::json;

use super::fixtures::{self, with_keys};

const RELEASE: &str = "released_0b1aa02";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_opens_whole() {
    let stored = json!({
        "format": 4,
        "log_store": "sled",
        "snapshot": { "revision": 1_000_000_024 },
        "catalog": { "hash": "6a23eb22b1a21c92", "revision": 1_000_000_034 },
    });
    let data = fixtures::unpack("released_0b1aa02/node", &stored);
    let node = with_keys::assert_opens_whole(RELEASE, &data).await;
    node.assert_absent_balancers(&with_keys::expected(RELEASE)["absent"]).await;
}

/// It takes a minute, because the restore waits that long for the supervisor of `shop`.
#[cfg(feature = "system-tests")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_drained_hosts_and_supervised_copies_is_restored_whole() {
    // The file omits the keys of the hosts' backups, the source of the recovery, and the drains.
    let omitted = [
        ("hosts", "backup-key"),
        ("hosts", "backup-key/retired"),
        ("hosts", "rebuilt-from"),
        ("pauses", "\tearly"),
        ("pauses", "\tlate"),
    ];
    with_keys::assert_restored_whole(RELEASE, "backup-6", &omitted).await;
}
