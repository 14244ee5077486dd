//! The networks that a port without authentication serves, and the syntax of a network.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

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

/// Parses an address or a CIDR range. The error names the value and the remedy.
pub fn parse_network(text: &str) -> Result<IpNet, String> {
    let parsed = text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    let network = parsed.map_err(|_| {
        format!("network {text:?} is not an IP address or a CIDR range; write it like 10.0.0.0/8 or fd00::/8")
    })?;
    // The author may have meant the one host, and the range would grant much more.
    if network != network.trunc() {
        let (range, host) = (network.trunc(), network.addr());
        return Err(format!(
            "network {text} has host bits set; write {range} for the range, or {host} for the host"
        ));
    }
    Ok(match (network.addr().to_canonical(), network) {
        (IpAddr::V4(address), IpNet::V6(mapped)) => {
            let prefix = mapped.prefix_len().saturating_sub(96);
            Ipv4Net::new(address, prefix).expect("an IPv6 prefix has at most 128 bits").into()
        }
        _ => network,
    })
}
