//! Renews the certificate of a node that holds its CA's key.
//!
//! The node's key stays the same, so a renewal replaces one file and cannot be left half done.

#[cfg(test)]
mod tests;

use std::time::SystemTime;

use super::{Authority, IssueError, Request, check_host, load_key, prepare};
use crate::{Error, Identity, KeyFiles, pem};

/// The files and names of a node's certificate.
#[derive(Clone, Debug)]
pub struct Renewal {
    /// The CA file, and the key of one of its CAs.
    pub authority: KeyFiles,
    /// The node's certificate, which need not exist, and its key.
    pub identity: KeyFiles,
    /// The node's id.
    pub node_id: u64,
    /// The names and addresses that the certificate needs. A renewal also keeps those that it has.
    pub hosts: Vec<String>,
}

/// A certificate that is due.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Renewed {
    /// The new certificate, followed by its CA's, in PEM. Hosts that join find the CA there.
    pub chain_pem: String,
    /// The end of its validity period.
    pub not_after: SystemTime,
    /// Why the old one was replaced.
    pub reason: &'static str,
}

/// The names under which a client reaches a node through a tunnel, such as that of `ssh -L`.
pub const TUNNEL_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];

impl Renewal {
    /// Replaces the certificate file if that is due.
    pub fn run(&self) -> Result<Option<Renewed>, IssueError> {
        let Some(renewed) = self.issue_if_due()? else { return Ok(None) };
        let path = &self.identity.cert;
        let written = prepare(path, 0o644).and_then(|file| file.commit(renewed.chain_pem.as_bytes()));
        written.map_err(|error| Error::new(path, format!("cannot write: {error}")))?;
        Ok(Some(renewed))
    }

    /// Returns a new certificate if the file has no usable one, or two thirds of its lifetime have passed. Writes nothing.
    pub fn issue_if_due(&self) -> Result<Option<Renewed>, IssueError> {
        let authority = Authority::load(&self.authority)?;
        let mut hosts = self.hosts.iter().map(|host| check_host(host)).collect::<Result<Vec<_>, _>>()?;
        let old = Identity::load(&self.identity).ok();
        let Some(reason) = self.reason(old.as_ref(), &authority, &hosts) else { return Ok(None) };
        // The name that holds the node id is not a valid host.
        hosts.extend(old.iter().flat_map(|old| &old.info.hosts).filter_map(|host| check_host(host).ok()));
        hosts.sort();
        hosts.dedup();
        let name = format!("node-{}", self.node_id);
        let request = Request { hosts, node_id: Some(self.node_id), ..Request::new(name) };
        let issued = authority.certify(&request, &load_key(&self.identity.key)?)?;
        let chain_pem = issued.cert_pem + &pem::encode_certificate(&authority.certificate);
        Ok(Some(Renewed { chain_pem, not_after: issued.not_after, reason }))
    }

    fn reason(
        &self,
        old: Option<&Identity>,
        authority: &Authority,
        hosts: &[String],
    ) -> Option<&'static str> {
        let Some(Identity { info, key, .. }) = old else { return Some("it was missing or unusable") };
        let now = SystemTime::now();
        let lifetime = info.not_after.duration_since(info.not_before).unwrap_or_default();
        if now > info.not_after {
            Some("it had expired")
        } else if now < info.not_before {
            Some("it was not yet valid")
        } else if key.cert.last() != Some(&authority.certificate) {
            Some("its file did not end with this node's CA")
        } else if info.node_id != Some(self.node_id) || !hosts.iter().all(|host| info.hosts.contains(host)) {
            Some("the node's id or address had changed")
        } else {
            // No certificate outlasts its CA.
            (now + lifetime / 3 > info.not_after && info.not_after < authority.not_after)
                .then_some("two thirds of its lifetime had passed")
        }
    }
}
