//! Loads one certificate chain with its key, and reads its host names and validity period.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::sign::CertifiedKey;
use x509_parser::certificate::X509Certificate;
use x509_parser::time::ASN1Time;

use super::pem;
use crate::config::listeners::Certificate;

/// An unusable certificate or key file, with its path and the cause.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {why}")]
pub struct CertificateError {
    path: String,
    why: String,
}

impl CertificateError {
    pub(super) fn new(path: &Path, why: impl fmt::Display) -> CertificateError {
        CertificateError { path: path.display().to_string(), why: why.to_string() }
    }
}

/// A certificate chain that is ready to be served.
#[derive(Clone, Debug)]
pub struct Chain {
    /// The certificate file.
    pub path: PathBuf,
    pub key: Arc<CertifiedKey>,
    /// The DNS names of the server certificate, in lower case.
    pub names: Vec<String>,
    /// The validity period of the server certificate.
    pub not_before: SystemTime,
    pub not_after: SystemTime,
    /// The earliest expiry among the other certificates of the chain.
    issuers_not_after: Option<SystemTime>,
}

impl Chain {
    /// Reads both files. The server certificate is the one that matches the key, wherever it is in its file.
    pub fn load(Certificate { cert, key }: &Certificate) -> Result<Chain, CertificateError> {
        let chain = pem::certificates(cert).map_err(|why| CertificateError::new(cert, why))?;
        let private = pem::private_key(key).map_err(|why| CertificateError::new(key, why))?;
        let signer = provider().key_provider.load_private_key(private).map_err(|_| {
            let supported = "RSA with 2048 to 4096 bits, ECDSA P-256 or P-384, or Ed25519";
            CertificateError::new(
                key,
                format!("the key is damaged or of an unsupported type; use {supported}"),
            )
        })?;
        let parsed =
            chain.iter().map(|der| x509_parser::parse_x509_certificate(der).ok().map(|(_, parsed)| parsed));
        let parsed: Vec<X509Certificate<'_>> = parsed.collect::<Option<_>>().ok_or_else(|| {
            CertificateError::new(cert, "a certificate in it is damaged; copy the file again")
        })?;
        let public = signer.public_key();
        let matches_key = |one: &X509Certificate<'_>| {
            public.as_ref().is_none_or(|key| key.as_ref() == one.public_key().raw)
        };
        let Some(own) = parsed.iter().position(matches_key) else {
            let why = format!(
                "is not the key of {}; use the key that the certificate was issued for",
                cert.display()
            );
            return Err(CertificateError::new(key, why));
        };
        let names = webpki::EndEntityCert::try_from(&chain[own])
            .map_err(|error| {
                let remedy = "issue an X.509 version 3 certificate with a subjectAltName";
                CertificateError::new(
                    cert,
                    format!("the server certificate cannot be used ({error}); {remedy}"),
                )
            })?
            .valid_dns_names()
            .map(str::to_ascii_lowercase)
            .collect();
        let order = order(&parsed, own);
        let ordered: Vec<CertificateDer<'static>> = order.iter().map(|&index| chain[index].clone()).collect();
        Ok(Chain {
            path: cert.clone(),
            key: Arc::new(CertifiedKey::new(ordered, signer.clone())),
            names,
            not_before: system_time(parsed[own].validity().not_before),
            not_after: system_time(parsed[own].validity().not_after),
            issuers_not_after: order[1..]
                .iter()
                .map(|&index| system_time(parsed[index].validity().not_after))
                .min(),
        })
    }

    pub fn is_valid(&self, now: SystemTime) -> bool {
        (self.not_before..=self.not_after).contains(&now)
    }

    /// Describes why clients would reject the chain at `now`, if its dates are a reason.
    pub fn problem(&self, now: SystemTime) -> Option<String> {
        let date = humantime::format_rfc3339_seconds;
        if now > self.not_after {
            return Some(format!("the certificate expired at {}; renew it", date(self.not_after)));
        }
        if now < self.not_before {
            let start = date(self.not_before);
            return Some(format!(
                "the certificate is not yet valid; it starts at {start}, so check the clock"
            ));
        }
        let expired = date(self.issuers_not_after.filter(|&end| now > end)?);
        Some(format!("an issuer's certificate in the chain expired at {expired}; replace or remove it"))
    }
}

/// Returns the indexes in the order in which to send the certificates. TLS requires the server certificate `own` first,
/// and some clients require each issuer next. A file that starts with the server certificate keeps its order.
fn order(certificates: &[X509Certificate<'_>], own: usize) -> Vec<usize> {
    let mut rest: Vec<usize> = (0..certificates.len()).collect();
    if own == 0 {
        return rest;
    }
    let mut order = vec![rest.remove(own)];
    while !rest.is_empty() {
        let issuer = certificates[order[order.len() - 1]].issuer().as_raw();
        let next = rest.iter().position(|&index| certificates[index].subject().as_raw() == issuer);
        order.push(rest.remove(next.unwrap_or(0)));
    }
    order
}

fn system_time(time: ASN1Time) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(time.timestamp()).unwrap_or(0))
}

/// Returns the cryptography for keys and handshakes.
#[expect(deprecated, reason = "ring lacks post-quantum key exchange, but needs only a C compiler")]
pub fn provider() -> CryptoProvider {
    ring::default_provider()
}
