//! Minimal HTTP/1.1 and gRPC clients. They frame gRPC messages themselves, so that tests check the wire format and not
//! a client library.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{HeaderMap, Request};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::node::TEST_TIMEOUT;

/// The call timeout of the original registry's clients.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A fully read response.
#[derive(Debug)]
pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    /// Returns the body as JSON, or null if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Returns a header's value, or an empty string.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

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
    let reply = try_call_within(TEST_TIMEOUT, method, url, body).await;
    reply.unwrap_or_else(|error| panic!("{method} {url}: {error:#}"))
}

pub async fn try_call_within(limit: Duration, method: &str, url: &str, body: &str) -> anyhow::Result<Reply> {
    let request = Request::builder().method(method).uri(url).body(Full::new(Bytes::from(body.to_owned())))?;
    send(request, false, limit).await
}

/// Like [`call`], with an `Accept` header and optionally over HTTP/2.
pub async fn call_as(method: &str, url: &str, accept: &str, http2: bool) -> Reply {
    let request = Request::builder().method(method).uri(url).header("accept", accept);
    let request = request.body(Full::new(Bytes::new())).expect("valid");
    send(request, http2, CALL_TIMEOUT).await.expect("a response")
}

/// Like [`call`], with `headers` and optionally over HTTP/2.
pub async fn call_with_headers(
    method: &str,
    url: &str,
    headers: &[(&str, &str)],
    body: &[u8],
    http2: bool,
) -> Reply {
    let request = Request::builder().method(method).uri(url);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let request = request.body(Full::new(Bytes::copy_from_slice(body))).expect("valid");
    send(request, http2, TEST_TIMEOUT).await.expect("a response")
}

/// Makes a unary gRPC call with the encoded request `message`. Returns the gRPC status and the response message, which
/// may be empty.
pub async fn grpc(base: &str, path: &str, message: &[u8]) -> (i32, Bytes) {
    let mut frame = vec![0];
    frame.extend((message.len() as u32).to_be_bytes());
    frame.extend(message);
    grpc_frame(base, path, frame).await
}

/// Like [`grpc`], but sends `frame` unchanged, even if it is malformed.
pub async fn grpc_frame(base: &str, path: &str, frame: Vec<u8>) -> (i32, Bytes) {
    let request = Request::builder().method("POST").uri(format!("{base}/{path}"));
    let request = request.header("content-type", "application/grpc").header("te", "trailers");
    let request = request.body(Full::new(Bytes::from(frame))).expect("valid");
    let reply = send(request, true, CALL_TIMEOUT).await.expect("a response");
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

async fn send(request: Request<Full<Bytes>>, http2: bool, limit: Duration) -> anyhow::Result<Reply> {
    let mut client = Client::builder(TokioExecutor::new());
    let client = client.http2_only(http2).build_http::<Full<Bytes>>();
    let reply = timeout(limit, async {
        let (head, body) = client.request(request).await?.into_parts();
        let body = body.collect().await?;
        let mut headers = head.headers;
        headers.extend(body.trailers().cloned().unwrap_or_default());
        Ok::<Reply, anyhow::Error>(Reply { status: head.status.as_u16(), headers, body: body.to_bytes() })
    });
    reply.await?
}
