//! Sends one health probe: an HTTP GET, a bare TCP connection or a gRPC health check.
//!
//! Each probe opens a new connection, so that it also tests that the endpoint accepts connections and, with TLS, that its
//! certificate is valid. It only ever contacts the instance's own host, and does not follow redirects.

use std::io::ErrorKind;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Empty, Full, Limited};
use hyper::Request;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio_util::either::Either;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use super::discovery::{HEALTH_CHECK_HOST, HEALTH_CHECK_PORT, HEALTH_CHECK_SCHEME};
use super::record::Probe;
use super::state::{ProbeOrder, ProbeResult};
use crate::dial::{self, Stream};
use crate::pool::{Address, Endpoint};

#[cfg(test)]
mod tests;

/// The User-Agent of probes.
const AGENT: &str = concat!("balancer-probe/", env!("CARGO_PKG_VERSION"));

/// Maximum size of a gRPC health response, which normally has a few bytes.
const RESPONSE_BYTES_MAX: usize = 4096;

/// How long a probe that sends no request waits for the endpoint to refuse the client certificate.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);

const SERVING: i32 = ServingStatus::Serving as i32;

/// Sends probes and evaluates their responses.
#[derive(Clone, Debug)]
pub struct Prober {
    /// The timeout for the whole probe, from connecting to the response.
    pub timeout: Duration,
    /// The probe type for instances that do not specify one.
    pub method: Probe,
    /// Status codes that mean healthy.
    pub statuses: Vec<u16>,
}

enum ProbeError {
    Refused,
    Status(u16),
    Other(String),
}

/// The destination of a probe.
struct Target {
    port: u16,
    /// The value of `Host` or `:authority`.
    authority: String,
    is_tls: bool,
}

impl Target {
    /// Applies the instance's metadata to its address. Fails if a value is invalid.
    fn of(order: &ProbeOrder) -> Result<Target, ProbeError> {
        let invalid = |key: &str, value: &str, fix: &str| {
            ProbeError::Other(format!("metadata {key} has the invalid value {value:?}; write {fix}"))
        };
        let address = &order.endpoint.address;
        let port = match (order.port.as_str(), order.port.parse()) {
            ("", _) => address.port,
            (_, Ok(port @ 1..)) => port,
            (text, _) => return Err(invalid(HEALTH_CHECK_PORT, text, "a number from 1 to 65535")),
        };
        let authority = match order.host.as_str() {
            "" => Address { port, ..address.clone() }.authority(),
            host if !host.contains('@') && host.parse::<http::uri::Authority>().is_ok() => host.to_owned(),
            host => return Err(invalid(HEALTH_CHECK_HOST, host, "a host name such as shop.example")),
        };
        let is_tls = match (order.scheme.to_ascii_lowercase().as_str(), address.is_tls) {
            ("", is_tls) | ("https", is_tls @ true) | ("http", is_tls @ false) => is_tls,
            ("http", true) if port != address.port => false,
            _ => {
                let fix = "the scheme of the URL, or http together with health-check-port";
                return Err(invalid(HEALTH_CHECK_SCHEME, &order.scheme, fix));
            }
        };
        Ok(Target { port, authority, is_tls })
    }

    fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", if self.is_tls { "https" } else { "http" }, self.authority)
    }
}

impl Prober {
    /// Runs the probe that `order` describes.
    pub async fn probe(&self, order: &ProbeOrder) -> ProbeResult {
        match tokio::time::timeout(self.timeout, self.send(order)).await {
            Err(_) => ProbeResult::Unhealthy(match order.endpoint.host.as_ref().filter(|h| h.is_pending()) {
                Some(host) => format!("cannot resolve {}: no answer yet", host.name),
                None => format!("no response within {}", human(self.timeout)),
            }),
            Ok(Err(ProbeError::Status(status))) => {
                ProbeResult::BadStatus { path: order.path.clone(), status }
            }
            Ok(Err(ProbeError::Refused)) => ProbeResult::Refused,
            Ok(Err(ProbeError::Other(why))) => ProbeResult::Unhealthy(why),
            Ok(Ok(())) => ProbeResult::Healthy,
        }
    }

