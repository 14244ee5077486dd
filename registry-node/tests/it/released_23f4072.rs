//! Data written by the release at commit 23f4072 must keep opening, whole.
//!
//! The files in `released_23f4072/` come from that release's programs, and must never be regenerated with newer ones. They
//! are of the host in `cluster/tests/it/hosts/released.rs`. Its node is at feature level 8. It was first rolled back to an
//! older copy of its directory, which raised the alarm and removed the policy from the route of `guarded`.
//!
//! The records named `early` are in its snapshot, and those named `late` are only in its log. They are like those in
//! `released_789f6c7.rs`. Each of the two also has settings of internal calls, a grant for its TCP port, the remaining time of
//! its lock delay, a drained host with limits, and a restart of `web`. The log also has a rotation of the backup key.
//!
//! `expected.json` also has history positions, of which `lost` is from before the rollback. `backup-6` is the node's backup.
//! The node was then killed with SIGKILL.

use serde_json::json;

use super::fixtures::{self, with_keys};

const RELEASE: &str = "released_23f4072";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_opens_whole() {
    let stored = json!({
        "format": 4,
        "log_store": "sled",
        "snapshot": { "revision": 1_000_000_009 },
        "catalog": { "hash": "514e9dd6aaefaf00", "revision": 1_000_000_017 },
    });
    let data = fixtures::unpack("released_23f4072/node", &stored);
    let node = with_keys::assert_opens_whole(RELEASE, &data).await;

    let cluster = node.read("/v1/cluster").await;
    let alarm = cluster["nodes"][0]["status"]["alarm"].as_str();
    assert!(alarm.is_some_and(|alarm| alarm.contains("the balancer first has seen writes")), "{cluster}");
    let expected = with_keys::expected(RELEASE);
    for (name, is_lost) in [("lost", true), ("early", false), ("late", false)] {
        let position = expected["histories"][name].as_str().expect("a position");
        let settings = node.read(&format!("/v1/settings?history={position}")).await;
        assert_eq!(settings["historyLost"] == true, is_lost, "{name}: {settings}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_settings_of_calls_is_restored_whole() {
    // The file omits the state of the hosts' backups, and the drains.
    let omitted = [
        ("hosts", "backup-key"),
        ("hosts", "backup-key/retired"),
        ("hosts", "backup/first"),
        ("pauses", "\tearly"),
        ("pauses", "\tlate"),
    ];
    with_keys::assert_restored_whole(RELEASE, "backup-6", &omitted).await;
}
