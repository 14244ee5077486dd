//! State shared by the watchers of one service: recent events (each encoded once), the snapshot being sent, and the
//! notifier. There is one topic per watched service and one for watchers of all services.

use std::{
    collections::VecDeque,
    ops::Range,
    sync::{Arc, Mutex, OnceLock, Weak},
};

use bytes::Bytes;
use registry_catalog::{Event, Record, ServiceName};

use super::{Batch, Slice, fanout::Fanout};
use crate::ordered_watch;

/// The number of batches that a topic caches. A watcher that is further behind reads the event history directly and
/// does not share encodings.
const RECENT_MAX: usize = 1_024;

/// The maximum bytes of records in one snapshot part. Well below gRPC's default message limit of 4 MiB, and small
/// enough not to block the connection's other streams for long.
const PART_BYTES: usize = 256 << 10;

/// A batch filtered for one topic, with its cached encoding.
#[derive(Debug)]
pub struct Shared {
    batch: Arc<Batch>,
    /// The result of [`Batch::bytes`], which every watcher needs.
    pub(super) bytes: usize,
    wire: OnceLock<Bytes>,
}

impl Shared {
    /// Wraps a batch without encoding it.
    pub fn new(batch: Arc<Batch>) -> Self {
        Self { bytes: batch.bytes(), batch, wire: OnceLock::new() }
    }

    /// Returns the batch, which has at least one event.
    pub fn batch(&self) -> &Batch {
        &self.batch
    }

    /// Returns the encoded batch, calling `encode` on first use.
    pub fn wire(&self, encode: impl FnOnce(&Batch) -> Bytes) -> &Bytes {
        self.wire.get_or_init(|| encode(&self.batch))
    }
}

/// The records of one or all services at one revision, split into parts that are each encoded once.
#[derive(Debug)]
pub struct Snapshot {
    /// The revision of the records.
    pub revision: u64,
    records: Vec<Arc<Record>>,
    parts: Vec<(Range<usize>, OnceLock<Bytes>)>,
}

impl Snapshot {
    /// Creates a snapshot of `records` at `revision`.
    pub fn new(revision: u64, records: Vec<Arc<Record>>) -> Self {
        let mut parts = Vec::new();
        let (mut first, mut bytes) = (0, 0);
        for (index, record) in records.iter().enumerate() {
            let size = record.spec.bytes();
            if bytes + size > PART_BYTES && bytes > 0 {
                parts.push((first..index, OnceLock::new()));
                (first, bytes) = (index, 0);
            }
            bytes += size;
        }
        parts.push((first..records.len(), OnceLock::new()));
        Self { revision, records, parts }
    }

    /// Returns the number of parts. There is always at least one, which may be empty.
    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    /// Returns whether `part` is the first part and whether more parts follow.
    pub fn part_flags(&self, part: usize) -> (bool, bool) {
        (part == 0, part + 1 < self.parts())
    }

    /// The records of a part.
    pub fn part(&self, part: usize) -> &[Arc<Record>] {
        &self.records[self.parts[part].0.clone()]
    }

    /// Returns the encoded part, calling `encode` on first use.
    pub fn wire(&self, part: usize, encode: impl FnOnce(&[Arc<Record>]) -> Bytes) -> &Bytes {
        self.parts[part].1.get_or_init(|| encode(self.part(part)))
    }
}

/// The recent events of one or all services.
#[derive(Debug)]
pub struct Topic {
    service: Option<ServiceName>,
    /// `recent` contains every matching event after this revision.
    after: u64,
    /// Batches in strictly increasing revision order.
    recent: VecDeque<Arc<Shared>>,
    fanout: Fanout,
    /// The number of watchers.
    pub watchers: usize,
    /// The snapshot that is currently being sent, if any.
    pub snapshot: Mutex<Weak<Snapshot>>,
}

impl Topic {
    /// Creates a topic that caches events after `revision`.
    pub fn new(service: Option<ServiceName>, revision: u64) -> Self {
        Self {
            service,
            after: revision,
            recent: VecDeque::new(),
            fanout: Fanout::new(revision),
            watchers: 0,
            snapshot: Mutex::default(),
        }
    }

    /// Returns the channel that wakes the topic's watchers.
    pub fn notifier(&self) -> &ordered_watch::Sender<u64> {
        self.fanout.notifier()
    }

    /// Returns the channel on which a new watcher waits.
    pub fn subscribe(&self) -> ordered_watch::Receiver<u64> {
        self.fanout.subscribe()
    }

    /// Caches the matching events of `batch`. Returns whether there were any.
    pub fn push(&mut self, batch: &Arc<Batch>) -> bool {
        let Some(batch) = filtered(batch, self.service.as_ref()) else { return false };
        self.recent.push_back(Arc::new(Shared::new(batch)));
        if self.recent.len() > RECENT_MAX {
            self.forget_oldest();
        }
        true
    }

    /// Drops batches up to `revision`, so that the history's memory limit also bounds the topic.
    pub fn forget_until(&mut self, revision: u64) {
        while self.recent.front().is_some_and(|shared| shared.batch.revision <= revision) {
            self.forget_oldest();
        }
    }

    /// Clears the cache and restarts it at `revision`.
    pub fn reset(&mut self, revision: u64) {
        self.recent.clear();
        self.after = revision;
    }

    /// Returns the batches after `revision`, or `None` if the cache does not reach back that far.
    pub fn since(&self, revision: u64) -> Option<impl Iterator<Item = &Arc<Shared>>> {
        let start = self.recent.partition_point(|shared| shared.batch.revision <= revision);
        (revision >= self.after).then(|| self.recent.range(start..))
    }

    fn forget_oldest(&mut self) {
        if let Some(shared) = self.recent.pop_front() {
            self.after = shared.batch.revision;
        }
    }
}

/// Filters a slice of the history by `service`. Returns `None` if the slice is compacted.
pub fn select<'a>(
    slice: Slice<'a>,
    service: Option<&'a ServiceName>,
) -> Option<impl Iterator<Item = Arc<Shared>> + 'a> {
    match slice {
        Slice::Compacted { .. } => None,
        Slice::Batches(batches) => Some(
            batches
                .filter_map(move |batch| filtered(batch, service))
                .map(|batch| Arc::new(Shared::new(batch))),
        ),
    }
}

/// Filters `batch` by `service`. Returns `None` if no event matches.
fn filtered(batch: &Arc<Batch>, service: Option<&ServiceName>) -> Option<Arc<Batch>> {
    let Some(service) = service else { return Some(batch.clone()) };
    let concerns = |event: &&Event| event.record.service() == service;
    match batch.events.iter().filter(concerns).count() {
        0 => None,
        all if all == batch.events.len() => Some(batch.clone()),
        _ => {
            let events = batch.events.iter().filter(concerns).cloned().collect();
            Some(Arc::new(Batch { revision: batch.revision, events }))
        }
    }
}
