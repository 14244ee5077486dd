//! Streaming of bodies and upgraded connections.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt, StreamExt};
use http::{Method, Request};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;

use crate::backend::RecordingBackend;
use crate::balancer::{Balancer, STREAMING_ROUTE, eventually, system, system_with};
use crate::client::{self, Client};
use crate::registry::Registry;

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_pass_both_ways() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let body = "x".repeat(8 * 1024 * 1024);
    for method in [Method::POST, Method::PUT] {
        let answer = client::send(lb.http, client::request(method, "/", &[], &body)).await.unwrap();
        assert_eq!(answer.json()["body_bytes"], body.len());
    }
    let answer = client::get(lb.http, "/big").await.unwrap();
    assert_eq!((answer.status, answer.body.len()), (200, 8 * 1024 * 1024));
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_request_body_is_forwarded() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let pieces = futures_util::stream::iter(
        (0..50).map(|i| Ok::<_, hyper::Error>(Frame::data(Bytes::from(format!("{i:08}"))))),
    );
    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("/").header("host", "a").body(StreamBody::new(pieces)).unwrap();
    let answer = sender.send_request(request).await.unwrap().into_body().collect().await.unwrap().to_bytes();
    let json: serde_json::Value = serde_json::from_slice(&answer).unwrap();
    assert_eq!(json["body_bytes"], 400);
}

#[tokio::test(flavor = "multi_thread")]
async fn server_sent_events_are_not_buffered() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let mut client = Client::connect(lb.http).await.unwrap();
    let request = client::request(Method::GET, "/sse", &[], "");
    let response = client.sender().send_request(request).await.unwrap();
    let (mut body, mut events) = (response.into_body(), Vec::new());
    // The stream is endless, so any event that arrives was streamed. Several may arrive in one frame.
    let first = b"data: 0\n\ndata: 1\n\ndata: 2\n\n";
    while events.len() < first.len() {
        let frame =
            tokio::time::timeout(Duration::from_secs(5), body.frame()).await.expect("an event should arrive");
        events.extend(frame.unwrap().unwrap().into_data().unwrap());
    }
    assert!(events.starts_with(first), "{}", String::from_utf8_lossy(&events));
    assert_eq!(lb.endpoint("b0", "in_flight").await, 1);
    drop((body, client));
    eventually("the request is no longer in flight", async || lb.endpoint("b0", "in_flight").await == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_sockets_pass_and_count_as_in_flight() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (mut socket, response) =
        tokio_tungstenite::client_async(format!("ws://{}/ws", lb.http), stream).await.expect("an upgrade");
    assert_eq!(response.status(), 101);
    for i in 0..10 {
        socket.send(Message::text(format!("hello {i}"))).await.unwrap();
        assert_eq!(socket.next().await.unwrap().unwrap(), Message::text(format!("hello {i}")));
    }
    assert_eq!(lb.endpoint("b0", "in_flight").await, 1);
    drop(socket);
    eventually("the request is no longer in flight", async || lb.endpoint("b0", "in_flight").await == 0)
        .await;
}

