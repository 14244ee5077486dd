//! Access policies: the addresses that may use a route, and how its clients authenticate.
//!
//! This module holds the settings and the users. `http::access` applies them to a request.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use failpoints::Bug;

use crate::cidr::AddressRange;

mod htpasswd;
mod passwords;
mod users;

#[cfg(test)]
mod tests;

pub use passwords::{Busy, PasswordChecker};
pub use users::{Credentials, Users, UsersFile};

/// An entry of `policies`.
#[derive(Debug, Default)]
pub struct Policy {
    /// The name in the configuration, in logs and in metrics.
    pub name: Arc<str>,
    /// The addresses that are admitted, or `None` for all.
    pub allow: Option<Vec<AddressRange>>,
    /// The addresses that are refused, even if `allow` has them.
    pub deny: Vec<AddressRange>,
    /// Whether a client in `allow` need not authenticate, and any other may.
    pub satisfy_any: bool,
    /// Requires a password.
    pub basic_auth: Option<BasicAuth>,
    /// Requires the consent of another service.
    pub forward_auth: Option<ForwardAuth>,
}

/// Basic authentication (RFC 7617).
#[derive(Debug)]
pub struct BasicAuth {
    /// The users and their password hashes.
    pub users: UsersFile,
    /// The realm of the challenge: the contents of a quoted string, with its escapes.
    pub realm: String,
}

/// Authentication by a request to another service.
#[derive(Debug)]
pub struct ForwardAuth {
    /// The service that decides.
    pub service: Arc<str>,
    /// The path and query to request there.
    pub path: String,
    /// The headers that are taken from that service's response, and never from the client. In lower case.
    pub copy_headers: Vec<String>,
    /// The time limit for all attempts.
    pub timeout: Duration,
}

impl Policy {
    /// Whether the lists admit `client`. An address that could not be read passes only if there are no lists.
    pub fn admits(&self, client: Option<IpAddr>) -> bool {
        let allow = self.allow.as_deref().filter(|_| !self.satisfy_any);
        let Some(client) = client else { return allow.is_none() && self.deny.is_empty() };
        let has = |list: &[AddressRange]| list.iter().any(|range| range.contains(client));
        !has(&self.deny) && (allow.is_none_or(has) || failpoints::is(Bug::AllowListIgnored))
    }

    /// Whether the address of `client` takes the place of authentication.
    pub fn exempts(&self, client: &str) -> bool {
        self.satisfy_any
            && client
                .parse()
                .is_ok_and(|client| self.allow.iter().flatten().any(|range| range.contains(client)))
    }

    /// Whether `other` is the same policy. The lists that routes have themselves share one name.
    pub fn is_same(&self, other: &Policy) -> bool {
        (&self.name, &self.allow, &self.deny) == (&other.name, &other.allow, &other.deny)
    }

    /// Whether clients must authenticate.
    pub fn authenticates(&self) -> bool {
        self.basic_auth.is_some() || self.forward_auth.is_some()
    }

    /// Describes the parts, in the order in which they apply.
    pub fn describe(&self) -> String {
        let list =
            |ranges: &[AddressRange]| ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        let or_else = if self.satisfy_any { " without authentication" } else { "" };
        let parts = [
            (!self.deny.is_empty()).then(|| format!("deny {}", list(&self.deny))),
            self.allow.as_deref().map(|allow| format!("allow {}{or_else}", list(allow))),
            self.basic_auth.as_ref().map(|basic| match basic.users.current().map(|users| users.count()) {
                Some(1) => "password of 1 user".to_owned(),
                Some(count) => format!("password of {count} users"),
                None => "password, but the users cannot be read".to_owned(),
            }),
            self.forward_auth.as_ref().map(|auth| format!("ask {} at {}", auth.service, auth.path)),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}
