//! The revision of the last change of each service. It cannot be derived from the records, because
//! a removal leaves none, so it is replicated state: hashed, and stored in snapshots.

use compact_str::CompactString;

use super::{
    cow_map::CowMap,
    hash::{chain, mix, name_hash, tag},
};

/// Revisions by folded service name. Only names that have an instance are stored, which bounds the memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceRevisions {
    services: CowMap<CompactString, Entry>,
    /// The revision of every name that has no instance.
    absent: u64,
    /// Wrapping sum of the hashes of `services`, maintained incrementally.
    hash: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    revision: u64,
    /// The hash of the name, kept so that a write does not compute it again.
    name: u64,
}

impl Entry {
    fn hash(&self) -> u64 {
        mix(self.name.wrapping_add(mix(self.revision)))
    }
}

impl ServiceRevisions {
    pub fn get(&self, name: &str) -> u64 {
        self.services.get(name).map_or(self.absent, |entry| entry.revision)
    }

    /// Sets the revision of a name that has an instance.
    pub fn set(&mut self, name: &str, revision: u64) {
        if let Some(entry) = self.services.get_mut(name) {
            self.hash = self.hash.wrapping_sub(entry.hash());
            entry.revision = revision;
            self.hash = self.hash.wrapping_add(entry.hash());
            return;
        }
        let entry = Entry { revision, name: chain(&[tag::SERVICE_REVISION, name_hash(name)]) };
        self.hash = self.hash.wrapping_add(entry.hash());
        self.services.insert(name.into(), entry);
    }

    /// Removes a name that lost its last instance at `revision`.
    pub fn remove(&mut self, name: &str, revision: u64) {
        if let Some(entry) = self.services.remove(name) {
            self.hash = self.hash.wrapping_sub(entry.hash());
        }
        self.absent = revision;
    }

    /// Raises the revision of every name to at least `revision`.
    pub fn skip_to(&mut self, revision: u64) {
        self.absent = self.absent.max(revision);
        self.hash = 0;
        for entry in self.services.values_mut() {
            entry.revision = entry.revision.max(revision);
            self.hash = self.hash.wrapping_add(entry.hash());
        }
    }

    /// Returns the revision of the names that have no instance.
    pub fn absent(&self) -> u64 {
        self.absent
    }

    /// Restores the revision of the names that have no instance.
    pub fn set_absent(&mut self, revision: u64) {
        self.absent = revision;
    }

    /// Iterates in name order over the names that have an instance.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.services.iter().map(|(name, entry)| (name.as_str(), entry.revision))
    }

    /// Returns this part of the catalog hash, which is 0 below feature level 3.
    pub fn hash(&self) -> u64 {
        match self.absent {
            0 => self.hash,
            absent => self.hash.wrapping_add(chain(&[tag::ABSENT_REVISION, absent])),
        }
    }
}
