//! Port assignment. [`assign`] is pure: a closure reports whether a port is free.
//!
//! # Why not port 0
//! A restarted process must get the same port again, and other processes are given that port before it listens. A port
//! in the ephemeral range could meanwhile become the source port of an outgoing connection, even of one to that same
//! port (a TCP self-connect). Random ports are therefore chosen below that range.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, TcpListener, UdpSocket},
};

use serde::{Deserialize, Serialize};

#[cfg(test)]
mod tests;

/// How ports are chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ports {
    /// Use the default ports. If one is in use, take the next free port.
    #[default]
    Default,
    /// Use the default ports. If one is in use, fail.
    Strict,
    /// Use random free ports, for tests and for running several clusters at once.
    Free,
}

/// The preferred port of one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PortRequest {
    /// The process and listener, for messages: `node-1 rest`.
    pub owner: String,
    pub port: u16,
}

/// A request and the port that was assigned to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assigned {
    pub want: PortRequest,
    pub port: u16,
}

impl Assigned {
    pub(crate) fn moved(&self) -> bool {
        self.want.port != self.port
    }
}

/// A failure to assign a port.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    /// The port is in use, and the policy is [`Ports::Strict`].
    #[error("port {port} for {owner} is in use; stop the process that uses it, or omit --strict-ports")]
    Taken {
        /// The process and listener that need the port, such as `node-1 rest`.
        owner: String,
        /// The port that is in use.
        port: u16,
    },
    /// Every port that was tried is in use.
    #[error("no free port for {owner}: all ports tried are in use; stop other clusters with `down`")]
    Exhausted {
        /// The process and listener that need a port, such as `node-1 rest`.
        owner: String,
    },
}

/// The lowest random port. The default ports and most manually started servers are below it.
const FREE_FROM: u16 = 12_000;
/// Number of random ports to try. This many are never all in use by chance.
const FREE_TRIES: usize = 2_000;

/// Assigns a port to each of `wants`, in order. Never assigns a `reserved` port, and never moves a listener to the
/// preferred port of another. `free_below` is the start of the ephemeral range.
pub(crate) fn assign(
    wants: &[PortRequest],
    policy: Ports,
    reserved: &BTreeSet<u16>,
    free_below: u16,
    mut is_free: impl FnMut(u16) -> bool,
) -> Result<Vec<Assigned>, Error> {
    let wanted: BTreeSet<u16> = wants.iter().map(|want| want.port).collect();
    let mut given = reserved.clone();
    let mut assigned = Vec::with_capacity(wants.len());
    for want in wants {
        let exhausted = || Error::Exhausted { owner: want.owner.clone() };
        let mut can_have = |port: u16| !given.contains(&port) && is_free(port);
        let port = match policy {
            Ports::Free => (0..FREE_TRIES)
                .map(|_| fastrand::u16(FREE_FROM..free_below.max(FREE_FROM + 1)))
                .find(|port| can_have(*port))
                .ok_or_else(exhausted)?,
            _ if can_have(want.port) => want.port,
            Ports::Strict => return Err(Error::Taken { owner: want.owner.clone(), port: want.port }),
            Ports::Default => (want.port..u16::MAX)
                .skip(1)
                .find(|port| !wanted.contains(port) && can_have(*port))
                .ok_or_else(exhausted)?,
        };
        given.insert(port);
        assigned.push(Assigned { want: want.clone(), port });
    }
    Ok(assigned)
}

/// Returns whether `port` can be bound on `host` now. Port 0 checks only the address.
pub fn is_free(host: Ipv4Addr, port: u16) -> bool {
    TcpListener::bind((host, port)).is_ok()
}

/// Returns whether `port` can be bound on `host` now for UDP.
pub(crate) fn is_free_for_udp(host: Ipv4Addr, port: u16) -> bool {
    UdpSocket::bind((host, port)).is_ok()
}

/// Returns the first port of the kernel's ephemeral range.
pub(crate) fn ephemeral_range_start() -> u16 {
    const LINUX_DEFAULT: u16 = 32_768;
    std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range")
        .ok()
        .and_then(|range| range.split_whitespace().next()?.parse().ok())
        .filter(|begin| *begin > FREE_FROM + 1_000)
        .unwrap_or(LINUX_DEFAULT)
}
