//! The files of `flux-float.service`: the settings, keepalived's configuration, and its two scripts.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use flux_session::CliError;
use flux_session::host::layout::{BALANCER_USER, Layout};
use flux_session::host::secret;
use ipnet::IpNet;
use nix::sys::socket::SockaddrStorage;
use serde::{Deserialize, Serialize};

use crate::config::record::Record;
use crate::system::changes::Changes;

/// A backup leaves it out, so that a host that is restored as a rehearsal does not take the address.
pub(crate) const DIRECTORY: &str = "etc/flux/float";
pub(super) const READY_SCRIPT: &str = "etc/flux/float/ready";
const SETTINGS: &str = "etc/flux/float/settings.json";
const CONFIG: &str = "etc/flux/float/keepalived.conf";
const TAKEOVER_SCRIPT: &str = "etc/flux/float/takeover";

const HEADER: &str =
    "# Written by `registryctl hosts float`. `registryctl hosts refresh` replaces this file.";

/// It does not implement `Debug`, because the command may hold a secret.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Settings {
    pub address: IpAddr,
    /// The interface that gets the address.
    pub interface: String,
    pub on_takeover: Option<String>,
    /// The other balancers' hosts, each with 0 or with the Unix time in milliseconds at which it was missed.
    pub peers: BTreeMap<IpAddr, u64>,
}

impl Settings {
    pub fn read(layout: &Layout) -> Result<Option<Settings>, CliError> {
        let damaged = |_| {
            CliError::Other(format!(
                "{} is damaged; delete it, and run `registryctl hosts float`",
                layout.shown(SETTINGS)
            ))
        };
        layout.read(SETTINGS)?.map(|text| serde_json::from_str(&text).map_err(damaged)).transpose()
    }

    /// Returns whether keepalived's configuration has changed.
    pub fn write(
        &self,
        layout: &Layout,
        changes: &mut Changes<'_>,
        record: &Record,
    ) -> Result<bool, CliError> {
        let config = self.config(layout, record)?;
        changes.directory(DIRECTORY, 0o755, None, None)?;
        changes.write(
            SETTINGS,
            &serde_json::to_string_pretty(self).expect("the settings are valid JSON"),
            0o600,
            None,
        )?;
        changes.write(READY_SCRIPT, &ready_script(record), 0o755, None)?;
        match &self.on_takeover {
            Some(command) => {
                changes.write(TAKEOVER_SCRIPT, &takeover_script(self.address, command), 0o700, None)?
            }
            None => changes.remove(TAKEOVER_SCRIPT)?,
        };
        changes.write(CONFIG, &config, 0o644, None)
    }

    fn config(&self, layout: &Layout, record: &Record) -> Result<String, CliError> {
        let (Settings { address, peers, interface: device, .. }, own) = (self, record.address);
        let interface = interface_of(own, *address).ok_or_else(|| CliError::Refused {
            what: format!("no interface has this host's address {own}"),
            hint: "see `registryctl doctor`".to_owned(),
        })?;
        let id = secret::sha256(address.to_string())[0].max(1);
        // Hosts with different priorities do not take a vacant address at the same instant.
        let priority = 250 - 10 * peers.keys().filter(|peer| **peer < own).count().min(20);
        let mut optional = String::new();
        if !peers.is_empty() {
            let list = Vec::from_iter(peers.keys().map(|peer| format!("        {peer}\n"))).concat();
            let _ = write!(
                optional,
                "    unicast_src_ip {own}\n    check_unicast_src\n    unicast_peer {{\n{list}    }}\n"
            );
        }
        if self.on_takeover.is_some() {
            // After a split network, the host that keeps the address must take it back from the other one.
            let script = layout.shown(TAKEOVER_SCRIPT);
            let _ = write!(optional, "    notify_master {script}\n    notify_master_rx_lower_pri {script}\n");
        }
        Ok(format!(
            "{HEADER}
global_defs {{
    enable_script_security
    script_user root
    vrrp_version 3
    vrrp_garp_master_refresh 30
    dynamic_interfaces
    max_auto_priority -1
}}

vrrp_script balancer {{
    script {}
    user {BALANCER_USER}
    interval 1
    timeout 1
    fall 2
    rise 2
    init_fail
}}

vrrp_instance flux {{
    state BACKUP
    nopreempt
    interface {interface}
    virtual_router_id {id}
    priority {priority}
    advert_int 1
    higher_prio_send_advert true
{optional}    virtual_ipaddress {{
        {address} dev {device}
    }}
    track_script {{
        balancer
    }}
}}
",
            layout.shown(READY_SCRIPT)
        ))
    }
}

/// Returns the interface that has `address`, or else the one whose subnet has it. It ignores the `floating` address.
fn interface_of(address: IpAddr, floating: IpAddr) -> Option<String> {
    let ip = |address: Option<SockaddrStorage>| {
        let address = address?;
        address
            .as_sockaddr_in()
            .map(|it| IpAddr::from(it.ip()))
            .or(address.as_sockaddr_in6().map(|it| it.ip().into()))
    };
    let all = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let networks = all.filter_map(|it| {
        Some((IpNet::with_netmask(ip(it.address)?, ip(it.netmask)?).ok()?, it.interface_name))
    });
    let matching = networks.filter(|(network, _)| network.addr() != floating && network.contains(&address));
    let (_, name) = matching.min_by_key(|(network, _)| network.addr() != address)?;
    // An alias such as eth0:1 is no interface.
    name.split(':').next().map(str::to_owned)
}

/// Returns the interface that gets the floating `address`: the `given` one, or else the one that leads to it.
pub(super) fn choose_interface(
    address: IpAddr,
    given: Option<&str>,
    own: IpAddr,
) -> Result<String, CliError> {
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

/// The script exits with 0 if the balancer is ready, with 1 if it is not, and with 2 if it gives another response or none.
fn ready_script(record: &Record) -> String {
    let address = if record.address.is_loopback() { record.address } else { Ipv4Addr::LOCALHOST.into() };
    format!(
        r#"#!/bin/bash
{HEADER}
exec 3<>/dev/tcp/{address}/{} || exit 2
printf 'GET /.well-known/flux/ready HTTP/1.0\r\n\r\n' >&3
read -r _ status _ <&3
case $status in 200) exit 0 ;; 503) exit 1 ;; *) exit 2 ;; esac
"#,
        record.http_port
    )
}

/// An attempt after the address has moved on would take it from its new holder.
fn takeover_script(address: IpAddr, command: &str) -> String {
    let command = command.replace('\'', r"'\''");
    format!(
        r#"#!/bin/sh
{HEADER}
export FLOATING_ADDRESS={address} HOME=/root
exec 9<"$0" && flock --timeout 5 9 || exit 0
for attempt in 1 2 3 4 5; do
    [ -n "$(ip -o address show to {address})" ] || exit 0
    systemd-cat -t flux-takeover timeout 60 sh -c '{command}' 9<&- && exit 0
    echo "attempt $attempt of --on-takeover has failed" | systemd-cat -t flux-takeover -p err
    sleep $attempt
done
exit 1
"#
    )
}
