//! Writes the balancers' listener, route and certificate files, which the scenarios change under load.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use cluster::ProcessSpec;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

/// The certificates that clients trust.
pub(super) type Trusted = Vec<CertificateDer<'static>>;

/// The host name in the certificate.
const HOST: &str = "hello.example";
/// The TLS port of a balancer on its own host.
const TLS_PORT: u16 = 8_443;
/// The certificate and key files, shared by all balancers.
const CERTIFICATE: &str = "balancer.pem";
const KEY: &str = "balancer.key";

/// Returns the TLS address of the balancer at `http`.
pub(super) fn tls_of(http: SocketAddr) -> SocketAddr {
    match http.ip().is_loopback() {
        // Only these listeners use 127.0.0.2, so the same port is free there.
        true => (Ipv4Addr::new(127, 0, 0, 2), http.port()).into(),
        false => (http.ip(), TLS_PORT).into(),
    }
}

/// Replaces the balancer's address flags with its configuration file in `dir`.
pub(super) fn use_config_file(balancer: &mut ProcessSpec, dir: &Path) -> anyhow::Result<()> {
    let ProcessSpec { name, argv, .. } = balancer;
    for flag in ["--host", "--port"] {
        let at = argv.iter().position(|arg| arg == flag).with_context(|| format!("{name} has no {flag}"))?;
        argv.drain(at..at + 2);
    }
    argv.extend(["--config".into(), config_of(dir, name).display().to_string()]);
    Ok(())
}

/// Writes the configuration of balancer `name`, with a listener at `http`, a TLS listener and `routes`.
pub(super) fn configure(dir: &Path, name: &str, http: SocketAddr, routes: &str) -> std::io::Result<()> {
    let (tls, cert, key) = (tls_of(http), dir.join(CERTIFICATE), dir.join(KEY));
    let text = format!(
        "listeners:\n\
         - address: {http}\n\
         - address: {tls}\n  tls: {{certificates: [{{cert: {cert:?}, key: {key:?}}}]}}\n\
         routes:\n{routes}\n"
    );
    replace(&config_of(dir, name), &text)
}

fn config_of(dir: &Path, balancer: &str) -> PathBuf {
    dir.join(format!("{balancer}.yaml"))
}

/// Generates a certificate, adds it to the trusted ones, and installs it for the balancers.
pub(super) fn install_certificate(
    dir: &Path,
    trusted: &watch::Sender<Trusted>,
) -> anyhow::Result<CertificateDer<'static>> {
    let made = rcgen::generate_simple_self_signed(vec![HOST.to_owned()])?;
    let certificate = made.cert.der().clone();
    trusted.send_modify(|trusted| trusted.push(certificate.clone()));
    replace(&dir.join(KEY), &made.signing_key.serialize_pem())?;
    replace(&dir.join(CERTIFICATE), &made.cert.pem())?;
    Ok(certificate)
}

/// Replaces the certificate with an invalid file.
pub(super) fn corrupt_certificate(dir: &Path) -> std::io::Result<()> {
    replace(&dir.join(CERTIFICATE), "not a certificate")
}

/// Replaces a file atomically.
fn replace(path: &Path, text: &str) -> std::io::Result<()> {
    let beside = path.with_extension("new");
    std::fs::write(&beside, text)?;
    std::fs::rename(beside, path)
}

/// Opens a TLS connection to `address`, accepting only the `trusted` certificates.
pub(super) async fn connect(
    address: SocketAddr,
    trusted: &[CertificateDer<'static>],
) -> anyhow::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let mut roots = RootCertStore::empty();
    for certificate in trusted {
        roots.add(certificate.clone())?;
    }
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = TlsConnector::from(Arc::new(config));
    Ok(Box::pin(connector.connect(ServerName::try_from(HOST)?, stream)).await?)
}
