//! A sorted map that keeps its part of the catalog hash up to date.

use serde::Serialize;

use super::Key;
use crate::{
    cow_map::CowMap,
    hash::{item_hash, tag},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HashedMap<V> {
    /// Each value has its hash, so that a removal need not read it.
    items: CowMap<Key, (V, u64)>,
    hash: u64,
}

impl<V> Default for HashedMap<V> {
    fn default() -> Self {
        HashedMap { items: CowMap::default(), hash: 0 }
    }
}

impl<V: Clone + Serialize> HashedMap<V> {
    pub fn hash(&self) -> u64 {
        self.hash
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }

    pub fn get(&self, key: &str) -> Option<&V> {
        self.items.get(key).map(|(value, _)| value)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Key, &V)> {
        self.with_prefix("")
    }

    pub fn with_prefix<P: AsRef<str>>(&self, prefix: P) -> impl Iterator<Item = (&Key, &V)> {
        self.items.iter_prefix(prefix).map(|(key, (value, _))| (key, value))
    }

    /// Iterates over the values from the key `first` on.
    pub fn values_from<'a>(&'a self, first: &str) -> impl Iterator<Item = &'a V> + use<'a, V> {
        self.get(first)
            .into_iter()
            .chain(self.items.iter_after(Some(&Key::from(first))).map(|(_, (value, _))| value))
    }

    /// Returns the value that is replaced.
    pub fn insert(&mut self, key: Key, value: V) -> Option<V> {
        let hash = item_hash(tag::KEYS, &(&key, &value));
        self.hash = self.hash.wrapping_add(hash);
        let (old, hash) = self.items.insert(key, (value, hash))?;
        self.hash = self.hash.wrapping_sub(hash);
        Some(old)
    }

    pub fn remove(&mut self, key: &str) -> Option<V> {
        let (old, hash) = self.items.remove(key)?;
        self.hash = self.hash.wrapping_sub(hash);
        Some(old)
    }
}
