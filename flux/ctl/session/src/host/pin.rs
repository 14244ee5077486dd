//! Obtains a cluster's CA from a node, given its hash. A node sends the CA after its own certificate.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use flux_tls::rustls::client::WebPkiServerVerifier;
use flux_tls::rustls::client::danger::ServerCertVerifier;
use flux_tls::rustls::crypto::CryptoProvider;
use flux_tls::rustls::pki_types::CertificateDer;
use flux_tls::rustls::{self, ClientConfig, RootCertStore};
use futures_util::StreamExt;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::secret::sha256;
use crate::CliError;

const OTHER_CA: &str = "its certificate is from another CA";

/// A node that has proved to be of the expected cluster.
pub struct Pinned {
    /// The node's URL.
    pub endpoint: String,
    /// A temporary file with the CA.
    pub ca: NamedTempFile,
    /// The address from which this host reaches the node.
    pub local: IpAddr,
}

/// Parses 64 hexadecimal digits, which may have colons between them, as OpenSSL prints them.
pub fn parse_hash(text: &str) -> Result<[u8; 32], &'static str> {
    let digits = text.trim().trim_start_matches("sha256:").replace(':', "");
    hex::FromHex::from_hex(digits).map_err(|_| "expected a SHA-256 hash of 64 hexadecimal digits")
}

/// Returns the first of `endpoints` whose certificate is from the CA with this hash. It sends them only a handshake.
pub fn fetch_ca(
    endpoints: &[String],
    hash: [u8; 32],
    limit: Duration,
) -> LocalBoxFuture<'_, Result<Pinned, CliError>> {
    Box::pin(async move {
        let attempts = endpoints
            .iter()
            .map(|url| async move { (url.clone(), Box::pin(connect(url, hash, limit)).await) });
        let mut attempts: FuturesUnordered<_> = attempts.collect();
        let (mut failures, mut is_refused) = (Vec::new(), false);
        while let Some((endpoint, result)) = attempts.next().await {
            match result {
                Ok((pem, local)) => {
                    let ca =
                        NamedTempFile::new().and_then(|file| std::fs::write(file.path(), pem).map(|()| file));
                    let ca = ca.map_err(|error| {
                        CliError::Other(format!("cannot write a temporary file: {error}"))
                    })?;
                    return Ok(Pinned { endpoint, ca, local });
                }
                Err(error) => {
                    let why = match flux_tls::find_tls_error(&error) {
                        Some(rustls::Error::General(why)) => Some(why.clone()),
                        _ => flux_tls::explain(&error),
                    };
                    is_refused |= why.is_some();
                    failures.push(format!("{endpoint}: {}", why.unwrap_or_else(|| error.to_string())));
                }
            }
        }
        let failures = failures.join("; ");
        Err(match is_refused {
            true => CliError::Refused {
                what: format!("the server is not a node of the expected cluster, so no secret was sent: {failures}"),
                hint: "check that the cluster was not set up again since, that no other server or proxy has its address, and \
                       that this host's clock is right"
                    .to_owned(),
            },
            false => CliError::TimedOut {
                what: format!("cannot reach a node: {failures}"),
                hint: "check that the registry is running, and that a firewall lets this host reach that port".to_owned(),
            },
        })
    })
}

/// Returns the CA in PEM, and the local address. The DNS lookup has its own timeout.
async fn connect(url: &str, hash: [u8; 32], limit: Duration) -> io::Result<(String, IpAddr)> {
    let uri: http::Uri = url.trim().parse().map_err(io::Error::other)?;
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let addresses = flux_client::internal::resolve(host, uri.port_u16().unwrap_or(443)).await?;
    timeout(limit, handshake(host, &addresses, hash)).await?
}

async fn handshake(host: &str, addresses: &[SocketAddr], hash: [u8; 32]) -> io::Result<(String, IpAddr)> {
    let tcp = TcpStream::connect(addresses).await?;
    let (local, provider) = (tcp.local_addr()?.ip(), Arc::new(flux_tls::provider()));
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(verifier(hash, provider))
        .with_no_client_auth();
    let mut stream = TlsConnector::from(Arc::new(config)).connect(flux_tls::server_name(host)?, tcp).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let pem = find(chain, hash)
        .map(|ca| flux_tls::pem::encode_certificate(ca))
        .ok_or_else(|| io::Error::other(OTHER_CA))?;
    let _ = stream.shutdown().await; // the CA has arrived either way
    Ok((pem, local))
}

fn find<'a, 'b>(chain: &'a [CertificateDer<'b>], hash: [u8; 32]) -> Option<&'a CertificateDer<'b>> {
    chain.iter().find(|certificate| sha256(certificate) == hash)
}

/// Verifies a server as usual, with the certificate in its chain that has the hash as the only root.
fn verifier(hash: [u8; 32], provider: Arc<CryptoProvider>) -> Arc<dyn ServerCertVerifier> {
    flux_tls::server_verifier(move |own, issuers, name, now| {
        let mut roots = RootCertStore::empty();
        roots.add(find(issuers, hash).ok_or_else(|| rustls::Error::General(OTHER_CA.into()))?.clone())?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
        verifier.expect("there is a root").verify_server_cert(own, &[], name, &[], now).map(drop)
    })
}
