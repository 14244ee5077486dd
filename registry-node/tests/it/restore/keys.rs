//! The key store in backups, restores, recoveries and snapshots.

use std::time::{Duration, SystemTime};

use flux::{Acquisition, Client};
use serde_json::json;

use crate::ctl::ctl;
use crate::node::Cluster;

const TTL: Duration = Duration::from_secs(600);

fn client(url: &str) -> Client {
    Client::builder([url]).build().expect("a client")
}

async fn put(client: &Client, key: &str, bytes: usize) {
    client.keys().put(key, vec![b'#'; bytes]).await.expect("it is written");
}

/// Returns each key with the length of its value.
async fn contents(client: &Client) -> Vec<String> {
    let entries = client.keys().list("").await.expect("a list").value;
    entries.iter().map(|entry| format!("{}={}", entry.key, entry.value.len())).collect()
}

fn now_us() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().expect("a date").as_micros() as u64
}

/// Checks that locks wait for an operator, and then get numbers above `floor`.
async fn expect_wait(url: &str, floor: u64) {
    let lock = client(url).lock("job");
    let early = lock.try_acquire().await.expect("an answer");
    assert!(matches!(early, Acquisition::Unavailable(why) if why.contains("end-wait")));
    ctl(url, &["kv", "end-wait"]).await.expect(0, "");
    assert!(lock.acquire().await.expect("it is free").fence() > floor);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_spares_a_live_store_and_fences_a_new_one() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = &dir.path().join("backup").display().to_string();
    let cluster = Cluster::start(1, &[]).await;
    let url = &cluster.nodes[0].grpc;
    let old = client(url);
    for (key, bytes) in [("big1", 512 << 10), ("big2", 512 << 10), ("changed", 4), ("gone", 0), ("held", 4)] {
        put(&old, key, bytes).await;
    }
    let saved = contents(&old).await;
    let _job = old.lock("job").ttl(TTL).value("j").acquire().await.expect("it is free");
    ctl(url, &["snapshot", "save", file]).await.expect(0, "");
    let shown = ctl(url, &["snapshot", "inspect", file]).await.out;
    assert!(shown.contains("524288 bytes") && !shown.contains("####"), "{shown}");

    put(&old, "changed", 5).await;
    put(&old, "held", 1).await;
    put(&old, "new", 1).await;
    old.keys().delete("gone").await.expect("it is deleted");
    let held = old.lock("held").ttl(TTL).value("h").acquire().await.expect("it is free");
    let live = contents(&old).await;
    let replace = ["-o", "json", "snapshot", "restore", file, "--replace", "--yes"];
    ctl(url, &replace).await.expect(0, "--revert keys");
    ctl(url, &[&replace[..], &["--revert=keys", "--dry-run"]].concat()).await.expect(0, "");
    assert_eq!(contents(&old).await, live);
    let done = ctl(url, &[&replace[..], &["--revert=keys"]].concat()).await.expect(0, "held as a lock");
    assert_eq!(done.json()["kinds"]["key"], json!({ "restored": 2, "kept": 2, "removed": 1, "skipped": 2 }));
    assert_eq!(contents(&old).await[2..], ["changed=4", "gone=0", "held=1", "job=1"]);
    assert_eq!(
        old.keys().get("held").await.expect("a read").value.map(|entry| entry.fence),
        Some(held.fence())
    );
    drop(cluster);

    let restore = ["snapshot", "restore", file];
    let mut cluster = Cluster::start(1, &["--key-store-bytes-max", "1048576"]).await;
    let (url, floor) = (&cluster.nodes[0].grpc.clone(), now_us());
    ctl(url, &restore).await.expect(6, "the limit is 1048576");
    assert!(contents(&client(url)).await.is_empty());
    cluster.nodes[0].set_flag("--key-store-bytes-max", None);
    cluster.nodes[0].restart_with(&[]).await;
    ctl(url, &restore).await.expect(0, "no lock is granted for 10m");
    assert_eq!(contents(&client(url)).await, saved);
    expect_wait(url, floor).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn large_store_spaces_its_snapshots_and_survives_a_recovery() {
    let mut cluster = Cluster::start(1, &["--snapshot-every", "5"]).await;
    let node = &mut cluster.nodes[0];
    let (url, dir) = (&node.grpc.clone(), node.dir().display().to_string());
    let old = client(url);
    for key in ["a", "b", "c"] {
        put(&old, key, 512 << 10).await;
    }
    ctl(url, &["snapshot", "take"]).await.expect(0, "");
    for bytes in 0..100 {
        put(&old, "small", bytes).await;
    }
    let saved = contents(&old).await;
    let _job = old.lock("job").ttl(TTL).acquire().await.expect("it is free");
    node.stop().await;

    let offline =
        |args: &[&str]| String::from_utf8(crate::offline::registry_node(args).stdout).expect("text");
    let report: serde_json::Value =
        serde_json::from_str(&offline(&["inspect", &dir, "-o", "json"])).expect("JSON");
    let index = |of: &str| report[of]["last"]["index"].as_u64().expect("an index");
    assert!(index("catalog") - index("snapshot") >= 90, "{report}");
    let log = offline(&["inspect", &dir, "--log"]);
    assert!(log.contains("small") && !log.contains("####"), "{log}");
    let floor = now_us();
    let told = offline(&["recover", &dir, "--yes"]);
    assert!(told.contains("No lock is granted for 600 s"), "{told}");
    node.spawn();
    node.wait_ready().await;
    assert_eq!(contents(&client(url)).await, saved);
    expect_wait(url, floor).await;
}