/// In the original balancer every upgrade failed, and five failures ejected the backend.
#[tokio::test(flavor = "multi_thread")]
async fn failed_upgrades_do_not_eject_the_backend() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let headers = [("connection", "upgrade"), ("upgrade", "websocket")];
    for _ in 0..10 {
        let answer = client::send(lb.http, client::request(Method::GET, "/ws", &headers, "")).await.unwrap();
        assert_eq!(answer.status, 400, "the request has no Sec-WebSocket-Key");
    }
    let h2c = [("connection", "upgrade, http2-settings"), ("upgrade", "h2c"), ("http2-settings", "AAMAAABk")];
    let answer = client::send(lb.http, client::request(Method::GET, "/", &h2c, "")).await.unwrap();
    assert_eq!(
        (answer.status, answer.echoed("upgrade"), answer.echoed("connection")),
        (200, String::new(), String::new())
    );
    assert_eq!(lb.endpoint("b0", "state").await, "up");
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_must_be_allowed_and_match_the_requested_protocol() {
    const SWITCHES: &[u8] =
        b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: Chat/2\r\n\r\nhello";
    let (registry, tape) = (Registry::start().await, RecordingBackend::start(SWITCHES).await);
    registry.register("tape", &tape.url());
    let url = registry.url();
    let config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {url}\nroutes:\n  - {{ service: \"*\", match: {{ path: /chat }}, \
         upgrades: [websocket, chat/2] }}\n  - {{ service: \"*\" }}\n"
    );
    let lb = Balancer::spawn(&[], &config).await;
    lb.wait_for_rotation(&["tape"]).await;
    let bad = "Bad gateway: backend tape switched ";
    let cases = [
        ("/", "chat/2", format!("{bad}protocols without an upgrade request")),
        ("/chat", "other", format!("{bad}protocols without an upgrade request")),
        ("/", "websocket", format!("{bad}to a protocol that was not requested")),
        ("/chat", "websocket", format!("{bad}to a protocol that was not requested")),
    ];
    for (path, protocol, text) in cases {
        let headers = [("connection", "upgrade"), ("upgrade", protocol)];
        let answer = client::send(lb.http, client::request(Method::GET, path, &headers, "")).await.unwrap();
        assert_eq!((answer.status, answer.text()), (502, text), "{path} {protocol}");
    }
    assert_eq!(tape.text().to_lowercase().matches("upgrade: websocket").count(), 2, "{}", tape.text());
    assert!(!tape.text().to_lowercase().contains("upgrade: chat"), "{}", tape.text());
    let mut stream = TcpStream::connect(lb.http).await.unwrap();
    let asks = b"GET /chat HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: chat/2\r\n\r\n";
    stream.write_all(asks).await.unwrap();
    let mut bytes = Vec::new();
    while !bytes.ends_with(b"hello") {
        assert!(stream.read_buf(&mut bytes).await.unwrap() > 0, "{}", String::from_utf8_lossy(&bytes));
    }
    assert!(bytes.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&bytes));
}

#[tokio::test(flavor = "multi_thread")]
async fn expect_100_continue_gets_an_interim_response() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let mut stream = TcpStream::connect(lb.http).await.unwrap();
    let head = b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\nexpect: 100-continue\r\nconnection: close\r\n\r\n";
    stream.write_all(head).await.unwrap();
    let mut first = [0; 25];
    stream.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"hello").await.unwrap();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).await.unwrap();
    assert!(rest.starts_with("HTTP/1.1 200") && rest.contains("\"body_bytes\":5"), "{rest}");
}

/// The client then does not need to send the body.
#[tokio::test(flavor = "multi_thread")]
async fn backend_can_reject_a_request_before_100_continue() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let head = b"POST /early HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\nexpect: 100-continue\r\n\r\n";
    let answer = client::raw(lb.http, head).await;
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
}

/// HTTP/1.0 backends never send 100 Continue.
#[tokio::test(flavor = "multi_thread")]
async fn balancer_sends_100_continue_if_the_backend_does_not() {
    let registry = Registry::start().await;
    registry.register("silent", &format!("http://{}", crate::http2::start_trailer_backend().await));
    // The idle timeout equals the wait for the backend's 100 Continue, so it must start only when the client gets one.
    let url = registry.url();
    let config = format!(
        "port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {url}\nbodyIdleTimeout: 1s\n{STREAMING_ROUTE}"
    );
    let lb = Balancer::spawn(&[], &config).await;
    lb.wait_for_rotation(&["silent"]).await;
    let mut stream = TcpStream::connect(lb.http).await.unwrap();
    let head = b"PUT / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\nexpect: 100-continue\r\nconnection: close\r\n\r\n";
    stream.write_all(head).await.unwrap();
    let mut first = [0; 25];
    stream.read_exact(&mut first).await.unwrap();
    assert_eq!(&first, b"HTTP/1.1 100 Continue\r\n\r\n");
    stream.write_all(b"2\r\nhi\r\n0\r\n\r\n").await.unwrap();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).await.unwrap();
    assert!(rest.starts_with("HTTP/1.1 200"), "{rest}");

    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(async move { drop(connection.await) });
    let request = Request::put("http://a/").header("expect", "100-continue").body(()).unwrap();
    let (mut response, mut body) = sender.ready().await.unwrap().send_request(request, false).unwrap();
    let interim = std::future::poll_fn(|cx| response.poll_informational(cx)).await;
    assert_eq!(interim.expect("100 Continue should precede the response").unwrap().status(), 100);
    body.send_data(Bytes::from_static(b"hi"), true).unwrap();
    assert_eq!(response.await.unwrap().status(), 200);
}

