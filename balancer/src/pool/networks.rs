//! The networks that instances may point to: `upstreamNetworks`, without this balancer's internal listeners.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use arc_swap::ArcSwap;

use crate::cidr::AddressRange;

#[cfg(test)]
mod tests;

/// The bound addresses of the internal listeners, which change with a reload.
pub type InternalAddresses = Arc<ArcSwap<Vec<SocketAddr>>>;

/// The addresses to which the balancer may connect for an instance. The default allows all.
#[derive(Clone, Debug, Default)]
pub struct AllowedNetworks {
    ranges: Option<Arc<[AddressRange]>>,
    internal: Option<InternalAddresses>,
}

/// An address that is not allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Forbidden {
    /// It is in none of the ranges.
    #[error(
        "the address {0} is outside upstreamNetworks; register another address, or add its network to that list"
    )]
    Outside(IpAddr),
    /// A route to it would make the internal services public.
    #[error("{0} is an internal listener; register the program's own address")]
    Internal(SocketAddr),
}

impl AllowedNetworks {
    /// Allows only the addresses in `ranges`.
    pub fn only(ranges: Vec<AddressRange>) -> AllowedNetworks {
        AllowedNetworks { ranges: Some(ranges.into()), internal: None }
    }

    /// Forbids the addresses of `internal`.
    pub fn without(self, internal: InternalAddresses) -> AllowedNetworks {
        AllowedNetworks { internal: Some(internal), ..self }
    }

    /// Returns the allowed ranges, or `None` if every address is allowed.
    pub fn ranges(&self) -> Option<&[AddressRange]> {
        self.ranges.as_deref()
    }

    /// Checks `address`. An IPv4-mapped IPv6 address counts as its IPv4 address.
    pub fn check(&self, address: IpAddr) -> Result<(), Forbidden> {
        let Some(ranges) = &self.ranges else { return Ok(()) };
        let address = address.to_canonical();
        // The kernel sends connections for 0.0.0.0 and :: to loopback, which the range may not include.
        match !address.is_unspecified() && ranges.iter().any(|range| range.contains(address)) {
            true => Ok(()),
            false => Err(Forbidden::Outside(address)),
        }
    }

    /// Like [`AllowedNetworks::check`], and also fails if an internal listener would accept the connection.
    pub fn check_port(&self, address: IpAddr, port: u16) -> Result<(), Forbidden> {
        self.check(address)?;
        let ip = address.to_canonical();
        let is_local =
            || !UdpSocket::bind((ip, 0)).is_err_and(|it| it.kind() == std::io::ErrorKind::AddrNotAvailable);
        let accepts = |own: &SocketAddr| {
            let own_ip = own.ip().to_canonical();
            own.port() == port
                && (own_ip == ip || ip.is_unspecified() || own_ip.is_unspecified() && is_local())
        };
        match self.internal.as_ref().is_some_and(|all| all.load().iter().any(accepts)) {
            true => Err(Forbidden::Internal(SocketAddr::new(ip, port))),
            false => Ok(()),
        }
    }
}
