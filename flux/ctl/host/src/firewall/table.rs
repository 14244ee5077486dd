//! The table `inet flux`, and the program `nft`.
//!
//! The table filters before routing and before destination NAT, so it sees the port that Docker or Podman has published. A
//! packet that one table drops stays dropped whatever ufw or the engine accept, and one that it passes is still theirs to
//! judge. It drops only the SYN of a connection, so it needs no connection tracking, whose table a busy balancer could fill.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::process::Stdio;
use std::time::Duration;

use flux_input::network::PRIVATE;
use flux_session::host::layout::Layout;
use ipnet::IpNet;
use nix::libc;
use nix::sys::socket::{self, AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType};
use tokio::io::AsyncWriteExt;
use tokio::net::UdpSocket;
use tokio::process::Command;
use tokio::time::timeout;

use super::state::{self, Cluster};
use crate::servers::checks;

const NFT_TIMEOUT: Duration = Duration::from_secs(20);

/// The netlink group `NFNLGRP_NFTABLES`, as a mask.
const CHANGES_GROUP: u32 = 1 << 6;

/// The types of the netlink request for the generation of the rules, and of its response.
const GET_GENERATION: u16 = (libc::NFNL_SUBSYS_NFTABLES << 8 | libc::NFT_MSG_GETGEN) as u16;
const NEW_GENERATION: u16 = (libc::NFNL_SUBSYS_NFTABLES << 8 | libc::NFT_MSG_NEWGEN) as u16;

/// The closed ports, and the addresses that may still connect to them.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Rules {
    pub ports: BTreeSet<u16>,
    /// No two of them overlap, which a set of nftables requires.
    admitted: Vec<IpNet>,
}

impl Rules {
    pub fn new(layout: &Layout, ports: BTreeSet<u16>, cluster: &Cluster) -> Rules {
        let mut admitted =
            Vec::from_iter(PRIVATE.into_iter().filter(|network| !network.addr().is_loopback()));
        admitted.extend(cluster.hosts.iter().copied().map(IpNet::from));
        admitted.extend(state::allowed(layout).unwrap_or_default());
        // Containers can have public IPv6 addresses.
        let bridges = checks::bridge_addresses().into_iter();
        admitted.extend(bridges.filter_map(|own| IpNet::new(own.address, own.prefix_length).ok()));
        Rules { ports, admitted: IpNet::aggregate(&admitted) }
    }

    /// Returns the commands that replace the table `name` in one transaction. `declarations` are added to it, and the
    /// `statements` get the packets from the public to the ports.
    pub fn script(&self, name: &str, declarations: &str, statements: &str) -> String {
        let (ipv4, ipv6): (Vec<&IpNet>, Vec<&IpNet>) =
            self.admitted.iter().partition(|net| net.addr().is_ipv4());
        let (ports, ipv4, ipv6) = (elements(&self.ports), elements(ipv4), elements(ipv6));
        format!(
            "table inet {name}
            delete table inet {name}
            table inet {name} {{
                set ports {{ type inet_service; {ports} }}
                set admitted_ipv4 {{ type ipv4_addr; flags interval; {ipv4} }}
                set admitted_ipv6 {{ type ipv6_addr; flags interval; {ipv6} }}
                {declarations}
                chain closed {{
                    ip saddr @admitted_ipv4 return
                    ip6 saddr @admitted_ipv6 return
                    {statements}
                }}
                chain prerouting {{
                    type filter hook prerouting priority raw; policy accept;
                    tcp dport @ports iif != lo fib daddr type local jump closed
                }}
            }}\n"
        )
    }
}

fn elements(values: impl IntoIterator<Item = impl Display>) -> String {
    let list = Vec::from_iter(values.into_iter().map(|value| value.to_string())).join(", ");
    if list.is_empty() { list } else { format!("elements = {{ {list} }};") }
}

/// The table as this process has last written it.
#[derive(Default)]
pub(super) struct Table {
    /// The rules, and how `nft` has listed them.
    applied: Option<(Rules, String)>,
}

