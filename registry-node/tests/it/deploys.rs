//! The roster, the barriers, guarded drains and service settings. The tests play the balancers.

mod overview;

use proto::registry::v1::{self as pb, barrier_response::Outcome, deploys_client::DeploysClient};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::node::{Cluster, until};
use super::offline::inspected;
use super::wire::{call, call_with_long_timeout, metric};

/// Sends a request that must succeed, and returns the response body.
async fn ok(method: &str, url: String, body: Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let reply = call_with_long_timeout(method, &url, &body).await;
    assert!(reply.status < 300, "{method} {url}: {}", reply.json());
    reply.json()
}

async fn get(url: String) -> Value {
    ok("GET", url, Value::Null).await
}

async fn register(node: &str, id: &str) {
    let body = json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 600_000 });
    ok("PUT", format!("{node}/v1/instances/{id}"), body).await;
}

async fn status(node: &str, id: &str) -> Value {
    get(format!("{node}/v1/instances/{id}")).await["instance"]["status"].clone()
}

/// Starts the `wait` or `drain` barrier of an instance.
fn barrier(node: &str, id: &str, which: &str, deadline_ms: u32) -> JoinHandle<Value> {
    tokio::spawn(ok(
        "POST",
        format!("{node}/v1/instances/{id}/{which}"),
        json!({ "deadlineMs": deadline_ms }),
    ))
}

/// Returns the current state of a barrier.
async fn peek(node: &str, id: &str, which: &str) -> Value {
    barrier(node, id, which, 0).await.expect("no panic")
}

struct Balancer {
    id: &'static str,
    seq: u64,
}

impl Balancer {
    async fn join(node: &str, id: &'static str) -> Balancer {
        ok("PUT", format!("{node}/v1/balancers/{id}"), json!({ "name": format!("edge-{id}") })).await;
        Balancer { id, seq: 0 }
    }

    /// Acknowledges the current revisions, with `fields` added. Returns the result.
    async fn acknowledge(&mut self, node: &str, fields: Value) -> Value {
        let current = get(format!("{node}/v1/settings")).await;
        self.seq += 1;
        let mut body = json!({
            "clusterId": current["header"]["clusterId"],
            "revision": current["header"]["revision"].as_str().unwrap_or("0"),
            "settingsRevision": current["settingsRevision"].as_str().unwrap_or("0"),
            "seq": self.seq,
        });
        body.as_object_mut().expect("an object").extend(fields.as_object().cloned().unwrap_or_default());
        ok("POST", format!("{node}/v1/balancers/{}/acknowledge", self.id), body).await["result"].clone()
    }
}

fn obstacle(id: &str, kind: &str, reason: &str) -> Value {
    json!({ "obstacles": [{ "instanceId": id, "kind": kind, "reason": reason }] })
}

#[tokio::test]
async fn barriers_follow_acknowledgements_through_a_follower() {
    let mut cluster = Cluster::start(3, &[]).await;
    let follower = cluster.follower().await;
    let (node, grpc) = (&cluster.nodes[follower].rest.clone(), cluster.nodes[follower].grpc.clone());
    register(node, "a").await;
    let empty = ok("POST", format!("{node}/v1/instances/a/wait"), Value::Null).await;
    assert_eq!(empty["outcome"], "CONFIRMED");
    assert_eq!(empty["warnings"], json!(["the roster is empty, so no balancer has confirmed"]));

    let mut one = Balancer::join(node, "1").await;
    ok("PUT", format!("{node}/v1/balancers/other"), json!({ "service": "api" })).await;
    assert_eq!(one.acknowledge(node, obstacle("a", "NOT_READY", "health check got 503")).await, "ACCEPTED");
    let unready = peek(node, "a", "wait").await;
    assert_eq!(unready["outcome"], "TIMED_OUT");
    assert_eq!(
        unready["unconfirmed"],
        json!([{ "id": "1", "name": "edge-1", "reason": "health check got 503" }])
    );
    let ready = barrier(node, "a", "wait", 20_000);
    assert_eq!(one.acknowledge(node, json!({ "baseSeq": 1, "cleared": ["a"] })).await, "ACCEPTED");
    let ready = ready.await.expect("no panic");
    assert_eq!((&ready["outcome"], &ready["confirmed"]), (&json!("CONFIRMED"), &json!(1)));

    let mut client = DeploysClient::connect(grpc).await.expect("a connection");
    let drain =
        tokio::spawn(
            async move { client.drain(pb::DrainRequest { id: "a".into(), ..Default::default() }).await },
        );
    until("a is draining", async || status(node, "a").await == "DRAINING").await;
    assert_eq!(
        peek(node, "a", "drain").await["unconfirmed"][0]["reason"],
        "has applied revision 1, not yet 2"
    );
    one.acknowledge(node, json!({ "clusterId": "another" })).await;
    assert_eq!(peek(node, "a", "drain").await["outcome"], "TIMED_OUT");
    one.acknowledge(node, obstacle("a", "IN_USE", "2 requests in flight")).await;
    assert_eq!(peek(node, "a", "drain").await["unconfirmed"][0]["reason"], "2 requests in flight");
    assert!(!drain.is_finished());
    one.acknowledge(node, Value::Null).await;
    assert_eq!(drain.await.expect("no panic").expect("a response").get_ref().outcome(), Outcome::Confirmed);
    assert_eq!(peek(node, "a", "drain").await["outcome"], "CONFIRMED");
    assert_eq!(peek(node, "a", "wait").await["warnings"], json!(["the instance is draining"]));

    let leader = cluster.leader().await;
    let leader = &cluster.nodes[leader].rest;
    assert_eq!(metric(leader, "registry_barrier_duration_seconds_count{barrier=\"drained\"}").await, 1);
    assert_eq!(ok("DELETE", format!("{node}/v1/balancers/1?why=test"), Value::Null).await["found"], true);
    assert_eq!(one.acknowledge(node, Value::Null).await, "NOT_JOINED");
}

