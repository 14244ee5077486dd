//! The rows of one table, indexed by key and by revision, and its recent deletions.

use std::{fmt, sync::Arc};

use compact_str::{CompactString, format_compact};

use super::{RowChange, Table};
use crate::{
    cow_map::CowMap,
    hash::{item_hash, tag},
};

/// The number of deletions that a table remembers. A follower that has missed more must read all rows again.
pub const DELETIONS_MAX: usize = if cfg!(test) { 8 } else { 4_096 };

/// A value and the revision that set it.
#[derive(Clone, PartialEq, Eq)]
pub struct Row {
    /// The value.
    pub value: Arc<[u8]>,
    /// The table's revision that last changed the row. No other row has had it.
    pub mod_rev: u64,
}

/// Omits the value, which may hold a secret.
impl fmt::Debug for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Row({} bytes at {})", self.value.len(), self.mod_rev)
    }
}

/// Revisions and the keys that they changed, by [`sortable`] revision.
type ByRevision = CowMap<CompactString, (u64, Arc<str>)>;

/// The contents of a table. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rows {
    table: Table,
    rows: CowMap<Arc<str>, Row>,
    written: ByRevision,
    deleted: ByRevision,
    /// The revision of the newest deletion that `deleted` has dropped.
    floor: u64,
    revision: u64,
    bytes: usize,
    /// Wrapping sum of the hashes of `rows` and `deleted`, maintained incrementally.
    hash: u64,
}

impl Rows {
    pub(super) fn new(table: Table) -> Rows {
        let (rows, written, deleted) = Default::default();
        Rows { table, rows, written, deleted, floor: 0, revision: 0, bytes: 0, hash: 0 }
    }

    /// Returns the revision of the last change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the number of rows.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns whether there are no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the sum of the lengths of all keys and values.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the row `key`.
    pub fn get(&self, key: &str) -> Option<&Row> {
        self.rows.get(key)
    }

    /// Iterates in key order over the rows whose keys start with `prefix`.
    pub fn with_prefix<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a Arc<str>, &'a Row)> {
        self.rows.iter_prefix(prefix)
    }

    /// Iterates in key order over the rows after `key`.
    pub fn after<'a>(&'a self, key: &str) -> impl Iterator<Item = (&'a Arc<str>, &'a Row)> + use<'a> {
        self.rows.iter_after(Some(&Arc::from(key)))
    }

    /// Iterates in revision order over the `mod_rev` and key of each row that was written after `revision`.
    pub fn written_after(&self, revision: u64) -> impl Iterator<Item = &(u64, Arc<str>)> {
        self.written.iter_after(Some(&sortable(revision))).map(|(_, change)| change)
    }

    /// Iterates in revision order over the remembered deletions after `revision`.
    pub(crate) fn deleted_after(&self, revision: u64) -> impl Iterator<Item = &(u64, Arc<str>)> {
        self.deleted.iter_after(Some(&sortable(revision))).map(|(_, change)| change)
    }

    /// Returns the revision up to which deletions are forgotten.
    pub(crate) fn floor(&self) -> u64 {
        self.floor
    }

    /// Changes a row and returns its `mod_rev`, or 0 if it does not exist.
    pub(super) fn change(&mut self, key: &Arc<str>, change: &RowChange) -> u64 {
        match (change, self.get(key)) {
            (RowChange::Keep, row) | (RowChange::Delete, row @ None) => row.map_or(0, |row| row.mod_rev),
            (RowChange::Put(value), Some(row)) if row.value == *value => row.mod_rev,
            (RowChange::Put(value), _) => {
                self.revision += 1;
                self.insert(key.clone(), Row { value: value.clone(), mod_rev: self.revision });
                self.revision
            }
            (RowChange::Delete, Some(_)) => {
                self.revision += 1;
                self.remove(key);
                self.insert_deletion(self.revision, key.clone());
                0
            }
        }
    }

    /// Stores a row without changing the revision.
    pub(crate) fn insert(&mut self, key: Arc<str>, row: Row) {
        self.remove(&key);
        self.bytes += key.len() + row.value.len();
        self.hash = self.hash.wrapping_add(self.row_hash(&key, &row));
        self.written.insert(sortable(row.mod_rev), (row.mod_rev, key.clone()));
        self.rows.insert(key, row);
    }

    /// Remembers a deletion without changing the revision, and forgets the oldest if there are too many.
    pub(crate) fn insert_deletion(&mut self, revision: u64, key: Arc<str>) {
        self.hash = self.hash.wrapping_add(self.deletion_hash(revision, &key));
        self.deleted.insert(sortable(revision), (revision, key));
        if self.deleted.len() > DELETIONS_MAX {
            let (oldest, key) = self.deleted.values().next().cloned().expect("the map is not empty");
            self.deleted.remove(sortable(oldest));
            self.hash = self.hash.wrapping_sub(self.deletion_hash(oldest, &key));
            self.floor = oldest;
        }
    }

    /// Restores the revision and the floor from a snapshot.
    pub(crate) fn set_state(&mut self, revision: u64, floor: u64) {
        (self.revision, self.floor) = (revision, floor);
    }

    pub(crate) fn skip_to(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
    }

    pub(super) fn hash(&self) -> u64 {
        match self.revision {
            0 => self.hash,
            revision => self.hash.wrapping_add(item_hash(tag::TABLE, &(self.table, revision, self.floor))),
        }
    }

    fn remove(&mut self, key: &str) {
        let Some(row) = self.rows.remove(key) else { return };
        self.bytes -= key.len() + row.value.len();
        self.hash = self.hash.wrapping_sub(self.row_hash(key, &row));
        self.written.remove(sortable(row.mod_rev));
    }

    fn row_hash(&self, key: &str, row: &Row) -> u64 {
        item_hash(tag::ROW, &(self.table, key, &*row.value, row.mod_rev))
    }

    fn deletion_hash(&self, revision: u64, key: &str) -> u64 {
        item_hash(tag::DELETED_ROW, &(self.table, key, revision))
    }
}

/// Returns text that sorts as `revision` does, and is short enough to need no allocation.
fn sortable(revision: u64) -> CompactString {
    format_compact!("{revision:016x}")
}
