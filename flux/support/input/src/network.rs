//! The syntax of a network that is granted access, and the networks that count as private.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net};

/// The loopback, private, shared, link-local and unique local networks, which the internet does not route.
pub const PRIVATE: [IpNet; 9] = [
    v4(127, 0, 8),
    v4(10, 0, 8),
    v4(172, 16, 12),
    v4(192, 168, 16),
    // Tailscale uses this one.
    v4(100, 64, 10),
    v4(169, 254, 16),
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
    v6(0xfc00, 7),
    v6(0xfe80, 10),
];

const fn v4(first: u8, second: u8, prefix: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(first, second, 0, 0)), prefix)
}

const fn v6(first: u16, prefix: u8) -> IpNet {
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0)), prefix)
}

/// Returns whether `address` is in one of the [`PRIVATE`] networks. An IPv4-mapped address counts as its IPv4 address.
pub fn is_private(address: IpAddr) -> bool {
    PRIVATE.iter().any(|network| network.contains(&address.to_canonical()))
}

/// Parses an address or a CIDR range. The error names the value and the remedy.
pub fn parse(text: &str) -> Result<IpNet, String> {
    let text = text.trim();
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
