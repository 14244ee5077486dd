//! Chooses the host and port that a child is registered with.

#[cfg(test)]
mod tests;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::fd::{AsRawFd, RawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout};

use super::sys;
use crate::instance_flags::InstanceFlags;

/// Names the address to register. `hosts address` sets it, because the old address may still be the route's source.
pub(crate) const ADDRESS_VARIABLE: &str = "FLUX_HOST_ADDRESS";

/// The timeout for resolving the name of one registry endpoint.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a port may stay in use by a previous child that is still exiting.
const PORT_RELEASE_WAIT: Duration = Duration::from_secs(2);

/// How many ports are tried for `--port auto`.
const PORT_ATTEMPTS_MAX: usize = 100;

/// Returns the name under which a supervisor reports, which is the key of its placement.
pub(crate) async fn host_name(flags: &InstanceFlags, endpoints: &[String]) -> Option<String> {
    let of_url = || Some(flags.url.as_ref()?.parse::<http::Uri>().ok()?.host()?.to_owned());
    match flags.host.clone().filter(|host| !host.is_empty()).or_else(of_url) {
        Some(host) => Some(host),
        None => local_host(endpoints).await,
    }
}

/// Returns a value of [`ADDRESS_VARIABLE`], if this machine still has that address.
pub(crate) fn own_address(value: &str) -> Option<String> {
    let address: IpAddr = value.parse().ok()?;
    UdpSocket::bind((address, 0)).is_ok().then(|| address.to_string())
}

/// Returns the address in [`ADDRESS_VARIABLE`], or else the one from which this machine reaches the registry.
pub(super) async fn local_host(endpoints: &[String]) -> Option<String> {
    if let Some(address) = std::env::var(ADDRESS_VARIABLE).ok().as_deref().and_then(own_address) {
        return Some(address);
    }
    for endpoint in endpoints {
        let address = endpoint.trim().rsplit("://").next().and_then(|rest| rest.split('/').next());
        let Some(Ok(address)) = address.map(str::parse::<http::uri::Authority>) else { continue };
        let target = (address.host().trim_matches(['[', ']']), address.port_u16().unwrap_or(80));
        let Ok(Ok(targets)) = timeout(LOOKUP_TIMEOUT, lookup_host(target)).await else { continue };
        // Prefer IPv4, because many programs listen only on that.
        let Some(target) = targets.min_by_key(SocketAddr::is_ipv6) else { continue };
        let any: SocketAddr = if target.is_ipv4() {
            (Ipv4Addr::UNSPECIFIED, 0).into()
        } else {
            (Ipv6Addr::UNSPECIFIED, 0).into()
        };
        // Connecting a UDP socket selects a route and sends nothing.
        if let Ok(local) =
            UdpSocket::bind(any).and_then(|socket| socket.connect(target).and(socket.local_addr()))
        {
            return Some(local.ip().to_string());
        }
    }
    None
}

/// A name that no other `run` of this machine can take until it is dropped, or this process ends.
pub(super) struct Claim(UnixDatagram);

impl Claim {
    pub fn new(name: &str) -> io::Result<Claim> {
        Ok(Claim(UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(name)?)?))
    }

    pub fn descriptor(&self) -> RawFd {
        self.0.as_raw_fd()
    }

    pub fn inherit(descriptor: RawFd) -> io::Result<Claim> {
        Ok(Claim(sys::inherit(descriptor)?.into()))
    }
}

/// Returns a port that is free on all interfaces, and that no other copy has claimed. The kernel considers the port free
/// until the program binds it, and holding the port itself would make that fail.
pub(super) fn free_port(mut preferred: Option<u16>) -> io::Result<(u16, Option<Claim>)> {
    // The claim is looked at first, because a test of the port could make its owner's bind fail.
    preferred.take_if(|port| claim_port(*port).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse));
    let bind = |port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?.local_addr();
    for _ in 0..PORT_ATTEMPTS_MAX {
        let port = bind(preferred.take().unwrap_or(0)).or_else(|_| bind(0))?.port();
        match claim_port(port) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            // A sandbox may forbid Unix sockets.
            claim => return Ok((port, claim.ok())),
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

pub(super) fn claim_port(port: u16) -> io::Result<Claim> {
    Claim::new(&format!("registryctl-port/{port}"))
}

/// Returns whether another process keeps listening on the port. It would pass the child's health check.
pub(super) async fn is_taken(host: &str, port: u16) -> bool {
    let end = Instant::now() + PORT_RELEASE_WAIT;
    while tokio::net::TcpListener::bind((host, port))
        .await
        .is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse)
    {
        if Instant::now() >= end {
            return true;
        }
        sleep(PORT_RELEASE_WAIT / 40).await;
    }
    false
}
