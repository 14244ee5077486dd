//! Starts a TLS handshake with a key exchange that suits the client.
//!
//! rustls chooses P-384 whenever a client lists it, as nearly all do. That costs several times the CPU time of X25519 or
//! P-256, and a round trip if the client has sent a key share for another group.

use std::io;
use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::server::Acceptor;
use tokio_rustls::rustls::{NamedGroup, ServerConfig};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{Accept, LazyConfigAcceptor, StartHandshake};

const FAST_GROUPS: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];

/// Accepts the TLS connections of one listener.
pub struct TlsAcceptor {
    /// Has only [`FAST_GROUPS`].
    fast: Arc<ServerConfig>,
    /// For clients that list none of them.
    fallback: Arc<ServerConfig>,
}

impl TlsAcceptor {
    pub(super) fn new(config: impl Fn(CryptoProvider) -> ServerConfig) -> TlsAcceptor {
        let mut fast = flux_tls::provider();
        fast.kx_groups.retain(|group| FAST_GROUPS.contains(&group.name()));
        TlsAcceptor { fast: config(fast).into(), fallback: config(flux_tls::provider()).into() }
    }

    /// Performs a whole handshake.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(&self, stream: S) -> io::Result<TlsStream<S>> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        self.finish(start).await
    }

    /// Performs the rest of a handshake whose ClientHello has been read.
    pub fn finish<S: AsyncRead + AsyncWrite + Unpin>(&self, start: StartHandshake<S>) -> Accept<S> {
        let groups = start.client_hello().named_groups().unwrap_or_default();
        let is_fast = groups.iter().any(|group| FAST_GROUPS.contains(group));
        start.into_stream(if is_fast { self.fast.clone() } else { self.fallback.clone() })
    }
}
