//! Requests in flight at an endpoint that goes down or drains.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use http::Method;
use http_body_util::BodyExt;
use serde_json::json;
use tokio::io::AsyncBufReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

use crate::backend::Backend;
use crate::balancer::{eventually, system_with};
use crate::client::{self, TIMEOUT};
use crate::{http2, scripted};

async fn wait_for_open(backend: &Backend, n: usize) {
    eventually("the backend holds the requests", async || backend.seen.open.load(Ordering::SeqCst) == n)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotent_requests_behind_the_oldest_move_once_a_healthy_endpoint_exists() {
    let (registry, backends, lb) = system_with(1, "healthCheckInterval: 100ms\n").await;
    let send =
        |method, body| tokio::spawn(client::send(lb.http, client::request(method, "/held", &[], body)));
    let oldest = send(Method::GET, "");
    wait_for_open(&backends[0], 1).await;
    let (get, put, post) = (send(Method::GET, ""), send(Method::PUT, "body"), send(Method::POST, "body"));
    let mut sender = http2::connect(lb.http).await;
    let get_http2 = tokio::spawn(async move { http2::get(&mut sender, "/held").await });
    wait_for_open(&backends[0], 5).await;
    backends[0].seen.sick.store(true, Ordering::SeqCst);
    lb.wait_for_rotation(&[]).await;
    // Without an alternative, the requests outlast the time at which they would move.
    tokio::time::sleep(Duration::from_millis(1800)).await;
    let healthy = Backend::start("b1");
    healthy.release();
    registry.register("b1", &healthy.url());
    for moved in [get.await.unwrap().unwrap(), put.await.unwrap().unwrap(), get_http2.await.unwrap()] {
        assert_eq!(moved.text(), "b1");
    }
    backends[0].release();
    assert_eq!(post.await.unwrap().unwrap().text(), "b0");
    assert_eq!(oldest.await.unwrap().unwrap().text(), "b0");
    assert_eq!(lb.metric(r#"balancer_retries_total{reason="endpoint_down"}"#).await, 3.0);
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn oldest_request_leaves_an_endpoint_that_is_down_at_its_response_timeout() {
    let (registry, backends, lb) = system_with(1, "healthCheckInterval: 100ms\nresponseTimeout: 5s\n").await;
    let oldest = tokio::spawn(client::get(lb.http, "/held"));
    wait_for_open(&backends[0], 1).await;
    backends[0].seen.sick.store(true, Ordering::SeqCst);
    let healthy = Backend::start("b1");
    healthy.release();
    registry.register("b1", &healthy.url());
    assert_eq!(oldest.await.unwrap().unwrap().text(), "b1");
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_end_cleanly_after_their_endpoint_drains() {
    let (registry, backends, lb) = system_with(1, "reconnectAfter: 100ms\n").await;
    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (mut socket, _) = tokio_tungstenite::client_async("ws://a/ws", stream).await.unwrap();
    socket.send(Message::text("x".repeat(70_000))).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap().is_text());
    let events = tokio::spawn(client::get(lb.http, "/quiet-events"));
    let mut sender = http2::connect(lb.http).await;
    let events_http2 = tokio::spawn(async move { http2::get(&mut sender, "/sse").await });
    let ordinary = tokio::spawn(client::get(lb.http, "/held"));
    wait_for_open(&backends[0], 3).await;
    registry.put("b0", &backends[0].url(), "DRAINING");

    let closing = timeout(TIMEOUT, socket.next()).await.unwrap().unwrap().unwrap();
    assert!(matches!(&closing, Message::Close(Some(frame)) if u16::from(frame.code) == 1001), "{closing:?}");
    assert!(socket.next().await.is_none());
    drop(socket);
    assert_eq!(events.await.unwrap().expect("the body should be complete").text(), "data: 0\n\n");
    assert!(events_http2.await.unwrap().text().starts_with("data: 0\n\n"));
    eventually("only the ordinary request remains", async || lb.endpoint("b0", "in_flight").await == 1).await;
    backends[0].release();
    assert_eq!(ordinary.await.unwrap().unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_calls_end_as_unavailable_between_two_messages() {
    let (registry, backend, lb) = scripted::system("", async |mut connection| {
        let Some(head) = connection.head().await else { return };
        if head.contains("/streaming") {
            connection
                .send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n6\r\n\0\0\0\0\x02a\r\n")
                .await;
            // Every chunk ends in the middle of a message.
            let mut ticks = tokio::time::interval(Duration::from_millis(20));
            for _ in 0..1000 {
                ticks.tick().await;
                connection.send("7\r\nb\0\0\0\0\x02a\r\n").await;
            }
        }
        std::future::pending().await
    })
    .await;
    let mut sender = http2::connect(lb.http).await;
    let mut call = |path: &str| {
        let url = format!("http://shop.example{path}");
        sender.send_request(client::request(Method::POST, &url, &[("content-type", "application/grpc")], ""))
    };
    let (waiting, streaming) = (call("/waiting"), call("/streaming").await.unwrap());
    eventually("both calls are in flight", async || lb.endpoint("s", "in_flight").await == 2).await;
    registry.drain("s", &backend.url, "100ms");
    assert_eq!(timeout(TIMEOUT, waiting).await.unwrap().unwrap().headers()["grpc-status"], "14");
    let body = timeout(TIMEOUT, streaming.into_body().collect()).await.unwrap().unwrap();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "14");
    assert!(body.to_bytes().chunks(7).all(|message| message == b"\0\0\0\0\x02ab"));
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_server_without_keep_alive_is_kept_unless_it_looks_crashed() {
    let (registry, _, lb) = system_with(0, "").await;
    let serve = async |mut connection: scripted::Connection| {
        let _ = connection.stream.read_line(&mut String::new()).await;
        connection.respond("200 OK\r\nconnection: close", "").await;
    };
    let mut servers = Vec::new();
    for (id, service, supervisor) in [
        ("a", "pair", ""),
        ("b", "pair", ""),
        ("c", "automatic", "run"),
        ("d", "fixed", "run-on-fixed-port"),
        ("e", "own", ""),
    ] {
        let server = scripted::ScriptedBackend::start(serve).await;
        registry.register_as(
            id,
            &server.url,
            &json!({"service": service, "metadata": {"flux-supervisor": supervisor}}),
        );
        servers.push(server);
    }
    lb.wait_for_rotation(&["a", "b", "c", "d", "e"]).await;
    ["a", "b", "c", "d", "e"].into_iter().for_each(|id| registry.expire(id));
    lb.wait_for_rotation(&["a", "b", "c"]).await;
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
}
