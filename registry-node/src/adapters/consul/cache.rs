//! Keeps the encoded response of each recent read until its index changes.
//!
//! The cache never decides what is current: a read first asks the registry for the index. Requests for the same key and
//! index share one entry, so a change that wakes thousands of blocking queries is encoded once.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use tokio::sync::OnceCell;

/// Maximum size of the cache, with its keys. It holds the health responses of about 30,000 instances.
pub const BYTES_MAX: usize = 32 << 20;

/// The response to one read at one index. The first request that needs a body fills it in.
pub struct Entry {
    pub index: u64,
    pub plain: OnceCell<Bytes>,
    /// `None` if the body is too small to compress.
    pub gzip: OnceCell<Option<Bytes>>,
}

/// A map of entries that evicts the least recently used ones.
pub struct Cache<K> {
    bytes_max: usize,
    state: Mutex<State<K>>,
}

struct State<K> {
    slots: HashMap<K, Slot>,
    /// The sum of the slots' sizes.
    bytes: usize,
    /// Counts uses, to order the slots.
    uses: u64,
}

struct Slot {
    entry: Arc<Entry>,
    bytes: usize,
    last_use: u64,
}

impl<K: Clone + Eq + Hash> Cache<K> {
    pub fn new(bytes_max: usize) -> Cache<K> {
        Cache { bytes_max, state: Mutex::new(State { slots: HashMap::new(), bytes: 0, uses: 0 }) }
    }

    /// Returns the entry of `key`, whatever its index.
    pub fn get(&self, key: &K) -> Option<Arc<Entry>> {
        let state = &mut *self.lock();
        let slot = state.slots.get_mut(key)?;
        state.uses += 1;
        slot.last_use = state.uses;
        Some(slot.entry.clone())
    }

    /// Returns the entry of `key` at `index`, and creates an empty one if necessary. `key_bytes` is the memory of the key.
    pub fn entry(&self, key: &K, key_bytes: usize, index: u64) -> Arc<Entry> {
        let state = &mut *self.lock();
        let current = state.slots.get(key).map(|slot| &slot.entry);
        if let Some(entry) = current.filter(|entry| entry.index == index) {
            return entry.clone();
        }
        let entry = Arc::new(Entry { index, plain: OnceCell::new(), gzip: OnceCell::new() });
        // A slow request must not replace a newer response.
        if current.is_none_or(|current| current.index < index) {
            state.uses += 1;
            let slot = Slot { entry: entry.clone(), bytes: key_bytes, last_use: state.uses };
            state.bytes += key_bytes;
            state.bytes -= state.slots.insert(key.clone(), slot).map_or(0, |old| old.bytes);
            self.evict(state);
        }
        entry
    }

    /// Counts a body of `bytes` that is being added to `entry`. An entry larger than half of the cache is dropped, so
    /// that it does not evict all others.
    pub fn grow(&self, key: &K, entry: &Arc<Entry>, bytes: usize) {
        let state = &mut *self.lock();
        let Some(slot) = state.slots.get_mut(key).filter(|slot| Arc::ptr_eq(&slot.entry, entry)) else {
            return;
        };
        if slot.bytes + bytes > self.bytes_max / 2 {
            state.bytes -= slot.bytes;
            state.slots.remove(key);
            return;
        }
        slot.bytes += bytes;
        state.bytes += bytes;
        self.evict(state);
    }

    /// Frees a quarter of a full cache at once, so that the sort is rare.
    fn evict(&self, state: &mut State<K>) {
        if state.bytes <= self.bytes_max {
            return;
        }
        let mut by_use: Vec<_> = state.slots.values().map(|slot| (slot.last_use, slot.bytes)).collect();
        by_use.sort_unstable();
        let mut evicted_until = 0;
        for (last_use, bytes) in by_use {
            if state.bytes <= self.bytes_max / 4 * 3 {
                break;
            }
            state.bytes -= bytes;
            evicted_until = last_use;
        }
        state.slots.retain(|_, slot| slot.last_use > evicted_until);
    }

    fn lock(&self) -> MutexGuard<'_, State<K>> {
        self.state.lock().expect("no code panics while it holds the lock")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(cache: &Cache<u32>, key: u32, index: u64, body_bytes: usize) -> Arc<Entry> {
        let entry = cache.entry(&key, 10, index);
        cache.grow(&key, &entry, body_bytes);
        entry
    }

    #[test]
    fn an_entry_is_shared_until_a_newer_index_replaces_it() {
        let cache = Cache::new(1_000);
        let first = add(&cache, 1, 5, 90);
        assert!(Arc::ptr_eq(&first, &cache.entry(&1, 10, 5)));
        assert_eq!(add(&cache, 1, 4, 200).index, 4);
        assert_eq!((cache.get(&1).map(|entry| entry.index), cache.lock().bytes), (Some(5), 100));
        add(&cache, 1, 6, 40);
        cache.grow(&1, &first, 300);
        assert_eq!((cache.get(&1).map(|entry| entry.index), cache.lock().bytes), (Some(6), 50));
    }

    #[test]
    fn the_size_is_bounded_and_entries_in_use_stay() {
        let cache = Cache::new(1_000);
        for key in 0..100 {
            add(&cache, key, 1, 90);
            assert!(cache.get(&0).is_some() && cache.get(&key).is_some());
            let state = cache.lock();
            assert!(state.bytes <= 1_000);
            assert_eq!(state.bytes, state.slots.values().map(|slot| slot.bytes).sum::<usize>());
        }
        assert!(cache.get(&1).is_none());
        add(&cache, 500, 1, 600);
        assert!(cache.get(&500).is_none() && cache.get(&0).is_some());
    }
}
