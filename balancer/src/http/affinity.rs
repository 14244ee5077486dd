//! Extracts the hash key or sticky session of a request, and decides which session cookie its response sets. It does no
//! I/O, but reads the clock for signed sessions.

use std::time::{SystemTime, UNIX_EPOCH};

use super::headers;
use crate::message::FieldSink;
use crate::picker::{self, COOKIE_AGE, HashOn, Key, Session, Signer, Strategy};
use crate::pool::{Endpoint, Entry, Pool};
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

    /// Whether the client may have had its session at another endpoint than `endpoint`. A hash does not tell.
    pub fn may_have_moved_to(&self, endpoint: &Endpoint) -> bool {
        match self.key {
            None => false,
            Some(Key::Sticky(session)) => session.endpoint != endpoint.id_hash,
            Some(Key::Hash(_)) => !self.is_new_unsigned(),
        }
    }

    /// Replaces the cookie of a new unsigned session, and returns its hash.
    pub fn redraw(&mut self) -> u64 {
        let fresh = format!("{:032x}", fastrand::u128(..));
        let key = picker::mix(picker::hash(fresh.as_bytes()));
        (self.key, self.cookie) = (Some(Key::Hash(key)), Some(format!("{SESSION}={fresh}")));
        key
    }

    /// Returns the `Set-Cookie` value to add to the response `head` from `endpoint`, if any.
    ///
    /// An application that sets `SESSIONID` keeps that session on `endpoint`, whereas the new value may hash anywhere.
    /// The balancer leaves that cookie alone and adds its own, which names the endpoint.
    pub fn set_cookie(
        &self,
        route: &Route,
        endpoint: &Endpoint,
        is_https: bool,
        head: &impl FieldSink,
    ) -> Option<Vec<u8>> {
        let set_by_application =
            |name: &str| head.values("set-cookie").filter(|cookie| is_named(cookie, name)).last();
        if route.load_balancing.signer.is_some() && set_by_application(&route.session).is_some() {
            return None;
        }
        let is_home = matches!(self.key, Some(Key::Sticky(session)) if session.endpoint == endpoint.id_hash);
        let own =
            |pair: &str| format!("{pair}; Path=/; Max-Age={COOKIE_AGE}; HttpOnly; SameSite=Lax").into_bytes();
        let mut cookie = match (set_by_application(SESSION), &route.load_balancing.signer) {
            (Some(theirs), None) => {
                let value = Session::unsigned(endpoint.id_hash, fastrand::u32(..));
                companion(&format!("{}={value}", route.session), theirs)
            }
            (Some(_), Some(signer)) if !is_home => {
                own(&format!("{}={}", route.session, signer.issue(endpoint.id_hash, now())))
            }
            _ => own(self.cookie.as_deref()?),
        };
        if is_https && !attributes(&cookie).any(|attribute| attribute.eq_ignore_ascii_case(b"secure")) {
            cookie.extend_from_slice(b"; Secure");
        }
        Some(cookie)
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

/// Whether the `Set-Cookie` value `cookie` sets the cookie `name`.
fn is_named(cookie: &[u8], name: &str) -> bool {
    cookie.split(|&b| b == b'=').next().unwrap_or_default().trim_ascii() == name.as_bytes()
}

fn attributes(cookie: &[u8]) -> impl Iterator<Item = &[u8]> {
    cookie.split(|&b| b == b';').skip(1).map(<[u8]>::trim_ascii)
}

/// Returns a cookie `pair` that the browser sends, keeps and deletes together with the application's cookie `theirs`.
fn companion(pair: &str, theirs: &[u8]) -> Vec<u8> {
    const COPIED: [&str; 6] = ["domain", "expires", "max-age", "partitioned", "samesite", "secure"];
    let is_copied =
        |attribute: &&[u8]| COPIED.iter().any(|name| is_named(&attribute.to_ascii_lowercase(), name));
    let mut parts = vec![pair.as_bytes(), b"Path=/", b"HttpOnly"];
    parts.extend(attributes(theirs).filter(is_copied));
    parts.join(&b"; "[..])
}

fn hashed(on: &HashOn, request: &Request, client: &str) -> Option<Key> {
    let bytes = match on {
        HashOn::ClientIp => client.as_bytes(),
        HashOn::Cookie(name) => headers::cookie(&request.fields, name)?,
        HashOn::Header(name) if name == "host" => request.host()?,
        HashOn::Header(name) => request.fields.get_all(name.as_bytes()).next()?,
    };
    Some(Key::of(bytes))
}

/// Uses the cookie that names an endpoint, or else `SESSIONID`. If the client has neither, it gets a new `SESSIONID`
/// here, or a signed session once the endpoint has been picked.
fn session(route: &Route, request: &Request) -> Affinity {
    let signer: Option<&Signer> = route.load_balancing.signer.as_deref();
    let named = headers::cookie(&request.fields, &route.session).and_then(|c| std::str::from_utf8(c).ok());
    let named = named.and_then(|cookie| match signer {
        Some(signer) => signer.read(cookie, now()),
        None => Session::read_unsigned(cookie),
    });
    let key = named.map(Key::Sticky).or_else(|| headers::cookie(&request.fields, SESSION).map(Key::of));
    if key.is_some() || signer.is_some() {
        return Affinity { key, cookie: None };
    }
    let fresh = format!("{:032x}", fastrand::u128(..));
    Affinity { key: Some(Key::of(fresh.as_bytes())), cookie: Some(format!("{SESSION}={fresh}")) }
}

/// Returns the Unix time in seconds.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}
