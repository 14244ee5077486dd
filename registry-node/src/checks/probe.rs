//! Runs one HTTP or TCP check once. A probe reads only the head of the response, and follows no redirect.

#[cfg(test)]
mod tests;

use std::{
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use nix::errno::Errno;
use registry_catalog::{CheckKind, Health, Spec};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, timeout_at},
};
use tracing::debug;

use super::{
    target::{Host, Policy, Refusal, Target},
    tls::Connectors,
};

/// Maximum probes in progress. Each uses a file descriptor. Others wait, and that time does not count as their timeout.
pub const PROBES_MAX: usize = 256;

/// Maximum name lookups in progress. Each occupies a blocking thread and cannot be cancelled.
const LOOKUPS_MAX: usize = 16;

/// Maximum addresses of one name to try.
const ADDRESSES_MAX: usize = 8;

/// The timeout of a check that sets none, as in Consul.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The longest time for which a probe can hold one of the [`PROBES_MAX`] permits.
const TIMEOUT_MAX: Duration = Duration::from_secs(30);

/// Maximum size of the head of a response.
const HEAD_BYTES_MAX: usize = 32 << 10;

/// The state shared by all probes.
pub struct Prober {
    policy: Policy,
    tls: Connectors,
    probes: Semaphore,
    lookups: Arc<Semaphore>,
}

/// The reason that a probe got no response. The text becomes the check's output, so it has no part of the URL's path.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the check {0}")]
    Refused(#[from] Refusal),
    #[error("cannot resolve the host: {0}")]
    Resolve(io::Error),
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error("TLS handshake failed: {0}")]
    Tls(io::Error),
    #[error("no valid HTTP response: {0}")]
    Http(#[from] hyper::Error),
    #[error("timed out after {0:?}")]
    Timeout(Duration),
}

impl Prober {
    /// Reads the system's CA certificates, so it blocks.
    pub fn new(policy: Policy) -> Prober {
        let (probes, lookups) = (Semaphore::new(PROBES_MAX), Arc::new(Semaphore::new(LOOKUPS_MAX)));
        Prober { policy, tls: Connectors::load(), probes, lookups }
    }

    /// Returns the health and the output of a check. Returns `None` if this node lacks the descriptors or the memory for
    /// a connection, which says nothing about the instance.
    pub async fn probe(&self, spec: &Spec, kind: &CheckKind) -> Option<(Health, String)> {
        let is_local = |error: &io::Error| {
            let errno = error.raw_os_error().map(Errno::from_raw);
            matches!(errno, Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM | Errno::ENOBUFS))
        };
        match self.attempt(spec, kind).await {
            Ok(None) => Some((Health::Passing, "TCP connection established".to_owned())),
            Ok(Some(status)) => Some(judge(status)),
            Err(Failure::Connect(error) | Failure::Resolve(error)) if is_local(&error) => {
                debug!(%error, "skipped a health check");
                None
            }
            Err(failure) => Some((Health::Critical, failure.to_string())),
        }
    }

    /// Returns the status of the response, or `None` for a TCP check.
    async fn attempt(&self, spec: &Spec, kind: &CheckKind) -> Result<Option<StatusCode>, Failure> {
        let target = self.policy.target(spec, kind)?;
        let limit = match kind {
            CheckKind::Http { timeout_ms: ms @ 1.., .. } | CheckKind::Tcp { timeout_ms: ms @ 1.., .. } => {
                Duration::from_millis((*ms).into()).min(TIMEOUT_MAX)
            }
            _ => TIMEOUT_DEFAULT,
        };
        let late = |_| Failure::Timeout(limit);
        let addresses = match &target.host {
            Host::Ip(ip) => vec![*ip],
            Host::Name(name) => {
                let permit =
                    self.lookups.clone().acquire_owned().await.expect("the semaphore is never closed");
                let found = timeout_at(Instant::now() + limit, resolve(name.clone(), permit)).await;
                found.map_err(late)?.map_err(Failure::Resolve)?
            }
        };
        let _permit = self.probes.acquire().await.expect("the semaphore is never closed");
        let deadline = Instant::now() + limit;
        let stream = self.connect(&target, &addresses, deadline).await?;
        let Some(request) = target.request else { return Ok(None) };
        let exchange = async {
            match kind {
                CheckKind::Http { tls_skip_verify, tls_server_name, .. } if target.is_https => {
                    let name = match (tls_server_name.as_str(), target.host) {
                        ("", Host::Ip(ip)) => ip.to_string(),
                        ("", Host::Name(name)) => name,
                        (name, _) => name.to_owned(),
                    };
                    let stream =
                        self.tls.connect(&name, !tls_skip_verify, stream).await.map_err(Failure::Tls)?;
                    Ok::<_, Failure>(send(stream, request).await?)
                }
                _ => Ok(send(stream, request).await?),
            }
        };
        timeout_at(deadline, exchange).await.map_err(late)?.map(Some)
    }

    /// Connects to the first of `addresses` that is permitted and accepts. Each gets an equal share of the time left.
    async fn connect(
        &self,
        target: &Target,
        addresses: &[IpAddr],
        deadline: Instant,
    ) -> Result<TcpStream, Failure> {
        let mut failure = Failure::Resolve(io::Error::other("the name has no address"));
        let mut permitted = Vec::new();
        for ip in addresses {
            match self.policy.permit(target, *ip) {
                Ok(()) => permitted.push(SocketAddr::new(ip.to_canonical(), target.port)),
                Err(refusal) => failure = refusal.into(),
            }
        }
        for (tried, address) in permitted.iter().enumerate() {
            let now = Instant::now();
            let share = deadline.saturating_duration_since(now) / (permitted.len() - tried) as u32;
            match timeout_at(now + share, TcpStream::connect(address)).await {
                Ok(Ok(stream)) => {
                    let local = stream.local_addr().map_err(Failure::Connect)?;
                    self.policy.permit_port(*address, local.ip() == address.ip())?;
                    return Ok(stream);
                }
                Ok(Err(error)) => failure = Failure::Connect(error),
                Err(_) => failure = Failure::Connect(io::ErrorKind::TimedOut.into()),
            }
        }
        Err(failure)
    }
}

/// Looks up `name` with the system's resolver. The lookup holds `permit` until it ends, also if it is abandoned.
async fn resolve(name: String, permit: OwnedSemaphorePermit) -> io::Result<Vec<IpAddr>> {
    let lookup = move || {
        let _permit = permit;
        Ok((name.as_str(), 0).to_socket_addrs()?.take(ADDRESSES_MAX).map(|address| address.ip()).collect())
    };
    tokio::task::spawn_blocking(lookup).await?
}

/// Sends `request` and returns the status of the response. The connection is closed without reading the body.
async fn send(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<()>,
) -> Result<StatusCode, hyper::Error> {
    let (mut sender, connection) =
        http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(TokioIo::new(stream)).await?;
    let mut response = std::pin::pin!(sender.send_request(request.map(|()| Empty::<Bytes>::new())));
    let response = tokio::select! {
        response = &mut response => response,
        _ = connection => response.await, // the response has the error of a connection that ended without one
    };
    Ok(response?.status())
}

/// Judges a status as Consul does, except that a redirect is not followed.
fn judge(status: StatusCode) -> (Health, String) {
    let health = match status {
        StatusCode::TOO_MANY_REQUESTS => Health::Warning,
        _ if status.is_success() => Health::Passing,
        _ => Health::Critical,
    };
    let hint = if status.is_redirection() { "; redirects are not followed" } else { "" };
    (health, format!("HTTP {status}{hint}"))
}