#[tokio::test]
async fn a_wait_survives_a_leader_change_and_needs_fresh_acknowledgements() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[(leader + 1) % 3].rest.clone();
    let (mut one, mut two) = (Balancer::join(node, "1").await, Balancer::join(node, "2").await);
    register(node, "a").await;
    let drain = barrier(node, "a", "drain", 25_000);
    until("a is draining", async || status(node, "a").await == "DRAINING").await;
    one.acknowledge(node, Value::Null).await;
    cluster.nodes[leader].kill();
    cluster.leader().await;

    two.acknowledge(node, Value::Null).await;
    assert_eq!(peek(node, "a", "drain").await["unconfirmed"][0]["id"], "1");
    assert_eq!(one.acknowledge(node, json!({ "baseSeq": 1 })).await, "SEND_ALL");
    assert!(!drain.is_finished());
    one.acknowledge(node, Value::Null).await;
    let drained = drain.await.expect("no panic");
    assert_eq!((&drained["outcome"], &drained["confirmed"]), (&json!("CONFIRMED"), &json!(2)));
}

#[tokio::test]
async fn a_leader_without_a_quorum_confirms_nothing() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[leader].rest.clone();
    register(node, "a").await;
    assert_eq!(peek(node, "a", "drain").await["outcome"], "CONFIRMED");
    (1..3).for_each(|offset| cluster.nodes[(leader + offset) % 3].kill());
    let reply = call_with_long_timeout("POST", &format!("{node}/v1/instances/a/drain"), "").await;
    assert_eq!(reply.json()["code"], "UNKNOWN_OUTCOME", "{}", reply.json());
}

#[tokio::test]
async fn a_silent_participant_becomes_lost_and_is_named() {
    let cluster = Cluster::start(1, &["--participant-lost-ms", "3000"]).await;
    let node = &cluster.nodes[0].rest;
    let (mut done, _silent) = (Balancer::join(node, "1").await, Balancer::join(node, "2").await);
    register(node, "a").await;
    let drain = barrier(node, "a", "drain", 25_000);
    until("a is draining", async || status(node, "a").await == "DRAINING").await;
    done.acknowledge(node, Value::Null).await;
    assert_eq!(drain.await.expect("no panic")["outcome"], "CONFIRMED");
    until("both are lost", async || metric(node, "registry_participants{state=\"lost\"}").await == 2).await;
    let drained = peek(node, "a", "drain").await;
    assert_eq!((&drained["confirmed"], &drained["lost"][0]["name"]), (&json!(1), &json!("edge-2")));
    let listed = get(format!("{node}/v1/balancers")).await;
    assert_eq!(
        (&listed["participants"][1]["state"], &listed["participants"][1]["lag"]),
        (&json!("LOST"), &json!("2"))
    );
}

