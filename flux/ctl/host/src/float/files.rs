//! Writes the files that follow from the settings: keepalived's configuration, its script, and the balancer's keys.

use std::fmt::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use flux_session::host::layout::{BALANCER_CONFIG, Layout};
use flux_session::host::secret;
use flux_session::{CliError, Session};

use super::guard::{PRIORITY_FILE, STATES_FIFO, rules};
use super::settings::{self, DIRECTORY, HEADER, Settings};
use super::{interfaces, takeover};
use crate::config::differences::parse;
use crate::config::record::Record;
use crate::config::{lines, migrate};
use crate::system::changes::Changes;
use crate::system::units;

const CONFIG: &str = "etc/flux/float/keepalived.conf";
const ADDRESS_KEY: &str = "floatingAddress: ";

/// The peer of a host that has none. keepalived would otherwise use multicast, and drop the address at the reload that brings
/// the first peer. No machine has these addresses (RFC 7600 and RFC 6666).
const NO_PEER_V4: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 8);
const NO_PEER_V6: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 1);

/// Returns whether keepalived's configuration has changed.
pub(super) fn write(
    layout: &Layout,
    changes: &mut Changes<'_>,
    settings: &Settings,
    record: &Record,
) -> Result<bool, CliError> {
    let config = config(layout, settings, record)?;
    changes.directory(DIRECTORY, 0o755, None, None)?;
    let stored = serde_json::to_string_pretty(settings).expect("the settings are valid JSON");
    changes.write(settings::FILE, &stored, 0o600, None)?;
    changes.remove(migrate::FLOAT_READY_SCRIPT)?;
    match &settings.on_takeover {
        Some(command) => {
            changes.write(takeover::SCRIPT, &takeover::script(settings.address, command), 0o700, None)?
        }
        None => changes.remove(takeover::SCRIPT)?,
    };
    changes.write(CONFIG, &config, 0o644, None)
}

fn config(layout: &Layout, settings: &Settings, record: &Record) -> Result<String, CliError> {
    let Settings { address, interface: device, .. } = settings;
    let own = settings.vrrp_address(record.address).ok_or_else(|| CliError::Refused {
        what: format!(
            "the other hosts run VRRP on the visitors' network, and this host has no address on {device}"
        ),
        hint: "give it an address of its own there, or name that network's interface in --interface"
            .to_owned(),
    })?;
    let interface =
        if own == record.address { interfaces::interface_of(own, *address) } else { Some(device.clone()) };
    let interface = interface.ok_or_else(|| CliError::Refused {
        what: format!("no interface has this host's address {own}"),
        hint: "see `registryctl doctor`".to_owned(),
    })?;
    let id = secret::sha256(address.to_string())[0].max(1);
    let lower_peers = settings.peers.keys().filter(|peer| **peer < record.address).count();
    let mut peers: Vec<IpAddr> =
        settings.peers.keys().filter_map(|peer| settings.vrrp_address(*peer)).collect();
    if peers.is_empty() {
        peers.push(if own.is_ipv4() { NO_PEER_V4.into() } else { NO_PEER_V6.into() });
    }
    let peers = Vec::from_iter(peers.iter().map(|peer| format!("        {peer}\n"))).concat();
    let priority = rules::base_priority(lower_peers);

    let mut notifications = String::new();
    if settings.on_takeover.is_some() {
        // After a split network, the host that keeps the address must take it back from the other one.
        let script = layout.shown(takeover::SCRIPT);
        let _ =
            write!(notifications, "    notify_master {script}\n    notify_master_rx_lower_pri {script}\n");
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
    vrrp_notify_fifo {STATES_FIFO}
}}

track_file guard {{
    file {PRIORITY_FILE}
    weight 1
}}

vrrp_instance flux {{
    state BACKUP
    nopreempt
    interface {interface}
    virtual_router_id {id}
    priority {priority}
    advert_int 1
    higher_prio_send_advert true
    unicast_src_ip {own}
    check_unicast_src
    unicast_peer {{
{peers}    }}
{notifications}    virtual_ipaddress {{
        {address} dev {device}
    }}
    track_file {{
        guard
    }}
}}
"
    ))
}

/// Gives the balancer the readiness URL and the address to report on, or takes the address away.
pub(super) async fn set_balancer_keys(
    session: &Session<'_>,
    layout: &Layout,
    changes: &mut Changes<'_>,
    address: Option<IpAddr>,
) -> Result<(), CliError> {
    let old = layout.read(BALANCER_CONFIG)?.unwrap_or_default();
    let mut text: String =
        old.split_inclusive('\n').filter(|line| !line.starts_with(ADDRESS_KEY.trim_end())).collect();
    if let Some(address) = address {
        if parse(&text)["readinessUrl"] == false {
            text = text.split_inclusive('\n').filter(|line| !line.starts_with("readinessUrl:")).collect();
        }
        text = lines::with_balancer_key(&text, &format!("{ADDRESS_KEY}\"{address}\""));
    }
    if parse(&text) == parse(&old) {
        return Ok(());
    }
    changes.systemctl_on_failure(&["reload", "flux-balancer"]);
    changes.edit(BALANCER_CONFIG, &text)?;
    match layout.is_system && units::is_active("flux-balancer").await {
        true => units::control(session, "reload", "flux-balancer").await,
        false => Ok(()),
    }
}
