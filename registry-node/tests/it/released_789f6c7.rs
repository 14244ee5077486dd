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

use serde_json::{Value, json};

use super::fixtures::{self, NOT_RESTORED, NOT_STORED, ROOT, Secured, assert_has, get, restore};
use super::wire::call_with_headers;

fn expected() -> Value {
    fixtures::json("released_789f6c7/expected.json")
}

async fn read(node: &Secured, path: &str) -> Value {
    get(&format!("{}{path}", node.cluster.nodes[0].rest), ROOT).await.json()
}

/// Acquires or releases a lock, and returns the response.
async fn change_lock(node: &Secured, verb: &str, key: &str, session: &Value) -> Value {
    let url = format!("{}/v1/locks/{verb}", node.cluster.nodes[0].rest);
    let headers = [("authorization", &*format!("Bearer {ROOT}")), ("content-type", "application/json")];
    let body = json!({ "key": key, "session": session }).to_string();
    let reply = call_with_headers("POST", &url, &headers, body.as_bytes(), false).await;
    assert_eq!(reply.status, 200, "{verb} {key}: {}", reply.json());
    reply.json()
}

async fn assert_stored(node: &Secured, expected: &Value) {
    node.assert_whole_with_tables(expected, NOT_STORED).await;
    for (path, response) in expected["store"].as_object().expect("responses by path") {
        assert_has(&read(node, path).await, response, &[], path);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directory_opens_whole() {
    let stored = json!({
        "format": 4,
        "log_store": "sled",
        "snapshot": { "revision": 6 },
        "catalog": { "hash": "da27b82ffccc8d79", "revision": 12 },
    });
    let data = fixtures::unpack("released_789f6c7/node", &stored);
    let expected = expected();
    let mut node = Secured::start(&data).await;
    assert_stored(&node, &expected).await;
    node.kill_and_restart().await;
    assert_stored(&node, &expected).await;

    // No response lists the lock delays or names the waiters.
    for (name, sessions) in expected["sessions"].as_object().expect("sessions by name") {
        let delayed = change_lock(&node, "acquire", &format!("{name}/delayed"), &sessions["holder"]).await;
        assert!(delayed["acquired"] != true && delayed["holder"].is_null(), "{delayed}");
        change_lock(&node, "release", &format!("{name}/lock"), &sessions["holder"]).await;
        let entry = read(&node, &format!("/v1/key?key={name}/lock")).await;
        assert_eq!(entry["entry"]["session"], sessions["waiter"], "{entry}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_with_keys_is_restored_whole() {
    let data = tempfile::tempdir().expect("a directory");
    let node = Secured::start(&data).await;
    restore(&node.cluster, "released_789f6c7/backup-5", &["--token", ROOT]).await;
    let mut expected = expected();
    // The file omits the public key of the hosts' backups.
    expected["tables"]["hosts"].as_object_mut().expect("values by key").remove("backup-key");
    // A restore rebuilds the claims from the routes, with new revisions.
    node.assert_whole_with_tables(&expected, &[NOT_RESTORED, &["claims"]].concat()).await;

    // A backup has no sessions, and none of the keys that their end would delete.
    let mut keys = expected["store"]["/v1/keys"]["entries"].clone();
    keys.as_array_mut().expect("a list").retain(|entry| entry["session"].is_null());
    assert_has(&read(&node, "/v1/keys").await["entries"], &keys, &["createRev", "modRev"], "keys");
    let locks = read(&node, "/v1/locks").await;
    assert!(locks["recoveryWaitMs"].as_u64() > Some(0), "the old holders may still be working: {locks}");
}
