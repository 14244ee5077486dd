//! Keeps the encoded result of each recent read until its revision changes.
//!
//! The cache never decides what is current: a read first asks the registry for the revision. Requests for the same key
//! and revision share one entry, so a change that wakes thousands of blocking queries is encoded once.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use registry_core::{consensus, registry::Error};
use tokio::{sync::OnceCell, time::Instant};

/// The limits of one cache. Sizes include the keys.
pub struct CacheLimits {
    pub bytes_max: usize,
    /// A larger entry is not kept. Must not exceed `bytes_max`.
    pub entry_bytes_max: usize,
    /// An older entry is encoded again, even at the same revision.
    pub age_max: Duration,
}

/// A map that evicts the least recently used entries. Values must be cheap to clone.
pub struct Cache<K, V> {
    limits: CacheLimits,
    value_bytes: fn(&V) -> usize,
    state: Mutex<State<K, V>>,
}

struct State<K, V> {
    entries: HashMap<K, Entry<V>>,
    /// The sum of the entries' sizes.
    bytes: usize,
    /// Counts uses, to order the entries.
    uses: u64,
}

struct Entry<V> {
    revision: u64,
    /// Empty until a request has encoded the value.
    value: Arc<OnceCell<V>>,
    bytes: usize,
    created_at: Instant,
    last_use: u64,
}

impl<K: Clone + Eq + Hash, V: Clone> Cache<K, V> {
    pub fn new(limits: CacheLimits, value_bytes: fn(&V) -> usize) -> Self {
        Cache { limits, value_bytes, state: Mutex::new(State { entries: HashMap::new(), bytes: 0, uses: 0 }) }
    }

    /// Returns the revision and the value of `key`, which may be outdated.
    pub fn get(&self, key: &K) -> Option<(u64, V)> {
        let state = &mut *self.lock();
        let entry = state.entries.get_mut(key).filter(|entry| self.is_fresh(entry))?;
        state.uses += 1;
        entry.last_use = state.uses;
        Some((entry.revision, entry.value.get()?.clone()))
    }

    /// Returns the value of `key` at `revision`, and calls `encode` if there is none. `key_bytes` is the memory of the key.
    ///
    /// Concurrent requests wait for the first one. If that fails or is cancelled, the next one calls its own `encode`,
    /// or fails as overloaded if it has already waited for `wait_max`.
    pub async fn get_or_encode<F: Future<Output = Result<V, Error>>>(
        &self,
        key: &K,
        key_bytes: usize,
        revision: u64,
        wait_max: Duration,
        encode: impl FnOnce() -> F,
    ) -> Result<V, Error> {
        let (cell, begun) = (self.cell(key, key_bytes, revision), Instant::now());
        let fill = || async {
            if begun.elapsed() >= wait_max {
                let what = "responses waiting to be encoded".into();
                return Err(Error::from(consensus::Error::Overloaded { what }));
            }
            let value = encode().await?;
            self.grow(key, revision, (self.value_bytes)(&value));
            Ok(value)
        };
        cell.get_or_try_init(fill).await.cloned()
    }

    /// Adds `bytes` to the size of the entry of `key`, if it is still at `revision`.
    pub fn grow(&self, key: &K, revision: u64, bytes: usize) {
        let state = &mut *self.lock();
        let Some(entry) = state.entries.get_mut(key).filter(|entry| entry.revision == revision) else {
            return;
        };
        if entry.bytes + bytes > self.limits.entry_bytes_max {
            state.bytes -= entry.bytes;
            state.entries.remove(key);
            return;
        }
        state.uses += 1;
        entry.last_use = state.uses;
        entry.bytes += bytes;
        state.bytes += bytes;
        self.evict(state);
    }

    /// Returns the cell for the value of `key` at `revision`, and creates an empty one if necessary.
    fn cell(&self, key: &K, key_bytes: usize, revision: u64) -> Arc<OnceCell<V>> {
        let state = &mut *self.lock();
        match state.entries.get(key).filter(|entry| self.is_fresh(entry)) {
            Some(entry) if entry.revision == revision => return entry.value.clone(),
            // A slow request must not replace a newer value.
            Some(entry) if entry.revision > revision => return Arc::default(),
            _ => {}
        }
        state.uses += 1;
        let (value, created_at) = (Arc::new(OnceCell::new()), Instant::now());
        let entry =
            Entry { revision, value: value.clone(), bytes: key_bytes, created_at, last_use: state.uses };
        state.bytes += key_bytes;
        state.bytes -= state.entries.insert(key.clone(), entry).map_or(0, |old| old.bytes);
        self.evict(state);
        value
    }

    /// Frees a quarter of a full cache at once, so that the sort is rare. The most recently used entry stays.
    fn evict(&self, state: &mut State<K, V>) {
        if state.bytes <= self.limits.bytes_max {
            return;
        }
        let mut by_use: Vec<_> = state.entries.values().map(|entry| (entry.last_use, entry.bytes)).collect();
        by_use.sort_unstable();
        by_use.pop();
        let mut evicted_until = 0;
        for (last_use, bytes) in by_use {
            if state.bytes <= self.limits.bytes_max / 4 * 3 {
                break;
            }
            state.bytes -= bytes;
            evicted_until = last_use;
        }
        state.entries.retain(|_, entry| entry.last_use > evicted_until);
    }

    fn is_fresh(&self, entry: &Entry<V>) -> bool {
        entry.created_at.elapsed() < self.limits.age_max
    }

    fn lock(&self) -> MutexGuard<'_, State<K, V>> {
        self.state.lock().expect("no code panics while it holds the lock")
    }
}

#[cfg(test)]
mod tests;
