//! Extracts the hash key or sticky session of a request. It does no I/O, but reads the clock for signed sessions.

use std::time::{SystemTime, UNIX_EPOCH};

use super::headers;
use crate::picker::{self, HashOn, Key, Signer, Strategy};
use crate::pool::{Entry, Pool};
use crate::route::Route;
use balancer_http1::Request;

/// Name of the unsigned session cookie, kept for compatibility with the original balancer.
const SESSION: &str = "SESSIONID";

/// The hash key or session that ties a request to an endpoint.
#[derive(Debug, Default)]
pub struct Affinity {
    key: Option<Key>,
    /// The cookie to set on the client, as `NAME=VALUE`.
    cookie: Option<String>,
}

impl Affinity {
    /// Computes the affinity of a request on `route` from the address `client`.
    pub fn of(route: &Route, request: &Request, client: &str) -> Affinity {
        match route.load_balancing.strategy {
            Strategy::ConsistentHash => {
                Affinity { key: hashed(&route.load_balancing.hash_on, request, client), cookie: None }
            }
            Strategy::StickySessions => session(route, request),
            _ => Affinity::default(),
        }
    }

    /// Returns the key for the picker.
    pub fn key(&self) -> Option<Key> {
        self.key
    }

    /// Returns the cookie to set on the client, as `NAME=VALUE`.
    pub fn cookie(&self) -> Option<&str> {
        self.cookie.as_deref()
    }

    /// Whether the key is that of an unsigned cookie which this request is about to set.
    pub fn is_new_unsigned(&self) -> bool {
        matches!(self.key, Some(Key::Hash(_))) && self.cookie.is_some()
    }

    /// Replaces the cookie of a new unsigned session, and returns its hash.
    pub fn redraw(&mut self) -> u64 {
        let fresh = format!("{:032x}", fastrand::u128(..));
        let key = picker::mix(picker::hash(fresh.as_bytes()));
        (self.key, self.cookie) = (Some(Key::Hash(key)), Some(format!("{SESSION}={fresh}")));
        key
    }

    /// Issues a signed session for the picked `entry` if the client has none or its endpoint has left service. A
    /// session whose endpoint is only down or overloaded is kept.
    pub fn update_session(&mut self, route: &Route, pool: &Pool, entry: &Entry) {
        let Some(signer) = route.load_balancing.signer.as_deref() else { return };
        if route.load_balancing.strategy != Strategy::StickySessions {
            return;
        }
        let home = match self.key {
            Some(Key::Sticky(session)) => pool.index_of(session.endpoint).map(|i| &pool.entries()[i]),
            _ => None,
        };
        if home.is_none_or(|home| home.health.tier().is_none() && !home.keeps_sessions) {
            self.cookie = Some(format!("{}={}", route.session, signer.issue(entry.endpoint.id_hash, now())));
        }
    }
}

fn hashed(on: &HashOn, request: &Request, client: &str) -> Option<Key> {
    let bytes = match on {
        HashOn::ClientIp => client.as_bytes(),
        HashOn::Cookie(name) => headers::cookie(&request.fields, name)?.as_bytes(),
        HashOn::Header(name) if name == "host" => request.host()?,
        HashOn::Header(name) => request.fields.get_all(name.as_bytes()).next()?,
    };
    Some(Key::of(bytes))
}

/// With a signer, uses the signed session, or else an existing unsigned cookie, or else no key. Without a signer, uses
/// the client's cookie or creates one.
fn session(route: &Route, request: &Request) -> Affinity {
    let signer: Option<&Signer> = route.load_balancing.signer.as_deref();
    let brought = || headers::cookie(&request.fields, SESSION);
    let hashed = |key: &str| Some(Key::of(key.as_bytes()));
    match (signer, brought()) {
        (Some(signer), brought) => {
            let signed = headers::cookie(&request.fields, &route.session).and_then(|c| signer.read(c, now()));
            Affinity { key: signed.map(Key::Sticky).or_else(|| brought.and_then(hashed)), cookie: None }
        }
        (None, Some(key)) => Affinity { key: hashed(key), cookie: None },
        (None, None) => {
            let fresh = format!("{:032x}", fastrand::u128(..));
            Affinity { key: hashed(&fresh), cookie: Some(format!("{SESSION}={fresh}")) }
        }
    }
}

/// Returns the Unix time in seconds.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
