//! Counting and repetition at endpoints that speak HTTP/2, which report failures in trailers and resets.

use std::time::Duration;

use bytes::Bytes;
use h2::Reason;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::Full;
use serde_json::json;

use super::System;
use crate::balancer::eventually;
use crate::http2;
use crate::scripted::Connection;

/// Responds with `version`. The path names a way to fail, which only `v2` follows.
async fn serve(version: &'static str, connection: Connection) {
    let Ok(mut connection) = h2::server::handshake(connection.stream).await else { return };
    // Dropping a stream would reset it.
    let (mut unanswered, mut unfinished) = (Vec::new(), Vec::new());
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let path = if version == "v2" { request.uri().path() } else { "/" };
        if path == "/reset" {
            respond.send_reset(Reason::INTERNAL_ERROR);
        } else if path == "/hang" {
            unanswered.push(respond);
        } else {
            let head = Response::builder().status(if path == "/500" { 500 } else { 200 });
            let Ok(mut body) = respond.send_response(head.body(()).unwrap(), false) else { continue };
            let _ = body.send_data(Bytes::from(version), matches!(path, "/" | "/500" | "/health"));
            if let Some(status) = path.strip_prefix("/status/") {
                let trailer = ("grpc-status".parse().unwrap(), status.parse().unwrap());
                let _ = body.send_trailers(HeaderMap::from_iter([trailer]));
            } else if path == "/stream" {
                unfinished.push(body);
            }
        }
    }
}

async fn system(phase: &str) -> System {
    let system = System::start_with("", &json!({"protocol": "h2c"}), serve).await;
    system.enter(phase, 100, true).await;
    system
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_and_resets_are_repeated() {
    let system = system("STEPS").await;
    let mut client = http2::connect(system.lb.http).await;
    for path in ["/500", "/reset"] {
        assert_eq!(system.get(path).await, (200, "v1".to_owned()));
        assert_eq!(http2::get(&mut client, path).await.text(), "v1");
    }
    system.expect_counts(&[("v2 safe", (4, 4)), ("v1 repeats", (4, 0))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_errors_in_trailers_are_counted() {
    let system = system("STEPS").await;
    let mut client = http2::connect(system.lb.http).await;
    for path in ["/status/0", "/status/5", "/status/13"] {
        system.send(Method::POST, path, &[("te", "trailers")], "").await;
        http2::send(&mut client, Method::POST, path, "").await;
    }
    // A later request shows that the counts are complete.
    system.get("/").await;
    let counts = eventually("the last request is reported", async || {
        let counts = system.registry.tables().report().attempts;
        (counts.contains_key("v2 safe") && counts.get("v2 other")?.1 >= 2).then_some(counts)
    })
    .await;
    assert_eq!(counts["v2 other"].1, 2);
    let observed =
        [("v2 other succeeded", 2), ("v2 other refused", 2), ("v2 safe succeeded", 1), ("v2 served", 1)];
    system.expect_observations(&observed).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_a_drain_ends_is_reported() {
    let system = System::start_with("", &json!({"protocol": "h2c", "flux-deadline": "100ms"}), serve).await;
    system.enter("FINISHING", 100, true).await;
    let mut client = http2::connect::<Full<Bytes>>(system.lb.http).await;
    let request = Request::post("http://a/hang").header("content-type", "application/grpc");
    let call = client.send_request(request.body(Full::default()).unwrap());
    eventually("the call is in flight", async || system.lb.endpoint("v2", "in_flight").await == 1).await;
    system.registry.deregister("v2");
    let response = tokio::time::timeout(Duration::from_secs(30), call).await.expect("the call ends");
    assert_eq!(response.unwrap().headers()["grpc-status"], "14");
    system.expect_observations(&[("v2 cut", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_leaves_counts_only_if_it_has_timed_out() {
    let system = system("FINISHING").await;
    let grpc = ("content-type", "application/grpc");
    let cases: [(_, _, &[_]); 5] = [
        (Method::POST, "/hang", &[grpc, ("grpc-timeout", "200m")]),
        (Method::POST, "/hang", &[grpc, ("grpc-timeout", "1H")]),
        (Method::POST, "/hang", &[grpc]),
        (Method::GET, "/hang", &[("accept", "text/event-stream")]),
        (Method::GET, "/stream", &[]),
    ];
    let (mut client, mut open) = (http2::connect::<Full<Bytes>>(system.lb.http).await, Vec::new());
    for (method, path, headers) in cases {
        let request = Request::builder().method(method).uri(format!("http://a{path}"));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        open.push(client.send_request(request.body(Full::default()).unwrap()));
    }
    system.expect_counts(&[("v2 safe", (1, 0))]).await;
    // Longer than the balancer's least time for a client's timeout.
    tokio::time::sleep(Duration::from_millis(1100)).await;
    drop(open);
    system.expect_counts(&[("v2 safe", (1, 0)), ("v2 other", (1, 1))]).await;
    system.get("/").await;
    system.expect_counts(&[("v2 safe", (2, 0)), ("v2 other", (1, 1))]).await;
}
