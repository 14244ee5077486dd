//! The keys `trustedProxies`, `clientIpHeader` and `via`.

use balancer_http1::Name;
use http::HeaderName;

use super::error::Error;
use super::file::File;
use crate::route::forwarding::{CLIENT_IP_HEADER, Forwarding, TrustedProxies};

/// Validates the keys for the balancer called `name`.
pub fn resolve(file: &File, name: &str) -> Result<Forwarding, Error> {
    let header = client_ip_header(file.client_ip_header.as_deref().unwrap_or(CLIENT_IP_HEADER))?;
    if file.trusted_proxies.is_none() && header != CLIENT_IP_HEADER {
        return Err(Error::Value(format!(
            "clientIpHeader {header:?} requires trustedProxies; list the addresses of the proxies that set it"
        )));
    }
    Ok(Forwarding {
        trusted: TrustedProxies { ranges: file.trusted_proxies.clone().unwrap_or_default().into(), header },
        via: file.via.unwrap_or_default().then(|| pseudonym(name)),
    })
}

/// Returns the warnings about the ranges in `trustedProxies`.
pub fn warnings(forwarding: &Forwarding) -> Vec<String> {
    forwarding.trusted.ranges.iter().filter_map(|range| range.warning("trustedProxies")).collect()
}

fn client_ip_header(text: &str) -> Result<String, Error> {
    let is_free = |name: &HeaderName| matches!(Name::of(name.as_ref()), Name::Other | Name::XForwardedFor);
    match HeaderName::try_from(text).ok().filter(is_free) {
        Some(name) => Ok(name.as_str().to_owned()),
        None => Err(Error::Value(format!(
            "clientIpHeader {text:?} cannot carry an address; write a header name such as x-forwarded-for, forwarded or x-real-ip"
        ))),
    }
}

/// Converts `name` to a token, as `Via` requires (RFC 9110 §7.6.3).
fn pseudonym(name: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || "._".contains(c) { c } else { '-' };
    if name.is_empty() { "balancer".to_owned() } else { name.chars().map(safe).collect() }
}
