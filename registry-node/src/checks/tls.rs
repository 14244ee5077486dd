//! The TLS clients of checks. None presents the node's certificate, which would authenticate it as a peer.

use std::io;

use flux_probe::Unverified;
use flux_tls::{Client, ClientSettings, H2, HTTP1};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// The clients that verify servers with the system's CA certificates, for HTTP/1.1 and for HTTP/2. An error is reported by
/// each check that needs the client.
pub struct Connectors([Result<Client, flux_tls::Error>; 2]);

/// How a check verifies its server.
#[derive(Debug)]
pub struct Verification {
    /// The name to ask for, and to verify the certificate against.
    pub name: String,
    /// Whether any certificate is accepted.
    pub is_skipped: bool,
}

impl Connectors {
    pub fn load() -> Connectors {
        Connectors(
            [HTTP1, H2].map(|name| Client::load(ClientSettings { alpn: vec![name], ..Default::default() })),
        )
    }

    /// Performs the handshake.
    pub async fn connect(
        &self,
        server: &Verification,
        stream: TcpStream,
        is_http2: bool,
    ) -> io::Result<TlsStream<TcpStream>> {
        match &self.0[usize::from(is_http2)] {
            _ if server.is_skipped => Unverified::default().connect(&server.name, stream, is_http2).await,
            Ok(client) => client.connect(&server.name, stream).await,
            Err(error) => Err(io::Error::other(error.to_string())),
        }
    }
}
