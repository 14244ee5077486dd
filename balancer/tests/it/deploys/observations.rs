//! What the balancer tells the judge about the responses that are not failures.

use std::time::Instant;

use http::Method;
use serde_json::json;

use super::System;
use crate::balancer::eventually;
use crate::client;
use crate::scripted::Connection;

/// The path is `/OLD/NEW`, with what each version does.
async fn serve(version: &'static str, mut connection: Connection) {
    while let Some(head) = connection.request().await {
        let path = head.split(' ').nth(1).unwrap();
        let start = match path.split('/').nth(if version == "v1" { 1 } else { 2 }).unwrap() {
            "loop" => format!("301 Moved\r\nlocation: https://a{path}"),
            "login" => "302 Found\r\nlocation: /login".to_owned(),
            "private" if head.contains("SESSIONID") => "200 OK".to_owned(),
            "private" => "401 Unauthorized".to_owned(),
            status => format!("{status} Status"),
        };
        connection.respond(&start, version).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_and_redirects_are_compared_with_the_old_version() {
    let system = System::start_with("", &json!({}), serve).await;
    system.enter("STEPS", 100, true).await;
    let lost = ["/200/404", "/200/403", "/200/login", "/login/loop", "/login/404"];
    for path in lost.into_iter().chain(["/404/404", "/login/login", "/500/404", "/200/429", "/404/200"]) {
        assert_eq!(system.get(path).await.1, "v2");
    }
    system.send(Method::POST, "/200/403", &[], "").await;
    system.send(Method::GET, "/200/200", &[("connection", "upgrade"), ("upgrade", "websocket")], "").await;
    let responses = [
        ("v2 safe succeeded", 1),
        ("v2 safe redirected", 3),
        ("v2 safe refused", 6),
        ("v2 other refused", 2),
    ];
    let sample = [("v2 served", 1), ("v2 lost", 5), ("v2 unserved", 3)];
    system.expect_observations(&[&responses[..], &sample[..]].concat()).await;
    system.expect_counts(&[("v2 safe", (10, 0)), ("v2 other", (2, 0))]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_responses_of_an_authentication_service_are_observed() {
    let settings = "
policies: { sso: { forwardAuth: { service: web, path: /200/401 } } }
routes: [{ service: web, policy: sso }]";
    let system = System::start_with(settings, &json!({}), serve).await;
    system.enter("STEPS", 100, true).await;
    assert_eq!(system.get("/").await.0, 401);
    system.expect_observations(&[("v2 safe refused", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sample_is_bounded() {
    let system = System::start_with("", &json!({}), serve).await;
    system.enter("STEPS", 100, true).await;
    let began = Instant::now();
    for _ in 0..200 {
        system.get("/200/404").await;
    }
    let limit = 10 * (began.elapsed().as_secs() as u32 + 2);
    let lost = eventually("all are reported", async || {
        let counts = system.registry.tables().report().observations;
        counts.get("v2 lost").copied().filter(|_| counts.get("v2 safe refused") == Some(&200))
    });
    assert!(lost.await <= limit);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_path_is_no_evidence() {
    let system = System::start("").await;
    system.enter("STEPS", 100, true).await;
    for path in ["/health", "/health?from=monitor", "/"] {
        system.get(path).await;
    }
    system.send(Method::POST, "/grpc.health.v1.Health/Check", &[], "").await;
    system.expect_counts(&[("v2 exempt", (3, 0)), ("v2 safe", (1, 0))]).await;
    system.expect_observations(&[("v2 safe succeeded", 1), ("v2 served", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tcp_connection_succeeds_with_its_first_byte() {
    let system = System::start("listeners: [{ address: '127.0.0.1:0', tcp: { service: web } }]").await;
    system.enter("STEPS", 100, true).await;
    system.get("/").await;
    assert_eq!(client::raw(system.lb.http, b"GET /close HTTP/1.1\r\n\r\n").await, "");
    system.expect_observations(&[("v2 other succeeded", 1), ("v2 other refused", 1)]).await;
}

#[cfg(feature = "system-tests")]
#[tokio::test(flavor = "multi_thread")]
async fn a_stream_without_a_head_and_a_body_that_stalls_are_silent() {
    let system = System::start("").await;
    system.enter("STEPS", 100, true).await;
    let events = client::request(Method::GET, "/hang", &[("accept", "text/event-stream")], "");
    let _events = tokio::spawn(client::send(system.lb.http, events));
    let _post = tokio::spawn(client::post(system.lb.http, "/stall", ""));
    system.expect_observations(&[("v2 safe silent", 1), ("v2 other silent", 1)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn refusals_of_sessions_that_the_deploy_has_moved_are_no_evidence() {
    let system = System::start_with("strategy: sticky_sessions", &json!({}), serve).await;
    system.enter("STEPS", 100, true).await;
    let session = [("cookie", "SESSIONID=earlier")];
    system.send(Method::GET, "/private/401", &session, "").await;
    system.send(Method::GET, "/private/login", &session, "").await;
    system.send(Method::POST, "/private/403", &session, "").await;
    // These count: a page that needs no session, a missing page, and any refusal of a new visitor.
    system.send(Method::GET, "/200/403", &session, "").await;
    system.send(Method::GET, "/private/404", &session, "").await;
    system.get("/200/401").await;
    system.expect_observations(&[("v2 safe refused", 2), ("v2 lost", 3), ("v2 unserved", 2)]).await;
}