impl Table {
    /// Gives the kernel `rules`. With `is_in_doubt`, it also repairs a table that another program has changed.
    pub async fn apply(&mut self, rules: Rules, is_in_doubt: bool) -> Result<(), String> {
        const LIST: [&str; 5] = ["--stateless", "list", "table", "inet", "flux"];
        if let Some((applied, listing)) = &self.applied
            && *applied == rules
            && (!is_in_doubt || nft(&LIST, "").await.as_ref() == Ok(listing))
        {
            return Ok(());
        }
        self.applied = None;
        // A fragment that is too short to have the flags does not match the first rule, and is dropped.
        let statements = "tcp flags & (syn | ack) != syn return\ncounter drop";
        // If the kernel has no nftables, `nft` has the better message.
        let before = generation();
        nft(&["--file", "-"], &rules.script("flux", "", statements)).await?;
        let listing = nft(&LIST, "").await?;
        let changes = before
            .and_then(|before| Ok(generation()?.wrapping_sub(before)))
            .map_err(|error| format!("cannot read the generation of the kernel's rules: {error}"))?;
        // After a change by another program, the listing may not be that of `rules`. The next round then writes them again.
        self.applied = (changes == 1).then_some((rules, listing));
        Ok(())
    }
}

fn netfilter_socket() -> nix::Result<OwnedFd> {
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    socket::socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)
}

/// Returns the low bits of the kernel's count of transactions on all tables. `nft` does not show it.
fn generation() -> io::Result<u16> {
    // Both messages begin with a `nlmsghdr` of 16 bytes, and a `nfgenmsg` of four.
    let mut message = [0; 20];
    message[..4].copy_from_slice(&20_u32.to_ne_bytes());
    message[4..6].copy_from_slice(&GET_GENERATION.to_ne_bytes());
    message[6..8].copy_from_slice(&(libc::NLM_F_REQUEST as u16).to_ne_bytes());
    let socket = netfilter_socket()?;
    // The kernel queues its response before `send` returns.
    socket::send(socket.as_raw_fd(), &message, MsgFlags::empty())?;
    socket::recv(socket.as_raw_fd(), &mut message, MsgFlags::empty())?;
    if message[4..6] != NEW_GENERATION.to_ne_bytes() {
        return Err(io::Error::other("the kernel has refused the request"));
    }
    Ok(u16::from_be_bytes([message[18], message[19]]))
}

/// Runs `nft`, and returns its output or its complaint.
pub(super) async fn nft(args: &[&str], input: &str) -> Result<String, String> {
    let run = async {
        let mut command = Command::new("nft");
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        // The exit status reports why it has not read its input.
        let _ = child.stdin.take().expect("it is piped").write_all(input.as_bytes()).await;
        child.wait_with_output().await
    };
    match timeout(NFT_TIMEOUT, run).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(output) if output.status.success() => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        Ok(output) => Err(format!(
            "nft has failed: {}",
            String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()
        )),
        Err(error) if error.kind() == ErrorKind::NotFound => Err("nftables is not installed".to_owned()),
        Err(error) => Err(format!("nft cannot run: {error}")),
    }
}

/// The kernel's notices of changes to any table, such as `nft flush ruleset`.
///
/// A netlink socket is read like a UDP socket.
pub(super) struct Notices(UdpSocket);

impl Notices {
    pub fn subscribe() -> io::Result<Notices> {
        let socket = netfilter_socket()?;
        socket::bind(socket.as_raw_fd(), &NetlinkAddr::new(0, CHANGES_GROUP))?;
        Ok(Notices(UdpSocket::from_std(socket.into())?))
    }

    /// Waits for a change, and discards the notices that have arrived. It is cancel-safe.
    pub async fn changed(&self) {
        // An error means that the socket's buffer has overflowed, which is a sign of changes too.
        let _ = self.0.recv(&mut [0]).await;
        while self.0.try_recv(&mut [0]).is_ok() {}
    }
}

/// Returns an address of this host that the internet routes.
pub(super) fn public_address() -> Option<IpAddr> {
    checks::own_addresses().into_iter().find(|own| !own.is_private).map(|own| own.address)
}
