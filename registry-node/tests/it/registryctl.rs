//! Runs `registryctl` against real nodes and checks its effects, output and exit codes.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use flux::{Client, Instance, WriteOptions};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{interval, sleep};
use tokio_util::sync::CancellationToken;

use super::ctl::{ctl, ctl_until};
use super::leases;
use super::node::{Cluster, Node, turn, until};
use super::wire::{call, try_call};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn instance_is_registered_updated_and_deregistered() {
    let cluster = Cluster::start(1, &[]).await;
    let node = cluster.nodes[0].rest.as_str();
    let instance = async |id: &str| call("GET", &format!("{node}/v1/instances/{id}"), "").await;

    let full = [
        "register",
        "web",
        "--id",
        "a",
        "--url",
        "http://10.0.0.7:8082",
        "--ttl",
        "1h",
        "--weight",
        "7",
        "--zone",
        "z1",
        "--version",
        "1.2",
        "--tag",
        "blue",
        "--tag",
        "new",
        "--meta",
        "rack=4",
        "--meta",
        "note=a=b",
        "--health-path",
        "/up",
        "--why",
        "moved here",
        "-o",
        "json",
    ];
    let registered = ctl(node, &full).await.expect(0, "a expires in 1h unless").json();
    let record = &registered["instance"];
    assert_eq!(record["host"], "10.0.0.7");
    assert_eq!(
        (&record["port"], &record["ttl_ms"], &record["weight"]),
        (&8082.into(), &3_600_000.into(), &7.into())
    );
    assert_eq!(record["metadata"], serde_json::json!({"rack": "4", "note": "a=b"}));
    let kept = instance("a").await.json();
    assert_eq!(kept["instance"]["changed"]["why"], "moved here");
    let by = kept["instance"]["changed"]["by"].as_str().unwrap_or_default();
    assert!(by.starts_with("registryctl"), "{by}");
    assert_eq!(kept["instance"]["tags"], serde_json::json!(["blue", "new"]));

    let named = ctl(node, &["register", "web", "--host", "h", "--port", "80"]).await.expect(0, "30s");
    assert!(named.out.contains("web-h-80  web      up"), "{named:?}");
    ctl(node, &["register", "web", "--id", "a", "--host", "h", "--port", "1", "--if-absent"])
        .await
        .expect(6, "--if-absent");
    ctl(node, &["register", "web", "--id", "b"]).await.expect(2, "give --host and --port, or --url");
    ctl(node, &["register", "web", "--url", "nonsense"]).await.expect(2, "is not a valid URL");
    ctl(node, &["register", "web", "--host", "h", "--port", "1", "--ttl", "1s"]).await.expect(2, "ttl_ms");
    ctl(node, &["register", "web", "--meta", "=x"]).await.expect(2, "expected KEY=VALUE");

    for (args, status) in [
        (vec!["drain", "a", "--why", "deploy 42"], "draining"),
        (vec!["maintenance", "a"], "maintenance"),
        (vec!["up", "a"], "up"),
        (vec!["status", "a", "draining"], "draining"),
    ] {
        let marked = ctl(node, &[&args[..], &["-o", "json"]].concat()).await.expect(0, "").json();
        assert_eq!(marked["instance"]["status"], status);
        assert_eq!(marked["instance"]["reg_rev"], record["reg_rev"]);
    }
    ctl(node, &["drain", "unknown"]).await.expect(3, "\"unknown\" is not registered");
    ctl(node, &["up", "a", "--reg-rev", "77"]).await.expect(6, "omit --reg-rev");
    ctl(node, &["deregister", "a", "--reg-rev", "77"]).await.expect(6, "omit --reg-rev");
    let gone = ctl(node, &["deregister", "a", "--why", "done", "-o", "json"]).await.expect(0, "").json();
    assert_eq!(gone["found"], true);
    assert_eq!(instance("a").await.status, 404);
    ctl(node, &["deregister", "a"]).await.expect(3, "\"a\" is not registered");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn register_keep_runs_until_interrupted() {
    let cluster = Cluster::start(1, &[]).await;
    let node = cluster.nodes[0].rest.clone();
    let url = format!("{node}/v1/instances/k");
    let stop = CancellationToken::new();
    let args = ["register", "web", "--id", "k", "--host", "h", "--port", "1", "--ttl", "3s", "--keep"];
    let meanwhile = async {
        let registration = async || {
            let known = call("GET", &url, "").await;
            (known.status == 200).then(|| known.json()["instance"]["regRev"].clone())
        };
        let first = until("the instance is registered", &registration).await;
        // Deregister the instance externally. The command must register it again.
        assert_eq!(call("DELETE", &url, "").await.status, 200);
        until("it is registered again", async || registration().await.is_some_and(|now| now != first)).await;
        stop.cancel();
    };
    let (output, ()) = tokio::join!(ctl_until(&node, &args, stop.clone()), meanwhile);
    let output = output.expect(0, "k is deregistered");
    assert!(
        output.err.contains("k is not acknowledged") && output.err.contains("draining for 500ms"),
        "{output:?}"
    );
    assert!(output.out.contains("k   web      up      http://h:1"), "{output:?}");
    assert_eq!(call("GET", &url, "").await.status, 404);
}

/// `leases release` expires the leases that mass-expiry protection is delaying, even when sent to a follower.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_leases_are_released() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let (leader, follower) =
        (cluster.nodes[leader].rest.clone(), cluster.nodes[(leader + 1) % 3].rest.clone());
    let none = ctl(&follower, &["leases", "release", "-o", "json"]).await.expect(0, "").json();
    assert_eq!(none["released"], 0, "{none}");
    leases::register_all(&leader).await;
    leases::await_brake(&cluster.nodes).await;
    let (braked, mut released) = (Instant::now(), 0);
    while leases::listed(&leader).await > 0 {
        // Repeat for leases that lapse slightly later.
        let output = ctl(&follower, &["leases", "release", "-o", "json"]).await.expect(0, "");
        released += output.json()["released"].as_u64().expect("a number");
        assert!(braked.elapsed() < leases::TTL * 3 / 4, "some expiries are still delayed");
        sleep(Duration::from_millis(50)).await;
    }
    assert!(released > 0, "the number of released leases is reported");
    let log: String = cluster.nodes.iter().map(Node::log).collect();
    assert!(log.contains("expiry is paused") && log.contains("released by an operator"), "{log}");
    let table = ctl(&leader, &["leases", "release"]).await.expect(0, "");
    assert!(table.out.starts_with("LEADER  RELEASED\n"), "{table:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_and_past_revisions_are_served_until_compacted() {
    let mut cluster = Cluster::start(1, &[]).await;
    let node = cluster.nodes[0].rest.clone();
    let at = ["--host", "h", "--port", "1", "--ttl", "1h"];
    let clock_ms = || SystemTime::UNIX_EPOCH.elapsed().expect("the clock is after 1970").as_millis() as u64;
    let begun_ms = clock_ms();
    ctl(&node, &[&["register", "web", "--id", "a", "--why", "first"], &at[..]].concat()).await.expect(0, "");
    ctl(&node, &[&["register", "api", "--id", "b"], &at[..]].concat()).await.expect(0, "");
    ctl(&node, &["drain", "a", "--why", "deploy 42"]).await.expect(0, "");
    ctl(&node, &[&["register", "api", "--id", "a", "--zone", "z2"], &at[..]].concat()).await.expect(0, "");
    ctl(&node, &["deregister", "b"]).await.expect(0, "");

    let history = ctl(&node, &["history", "a", "-o", "json"]).await.expect(0, "").json();
    // The node runs on this machine, so it uses the same clock.
    let stamps = history["changes"].as_array().expect("changes").iter().filter_map(|it| it["at_ms"].as_u64());
    let stamps: Vec<u64> = [begun_ms].into_iter().chain(stamps).chain([clock_ms()]).collect();
    assert!(stamps.len() == 2 + 4 && stamps.is_sorted(), "{stamps:?}");
    let history: Vec<(u64, String, String, String)> = history["changes"]
        .as_array()
        .expect("changes")
        .iter()
        .map(|change| {
            let text = |key: &str| change[key].as_str().unwrap_or_default().to_owned();
            (
                change["revision"].as_u64().expect("a revision"),
                text("type"),
                text("why"),
                change["changed"].to_string(),
            )
        })
        .collect();
    let want = [
        (1, "put", "first", "[]"),
        (3, "put", "deploy 42", r#"["status"]"#),
        (4, "delete", "", "[]"),
        (4, "put", "", r#"["service","status","zone"]"#),
    ];
    let want = want.map(|(revision, kind, why, changed)| {
        (revision, kind.to_owned(), why.to_owned(), changed.to_owned())
    });
    assert_eq!(history, want);
    let history = ctl(&node, &["history", "a"]).await.expect(0, "").out;
    assert!(history.contains("status up -> draining") && history.contains("registryctl"), "{history}");
    ctl(&node, &["history", "a", "--limit", "2"]).await.expect(0, "older changes are omitted");
    ctl(&node, &["history", "unknown"]).await.expect(3, "has no history since revision 0");

    let ids = async |args: &[&str]| {
        let listed = ctl(&node, &[&["instances", "-o", "json"], args].concat()).await.expect(0, "").json();
        let same = ctl(&node, &[&["list", "-o", "json"], args].concat()).await.expect(0, "").json();
        assert_eq!(same["instances"], listed["instances"], "list is an alias of instances");
        let ids = listed["instances"].as_array().expect("instances").iter();
        let ids = ids
            .map(|i| format!("{}:{}:{}", i["id"], i["service"], i["status"]).replace('"', ""))
            .collect::<Vec<_>>();
        (listed["revision"].as_u64().expect("a revision"), ids.join(" "))
    };
    assert_eq!(ids(&["--at", "1"]).await, (1, "a:web:up".into()));
    assert_eq!(ids(&["--at", "3"]).await, (3, "a:web:draining b:api:up".into()));
    assert_eq!(ids(&["api", "--at", "4"]).await, (4, "a:api:up b:api:up".into()));
    assert_eq!(ids(&["--at", "5"]).await, ids(&[]).await);
    ctl(&node, &["instances", "web", "--at", "4"]).await.expect(3, "was registered at revision 4");
    ctl(&node, &["instances", "--at", "6"]).await.expect(2, "the catalog is at revision 5");
    let by_rest = call("GET", &format!("{node}/v1/services/api?at=2"), "").await.json();
    assert_eq!((&by_rest["instances"][0]["id"], &by_rest["header"]["revision"]), (&"b".into(), &"2".into()));

    // After a restart, the event history starts at the snapshot. Earlier revisions must be rejected.
    assert_eq!(call("POST", &format!("{node}/v1/snapshot"), "").await.status, 200);
    cluster.nodes[0].kill();
    cluster.nodes[0].spawn();
    cluster.wait_ready().await;
    ctl(&node, &["instances", "--at", "3"]).await.expect(3, "the oldest revision on this node is 5");
    let gone = call("GET", &format!("{node}/v1/instances?at=3"), "").await;
    assert_eq!((gone.status, &gone.json()["code"]), (410, &"COMPACTED".into()));
    assert_eq!(ids(&["--at", "5"]).await, (5, "a:api:up".into()));
    ctl(&node, &["history", "a"]).await.expect(0, "at revision 4, predates this node's history");
    ctl(&node, &["history", "b"]).await.expect(3, "has no history since revision 5");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_is_saved_inspected_and_restored() {
    const COUNT: usize = 1_500;
    let _turn = turn().await;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("b.snapshot").display().to_string();
    let (cluster_id, records) = {
        let cluster = Cluster::start(1, &[]).await;
        let node = cluster.nodes[0].rest.clone();
        let mut extra = vec!["register", "web", "--id", "kept", "--host", "h", "--port", "1", "--ttl", "1h"];
        extra.extend(["--why", "the first", "--status", "maintenance", "--meta", "a=b"]);
        ctl(&node, &extra).await.expect(0, "");
        fill(&node, COUNT).await;
        let saved = ctl(&node, &["snapshot", "save", &file, "-o", "json"]).await.expect(0, "").json();
        assert_eq!((&saved["count"], &saved["revision"]), (&(COUNT + 1).into(), &(COUNT + 1).into()));
        ctl(&node, &["snapshot", "save", &file]).await.expect(6, "--force");
        ctl(&node, &["snapshot", "save", &file, "--force"]).await.expect(0, "");
        // The REST API returns the same backup.
        let by_rest = call("GET", &format!("{node}/v1/snapshot"), "").await;
        let rest = dir.path().join("rest.snapshot").display().to_string();
        std::fs::write(&rest, &by_rest.body).expect("the file is writable");
        let of = async |file: &str| {
            ctl("http://127.0.0.1:1", &["snapshot", "inspect", file, "-o", "json"]).await.expect(0, "").json()
        };
        let (by_ctl, by_rest) = (of(&file).await, of(&rest).await);
        assert_eq!(by_ctl["instances"], by_rest["instances"]);
        let shown = ctl("http://127.0.0.1:1", &["snapshot", "inspect", &file]).await.expect(0, "").out;
        assert!(shown.contains("SERVICE") && shown.contains("web"), "{shown}");
        ctl(&node, &["snapshot", "take"]).await.expect(0, "");
        assert_eq!(
            std::fs::read_dir(dir.path()).expect("the path exists").count(),
            2,
            "no temporary file remains"
        );
        (by_ctl["cluster_id"].clone(), by_ctl["instances"].clone())
    };

    // Corruption is reported before any node is contacted.
    let whole = std::fs::read(&file).expect("the path exists");
    let mut bad = whole.clone();
    bad[whole.len() / 2] ^= 1;
    let damaged = dir.path().join("damaged").display().to_string();
    std::fs::write(&damaged, bad).expect("the file is writable");
    ctl("http://127.0.0.1:1", &["snapshot", "inspect", &damaged]).await.expect(6, "damaged at byte");
    ctl("http://127.0.0.1:1", &["snapshot", "restore", &damaged]).await.expect(6, "damaged at byte");
    ctl("http://127.0.0.1:1", &["snapshot", "inspect", "/nowhere"]).await.expect(3, "snapshot save FILE");

    let cluster = Cluster::start(3, &[]).await;
    let node = cluster.nodes[0].rest.clone();
    let restored = ctl(&node, &["snapshot", "restore", &file, "-o", "json"])
        .await
        .expect(0, cluster_id.as_str().expect("an id"))
        .json();
    assert_eq!((&restored["restored"], &restored["kept"]), (&(COUNT + 1).into(), &0.into()));
    let without_tokens = |records: &Value| {
        let records = records.as_array().expect("records").iter().cloned();
        records
            .map(|mut record| {
                (record["reg_rev"], record["mod_rev"]) = (0.into(), 0.into());
                record
            })
            .collect::<Vec<Value>>()
    };
    for node in &cluster.nodes {
        let listed = ctl(&node.rest, &["instances", "-o", "json"]).await.expect(0, "").json();
        assert_eq!(without_tokens(&listed["instances"]), without_tokens(&records));
    }
    let changed =
        call("GET", &format!("{node}/v1/instances/kept"), "").await.json()["instance"]["changed"].clone();
    assert_eq!(changed["why"], "the first");
    assert!(changed["by"].as_str().unwrap_or_default().starts_with("registryctl"), "{changed}");

    // A non-empty catalog is not overwritten by default.
    ctl(&node, &["snapshot", "restore", &file]).await.expect(6, "--keep");
    ctl(&node, &["snapshot", "restore", &file, "--replace"]).await.expect(2, "--yes");
    ctl(&node, &["up", "kept", "--why", "it lives here"]).await.expect(0, "");
    ctl(&node, &["deregister", "f0"]).await.expect(0, "");
    ctl(&node, &["register", "web", "--id", "new", "--url", "http://h:2", "--ttl", "1h"]).await.expect(0, "");
    let kept = ctl(&node, &["snapshot", "restore", &file, "--keep", "-o", "json"]).await.expect(0, "").json();
    assert_eq!((&kept["restored"], &kept["kept"], &kept["removed"]), (&1.into(), &COUNT.into(), &0.into()));
    assert_eq!(
        call("GET", &format!("{node}/v1/instances/kept"), "").await.json()["instance"]["status"],
        "UP"
    );
    let replaced = ctl(&node, &["snapshot", "restore", &file, "--replace", "--yes", "-o", "json"])
        .await
        .expect(0, "")
        .json();
    assert_eq!((&replaced["restored"], &replaced["removed"]), (&(COUNT + 1).into(), &1.into()));
    let listed = ctl(&node, &["instances", "-o", "json"]).await.expect(0, "").json();
    assert_eq!(without_tokens(&listed["instances"]), without_tokens(&records));
    assert_eq!(call("POST", &format!("{node}/v1/snapshot/restore"), "{}").await.status, 409);
}

/// Registers `count` instances concurrently.
async fn fill(node: &str, count: usize) {
    let client = Client::connect([node]).expect("an endpoint");
    let put = |number| {
        let client = client.clone();
        async move {
            let id = format!("f{number}");
            let instance = Instance::new("fill", "127.0.0.1", 1).id(id).ttl(Duration::from_secs(3_600));
            client.put(&instance, WriteOptions::default()).await.expect("registered");
        }
    };
    let mut puts = tokio::task::JoinSet::new();
    for number in 0..count {
        if puts.len() == 64 {
            puts.join_next().await.expect("the set is not empty").expect("no panic");
        }
        puts.spawn(put(number));
    }
    puts.join_all().await;
}

/// Registers instances continuously until stopped, and records the acknowledged ids.
struct Load {
    acknowledged: Arc<Mutex<Vec<String>>>,
    stop: CancellationToken,
    writers: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(endpoints: &str, writers: usize) -> Load {
        let (acknowledged, stop) = (Arc::new(Mutex::new(Vec::new())), CancellationToken::new());
        let writer = |writer| {
            let client = Client::connect([endpoints]).expect("endpoints");
            let (acknowledged, stop) = (acknowledged.clone(), stop.clone());
            tokio::spawn(stop.run_until_cancelled_owned(async move {
                let mut pace = interval(Duration::from_millis(5));
                for n in 0..u64::MAX {
                    pace.tick().await;
                    let id = format!("w{writer}-{n}");
                    let instance =
                        Instance::new("load", "127.0.0.1", 1).id(&id).ttl(Duration::from_secs(3_600));
                    if client.put(&instance, WriteOptions::default()).await.is_ok() {
                        acknowledged.lock().await.push(id);
                    }
                }
            }))
        };
        let writers =
            (0..writers).map(writer).map(|task| tokio::spawn(async move { drop(task.await) })).collect();
        Load { acknowledged, stop, writers }
    }

    /// Waits for `more` further writes to be acknowledged.
    async fn wait_for_writes(&self, more: usize) {
        let wanted = self.acknowledged.lock().await.len() + more;
        until("more writes are acknowledged", async || self.acknowledged.lock().await.len() >= wanted).await;
    }

    async fn end(self) -> Vec<String> {
        self.stop.cancel();
        for writer in self.writers {
            writer.await.expect("no writer panics");
        }
        std::mem::take(&mut *self.acknowledged.lock().await)
    }
}

/// Replaces the leader under load, resuming after a manual join, and then replaces a dead follower. The new nodes must
/// have every acknowledged write.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replacing_nodes_under_load_loses_no_writes() {
    let _turn = turn().await;
    let mut cluster = Cluster::start(3, &[]).await;
    let endpoints = cluster.nodes.iter().map(|node| node.rest.clone()).collect::<Vec<_>>().join(",");
    let load = Load::start(&endpoints, 4);
    load.wait_for_writes(50).await;

    let leader = (cluster.leader().await + 1).to_string();
    let fourth = cluster.join(4);
    let fourth = cluster.nodes[fourth].rest.clone();
    ctl(&endpoints, &["cluster", "replace", &leader, "http://127.0.0.1:1", "--timeout-s", "1"])
        .await
        .expect(4, "cannot identify the new node");
    cluster_join(&endpoints, &fourth).await;
    let replaced = ctl(&endpoints, &["cluster", "replace", &leader, &fourth]).await.expect(0, "3/3 node");
    assert!(
        replaced.out.contains("node-4") && !replaced.out.contains(&format!("node-{leader} ")),
        "{replaced:?}"
    );
    load.wait_for_writes(50).await;
    let again = ctl(&endpoints, &["cluster", "replace", &leader, &fourth]).await.expect(0, "");
    // The removed node may respond with its old member list. Removing it again is harmless.
    let expected = ["nothing is left to do", &format!("3/3 node {leader} was removed")];
    assert!(expected.iter().any(|message| again.err.contains(message)), "{again:?}");
    ctl(&endpoints, &["cluster", "replace", "unknown", "http://127.0.0.1:1", "--timeout-s", "1"])
        .await
        .expect(4, "cannot identify the new node");

    // Kill a follower among the two remaining original nodes.
    let left: Vec<usize> = (0..3).filter(|index| (index + 1).to_string() != leader).collect();
    cluster.nodes[leader.parse::<usize>().expect("an id") - 1].kill();
    let now = cluster.leader().await;
    let dead = *left
        .iter()
        .find(|index| **index != now)
        .expect("at most one of the two remaining nodes is the leader");
    cluster.nodes[dead].kill();
    let dead = (dead + 1).to_string();
    let through = left.iter().map(|index| cluster.nodes[*index].rest.clone()).chain([fourth.clone()]);
    let endpoints = through.collect::<Vec<_>>().join(",");
    ctl(&endpoints, &["cluster", "remove", &leader_id(&endpoints).await]).await.expect(6, "no majority");
    let fifth = cluster.join_through(now, 5);
    let fifth = cluster.nodes[fifth].rest.clone();
    wait_until_responding(&fifth).await;
    ctl(&endpoints, &["cluster", "replace", &dead, &fifth, "-o", "json"]).await.expect(0, "2/3 node 5");
    load.wait_for_writes(50).await;

    // Run the individual steps: a sixth node joins, is promoted and is removed.
    let gone = [leader, dead];
    let before: Vec<u64> = (1..=5).filter(|id: &u64| !gone.contains(&id.to_string())).collect();
    wait_for_voters(&endpoints, &before).await;
    let sixth = cluster.join_through(now, 6);
    let sixth = cluster.nodes[sixth].rest.clone();
    cluster_join(&endpoints, &sixth).await;
    wait_for_voters(&endpoints, &before).await; // a learner is not a voter
    ctl(&endpoints, &["cluster", "promote", "6"]).await.expect(0, "");
    wait_for_voters(&endpoints, &[&before[..], &[6]].concat()).await;
    load.wait_for_writes(50).await;
    ctl(&endpoints, &["cluster", "remove", "6"]).await.expect(0, "");
    wait_for_voters(&endpoints, &before).await;
    load.wait_for_writes(50).await;
    let acknowledged = load.end().await;

    ctl(&endpoints, &["cluster", "status"]).await.expect(0, "");
    let handed = ctl(&endpoints, &["cluster", "transfer", "5", "-o", "json"]).await.expect(0, "").json();
    let leads = |member: &&Value| member["role"] == "leader";
    let leader =
        handed["members"].as_array().expect("members").iter().find(leads).expect("there is a leader");
    assert_eq!(leader["id"], 5);
    for node in [fourth, fifth] {
        let client = Client::connect([node.as_str()]).expect("an endpoint");
        let kept = client.list(Some("load")).await.expect("the list succeeds").value;
        let kept: std::collections::BTreeSet<&str> =
            kept.iter().map(|instance| instance.id.as_str()).collect();
        let lost: Vec<&String> = acknowledged.iter().filter(|id| !kept.contains(id.as_str())).collect();
        assert!(lost.is_empty(), "{} of {} lost, such as {:?}", lost.len(), acknowledged.len(), lost[0]);
    }
}

/// Runs `cluster join`, retrying until the new node responds.
async fn cluster_join(endpoints: &str, url: &str) {
    until("the node has joined", async || {
        let joined = ctl(endpoints, &["cluster", "join", url]).await;
        assert!(matches!(joined.code, 0 | 4), "{joined:?}");
        (joined.code == 0).then_some(()).ok_or(format!("{joined:?}"))
    })
    .await;
}

/// Waits until a node that is not yet a member serves its status.
async fn wait_until_responding(url: &str) {
    until("the node responds", async || try_call("GET", &format!("{url}/v1/status"), "").await).await;
}

/// Returns the members from `cluster status`, or `None` if it fails, as it does during an election.
async fn members(endpoints: &str) -> Option<Vec<Value>> {
    let status = ctl(endpoints, &["cluster", "status", "-o", "json"]).await;
    (status.code == 0).then(|| status.json()["members"].as_array().expect("members").clone())
}

/// Returns the sorted voter ids, or `None` during an election.
async fn voters(endpoints: &str) -> Option<Vec<u64>> {
    let members = members(endpoints).await?;
    let voters = members.iter().filter(|member| member["role"] != "learner");
    let mut voters: Vec<u64> = voters.map(|member| member["id"].as_u64().expect("an id")).collect();
    voters.sort_unstable();
    Some(voters)
}

/// Waits until `cluster status` reports exactly these voters.
async fn wait_for_voters(endpoints: &str, wanted: &[u64]) {
    until(&format!("the voters are {wanted:?}"), async || {
        let voters = voters(endpoints).await;
        (voters.as_deref() == Some(wanted)).then_some(()).ok_or(format!("{voters:?}"))
    })
    .await;
}

/// Returns the leader's id, waiting for an election if necessary.
async fn leader_id(endpoints: &str) -> String {
    until("a node leads", async || {
        let members = members(endpoints).await;
        let leader = members.iter().flatten().find(|member| member["role"] == "leader");
        leader.map(|leader| leader["id"].to_string()).ok_or(format!("{members:?}"))
    })
    .await
}
