//! An HTTP client. It frames gRPC messages itself, so that tests check the wire format and not a client library.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Incoming};
use hyper::client::conn::{http1, http2};
use hyper::{HeaderMap, Response};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use crate::wait::TIMEOUT;

/// A request with its whole body.
pub type Request = hyper::Request<Full<Bytes>>;

/// Returns a request with no headers but `headers`.
pub fn request(method: &str, url: &str, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> Request {
    let request = hyper::Request::builder().method(method).uri(url);
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    request.body(Full::new(Bytes::copy_from_slice(body.as_ref()))).expect("a valid request")
}

/// The headers that make a request a gRPC call.
pub const GRPC_HEADERS: [(&str, &str); 2] = [("content-type", "application/grpc"), ("te", "trailers")];

/// Returns a gRPC call with one encoded `message`.
pub fn grpc_request(url: &str, headers: &[(&str, &str)], message: &[u8]) -> Request {
    let frame = [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat();
    request("POST", url, &[headers, &GRPC_HEADERS].concat(), frame)
}

/// A fully read response.
#[derive(Debug)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The headers and the trailers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Reply {
    /// Reads `response` to its end.
    pub async fn read(response: Response<Incoming>) -> anyhow::Result<Reply> {
        let (mut head, body) = response.into_parts();
        let body = body.collect().await?;
        head.headers.extend(body.trailers().cloned().unwrap_or_default());
        Ok(Reply { status: head.status.as_u16(), headers: head.headers, body: body.to_bytes() })
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the body as JSON, or null if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// Returns a header's value, or an empty string.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

/// Returns the value of `series`, a name with its labels, in the Prometheus text `scrape`.
pub fn metric<T: std::str::FromStr>(scrape: &str, series: &str) -> Option<T> {
    scrape.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// A client without TLS. It keeps its connections until it is dropped.
pub struct Client(legacy::Client<HttpConnector, Full<Bytes>>);

impl Client {
    /// Returns a client that speaks HTTP/2 with prior knowledge, or else HTTP/1.1.
    pub fn new(http2: bool) -> Client {
        Client::build(http2, None)
    }

    /// Returns an HTTP/1.1 client that connects from `address`.
    pub fn from_address(address: IpAddr) -> Client {
        Client::build(false, Some(address))
    }

    fn build(http2: bool, address: Option<IpAddr>) -> Client {
        let mut connector = HttpConnector::new();
        connector.set_nodelay(true);
        connector.set_local_address(address);
        Client(legacy::Client::builder(TokioExecutor::new()).http2_only(http2).build(connector))
    }

    /// Fails unless the response is complete within `limit`.
    pub async fn try_send(&self, request: Request, limit: Duration) -> anyhow::Result<Reply> {
        timeout(limit, Box::pin(async { Reply::read(self.0.request(request).await?).await })).await?
    }

    /// Panics unless the response is complete within [`TIMEOUT`].
    pub async fn send(&self, request: Request) -> Reply {
        let line = format!("{} {}", request.method(), request.uri());
        self.try_send(request, TIMEOUT).await.unwrap_or_else(|error| panic!("{line}: {error:#}"))
    }

    /// Like [`Client::send`], but returns once the response headers have arrived.
    pub async fn open(&self, request: Request) -> Response<Incoming> {
        timeout(TIMEOUT, self.0.request(request)).await.expect("timed out").expect("a response")
    }
}

/// Starts an HTTP/1.1 connection on `stream`.
pub async fn http1_over(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<http1::SendRequest<Full<Bytes>>> {
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

/// Sends the head of `call`, such as `PUT /a`, and its body only once the response has begun. Asserts that the response
/// has `status`, and that the connection then serves another request.
pub async fn assert_survives_unread_body(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    call: &str,
    status: u16,
) {
    let (head, body) = (format!("{call} HTTP/1.1\r\nhost: localhost\r\n"), "x".repeat(1 << 20));
    let mut responses = Vec::new();
    let count =
        |responses: &[u8]| String::from_utf8_lossy(responses).matches(&format!("HTTP/1.1 {status} ")).count();
    let exchange = async {
        for (answered, expect) in ["", "expect: 100-continue\r\n"].into_iter().enumerate() {
            stream
                .write_all(format!("{head}{expect}content-length: {}\r\n\r\n", body.len()).as_bytes())
                .await?;
            while count(&responses) == answered && stream.read_buf(&mut responses).await? > 0 {}
            stream.write_all(body.as_bytes()).await?;
        }
        stream.write_all(format!("{head}connection: close\r\n\r\n").as_bytes()).await?;
        stream.read_to_end(&mut responses).await
    };
    timeout(TIMEOUT, exchange).await.expect("timed out").unwrap_or_else(|error| panic!("{call}: {error}"));
    assert_eq!(count(&responses), 3, "{call}: {}", String::from_utf8_lossy(&responses));
}

/// Starts an HTTP/2 connection on `stream`.
pub async fn http2_over<B>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<http2::SendRequest<B>>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + Unpin + 'static,
{
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}
