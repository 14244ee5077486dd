//! Checks a host before anything on it is changed.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::SystemTime;

use flux_session::host::layout::{self, Layout};
use flux_session::output::{time, unix_ms};
use flux_session::{CliError, Session};
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use nix::net::if_::InterfaceFlags;
use nix::sys::statvfs::statvfs;
use tokio::net::TcpSocket;

use crate::config::record::{BALANCER, GRPC_PORT, NODE, PEER_PORT, REST_PORT, Record};
use crate::own_address::OwnAddress;
use crate::system::units;

/// The start of 2025. A clock before it has not been set.
const CLOCK_MS_MIN: u64 = 1_735_689_600_000;

/// A node's ballast, the free space below which it rejects writes, and room for its first ones.
const NODE_DISK_MIB_MIN: u64 = 96;

/// The prefixes of the names of the bridges that container engines and hypervisors create. No other host reaches those.
const LOCAL_BRIDGES: [&str; 5] = ["docker", "podman", "cni-podman", "virbr", "lxdbr"];

/// The configuration files that the package installs.
pub(crate) const PACKAGED: [(&str, &str); 3] = [
    (layout::NODE_CONFIG, include_str!("../../../../../cluster/deploy/etc/registry-node.yaml")),
    (layout::BALANCER_CONFIG, include_str!("../../../../../cluster/deploy/etc/balancer.yaml")),
    (layout::CLIENT_ENV, include_str!("../../../../../cluster/deploy/etc/client.env")),
];

/// Fails unless this user can change this system's files and units.
pub(crate) fn system(layout: &Layout) -> Result<(), CliError> {
    let (what, hint) = if !layout.is_system {
        return Ok(());
    } else if !nix::unistd::geteuid().is_root() {
        ("this command changes the system, so it needs root", "run it with sudo")
    } else if !layout.has("run/systemd/system") {
        ("this system does not run systemd", "boot it with systemd")
    } else if !layout.has("usr/lib/systemd/system/flux-refresh.timer") {
        ("this version's systemd units are not installed", "install the package")
    } else {
        return Ok(());
    };
    Err(CliError::Refused {
        what: what.to_owned(),
        hint: format!("{hint}, or write the files to a directory with --root DIR"),
    })
}

/// Fails if the clock has not been set, because certificates would get wrong dates.
pub(crate) fn clock_is_set() -> Result<(), CliError> {
    let now_ms = unix_ms(SystemTime::now());
    if now_ms < CLOCK_MS_MIN {
        let hint = "set it, for example with `timedatectl set-ntp true`".to_owned();
        return Err(CliError::Refused {
            what: format!("this host's clock is wrong: it shows {}", time(now_ms)),
            hint,
        });
    }
    Ok(())
}

/// Like [`clock_is_set`], and warns of a clock that is not synchronised.
pub(crate) async fn clock(session: &Session<'_>, layout: &Layout) -> Result<(), CliError> {
    clock_is_set()?;
    let now_ms = unix_ms(SystemTime::now());
    if layout.is_system
        && units::query("timedatectl", &["show", "--value", "--property=NTPSynchronized"]).await == "no"
    {
        session.log(&format!("warning: this host's clock is not synchronised, and shows {}", time(now_ms)));
    }
    Ok(())
}

/// Fails if the host has an installation that was set up by hand.
pub(crate) fn no_installation(layout: &Layout) -> Result<(), CliError> {
    let settings = |text: &str| -> Vec<String> {
        text.lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned)
            .collect()
    };
    let traces = [
        layout::CA,
        "etc/flux/ca",
        layout::NODE_KEY,
        layout::ROOT_TOKEN,
        layout::BALANCER_TOKEN,
        layout::NODE_DATA,
    ];
    let mut found = traces.into_iter().find(|path| layout.has(path)).map(|path| (path, "exists"));
    for (path, packaged) in PACKAGED {
        if layout.read(path)?.is_some_and(|text| settings(&text) != settings(packaged)) {
            found = found.or(Some((path, "has been edited")));
        }
    }
    let Some((path, how)) = found else { return Ok(()) };
    Err(CliError::Refused {
        what: format!(
            "this host has an existing installation, which would be overwritten: {} {how}",
            layout.shown(path)
        ),
        hint: format!("it keeps working as it is. {}", start_over(layout)),
    })
}

