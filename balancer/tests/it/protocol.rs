//! HTTP/1 header forwarding and rejection of invalid requests.

use std::time::Duration;

use http::Method;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::balancer::{eventually, system, system_with};
use crate::client;

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_headers_are_added_and_hop_by_hop_headers_removed() {
    let (_registry, _backends, lb) = system(1, &[]).await;
    let headers = [
        ("host", "shop.example:81"),
        ("x-forwarded-for", "203.0.113.7"),
        ("connection", "close, x-private"),
        ("x-private", "1"),
        ("te", "gzip"),
    ];
    let answer =
        client::send(lb.http, client::request(Method::GET, "/a%20b?q=%2F&q=2", &headers, "")).await.unwrap();
    assert_eq!(answer.json()["target"], "/a%20b?q=%2F&q=2");
    let got =
        ["host", "x-forwarded-for", "x-forwarded-proto", "x-forwarded-host", "connection", "x-private", "te"]
            .map(|name| answer.echoed(name));
    assert_eq!(got, ["shop.example:81", "127.0.0.1", "http", "shop.example:81", "", "", ""]);
    assert_eq!(answer.echoed("x-request-id").len(), 36);
    assert_eq!(
        answer.header("x-secret"),
        "",
        "a header listed in the backend's Connection header should be removed"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_requests_are_rejected() {
    let (_registry, backends, lb) = system(1, &[]).await;
    let big = format!("GET / HTTP/1.1\r\nhost: a\r\nx-big: {}\r\n\r\n", "x".repeat(100 * 1024));
    let cases: [(&[u8], &str); 12] = [
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03 garbage\r\n\r\n", "400"),
        (b"hello\r\n\r\n", "400"),
        (b"GET / HTTP/1.1\r\n\r\n", "400"),
        (b"GET / HTTP/1.1\r\nhost: a\r\nhost: b\r\n\r\n", "400"),
        (b"GET / HTTP/1.1\r\nhost: a/b\r\n\r\n", "400"),
        (b"GET / HTTP/1.1\r\nhost : a\r\n\r\n", "400"),
        (b"GET / HTTP/1.1\r\nhost: a\r\n folded\r\n\r\n", "400"),
        (b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\nx", "400"),
        (b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: -1\r\n\r\nx", "400"),
        (b"POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: gzip, chunked\r\n\r\n0\r\n\r\n", "400"),
        (b"CONNECT other:443 HTTP/1.1\r\nhost: other:443\r\n\r\nGET / HTTP/1.1\r\nhost: a\r\n\r\n", "405"),
        (big.as_bytes(), "431"),
    ];
    for (bytes, status) in cases {
        let answer = client::raw(lb.http, bytes).await;
        let start = String::from_utf8_lossy(&bytes[..bytes.len().min(60)]).into_owned();
        let got = &answer[..answer.len().min(60)];
        assert!(got.starts_with(&format!("HTTP/1.1 {status}")), "{start:?} got {got:?}");
    }
    let answer = client::raw(lb.admin, big.as_bytes()).await;
    assert!(answer.starts_with("HTTP/1.1 431"), "the admin server got {:?}", &answer[..answer.len().min(60)]);
    assert_eq!(backends[0].requests(), 0);
    assert_eq!(client::get(lb.http, "/").await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_heads_and_idle_connections_time_out() {
    // The cases: no bytes, an incomplete first head, an incomplete second head, and an idle keep-alive connection.
    for (limit, bytes, rest) in [
        ("headerTimeout: 300ms\n", "", false),
        ("headerTimeout: 300ms\n", "GET / HTTP/1.1\r\n", false),
        ("headerTimeout: 300ms\n", "GET / HTTP/1.1\r\nhost: a\r\n\r\nGET / HTTP/1.1\r\n", true),
        ("keepAliveTimeout: 500ms\n", "GET / HTTP/1.1\r\nhost: a\r\n\r\n", true),
    ] {
        let (_registry, _backends, lb) = system_with(0, limit).await;
        let mut stream = TcpStream::connect(lb.http).await.unwrap();
        stream.write_all(bytes.as_bytes()).await.unwrap();
        let mut out = Vec::new();
        let closed = tokio::time::timeout(Duration::from_secs(5), stream.read_to_end(&mut out)).await;
        let _ = closed.unwrap_or_else(|_| panic!("still open after {bytes:?}"));
        assert_eq!(!out.is_empty(), rest, "{bytes:?}");
        eventually("all connections are closed", async || {
            lb.metrics().await.contains("balancer_downstream_connections 0\n")
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn http_1_0_and_pipelining_are_supported() {
    let (_registry, backends, lb) = system(1, &[]).await;
    let answer = client::raw(lb.http, b"GET /old HTTP/1.0\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.0 200") && answer.contains("\"target\":\"/old\""), "{answer}");
    let host = format!("[\"host\",\"{}\"]", backends[0].address);
    assert!(answer.contains(&host), "the upstream HTTP/1.1 request needs a Host header: {answer}");
    let two = b"GET /1 HTTP/1.1\r\nhost: a\r\n\r\nGET /2 HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let answer = client::raw(lb.http, two).await;
    assert_eq!(answer.matches("HTTP/1.1 200").count(), 2, "{answer}");
}