#[tokio::test]
async fn concurrent_drains_keep_min_ready() {
    let mut cluster = Cluster::start(3, &[]).await;
    let nodes = cluster.running();
    let (node, ids) = (&nodes[cluster.follower().await], ["a", "b", "c", "d"]);
    ok("PATCH", format!("{node}/v1/services/web/settings"), json!({ "minReady": 2 })).await;
    for id in ids {
        register(node, id).await;
    }
    let drains: Vec<_> =
        ids.iter().zip(nodes.iter().cycle()).map(|(id, node)| barrier(node, id, "drain", 0)).collect();
    let mut refused = Vec::new();
    for (id, drain) in ids.into_iter().zip(drains) {
        let result = drain.await.expect("no panic");
        if result["outcome"] == "BUDGET_NOT_MET" {
            assert_eq!((&result["budget"]["minReady"], status(node, id).await), (&json!(2), json!("UP")));
            refused.push(id);
        }
    }
    let [first, second] = refused[..] else { panic!("expected two drains to be refused, got {refused:?}") };

    // A replacement frees a slot only once the balancer has it in rotation.
    let mut balancer = Balancer::join(node, "1").await;
    register(node, "new").await;
    assert_eq!(
        peek(node, "new", "drain").await["outcome"],
        "BUDGET_NOT_MET",
        "the balancer has not reported"
    );
    balancer.acknowledge(node, obstacle("new", "NOT_READY", "starting")).await;
    assert_eq!(peek(node, first, "drain").await["budget"]["ready"], json!([second]));
    let waiting = barrier(node, first, "drain", 20_000);
    until("the drain is confirmed", async || {
        balancer.acknowledge(node, Value::Null).await;
        waiting.is_finished()
    })
    .await;
    assert_eq!(waiting.await.expect("no panic")["outcome"], "CONFIRMED");

    // An instance that is not ready drains at once, and so does a forced one.
    let mut failing = obstacle("new", "NOT_READY", "health check got 503");
    failing["obstacles"][0]["cause"] = "bad_status".into();
    balancer.acknowledge(node, failing).await;
    peek(node, "new", "drain").await;
    ok("POST", format!("{node}/v1/instances/{second}/drain"), json!({ "deadlineMs": 0, "force": true }))
        .await;
    assert_eq!([status(node, "new").await, status(node, second).await], ["DRAINING"; 2]);
}

#[tokio::test]
async fn settings_are_followed_confirmed_saved_and_recovered() {
    let mut cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest.clone();
    let url = || format!("{node}/v1/services/web/settings");
    let mut balancer = Balancer::join(node, "1").await;
    let poll = tokio::spawn(get(format!("{node}/v1/settings?after_revision=0&wait_ms=20000")));
    ok("PATCH", url(), json!({ "traffic": { "v1": 90, "v2": 10 } })).await;
    assert_eq!(poll.await.expect("no panic")["settings"][0]["traffic"]["v2"], 10);
    let set = ok("PATCH", url(), json!({ "minReady": 2 })).await;
    let expected = json!({ "service": "web", "minReady": 2, "traffic": { "v1": 90, "v2": 10 } });
    assert_eq!((&set["settings"], &set["settingsRevision"]), (&expected, &json!("2")));

    let wait =
        || ok("POST", format!("{node}/v1/settings/wait"), json!({ "settingsRevision": 2, "deadlineMs": 0 }));
    balancer.acknowledge(node, json!({ "settingsRevision": 1 })).await;
    assert_eq!(wait().await["unconfirmed"][0]["reason"], "has applied settings revision 1, not yet 2");
    balancer.acknowledge(node, Value::Null).await;
    assert_eq!(wait().await["outcome"], "CONFIRMED");

    let file = call("GET", &format!("{node}/v1/snapshot"), "").await.body;
    let (_, saved) = proto::backup::read(&file[..], drop).expect("a valid backup");
    assert_eq!(json!(saved.settings), json!([expected]));

    cluster.nodes[0].stop().await;
    let dir = cluster.nodes[0].dir();
    let (_, catalog) = inspected(&dir, "--catalog");
    assert_eq!(catalog[0]["settings"][0]["min_ready"], 2);
    assert_eq!(catalog[0]["participants"][0]["name"], "edge-1");
    let mut recover = std::process::Command::new(env!("CARGO_BIN_EXE_registry-node"));
    assert!(
        recover.arg("recover").arg(&dir).arg("--yes").output().expect("the binary runs").status.success()
    );
    cluster.nodes[0].spawn();
    cluster.wait_ready().await;
    assert_eq!(get(url()).await["settings"], expected);
    assert_eq!(get(format!("{node}/v1/balancers")).await["participants"][0]["id"], "1");
    ok("PATCH", url(), json!({ "minReady": 0, "clearTraffic": true })).await;
    assert_eq!(get(format!("{node}/v1/settings")).await["settings"], Value::Null);
}

