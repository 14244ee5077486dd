//! One certificate chain of a listener, with its host names and validity period.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use flux_tls::{Identity, KeyFiles};
use tokio_rustls::rustls::sign::CertifiedKey;

use crate::config::listeners::Certificate;

/// A certificate chain that is ready to be served.
#[derive(Clone, Debug)]
pub struct Chain {
    /// The certificate file.
    pub path: PathBuf,
    pub key: Arc<CertifiedKey>,
    /// The server certificate.
    pub info: flux_tls::CertificateInfo,
    /// The earliest expiry among the other certificates of the chain.
    issuers_not_after: Option<SystemTime>,
}

impl Chain {
    /// Reads both files. The dates are not checked.
    pub fn load(Certificate { cert, key }: &Certificate) -> Result<Chain, flux_tls::Error> {
        let Identity { path, key, info, issuers_not_after, .. } =
            Identity::load(&KeyFiles { cert: cert.clone(), key: key.clone() })?;
        Ok(Chain { path, key, info, issuers_not_after })
    }

    pub fn is_valid(&self, now: SystemTime) -> bool {
        (self.info.not_before..=self.info.not_after).contains(&now)
    }

    /// Describes why clients would reject the chain at `now`, if its dates are a reason.
    pub fn problem(&self, now: SystemTime) -> Option<String> {
        self.info.problem(now).or_else(|| {
            let expired = humantime::format_rfc3339_seconds(self.issuers_not_after.filter(|&end| now > end)?);
            Some(format!("an issuer's certificate in the chain expired at {expired}; replace or remove it"))
        })
    }
}