/// The time that the backend takes to send 100 Continue does not count against the client.
#[tokio::test(flavor = "multi_thread")]
async fn body_idle_timeout_starts_at_100_continue() {
    // Use one worker, so that all timeouts share a clock.
    let (_registry, backends, lb) =
        system_with(1, &format!("workers: 1\nbodyIdleTimeout: 600ms\n{STREAMING_ROUTE}")).await;
    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(async move { drop(connection.await) });
    let request = Request::put("http://a/held-body").header("expect", "100-continue").body(()).unwrap();
    let (mut response, mut body) = sender.ready().await.unwrap().send_request(request, false).unwrap();
    eventually("the backend holds the request", async || backends[0].seen.open.load(Ordering::SeqCst) == 1)
        .await;
    let interim = async {
        let interim = std::future::poll_fn(|cx| response.poll_informational(cx)).await;
        assert_eq!(interim.expect("100 Continue should precede the response").unwrap().status(), 100);
        body.send_data(Bytes::from_static(b"hi"), true).unwrap();
    };
    // When this later request times out, the first has waited longer than the idle timeout.
    let released = async {
        let half = b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100\r\n\r\nsome";
        let late = client::raw(lb.http, half).await;
        assert!(late.starts_with("HTTP/1.1 408 "), "{late}");
        backends[0].release();
    };
    tokio::join!(interim, released);
    assert_eq!(response.await.unwrap().status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn early_response_is_forwarded_and_its_connection_not_reused() {
    let (_registry, _backends, lb) = system(1, &["--workers", "1"]).await;
    let mut stream = TcpStream::connect(lb.http).await.unwrap();
    stream.write_all(b"POST /early HTTP/1.1\r\nhost: a\r\ncontent-length: 100000\r\n\r\nsome").await.unwrap();
    let mut head = [0; 12];
    stream.read_exact(&mut head).await.unwrap();
    assert_eq!(&head, b"HTTP/1.1 413");
    // The unfinished upload must not block other requests.
    for _ in 0..3 {
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
    // A client that finishes writing before it reads must get the response, not a reset.
    stream.write_all(&[b'x'; 100_000 - 4]).await.unwrap();
    let mut rest = String::new();
    stream.read_to_string(&mut rest).await.expect("no reset");
    assert!(rest.contains("connection: close") && rest.ends_with("too much"), "{rest}");
    assert_eq!(lb.endpoint("b0", "state").await, "up");
}

#[tokio::test(flavor = "multi_thread")]
async fn head_response_has_a_length_and_no_body() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let mut client = Client::connect(lb.http).await.unwrap();
    let full = client.get("/").await.unwrap();
    let head = client.send(client::request(Method::HEAD, "/", &[], "")).await.unwrap();
    assert_eq!((head.status, head.body.len()), (200, 0));
    assert_ne!(full.header("content-length"), "");
    assert_ne!(head.header("content-length"), "");
    assert_eq!(client.get("/").await.unwrap().status, 200, "the connection should still be usable");
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_upload_does_not_eject_the_backend() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    for _ in 0..8 {
        let mut stream = TcpStream::connect(lb.http).await.unwrap();
        stream.write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100\r\n\r\nsome").await.unwrap();
        eventually("the request is in flight", async || lb.endpoint("b0", "in_flight").await == 1).await;
        drop(stream);
        eventually("the request is no longer in flight", async || lb.endpoint("b0", "in_flight").await == 0)
            .await;
    }
    let state = lb.endpoint("b0", "state").await;
    assert_eq!(
        (state.as_str(), lb.metrics().await.contains("balancer_ejections_total 0")),
        (Some("up"), true)
    );
    let answer =
        client::send(lb.http, Request::get("/").header("host", "a").body(Full::default()).unwrap()).await;
    assert_eq!(answer.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_request_body_gets_408() {
    let (_registry, _backends, lb) = system_with(1, "bodyIdleTimeout: 300ms\n").await;
    let half = b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 100\r\n\r\nsome";
    let answer = client::raw(lb.http, half).await;
    assert!(answer.starts_with("HTTP/1.1 408 "), "{answer}");
    assert!(answer.ends_with("\r\n\r\nTimed out waiting for the request body"), "{answer}");
    assert_eq!(lb.endpoint("b0", "in_flight").await, 0);
}

/// Covers a backend that does not read the request, and a client that does not read the response.
#[tokio::test(flavor = "multi_thread")]
async fn receiver_that_does_not_read_applies_backpressure() {
    // Far more than the socket buffers along the path can hold, which is a few MB each.
    const BYTES: usize = 256 * 1024 * 1024;
    let (_registry, _backends, lb) = system(1, &[]).await;
    for path in ["/never", "/mirror"] {
        let mut stream = TcpStream::connect(lb.http).await.unwrap();
        let head = format!("POST {path} HTTP/1.1\r\nhost: a\r\ncontent-length: {BYTES}\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let (piece, mut taken) = (vec![b'x'; 65_536], 0);
        while taken < BYTES
            && let Ok(written) = tokio::time::timeout(Duration::from_secs(1), stream.write(&piece)).await
        {
            taken += written.expect("the connection should be open");
        }
        assert!(taken < BYTES, "{path}: the whole body was accepted without backpressure");
        assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn chunked_body_of_get_or_delete_is_forwarded() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    for method in ["GET", "DELETE", "POST"] {
        let bytes = format!(
            "{method} / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n\
             5\r\nhello\r\n6\r\n world\r\n0\r\n\r\n"
        );
        let answer = client::raw(lb.http, bytes.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 200") && answer.contains("\"body_bytes\":11"), "{answer}");
    }
}

/// An event stream may be idle for a long time. That is not a backend failure.
#[tokio::test(flavor = "multi_thread")]
async fn idle_event_stream_outlasts_the_body_timeout_and_ejects_nothing() {
    let (_registry, backends, lb) = system_with(2, "bodyIdleTimeout: 200ms\n").await;
    let open = || backends.iter().map(|b| b.seen.open.load(Ordering::SeqCst)).sum::<usize>();
    let events = tokio::spawn(client::get(lb.http, "/quiet-events"));
    eventually("the event stream is open", async || open() == 1).await;
    assert!(client::get(lb.http, "/quiet").await.is_err(), "a stalled body should time out");
    eventually("only the event stream remains", async || open() == 1).await;
    assert!(!events.is_finished());
    events.abort();

    let (_registry, _backends, lb) = system_with(2, "tunnelIdleTimeout: 50ms\n").await;
    for _ in 0..16 {
        assert!(
            client::get(lb.http, "/quiet-events").await.is_err(),
            "the tunnel idle timeout should end an event stream"
        );
    }
    lb.wait_for_rotation(&["b0", "b1"]).await;
    assert!(lb.metrics().await.contains("balancer_ejections_total 0"));
}

#[tokio::test(flavor = "multi_thread")]
async fn response_may_be_idle_while_the_client_is_sending() {
    let (_registry, _backends, lb) = system_with(1, "bodyIdleTimeout: 2s\n").await;
    // The whole upload takes longer than the idle timeout, but each gap is well within it.
    let ticks = tokio::time::interval(Duration::from_millis(300));
    let pieces = futures_util::stream::unfold((0, ticks), |(n, mut ticks)| async move {
        ticks.tick().await;
        (n < 10).then(|| (Ok::<_, hyper::Error>(Frame::data(Bytes::from_static(b"piece"))), (n + 1, ticks)))
    });
    let stream = TcpStream::connect(lb.http).await.unwrap();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let body = StreamBody::new(Box::pin(pieces));
    let request = Request::post("/duplex").header("host", "a").body(body).unwrap();
    let answer = sender.send_request(request).await.unwrap().into_body().collect().await;
    assert_eq!(answer.expect("the response should not be aborted").to_bytes(), "begins,50 bytes");
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_error_during_the_response_does_not_eject_the_backend() {
    let (_registry, _backends, lb) = system_with(2, STREAMING_ROUTE).await;
    for _ in 0..16 {
        let mut stream = TcpStream::connect(lb.http).await.unwrap();
        let head = b"POST /duplex HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n5\r\nhello\r\n";
        stream.write_all(head).await.unwrap();
        let mut answer = vec![0; 4096];
        let mut n = 0;
        while !answer[..n].windows(7).any(|w| w == b"begins,") {
            n += stream.read(&mut answer[n..]).await.unwrap();
        }
        stream.write_all(b"not a length\r\n").await.unwrap();
        let _ = stream.read_to_end(&mut answer).await;
    }
    eventually("all connections are closed", async || {
        lb.metrics().await.contains("balancer_downstream_connections 0\n")
    })
    .await;
    lb.wait_for_rotation(&["b0", "b1"]).await;
    assert!(lb.metrics().await.contains("balancer_ejections_total 0"));
}
