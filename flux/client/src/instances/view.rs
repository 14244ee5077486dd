//! A local copy of the catalog, built from watch updates.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::{EventKind, Instance, Update};

#[cfg(test)]
mod tests;

/// A local copy of the watched instances at one revision.
///
/// Start with `View::default()` and [`apply`](View::apply) every [`Update`] of one [`Watch`](crate::Watch), in order.
#[doc(alias = "cache")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// `instances` reflects all events up to this revision. It decreases only on a reset from another cluster or history.
    revision: u64,
    instances: BTreeMap<String, Arc<Instance>>,
}

impl View {
    /// Applies an update. Returns whether any instance was added, changed or removed.
    ///
    /// Events at or below the view's revision are skipped, so applying the same update twice is harmless.
    pub fn apply(&mut self, update: &Update) -> bool {
        match update {
            Update::Reset { revision, instances } => self.replace(*revision, instances),
            Update::Events { revision, events } => {
                let held = self.revision;
                let fresh = events.iter().filter(|event| event.revision > held);
                let changed = fresh.fold(false, |changed, event| {
                    match event.kind {
                        EventKind::Put => {
                            self.instances.insert(event.instance.id.clone(), Arc::clone(&event.instance));
                        }
                        EventKind::Delete | EventKind::Expire => {
                            return self.instances.remove(&event.instance.id).is_some() || changed;
                        }
                    }
                    true
                });
                self.revision = held.max(*revision);
                changed
            }
            Update::Progress { revision } => {
                self.revision = self.revision.max(*revision);
                false
            }
        }
    }

    /// Returns the revision that the view reflects, or 0 before the first update.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the instances by id, in every [`Status`](crate::Status).
    pub fn instances(&self) -> &BTreeMap<String, Arc<Instance>> {
        &self.instances
    }

    fn replace(&mut self, revision: u64, instances: &[Arc<Instance>]) -> bool {
        let fresh: BTreeMap<_, _> = instances.iter().map(|i| (i.id.clone(), Arc::clone(i))).collect();
        let changed = fresh != self.instances;
        self.revision = revision;
        self.instances = fresh;
        changed
    }
}
