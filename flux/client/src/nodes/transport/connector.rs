//! Opens the connections of both protocols: TCP, with TLS for an `https` URL.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use http::Uri;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::{self, AlertDescription, ClientConfig};
use tower::{BoxError, Service, ServiceExt};

use super::other_server::USE_CLIENT_PORT;
use crate::Error;
use crate::nodes::credentials::{Credentials, Tls};
use crate::nodes::latency::{Latency, while_pending};
use crate::nodes::network::{Duplex, Network, Tunnel};

/// The timeout of the TCP handshake, and again of the TLS handshake. Calls move on to another node much earlier.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// How long a direct connection is tried alone, until a tunnel is open.
const DIRECT_HEAD_START: Duration = Duration::from_millis(250);

/// The timeout of a DNS lookup. It allows for two silent name servers.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);

/// How often a TCP handshake is started anew while the first has no response.
const REDIAL_INTERVAL: Duration = Duration::from_secs(1);

/// How long a diagnosis waits after the handshake. In TLS 1.3, that is when a node rejects a client certificate.
const ALERT_WAIT: Duration = Duration::from_millis(250);

/// The protocol to request in a TLS handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Alpn {
    Http1,
    Http2,
}

/// How a client opens its connections.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub tls: Option<Tls>,
    /// `None` for the kernel's.
    pub network: Option<Arc<dyn Network>>,
    pub tunnel: Option<Arc<dyn Tunnel>>,
}

/// The connector for tonic and hyper. It serves one node, and measures how long its handshakes take.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    dialer: Dialer,
    alpn: Alpn,
    latency: Arc<Latency>,
}

/// An open connection.
#[derive(Debug)]
pub(super) struct Stream {
    socket: Socket,
    /// Set for HTTP/2, where the node sends its settings at once, and then answers pings.
    latency: Option<Arc<Latency>>,
    /// When the connection was opened, until its first data has arrived.
    opened_at: Option<Instant>,
}

#[derive(Debug)]
enum Socket {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    Other(Box<dyn Duplex>),
}

/// Connects to `url` to find out whether TLS is why its requests fail. The HTTP libraries often report a rejected
/// certificate only as a closed connection.
pub(super) async fn diagnose(credentials: &Credentials, url: &str) -> Option<Error> {
    let tls = credentials.tls.as_ref()?;
    let uri: Uri = url.parse().ok().filter(is_https)?;
    let dialer = Dialer { tls: Some(tls.clone()), network: None, tunnel: credentials.tunnel.clone() };
    let cause: BoxError = match Connector::new(dialer, Alpn::Http1, Arc::default()).connect(uri).await {
        Ok(mut stream) => timeout(ALERT_WAIT, stream.read_u8()).await.ok()?.err()?.into(),
        Err(error) => error,
    };
    let error = Error::certificate(format!("TLS with {url} failed: {}", flux_tls::explain(&*cause)?));
    if flux_tls::find_tls_error(&*cause)
        == Some(&rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol))
    {
        return Some(error.annotate(&format!("this may be a node's peer port; {USE_CLIENT_PORT}")));
    }
    Some(match tls.0.failure() {
        Some(unusable) => error.annotate(&format!("the changed TLS files are not in use: {unusable}")),
        None => error,
    })
}

/// Returns the addresses of `host`, or an error that names DNS as the cause.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let why = match timeout(LOOKUP_TIMEOUT, lookup_host((host, port))).await {
        Ok(Ok(addresses)) => return Ok(addresses.collect()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {LOOKUP_TIMEOUT:?}"),
    };
    Err(io::Error::other(format!(
        "cannot resolve {host}: {why}; check the name and this machine's DNS servers"
    )))
}

impl Connector {
    pub(super) fn new(dialer: Dialer, alpn: Alpn, latency: Arc<Latency>) -> Connector {
        Connector { dialer, alpn, latency }
    }

    async fn connect(self, uri: Uri) -> Result<Stream, BoxError> {
        let socket = match &self.dialer.tunnel {
            Some(tunnel) if is_https(&uri) => self.connect_either(&**tunnel, &uri).boxed().await?,
            _ => self.connect_directly(&uri).await?,
        };
        let latency = (self.alpn == Alpn::Http2).then_some(self.latency);
        Ok(Stream { socket, latency, opened_at: Some(Instant::now()) })
    }

    async fn connect_directly(&self, uri: &Uri) -> Result<Socket, BoxError> {
        match self.dial(uri).await? {
            Socket::Plain(tcp) if is_https(uri) => Ok(Socket::Tls(Box::new(self.secure(tcp, uri).await?))),
            socket => Ok(socket),
        }
    }