#[tokio::test]
async fn registryctl_restores_settings() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("backup").display().to_string();
    let snapshot = async |args: &[&str]| {
        let line = [&["registryctl", "--endpoints", node, "snapshot", args[0], &file], &args[1..]].concat();
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let code = Box::pin(flux::cli::run(line, &mut out, &mut err, Default::default())).await;
        assert_eq!(code, 0, "{}", String::from_utf8_lossy(&err));
        get(format!("{node}/v1/settings")).await["settings"].clone()
    };
    let set = |service: &str, body| ok("PATCH", format!("{node}/v1/services/{service}/settings"), body);
    set("a", json!({ "minReady": 1 })).await;
    set("b", json!({ "traffic": { "v1": 100 } })).await;
    let saved = snapshot(&["save"]).await;
    set("a", json!({ "minReady": 0 })).await;
    assert_eq!(snapshot(&["restore"]).await, saved);

    set("a", json!({ "minReady": 5, "traffic": { "v2": 100 } })).await;
    set("b", json!({ "clearTraffic": true })).await;
    set("c", json!({ "minReady": 7 })).await;
    let kept = snapshot(&["restore", "--keep"]).await;
    assert_eq!([&kept[0]["minReady"], &kept[1], &kept[2]["minReady"]], [&json!(5), &saved[1], &json!(7)]);
    assert_eq!(snapshot(&["restore", "--replace", "--yes"]).await, saved);
}

#[tokio::test]
async fn bad_requests_and_excess_waits_are_refused() {
    let mut cluster = Cluster::start(1, &["--deploy-waits-max", "1"]).await;
    let node = &cluster.nodes[0].rest.clone();
    Balancer::join(node, "1").await;
    register(node, "a").await;
    let cluster_id = get(format!("{node}/v1/status")).await["header"]["clusterId"].clone();
    let (settings, acknowledge) = ("services/web/settings", "balancers/1/acknowledge");
    let cases = [
        ("PATCH", settings, json!({ "traffic": { "v1": 90, "v2": 20 } }), 400, "traffic: adds up to 110"),
        ("PATCH", settings, json!({ "traffic": { "": 100 } }), 400, "traffic: has a version that is empty"),
        ("PATCH", settings, json!({ "traffic": { "v": 100 }, "clearTraffic": true }), 400, "clear_traffic"),
        ("PATCH", settings, json!({ "minReady": 3_001 }), 400, "min_ready: is 3001"),
        ("POST", acknowledge, json!({}), 400, "seq: is 0"),
        (
            "POST",
            acknowledge,
            json!({ "seq": 1, "obstacles": [{ "instanceId": "a" }] }),
            400,
            "obstacles.kind",
        ),
        (
            "POST",
            acknowledge,
            json!({ "seq": 1, "clusterId": cluster_id, "revision": 9 }),
            400,
            "revision: is 9",
        ),
        ("POST", "settings/wait", json!({ "settingsRevision": 9 }), 400, "settings_revision: is 9"),
        ("POST", "instances/a/drain", json!({ "deadlineMs": 3_600_001 }), 400, "deadline_ms: is 3600001"),
        ("POST", "instances/a/drain", json!({ "regRev": 7 }), 409, "registered again"),
        ("POST", "instances/b/drain", json!({}), 404, "not registered"),
        ("POST", "instances/b/wait", json!({}), 404, "not registered"),
    ];
    for (method, path, body, status, text) in cases {
        let reply = call(method, &format!("{node}/v1/{path}"), &body.to_string()).await;
        let detail = reply.json()["detail"].to_string();
        assert!(reply.status == status && detail.contains(text), "{path} {body}: {} {detail}", reply.status);
    }
    assert_eq!(status(node, "a").await, "UP");

    let url = format!("{node}/v1/instances/a/drain");
    let drain = || {
        let url = url.clone();
        tokio::spawn(async move { call_with_long_timeout("POST", &url, "").await.json() })
    };
    let waiting = drain();
    until("a is draining", async || status(node, "a").await == "DRAINING").await;
    assert_eq!(call("POST", &url, "").await.json()["code"], "OVERLOADED");
    ok("PUT", format!("{node}/v1/instances/a/status"), json!({ "status": "UP" })).await;
    assert_eq!(waiting.await.expect("no panic")["code"], "REFUSED", "an instance that is up is not drained");

    let waiting = drain();
    until("a is draining", async || status(node, "a").await == "DRAINING").await;
    assert_eq!(cluster.nodes[0].stop().await, Some(0));
    assert_eq!(waiting.await.expect("no panic")["code"], "UNKNOWN_OUTCOME");
}
