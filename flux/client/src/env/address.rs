//! Chooses the address at which other machines reach this one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _, UdpSocket};

use http::Uri;

/// The variable with the address that `init`, `join` or `hosts address` has recorded for this host.
pub const ADDRESS_VARIABLE: &str = "FLUX_HOST_ADDRESS";

/// Returns the local address from which this machine would reach `target`, which need not be running.
pub fn source_address(target: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if target.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    // Connecting a UDP socket selects a route and sends nothing.
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Returns the machine's `name` if it is usable, and otherwise the local address that reaches one of `endpoints`.
pub(super) fn default_host(name: Option<String>, endpoints: &str) -> Option<String> {
    let source = endpoints.split(',').find_map(|endpoint| {
        let url: Uri = endpoint.trim().parse().ok()?;
        let node = resolve(url.host()?.trim_matches(['[', ']']))?;
        source_address((node, url.port_u16().unwrap_or(80)).into())
    });
    match source {
        Some(source) if !is_usable(name.as_deref().and_then(resolve), source) => Some(source.to_string()),
        _ => name,
    }
}

/// Returns whether a name that has resolved to `named` is usable on a machine that reaches the registry from `source`.
/// Debian maps a machine's name to 127.0.1.1, and no other host can reach a server that listens there.
pub(super) fn is_usable(named: Option<IpAddr>, source: IpAddr) -> bool {
    named.is_some_and(|named| !named.is_loopback() || source.is_loopback())
}

/// Prefers IPv4, as the supervisor does.
fn resolve(host: &str) -> Option<IpAddr> {
    (host, 0).to_socket_addrs().ok()?.map(|address| address.ip()).min_by_key(IpAddr::is_ipv6)
}
