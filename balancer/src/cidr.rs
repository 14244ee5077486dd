//! IP addresses and CIDR ranges in the address lists of the configuration.
//!
//! A dual-stack listener reports IPv4 peers as IPv4-mapped IPv6 addresses. Both ranges and addresses are therefore
//! converted to IPv4 where possible, and an IPv6 range such as `::/0` contains no IPv4 address.

use std::net::IpAddr;
use std::str::FromStr;

use ipnet::{IpNet, Ipv4Net};
use serde::{Deserialize, Deserializer};

#[cfg(test)]
mod tests;

/// One address, or a range such as `10.0.0.0/8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressRange(IpNet);

impl AddressRange {
    /// Whether `address` is in the range.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// Whether the range has all addresses of its family.
    pub fn is_everything(&self) -> bool {
        self.0.prefix_len() == 0
    }

    /// Returns a warning if this entry of `key`, a list of trusted peers, is probably wider than intended.
    pub fn warning(&self, key: &str) -> Option<String> {
        let range = self.0;
        if self.is_everything() {
            return Some(format!(
                "{key}: {range} lets any client choose its own address; list only the addresses of your proxies"
            ));
        }
        self.host_bits_warning(key)
    }

    /// Returns a warning if this entry of the list `key` has bits set beyond its prefix.
    pub fn host_bits_warning(&self, key: &str) -> Option<String> {
        let (range, address, network) = (self.0, self.0.addr(), self.0.trunc());
        (network != range).then(|| {
            format!("{key}: {range} covers all of {network}; write {network}, or {address} for one address")
        })
    }
}

impl std::fmt::Display for AddressRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for AddressRange {
    type Err = String;

    fn from_str(text: &str) -> Result<AddressRange, String> {
        let parts = Vec::from_iter(text.split([',', ';', ' ', '\n']).filter(|part| !part.is_empty()));
        if parts.len() > 1 && parts.iter().all(|part| part.parse::<AddressRange>().is_ok()) {
            return Err(format!(
                "{text:?} has several addresses; write a list, as in [{}]",
                parts.join(", ")
            ));
        }
        let (address, length) = text.split_once('/').map_or((text, None), |(a, length)| (a, Some(length)));
        let Ok(address) = address.parse::<IpAddr>() else {
            return Err(format!(
                "{text:?} is not an IP address or a CIDR range; write one like 10.0.0.1, 10.0.0.0/8 or fd00::/8"
            ));
        };
        let bits = IpNet::from(address).max_prefix_len();
        let length = length.map_or(Some(bits), |length| length.parse().ok());
        let Some(range) = length.and_then(|length| IpNet::new(address, length).ok()) else {
            return Err(format!("{text:?} has an invalid prefix length; write a number from 0 to {bits}"));
        };
        Ok(range.into())
    }
}

impl From<IpNet> for AddressRange {
    fn from(range: IpNet) -> AddressRange {
        AddressRange(unmapped(range).map_or(range, IpNet::V4))
    }
}

/// Converts a range within `::ffff:0:0/96` to IPv4.
fn unmapped(range: IpNet) -> Option<Ipv4Net> {
    let IpNet::V6(range) = range else { return None };
    Ipv4Net::new(range.addr().to_ipv4_mapped()?, range.prefix_len().checked_sub(96)?).ok()
}

impl<'de> Deserialize<'de> for AddressRange {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}