/// Says how to empty a host.
pub(crate) fn start_over(layout: &Layout) -> String {
    if layout.has(layout::RECORD) {
        return "To start over, run `registryctl reset`".to_owned();
    }
    let [etc, node, balancer] =
        [layout::ETC, layout::NODE_STATE, layout::BALANCER_STATE].map(|path| layout.shown(path));
    format!("To start over, stop the flux units, and move {etc}, {node} and {balancer} away")
}

/// Fails if this host lacks the program of `acme.dnsHook`, without which the balancer does not start.
pub(crate) fn dns_hook(layout: &Layout, program: &str) -> Result<(), CliError> {
    let directories: Vec<PathBuf> = if program.contains('/') {
        // The unit's working directory, and that of the configuration file. An absolute path replaces both.
        vec![layout.path(""), layout.path(layout::ETC)]
    } else {
        std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).collect()
    };
    let mut files = directories.iter().filter_map(|directory| directory.join(program).metadata().ok());
    if files.any(|file| file.is_file() && file.mode() & 0o111 != 0) {
        return Ok(());
    }
    Err(CliError::Refused {
        what: format!("the program of acme.dnsHook is missing or not executable: {program:?}"),
        hint: "install it as on the other balancers, and repeat the command with the same invitation"
            .to_owned(),
    })
}

/// Fails if the host's node would start on a full disk, and so never appear in the cluster.
pub(crate) fn disk(layout: &Layout, record: &Record) -> Result<(), CliError> {
    let path = layout.path(layout::NODE_STATE);
    let found = path.ancestors().find_map(|directory| statvfs(directory).ok());
    match found.map(|disk| disk.blocks_available().saturating_mul(disk.fragment_size()) >> 20) {
        Some(free) if free < NODE_DISK_MIB_MIN && layout.is_system && record.has(NODE) => {
            Err(CliError::Refused {
                what: format!(
                    "the disk of {} is full: {free} MiB are free, and a node needs {NODE_DISK_MIB_MIN}",
                    path.display()
                ),
                hint: "free some space, and repeat the command".to_owned(),
            })
        }
        _ => Ok(()),
    }
}

/// Fails if the address is not this host's, or a port of its roles is in use.
pub(crate) fn ports(layout: &Layout, record: &Record, has_tls: bool) -> Result<(), CliError> {
    if bind(record.at(0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable) {
        // A system below a directory may be meant for another machine.
        return if layout.is_system {
            Err(no_address(format!("{} is not an address of this host", record.address)))
        } else {
            Ok(())
        };
    }
    let mut needed = Vec::new();
    if record.has(NODE) {
        needed.extend([REST_PORT, GRPC_PORT, PEER_PORT].map(|port| (record.at(port), "the registry", "")));
        let remedy = if record.command() == "init" { ", or give --consul another port" } else { "" };
        needed.extend(record.consul.map(|consul| (record.at(consul.port), "Consul's API", remedy)));
    }
    if record.has(BALANCER) {
        let listeners =
            record.listeners(has_tls).into_iter().zip([", or give --http-port", ", or give --https-port"]);
        needed.extend(listeners.map(|(address, remedy)| (address, "the balancer", remedy)));
    }
    if record.has_balancer() {
        needed
            .extend(record.internal().map(|address| (address, "the balancer", ", or give --internal-port")));
        needed.push((record.admin(), "the balancer's admin API", ""));
    }
    for (at, &(address, user, remedy)) in needed.iter().enumerate() {
        let port = address.port();
        if needed[..at].iter().any(|(other, ..)| other.port() == port) {
            let is_consul =
                record.command() == "init" && record.consul.is_some_and(|consul| consul.port == port);
            let hint = match is_consul {
                true => "give --consul another port".to_owned(),
                false => "give another --http-port, --https-port or --internal-port".to_owned(),
            };
            return Err(CliError::Usage { what: format!("port {port} would be used twice"), hint });
        }
        if bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
            return Err(CliError::Refused {
                what: format!("port {port} is in use, and {user} needs {address}"),
                hint: format!("stop the program that `ss -ltnp 'sport = {port}'` shows{remedy}"),
            });
        }
    }
    Ok(())
}

