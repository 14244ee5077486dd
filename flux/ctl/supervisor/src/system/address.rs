//! Chooses the port that a child is registered with, and claims names against the other supervisors of the machine.

#[cfg(test)]
mod tests;

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::{AsRawFd, RawFd};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::system::sys;

/// How long a port may stay in use by a previous child that is still exiting.
const PORT_RELEASE_WAIT: Duration = Duration::from_secs(2);

/// How many ports are tried for `--port auto`.
const PORT_ATTEMPTS_MAX: usize = 100;

/// The start of the name that claims a port.
const PORT_CLAIM: &str = "registryctl-port/";

/// A name that no other `run` of this machine can take until it is dropped, or this process ends.
pub(crate) struct Claim(UnixDatagram);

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
pub(crate) fn free_port(mut preferred: Option<u16>) -> io::Result<(u16, Option<Claim>)> {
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

pub(crate) fn claim_port(port: u16) -> io::Result<Claim> {
    Claim::new(&format!("{PORT_CLAIM}{port}"))
}

/// Returns whether a copy has `port`, even if its program does not listen yet.
pub fn is_claimed(port: u16) -> bool {
    let connect = || {
        UnixDatagram::unbound()?
            .connect_addr(&net::SocketAddr::from_abstract_name(format!("{PORT_CLAIM}{port}"))?)
    };
    !connect().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Returns the ports that the supervisors of this machine have claimed. Any local user can add one.
pub fn claimed_ports() -> Vec<u16> {
    let table = std::fs::read("/proc/net/unix").unwrap_or_default();
    let port = |row: &str| row.split_once(" @")?.1.strip_prefix(PORT_CLAIM)?.parse().ok();
    String::from_utf8_lossy(&table).lines().filter_map(port).collect()
}

/// Returns whether another process keeps listening on the port. It would pass the child's health check.
pub(crate) async fn is_taken(host: &str, port: u16) -> bool {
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
