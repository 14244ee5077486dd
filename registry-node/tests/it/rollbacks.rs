//! Nodes that return to old copies of their data, and the followers that have seen later writes.

use std::collections::BTreeMap;
use std::time::Duration;

use flux::tables::{RowWrite, Table};
use flux::{Client, Instance, KeySelector, SettingsChange, Transport, View};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::middlebox::{Middlebox, Mode};
use tokio::time::timeout;

use super::corruption::copy;
use super::ctl::ctl;
use super::node::{Cluster, Node, TEST_TIMEOUT, until};
use super::server_sent::Events;
use super::wire::{call, metric};

/// Copies the data of a running node while it is frozen, which is in the middle of its leadership.
fn snapshot(node: &Node) -> TempDir {
    let old = tempfile::tempdir().expect("a directory");
    node.pause();
    copy(&node.dir(), old.path());
    node.resume();
    old
}

/// Returns a stopped node to its copy, and starts it.
fn restore(node: &mut Node, old: &TempDir) {
    node.wipe();
    copy(old.path(), &node.dir());
    node.spawn();
}

/// Adds each name to every feed.
async fn write(node: &Node, names: &[&str]) {
    let client = Client::connect([node.rest.clone()]).expect("a client");
    for name in names {
        let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 3_600_000 }).to_string();
        assert_eq!(call("PUT", &format!("{}/v1/instances/{name}", node.rest), &body).await.status, 201);
        client.set_service_settings(name, SettingsChange::default().min_ready(1)).await.expect("a write");
        client.write_rows(Table::Certificates, vec![RowWrite::put(*name, "x")]).await.expect("a write");
        client.keys().put(name, "x").await.expect("a write");
    }
}

async fn get(node: &Node, path: &str) -> Value {
    call("GET", &format!("{}{path}", node.rest), "").await.json()
}

/// A client that follows every feed.
struct Follower {
    watches: (flux::Watch, flux::SettingsWatch, flux::tables::TableWatch, flux::KeyWatch),
    view: View,
    settings: flux::Settings,
    rows: BTreeMap<String, flux::tables::Row>,
    keys: BTreeMap<String, flux::KeyEntry>,
}

impl Follower {
    fn new(url: &str, transport: Transport) -> Follower {
        let client = Client::builder([url]).transport(transport).build().expect("a client");
        let (table, keys) =
            (client.watch_table(Table::Certificates, ""), client.keys().watch(KeySelector::prefix("")));
        let (view, settings, rows, copy) = Default::default();
        Follower {
            watches: (client.watch(None), client.watch_settings(), table, keys),
            view,
            settings,
            rows,
            keys: copy,
        }
    }

    fn names(&self) -> [Vec<&String>; 4] {
        let instances = self.view.instances().keys().collect();
        [
            instances,
            self.settings.services.keys().collect(),
            self.rows.keys().collect(),
            self.keys.keys().collect(),
        ]
    }

    /// Applies updates until every feed has exactly `names`.
    async fn until(&mut self, names: &[&str]) {
        let follow = async {
            while self.names().iter().any(|feed| feed != names) {
                let (instances, settings, table, keys) = &mut self.watches;
                tokio::select! {
                    update = instances.next() => { self.view.apply(&update); }
                    update = settings.next() => self.settings = update,
                    update = table.next() => { update.apply_to(&mut self.rows); }
                    update = keys.next() => update.expect("an update").apply_to(&mut self.keys),
                }
            }
        };
        let is_done = timeout(TEST_TIMEOUT, follow).await.is_ok();
        assert!(is_done, "the feeds have {:?}, not {names:?}", self.names());
    }
}

