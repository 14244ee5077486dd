//! The HTTP, TCP and gRPC checks that the leader runs. The unit tests in `src/checks` cover the rules for their targets.

mod thresholds;

use std::sync::{
    Arc,
    atomic::{AtomicU16, AtomicUsize, Ordering::Relaxed},
};

use axum::{
    Router,
    http::{HeaderMap, StatusCode},
    response::Redirect,
    routing::get,
};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::{Adapters, call};
use crate::{
    node::{host, until},
    wire::Reply,
};

/// An instance that answers every request with `status`.
#[derive(Default)]
struct Instance {
    status: AtomicU16,
    requests: AtomicUsize,
}

async fn register(consul: &str, name: &str, address: &str, check: Value) -> Reply {
    let body = json!({ "Name": name, "Address": address, "Port": 1, "Check": check });
    call(consul, "PUT /v1/agent/service/register", &[], &body.to_string()).await
}

/// Waits until the check of the service `name` has `status`, and returns the check.
async fn until_status(consul: &str, name: &str, status: &str) -> Value {
    let mut check = Value::Null;
    until(&format!("{name} is {status}"), async || {
        check = call(consul, &format!("GET /v1/health/checks/{name}"), &[], "").await.json()[0].clone();
        check["Status"] == status
    })
    .await;
    check
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_runs_checks_and_commits_only_changes() {
    let mut adapters = Adapters::start(3, &[]).await;
    let (leader, follower) = (adapters.cluster.leader().await, adapters.cluster.follower().await);
    let (node, address) = (adapters.nodes[follower].clone(), host().to_string());
    let instance = Arc::new(Instance { status: 200.into(), ..Instance::default() });
    let [http, tcp] = [TcpListener::bind((host(), 0)).await, TcpListener::bind((host(), 0)).await];
    let [http, tcp] = [http, tcp].map(|listener| listener.expect("a free port"));
    let [http_at, tcp_at] = [&http, &tcp].map(|listener| listener.local_addr().expect("bound"));
    let shared = instance.clone();
    let router = Router::new().fallback(async move || {
        shared.requests.fetch_add(1, Relaxed);
        StatusCode::from_u16(shared.status.load(Relaxed)).expect("a status")
    });
    tokio::spawn(axum::serve(http, router).into_future());

    let get = |url: String| json!({ "HTTP": url, "Interval": "1s", "Timeout": "20s" });
    for (address, url, why) in [
        ("web.example", format!("http://{http_at}/"), "own host"),
        (&address, format!("{}/readyz", node.rest), "a port of the registry"),
    ] {
        let reply = register(&node.consul, "refused", address, get(url)).await;
        assert!(reply.status == 400 && String::from_utf8_lossy(&reply.body).contains(why), "{reply:?}");
    }
    let connect = json!({ "TCP": tcp_at.to_string(), "Interval": "1s", "Timeout": "20s" });
    for (name, check) in [("web", get(format!("http://{http_at}/health"))), ("db", connect)] {
        let reply = register(&node.consul, name, &address, check).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        until_status(&node.consul, name, "passing").await;
    }

    let before = until_status(&node.consul, "web", "passing").await;
    let enough = instance.requests.load(Relaxed) + 2;
    until("the check runs again", async || instance.requests.load(Relaxed) >= enough).await;
    assert_eq!(until_status(&node.consul, "web", "passing").await["ModifyIndex"], before["ModifyIndex"]);

    // The next leader takes over.
    adapters.cluster.nodes[leader].kill();
    instance.status.store(503, Relaxed);
    drop(tcp);
    assert_eq!(until_status(&node.consul, "web", "critical").await["Output"], "HTTP 503 Service Unavailable");
    until_status(&node.consul, "db", "critical").await;
    instance.status.store(429, Relaxed);
    until_status(&node.consul, "web", "warning").await;
}

/// Waits until the output of the check of the service `name` contains `text`, and returns its status.
async fn until_output(consul: &str, name: &str, text: &str) -> Value {
    let mut check = Value::Null;
    until(&format!("{name} has the output {text:?}"), async || {
        check = call(consul, &format!("GET /v1/health/checks/{name}"), &[], "").await.json()[0].clone();
        check["Output"].as_str().is_some_and(|output| output.contains(text))
    })
    .await;
    check["Status"].take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpc_redirects_and_credentials_work_and_a_failure_has_its_current_reason() {
    let adapters = Adapters::start(1, &[]).await;
    let (consul, address) = (&adapters.nodes[0].consul, host().to_string());
    let listener = TcpListener::bind((host(), 0)).await.expect("a free port");
    let at = listener.local_addr().expect("bound");
    let (reporter, health) = tonic_health::server::health_reporter();
    let private = async |headers: HeaderMap| match headers.get("authorization") {
        Some(value) if value == "Basic dTpw" => StatusCode::NO_CONTENT,
        _ => StatusCode::UNAUTHORIZED,
    };
    let router = Router::new()
        .route("/health", get(async || Redirect::permanent("/health/")))
        .route("/health/", get(private))
        .route_service("/grpc.health.v1.Health/Check", health);
    tokio::spawn(axum::serve(listener, router).into_future());

    let url = format!("http://u:p@{at}/health");
    let cases = [
        ("followed", json!({ "HTTP": url }), "HTTP 204", "passing"),
        ("not-followed", json!({ "HTTP": url, "DisableRedirects": true }), "HTTP 308", "critical"),
        ("anonymous", json!({ "HTTP": format!("http://{at}/health") }), "HTTP 401", "critical"),
        ("server", json!({ "GRPC": at.to_string() }), "SERVING", "passing"),
        ("cart", json!({ "GRPC": format!("{at}/shop.Cart") }), "unknown service", "critical"),
    ];
    for (name, mut check, ..) in cases.clone() {
        check["Interval"] = "1s".into();
        let reply = register(consul, name, &address, check).await;
        assert_eq!(reply.status, 200, "{reply:?}");
    }
    for (name, _, output, status) in cases {
        assert_eq!(until_output(consul, name, output).await, status, "{name}");
    }
    adapters.cluster.nodes[0].until_logged("HTTP 401").await;
    reporter.set_service_status("shop.Cart", tonic_health::ServingStatus::NotServing).await;
    assert_eq!(until_output(consul, "cart", "not serving").await, "critical");
    let listed = adapters.native("GET /v1/instances", "").await.json().to_string();
    assert!(listed.contains("is critical: not serving") && !listed.contains("u:p"), "{listed}");
}
