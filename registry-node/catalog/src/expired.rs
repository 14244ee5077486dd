//! The last records of the instances that were in maintenance, were retiring or had a slot when their leases expired. They
//! keep an instance in maintenance when it registers again, and let an order for an expired copy reach its slot.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{
    hash::{self, chain, tag},
    types::{InstanceId, Record},
};

/// Maximum number of expired records. Instances that never return would otherwise accumulate.
pub const RECORDS_MAX: usize = 10_000;
/// Maximum total size of the expired records, as counted by [`Spec::bytes`](super::Spec::bytes).
pub const BYTES_MAX: usize = 16 << 20;

/// Expired records. At a limit, the record that expired first is evicted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredRecords {
    /// Each record with the revision of its expiry.
    records: BTreeMap<InstanceId, (u64, Arc<Record>)>,
    /// The eviction order.
    by_expiry: BTreeSet<(u64, InstanceId)>,
    bytes: usize,
    /// Wrapping sum of the hashes of `records`, maintained incrementally.
    hash: u64,
}

impl ExpiredRecords {
    /// Adds a record that expired at `revision`.
    pub fn insert(&mut self, revision: u64, record: Arc<Record>) {
        let id = record.spec.id.clone();
        self.remove(&id);
        self.bytes += record.spec.bytes();
        self.hash = self.hash.wrapping_add(item_hash(revision, &record));
        self.by_expiry.insert((revision, id.clone()));
        self.records.insert(id, (revision, record));
        while (self.records.len() > RECORDS_MAX || self.bytes > BYTES_MAX)
            && let Some((_, oldest)) = self.by_expiry.pop_first()
        {
            self.remove(&oldest);
        }
    }

    /// Returns the record of `id`.
    pub fn get(&self, id: &InstanceId) -> Option<&Arc<Record>> {
        self.records.get(id).map(|(_, record)| record)
    }

    /// Removes and returns the record of `id`.
    pub fn remove(&mut self, id: &InstanceId) -> Option<Arc<Record>> {
        let (id, (revision, record)) = self.records.remove_entry(id)?;
        self.by_expiry.remove(&(revision, id));
        self.bytes -= record.spec.bytes();
        self.hash = self.hash.wrapping_sub(item_hash(revision, &record));
        Some(record)
    }

    /// Removes and returns the record of `id` if it is incarnation `reg_rev`. `None` matches any incarnation.
    pub fn remove_incarnation(&mut self, id: &InstanceId, reg_rev: Option<u64>) -> Option<Arc<Record>> {
        let (_, record) = self.records.get(id)?;
        if reg_rev.is_some_and(|reg_rev| reg_rev != record.reg_rev) {
            return None;
        }
        self.remove(id)
    }

    /// Iterates over the records in id order, each with the revision of its expiry.
    pub fn iter(&self) -> impl Iterator<Item = &(u64, Arc<Record>)> {
        self.records.values()
    }

    /// Returns this part of the catalog hash, which is 0 if there are no records.
    pub fn hash(&self) -> u64 {
        self.hash
    }
}

fn item_hash(revision: u64, record: &Record) -> u64 {
    chain(&[tag::EXPIRED_IN_MAINTENANCE, revision, hash::record_hash(record, None)])
}
