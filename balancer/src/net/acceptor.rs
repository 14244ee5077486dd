//! The handshakes that precede HTTP on an accepted connection: the PROXY protocol header and TLS, both optional.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;

use super::proxy_protocol;
use super::socket::Socket;
use super::stream::Stream;
use super::tls::automatic::Automatic;
use super::tls::{CertificateError, Certificates};
use crate::config::listeners::Listener;

/// Performs the handshakes of one listener.
pub struct Acceptor {
    settings: Listener,
    tls: Option<(Arc<Certificates>, TlsAcceptor)>,
}

impl Acceptor {
    /// Creates the acceptor for `listener` and loads its certificates.
    pub fn new(listener: &Listener, automatic: &Arc<Automatic>) -> Result<Acceptor, CertificateError> {
        let tls = listener.tls.as_ref().map(Certificates::load).transpose()?;
        let tls = tls.map(|certificates| {
            let acceptor = certificates.acceptor(automatic);
            (Arc::new(certificates), acceptor)
        });
        Ok(Acceptor { settings: listener.clone(), tls })
    }

    /// Returns the listener's configuration.
    pub fn settings(&self) -> &Listener {
        &self.settings
    }

    /// Returns the certificates of a TLS listener.
    pub fn certificates(&self) -> Option<&Arc<Certificates>> {
        self.tls.as_ref().map(|(certificates, _)| certificates)
    }

    /// Returns whether the listener uses TLS or the PROXY protocol.
    pub fn needs_handshake(&self) -> bool {
        self.tls.is_some() || self.settings.proxy_protocol.is_some()
    }

    /// Performs the handshakes with `peer`. Returns the stream and the client's address, or the reason for rejecting the
    /// connection. The caller applies the timeout.
    pub async fn handshake(
        &self,
        mut socket: Socket,
        peer: SocketAddr,
    ) -> Result<(Stream, SocketAddr), String> {
        let mut client = peer;
        if let Some(trust) = &self.settings.proxy_protocol {
            if !proxy_protocol::is_trusted(trust, peer.ip()) {
                return Err("the peer is not trusted to send a PROXY protocol header".into());
            }
            let source = proxy_protocol::read(&mut socket).await.map_err(|e| e.to_string())?;
            client = source.unwrap_or(peer);
        }
        let Some((_, acceptor)) = &self.tls else { return Ok((Either::Left(socket), client)) };
        let stream = acceptor.accept(socket).await.map_err(|e| e.to_string())?;
        Ok((Either::Right(Box::new(stream)), client))
    }
}
