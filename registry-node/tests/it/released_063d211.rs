//! Data written by the release at commit 063d211 must keep opening, whole.
//!
//! The files in `released_063d211/` come from that release's programs, and must never be regenerated with newer ones. They
//! are of the host in `cluster/tests/it/hosts/released.rs`. Its node is at feature level 4, and has rows in every table.
//! The instance, settings, route, certificate and token named `early` are in its snapshot, with a promoted deploy and a
//! pause. Those named `late` are only in its log, with a resume, a stop, a pause, an invitation and a rollback.
//!
//! `expected.json` has the node's responses, the rows and the tokens' secrets, and `backup-4` is its backup. The node was
//! then killed with SIGKILL.

use serde_json::json;

use super::fixtures::{self, NOT_RESTORED, NOT_STORED, ROOT, Secured, restore};

async fn assert_whole(node: &Secured, ignored: &[&str]) {
    node.assert_whole_with_tables(&fixtures::json("released_063d211/expected.json"), ignored).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_opens_whole() {
    let stored = json!({
        "format": 4,
        "log_store": "sled",
        "snapshot": { "revision": 6 },
        "catalog": { "hash": "b42f8747ba92d9be", "revision": 12 },
    });
    let data = fixtures::unpack("released_063d211/node", &stored);
    let mut node = Secured::start(&data).await;
    assert_whole(&node, NOT_STORED).await;
    node.kill_and_restart().await;
    assert_whole(&node, NOT_STORED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_tables_is_restored_whole() {
    let data = tempfile::tempdir().expect("a directory");
    let node = Secured::start(&data).await;
    restore(&node.cluster, "released_063d211/backup-4", &["--token", ROOT]).await;
    // A restore rebuilds the claims from the routes, with new revisions.
    assert_whole(&node, &[NOT_RESTORED, &["claims"]].concat()).await;
}
