//! The views for operators: rotation, recent barriers and the state of every node.

use proto::registry::v1::{self as pb, deploys_client::DeploysClient, overview_client::OverviewClient};
use serde_json::{Value, json};
use tonic::codec::CompressionEncoding::Gzip;

use super::{Balancer, barrier, get, metric, obstacle, ok, peek, register, status, until};
use crate::{
    node::Cluster,
    wire::{call, call_with_headers},
};

/// Returns the given text fields of each item of a list, joined by spaces.
fn rows(list: &Value, fields: &[&str]) -> Vec<String> {
    let row = |item: &Value| {
        fields.iter().filter_map(|field| item.pointer(field)?.as_str()).collect::<Vec<_>>().join(" ")
    };
    list.as_array().into_iter().flatten().map(row).collect()
}

fn number(text: &Value) -> u64 {
    text.as_str().map_or(0, |text| text.parse().expect("a number"))
}

/// Waits until the newest barrier of an instance has `state`, and returns it.
async fn listed(node: &str, id: &str, state: &str) -> Value {
    let mut newest = Value::Null;
    until(&format!("the barrier of {id} is {state}"), async || {
        newest = get(format!("{node}/v1/barriers?instanceId={id}")).await["barriers"][0].clone();
        newest["state"] == state
    })
    .await;
    newest
}

#[tokio::test]
async fn a_follower_reports_rotation_and_barriers() {
    let mut cluster = Cluster::start(3, &[]).await;
    let follower = cluster.follower().await;
    let (node, grpc) = (&cluster.nodes[follower].rest.clone(), cluster.nodes[follower].grpc.clone());
    for id in ["a", "b", "sick"] {
        register(node, id).await;
    }
    let (mut one, mut two) = (Balancer::join(node, "1").await, Balancer::join(node, "2").await);
    let (sick, other_routes) = (
        obstacle("sick", "NOT_READY", "got 503"),
        json!({ "selectors": { "selectors": [{ "service": "api" }] } }),
    );
    one.acknowledge(node, sick.clone()).await;
    two.acknowledge(node, other_routes.clone()).await;
    let rotation = get(format!("{node}/v1/instances/sick/rotation")).await;
    assert_eq!(
        rows(&rotation["participants"], &["/name", "/state", "/reason"]),
        ["edge-1 NOT_READY got 503", "edge-2 NOT_ROUTED no route selects this service and version"]
    );
    let all = get(format!("{node}/v1/rotation")).await;
    assert_eq!(all["versions"], json!([{ "service": "web", "inRotation": 1, "total": 1 }]));
    assert_eq!(rows(&all["instances"], &["/instanceId", "/exception/reason"]), ["sick got 503"]);
    assert_eq!(get(format!("{node}/v1/rotation?service=api")).await["versions"], Value::Null);
    for (path, code) in [("instances/none/rotation", 404), ("barriers?limit=513", 400)] {
        assert_eq!(call("GET", &format!("{node}/v1/{path}"), "").await.status, code, "{path}");
    }

    peek(node, "b", "wait").await;
    assert_eq!(get(format!("{node}/v1/barriers")).await["barriers"], Value::Null, "a query is not a wait");
    // After 3 s of silence, the barrier would give that as its reason.
    one.acknowledge(node, sick.clone()).await;
    ok("POST", format!("{node}/v1/instances/sick/wait"), json!({ "deadlineMs": 50, "by": "ci" })).await;
    ok("PATCH", format!("{node}/v1/services/web/settings"), json!({ "minReady": 9 })).await;
    one.acknowledge(node, sick.clone()).await;
    assert_eq!(peek(node, "b", "drain").await["outcome"], "BUDGET_NOT_MET");

    let request = json!({ "by": "deployer", "why": "release 7" });
    let drain = tokio::spawn(ok("POST", format!("{node}/v1/instances/a/drain"), request));
    let guarded = listed(node, "a", "WAITING_FOR_BUDGET").await;
    assert!(guarded["detail"].as_str().is_some_and(|text| text.starts_with("minReady is 9")), "{guarded}");
    ok("PATCH", format!("{node}/v1/services/web/settings"), json!({ "minReady": 0 })).await;
    until("a is draining", async || status(node, "a").await == "DRAINING").await;
    two.acknowledge(node, other_routes).await;
    one.acknowledge(node, obstacle("a", "IN_USE", "2 requests in flight")).await;
    let waiting = listed(node, "a", "WAITING").await;
    assert_eq!(
        rows(&waiting["participants"], &["/name", "/state", "/reason"]),
        ["edge-1 WAITING 2 requests in flight", "edge-2 CONFIRMED"]
    );
    one.acknowledge(node, sick).await;
    assert_eq!(drain.await.expect("no panic")["outcome"], "CONFIRMED");
    let done = listed(node, "a", "CONFIRMED").await;
    assert_eq!(
        rows(&json!([done]), &["/kind", "/service", "/by", "/why"]),
        ["DRAINED web deployer release 7"]
    );
    assert_eq!((&done["id"], &done["confirmed"]), (&guarded["id"], &json!(2)));
    let [slow, fast] = [0, 1].map(|at| number(&done["participants"][at]["afterMs"]));
    assert!(
        number(&done["budgetWaitMs"]) <= fast && fast < slow && slow <= number(&done["durationMs"]),
        "{done}"
    );

    let timed_out = listed(node, "sick", "TIMED_OUT").await;
    assert_eq!(rows(&json!([timed_out]), &["/kind", "/by", "/participants/0/reason"]), ["READY ci got 503"]);
    listed(node, "b", "BUDGET_NOT_MET").await;
    let removed = tokio::spawn({
        let url = format!("{node}/v1/instances/sick/wait");
        async move { call("POST", &url, "").await.status }
    });
    listed(node, "sick", "WAITING").await;
    ok("DELETE", format!("{node}/v1/instances/sick"), Value::Null).await;
    assert_eq!(removed.await.expect("no panic"), 404);
    assert_eq!(listed(node, "sick", "FAILED").await["detail"], "the instance was removed");

    let leader = cluster.leader().await;
    for (kind, result) in
        [("ready", "failed"), ("ready", "timed_out"), ("drained", "confirmed"), ("drained", "budget_not_met")]
    {
        let series = format!("registry_barriers_total{{barrier=\"{kind}\",result=\"{result}\"}}");
        until(&series, async || metric(&cluster.nodes[leader].rest, &series).await == 1).await;
    }

    let mut overview =
        OverviewClient::connect(grpc.clone()).await.expect("a connection").send_compressed(Gzip);
    let page = overview.list_barriers(pb::ListBarriersRequest { limit: 3, ..Default::default() }).await;
    let page = page.expect("a response").into_inner();
    assert_eq!((page.barriers.len(), page.more), (3, true));
    let mut deploys = DeploysClient::connect(grpc).await.expect("a connection").send_compressed(Gzip);
    let roster = deploys.list_participants(pb::ListParticipantsRequest {}).await.expect("a response");
    assert_eq!(roster.into_inner().participants.len(), 2);
}

