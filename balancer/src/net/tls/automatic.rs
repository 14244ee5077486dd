//! What all listeners share and no file supplies: automatic certificates, the answers to their challenges, and the keys
//! of session tickets. The `acme` task writes it, and the workers read it.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio_rustls::rustls::sign::CertifiedKey;

use super::tickets::Tickets;

/// The path below which an authority requests the token of an HTTP challenge (RFC 8555 §8.3).
pub const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// The shared TLS state of a process. It is empty unless `acme` is set.
#[derive(Debug, Default)]
pub struct Automatic {
    /// By lower-case name. The wildcard in `*.example.com` matches one label.
    certificates: RwLock<HashMap<String, Issued>>,
    /// By token.
    answers: RwLock<HashMap<String, Bytes>>,
    /// The ports that the listeners are bound to.
    pub ports: ArcSwap<Ports>,
    /// Encrypts session tickets.
    pub tickets: Arc<Tickets>,
}

/// A certificate that is ready to be served.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The chain and its key.
    pub key: Arc<CertifiedKey>,
    /// The end of its validity period.
    pub expires: SystemTime,
}

/// The ports of the listeners, in the order of the configuration.
#[derive(Debug, Default)]
pub struct Ports {
    /// Those without TLS.
    pub http: Vec<u16>,
    /// Those with TLS.
    pub https: Vec<u16>,
}

impl Automatic {
    /// Returns the certificate for the lower-case `name`: one that has not expired, and then its own before a wildcard.
    pub fn certificate(&self, name: &str, now: SystemTime) -> Option<Arc<CertifiedKey>> {
        let certificates = self.certificates.read().unwrap_or_else(PoisonError::into_inner);
        let (own, is_current) = (certificates.get(name), |issued: &&Issued| issued.expires >= now);
        let found = own.filter(is_current).or_else(|| {
            let wildcard =
                name.split_once('.').and_then(|(_, parent)| certificates.get(&format!("*.{parent}")));
            wildcard.filter(is_current).or(own).or(wildcard)
        });
        found.map(|issued| issued.key.clone())
    }

    /// Replaces or removes the certificate for `name`.
    pub fn set_certificate(&self, name: &str, issued: Option<Issued>) {
        let mut certificates = self.certificates.write().unwrap_or_else(PoisonError::into_inner);
        match issued {
            Some(issued) => certificates.insert(name.to_owned(), issued),
            None => certificates.remove(name),
        };
    }

    /// Returns the response body for the challenge `token`.
    pub fn answer(&self, token: &str) -> Option<Bytes> {
        self.answers.read().unwrap_or_else(PoisonError::into_inner).get(token).cloned()
    }

    /// Replaces all challenges.
    pub fn set_answers(&self, answers: HashMap<String, Bytes>) {
        *self.answers.write().unwrap_or_else(PoisonError::into_inner) = answers;
    }
}
