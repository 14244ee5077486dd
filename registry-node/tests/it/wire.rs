//! Shorthands for HTTP and gRPC calls to a node, each on a new connection, and a client that sends raw bytes.

use std::time::Duration;

use bytes::Bytes;
pub use testkit::http::Reply;
use testkit::http::{Client, GRPC_HEADERS, Request, grpc_request, request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The call timeout of the original registry's clients.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends an HTTP/1.1 request on a new connection, with [`CALL_TIMEOUT`].
pub async fn try_call(method: &str, url: &str, body: &str) -> anyhow::Result<Reply> {
    try_call_within(CALL_TIMEOUT, method, url, body).await
}

/// Like [`try_call`], but panics if there is no response.
pub async fn call(method: &str, url: &str, body: &str) -> Reply {
    try_call(method, url, body).await.unwrap_or_else(|error| panic!("{method} {url}: {error:#}"))
}

/// Like [`call`], for requests that should hit the node's own timeout, which is only one second below [`CALL_TIMEOUT`].
pub async fn call_with_long_timeout(method: &str, url: &str, body: &str) -> Reply {
    call_with_headers(method, url, &[], body.as_bytes(), false).await
}

pub async fn try_call_within(limit: Duration, method: &str, url: &str, body: &str) -> anyhow::Result<Reply> {
    Client::new(false).try_send(request(method, url, &[], body), limit).await
}

/// Like [`call`], with an `Accept` header and optionally over HTTP/2.
pub async fn call_as(method: &str, url: &str, accept: &str, http2: bool) -> Reply {
    let request = request(method, url, &[("accept", accept)], "");
    Client::new(http2).try_send(request, CALL_TIMEOUT).await.expect("a response")
}

/// Like [`call`], with `headers` and optionally over HTTP/2.
pub async fn call_with_headers(
    method: &str,
    url: &str,
    headers: &[(&str, &str)],
    body: &[u8],
    http2: bool,
) -> Reply {
    Client::new(http2).send(request(method, url, headers, body)).await
}

/// Makes a unary gRPC call with the encoded request `message`. Returns the gRPC status and the response message, which
/// may be empty.
pub async fn grpc(base: &str, path: &str, message: &[u8]) -> (i32, Bytes) {
    send_grpc(grpc_request(&format!("{base}/{path}"), &[], message)).await
}

/// Like [`grpc`], but sends `frame` unchanged, even if it is malformed.
pub async fn grpc_frame(base: &str, path: &str, frame: Vec<u8>) -> (i32, Bytes) {
    send_grpc(request("POST", &format!("{base}/{path}"), &GRPC_HEADERS, frame)).await
}

async fn send_grpc(request: Request) -> (i32, Bytes) {
    let reply = Client::new(true).try_send(request, CALL_TIMEOUT).await.expect("a response");
    let status = reply.header("grpc-status").parse().unwrap_or(-1);
    let message = if reply.body.len() >= 5 { reply.body.slice(5..) } else { Bytes::new() };
    (status, message)
}

/// Sends raw bytes and reads for two seconds, or until the node closes the connection.
pub async fn raw(base: &str, bytes: &[u8]) -> Vec<u8> {
    let address = base.strip_prefix("http://").expect("http");
    let mut stream = TcpStream::connect(address).await.expect("the node should accept the connection");
    let _ = stream.write_all(bytes).await; // the node may close before reading everything
    let mut answer = Vec::new();
    let _ = timeout(Duration::from_secs(2), stream.read_to_end(&mut answer)).await; // the connection may stay open
    answer
}

/// Returns the value of a metric series of the node at `rest`.
pub async fn metric(rest: &str, series: &str) -> u64 {
    let scrape = call("GET", &format!("{rest}/metrics"), "").await.text();
    testkit::http::metric(&scrape, series).unwrap_or_else(|| panic!("no metric {series}"))
}
