//! Decides which advertised addresses a client may use, and with which scheme. Does no I/O.
//!
//! Configured endpoints are the user's choice and are always used as given. These rules cover the addresses that come
//! from leader hints and member lists.

use std::net::IpAddr;
use std::sync::Arc;

use super::{Node, authority};

#[cfg(test)]
mod tests;

/// The properties of a client that decide which advertised addresses it uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Trust {
    /// Whether a configured endpoint has the scheme `https`.
    requires_tls: bool,
    /// Whether the client can verify a node's certificate.
    has_tls: bool,
    has_token: bool,
    /// Whether all configured endpoints are on this machine, as the local end of a tunnel is.
    is_local: bool,
}

impl Trust {
    pub(crate) fn new(configured: &[Node], has_tls: bool, has_token: bool) -> Trust {
        Trust {
            requires_tls: configured.iter().any(Node::is_tls),
            has_tls,
            has_token,
            is_local: configured.iter().all(|node| is_loopback(&node.rest)),
        }
    }

    /// Returns the addresses at which to reach an advertised node, or the reason why it must not be contacted.
    pub(super) fn admit(self, node: &Node) -> Result<Node, &'static str> {
        let (grpc, rest) = (self.admit_url(&node.grpc), self.admit_url(&node.rest));
        Ok(Node { grpc: grpc.clone().or_else(|_| rest.clone())?, rest: rest.or(grpc)? })
    }

    /// Like [`Trust::admit`], for a node that the user has asked for. A TLS client tries TLS whatever the node advertises.
    pub(super) fn admit_with_upgrade(self, node: &Node) -> Result<Node, &'static str> {
        let upgrade = |url: &str| format!("https://{}", authority(url)).into();
        if self.requires_tls {
            Ok(Node { grpc: upgrade(&node.grpc), rest: upgrade(&node.rest) })
        } else {
            self.admit(node)
        }
    }

    fn admit_url(self, url: &Arc<str>) -> Result<Arc<str>, &'static str> {
        match url.strip_prefix("https://") {
            Some(_) if self.has_tls => Ok(Arc::clone(url)),
            Some(_) if self.has_token => Err("it uses TLS, and this client has no CA file to verify it"),
            // During a migration, a port that is advertised with TLS still accepts plain text.
            Some(authority) => Ok(format!("http://{authority}").into()),
            None if self.requires_tls => Err("it is advertised without TLS, and this client uses TLS"),
            None if self.has_token && self.is_local && !is_loopback(url) => Err(
                "the token would leave this machine unencrypted; list the node as an endpoint to allow that",
            ),
            None => Ok(Arc::clone(url)),
        }
    }
}

/// Returns whether the host of `url` is this machine.
pub fn is_loopback(url: &str) -> bool {
    let Ok(uri) = url.parse::<http::Uri>() else { return false };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_loopback())
}
