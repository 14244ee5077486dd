//! Reads of one key, and lists by prefix.

use std::sync::Arc;

use registry_catalog::{
    Role,
    keys::{Entry, Key, Keys},
};

use super::KeyRead;
use crate::{
    registry::{Answer, Consistency, Error, Registry},
    watch::KeySelector,
};

/// A page ends with the entry that takes it past this size.
const PAGE_BYTES: usize = 1 << 20;
/// The size of an entry in a response, besides its key and value.
const ENTRY_BYTES: usize = 96;
/// An unpaged list of more keys is made on the blocking thread.
const INLINE_KEYS_MAX: usize = 4_096;

/// A request for one page of keys.
#[derive(Clone, Debug)]
pub struct KeyPageRequest {
    /// Empty selects all keys.
    pub prefix: Key,
    /// Applies to the first page.
    pub consistency: Consistency,
    /// Whether the response will omit the values, so that they take no room.
    pub keys_only: bool,
    /// The most entries, at least 1.
    pub size: usize,
    /// The revision and the last key of the previous page.
    pub after: Option<(u64, Key)>,
}

/// A page of keys.
#[derive(Clone, Debug)]
pub struct KeyPage {
    /// The revision of all pages of the list.
    pub revision: u64,
    /// Sorted by key.
    pub entries: Vec<Arc<Entry>>,
    /// Whether another page follows.
    pub more: bool,
    /// The current size of the whole store.
    pub store_bytes: u64,
}

impl Registry {
    /// Reads one key.
    pub async fn get_key(
        &self,
        key: &str,
        consistency: Consistency,
    ) -> Result<Answer<KeyRead<Option<Arc<Entry>>>>, Error> {
        let core = self.authorize_key("get_key", Role::KeyRead, key)?;
        self.fresh_keys(core, "get_key", consistency).await?;
        Ok(core.read_indexed(|keys| (keys.key_revision(key), keys.get(key).cloned())))
    }

    /// Returns all keys with `prefix` that the caller may read, sorted.
    pub async fn list_all_keys(
        &self,
        prefix: &str,
        consistency: Consistency,
    ) -> Result<Answer<KeyRead<Vec<Arc<Entry>>>>, Error> {
        let (core, parts) = self.authorize_prefix("list_keys", prefix)?;
        let (whole, parts) = (prefix.to_owned(), Vec::from_iter(parts.into_iter().map(str::to_owned)));
        self.fresh_keys(core, "list_keys", consistency).await?;
        let list = move |keys: &Keys| KeyRead {
            revision: keys.revision(),
            index: keys.prefix_revision(&whole),
            value: Vec::from_iter(parts.iter().flat_map(|part| keys.list(part, None)).cloned()),
        };
        if core.watchable.read_keys(|keys, _| keys.list(prefix, None).nth(INLINE_KEYS_MAX).is_none()) {
            return Ok(core.read(|catalog| list(catalog.keys())));
        }
        let watchable = core.watchable.clone();
        Ok(core.answer(core.run_blocking(move || list(watchable.catalog().keys())).await?))
    }

    /// Returns a page of the keys that the caller may read. Fails with [`Error::Compacted`] if they have changed too
    /// much since the first page.
    pub async fn list_keys(&self, request: KeyPageRequest) -> Result<Answer<KeyPage>, Error> {
        let KeyPageRequest { prefix, consistency, keys_only, size, after } = request;
        let (core, parts) = self.authorize_prefix("list_keys", &prefix)?;
        let consistency = match &after {
            None => consistency,
            Some((revision, _)) if core.watchable.read_keys(|keys, _| keys.revision() >= *revision) => {
                Consistency::Stale
            }
            Some(_) => Consistency::Linearizable,
        };
        self.fresh_keys(core, "list_keys", consistency).await?;
        let floor = self.key_history_floor();
        let mut page = core.watchable.read_keys(|keys, history| {
            let (revision, after) =
                after.as_ref().map_or((keys.revision(), ""), |(revision, key)| (*revision, &**key));
            if revision > keys.revision() {
                let why = "is not from this cluster: list again from the first page".into();
                return Err(Error::Invalid { field: "page_token".into(), why });
            }
            // A client can make up a page token for any revision.
            if KeySelector::Prefix(prefix.clone()).reaches_below(keys, revision, floor) {
                return Err(Error::Compacted { asked: revision, oldest: floor });
            }
            let mut entries = Vec::new();
            for part in parts {
                let listed =
                    history.list_at(keys, revision, part, after, size.saturating_add(1) - entries.len());
                entries.extend(listed.ok_or(Error::Compacted { asked: revision, oldest: keys.revision() })?);
            }
            Ok(KeyPage { revision, entries, more: false, store_bytes: keys.bytes() })
        })?;
        let mut bytes = 0;
        let fitting = page.entries.iter().take(size).take_while(|entry| {
            let has_room = bytes < PAGE_BYTES;
            bytes += ENTRY_BYTES + entry.key.len() + if keys_only { 0 } else { entry.value.len() };
            has_room
        });
        let count = fitting.count();
        page.more = count < page.entries.len();
        page.entries.truncate(count);
        Ok(core.answer(page))
    }
}
