//! The rows of the table `certificates`.
//!
//! Balancers write the rows, and `registryctl certs` reads them. `docs/internals/storage.md` lists the keys.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Precedes `NAME/AUTHORITY` in the key of a [`Status`].
pub const STATUS_PREFIX: &str = "name/";
/// Precedes `AUTHORITY` in the key of an account's sealed credentials.
pub const ACCOUNT_PREFIX: &str = "account/";
/// The key of the problem that is pending until a balancer has reported on the hosts of its latest routes. It
/// sorts after every host, so its end is sent after their problems.
pub const NEW_ROUTES: &str = "~routes";

/// The state of one name at one authority. Times are Unix times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// The host name, or `*.` and a domain.
    pub name: String,
    /// The URL of the authority's directory.
    pub directory: String,
    /// The stored certificate.
    pub certificate: Option<Summary>,
    /// When the next order is due.
    pub next_attempt_ms: u64,
    /// When it is due instead if clients ask for the name and get no valid certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub urgent_attempt_ms: Option<u64>,
    /// Whether an operator has asked for an order.
    pub forced: bool,
    /// The orders that the authority has rejected since the last certificate.
    pub rejections: u32,
    /// The other failures since the last certificate or rejection.
    pub failures: u32,
    /// Why the last attempt failed, with the remedy.
    pub last_error: Option<String>,
    /// Why some clients cannot reach the name although the authority can, with the remedy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
    /// When the authority issued the last few certificates, oldest first.
    pub issued_ms: Vec<u64>,
    /// The balancer that holds the lease on this name. The row's revision is its fencing number.
    pub holder: Option<Holder>,
    /// The HTTP challenge that every balancer answers. Without an order, balancers request it to learn when the name
    /// reaches them.
    pub challenge: Option<Challenge>,
    /// The order in progress.
    pub order: Option<Order>,
}

/// The public facts of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// Its identifier for renewal information (RFC 9773), if it has one.
    pub id: Option<String>,
    /// The start of its validity period.
    pub starts_ms: u64,
    /// The end of its validity period.
    pub expires_ms: u64,
    /// The id of the key that seals its private key.
    pub seal_key: String,
    /// The start and end of the renewal window that the authority suggests.
    pub window_ms: Option<(u64, u64)>,
    /// When to ask for that window next.
    pub next_check_ms: u64,
}

/// A participant on the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holder {
    /// Its id, which no other process has.
    pub id: String,
    /// The balancer's name.
    pub name: String,
}

/// The response to a request for `/.well-known/acme-challenge/TOKEN`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    /// The last segment of the path.
    pub token: String,
    /// The response body.
    pub answer: String,
}

/// What another balancer needs to finish an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    /// The sealed private key of the new certificate.
    pub key: String,
    /// The order's URL. Until it is stored, the authority may or may not have the order.
    pub url: Option<String>,
    /// When the order was placed, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placed_ms: Option<u64>,
    /// The value of the TXT record that the DNS hook must remove at the end.
    pub dns_value: Option<String>,
}

impl Status {
    /// Reads a row. An unreadable one counts as new, so that the next order repairs it.
    pub fn decode(value: &[u8]) -> Status {
        serde_json::from_slice(value).unwrap_or_default()
    }

    /// Returns the value of the row.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the fields are plain data")
    }
}

/// Whether `name` is an address, or a name that no authority can look up.
pub fn is_local(name: &str) -> bool {
    !name.contains('.')
        || name.ends_with(".localhost")
        || name.starts_with('[')
        || name.parse::<IpAddr>().is_ok()
}

/// Returns the id of the key that sealed `sealed`.
pub fn seal_key_of(sealed: &str) -> &str {
    sealed.split('.').next().unwrap_or_default()
}
