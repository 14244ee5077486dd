//! Finds out whose listener is on an instance's port. Another process may take the port while the program starts, and
//! pass its health check.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use flux_client::Instance;

use crate::system::processes::{self, Process};

/// The commands of container engines. They publish a port through another process, and fail if the port is taken.
const ENGINES: [&str; 4] = ["docker", "podman", "nerdctl", "ctr"];

/// The processes that listen for a container.
const PROXIES: [&str; 8] =
    ["docker", "rootlesskit", "rootlessport", "conmon", "slirp4netns", "pasta", "passt", "gvproxy"];

/// The value of the state `TCP_LISTEN` in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// Returns whether a process of this machine listens on the instance's address.
pub(crate) fn is_open(instance: &Instance) -> bool {
    !sockets(instance).is_empty()
}

/// Returns whether the instance's port has a listener on loopback, but none on the instance's address.
pub(crate) fn is_only_on_loopback(instance: &Instance) -> bool {
    let is_open_at = |host: &str| {
        let mut local = instance.clone();
        host.clone_into(&mut local.host);
        is_open(&local)
    };
    let is_local = || is_open_at("127.0.0.1") || is_open_at("::1");
    // A listener on all addresses may open or close between two of these.
    is_local() && !is_open(instance) && is_local()
}

/// Describes the process that listens on the instance's address, if it is certain that it is not one of the `own`.
pub(crate) async fn stranger(instance: &Instance, own: impl FnOnce() -> Vec<Process>) -> Option<String> {
    // A port that the packet filter forwards to a container has no listener.
    let mut foreign = Some(sockets(instance)).filter(|sockets| !sockets.is_empty())?;
    let own = Some(own()).filter(|own| !own.is_empty())?;
    for process in &own {
        // The sockets of a process that has changed its user are hidden.
        let held = process.sockets().filter(|_| !is_among(process, &ENGINES))?;
        foreign.retain(|socket| !held.contains(socket));
    }
    match holder(*foreign.first()?).await {
        Some(process) if is_among(&process, &PROXIES) => None,
        Some(process) => Some(format!("process {} ({})", process.pid, process.name)),
        None => Some("a process of another user or container".to_owned()),
    }
}

/// Returns whether the instance's address has a listener that may be that of a container.
pub(crate) async fn may_be_container(instance: &Instance) -> bool {
    let Some(socket) = sockets(instance).first().copied() else { return false };
    holder(socket).await.is_none_or(|it| is_among(&it, &PROXIES))
}

/// Returns a process that has `socket`, unless all of them are hidden.
async fn holder(socket: u64) -> Option<Process> {
    let holds = move |process: &Process| process.sockets().is_some_and(|held| held.contains(&socket));
    processes::find(move |all| all.into_iter().find(holds)).await
}

/// Returns whether the first word of the process's name, as in `docker-proxy`, is one of `names`.
fn is_among(process: &Process, names: &[&str]) -> bool {
    process.name.split(['-', '.']).next().is_some_and(|word| names.contains(&word))
}

/// Returns the address and the inode of each TCP listener of this machine.
fn all() -> impl Iterator<Item = (SocketAddr, u64)> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().filter_map(|path| File::open(path).ok());
    // The kernel lists the listeners before the connections, of which there may be very many.
    tables.flat_map(|file| BufReader::new(file).lines().skip(1).map_while(|line| parse(&line.ok()?)))
}

/// Returns the inodes of this machine's TCP listeners, on any address.
pub fn listeners_by_port() -> BTreeMap<u16, Vec<u64>> {
    let mut ports: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
    for (address, inode) in all() {
        ports.entry(address.port()).or_default().push(inode);
    }
    ports
}

/// Returns the inodes of the listeners that get the connections to the instance's address.
pub(crate) fn sockets(instance: &Instance) -> Vec<u64> {
    let listeners: Vec<_> = all().filter(|(address, _)| address.port() == instance.port).collect();
    let host = instance.host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
    // The kernel prefers the exact address to a wildcard, and IPv4 to IPv6. A host name may mean any address.
    let rank = |address: &SocketAddr| match (address.ip().to_canonical(), host) {
        (_, None) => Some(0),
        (ip, Some(host)) if ip == host => Some(0),
        (ip, Some(host)) if ip.is_unspecified() && ip.is_ipv4() == host.is_ipv4() => Some(1),
        (ip, _) => (ip == Ipv6Addr::UNSPECIFIED).then_some(2),
    };
    let best = listeners.iter().filter_map(|(address, _)| rank(address)).min();
    let chosen = listeners.iter().filter(|(address, _)| best.is_some() && rank(address) == best);
    chosen.map(|(_, inode)| *inode).collect()
}

/// Returns the address and the inode of a row that describes a listener.
fn parse(row: &str) -> Option<(SocketAddr, u64)> {
    let fields: Vec<&str> = row.split_whitespace().collect();
    let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    let (ip, port) = local.split_once(':')?;
    // An address is printed as 32-bit words in the machine's byte order.
    let mut bytes = Vec::new();
    for at in (0..ip.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(ip.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip: IpAddr = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(bytes) => Ipv4Addr::from(bytes).into(),
        Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).into(),
    };
    Some((SocketAddr::new(ip, u16::from_str_radix(port, 16).ok()?), inode.parse().ok()?))
}
