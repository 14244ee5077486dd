//! The ids of nodes that were removed from the cluster. An id cannot be reused, because a new node would lack its
//! predecessor's vote and could help elect two leaders in one term.

use std::collections::BTreeMap;

use super::hash::{chain, tag};

/// Maximum number of removed ids stored individually. Beyond it, the lowest id is evicted, and it and all lower ids
/// count as removed. This assumes that a cluster with so many replacements assigns increasing ids.
pub const RETIRED_MAX: usize = 1_024;

/// Removed nodes, each with the catalog's revision at its removal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retired {
    nodes: BTreeMap<u64, u64>,
    /// The id up to which all ids count as removed (0 for none), and the revision at which that id was removed.
    floor: (u64, u64),
    /// Wrapping sum of the hashes of `nodes`, maintained incrementally.
    nodes_hash: u64,
}

impl Retired {
    /// Records a removal at `revision`. A repeated removal of the same id is ignored.
    pub fn note(&mut self, id: u64, revision: u64) {
        if self.revision_of(id).is_some() {
            return;
        }
        self.nodes.insert(id, revision);
        self.nodes_hash = self.nodes_hash.wrapping_add(node_hash(id, revision));
        if self.nodes.len() > RETIRED_MAX
            && let Some((id, revision)) = self.nodes.pop_first()
        {
            self.nodes_hash = self.nodes_hash.wrapping_sub(node_hash(id, revision));
            self.floor = (id, revision);
        }
    }

    /// Returns the revision at which a node was removed, if it was.
    pub fn revision_of(&self, id: u64) -> Option<u64> {
        let (floor, revision) = self.floor;
        if id <= floor { Some(revision) } else { self.nodes.get(&id).copied() }
    }

    /// Returns the floor, if any, and the removed nodes in id order.
    pub fn parts(&self) -> (Option<(u64, u64)>, impl Iterator<Item = (u64, u64)>) {
        (Some(self.floor).filter(|(id, _)| *id > 0), self.nodes.iter().map(|(id, revision)| (*id, *revision)))
    }

    /// Restores a floor returned by [`Retired::parts`].
    pub fn set_floor(&mut self, floor: (u64, u64)) {
        self.floor = floor;
    }

    /// Returns this part of the catalog hash.
    pub fn hash(&self) -> u64 {
        let (id, revision) = self.floor;
        self.nodes_hash.wrapping_add(chain(&[tag::RETIRED_FLOOR, id, revision]))
    }
}

fn node_hash(id: u64, revision: u64) -> u64 {
    chain(&[tag::RETIRED, id, revision])
}
