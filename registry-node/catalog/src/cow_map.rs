//! A sorted map with string keys, whose clones share their entries until they change (copy on write).
//!
//! A snapshot or a backup holds a clone of the catalog while writes continue, and the clone is made under the store's
//! write lock. The entries are therefore kept in reference-counted pages. A clone copies one pointer and one key for
//! each page, and a later write copies only the page that it changes.

use std::{cmp::Ordering, fmt, sync::Arc};

/// Maximum entries in a page. Copying a page takes a few microseconds. Unit tests use a size that they can exceed.
const PAGE_ENTRIES_MAX: usize = if cfg!(test) { 4 } else { 64 };
/// The most entries by which a page's allocation grows. Doubling it would leave a quarter of the memory unused.
const GROWTH_ENTRIES_MAX: usize = 8;
/// A search within a page first compares one key in each run of this many entries.
const RUN_ENTRIES: usize = PAGE_ENTRIES_MAX.isqrt();

/// A sorted map that is cheap to clone.
#[derive(Clone)]
pub struct CowMap<K, V> {
    /// In key order. No page is empty.
    pages: Vec<Page<K, V>>,
    len: usize,
}

#[derive(Clone)]
struct Page<K, V> {
    /// Greater than every key of the earlier pages, and not greater than any key of this page. Unused in the first page.
    lower_bound: K,
    /// In key order.
    entries: Arc<Vec<(K, V)>>,
}

impl<K, V> CowMap<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Iterates in key order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.iter_from(0, 0)
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    fn iter_from(&self, page: usize, index: usize) -> impl Iterator<Item = (&K, &V)> {
        let entries = self.pages[page..].iter().flat_map(|page| page.entries.iter());
        entries.skip(index).map(|(key, value)| (key, value))
    }
}

impl<K: AsRef<str> + Clone, V: Clone> CowMap<K, V> {
    pub fn get(&self, key: impl AsRef<str>) -> Option<&V> {
        let (page, index) = self.find(key).ok()?;
        Some(&self.pages[page].entries[index].1)
    }

    pub fn get_mut(&mut self, key: impl AsRef<str>) -> Option<&mut V> {
        let (page, index) = self.find(key).ok()?;
        Some(&mut self.entries_mut(page)[index].1)
    }

    /// Returns the value of `key`, after inserting the result of `new` if there is none.
    pub fn get_or_insert_with(&mut self, key: &K, new: impl FnOnce() -> V) -> &mut V {
        let (page, index) = self.find(key).unwrap_or_else(|gap| self.insert_at(gap, key.clone(), new()));
        &mut self.entries_mut(page)[index].1
    }

