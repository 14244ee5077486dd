//! The handshakes on an accepted connection: the PROXY protocol header and TLS, both optional. They decide whether the
//! connection is served as HTTP or forwarded as TCP.

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::io::AsyncReadExt;
use tokio_rustls::StartHandshake;
use tokio_util::either::Either;

use super::client_hello::{self, Hello, HelloReader};
use super::proxy_protocol;
use super::socket::Socket;
use super::stream::Stream;
use super::tls::automatic::Automatic;
use super::tls::{CertificateError, Certificates, TlsAcceptor};
use crate::config::listeners::Listener;
use crate::route::tcp::TcpTarget;

/// A connection after its handshakes.
pub enum Established {
    /// It carries HTTP, from the client with this address.
    Http(Stream, SocketAddr),
    /// It is forwarded without being read.
    Tcp(Box<TcpClient>),
}

/// A connection that is forwarded without being read.
pub struct TcpClient {
    /// The connection.
    pub socket: Socket,
    /// Where it goes.
    pub target: Arc<TcpTarget>,
    /// The client's address.
    pub source: SocketAddr,
    /// The address on which it was accepted.
    pub destination: SocketAddr,
    /// The name in the ClientHello, if that was read.
    pub server_name: Option<String>,
    /// The bytes that were read to find the name.
    pub already_read: Vec<u8>,
}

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

    /// Returns whether a connection must be admitted, or is anything but plain HTTP from its first byte.
    pub fn needs_handshake(&self) -> bool {
        self.settings.scheme() != "http" || self.settings.proxy_protocol.is_some()
    }

    /// Performs the handshakes with `peer`. Fails with the reason for rejecting the connection. The caller applies the timeout.
    pub async fn handshake(&self, mut socket: Socket, peer: SocketAddr) -> Result<Established, String> {
        if self.settings.internal.as_ref().is_some_and(|peers| !proxy_protocol::is_trusted(peers, peer.ip()))
        {
            return Err("the peer is not in the internal listener's allow list".into());
        }
        let mut client = peer;
        if let Some(trust) = &self.settings.proxy_protocol {
            if !proxy_protocol::is_trusted(trust, peer.ip()) {
                return Err("the peer is not trusted to send a PROXY protocol header".into());
            }
            let source = proxy_protocol::read(&mut socket).await.map_err(|e| e.to_string())?;
            client = source.unwrap_or(peer);
        }
        let forward =
            |socket: Socket, target: &Arc<TcpTarget>, server_name: Option<String>, already_read: Vec<u8>| {
                let destination = socket.tcp().local_addr().unwrap_or(self.settings.address);
                let target = target.clone();
                Established::Tcp(Box::new(TcpClient {
                    socket,
                    target,
                    source: client,
                    destination,
                    server_name,
                    already_read,
                }))
            };
        let targets = &self.settings.tcp;
        if let Some(target) = &targets.all {
            return Ok(forward(socket, target, None, Vec::new()));
        }
        let stream = if targets.passthrough.is_empty() {
            let Some((_, acceptor)) = &self.tls else {
                return Ok(Established::Http(Either::Left(socket), client));
            };
            acceptor.accept(socket).await
        } else {
            let Hello { name, bytes } = *Box::pin(read_hello(&mut socket)).await?;
            if let Some(target) = name.as_deref().and_then(|name| targets.for_name(name)) {
                return Ok(forward(socket, target, name, bytes));
            }
            let Some((_, acceptor)) = &self.tls else {
                return Err(format!(
                    "passthrough has no entry for the server name {:?}",
                    name.unwrap_or_default()
                ));
            };
            acceptor.finish(StartHandshake::from_parts(client_hello::accept(&bytes)?, socket)).await
        };
        let stream = stream.map_err(|e| e.to_string())?;
        Ok(Established::Http(Either::Right(Box::new(stream)), client))
    }
}

async fn read_hello(socket: &mut Socket) -> Result<Box<Hello>, String> {
    let (mut reader, mut buffer) = (HelloReader::default(), [0; 4096]);
    loop {
        let room = reader.room().min(buffer.len());
        let len = socket.read(&mut buffer[..room]).await.map_err(|e| e.to_string())?;
        if len == 0 {
            return Err("the connection ended before its ClientHello".into());
        }
        if let Some(hello) = reader.push(&buffer[..len])? {
            return Ok(Box::new(hello));
        }
    }
}
