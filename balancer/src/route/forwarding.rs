//! The settings for forwarding headers, which apply to all routes and change with them on a reload.

use std::net::IpAddr;

use crate::cidr::AddressRange;

/// How the balancer reads and writes the headers that describe a request's path through proxies.
#[derive(Clone, Debug, Default)]
pub struct Forwarding {
    /// The keys `trustedProxies` and `clientIpHeader`.
    pub trusted: TrustedProxies,
    /// The balancer's name in `Via`, if that header is enabled.
    pub via: Option<String>,
}

/// The peers whose forwarding headers are believed.
#[derive(Clone, Debug)]
pub struct TrustedProxies {
    /// Their addresses. May be empty.
    pub ranges: Vec<AddressRange>,
    /// The header in which they report the client's address, in lower case.
    pub header: String,
}

/// The default of `clientIpHeader`.
pub const CLIENT_IP_HEADER: &str = "x-forwarded-for";

impl Default for TrustedProxies {
    fn default() -> TrustedProxies {
        TrustedProxies { ranges: Vec::new(), header: CLIENT_IP_HEADER.to_owned() }
    }
}

impl TrustedProxies {
    /// Whether `address` belongs to a trusted proxy.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.ranges.iter().any(|range| range.contains(address))
    }
}