    async fn send(&self, order: &ProbeOrder) -> Result<(), ProbeError> {
        let target = Target::of(order)?;
        let (method, endpoint) = (order.method.unwrap_or(self.method), &order.endpoint);
        // The instance's protocol describes only its main port. A separate health port is almost always HTTP/1.1.
        let is_http2 =
            method == Probe::Grpc || endpoint.protocol.is_http2() && target.port == endpoint.address.port;
        let stream = connect(endpoint, &target, is_http2).await?;
        match method {
            Probe::Tcp => close(stream).await,
            Probe::Http => {
                let status = get(order, &target, stream, is_http2).await?;
                match self.statuses.contains(&status) {
                    true => Ok(()),
                    false => Err(ProbeError::Status(status)),
                }
            }
            Probe::Grpc => check(order, &target, stream).await,
        }
    }
}

/// Connects to `target`. The endpoint's main port must accept a connection and pass its TLS handshake too, because a
/// process may open a separate health port first.
async fn connect(endpoint: &Endpoint, target: &Target, is_http2: bool) -> Result<Stream, ProbeError> {
    let tcp = dial::connect(endpoint, endpoint.address.port).await.map_err(|e| match e.kind() {
        ErrorKind::ConnectionRefused => ProbeError::Refused,
        _ => ProbeError::Other(format!("cannot connect: {e}")),
    })?;
    // Without this, the request would wait for the acknowledgement of the last handshake message.
    let _ = tcp.set_nodelay(true);
    let port = target.port;
    if port == endpoint.address.port {
        return dial::secure(endpoint, tcp, is_http2).await.map_err(tls_failed);
    }
    close(dial::secure(endpoint, tcp, endpoint.protocol.is_http2()).await.map_err(tls_failed)?).await?;
    let failed =
        |why: String| ProbeError::Other(format!("cannot connect to the health check port {port}: {why}"));
    let tcp = dial::connect(endpoint, port).await.map_err(|e| failed(e.to_string()))?;
    match target.is_tls {
        true => dial::secure(endpoint, tcp, is_http2).await.map_err(|why| {
            failed(format!("{why}; if that port has no TLS, set the metadata {HEALTH_CHECK_SCHEME} to http"))
        }),
        false => Ok(Either::Left(tcp)),
    }
}

/// Closes a connection on which nothing was sent. Fails if the endpoint has refused the client certificate.
async fn close(stream: Stream) -> Result<(), ProbeError> {
    let Either::Right(mut tls) = stream else { return Ok(()) };
    // The read reports any failure that matters.
    let _ = tls.shutdown().await;
    match tokio::time::timeout(REFUSAL_TIMEOUT, tls.read_u8()).await {
        Ok(Err(error)) => flux_tls::explain(&error).map(tls_failed).map_or(Ok(()), Err),
        _ => Ok(()),
    }
}

/// Sends a GET and returns the response status.
async fn get(order: &ProbeOrder, target: &Target, stream: Stream, is_http2: bool) -> Result<u16, ProbeError> {
    let request = Request::get(&order.path)
        .header(http::header::HOST, &target.authority)
        .header(http::header::USER_AGENT, AGENT)
        .header(http::header::CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(|e| ProbeError::Other(format!("invalid probe path {:?}: {e}", order.path)))?;
    if is_http2 {
        return get_over_http2(order, target, request, stream).await;
    }
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(invalid_response)?;
    let response = sender.send_request(request);
    tokio::pin!(response, connection);
    // The connection must be polled for the response to arrive. It can finish first if the peer closes it.
    let response = tokio::select! {
        biased;
        response = &mut response => response,
        closed = &mut connection => match closed {
            Err(error) if flux_tls::explain(&error).is_some() => Err(error),
            _ => response.await,
        },
    };
    response.map(|r| r.status().as_u16()).map_err(invalid_response)
}

/// Sends the GET over HTTP/2.
async fn get_over_http2(
    order: &ProbeOrder,
    target: &Target,
    mut request: Request<Empty<Bytes>>,
    stream: Stream,
) -> Result<u16, ProbeError> {
    let uri = target.url(&order.path);
    *request.uri_mut() =
        uri.parse().map_err(|e| ProbeError::Other(format!("invalid probe path {:?}: {e}", order.path)))?;
    request.headers_mut().remove(http::header::HOST);
    request.headers_mut().remove(http::header::CONNECTION);
    let io = TokioIo::new(stream);
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), io).await.map_err(invalid_response)?;
    let mut driver = JoinSet::new();
    driver.spawn(connection);
    sender.send_request(request).await.map(|r| r.status().as_u16()).map_err(invalid_response)
}

