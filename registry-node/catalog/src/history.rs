//! A bounded buffer of recent events, ordered by revision, from which watchers resume.
//!
//! Each node has one buffer, and a watcher is a cursor into it. Evicted events cannot be replayed, so a watcher that is
//! further behind restarts from a snapshot.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use failpoints::Bug;

use crate::{Event, EventKind, Foreign, InstanceId, Record};

/// Memory limit of the history. With 300-byte records it holds at least the last 50 000 changes.
pub const BYTES_MAX: usize = 64 << 20;

/// Maximum number of batches. It bounds the overhead that the size estimate misses.
pub const BATCHES_MAX: usize = 1 << 17;

/// The events of one revision. A batch is never empty.
#[derive(Debug, PartialEq, Eq)]
pub struct Batch {
    /// The revision of all events in the batch.
    pub revision: u64,
    /// The events, in order. There are several if several leases expire or an instance moves to another service.
    pub events: Vec<Event>,
}

impl Batch {
    /// Estimates the memory that the batch keeps alive.
    pub fn bytes(&self) -> usize {
        /// A record's fixed fields, provenance and containers, plus allocator overhead for a dozen strings.
        const OVERHEAD: usize = 704;
        /// A metadata pair's slice entry, plus allocator overhead for two strings.
        const PAIR: usize = 64;
        /// A tag's vector entry, plus allocator overhead.
        const TAG: usize = 32;
        let record = |Record { spec, .. }: &Record| {
            let foreign = spec.foreign.as_ref().map_or(0, |foreign| {
                size_of::<Foreign>()
                    + PAIR * foreign.attributes.len()
                    + size_of_val(foreign.checks.as_slice())
            });
            OVERHEAD + PAIR * spec.metadata.len() + TAG * spec.tags.len() + foreign + spec.bytes()
        };
        // Count the previous record too. An earlier event often shares it, but that event is evicted first.
        let event = |event: &Event| {
            let previous = event.previous.as_deref().map_or(0, record);
            record(&event.record) + previous + event.cause.by.len() + event.cause.why.len()
        };
        self.events.iter().map(event).sum()
    }
}

/// The result of reading the history after a revision.
#[derive(Debug)]
pub enum Slice<'a> {
    /// All later batches, in order. May be empty.
    Batches(std::collections::vec_deque::Iter<'a, Arc<Batch>>),
    /// Some of the requested batches were evicted. Only those after `compact_revision` remain.
    Compacted {
        /// The newest evicted revision.
        compact_revision: u64,
    },
}

/// The event history of a node.
#[derive(Debug)]
pub struct History {
    /// In strictly increasing revision order, all after `compact_revision`.
    batches: VecDeque<Arc<Batch>>,
    /// The [`Batch::bytes`] of each batch.
    sizes: VecDeque<usize>,
    bytes: usize,
    compact_revision: u64,
    last_revision: u64,
    bytes_max: usize,
    batches_max: usize,
}

impl Default for History {
    fn default() -> History {
        History::new()
    }
}

impl History {
    /// Creates an empty history at revision 0 with the default limits.
    pub fn new() -> History {
        History::with_bounds(BYTES_MAX, BATCHES_MAX)
    }

    /// Creates an empty history with the given limits. The newest batch is always kept, regardless of its size.
    pub fn with_bounds(bytes_max: usize, batches_max: usize) -> History {
        let (batches, sizes) = (VecDeque::new(), VecDeque::new());
        History { batches, sizes, bytes: 0, compact_revision: 0, last_revision: 0, bytes_max, batches_max }
    }

    /// Appends a batch and evicts the oldest batches until the limits are met.
    ///
    /// # Panics
    /// Panics if the batch's revision is not greater than the last one. The catalog assigns revisions in order.
    pub fn push(&mut self, batch: Arc<Batch>) {
        let (revision, last) = (batch.revision, self.last_revision);
        assert!(revision > last, "revision {revision} pushed after {last}");
        self.last_revision = revision;
        let bytes = batch.bytes();
        self.bytes += bytes;
        self.sizes.push_back(bytes);
        self.batches.push_back(batch);
        while (self.bytes > self.bytes_max || self.batches.len() > self.batches_max) && self.batches.len() > 1
        {
            self.evict_oldest();
        }
    }

    /// Returns the batches after `after_revision`. The result is empty for a future revision.
    pub fn since(&self, after_revision: u64) -> Slice<'_> {
        let early = u64::from(failpoints::is(Bug::CompactionOffByOne));
        if after_revision.saturating_add(early) < self.compact_revision {
            return Slice::Compacted { compact_revision: self.compact_revision };
        }
        let start = self.batches.partition_point(|batch| batch.revision <= after_revision);
        Slice::Batches(self.batches.range(start..))
    }

    /// Returns the newest revision that can no longer be replayed.
    pub fn compact_revision(&self) -> u64 {
        self.compact_revision
    }

    /// Returns the newest known revision, whether or not it can be replayed.
    pub fn last_revision(&self) -> u64 {
        self.last_revision
    }

    /// Returns the total [`Batch::bytes`] of the retained batches.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the number of retained batches.
    pub fn len(&self) -> usize {
        self.batches.len()
    }

    /// Returns whether no batch is retained.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Clears the history and restarts it at `revision`, after a snapshot has replaced the catalog.
    pub fn reset(&mut self, revision: u64) {
        self.batches.clear();
        self.sizes.clear();
        self.bytes = 0;
        self.compact_revision = revision;
        self.last_revision = revision;
    }

    fn evict_oldest(&mut self) {
        if let (Some(batch), Some(bytes)) = (self.batches.pop_front(), self.sizes.pop_front()) {
            self.bytes -= bytes;
            self.compact_revision = batch.revision;
        }
    }
}

/// Undoes `batches` on `records` and returns the earlier records. `batches` must contain every change since that state.
pub fn rewind<'a>(
    records: impl IntoIterator<Item = &'a Arc<Record>>,
    batches: &[Arc<Batch>],
) -> BTreeMap<InstanceId, Arc<Record>> {
    let mut records: BTreeMap<_, _> =
        records.into_iter().map(|record| (record.spec.id.clone(), record.clone())).collect();
    let newest_first = batches.iter().rev().flat_map(|batch| batch.events.iter().rev());
    for event in newest_first {
        let before = match event.kind {
            EventKind::Put => event.previous.as_ref(),
            EventKind::Delete | EventKind::Expire => Some(&event.record),
        };
        match before {
            Some(record) => records.insert(record.spec.id.clone(), record.clone()),
            None => records.remove(&event.record.spec.id),
        };
    }
    records
}

#[cfg(test)]
mod tests;
