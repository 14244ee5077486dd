//! Stateless sticky sessions: a signed cookie names the endpoint. The time is an argument.
//!
//! The format is `1.ENDPOINT.ISSUED.SIGNATURE`, in hexadecimal: the hash of the instance id, which keeps ids private;
//! the Unix time in seconds; and the first half of an HMAC-SHA256 (RFC 2104) over both. A modified, expired or
//! future-dated cookie is ignored, because a client that could forge cookies could direct load at one endpoint.
//!
//! Without a secret, a client can already choose its endpoint through `SESSIONID`. The cookie is then `0.ENDPOINT.SALT`.

use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::mix;

/// The lifetime of a cookie in seconds, both in the balancer and in the browser.
pub const COOKIE_AGE: u64 = 86_400;

/// The tolerated clock difference between balancers, in seconds.
const SKEW_MAX: u64 = 300;

/// Shorter secrets can be guessed.
const SECRET_BYTES_MIN: usize = 16;

/// Half of the digest is enough to prevent forgery within a cookie's lifetime.
const SIGNATURE_BYTES: usize = 16;

/// A domain separator in the signed data, so that the secret can safely be used for other purposes.
const PURPOSE: &[u8] = b"balancer sticky session 1";

const VERSION: &str = "1";

/// The contents of a valid session cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    /// The hash of the instance id.
    pub endpoint: u64,
    /// The Unix time of issue in seconds, or the salt of an unsigned cookie.
    pub issued: u64,
}

impl Session {
    /// Returns an unsigned cookie for the endpoint with this id hash. `salt` spreads the endpoint's sessions over the
    /// other endpoints while it is unavailable.
    pub fn unsigned(endpoint: u64, salt: u32) -> String {
        format!("0.{endpoint:016x}.{salt:08x}")
    }

    /// Parses an unsigned cookie.
    pub fn read_unsigned(cookie: &str) -> Option<Session> {
        let (endpoint, salt) = cookie.strip_prefix("0.")?.split_once('.')?;
        Some(Session { endpoint: hex(endpoint, 16)? as u64, issued: hex(salt, 8)? as u64 })
    }

    /// Returns the hash key that picks a replacement while the session's endpoint is unavailable.
    pub fn key(&self) -> u64 {
        mix(self.endpoint ^ mix(self.issued))
    }
}

/// A secret that is too short.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("a secret needs at least {SECRET_BYTES_MIN} bytes, not {0}; try: openssl rand -hex 32")]
pub struct SecretTooShort(usize);

/// Signs and verifies session cookies.
pub struct Signer {
    /// The first key signs, and all keys verify. Secrets can therefore be rotated one balancer at a time.
    keys: Vec<Hmac<Sha256>>,
}

/// Omits the secrets.
impl std::fmt::Debug for Signer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Signer({} secrets)", self.keys.len())
    }
}

impl Signer {
    /// Creates a signer. Fails if `secrets` is empty or one of them is too short.
    pub fn new(secrets: &[String]) -> Result<Signer, SecretTooShort> {
        let key = |secret: &String| match secret.len() {
            short @ ..SECRET_BYTES_MIN => Err(SecretTooShort(short)),
            _ => Ok(Hmac::new_from_slice(secret.as_bytes()).expect("HMAC takes keys of any length")),
        };
        let keys = secrets.iter().map(key).collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() {
            return Err(SecretTooShort(0));
        }
        Ok(Signer { keys })
    }

    /// Returns a cookie for the endpoint with this id hash, issued at the Unix time `now`.
    pub fn issue(&self, endpoint: u64, now: u64) -> String {
        let session = Session { endpoint, issued: now };
        let signature = signed(&self.keys[0], session).finalize().into_bytes();
        let half = signature[..SIGNATURE_BYTES].iter();
        let half = half.fold(0u128, |sum, &byte| sum << 8 | u128::from(byte));
        format!("{VERSION}.{endpoint:016x}.{now:08x}.{half:032x}")
    }

    /// Verifies `cookie` at the Unix time `now`. Returns `None` if it is malformed, forged or expired.
    pub fn read(&self, cookie: &str, now: u64) -> Option<Session> {
        let mut parts = cookie.split('.');
        let (version, endpoint, issued) = (parts.next()?, parts.next()?, parts.next()?);
        let (signature, None) = (parts.next()?, parts.next()) else { return None };
        if version != VERSION {
            return None;
        }
        let session = Session { endpoint: hex(endpoint, 16)? as u64, issued: hex(issued, 16)? as u64 };
        let signature = hex(signature, 32)?.to_be_bytes();
        let is_ours = |key| signed(key, session).verify_truncated_left(&signature).is_ok();
        let is_fresh = session.issued <= now + SKEW_MAX && now < session.issued.saturating_add(COOKIE_AGE);
        (is_fresh && signature.len() == SIGNATURE_BYTES && self.keys.iter().any(is_ours)).then_some(session)
    }
}

fn signed(key: &Hmac<Sha256>, session: Session) -> Hmac<Sha256> {
    let mut mac = key.clone();
    mac.update(PURPOSE);
    mac.update(&session.endpoint.to_be_bytes());
    mac.update(&session.issued.to_be_bytes());
    mac
}

/// Parses 1 to `digits` hexadecimal digits. Unlike `from_str_radix`, it rejects a sign.
fn hex(text: &str, digits: usize) -> Option<u128> {
    let is_hex = (1..=digits).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_hexdigit());
    u128::from_str_radix(text, 16).ok().filter(|_| is_hex)
}

#[cfg(test)]
mod tests;
