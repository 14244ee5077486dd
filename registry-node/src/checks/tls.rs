//! The TLS clients of HTTPS checks. Neither presents the node's certificate, which would authenticate it as a peer.

use std::{io, sync::Arc};

use flux_tls::{
    Client, ClientSettings, HTTP1,
    rustls::{
        self, ClientConfig, DigitallySignedStruct, SignatureScheme,
        client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature},
        pki_types::{CertificateDer, ServerName, UnixTime},
    },
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// One client that verifies servers with the system's CA certificates, and one for `TLSSkipVerify`.
pub struct Connectors {
    /// The error is reported by each check that needs this client.
    verifying: Result<Client, flux_tls::Error>,
    trusting: TlsConnector,
}

impl Connectors {
    pub fn load() -> Connectors {
        let provider = Arc::new(flux_tls::provider());
        let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
        let trusting = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports TLS 1.2 and 1.3")
            .dangerous()
            .with_custom_certificate_verifier(verifier)
            .with_no_client_auth();
        Connectors {
            verifying: Client::load(ClientSettings { alpn: vec![HTTP1], ..ClientSettings::default() }),
            trusting: Arc::new(trusting).into(),
        }
    }

    /// Performs the handshake with the server `name`.
    pub async fn connect(
        &self,
        name: &str,
        verify: bool,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        match &self.verifying {
            _ if !verify => self.trusting.connect(flux_tls::server_name(name)?, stream).await,
            Ok(client) => client.connect(name, stream).await,
            Err(error) => Err(io::Error::other(error.to_string())),
        }
    }
}

#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
