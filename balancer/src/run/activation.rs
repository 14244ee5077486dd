//! Socket activation: takes the listening sockets that systemd passes, and matches them to the configuration by address.
//! See sd_listen_fds(3).

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{OwnedFd, RawFd};
use std::path::Path;

use socket2::{SockRef, Type};

use super::inherited;
use crate::config::Config;
use crate::net::listeners::ListenerSockets;

/// The variables of the protocol.
pub const VARIABLES: [&str; 3] = ["LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"];

/// The number of the first passed descriptor.
const FIRST_FD: RawFd = 3;

/// The socket unit does not fit the configuration. A restart would not help.
#[derive(Debug, thiserror::Error)]
#[error("socket activation: {0}")]
pub struct ActivationError(String);

/// The passed sockets.
#[derive(Default)]
pub struct Passed {
    pub listeners: Vec<ListenerSockets<OwnedFd>>,
    pub admin: Option<OwnedFd>,
}

/// Takes the sockets that were passed to this process, if any. Call it once. Every socket must have a use, because its
/// clients would otherwise wait forever.
pub fn take(config: &Config) -> Result<Passed, ActivationError> {
    let mut passed = Passed::default();
    for number in (FIRST_FD..).take(count()?) {
        let (fd, address, is_dual_stack) = listening_socket(number)?;
        let is_free = |wanted: &SocketAddr| match *wanted == config.admin {
            true => passed.admin.is_none(),
            false => {
                config.listeners.iter().any(|listener| listener.address == *wanted)
                    && passed.listeners.iter().all(|taken| taken.configured != *wanted)
            }
        };
        // `ListenStream=80` gives a socket on [::] that also accepts IPv4.
        let ipv4 = is_dual_stack.then(|| SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port())));
        // On a kernel without IPv6, it gives one on 0.0.0.0.
        let is_fallback = address.ip() == Ipv4Addr::UNSPECIFIED && !Path::new("/proc/net/if_inet6").exists();
        let ipv6 = is_fallback.then(|| SocketAddr::from((Ipv6Addr::UNSPECIFIED, address.port())));
        let Some(configured) = [address].into_iter().chain(ipv4).chain(ipv6).find(is_free) else {
            let listeners: Vec<String> = config.listeners.iter().map(|l| l.address.to_string()).collect();
            return Err(ActivationError(format!(
                "the passed socket {address} matches neither a listener ({}) nor admin ({}); use the same address in \
                 the configuration and in one ListenStream= of the socket unit",
                listeners.join(", "),
                config.admin
            )));
        };
        if configured == config.admin {
            passed.admin = Some(fd);
        } else {
            let fds = vec![fd];
            passed.listeners.push(ListenerSockets {
                port_of: None,
                configured,
                address,
                ipv6_only: false,
                is_activated: true,
                fds,
            });
        }
    }
    Ok(passed)
}

/// Returns the number of sockets that are meant for this process.
fn count() -> Result<usize, ActivationError> {
    let variable = |name| std::env::var(name).unwrap_or_default();
    if variable("LISTEN_PID").parse() != Ok(std::process::id()) {
        return Ok(0);
    }
    let text = variable("LISTEN_FDS");
    text.parse()
        .map_err(|_| ActivationError(format!("LISTEN_FDS is {text:?}; set it to the number of sockets")))
}

/// Takes the descriptor `number`. Returns it with its address, and whether it listens on all IPv6 and IPv4 addresses.
fn listening_socket(number: RawFd) -> Result<(OwnedFd, SocketAddr, bool), ActivationError> {
    let fd =
        inherited::take(number).map_err(|error| ActivationError(format!("{error}; check LISTEN_FDS")))?;
    let socket = SockRef::from(&fd);
    let is_listening =
        socket.r#type().is_ok_and(|kind| kind == Type::STREAM) && socket.is_listener().unwrap_or(false);
    let address = socket.local_addr().ok().and_then(|address| address.as_socket());
    let Some(address) = address.filter(|_| is_listening && socket.set_nonblocking(true).is_ok()) else {
        let remedy = "use ListenStream= with a port, and Accept=no";
        return Err(ActivationError(format!("descriptor {number} is not a listening TCP socket; {remedy}")));
    };
    // Accepted connections inherit this option. A failure only adds latency.
    let _ = socket.set_tcp_nodelay(true);
    let is_dual_stack = address.ip() == Ipv6Addr::UNSPECIFIED && socket.only_v6().is_ok_and(|only| !only);
    Ok((fd, address, is_dual_stack))
}
