//! The recent changes of keys, for watches and for the later pages of a list. Does no I/O.
//!
//! Large values have a budget of their own. When it is spent, their oldest changes lose their contents and keep their
//! keys, so a client that writes large values does not shorten the history of other keys.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use failpoints::Bug;
use registry_catalog::keys::{Entry, Key, KeyEvent, Keys};

/// The memory for changes, and again for their large values.
const BYTES_MAX: usize = 8 << 20;
/// A value above this size is large.
const SMALL_BYTES_MAX: usize = 16 << 10;
/// The size of a change besides its key and value, in memory or in a response.
const OVERHEAD_BYTES: usize = 192;
/// A response ends with the revision that takes it past this size.
const RESPONSE_BYTES: usize = 1 << 20;
/// A larger response is not sent. gRPC clients accept 4 MiB by default.
const RESPONSE_BYTES_MAX: usize = 3 << 20;

/// The keys that a watch follows.
#[derive(Clone, Debug)]
pub enum KeySelector {
    /// One key.
    Key(Key),
    /// The keys that start with this text.
    Prefix(Key),
}

impl KeySelector {
    fn matches(&self, key: &str) -> bool {
        match self {
            KeySelector::Key(own) => **own == *key,
            KeySelector::Prefix(prefix) => key.starts_with(&**prefix),
        }
    }

    /// Returns a revision after which the keys have not changed.
    pub(crate) fn index(&self, keys: &Keys) -> u64 {
        match self {
            KeySelector::Key(key) => keys.key_revision(key),
            KeySelector::Prefix(prefix) => keys.prefix_revision(prefix),
        }
    }

    /// Returns whether a reader at the revision `after` may need changes from the history up to the revision `floor`.
    pub(crate) fn reaches_below(&self, keys: &Keys, after: u64, floor: u64) -> bool {
        // The first change has the revision 2, so a reader at 0 misses no more than one at 1.
        after.max(1) < floor && self.index(keys) > after
    }
}

/// The response to a watch.
#[derive(Clone, Debug)]
pub struct KeyChanges {
    /// The revision up to which `events` are complete.
    pub revision: u64,
    /// The changes with their revisions, oldest first.
    pub events: Vec<(u64, KeyEvent)>,
    /// Whether the changes are not available, so that the client must read the keys again.
    pub compacted: bool,
}

impl KeyChanges {
    /// The response keeps the client's revision, so that a client that ignores the flag cannot skip changes.
    pub(crate) fn compacted(after: u64) -> KeyChanges {
        KeyChanges { revision: after, events: Vec::new(), compacted: true }
    }

    /// Returns whether it is certain that nothing has changed.
    pub(crate) fn is_unchanged(&self) -> bool {
        self.events.is_empty() && !self.compacted
    }
}

#[derive(Debug, Default)]
pub(crate) struct KeyHistory {
    changes: VecDeque<Change>,
    /// `changes` has every change after this revision.
    floor: u64,
    /// No change before this position has a large value.
    trimmed: usize,
    small_bytes: usize,
    large_bytes: usize,
}

#[derive(Debug)]
struct Change {
    revision: u64,
    event: KeyEvent,
    /// Whether the event has lost its entries.
    is_trimmed: bool,
}

impl Change {
    /// Returns its share of each budget. Successive changes of a key share an entry, so only one of the two counts.
    fn bytes(&self) -> (usize, usize) {
        let KeyEvent { key, entry, previous } = &self.event;
        let (fixed, value) = (OVERHEAD_BYTES + key.len(), value_bytes(entry).max(value_bytes(previous)));
        if value > SMALL_BYTES_MAX { (fixed, value) } else { (fixed + value, 0) }
    }
}

fn value_bytes(entry: &Option<Arc<Entry>>) -> usize {
    entry.as_ref().map_or(0, |entry| entry.value.len())
}