#[tokio::test]
async fn one_node_reports_on_all_and_moves_the_leader() {
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let (asked, next) = ((leader + 1) % 3, (leader + 2) % 3);
    let node = &cluster.nodes[asked].rest.clone();
    let nodes = async || get(format!("{node}/v1/cluster")).await["nodes"].take();
    let mut all = Value::Null;
    until("all nodes report", async || {
        all = nodes().await;
        (0..3).all(|at| all[at]["status"]["ready"] == true)
    })
    .await;
    assert_eq!(
        (&all[leader]["status"]["role"], &all[next]["status"]["role"]),
        (&json!("LEADER"), &json!("FOLLOWER"))
    );
    assert!(number(&all[next]["status"]["diskFreeBytes"]) > 0, "{all}");

    let transfer = format!("{node}/v1/cluster/leader");
    let refused = call("POST", &transfer, r#"{"to": 9}"#).await.json();
    assert_eq!(refused["code"], "REFUSED", "{refused}");
    ok("POST", transfer, json!({ "to": next + 1, "by": "operator", "why": "kernel upgrade" })).await;
    assert_eq!(cluster.leader().await, next);

    cluster.nodes[leader].pause();
    cluster.nodes[next].kill();
    let all = nodes().await;
    assert_eq!(rows(&all, &["/member/id"]), ["1", "2", "3"]);
    assert!(all[asked]["status"].is_object(), "{all}");
    for (at, text) in [(leader, "did not respond within"), (next, "does not respond at")] {
        let error = all[at]["error"].as_str().unwrap_or_default();
        assert!(all[at]["status"].is_null() && error.contains(text), "{all}");
    }
}

#[tokio::test]
async fn a_caller_sees_only_the_services_that_it_may_read() {
    const ROOT: &str = "0123456789abcdef0123456789abcdef";
    let dir = tempfile::tempdir().expect("a temporary directory");
    let token_file = dir.path().join("root.token");
    std::fs::write(&token_file, ROOT).expect("the directory is writable");
    let token_file = token_file.display().to_string();
    let cluster =
        Cluster::start(1, &["--root-token-file", &token_file, "--anonymous", "127.0.0.0/8=read:web"]).await;
    let node = &cluster.nodes[0].rest;
    let as_root = async |method: &str, path: &str, body: Value| {
        let (url, bearer) = (format!("{node}/v1/{path}"), format!("Bearer {ROOT}"));
        let headers = [("authorization", bearer.as_str())];
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let reply = call_with_headers(method, &url, &headers, body.as_bytes(), false).await;
        assert!(reply.status < 300, "{method} {url}: {}", reply.json());
        reply.json()
    };
    for service in ["pay", "web"] {
        let instance = json!({ "service": service, "url": "http://127.0.0.1:1" });
        as_root("PUT", &format!("instances/{service}-1"), instance).await;
    }
    as_root("POST", "instances/pay-1/wait", Value::Null).await;
    as_root("POST", "settings/wait", Value::Null).await;
    barrier(node, "web-1", "wait", 1_000).await.expect("no panic");

    let barriers = as_root("GET", "barriers", Value::Null).await;
    assert_eq!(rows(&barriers["barriers"], &["/kind", "/service"]), ["READY web", "SETTINGS", "READY pay"]);
    assert_eq!(rows(&get(format!("{node}/v1/barriers")).await["barriers"], &["/service"]), ["web"]);
    assert_eq!(get(format!("{node}/v1/barriers?instanceId=pay-1")).await["barriers"], Value::Null);
    assert_eq!(rows(&get(format!("{node}/v1/rotation")).await["versions"], &["/service"]), ["web"]);
    get(format!("{node}/v1/instances/web-1/rotation")).await;
    for path in ["instances/pay-1/rotation", "rotation?service=pay", "barriers?service=pay"] {
        assert_eq!(call("GET", &format!("{node}/v1/{path}"), "").await.status, 403, "{path}");
    }
}
