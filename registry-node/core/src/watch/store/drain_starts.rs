//! When this node saw each instance leave the status up. Every node keeps these times, so that the least drain time
//! continues across a change of leader. They are never earlier than the commit of the change.

use std::collections::{BTreeSet, HashMap};

use registry_catalog::{Catalog, Event, EventKind, InstanceId, Status};
use tokio::time::Instant;

/// The start of the drain of each instance that is not up, or that was removed within its least drain time.
#[derive(Debug, Default)]
pub(super) struct DrainStarts {
    starts: HashMap<InstanceId, Instant>,
    /// The removed instances, by the end of their least drain time.
    removed: BTreeSet<(Instant, InstanceId)>,
}

impl DrainStarts {
    /// Starts all drains of a snapshot at `now`, because their real starts are unknown.
    pub(super) fn after_snapshot(catalog: &Catalog, now: Instant) -> Self {
        let draining = catalog.records().filter(|record| record.spec.status != Status::Up);
        Self {
            starts: draining.map(|record| (record.spec.id.clone(), now)).collect(),
            removed: BTreeSet::new(),
        }
    }

    pub(super) fn get(&self, id: &InstanceId) -> Option<Instant> {
        self.starts.get(id).copied()
    }

    /// Follows an event that has led to `catalog`.
    pub(super) fn note(&mut self, event: &Event, catalog: &Catalog) {
        let is_up = event.record.spec.status == Status::Up;
        if is_up && self.starts.is_empty() {
            return;
        }
        let (id, now) = (&event.record.spec.id, Instant::now());
        let was_up = event.previous.as_ref().is_none_or(|previous| previous.spec.status == Status::Up);
        match event.kind {
            _ if is_up => drop(self.starts.remove(id)),
            EventKind::Put if was_up => drop(self.starts.insert(id.clone(), now)),
            EventKind::Put => {}
            EventKind::Delete | EventKind::Expire => {
                let end = self.get(id).unwrap_or(now) + catalog.settings().min_drain(event.service());
                self.removed.insert((end, id.clone()));
            }
        }
        while self.removed.first().is_some_and(|(end, _)| *end <= now)
            && let Some((_, id)) = self.removed.pop_first()
        {
            if catalog.get(&id).is_none() {
                self.starts.remove(&id);
            }
        }
    }
}
