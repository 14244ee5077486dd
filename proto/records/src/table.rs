//! The names and limits of tables.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Ends the service's name in a key. A name has no control characters.
pub const KEY_SEPARATOR: char = '\t';

/// Starts the key of a host's row in [`Table::Hosts`], and the host's name follows.
pub const HOST_PREFIX: &str = "host/";

/// A table. The log and snapshots store a variant's position, so a new one goes at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Table {
    /// The routes of services.
    Routes,
    /// The versions and deploys of services.
    Deploys,
    /// Automatic certificates, with their account and orders.
    Certificates,
    /// Hosts and invitations.
    Hosts,
    /// The services that are paused or stopped, and the [hosts that are drained](crate::drain).
    Pauses,
    /// The index of the hosts and matches that routes hold.
    Claims,
    /// The hosts that should run each service.
    Placements,
    /// The operators' orders for the [slots](crate::slot) of supervisors.
    Orders,
    /// The schedules and runs of jobs.
    Jobs,
}

/// The size limits of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The number of rows.
    pub rows: usize,
    /// The length of one value.
    pub value_bytes: usize,
    /// The sum of the lengths of all keys and values.
    pub total_bytes: usize,
}

impl Table {
    /// All tables, in the order of the variants.
    pub const ALL: [Table; 9] = [
        Table::Routes,
        Table::Deploys,
        Table::Certificates,
        Table::Hosts,
        Table::Pauses,
        Table::Claims,
        Table::Placements,
        Table::Orders,
        Table::Jobs,
    ];

    /// Returns the name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Table::Routes => "routes",
            Table::Deploys => "deploys",
            Table::Certificates => "certificates",
            Table::Hosts => "hosts",
            Table::Pauses => "pauses",
            Table::Claims => "claims",
            Table::Placements => "placements",
            Table::Orders => "orders",
            Table::Jobs => "jobs",
        }
    }

    /// Returns the limits. They decide the outcome of commands, so a change needs a new feature level.
    pub fn limits(self) -> Limits {
        let (rows, value_kib, total_mib) = match self {
            Table::Routes => (50_000, 24, 32),
            Table::Deploys => (200_000, 24, 64),
            Table::Certificates => (40_000, 24, 64),
            Table::Hosts => (20_000, 24, 16),
            Table::Pauses => (10_000, 8, 8),
            Table::Claims => (500_000, 28, 64),
            Table::Placements => (100_000, 2, 32),
            Table::Orders => (100_000, 1, 32),
            Table::Jobs => (10_000, 28, 64),
        };
        Limits { rows, value_bytes: value_kib << 10, total_bytes: total_mib << 20 }
    }

    /// Returns whether each row belongs to a service, whose name starts its key.
    pub fn is_by_service(self) -> bool {
        matches!(
            self,
            Table::Routes | Table::Deploys | Table::Pauses | Table::Placements | Table::Orders | Table::Jobs
        )
    }

    /// Returns the service that owns the row `key`, if this table's rows have one.
    pub fn service_of(self, key: &str) -> Option<&str> {
        self.is_by_service().then(|| key.split_once(KEY_SEPARATOR).map_or(key, |(service, _)| service))
    }
}

/// No table has the name. The message is worded to follow the name of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("must be one of {}", Table::ALL.map(Table::as_str).join(", "))]
pub struct UnknownTable;

impl FromStr for Table {
    type Err = UnknownTable;

    fn from_str(name: &str) -> Result<Table, UnknownTable> {
        Table::ALL.into_iter().find(|table| table.as_str() == name).ok_or(UnknownTable)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.as_str())
    }
}
