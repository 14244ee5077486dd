//! Reads at past revisions, served from the event history.

use std::{sync::Arc, time::Duration};

use registry_catalog::{
    Event, InstanceId, Record, ServiceName,
    history::{self, Batch, Slice},
};
use tokio::time::Instant;

use super::WatchableStore;

/// The events after a revision.
#[derive(Debug)]
pub enum Changes {
    /// The batches in revision order. Empty if the requested revision is the latest.
    Batches(Vec<Arc<Batch>>),
    /// The history no longer contains the requested revision.
    Compacted,
}

/// The retained history of one instance.
#[derive(Debug)]
pub struct InstanceHistory {
    /// The catalog's revision.
    pub revision: u64,
    /// The current record, if the instance is registered.
    pub record: Option<Arc<Record>>,
    /// The newest changes, oldest first.
    pub events: Vec<Event>,
    /// Whether the history also contains older events.
    pub more: bool,
}

/// The catalog and its latest changes.
#[derive(Debug)]
pub struct Recent {
    /// The catalog's revision.
    pub revision: u64,
    /// All records, sorted by ID.
    pub records: Vec<Arc<Record>>,
    /// The batches in revision order, or `None` if some of them are no longer known.
    pub batches: Option<Vec<Arc<Batch>>>,
}

impl WatchableStore {
    /// Returns all events after `after_revision`.
    pub fn since(&self, after_revision: u64) -> Changes {
        match self.state().history.since(after_revision) {
            Slice::Batches(batches) => Changes::Batches(batches.cloned().collect()),
            Slice::Compacted { .. } => Changes::Compacted,
        }
    }

    /// Returns the catalog and the changes that this node applied `within` the time before now.
    pub fn recent(&self, within: Duration) -> Recent {
        let state = self.state();
        let revision = state.catalog.revision();
        let before = state.commit_times.revision_before(within, Instant::now(), revision);
        let batches = before.and_then(|before| match state.history.since(before) {
            Slice::Batches(batches) => Some(batches.cloned().collect()),
            Slice::Compacted { .. } => None,
        });
        Recent { revision, records: state.catalog.list(None), batches }
    }

    /// Returns the records at `revision`, sorted by ID. The catalog must have reached `revision`. If it is compacted,
    /// the error is the oldest available revision. Scans the whole catalog and history, so call it on a blocking
    /// thread.
    pub fn at(&self, service: Option<&ServiceName>, revision: u64) -> Result<Vec<Arc<Record>>, u64> {
        let (records, batches) = {
            let state = self.state();
            match state.history.since(revision) {
                Slice::Compacted { compact_revision } => return Err(compact_revision),
                Slice::Batches(batches) => (state.catalog.list(None), batches.cloned().collect::<Vec<_>>()),
            }
        };
        let records = history::rewind(&records, &batches).into_values();
        Ok(records.filter(|record| service.is_none_or(|service| record.service() == service)).collect())
    }

    /// Like [`WatchableStore::at`], but returns only the first `limit` visible records whose ID follows `after`. If
    /// all are visible, the time depends on `limit` and on the changes since `revision`, not on the size of the catalog.
    pub fn page_at(
        &self,
        service: Option<&ServiceName>,
        revision: u64,
        after: Option<&InstanceId>,
        limit: usize,
        visible: impl Fn(&Record) -> bool,
    ) -> Result<Vec<Arc<Record>>, u64> {
        let (records, batches) = {
            let state = self.state();
            let batches: Vec<_> = match state.history.since(revision) {
                Slice::Compacted { compact_revision } => return Err(compact_revision),
                Slice::Batches(batches) => batches.cloned().collect(),
            };
            // Undoing an event removes at most one record, so `limit` of these remain.
            let events: usize = batches.iter().map(|batch| batch.events.len()).sum();
            (state.catalog.list_after(service, after, limit + events, &visible), batches)
        };
        let records = history::rewind(&records, &batches).into_values().filter(|record| {
            after.is_none_or(|after| record.spec.id > *after)
                && service.is_none_or(|service| record.service() == service)
                && visible(record)
        });
        Ok(records.take(limit).collect())
    }

    /// Returns the latest `limit` visible events of `id`. Scans the whole history, so call it on a blocking thread.
    pub fn past(&self, id: &InstanceId, limit: usize, visible: impl Fn(&Event) -> bool) -> InstanceHistory {
        let (revision, record, batches) = {
            let state = self.state();
            let Slice::Batches(batches) = state.history.since(state.history.compact_revision()) else {
                unreachable!("the history starts after its compact revision")
            };
            let record = state.catalog.get(id).cloned();
            (state.catalog.revision(), record, batches.cloned().collect::<Vec<_>>())
        };
        let newest_first = batches.iter().rev().flat_map(|batch| batch.events.iter().rev());
        let mut newest_first = newest_first.filter(|event| event.record.spec.id == *id && visible(event));
        let mut events: Vec<Event> = newest_first.by_ref().take(limit).cloned().collect();
        events.reverse();
        let more = newest_first.next().is_some();
        InstanceHistory { revision, record, events, more }
    }
}
