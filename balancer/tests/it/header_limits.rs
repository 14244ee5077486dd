//! `maxHeaderBytes` and `maxHeaders`, in both directions and both protocols.

use http::{HeaderMap, Method};

use crate::balancer::Balancer;
use crate::client;
use crate::scripted::{self, Connection};

/// Repeats the request's `x-copy` headers in the response. `/grow` adds a header of 3,000 bytes.
async fn copying_server(mut connection: Connection) {
    while let Some(head) = connection.request().await {
        let mut lines = vec!["200 OK".to_owned()];
        lines.extend(head.lines().filter(|line| line.starts_with("x-copy")).map(str::to_owned));
        lines.extend(head.contains("/grow").then(|| format!("x-more: {}", "m".repeat(3000))));
        connection.respond(&lines.join("\r\n"), "").await;
    }
}

/// Sends `count` headers of `bytes` each over HTTP/1, and returns the response.
async fn http1(lb: &Balancer, path: &str, count: usize, bytes: usize) -> String {
    let lines = format!("x-copy: {}\r\n", "v".repeat(bytes)).repeat(count);
    client::raw(
        lb.http,
        format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{lines}\r\n").as_bytes(),
    )
    .await
}

async fn http2(lb: &Balancer, count: usize, bytes: usize) -> (u16, HeaderMap) {
    let stream = tokio::net::TcpStream::connect(lb.http).await.unwrap();
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);
    let value = "v".repeat(bytes);
    let request = client::request(Method::GET, "http://shop.example/", &vec![("x-copy", &*value); count], "");
    let (response, _) = sender.ready().await.unwrap().send_request(request.map(drop), true).unwrap();
    let head = response.await.unwrap().into_parts().0;
    (head.status.as_u16(), head.headers)
}

#[tokio::test(flavor = "multi_thread")]
async fn raised_limits_let_large_heads_pass_both_ways() {
    let (_registry, _backend, lb) =
        scripted::system("maxHeaderBytes: 200000\nmaxHeaders: 400\n", copying_server).await;
    for (count, bytes) in [(1, 150_000), (300, 1)] {
        let line = format!("x-copy: {}\r\n", "v".repeat(bytes));
        assert_eq!(http1(&lb, "/", count, bytes).await.matches(&line).count(), count);
        let (status, headers) = http2(&lb, count, bytes).await;
        assert_eq!((status, headers.get_all("x-copy").iter().count()), (200, count));
    }
    let refused = http1(&lb, "/", 1, 200_000).await;
    assert!(
        refused.starts_with("HTTP/1.1 431 ") && refused.ends_with("maxHeaderBytes is 200000"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lowered_limits_apply_to_requests_and_responses() {
    let (_registry, _backend, lb) =
        scripted::system("maxHeaderBytes: 2048\nmaxHeaders: 16\n", copying_server).await;
    for (count, bytes, status) in [(2, 100, 200), (1, 2100, 431), (17, 1, 431)] {
        assert!(http1(&lb, "/", count, bytes).await.starts_with(&format!("HTTP/1.1 {status} ")));
        assert_eq!(http2(&lb, count, bytes).await.0, status);
    }
    assert!(http1(&lb, "/grow", 0, 0).await.starts_with("HTTP/1.1 502 "));
}
