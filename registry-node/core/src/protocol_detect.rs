//! Detects whether a connection uses TLS and HTTP/2, and performs the TLS handshake. The acceptor runs this under a
//! timeout, because the TLS and HTTP libraries would wait indefinitely for the first bytes.

use std::{
    collections::BTreeMap,
    io,
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use flux_tls::rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::OwnedSemaphorePermit,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tracing::warn;

/// The HTTP/2 connection preface (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The first byte of a TLS handshake (RFC 8446, section 5.1). No HTTP request starts with it.
const TLS_HANDSHAKE: u8 = 22;

/// How long a connection stays open after a failed handshake.
const LINGER: Duration = Duration::from_secs(1);

/// A warning about a connection is logged once in this time, and only this many different ones are.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
const WARNINGS_MAX: usize = 64;

/// A connection that replays the bytes consumed by protocol detection.
pub struct DetectedConnection {
    read: Vec<u8>,
    /// The number of bytes of `read` that have been replayed.
    taken: usize,
    stream: Stream,
    _permit: Option<OwnedSemaphorePermit>,
}

enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

impl DetectedConnection {
    /// Performs the handshake if the connection starts with one and `tls` yields a configuration. Then reads until the
    /// whole HTTP/2 preface has arrived or a byte differs from it. A failed handshake is logged.
    pub async fn new(
        tcp: TcpStream,
        tls: Option<impl Future<Output = Option<Arc<ServerConfig>>>>,
    ) -> io::Result<DetectedConnection> {
        let mut first = [0];
        let is_tls = tls.is_some() && tcp.peek(&mut first).await? == 1 && first[0] == TLS_HANDSHAKE;
        let config = match tls {
            Some(config) if is_tls => config.await,
            _ => None,
        };
        let stream = match config {
            Some(config) => Stream::Tls(Box::new(Box::pin(handshake(tcp, config)).await?)),
            None => Stream::Plain(tcp),
        };
        let mut connection = DetectedConnection { read: Vec::new(), taken: 0, stream, _permit: None };
        let mut read = Vec::with_capacity(PREFACE.len());
        while PREFACE.starts_with(&read) && read.len() < PREFACE.len() {
            let remaining = PREFACE.len() - read.len();
            if (&mut connection).take(remaining as u64).read_buf(&mut read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(DetectedConnection { read, ..connection })
    }

    /// Returns whether the connection started with the HTTP/2 preface.
    pub fn is_http2(&self) -> bool {
        self.read.starts_with(PREFACE)
    }

    /// Returns whether the connection uses TLS.
    pub fn is_tls(&self) -> bool {
        matches!(self.stream, Stream::Tls(_))
    }

    /// Returns the node id in the other side's verified certificate, if there is one.
    pub fn node_id(&self) -> Option<u64> {
        let Stream::Tls(stream) = &self.stream else { return None };
        flux_tls::node_id(stream.get_ref().1.peer_certificates()?.first()?)
    }

    /// Holds `permit` until the connection is dropped.
    pub fn with_permit(self, permit: OwnedSemaphorePermit) -> DetectedConnection {
        DetectedConnection { _permit: Some(permit), ..self }
    }

    fn io(&mut self) -> Pin<&mut dyn Io> {
        let io: &mut dyn Io = match &mut self.stream {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => &mut **stream,
        };
        Pin::new(io)
    }
}

async fn handshake(tcp: TcpStream, config: Arc<ServerConfig>) -> io::Result<TlsStream<TcpStream>> {
    let (from, port) = (tcp.peer_addr()?.ip(), tcp.local_addr()?.port());
    let (error, mut tcp) = match TlsAcceptor::from(config).accept(tcp).into_fallible().await {
        Ok(stream) => return Ok(stream),
        Err(failed) => failed,
    };
    if let Some(why) = flux_tls::explain(&error) {
        if is_new_warning(format!("{from} {port} {why}")) {
            warn!(%from, port, "a TLS handshake failed: {why}");
        }
        // A TLS 1.3 client sends its request at once. Closing with that unread would reset the connection, and the
        // client would lose the alert that says why it was refused.
        let (mut unread, mut sink) = ((&mut tcp).take(1 << 20), tokio::io::sink());
        let _ = tokio::time::timeout(LINGER, tokio::io::copy(&mut unread, &mut sink)).await;
    }
    Err(error)
}

/// Returns whether to log the warning about a connection that `key` identifies. Clients and peers retry many times a
/// second, and anyone who can reach a port can cause such warnings.
pub fn is_new_warning(key: String) -> bool {
    static LOGGED: Mutex<BTreeMap<String, Instant>> = Mutex::new(BTreeMap::new());
    let mut logged = LOGGED.lock().unwrap_or_else(PoisonError::into_inner);
    logged.retain(|_, at| at.elapsed() < WARNING_INTERVAL);
    let is_new = logged.len() < WARNINGS_MAX && !logged.contains_key(&key);
    if is_new {
        logged.insert(key, Instant::now());
    }
    is_new
}

impl AsyncRead for DetectedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let left = &self.read[self.taken..];
        if left.is_empty() {
            return self.io().poll_read(cx, into);
        }
        let count = left.len().min(into.remaining());
        into.put_slice(&left[..count]);
        self.taken += count;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for DetectedConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.io().poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.io().poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io().poll_shutdown(cx)
    }
}