    /// Both ways include the TLS handshake, because the node's private address may belong to another machine here.
    async fn connect_either(&self, tunnel: &dyn Tunnel, uri: &Uri) -> Result<Socket, BoxError> {
        let tunnelled = async {
            let began = Instant::now();
            let login = tunnel.connect(uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(443));
            // Once another host has responded, a login that is still pending may be to a host that is down.
            let wait_longer = |elapsed| {
                if !tunnel.is_open() {
                    self.latency.raise(elapsed);
                }
            };
            let stream = while_pending(login, wait_longer).await?;
            self.latency.raise(began.elapsed());
            Ok(Socket::Other(Box::new(self.secure(stream, uri).await?)))
        };
        let mut direct = pin!(self.connect_directly(uri));
        let head_start = if tunnel.is_open() { Duration::ZERO } else { DIRECT_HEAD_START };
        match timeout(head_start, &mut direct).await {
            Ok(Ok(socket)) => Ok(socket),
            Ok(Err(_)) => tunnelled.await,
            Err(_) => match select(direct, pin!(tunnelled)).await {
                Either::Left((Ok(socket), _)) | Either::Right((Ok(socket), _)) => Ok(socket),
                Either::Left((Err(_), tunnelled)) => tunnelled.await,
                Either::Right((Err(error), direct)) => direct.await.or(Err(error)),
            },
        }
    }

    /// The first handshake waits for a slow network. The kernel repeats it less and less often, so short ones run beside
    /// it to notice the end of an outage.
    async fn dial(&self, uri: &Uri) -> Result<Socket, BoxError> {
        let redial = async {
            sleep(REDIAL_INTERVAL).await;
            loop {
                let next = sleep(REDIAL_INTERVAL);
                if let Ok(socket) = self.dial_once(uri, REDIAL_INTERVAL).await {
                    return socket;
                }
                next.await;
            }
        };
        tokio::select! {
            biased;
            socket = redial => Ok(socket),
            result = self.dial_once(uri, HANDSHAKE_TIMEOUT) => result,
        }
    }

    /// Resolves the host name, and then connects within `limit`.
    async fn dial_once(&self, uri: &Uri, limit: Duration) -> Result<Socket, BoxError> {
        let began = Instant::now();
        let socket = if let Some(network) = &self.dialer.network {
            Socket::Other(timeout(limit, network.connect(uri.host().unwrap_or_default())).await??)
        } else {
            let mut connector = HttpConnector::new_with_resolver(Resolver(Arc::clone(&self.latency)));
            connector.enforce_http(false);
            connector.set_connect_timeout(Some(limit));
            connector.set_nodelay(true);
            Socket::Plain(connector.oneshot(uri.clone()).await?.into_inner())
        };
        self.latency.raise(began.elapsed());
        Ok(socket)
    }

    async fn secure<S: Duplex>(&self, stream: S, uri: &Uri) -> Result<TlsStream<S>, BoxError> {
        let (tls, began) = (
            self.dialer.tls.as_ref().ok_or("this client has no CA certificates; set REGISTRY_CA_FILE")?,
            Instant::now(),
        );
        let mut config = ClientConfig::clone(&*tls.0.fresh_config().await);
        config.alpn_protocols = match self.alpn {
            Alpn::Http1 => vec![flux_tls::HTTP1.to_vec()],
            Alpn::Http2 => vec![flux_tls::H2.to_vec()],
        };
        let name = flux_tls::server_name(uri.host().unwrap_or_default())?;
        let handshake = Box::pin(TlsConnector::from(Arc::new(config)).connect(name, stream));
        let stream =
            timeout(HANDSHAKE_TIMEOUT, handshake).await.map_err(|_| "the TLS handshake timed out")?;
        let stream = stream.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => io::Error::other(
                "the connection was closed during the TLS handshake; check that this port uses TLS, and that the node is not overloaded",
            ),
            _ => error,
        })?;
        self.latency.raise(began.elapsed());
        Ok(stream)
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<TokioIo<Stream>, BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        Box::pin(async move { connector.connect(uri).await.map(TokioIo::new) })
    }
}

/// Resolves the host name of one node.
#[derive(Clone)]
struct Resolver(Arc<Latency>);

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Self::Response>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let latency = Arc::clone(&self.0);
        Box::pin(async move { latency.during_lookup(resolve(name.as_str(), 0)).await.map(Vec::into_iter) })
    }
}

fn is_https(uri: &Uri) -> bool {
    uri.scheme_str() == Some("https")
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// Calls a method of either kind of stream.
macro_rules! delegate {
    ($stream:expr, $method:ident($($argument:expr),*)) => {
        match &mut $stream.socket {
            Socket::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Socket::Tls(stream) => Pin::new(stream).$method($($argument),*),
            Socket::Other(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (this, before) = (self.get_mut(), buffer.filled().len());
        let result = delegate!(this, poll_read(cx, buffer));
        if let Some(latency) = this.latency.as_ref().filter(|_| buffer.filled().len() > before) {
            latency.hear();
            latency.raise(this.opened_at.take().map_or(Duration::ZERO, |at| at.elapsed()));
        }
        result
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        delegate!(self.get_mut(), poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self.get_mut(), poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.get_mut(), poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self.get_mut(), poll_shutdown(cx))
    }
}
