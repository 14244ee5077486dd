//! The host's network interfaces and their addresses.

use std::net::{IpAddr, UdpSocket};

use flux_session::CliError;
use ipnet::IpNet;
use nix::net::if_::InterfaceFlags;
use nix::sys::socket::SockaddrStorage;

/// One address of this host.
struct Assigned {
    network: IpNet,
    interface: String,
    /// Whether the interface is up and has a carrier.
    is_running: bool,
}

fn all() -> impl Iterator<Item = Assigned> {
    let ip = |address: Option<SockaddrStorage>| {
        let address = address?;
        let v4 = address.as_sockaddr_in().map(|it| IpAddr::from(it.ip()));
        v4.or(address.as_sockaddr_in6().map(|it| it.ip().into()))
    };
    nix::ifaddrs::getifaddrs().into_iter().flatten().filter_map(move |it| {
        Some(Assigned {
            network: IpNet::with_netmask(ip(it.address)?, ip(it.netmask)?).ok()?,
            // An alias such as eth0:1 is no interface.
            interface: it.interface_name.split(':').next()?.to_owned(),
            is_running: it.flags.contains(InterfaceFlags::IFF_RUNNING),
        })
    })
}

/// Returns whether any interface has `address`. Binding a socket would not tell where `ip_nonlocal_bind` is set.
pub(super) fn has(address: IpAddr) -> bool {
    all().any(|it| it.network.addr() == address)
}

/// Returns whether `interface` has `address`.
pub(super) fn has_on(interface: &str, address: IpAddr) -> bool {
    all().any(|it| it.network.addr() == address && it.interface == interface)
}

/// Returns whether `address` is on an interface that works.
pub(super) fn is_usable(address: IpAddr) -> bool {
    all().any(|it| it.network.addr() == address && it.is_running)
}

/// Returns the interface that has `address`, or else the one whose subnet has it. It ignores the `floating` address.
pub(super) fn interface_of(address: IpAddr, floating: IpAddr) -> Option<String> {
    let matching = all().filter(|it| it.network.addr() != floating && it.network.contains(&address));
    Some(matching.min_by_key(|it| it.network.addr() != address)?.interface)
}

/// Returns this host's own address on `interface`, which gets the `floating` address. Returns `None` if that interface has the
/// host's address in the cluster, `own`.
pub(super) fn visitors_address(interface: &str, floating: IpAddr, own: IpAddr) -> Option<IpAddr> {
    if interface_of(own, floating)? == interface {
        return None;
    }
    let is_routable = |address: IpAddr| match address {
        IpAddr::V4(ip) => floating.is_ipv4() && !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => floating.is_ipv6() && !ip.is_loopback() && !ip.is_unicast_link_local(),
    };
    let networks = all().filter(|it| it.interface == interface).map(|it| it.network);
    let usable = networks.filter(|network| network.addr() != floating && is_routable(network.addr()));
    Some(usable.min_by_key(|network| !network.contains(&floating))?.addr())
}

/// Returns the interface that gets the floating `address`: the `given` one, or else the one that leads to it.
pub(super) fn choose(address: IpAddr, given: Option<&str>, own: IpAddr) -> Result<String, CliError> {
    // Connecting a UDP socket only chooses a route.
    let routed = || {
        let socket = UdpSocket::bind((if own.is_ipv4() { "0.0.0.0" } else { "::" }, 0)).ok()?;
        socket.connect((address, 9)).ok()?;
        interface_of(socket.local_addr().ok()?.ip(), address)
    };
    let found = || interface_of(address, address).or_else(routed).or_else(|| interface_of(own, address));
    let name = given.map(str::to_owned).or_else(found);
    name.filter(|name| nix::net::if_::if_nametoindex(name.as_str()).is_ok()).ok_or_else(|| CliError::Usage {
        what: format!("this host has no such interface for {address}"),
        hint: "give one that `ip link` lists in --interface".to_owned(),
    })
}
