//! Reads of the past, served from the event history.

use std::sync::Arc;

use registry_catalog::{
    Event, InstanceId, Record, ServiceName,
    history::{self, Batch, Slice},
};

use super::WatchableStore;

/// What came after a revision.
#[derive(Debug)]
pub enum Changes {
    /// These revisions, in order; none if it is the newest.
    Batches(Vec<Arc<Batch>>),
    /// The ring no longer knows.
    Compacted,
}

/// What is remembered of one instance.
#[derive(Debug)]
pub struct InstanceHistory {
    /// The catalog's revision.
    pub revision: u64,
    /// The record now, if there is one.
    pub record: Option<Arc<Record>>,
    /// The newest changes, oldest first.
    pub events: Vec<Event>,
    /// Whether older ones are remembered, too.
    pub more: bool,
}

impl WatchableStore {
    /// Everything after a revision that the ring still has.
    pub fn since(&self, after_revision: u64) -> Changes {
        match self.state().history.since(after_revision) {
            Slice::Batches(batches) => Changes::Batches(batches.cloned().collect()),
            Slice::Compacted { .. } => Changes::Compacted,
        }
    }

    /// The records as they were right after `revision`, which has been reached, by id; or the oldest revision that
    /// is remembered. Works through all that is registered and remembered: not for a thread that serves others.
    pub fn at(&self, service: Option<&ServiceName>, revision: u64) -> Result<Vec<Arc<Record>>, u64> {
        // Copied out: a catalog that is held while it changes is copied whole.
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

    /// The newest changes of `id`, `limit` at most. Works through all that is remembered: the same holds.
    pub fn past(&self, id: &InstanceId, limit: usize) -> InstanceHistory {
        let (revision, record, batches) = {
            let state = self.state();
            let Slice::Batches(batches) = state.history.since(state.history.compact_revision()) else {
                unreachable!("the ring begins after its compact revision")
            };
            let record = state.catalog.get(id).cloned();
            (state.catalog.revision(), record, batches.cloned().collect::<Vec<_>>())
        };
        let newest_first = batches.iter().rev().flat_map(|batch| batch.events.iter().rev());
        let mut newest_first = newest_first.filter(|event| event.record.spec.id == *id);
        let mut events: Vec<Event> = newest_first.by_ref().take(limit).cloned().collect();
        events.reverse();
        let more = newest_first.next().is_some();
        InstanceHistory { revision, record, events, more }
    }
}