impl KeyHistory {
    pub fn starting_after(revision: u64) -> KeyHistory {
        KeyHistory { floor: revision, ..KeyHistory::default() }
    }

    pub fn bytes(&self) -> usize {
        self.small_bytes + self.large_bytes
    }

    pub fn push(&mut self, revision: u64, event: KeyEvent) {
        let change = Change { revision, event, is_trimmed: false };
        let (small, large) = change.bytes();
        self.small_bytes += small;
        self.large_bytes += large;
        self.changes.push_back(change);
        while self.small_bytes > BYTES_MAX {
            let oldest = self.changes.pop_front().expect("the bytes belong to changes");
            let (small, large) = oldest.bytes();
            self.small_bytes -= small;
            self.large_bytes -= large;
            (self.floor, self.trimmed) = (oldest.revision, self.trimmed.saturating_sub(1));
        }
        while self.large_bytes > BYTES_MAX {
            let change = &mut self.changes[self.trimmed];
            self.trimmed += 1;
            if let (_, large @ 1..) = change.bytes() {
                self.large_bytes -= large;
                (change.event.entry, change.event.previous, change.is_trimmed) = (None, None, true);
            }
        }
    }

    /// Returns the first changes after the revision `after` of the selected keys that are `visible`.
    pub fn changes(
        &self,
        keys: &Keys,
        selector: &KeySelector,
        after: u64,
        visible: impl Fn(&str) -> bool,
    ) -> KeyChanges {
        let Some(changes) = self.since(keys, selector, after) else { return KeyChanges::compacted(after) };
        let (mut events, mut bytes, mut last) = (Vec::new(), 0, after);
        for Change { revision, event, is_trimmed } in changes.filter(|change| visible(&change.event.key)) {
            if bytes >= RESPONSE_BYTES && *revision > last {
                return KeyChanges { revision: last, events, compacted: false };
            }
            bytes += OVERHEAD_BYTES + 2 * event.key.len() + value_bytes(&event.entry);
            if *is_trimmed || bytes > RESPONSE_BYTES_MAX {
                return KeyChanges::compacted(after);
            }
            last = *revision;
            if event.entry.is_some() || !failpoints::is(Bug::KeyWatchSkipsDeletes) {
                events.push((last, event.clone()));
            }
        }
        KeyChanges { revision: keys.revision(), events, compacted: false }
    }

    /// Returns the first `count` entries with `prefix` after the key `after`, as they were at `revision`. Returns `None`
    /// if that is no longer known.
    pub fn list_at(
        &self,
        keys: &Keys,
        revision: u64,
        prefix: &str,
        after: &str,
        count: usize,
    ) -> Option<Vec<Arc<Entry>>> {
        let (selector, mut first_changes) = (KeySelector::Prefix(prefix.into()), BTreeMap::new());
        for change in self.since(keys, &selector, revision)?.filter(|change| *change.event.key > *after) {
            first_changes.entry(&*change.event.key).or_insert(change);
        }
        if first_changes.values().any(|change| change.is_trimmed) {
            return None;
        }
        let current = keys.list(prefix, Some(after).filter(|after| *after >= prefix));
        let unchanged = current.filter(|entry| !first_changes.contains_key(&*entry.key)).take(count);
        let replaced = first_changes.values().filter_map(|change| change.event.previous.as_ref()).take(count);
        let mut entries = Vec::from_iter(unchanged.cloned().chain(replaced.cloned()));
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        entries.truncate(count);
        Some(entries)
    }

    /// Returns `None` if a change of the selected keys may be missing.
    fn since<'a>(
        &'a self,
        keys: &Keys,
        selector: &'a KeySelector,
        after: u64,
    ) -> Option<impl Iterator<Item = &'a Change> + use<'a>> {
        if selector.reaches_below(keys, after, self.floor) {
            return None;
        }
        let start = self.changes.partition_point(|change| change.revision <= after);
        Some(self.changes.range(start..).filter(move |change| selector.matches(&change.event.key)))
    }
}
