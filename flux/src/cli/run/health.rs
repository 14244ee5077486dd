//! The health check that a child must pass before it is registered.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Uri, header};
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::Instance;

/// The timeout of one check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// The metadata key that selects the balancers' health check.
pub(super) const METADATA_KEY: &str = "health-check";

/// Checks the instance once, and describes a failure. Instances that do not speak plain HTTP/1 get a TCP check.
pub(super) async fn check(instance: &Instance) -> Result<(), String> {
    timeout(CHECK_TIMEOUT, probe(instance))
        .await
        .unwrap_or_else(|_| Err(format!("no response within {CHECK_TIMEOUT:?}")))
}

/// Returns whether the balancers check the instance with an HTTP request.
pub(super) fn is_http(instance: &Instance) -> bool {
    let metadata = |key| instance.metadata.get(key).map(|value| value.to_ascii_lowercase());
    match metadata(METADATA_KEY) {
        Some(kind) => kind == "http",
        None => metadata("protocol").as_deref() != Some("grpc"),
    }
}

async fn probe(instance: &Instance) -> Result<(), String> {
    let Instance { url, health_path, .. } = instance;
    let target = format!("{}/{}", url.trim_end_matches('/'), health_path.trim_start_matches('/'));
    let uri: Uri = target.parse().map_err(|_| format!("{target:?} is not a valid URL"))?;
    let (authority, plain) =
        (uri.authority().map_or("", |authority| authority.as_str()), uri.scheme_str() == Some("http"));
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, uri.port_u16().unwrap_or(if plain { 80 } else { 443 }))).await;
    let stream = stream.map_err(|error| format!("cannot connect to {authority}: {error}"))?;
    if !plain || !is_http(instance) || instance.metadata.get("protocol").is_some_and(|name| name == "h2c") {
        return Ok(());
    }
    let failed = |error: &dyn std::error::Error| format!("GET {target} failed: {error}");
    let request = Request::get(uri.path_and_query().map_or("/", |path| path.as_str()))
        .header(header::HOST, authority)
        .header(header::USER_AGENT, "registryctl")
        .header(header::CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(|error| failed(&error))?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| failed(&error))?;
    // The body is read, so that the server does not log a reset connection.
    let exchange = async {
        let mut response = sender.send_request(request).await?;
        while let Some(Ok(_)) = http_body_util::BodyExt::frame(response.body_mut()).await {}
        Ok::<_, hyper::Error>(response.status())
    };
    match tokio::join!(exchange, connection).0 {
        Ok(status) if status.is_success() => Ok(()),
        Ok(status) => Err(format!("GET {target} got {}", status.as_u16())),
        Err(error) => Err(failed(&error)),
    }
}
