//! What a host has stored about its floating address and its peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::SystemTime;

use flux_commands::floating::Holders;
use flux_records::floating::Network;
use flux_session::host::layout::Layout;
use flux_session::output::unix_ms;
use flux_session::registry::host_list::has_role;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde::{Deserialize, Serialize};

use super::interfaces;
use crate::config::record::{BALANCER, NODE, Record};
use crate::system::units;

/// A backup leaves it out, so that a host that is restored as a rehearsal does not take the address.
pub(crate) const DIRECTORY: &str = "etc/flux/float";
pub(super) const FILE: &str = "etc/flux/float/settings.json";

pub(super) const UNIT: &str = "flux-float.service";
pub(super) const GUARD_UNIT: &str = "flux-float-guard.service";

/// The first line of each file that follows from the settings.
pub(super) const HEADER: &str =
    "# Written by `registryctl hosts float`. `registryctl hosts refresh` replaces this file.";

/// How long a host that has left stays a peer. It must notice that first, or it would take the address.
const RETENTION_MS: u64 = 180_000;

/// It does not implement `Debug`, because the command may hold a secret.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Settings {
    pub address: IpAddr,
    /// The interface that gets the address.
    pub interface: String,
    pub on_takeover: Option<String>,
    /// The other balancers' hosts, each with 0 or with the Unix time in milliseconds at which it was missed.
    pub peers: BTreeMap<IpAddr, u64>,
    /// The network of VRRP. It is `None` in the settings of release 0.1.4, which has no guard.
    #[serde(default)]
    pub network: Option<Network>,
    /// The addresses that this host and its peers have on the visitors' network, by their addresses in the cluster.
    #[serde(default)]
    pub visitors_addresses: BTreeMap<IpAddr, IpAddr>,
    /// The hosts with a node and no balancer. They count when the guard asks whether this host reaches most hosts.
    #[serde(default)]
    pub witnesses: BTreeSet<IpAddr>,
}

impl Settings {
    pub fn read(layout: &Layout) -> Result<Option<Settings>, CliError> {
        let damaged = |_| {
            CliError::Other(format!(
                "{} is damaged; delete it, and run `registryctl hosts float`",
                layout.shown(FILE)
            ))
        };
        layout.read(FILE)?.map(|text| serde_json::from_str(&text).map_err(damaged)).transpose()
    }

    /// Returns the address that the cluster's host at `host` has on the network of VRRP.
    pub fn vrrp_address(&self, host: IpAddr) -> Option<IpAddr> {
        match self.network.unwrap_or_default() {
            Network::Cluster => Some(host),
            Network::Visitors => self.visitors_addresses.get(&host).copied(),
        }
    }

    /// Makes the other hosts with a balancer the peers, and takes their addresses on the visitors' network from `reports`.
    pub fn follow(&mut self, record: &Record, hosts: &[wire::Host], reports: &Holders) {
        let now_ms = unix_ms(SystemTime::now());
        self.peers.retain(|peer, left_at_ms| {
            *left_at_ms = if *left_at_ms == 0 { now_ms } else { *left_at_ms };
            now_ms.abs_diff(*left_at_ms) < RETENTION_MS && *peer != record.address
        });
        self.witnesses.clear();
        for host in hosts.iter().filter(|host| host.name != record.name) {
            let Ok(address) = host.address.parse::<IpAddr>() else { continue };
            if address.is_ipv4() != record.address.is_ipv4() {
                continue;
            }
            if has_role(host, BALANCER) {
                self.peers.insert(address, 0);
            } else if has_role(host, NODE) {
                self.witnesses.insert(address);
            }
            let reported = reports.connected.get(&host.name).and_then(|it| it.guard?.visitors_address);
            self.visitors_addresses.extend(reported.map(|reported| (address, reported)));
        }
        self.visitors_addresses.retain(|host, _| *host == record.address || self.peers.contains_key(host));
        // An address that is missing at the moment may come back, and the peers still know it.
        let known = self.visitors_addresses.get(&record.address).copied();
        if !known.is_some_and(interfaces::has) {
            let own = interfaces::visitors_address(&self.interface, self.address, record.address);
            self.visitors_addresses.extend(own.map(|own| (record.address, own)));
        }
    }
}

/// Stops keepalived, also for later boots.
pub(super) async fn stop_keepalived(session: &Session<'_>) -> Result<(), CliError> {
    units::control(session, "disable", UNIT).await?;
    units::control(session, "stop", UNIT).await
}
