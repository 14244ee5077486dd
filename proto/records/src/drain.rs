//! The hosts that `registryctl hosts drain` has taken out of service. Their rows are in [`Table::Pauses`](crate::Table),
//! which every balancer follows and keeps on disk. They need feature level 8.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Starts the key of a row, and the host's name follows. No service's name has this character.
pub const KEY_PREFIX: &str = "\t";

/// The feature that a balancer declares if it obeys these rows.
pub const FEATURE: &str = "drains";

/// The service whose instances are the turns of `registryctl upgrade`. They are always in maintenance.
pub const TURN_SERVICE: &str = "flux-upgrade";

/// The value of a row, which is stored as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HostDrain {
    /// How far the drain is.
    pub state: DrainState,
    /// The addresses of the host's instances.
    pub addresses: BTreeSet<String>,
    /// The instances that were in maintenance before the drain, and stay so after it.
    pub spared: BTreeSet<String>,
    /// Who has drained the host.
    pub by: String,
    /// The Unix time of that, in milliseconds.
    pub at_ms: u64,
}

/// The states of a [`HostDrain`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DrainState {
    /// The leader keeps the host's instances in maintenance, and its balancer is not ready.
    #[default]
    Drained,
    /// The leader has yet to end the maintenance of the instances.
    Resuming,
    /// The host is in service, but these services have yet to register. They will do so in maintenance, which the leader
    /// then ends.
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

    /// Returns whether a maintenance of the host's instances of `service` may be the drain's.
    pub fn holds(&self, service: &str) -> bool {
        !matches!(&self.state, DrainState::Awaiting(services) if !services.contains(service))
    }

    /// Returns whether an instance of `service` at `address` belongs to the host.
    pub fn covers(&self, service: &str, address: &str) -> bool {
        self.addresses.contains(address) && service != TURN_SERVICE
    }
}
