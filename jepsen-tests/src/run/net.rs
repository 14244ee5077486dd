//! A simulated network: each host is a network namespace, and a user-space switch connects them.
//!
//! Each namespace has a TUN device. One thread passes every packet through [`Switch`], which applies the link faults.
//! Clients and watchers have their own host too, so the machine's network is untouched, addresses cannot clash between
//! runs, and no packet leaves the machine.
//!
//! Requires root, `ip` (iproute2) and `/dev/net/tun`. Everything is removed on drop, including after a panic. A killed
//! run leaves only its namespace names, which the next run removes.

use std::fs::File;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use cluster::{NAMESPACES, Pid, in_netns};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tracing::{error, info};

use crate::history;
use crate::kernel;
use crate::plan::links::{CLIENTS, Host, Link, Rule};

mod switch;
#[cfg(test)]
mod tests;

use switch::{Switch, destination};

/// The prefix of namespace names, followed by the owner's pid, its start time, a label and the host.
const PREFIX: &str = "flux-net-";
const TUN: &str = "/dev/net/tun";
/// The device of each host, in its namespace.
const DEVICE: &str = "sim0";
/// Lower than any real network's MTU, so that packets are never fragmented.
const MTU: usize = 1_400;
/// The /24 prefix of all hosts. It exists only in the run's namespaces.
const NETWORK: [u8; 3] = [10, 88, 0];
/// The maximum number of packets read from one host before serving the next.
const BURST: usize = 64;

/// Hosts and the switch between them.
#[derive(Debug)]
pub(super) struct Network {
    // Field order matters: the switch must stop before the namespaces are deleted.
    forwarder: Forwarder,
    hosts: Vec<Namespace>,
}

/// A named network namespace. Drop deletes the name, and the kernel frees the namespace when it is unused.
#[derive(Debug)]
struct Namespace {
    name: String,
}

/// The thread that forwards packets. It stops on drop.
#[derive(Debug)]
struct Forwarder {
    switch: Arc<Mutex<Switch>>,
    stop: Option<std::io::PipeWriter>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Creates the clients' host and `others` more, starting with the nodes. `label` distinguishes the networks of one
    /// process.
    pub(super) fn make(seed: u64, label: &str, others: usize) -> anyhow::Result<Self> {
        can_make()?;
        sweep()?;
        let mut hosts = Vec::new();
        let mut tuns = Vec::new();
        for host in CLIENTS..=others {
            let namespace = Namespace::add(label, host)?;
            tuns.push(namespace.wire(address(host))?);
            hosts.push(namespace);
        }
        info!(hosts = hosts.len(), clients = hosts[CLIENTS].name, "network is up");
        Ok(Self { forwarder: Forwarder::start(Switch::new(seed, hosts.len()), tuns)?, hosts })
    }

    /// Returns the address and namespace of `host`.
    pub(super) fn host(&self, host: Host) -> cluster::Host {
        cluster::Host { address: address(host).into(), netns: Some(self.hosts[host].name.clone()) }
    }

    /// Runs `task` on a thread in the namespace of `host`. Threads that it spawns inherit the namespace.
    pub(super) fn on<T: Send>(&self, host: Host, task: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
        self.hosts[host].enter(task)
    }

    /// Makes the programs of `host` see the connections of the first of each pair as those of the second.
    pub(super) fn translate(&self, host: Host, peers: &[(Host, Host)]) -> anyhow::Result<()> {
        let rule = |&(peer, seen_as)| format!("ip saddr {} snat to {}; ", address(peer), address(seen_as));
        let (namespace, rules) = (&self.hosts[host], String::from_iter(peers.iter().map(rule)));
        let table =
            format!("table ip peers {{ chain input {{ type nat hook input priority 100; {rules}}}; }}");
        ip(&["netns", "exec", &namespace.name, "nft", &table], "")
            .context("a site needs the package nftables")?;
        // A delayed segment would otherwise miss the translation, and reset its connection.
        Ok(namespace
            .enter(|| std::fs::write("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal", "1"))??)
    }

    /// Sets the rule of each given link direction.
    pub(super) fn set(&self, rules: impl IntoIterator<Item = (Link, Rule)>) {
        let mut switch = self.forwarder.switch();
        for (link, rule) in rules {
            switch.set(link, rule);
        }
    }

    /// Packets that the switch dropped so far.
    pub(super) fn dropped(&self) -> u64 {
        self.forwarder.switch().dropped()
    }
}

pub(super) fn address(host: Host) -> Ipv4Addr {
    let [a, b, c] = NETWORK;
    Ipv4Addr::new(a, b, c, u8::try_from(host + 1).expect("a run has fewer than 255 hosts"))
}

/// Returns the CIDR range that has the nodes and the clients.
pub(super) fn range() -> String {
    let [a, b, c] = NETWORK;
    format!("{a}.{b}.{c}.0/24")
}

/// Returns the host with this address in a network of `hosts` hosts.
fn host_of(address: [u8; 4], hosts: usize) -> Option<Host> {
    let [network @ .., last] = address;
    let host = usize::from(last).checked_sub(1)?;
    (network == NETWORK && host < hosts).then_some(host)
}

/// Fails if a prerequisite is missing.
fn can_make() -> anyhow::Result<()> {
    let root = nix::unistd::geteuid().is_root();
    anyhow::ensure!(root, "network faults require network namespaces; run as root");
    anyhow::ensure!(Path::new(TUN).exists(), "network faults require {TUN}, which does not exist");
    ip(&["-V"], "")
}

