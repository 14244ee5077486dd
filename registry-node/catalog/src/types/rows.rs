//! The names and limits of tables, and writes to their rows.

use std::{collections::BTreeSet, fmt, str::FromStr, sync::Arc};

use serde::{Deserialize, Serialize};

use super::{Invalid, ServiceName};

/// Ends the service's name in a key. A name has no control characters.
pub const KEY_SEPARATOR: char = '\t';
/// Maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 1 << 10;
/// Maximum number of writes in one command.
pub const WRITES_MAX: usize = 256;
/// Maximum sum of [`RowWrite::bytes`] in one command, which must fit in a log entry with its provenance.
pub const WRITE_BYTES_MAX: usize = 28 << 10;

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
    /// The services that are paused or stopped.
    Pauses,
    /// The index of the hosts and matches that routes hold.
    Claims,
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
    pub const ALL: [Table; 6] =
        [Table::Routes, Table::Deploys, Table::Certificates, Table::Hosts, Table::Pauses, Table::Claims];

    /// Returns the name in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            Table::Routes => "routes",
            Table::Deploys => "deploys",
            Table::Certificates => "certificates",
            Table::Hosts => "hosts",
            Table::Pauses => "pauses",
            Table::Claims => "claims",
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
        };
        Limits { rows, value_bytes: value_kib << 10, total_bytes: total_mib << 20 }
    }

    /// Returns whether each row belongs to a service, whose name starts its key.
    pub fn is_by_service(self) -> bool {
        matches!(self, Table::Routes | Table::Deploys | Table::Pauses)
    }

    /// Returns the service that owns the row `key`, if this table's rows have one.
    pub fn service_of(self, key: &str) -> Option<&str> {
        self.is_by_service().then(|| key.split_once(KEY_SEPARATOR).map_or(key, |(service, _)| service))
    }
}

impl FromStr for Table {
    type Err = Invalid;

    fn from_str(name: &str) -> Result<Table, Invalid> {
        Table::ALL.into_iter().find(|table| table.as_str() == name).ok_or_else(|| {
            Invalid::new("table", format!("must be one of {}", Table::ALL.map(Table::as_str).join(", ")))
        })
    }
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.as_str())
    }
}

/// What a write does to its row.
#[derive(Clone, PartialEq, Eq)]
pub enum RowChange {
    /// Sets the value. A row that already has it keeps its `mod_rev`.
    Put(Arc<[u8]>),
    /// Removes the row, if it exists.
    Delete,
    /// Changes nothing, so that the write is only a precondition.
    Keep,
}

/// Omits the value, which may hold a secret.
impl fmt::Debug for RowChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RowChange::Put(value) => write!(out, "Put({} bytes)", value.len()),
            RowChange::Delete => out.write_str("Delete"),
            RowChange::Keep => out.write_str("Keep"),
        }
    }
}

/// A change to one row, with its precondition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowWrite {
    /// The row's key.
    pub key: Arc<str>,
    /// If set, the row's `mod_rev` must equal this value. 0 requires that the row does not exist.
    pub expected: Option<u64>,
    /// The change.
    pub change: RowChange,
}

impl RowWrite {
    /// Sets a row's value.
    pub fn put(key: impl Into<Arc<str>>, value: impl Into<Arc<[u8]>>) -> RowWrite {
        RowWrite { key: key.into(), expected: None, change: RowChange::Put(value.into()) }
    }

    /// Removes a row.
    pub fn delete(key: impl Into<Arc<str>>) -> RowWrite {
        RowWrite { key: key.into(), expected: None, change: RowChange::Delete }
    }

    /// Makes the other writes depend on a row that is not changed.
    pub fn check(key: impl Into<Arc<str>>, mod_rev: u64) -> RowWrite {
        RowWrite { key: key.into(), expected: Some(mod_rev), change: RowChange::Keep }
    }

    /// Sets [`RowWrite::expected`].
    pub fn expecting(self, mod_rev: u64) -> RowWrite {
        RowWrite { expected: Some(mod_rev), ..self }
    }

    /// Returns an upper bound of the encoded size.
    pub fn bytes(&self) -> usize {
        32 + self.key.len() + self.value().map_or(0, <[u8]>::len)
    }

    fn value(&self) -> Option<&[u8]> {
        match &self.change {
            RowChange::Put(value) => Some(value),
            RowChange::Delete | RowChange::Keep => None,
        }
    }
}

/// The result of a successful write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// The table's revision after the write.
    pub revision: u64,
    /// The `mod_rev` of each write's row, or 0 if the row does not exist.
    pub mod_revs: Vec<u64>,
}

/// Checks the writes of one command before it is proposed.
pub fn validate(table: Table, writes: &[RowWrite]) -> Result<(), Invalid> {
    let bytes: usize = writes.iter().map(RowWrite::bytes).sum();
    let mut keys = BTreeSet::new();
    for write in writes {
        let (key, max) = (&*write.key, table.limits().value_bytes);
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            return Err(Invalid::new("key", format!("has {} bytes; use 1 to {KEY_BYTES_MAX}", key.len())));
        }
        if table.service_of(key).is_some_and(|service| ServiceName::new(service).is_err()) {
            return Err(Invalid::new("key", format!("is {key:?}; it must start with the name of a service")));
        }
        if !keys.insert(key) {
            return Err(Invalid::new("key", format!("is {key:?} in two writes; send only one of them")));
        }
        if let Some(value) = write.value().filter(|value| value.len() > max) {
            let why = format!("of {key:?} has {} bytes; at most {max} are allowed", value.len());
            return Err(Invalid::new("value", why));
        }
    }
    if writes.len() > WRITES_MAX || bytes > WRITE_BYTES_MAX {
        let why = format!(
            "has {} entries with {bytes} bytes; at most {WRITES_MAX} with {WRITE_BYTES_MAX} bytes are allowed: \
             split them into several calls",
            writes.len()
        );
        return Err(Invalid::new("writes", why));
    }
    Ok(())
}
