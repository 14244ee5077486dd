//! The files of the firewall: the operator's settings, what it knows of the cluster, and its present ports.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use flux_client::{Client, Error, internal};
use flux_input::network;
use flux_session::host::layout::Layout;
use flux_session::{CliError, Session};
use ipnet::IpNet;
use proto::registry::v1 as wire;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::ports::Ports;
use crate::servers::turn::{Obstacle, wait};
use crate::system::changes::write_file;

/// The networks of `hosts firewall --allow`, one on each line.
pub(crate) const SETTINGS: &str = "etc/flux/firewall.allow";
pub(crate) const STATE_DIRECTORY: &str = "var/lib/flux-firewall";
pub(super) const CLUSTER: &str = "var/lib/flux-firewall/cluster.json";
pub(crate) const RUNTIME_DIRECTORY: &str = "run/flux-firewall";
pub(super) const STATUS: &str = "run/flux-firewall/status.json";

/// The number of times in a second that all hosts together may read the list of hosts.
const POLLS_PER_SECOND_MAX: usize = 20;

/// How long a command waits for the list of hosts.
const REGISTRY_WAIT: Duration = Duration::from_secs(60);

/// What the firewall has last read from the registry. It applies after a boot at which the registry is down.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub hosts: BTreeSet<IpAddr>,
    pub internal_services: BTreeSet<String>,
}

impl Cluster {
    pub async fn fetch(client: &Client) -> Result<Cluster, Error> {
        let request = wire::ListHostsRequest { brief: true, ..Default::default() };
        let hosts = Box::pin(internal::call(client, request)).await?.value.hosts;
        let hosts = hosts.iter().filter_map(|host| host.address.parse().ok()).collect();
        let services = Box::pin(client.settings()).await?.value.services;
        let internal = services.into_iter().filter(|(_, settings)| settings.internal);
        Ok(Cluster { hosts, internal_services: internal.map(|(name, _)| name).collect() })
    }

    /// Like [`Cluster::fetch`], but waits for a registry that is electing a leader.
    pub async fn require(session: &Session<'_>) -> Result<Cluster, CliError> {
        let fetch = async || Cluster::fetch(&session.client).await.map_err(Obstacle::from);
        Box::pin(wait(session, REGISTRY_WAIT, fetch)).await
    }

    /// Returns the pause between two readings by one host.
    pub fn poll_interval(&self) -> Duration {
        Duration::from_secs(self.hosts.len().div_ceil(POLLS_PER_SECOND_MAX).max(1) as u64)
    }
}

/// What `flux-firewall.service` keeps for its next start, and shows to commands.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Status {
    pub ports: Ports,
    /// Why the kernel does not have the table.
    pub failure: Option<String>,
}

/// Returns the default for a file that is missing or damaged.
pub(super) fn load<T: DeserializeOwned + Default>(layout: &Layout, path: &str) -> T {
    layout.read(path).ok().flatten().and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

pub(super) fn save(layout: &Layout, path: &str, value: &impl Serialize) -> Result<(), CliError> {
    let text = serde_json::to_vec(value).expect("the state is valid JSON");
    write_file(&layout.path(path), &text, 0o644, None)
        .map_err(|error| CliError::Other(format!("cannot write {}: {error}", layout.shown(path))))
}

/// Reads [`SETTINGS`]. A line that is not a network admits no one.
pub(super) fn allowed(layout: &Layout) -> Result<BTreeSet<IpNet>, CliError> {
    Ok(layout
        .read(SETTINGS)?
        .unwrap_or_default()
        .lines()
        .filter_map(|line| network::parse(line).ok())
        .collect())
}
