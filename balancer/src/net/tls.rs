//! Downstream TLS certificates: loading from files, selection by SNI, and reloading.
//!
//! At startup, an unusable certificate is an error that names the file. On a reload, the previous certificates stay in
//! use. Host names are read from each certificate and need no configuration.

use std::collections::HashMap;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use tokio_rustls::rustls;

use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::config::listeners::{Certificate, Tls};

#[cfg(test)]
mod tests;

/// ALPN protocols, in order of preference.
const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// An unusable certificate or key file, with its path and the cause.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {why}")]
pub struct CertificateError {
    path: String,
    why: String,
}

impl CertificateError {
    fn new(path: &Path, why: impl fmt::Display) -> CertificateError {
        CertificateError { path: path.display().to_string(), why: why.to_string() }
    }
}

/// The ctime (seconds and nanoseconds) and size of each file, used to detect changes. The ctime also covers ownership
/// and permissions, which tools often set last.
type FileStamps = Vec<Option<(i64, i64, u64)>>;

/// The certificates of one listener. They can be reloaded while it is serving.
pub struct Certificates {
    settings: Tls,
    resolver: Arc<Resolver>,
    /// The file metadata at the last check.
    stamp: Mutex<FileStamps>,
}

#[derive(Debug)]
struct Resolver(ArcSwap<Names>);

/// Certificates indexed by server name.
#[derive(Debug)]
struct Names {
    first: Arc<CertifiedKey>,
    /// Keyed by lowercase name. The wildcard in `*.example.com` matches one label.
    by_name: HashMap<String, Arc<CertifiedKey>>,
}

impl Certificates {
    /// Loads and validates all certificates.
    pub fn load(settings: &Tls) -> Result<Certificates, CertificateError> {
        // Read the metadata first, so that a file that changes during loading is loaded again.
        let stamp = Mutex::new(stamp(settings));
        let names = Names::load(&settings.certificates)?;
        let resolver = Arc::new(Resolver(ArcSwap::from_pointee(names)));
        Ok(Certificates { settings: settings.clone(), resolver, stamp })
    }

    /// Calls [`Certificates::reload`] if a file has changed since the last check.
    pub fn reload_if_changed(&self) -> Option<Result<(), CertificateError>> {
        let now = stamp(&self.settings);
        let mut seen = self.stamp.lock().unwrap_or_else(PoisonError::into_inner);
        if *seen == now {
            return None;
        }
        *seen = now;
        Some(self.reload())
    }

    /// Reloads all certificates. If any is unusable, the previous set stays in use.
    pub fn reload(&self) -> Result<(), CertificateError> {
        self.resolver.0.store(Arc::new(Names::load(&self.settings.certificates)?));
        Ok(())
    }

    /// Builds a TLS acceptor that uses these certificates.
    pub fn acceptor(&self) -> tokio_rustls::TlsAcceptor {
        let versions: &[&rustls::SupportedProtocolVersion] = match self.settings.allow_tls12 {
            true => &[&rustls::version::TLS13, &rustls::version::TLS12],
            false => &[&rustls::version::TLS13],
        };
        #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
        let provider = Arc::new(ring::default_provider());
        let mut config = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .expect("ring supports TLS 1.2 and 1.3")
            .with_no_client_auth()
            .with_cert_resolver(self.resolver.clone());
        config.alpn_protocols = PROTOCOLS.iter().map(|p| p.to_vec()).collect();
        tokio_rustls::TlsAcceptor::from(Arc::new(config))
    }
}

fn stamp(settings: &Tls) -> FileStamps {
    let files = settings.certificates.iter().flat_map(|c| [&c.cert, &c.key]);
    files.map(|file| std::fs::metadata(file).ok().map(|m| (m.ctime(), m.ctime_nsec(), m.len()))).collect()
}

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load().find(hello.server_name()))
    }
}

impl Names {
    fn load(certificates: &[Certificate]) -> Result<Names, CertificateError> {
        let (mut first, mut by_name) = (None, HashMap::new());
        for certificate in certificates {
            let (key, names) = read(certificate)?;
            // If two certificates cover the same name, the first one is used.
            for name in names {
                by_name.entry(name).or_insert_with(|| key.clone());
            }
            first.get_or_insert(key);
        }
        let none = || CertificateError { path: "tls".into(), why: "no certificate is configured".into() };
        Ok(Names { first: first.ok_or_else(none)?, by_name })
    }

    fn find(&self, name: Option<&str>) -> Arc<CertifiedKey> {
        let exact = |name: &str| self.by_name.get(name);
        let found = name.and_then(|name| {
            let name = name.to_ascii_lowercase();
            exact(&name).or_else(|| exact(&format!("*.{}", name.split_once('.')?.1)))
        });
        found.unwrap_or(&self.first).clone()
    }
}

/// Loads a certificate and its key, and returns them with the certificate's DNS names.
fn read(certificate: &Certificate) -> Result<(Arc<CertifiedKey>, Vec<String>), CertificateError> {
    let Certificate { cert, key } = certificate;
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_file_iter(cert)
        .and_then(Iterator::collect)
        .map_err(|e| CertificateError::new(cert, format!("cannot read a certificate in PEM: {e}")))?;
    let Some(own) = chain.first() else {
        return Err(CertificateError::new(
            cert,
            "contains no certificate; PEM begins with -----BEGIN CERTIFICATE-----",
        ));
    };
    let names = webpki::EndEntityCert::try_from(own)
        .map_err(|e| CertificateError::new(cert, format!("its first certificate cannot be used: {e}")))?
        .valid_dns_names()
        .map(str::to_ascii_lowercase)
        .collect();
    let private = PrivateKeyDer::from_pem_file(key)
        .map_err(|e| CertificateError::new(key, format!("cannot read a private key in PEM: {e}")))?;
    #[expect(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
    let certified = CertifiedKey::from_der(chain, private, &ring::default_provider()).map_err(|e| {
        CertificateError::new(
            key,
            format!("is not the key of {} or has an unsupported type: {e}", cert.display()),
        )
    })?;
    Ok((Arc::new(certified), names))
}
