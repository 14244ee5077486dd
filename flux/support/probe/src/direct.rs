//! A dialer for probers that restrict no address and have no CA for the instance.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_rustls::client::TlsStream;

use crate::{Dial, Failure, Handshake, Unverified};

/// How long an address is tried before the next one is tried beside it, as in RFC 8305.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const ADDRESSES_MAX: usize = 32;

/// Connects to any address of a host, and accepts any certificate.
#[derive(Debug)]
pub struct Direct {
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The TLS client.
    pub tls: Unverified,
}

impl Dial for Direct {
    type Tls = TlsStream<TcpStream>;

    async fn connect(&self, port: u16, handshake: Handshake) -> Result<TcpStream, Failure> {
        let addresses = lookup_host((self.host.as_str(), port)).await.map_err(Failure::Connect)?;
        connect_to_any(addresses, handshake).await.map_err(Failure::Connect)
    }

    async fn secure(&self, tcp: TcpStream, is_http2: bool) -> Result<Self::Tls, String> {
        self.tls.connect(&self.host, tcp, is_http2).await.map_err(|error| error.to_string())
    }
}

/// Returns the first connection that opens. An address that is silent, as with broken IPv6, does not hold up the others.
pub(crate) async fn connect_to_any(
    addresses: impl Iterator<Item = SocketAddr>,
    handshake: Handshake,
) -> io::Result<TcpStream> {
    let (mut waiting, mut attempts) = (addresses.take(ADDRESSES_MAX).peekable(), JoinSet::new());
    let mut failure = io::Error::other("the host has no address");
    loop {
        if let Some(address) = waiting.next() {
            attempts.spawn(handshake.connect(address));
        }
        let ended = tokio::select! {
            ended = attempts.join_next() => ended,
            () = sleep(ATTEMPT_DELAY), if waiting.peek().is_some() => continue,
        };
        match ended.map(|joined| joined.unwrap_or_else(|error| Err(error.into()))) {
            Some(Ok(stream)) => return Ok(stream),
            Some(Err(error)) => failure = error,
            None => return Err(failure),
        }
    }
}
