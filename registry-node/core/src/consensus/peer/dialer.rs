//! Opens channels to peer ports, in plain text or with mutual TLS.
//!
//! The node's own mode decides which, not the scheme of the recorded URL. A URL that still says `http` can therefore
//! not make a node that uses TLS send plain text.

use std::{io, sync::Arc, time::Duration};

use flux_tls::{explained, node_id, server_name};
use hyper_util::rt::TokioIo;
use socket2::SockRef;
use tokio::{
    net::{TcpSocket, TcpStream},
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::{
    body::Body,
    transport::{Channel, Endpoint},
};
use tower::{BoxError, ServiceExt, service_fn, util::BoxCloneSyncService};
use tracing::warn;

use super::resolver::resolve;
use crate::{
    config::{Config, Tls, TlsMode},
    protocol_detect::is_new_warning,
};

/// Timeout for connecting to a peer. It is short because peers are expected to be on a nearby network.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout for the TLS handshake, which also needs the peer's process to respond.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// HTTP/2 pings notice a connection that has silently died.
const PING_EVERY: Duration = Duration::from_secs(4);
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// On a slow link, a ping waits behind all the data that was sent before it.
const PING_TIMEOUT_BULK: Duration = Duration::from_secs(60);
/// The TCP segment size of a connection with small packets. Every IP network must carry segments of this size.
const SMALL_SEGMENT_BYTES: u32 = 536;

/// How a connection differs from the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tuning {
    /// Limits the size of the packets in both directions, so that they cross a link with a wrong MTU.
    pub small_packets: bool,
    /// The connection sends a long stream of data without waiting for responses.
    pub bulk: bool,
}

/// A gRPC transport to one node's peer port.
pub type Wire = BoxCloneSyncService<http::Request<Body>, http::Response<Body>, WireError>;

/// Creates a transport to the node at a URL, without waiting for the connection.
pub type Dial = Arc<dyn Fn(&str, Tuning) -> Wire + Send + Sync>;

/// A transport error: the request or its response was lost.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct WireError(#[source] pub BoxError);

/// Returns the plain TCP dialer that servers use.
pub fn over_tcp() -> Dial {
    Arc::new(|url, tuning| {
        let connector = service_fn(move |uri: http::Uri| async move {
            connect_tcp(&address_of(&uri), tuning).await.map(TokioIo::new)
        });
        wire(endpoint(url, tuning).connect_with_connector_lazy(connector))
    })
}

/// Opens channels as the node's configuration requires. Cheap to clone.
#[derive(Clone)]
pub enum Dialer {
    Plain(Dial),
    Tls(Arc<Tls>),
}

impl Dialer {
    pub fn new(config: &Config, plain: &Dial) -> Self {
        match &config.tls {
            Some(tls) if tls.peer_mode >= Some(TlsMode::Prefer) => Self::Tls(tls.clone()),
            _ => Self::Plain(plain.clone()),
        }
    }

    /// Returns a channel to `url` without waiting for the connection. With TLS, the node there must have the
    /// certificate of node `id`, or of any node if that is `None`.
    pub fn open(&self, id: Option<u64>, url: &str, tuning: Tuning) -> Wire {
        let tls = match self {
            Self::Plain(dial) => return dial(url, tuning),
            Self::Tls(tls) => tls.clone(),
        };
        // The connector has its own timeouts. The error of tonic's would not show that nothing was sent.
        let connector = service_fn(move |uri: http::Uri| {
            let tls = tls.clone();
            async move { Box::pin(connect(&tls, id, &uri, tuning)).await.map(TokioIo::new) }
        });
        wire(endpoint(url, tuning).connect_with_connector_lazy(connector))
    }
}

fn endpoint(url: &str, tuning: Tuning) -> Endpoint {
    let url = url.strip_prefix("https://").map_or_else(|| url.to_owned(), |rest| format!("http://{rest}"));
    Endpoint::from_shared(url)
        .unwrap_or_else(|_| Endpoint::from_static("http://invalid.invalid"))
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(if tuning.bulk { PING_TIMEOUT_BULK } else { PING_TIMEOUT })
        .keep_alive_while_idle(true)
}

fn wire(channel: Channel) -> Wire {
    BoxCloneSyncService::new(channel.map_err(|error| WireError(error.into())))
}

/// The TLS handshake with a peer failed, or the peer is not the expected node.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct HandshakeFailed(String);

#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error("cannot connect")]
    Tcp(#[from] io::Error),
    #[error("TLS failed")]
    Tls(#[from] HandshakeFailed),
}

/// Returns why a call failed and the remedy, if the cause is TLS.
pub fn tls_failure(status: &tonic::Status) -> Option<String> {
    let mut causes = std::iter::successors(std::error::Error::source(status), |&error| error.source());
    let own = causes.find_map(|error| error.downcast_ref::<HandshakeFailed>());
    own.map(ToString::to_string).or_else(|| flux_tls::explain(status))
}

fn address_of(uri: &http::Uri) -> String {
    format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(80))
}

/// Connects to the first IP address of `address` that accepts. The addresses share the timeout equally.
async fn connect_tcp(address: &str, tuning: Tuning) -> io::Result<TcpStream> {
    let resolved = resolve(address).await?;
    let mut failure = io::Error::new(io::ErrorKind::NotFound, format!("{address} has no IP address"));
    for &to in &resolved {
        let attempt = async {
            let socket = if to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            if tuning.small_packets {
                let _ = SockRef::from(&socket).set_tcp_mss(SMALL_SEGMENT_BYTES); // most links work without it
            }
            timeout(CONNECT_TIMEOUT / resolved.len() as u32, socket.connect(to)).await?
        };
        match attempt.await {
            Ok(tcp) => {
                let _ = tcp.set_nodelay(true); // a failure only affects latency
                return Ok(tcp);
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

async fn connect(
    tls: &Tls,
    id: Option<u64>,
    uri: &http::Uri,
    tuning: Tuning,
) -> Result<TlsStream<TcpStream>, ConnectError> {
    let (host, address) = (uri.host().unwrap_or_default(), address_of(uri));
    let tcp = connect_tcp(&address, tuning).await?;
    let configs = tls.certificates.fresh_config().await;
    let (_, config) = configs.peers.clone().ok_or_else(|| io::Error::other("--tls-ca is not set"))?;
    let name = server_name(host).or_else(|_| server_name("localhost"))?; // only sent, never verified
    let handshake = timeout(HANDSHAKE_TIMEOUT, TlsConnector::from(config).connect(name, tcp));
    let why = match handshake.await.map_err(io::Error::from)? {
        Ok(stream) => {
            let found = stream.get_ref().1.peer_certificates().and_then(|chain| node_id(chain.first()?));
            match (id, found) {
                (Some(id), _) if found != Some(id) => format!(
                    "the certificate there is that of node {}, not of node {id}; correct the address",
                    found.unwrap_or(0)
                ),
                _ => return Ok(stream),
            }
        }
        Err(error) => explained(error).to_string(),
    };
    if is_new_warning(format!("{address} {why}")) {
        warn!(peer = id, address, "the TLS handshake with a peer failed: {why}");
    }
    Err(HandshakeFailed(why).into())
}
