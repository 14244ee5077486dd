//! The hosts that `registryctl hosts drain` has taken out of service. Their rows are in [`Table::Pauses`](crate::Table),
//! which every balancer follows and keeps on disk.
//!
//! A drain leaves the instances' own statuses alone. The catalog shows those that are up as in maintenance,
//! and marks them with [`MAINTENANCE_KEY`].

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Starts the key of a row, and the host's name follows. No service's name has this character.
pub const KEY_PREFIX: &str = "\t";

/// The service whose instances are the turns of `registryctl upgrade`. They are always in maintenance.
pub const TURN_SERVICE: &str = "flux-upgrade";

/// The default of [`HostDrain::min_unready`]. Three checks that are 10 s apart fit into it.
pub const MIN_UNREADY_DEFAULT: Duration = Duration::from_secs(35);

/// The metadata key that names the [`MaintenanceOwner`].
pub const MAINTENANCE_KEY: &str = "flux.maintenance";

/// What keeps an instance in maintenance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceOwner {
    /// The drain of its host. The instance's own status is up.
    Host,
    /// An operator. Only a supervisor's registration says so, and the catalog does not store it.
    Operator,
}

impl MaintenanceOwner {
    /// Returns the value of [`MAINTENANCE_KEY`].
    pub fn label(self) -> &'static str {
        match self {
            MaintenanceOwner::Host => "host",
            MaintenanceOwner::Operator => "operator",
        }
    }

    /// Reads the value of [`MAINTENANCE_KEY`].
    pub fn from_label(label: &str) -> Option<MaintenanceOwner> {
        [MaintenanceOwner::Host, MaintenanceOwner::Operator].into_iter().find(|owner| owner.label() == label)
    }
}

/// The value of a row, which is stored as JSON. The catalog acts on the state and the addresses, so a change of those needs a
/// new feature level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostDrain {
    /// How far the drain is.
    pub state: DrainState,
    /// The addresses of the host's instances.
    pub addresses: BTreeSet<String>,
    /// Only at feature level 8: the instances that were in maintenance before the drain, and stay so after it.
    pub spared: BTreeSet<String>,
    /// Who has drained the host.
    pub by: String,
    /// The Unix time of that, in milliseconds.
    pub at_ms: u64,
    /// The value of `--why`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// The value of `--min-unready` in milliseconds. A command of 0.1.4 writes none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_unready_ms: Option<u64>,
}

/// The states of a [`HostDrain`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DrainState {
    /// The host's instances are in maintenance, and its balancer is not ready.
    #[default]
    Drained,
    /// The host is in service, and the leader has yet to look for services that have not registered.
    Resuming,
    /// The host is in service, but these services have yet to register. A supervisor of 0.1.4 or earlier does so in the
    /// maintenance that it remembers from the drain.
    Awaiting(BTreeSet<String>),
}

impl HostDrain {
    /// Returns the key of a host's row.
    pub fn key(host: &str) -> String {
        format!("{KEY_PREFIX}{host}")
    }

    /// Returns the host whose row has `key`, or `None` for the row of a service.
    pub fn host_of(key: &str) -> Option<&str> {
        key.strip_prefix(KEY_PREFIX)
    }

    /// Returns the stored form.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the fields are plain data")
    }

    /// Reads a row. One that is unreadable counts as drained.
    pub fn decode(row: &[u8]) -> HostDrain {
        serde_json::from_slice(row).unwrap_or_default()
    }

    /// Returns whether the host is out of service.
    pub fn is_drained(&self) -> bool {
        self.state == DrainState::Drained
    }

    /// Returns how long the host's balancer must fail a load balancer's checks before the host can be stopped.
    pub fn min_unready(&self) -> Duration {
        self.min_unready_ms.map_or(MIN_UNREADY_DEFAULT, Duration::from_millis)
    }

    /// Returns whether a maintenance of the host's instances of `service` may be the drain's.
    pub fn holds(&self, service: &str) -> bool {
        !matches!(&self.state, DrainState::Awaiting(services) if !services.contains(service))
    }

    /// Returns whether an instance of `service` at `address` belongs to the host.
    pub fn covers(&self, service: &str, address: &str) -> bool {
        self.addresses.contains(address) && service != TURN_SERVICE
    }
}