    /// Sets the value of `key` and returns the value that it replaces.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok((page, index)) => Some(std::mem::replace(&mut self.entries_mut(page)[index].1, value)),
            Err(gap) => {
                self.insert_at(gap, key, value);
                None
            }
        }
    }

    pub fn remove(&mut self, key: impl AsRef<str>) -> Option<V> {
        let (page, index) = self.find(key).ok()?;
        let (_, value) = self.entries_mut(page).remove(index);
        self.len -= 1;
        if self.pages[page].entries.is_empty() {
            self.pages.remove(page);
        } else {
            self.merge_with_previous(page + 1);
            self.merge_with_previous(page);
        }
        Some(value)
    }

    /// Iterates in key order over the entries whose key is greater than `after`. `None` selects all entries.
    pub fn iter_after<'a>(
        &'a self,
        after: Option<&K>,
    ) -> impl Iterator<Item = (&'a K, &'a V)> + use<'a, K, V> {
        let (page, index) = match after.map(|key| self.find(key)) {
            None => (0, 0),
            Some(Ok((page, index))) => (page, index + 1),
            Some(Err(gap)) => gap,
        };
        self.iter_from(page, index)
    }

    /// Iterates in key order over the entries whose key starts with `prefix`.
    pub fn iter_prefix<P: AsRef<str>>(&self, prefix: P) -> impl Iterator<Item = (&K, &V)> {
        let (Ok((page, index)) | Err((page, index))) = self.find(&prefix);
        self.iter_from(page, index).take_while(move |(key, _)| key.as_ref().starts_with(prefix.as_ref()))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut V> {
        let entries = self.pages.iter_mut().flat_map(|page| Arc::make_mut(&mut page.entries));
        entries.map(|(_, value)| value)
    }

    /// Returns the page and the index of `key`. The error is the position at which it would be inserted.
    fn find(&self, key: impl AsRef<str>) -> Result<(usize, usize), (usize, usize)> {
        let Some((_, later)) = self.pages.split_first() else { return Err((0, 0)) };
        let key = key.as_ref().as_bytes();
        let order = |other: &K| compare(other.as_ref().as_bytes(), key);
        let page = later.partition_point(|page| order(&page.lower_bound).is_le());
        // The page is rarely in the CPU's cache. The loads of a linear search overlap, unlike those of a binary search.
        let entries = self.pages[page].entries.as_slice();
        let runs = entries
            .as_chunks::<RUN_ENTRIES>()
            .0
            .iter()
            .take_while(|run| order(&run[RUN_ENTRIES - 1].0).is_lt());
        for (index, (other, _)) in entries.iter().enumerate().skip(runs.count() * RUN_ENTRIES) {
            match order(other) {
                Ordering::Less => {}
                Ordering::Equal => return Ok((page, index)),
                Ordering::Greater => return Err((page, index)),
            }
        }
        Err((page, entries.len()))
    }

    fn entries_mut(&mut self, page: usize) -> &mut Vec<(K, V)> {
        Arc::make_mut(&mut self.pages[page].entries)
    }

    /// Inserts an entry, splitting its page if that is full. Returns the entry's position.
    fn insert_at(&mut self, (mut page, mut index): (usize, usize), key: K, value: V) -> (usize, usize) {
        const HALF: usize = PAGE_ENTRIES_MAX / 2;
        if self.pages.is_empty() {
            self.pages = vec![Page { lower_bound: key.clone(), entries: Arc::default() }];
        } else if self.pages[page].entries.len() == PAGE_ENTRIES_MAX {
            let lower = self.entries_mut(page);
            let upper = lower.split_off(HALF);
            lower.shrink_to_fit();
            self.pages.insert(page + 1, Page { lower_bound: upper[0].0.clone(), entries: Arc::new(upper) });
            if index > HALF {
                (page, index) = (page + 1, index - HALF);
            }
        }
        let entries = self.entries_mut(page);
        if entries.len() == entries.capacity() {
            entries.reserve_exact(entries.len().clamp(1, GROWTH_ENTRIES_MAX));
        }
        entries.insert(index, (key, value));
        self.len += 1;
        (page, index)
    }

    /// Moves the entries of `page` to the page before it, if both exist and the result is at most half full.
    fn merge_with_previous(&mut self, page: usize) {
        if (1..self.pages.len()).contains(&page)
            && self.pages[page - 1].entries.len() + self.pages[page].entries.len() <= PAGE_ENTRIES_MAX / 2
        {
            let moved = Arc::unwrap_or_clone(self.pages.remove(page).entries);
            self.entries_mut(page - 1).extend(moved);
        }
    }
}

/// Orders byte strings as `Ord` does, eight bytes at a time. Keys are short, so a call to `memcmp` would cost more than
/// the comparison.
#[inline]
fn compare(one: &[u8], other: &[u8]) -> Ordering {
    const WORD: usize = size_of::<u64>();
    let Some(last) = one.len().min(other.len()).checked_sub(WORD) else { return one.iter().cmp(other) };
    let word =
        |bytes: &[u8], at: usize| bytes[at..].first_chunk().map_or(0, |word| u64::from_be_bytes(*word));
    let mut at = 0;
    while at < last && word(one, at) == word(other, at) {
        at += WORD;
    }
    // The last word overlaps bytes that are known to be equal.
    let at = at.min(last);
    (word(one, at), one.len()).cmp(&(word(other, at), other.len()))
}

impl<K, V> Default for CowMap<K, V> {
    fn default() -> Self {
        CowMap { pages: Vec::new(), len: 0 }
    }
}

/// Compares the entries, however they are divided into pages.
impl<K: PartialEq, V: PartialEq> PartialEq for CowMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq> Eq for CowMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for CowMap<K, V> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests;
