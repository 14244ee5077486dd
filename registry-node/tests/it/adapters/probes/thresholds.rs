//! A check that needs several consecutive results to change its status.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use axum::{Router, http::StatusCode};
use serde_json::json;
use tokio::net::TcpListener;

use super::{Adapters, call, host, until, until_status};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_failure_leaves_an_instance_in_service() {
    let adapters = Adapters::start(1, &[]).await;
    let consul = &adapters.nodes[0].consul;
    let listener = TcpListener::bind((host(), 0)).await.expect("a free port");
    let address = listener.local_addr().expect("bound");
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = requests.clone();
    // The first request fails, the second gets a warning, and all others fail.
    let router = Router::new().fallback(async move || match counter.fetch_add(1, Relaxed) {
        1 => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    });
    tokio::spawn(axum::serve(listener, router).into_future());

    let check = json!({
        "HTTP": format!("http://{address}/"), "Interval": "1s", "Timeout": "20s", "Status": "passing",
        "FailuresBeforeCritical": 1_000,
    });
    let weights = json!({ "Passing": 10, "Warning": 2 });
    let web =
        json!({ "Name": "web", "Address": address.ip(), "Port": 1, "Weights": weights, "Check": check });
    assert_eq!(call(consul, "PUT /v1/agent/service/register", &[], &web.to_string()).await.status, 200);
    until("a failure has been counted after the warning", async || requests.load(Relaxed) > 3).await;
    let check = until_status(consul, "web", "warning").await;
    assert_eq!(check["ModifyIndex"].as_u64(), check["CreateIndex"].as_u64().map(|index| index + 1));
    let native = adapters.native("GET /v1/services/web", "").await.json();
    assert_eq!(native["instances"][0]["weight"], 2);
}
