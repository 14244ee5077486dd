//! The networks that a port without authentication serves.

use std::net::IpAddr;

use ipnet::IpNet;

/// Loopback, and the networks of `--open-to`.
#[derive(Debug, Clone, PartialEq)]
pub struct OpenNetworks(pub Vec<IpNet>);

impl OpenNetworks {
    /// Returns whether a client at `address` is served. An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        address.is_loopback() || self.0.iter().any(|network| network.contains(&address))
    }
}
