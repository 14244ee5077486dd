//! The networks that instances may point to: `upstreamNetworks`.

use std::net::IpAddr;
use std::sync::Arc;

use crate::cidr::AddressRange;

#[cfg(test)]
mod tests;

/// The addresses to which the balancer may connect for an instance. The default allows all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedNetworks(Option<Arc<[AddressRange]>>);

/// An address that is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the address {0} is outside upstreamNetworks; register another address, or add its network to that list"
)]
pub struct Forbidden(IpAddr);

impl AllowedNetworks {
    /// Allows only the addresses in `ranges`.
    pub fn only(ranges: Vec<AddressRange>) -> AllowedNetworks {
        AllowedNetworks(Some(ranges.into()))
    }

    /// Returns the allowed ranges, or `None` if every address is allowed.
    pub fn ranges(&self) -> Option<&[AddressRange]> {
        self.0.as_deref()
    }

    /// Checks `address`. An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub fn check(&self, address: IpAddr) -> Result<(), Forbidden> {
        let Some(ranges) = &self.0 else { return Ok(()) };
        let address = address.to_canonical();
        // The kernel sends connections for 0.0.0.0 and :: to loopback, which the range may not include.
        match !address.is_unspecified() && ranges.iter().any(|range| range.contains(address)) {
            true => Ok(()),
            false => Err(Forbidden(address)),
        }
    }
}
