//! The encoded full list and delta. Every client polls one of them, and they change only with the catalog's revision.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use registry_core::{
    consensus,
    registry::{Error, Visibility},
};
use registry_formats::eureka::Format;
use tokio::{
    sync,
    time::{Instant, timeout},
};

/// Maximum number of responses. Each set of grants has up to eight: two lists, two formats, with and without gzip.
const ENTRIES_MAX: usize = 64;
/// Maximum total size of the responses. A larger response is encoded for each request.
const BYTES_MAX: usize = 64 << 20;
/// Maximum age of a response. An older delta would still be correct, but would repeat changes that have left its window.
const AGE_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum List {
    All,
    Delta,
}

/// Everything but the revision that a response depends on.
#[derive(PartialEq, Eq)]
pub struct Key {
    pub visibility: Visibility,
    pub list: List,
    pub format: Format,
    pub gzip: bool,
}

#[derive(Clone)]
pub struct Encoded {
    /// The revision of the lookup that preceded the encoding.
    pub revision: u64,
    pub body: Bytes,
}

/// At a limit, the oldest response is evicted.
pub struct Cache<K = Key> {
    /// Oldest first, each with the time of its insertion.
    entries: Mutex<VecDeque<(K, Encoded, Instant)>>,
    encoding: sync::Mutex<()>,
}

impl<K> Default for Cache<K> {
    fn default() -> Self {
        Cache { entries: Mutex::default(), encoding: sync::Mutex::default() }
    }
}

impl<K: PartialEq> Cache<K> {
    pub fn get(&self, key: &K, now: Instant) -> Option<Encoded> {
        let mut entries = self.lock();
        entries.retain(|(_, _, inserted)| now.duration_since(*inserted) < AGE_MAX);
        entries.iter().find(|(other, ..)| other == key).map(|(_, encoded, _)| encoded.clone())
    }

    pub fn insert(&self, key: K, encoded: Encoded, now: Instant) {
        let mut entries = self.lock();
        entries.retain(|(other, ..)| *other != key);
        if encoded.body.len() > BYTES_MAX {
            return;
        }
        entries.push_back((key, encoded, now));
        while entries.len() > ENTRIES_MAX
            || entries.iter().map(|(_, encoded, _)| encoded.body.len()).sum::<usize>() > BYTES_MAX
        {
            entries.pop_front();
        }
    }

    /// Waits until no other request encodes a list, so that the requests after a change share one encoding.
    pub async fn wait_for_turn(&self, limit: Duration) -> Result<sync::MutexGuard<'_, ()>, Error> {
        let overloaded =
            |_| consensus::Error::Overloaded { what: "Eureka lists waiting to be encoded".into() }.into();
        timeout(limit, self.encoding.lock()).await.map_err(overloaded)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(K, Encoded, Instant)>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_bounded_by_count_size_and_age() {
        let (cache, now) = (Cache::<usize>::default(), Instant::now());
        let zeros = Bytes::from(vec![0; BYTES_MAX + 1]);
        let insert =
            |key, revision, bytes| cache.insert(key, Encoded { revision, body: zeros.slice(..bytes) }, now);
        let revision = |key| cache.get(&key, now).map(|encoded| encoded.revision);

        (0..=ENTRIES_MAX).for_each(|key| insert(key, 1, 1));
        assert_eq!((revision(0), revision(1)), (None, Some(1)));
        insert(2, 5, 1);
        assert_eq!((revision(1), revision(2)), (Some(1), Some(5)), "a replacement evicts nothing");
        insert(2, 6, BYTES_MAX + 1);
        assert_eq!(
            (revision(1), revision(2)),
            (Some(1), None),
            "an oversized response evicts only its own key"
        );
        insert(2, 7, BYTES_MAX);
        assert_eq!((revision(ENTRIES_MAX), revision(2)), (None, Some(7)));
        assert!(cache.get(&2, now + AGE_MAX).is_none());
    }
}
