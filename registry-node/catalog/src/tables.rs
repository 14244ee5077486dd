//! Tables of keyed records. The catalog does not look into their values, which belong to the feature that owns the table.
//!
//! Each changed row raises its table's revision by one and gets it as `mod_rev`. Tables create no catalog revision and
//! no event: `feed` gives their changes to those who follow them.

mod feed;
mod rows;
#[cfg(test)]
mod tests;

pub use self::{
    feed::{Change, Cursor, Page},
    rows::{DELETIONS_MAX, Row, Rows},
};
pub use crate::types::rows::{
    KEY_BYTES_MAX, KEY_SEPARATOR, Limits, RowChange, RowWrite, Table, WRITE_BYTES_MAX, WRITES_MAX, Written,
    validate,
};
use crate::{Catalog, Refusal};

/// The feature level from which nodes know [`Table::Jobs`].
pub const JOBS_LEVEL: u32 = 11;

/// The rows of all tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Tables([Rows; Table::ALL.len()]);

impl Default for Tables {
    fn default() -> Tables {
        Tables(Table::ALL.map(Rows::new))
    }
}

impl Tables {
    pub(crate) fn get_mut(&mut self, table: Table) -> &mut Rows {
        &mut self.0[table as usize]
    }

    /// Returns this part of the catalog hash, which is 0 until the first write.
    pub(crate) fn hash(&self) -> u64 {
        self.0.iter().map(Rows::hash).fold(0, u64::wrapping_add)
    }
}

impl Catalog {
    /// Records where the data of a catalog that is being recovered comes from.
    pub fn set_source(&mut self, source: &flux_records::history::DataSource) {
        let write = RowWrite::put(flux_records::history::DataSource::KEY, source.encode());
        // A full table must not prevent a recovery.
        let _ = self.write_rows(Table::Hosts, &[write]);
    }

    /// Returns the rows of a table.
    pub fn table(&self, table: Table) -> &Rows {
        &self.tables.0[table as usize]
    }

    /// Applies all of `writes`, which have different keys, or none. It refuses with [`Refusal::RowChanged`] or
    /// [`Refusal::Full`].
    pub(crate) fn write_rows(&mut self, table: Table, writes: &[RowWrite]) -> Result<Written, Refusal> {
        self.check_rows(table, writes)?;
        let rows = self.tables.get_mut(table);
        let mod_revs = writes.iter().map(|write| rows.change(&write.key, &write.change)).collect();
        Ok(Written { revision: rows.revision(), mod_revs })
    }

    /// Fails if applying `writes` would.
    pub fn check_rows(&self, table: Table, writes: &[RowWrite]) -> Result<(), Refusal> {
        let rows = self.table(table);
        let (limits, mut count, mut bytes) = (table.limits(), rows.len(), rows.bytes());
        let mut is_too_long = false;
        for (write, RowWrite { key, expected, change }) in (0..).zip(writes) {
            let row = rows.get(key);
            let current = row.map_or(0, |row| row.mod_rev);
            if expected.is_some_and(|expected| expected != current) {
                return Err(Refusal::RowChanged { write, current });
            }
            if let Some(row) = row.filter(|_| *change != RowChange::Keep) {
                (count, bytes) = (count.saturating_sub(1), bytes.saturating_sub(key.len() + row.value.len()));
            }
            if let RowChange::Put(value) = change {
                (count, bytes) = (count + 1, bytes + key.len() + value.len());
                is_too_long |= key.len() > KEY_BYTES_MAX || value.len() > limits.value_bytes;
            }
        }
        if is_too_long || count > limits.rows || bytes > limits.total_bytes {
            return Err(Refusal::Full);
        }
        Ok(())
    }
}
