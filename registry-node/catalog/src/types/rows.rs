//! Writes to the rows of tables.

use std::{collections::BTreeSet, fmt, sync::Arc};

use flux_records::UnknownTable;
pub use flux_records::{KEY_SEPARATOR, Limits, Table};

use super::{Invalid, ServiceName};

/// Maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 1 << 10;
/// Maximum number of writes in one command.
pub const WRITES_MAX: usize = 256;
/// Maximum sum of [`RowWrite::bytes`] in one command, which must fit in a log entry with its provenance.
pub const WRITE_BYTES_MAX: usize = 28 << 10;

impl From<UnknownTable> for Invalid {
    fn from(error: UnknownTable) -> Invalid {
        Invalid::new("table", error.to_string())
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
        let is_of_host = table == Table::Pauses && flux_records::drain::HostDrain::host_of(key).is_some();
        if !is_of_host && table.service_of(key).is_some_and(|service| ServiceName::new(service).is_err()) {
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