impl Namespace {
    fn add(label: &str, host: Host) -> anyhow::Result<Self> {
        let me = Pid::me();
        let host = if host == CLIENTS { history::CLIENTS.into() } else { format!("host-{host}") };
        let name = format!("{PREFIX}{}-{}-{label}-{host}", me.pid, me.started);
        ip(&["netns", "add", &name], "")?;
        Ok(Self { name })
    }

    /// Creates a TUN device with `address` in the namespace and returns its file.
    fn wire(&self, address: Ipv4Addr) -> anyhow::Result<File> {
        let opened = self.enter(|| kernel::open_tun(Path::new(TUN), DEVICE))?;
        let tun = opened.with_context(|| format!("cannot create a TUN device with {TUN}"))?;
        let setup =
            format!("link set lo up\naddr add {address}/24 dev {DEVICE}\nlink set {DEVICE} mtu {MTU} up\n");
        ip(&["-n", &self.name, "-batch", "-"], &setup)?;
        Ok(tun)
    }

    /// Runs `task` on a new thread in the namespace.
    fn enter<T: Send>(&self, task: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
        in_netns(&self.name, task).with_context(|| format!("cannot enter {NAMESPACES}/{}", self.name))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        if let Err(error) = ip(&["netns", "del", &self.name], "") {
            error!(name = self.name, error = format!("{error:#}"), "cannot delete network namespace");
        }
    }
}

impl Forwarder {
    fn start(switch: Switch, tuns: Vec<File>) -> std::io::Result<Self> {
        let switch = Arc::new(Mutex::new(switch));
        let (stopped, stop) = std::io::pipe()?;
        let shared = Arc::clone(&switch);
        let forward = move || {
            if let Err(error) = forward(&shared, &tuns, &stopped) {
                error!(%error, "the switch failed");
            }
        };
        let thread = std::thread::Builder::new().name("switch".into()).spawn(forward)?;
        Ok(Self { switch, stop: Some(stop), thread: Some(thread) })
    }

    fn switch(&self) -> MutexGuard<'_, Switch> {
        self.switch.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        drop(self.stop.take());
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            error!("the switch panicked");
        }
    }
}

/// Forwards packets until the other end of `stopped` is closed.
fn forward(switch: &Mutex<Switch>, tuns: &[File], stopped: &std::io::PipeReader) -> std::io::Result<()> {
    let began = Instant::now();
    let mut packet = [0; 2 * MTU];
    loop {
        let due = switch.lock().unwrap_or_else(PoisonError::into_inner).next_due();
        let mut waits: Vec<PollFd<'_>> =
            tuns.iter().map(|tun| PollFd::new(tun.as_fd(), PollFlags::POLLIN)).collect();
        waits.push(PollFd::new(stopped.as_fd(), PollFlags::empty()));
        match poll(&mut waits, patience(due, began.elapsed())) {
            Err(nix::Error::EINTR) => continue,
            done => drop(done?),
        }
        let ready = |wait: &PollFd<'_>| wait.revents().is_some_and(|events| !events.is_empty());
        if waits.last().is_some_and(ready) {
            return Ok(());
        }
        let mut switch = switch.lock().unwrap_or_else(PoisonError::into_inner);
        for (from, (mut tun, _)) in tuns.iter().zip(&waits).enumerate().filter(|(_, (_, wait))| ready(wait)) {
            for _ in 0..BURST {
                let len = match tun.read(&mut packet) {
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    read => read?,
                };
                let to = destination(&packet[..len]).and_then(|address| host_of(address, tuns.len()));
                if let Some(to) = to {
                    switch.take(began.elapsed(), (from, to), packet[..len].to_vec());
                }
            }
        }
        while let Some((to, packet)) = switch.give(began.elapsed()) {
            // If the host cannot accept the packet, it is dropped, as on a real network.
            drop((&tuns[to]).write(&packet));
        }
    }
}

/// Returns the poll timeout until the next packet is due, rounded up to milliseconds.
fn patience(due: Option<Duration>, now: Duration) -> PollTimeout {
    let Some(due) = due else { return PollTimeout::NONE };
    let ms = due.saturating_sub(now).as_micros().div_ceil(1_000);
    PollTimeout::try_from(ms).unwrap_or(PollTimeout::MAX)
}

/// Removes the namespaces of earlier runs that were killed, and nothing else.
fn sweep() -> anyhow::Result<()> {
    let entries = match std::fs::read_dir(NAMESPACES) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.with_context(|| format!("cannot list {NAMESPACES}"))?,
    };
    for entry in entries {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if is_left_over(&name) {
            info!(name, "deleting namespace left by an earlier run");
            // Another run may be deleting it concurrently.
            if let Err(error) = ip(&["netns", "del", &name], "")
                && Path::new(NAMESPACES).join(&name).exists()
            {
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Returns whether the namespace was created by a run whose process has exited.
fn is_left_over(name: &str) -> bool {
    let Some(mut parts) = name.strip_prefix(PREFIX).map(|rest| rest.split('-')) else { return false };
    let (Some(Ok(pid)), Some(Ok(started))) = (parts.next().map(str::parse), parts.next().map(str::parse))
    else {
        return false;
    };
    !Pid { pid, started }.is_running()
}

/// Runs `ip` and returns its stderr as the error if it fails.
fn ip(args: &[&str], input: &str) -> anyhow::Result<()> {
    let mut command = Command::new("ip");
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().context("cannot run ip: network faults need the package iproute2")?;
    // stdin is closed at the end of this statement. If `ip` exits without reading it, its stderr has the reason.
    drop(child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes())));
    let output = child.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "ip {}: {}", args.join(" "), text.trim());
    Ok(())
}