/// The new history ends before the lost one, at the same revisions, or after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_feed_starts_again_after_a_rollback() {
    for later in [&["x"][..], &["x", "y"], &["x", "y", "z"]] {
        // The followers must not reach the node at its advertised address.
        let mut cluster = Cluster::start(1, &["--advertise", "127.255.255.254"]).await;
        let node = &mut cluster.nodes[0];
        write(node, &["a"]).await;
        let old = snapshot(node);
        let address = node.rest.trim_start_matches("http://").parse().expect("an address");
        let front = Middlebox::before(address, Mode::Pass).await;
        let mut followers =
            [Transport::Grpc, Transport::Rest].map(|transport| Follower::new(&front.url, transport));
        write(node, &["b", "c"]).await;
        for follower in &mut followers {
            follower.until(&["a", "b", "c"]).await;
        }
        let last_event = Events::open(&format!("{}/v1/watch?history=none", node.rest)).await.next().await.id;

        front.set(Mode::Refuse);
        node.kill();
        restore(node, &old);
        node.wait_ready().await;
        write(node, later).await;
        front.set(Mode::Pass);
        for follower in &mut followers {
            follower.until(&[&["a"][..], later].concat()).await;
        }
        let resumed =
            Events::open_after(&format!("{}/v1/watch", node.rest), last_event.as_deref()).await.next().await;
        assert!(resumed.data["reset"].is_object(), "{resumed:?}");
        assert_eq!(metric(&node.rest, "registry_rolled_back").await, 0, "only the roster gives evidence");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn participant_reveals_a_rollback_and_fencing_numbers_jump() {
    let mut cluster = Cluster::start(1, &[]).await;
    let node = &mut cluster.nodes[0];
    let client = Client::connect([node.rest.clone()]).expect("a client");
    let lock = client.lock("lock").ttl(Duration::from_secs(60));
    lock.acquire().await.expect("a lock").release().await.expect("a release");
    let old = snapshot(node);
    // It joins after the copy was taken, so the restored roster lacks it.
    let participant = client.participate("edge", None);
    let mut feed = participant.feed(false);
    write(node, &["a"]).await;
    let held = lock.acquire().await.expect("a lock");
    let revision = client.list(None).await.expect("a list").revision;
    let mut step = timeout(TEST_TIMEOUT, feed.next()).await.expect("a step");
    while step.position.revision < revision {
        step = timeout(TEST_TIMEOUT, feed.next()).await.expect("a step");
    }
    participant.report(|report| report.set_position(&step.position));

    node.kill();
    restore(node, &old);
    node.until_logged("the registry was rolled back").await;
    let doctor = ctl(&node.rest, &["doctor"]).await.expect(1, "");
    assert!(doctor.out.contains("rolled back to older data: the balancer edge"), "{doctor:?}");
    assert_eq!(metric(&node.rest, "registry_rolled_back").await, 1);

    // The participant has not applied its reset, so its revision is from the lost history.
    write(node, &["b"]).await;
    ctl(&node.rest, &["wait", "b", "--deadline", "1s"]).await.expect(4, "edge");

    assert!(matches!(lock.try_acquire().await.expect("a response"), flux::Acquisition::Unavailable(_)));
    ctl(&node.rest, &["kv", "end-wait"]).await.expect(0, "");
    assert!(lock.acquire().await.expect("a lock").fence() > held.fence() + 1_000_000);

    assert_eq!(ctl(&node.rest, &["cluster", "clear-alarm", "-o", "json"]).await.json()["cleared"], true);
    // The participant keeps sending its lost position meanwhile.
    ctl(&node.rest, &["wait", "b", "--deadline", "1s"]).await.expect(4, "edge");
    assert_eq!(get(node, "/v1/status").await["alarm"], Value::Null);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_keeps_its_service_internal_if_the_setting_was_lost() {
    let mut cluster = Cluster::start(1, &[]).await;
    let node = &mut cluster.nodes[0];
    write(node, &["a"]).await;
    let old = snapshot(node);
    ctl(&node.rest, &["service", "set", "pay", "--internal"]).await.expect(0, "");
    let settings = get(node, "/v1/services/pay/settings").await;
    node.kill();
    restore(node, &old);
    node.wait_ready().await;
    write(node, &["b", "c"]).await;

    let mark = format!("{}:2", settings["header"]["clusterId"].as_str().expect("an id"));
    let client = Client::connect([node.rest.clone()]).expect("a client");
    let mut instance = Instance::new("pay", "127.0.0.1", 1);
    instance.metadata.insert("flux.internal".into(), mark.clone());
    instance
        .metadata
        .insert("flux.internal-history".into(), settings["history"].as_str().expect("a position").into());
    let _registration = client.register(instance).await.expect("a registration");
    let (participant, mut view) = (client.participate("edge", None), View::default());
    view.apply(&timeout(TEST_TIMEOUT, participant.feed(false).next()).await.expect("a step").instances[0]);
    let sent = view.instances().values().find(|it| it.service == "pay").expect("the instance");
    assert_eq!(sent.metadata["flux.internal"], mark.replace(":2", "/lost:0"));
}

/// The leader would send the intact node its log, or with a short log a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn intact_node_keeps_the_writes_that_a_restored_majority_has_lost() {
    for flags in [&[][..], &["--snapshot-every", "5", "--log-keep", "1"]] {
        let mut cluster = Cluster::start(3, flags).await;
        write(&cluster.nodes[0], &["a"]).await;
        let copies = [0, 1].map(|index| snapshot(&cluster.nodes[index]));
        write(&cluster.nodes[2], &["lost"]).await;
        assert_eq!(get(&cluster.nodes[2], "/v1/instances/lost").await["instance"]["id"], "lost");
        assert_eq!(cluster.nodes[2].stop().await, Some(0));
        cluster.nodes[..2].iter_mut().for_each(Node::kill);
        cluster.nodes.iter_mut().zip(&copies).for_each(|(node, old)| restore(node, old));
        cluster.wait_ready().await;
        write(&cluster.nodes[0], &["x", "y", "z"]).await;

        cluster.nodes[2].spawn();
        cluster.nodes[2].until_logged("has acknowledged writes that the cluster has lost").await;
        let restored = &cluster.nodes[0];
        until("the alarm is raised", async || metric(&restored.rest, "registry_rolled_back").await == 1)
            .await;
        let doctor = ctl(&restored.rest, &["doctor"]).await.expect(1, "").out;
        assert!(doctor.contains("node 3 has seen writes") && doctor.contains("node 3: "), "{doctor}");
        assert!(!doctor.contains("cluster replace") && !doctor.contains("no contact"), "{doctor}");

        cluster.nodes[2].kill();
        let dir = cluster.nodes[2].dir();
        let kept = super::offline::inspected(&dir, "--catalog").1[0]["instances"].to_string();
        assert!(kept.contains(r#""lost""#) && !kept.contains(r#""z""#), "{kept}");
    }
}

#[tokio::test]
async fn malformed_position_is_refused() {
    let cluster = Cluster::start(1, &[]).await;
    let refused = get(&cluster.nodes[0], "/v1/watch?history=yesterday").await;
    assert!(
        refused["detail"].as_str().is_some_and(|it| it.contains("is not a history position")),
        "{refused}"
    );
}