pub(crate) fn bind(address: SocketAddr) -> std::io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

/// Returns this host's only IPv4 address, or else its only IPv6 address.
pub(crate) fn only_address() -> Result<IpAddr, CliError> {
    let all = addresses();
    let has_v4 = all.iter().any(IpAddr::is_ipv4);
    match all.into_iter().filter(|address| address.is_ipv4() == has_v4).collect::<Vec<_>>()[..] {
        [only] => Ok(only),
        _ => Err(no_address("cannot tell at which address other hosts reach this one".to_owned())),
    }
}

fn no_address(what: String) -> CliError {
    let own: Vec<String> = addresses().iter().map(IpAddr::to_string).collect();
    let hint = match own.is_empty() {
        true => "this host has no network; `--address 127.0.0.1` makes a cluster that cannot grow".to_owned(),
        false => format!("give --address with one of {}", own.join(", ")),
    };
    CliError::Usage { what, hint }
}

/// Returns the addresses that other hosts may be able to reach.
fn addresses() -> Vec<IpAddr> {
    own_addresses().iter().map(|own| own.address).collect()
}

/// Like [`addresses`], with their networks.
pub(crate) fn own_addresses() -> Vec<OwnAddress> {
    addresses_on(|interface| !is_local_bridge(interface))
}

/// Returns this host's addresses on the bridges of its containers and virtual machines.
pub(crate) fn bridge_addresses() -> Vec<OwnAddress> {
    addresses_on(is_local_bridge)
}

fn is_local_bridge(name: &str) -> bool {
    // Docker names the bridge of a network after twelve digits of its id.
    let is_of_docker = name.strip_prefix("br-").is_some_and(|id| id.len() == 12 && hex::decode(id).is_ok());
    is_of_docker || LOCAL_BRIDGES.iter().any(|prefix| name.starts_with(prefix))
}

fn addresses_on(is_wanted: impl Fn(&str) -> bool) -> Vec<OwnAddress> {
    let interfaces = Vec::from_iter(getifaddrs().into_iter().flatten());
    // A further address can have a label such as `eth0:1`.
    let device = |interface: &InterfaceAddress| interface.interface_name.split(':').next().map(str::to_owned);
    let is_public = |interface: &InterfaceAddress| {
        let ip = interface.address.and_then(|address| Some(address.as_sockaddr_in()?.ip()));
        ip.is_some_and(|ip| !ip.is_link_local() && !flux_input::network::is_private(ip.into()))
    };
    let usable = |interface: &InterfaceAddress| {
        let address = interface.address.filter(|_| interface.flags.contains(InterfaceFlags::IFF_UP))?;
        let v4 =
            address.as_sockaddr_in().map(|v4| v4.ip()).filter(|ip| !ip.is_link_local()).map(IpAddr::from);
        let v6 = address
            .as_sockaddr_in6()
            .map(|v6| v6.ip())
            .filter(|ip| !ip.is_unicast_link_local())
            .map(IpAddr::from);
        let address = v4.or(v6).filter(|address| !address.is_loopback())?;
        let mask = interface.netmask?;
        let ones = mask.as_sockaddr_in().map(|v4| v4.ip().to_bits().count_ones());
        let ones = ones.or_else(|| Some(mask.as_sockaddr_in6()?.ip().to_bits().count_ones()))?;
        Some(OwnAddress {
            address,
            prefix_length: ones as u8,
            is_private: flux_input::network::is_private(address),
            is_on_public_interface: interfaces
                .iter()
                .any(|other| device(other) == device(interface) && is_public(other)),
        })
    };
    interfaces.iter().filter(|interface| is_wanted(&interface.interface_name)).filter_map(usable).collect()
}
