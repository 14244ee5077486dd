//! The certificate that every proxy presents, and a client that trusts it.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Result;
use flux_tls::{
    Client, ClientSettings, KeyFiles,
    issue::{self, Authority, Overwrite, Request},
};

/// An ECDSA P-256 certificate for 127.0.0.1.
#[derive(Debug)]
pub(super) struct Certificate {
    pub files: KeyFiles,
    /// The certificate and the key in one file, as HAProxy expects them.
    pub bundle: PathBuf,
    /// Offers only HTTP/2.
    pub client: Arc<Client>,
    ca: PathBuf,
}

impl Certificate {
    /// Creates a CA and the certificate in `dir`.
    pub fn issue(dir: &Path) -> Result<Certificate> {
        std::fs::create_dir_all(dir)?;
        let request = Request { hosts: vec!["127.0.0.1".into()], ..Request::new("proxy") };
        let issued = Authority::create(dir, issue::CA_LIFETIME)?.issue(&request)?;
        let (files, bundle) = (issued.write(dir, Overwrite::Refuse)?, dir.join("bundle.pem"));
        std::fs::write(&bundle, issued.cert_pem + &issued.key_pem)?;
        let ca = issue::files(dir, "ca").cert;
        let client =
            Client::load(ClientSettings { ca: Some(ca.clone()), identity: None, alpn: vec![flux_tls::H2] })?;
        Ok(Certificate { files, bundle, client: Arc::new(client), ca })
    }

    /// Returns a client for HTTP/1 with its own cache of sessions.
    pub fn http1_client(&self) -> Result<Arc<Client>> {
        Ok(Arc::new(Client::load(ClientSettings { ca: Some(self.ca.clone()), ..ClientSettings::default() })?))
    }
}
