//! A dialer for probers that restrict no address and have no CA for the instance.

use std::io;

use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::client::TlsStream;

use crate::{Dial, Failure, Handshake, Unverified};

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
        let mut failure = io::Error::other("the host has no address");
        for address in lookup_host((self.host.as_str(), port)).await.map_err(Failure::Connect)? {
            match handshake.connect(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = error,
            }
        }
        Err(Failure::Connect(failure))
    }

    async fn secure(&self, tcp: TcpStream, is_http2: bool) -> Result<Self::Tls, String> {
        self.tls.connect(&self.host, tcp, is_http2).await.map_err(|error| error.to_string())
    }
}
