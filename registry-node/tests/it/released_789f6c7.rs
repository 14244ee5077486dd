//! Data written by the release at commit 789f6c7 must keep opening, whole.
//!
//! The files in `released_789f6c7/` come from that release's programs, and must never be regenerated with newer ones. They
//! are of the host in `cluster/tests/it/hosts/released.rs`. Its node is at feature level 7, and has rows in every table.
//! The records named `early` are in its snapshot, with a placement and a promoted deploy. Those named `late` are only in its
//! log, with a restart, a stop, a revocation and a transaction in parts.
//!
//! Each of the two has an instance, settings, a route, a certificate, a token with grants for keys and logs, and keys below
//! its name: `lock` has a holder and a waiter, `consul` is held by a session of Consul's API, and `delayed` has a lock delay.
//!
//! `expected.json` has the node's responses, the rows, the tokens' secrets and the sessions' ids, and `backup-5` is its
//! backup. The node was then killed with SIGKILL.

use serde_json::json;

use super::fixtures::{self, with_keys};

const RELEASE: &str = "released_789f6c7";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_opens_whole() {
    let stored = json!({
        "format": 4,
        "log_store": "sled",
        "snapshot": { "revision": 6 },
        "catalog": { "hash": "da27b82ffccc8d79", "revision": 12 },
    });
    let data = fixtures::unpack("released_789f6c7/node", &stored);
    with_keys::assert_opens_whole(RELEASE, &data).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_keys_is_restored_whole() {
    // The file omits the public key of the hosts' backups.
    with_keys::assert_restored_whole(RELEASE, "backup-5", &[("hosts", "backup-key")]).await;
}