/// Calls `grpc.health.v1.Health/Check` over HTTP/2; see the gRPC health checking protocol.
async fn check(order: &ProbeOrder, target: &Target, stream: Stream) -> Result<(), ProbeError> {
    let uri = target.url("/grpc.health.v1.Health/Check");
    let message = HealthCheckRequest { service: order.grpc_service.clone() };
    let request = Request::post(uri)
        .header(http::header::USER_AGENT, AGENT)
        .header(http::header::CONTENT_TYPE, "application/grpc")
        .header(http::header::TE, "trailers")
        .body(Full::new(framed(&message)))
        .map_err(|e| ProbeError::Other(format!("bad address: {e}")))?;
    let io = TokioIo::new(stream);
    let (mut sender, connection) =
        http2::handshake(TokioExecutor::new(), io).await.map_err(invalid_response)?;
    // Dropping the set aborts the connection task.
    let mut driver = JoinSet::new();
    driver.spawn(connection);
    let (head, body) = sender.send_request(request).await.map_err(invalid_response)?.into_parts();
    if head.status != http::StatusCode::OK {
        return Err(ProbeError::Other(format!(
            "health service returned HTTP status {}",
            head.status.as_u16()
        )));
    }
    let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
    let body = body.map_err(|e| ProbeError::Other(format!("invalid response: {e}")))?;
    // A trailers-only response has the status in its headers.
    let status = body.trailers().unwrap_or(&head.headers).get("grpc-status").map(|v| v.as_bytes().to_vec());
    match status.as_deref() {
        Some(b"0") => {}
        Some(b"5") => {
            return Err(ProbeError::Other(format!(
                "health service reports unknown service {:?}",
                order.grpc_service
            )));
        }
        Some(b"12") => {
            return Err(ProbeError::Other("endpoint does not implement grpc.health.v1.Health".into()));
        }
        other => {
            let code = String::from_utf8_lossy(other.unwrap_or(b"none")).into_owned();
            return Err(ProbeError::Other(format!("health service returned grpc-status {code}")));
        }
    }
    match unframed(&body.to_bytes()) {
        Some(HealthCheckResponse { status: SERVING }) => Ok(()),
        Some(HealthCheckResponse { status }) => {
            Err(ProbeError::Other(format!("not serving (status {status})")))
        }
        None => Err(ProbeError::Other("response is not a valid HealthCheckResponse".into())),
    }
}

/// Encodes `message` with the five-byte gRPC prefix: the compression flag and the length.
fn framed(message: &HealthCheckRequest) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(0);
    out.put_u32(message.encoded_len() as u32);
    out.extend_from_slice(&message.encode_to_vec());
    out.freeze()
}

fn unframed(bytes: &[u8]) -> Option<HealthCheckResponse> {
    let (head, message) = bytes.split_at_checked(5)?;
    let length = u32::from_be_bytes(head[1..].try_into().ok()?) as usize;
    let is_whole = head[0] == 0 && message.len() == length;
    HealthCheckResponse::decode(message).ok().filter(|_| is_whole)
}

fn invalid_response(error: hyper::Error) -> ProbeError {
    // In TLS 1.3, the endpoint refuses a client certificate only after the handshake.
    flux_tls::explain(&error)
        .map_or_else(|| ProbeError::Other(format!("invalid response: {error}")), tls_failed)
}

fn tls_failed(why: String) -> ProbeError {
    ProbeError::Other(format!("TLS: {why}"))
}

fn human(duration: Duration) -> humantime::FormattedDuration {
    humantime::format_duration(duration)
}
