//! The watchable store: owns the catalog and its event history, applies committed proposals, and wakes the watchers that a
//! change affects.

mod historical;
mod watcher;

use std::{
    collections::HashMap,
    sync::{
        Arc, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use failpoints::Bug;
use registry_catalog::{
    Catalog, Effect, Proposal, ServiceName,
    history::{Batch, History},
};
use tokio::{sync::Semaphore, time::Instant};

pub use self::{
    historical::{Changes, InstanceHistory},
    watcher::{TooManyResets, Update, Watcher},
};
use super::topic::Topic;
use crate::ordered_watch;

/// Snapshots on their way to watchers at once; each may pin the records of another revision.
const SNAPSHOTS_AT_ONCE: usize = 64;

/// Revisions that may be forgotten before topics that nothing concerns forget them as well.
const SWEEP_EVERY: u64 = 4_096;

/// The catalog, its recent changes, and who waits for more. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WatchableStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    state: RwLock<State>,
    /// The catalog's revision, for those who wait.
    revision: ordered_watch::Sender<u64>,
    watchers: AtomicUsize,
    watchers_max: usize,
    /// How often a watcher was called.
    wake_ups: AtomicU64,
    snapshots: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct State {
    /// Shared with snapshots being built; copied on the next write while one is.
    catalog: Arc<Catalog>,
    /// The last log entry that the catalog holds.
    index: u64,
    /// The newest term of which it holds one, and the revision before the first of those.
    term: (u64, u64),
    history: History,
    /// By service, and by none for those who follow all; each has a watcher.
    topics: HashMap<Option<ServiceName>, Topic>,
    /// The ring's compact revision when the topics last forgot what it had forgotten.
    swept: u64,
}

impl WatchableStore {
    /// An empty catalog at revision 0.
    pub fn new(watchers_max: usize) -> Self {
        Self::with_history(watchers_max, History::new())
    }

    /// The same with another ring, which is empty.
    pub fn with_history(watchers_max: usize, history: History) -> Self {
        let (revision, _) = ordered_watch::channel(0);
        Self(Arc::new(Inner {
            state: RwLock::new(State { history, ..State::default() }),
            revision,
            watchers: AtomicUsize::new(0),
            watchers_max,
            wake_ups: AtomicU64::new(0),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_AT_ONCE)),
        }))
    }

    /// Applies the proposals of the log entry at `index`, which is of `term`, and publishes what they changed.
    pub fn apply<'a>(
        &self,
        term: u64,
        index: u64,
        proposals: impl IntoIterator<Item = &'a Proposal>,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let mut notifiers = Vec::new();
        let revision = {
            let mut state = self.write();
            if term > state.term.0 {
                state.term = (term, state.catalog.revision());
            }
            for proposal in proposals {
                let applied = Arc::make_mut(&mut state.catalog).apply(term, proposal);
                if !applied.events.is_empty() {
                    let batch = Arc::new(Batch { revision: applied.revision, events: applied.events });
                    state.notify_topics(&batch, &mut notifiers);
                    state.history.push(batch);
                }
                effects.push(Effect { revision: applied.revision, outcome: applied.outcome });
            }
            state.index = index;
            state.sweep();
            state.catalog.revision()
        };
        self.publish(revision);
        notifiers.iter().for_each(|notifier| notifier.send_replace(revision));
        effects
    }

    /// Notes that nodes were removed from the cluster by the log entry at `index`.
    pub fn retire_nodes(&self, index: u64, ids: impl Iterator<Item = u64>) {
        let mut state = self.write();
        state.index = index;
        ids.for_each(|id| Arc::make_mut(&mut state.catalog).retire_node(id));
    }

    /// Replaces the catalog by a snapshot's of the log up to `index`; watchers behind it start over from it.
    pub fn install(&self, index: u64, catalog: Catalog) {
        let revision = catalog.revision();
        let notifiers: Vec<_> = {
            let mut state = self.write();
            (state.catalog, state.index) = (Arc::new(catalog), index);
            if failpoints::is(Bug::SilentInstall) {
                drop(state);
                return self.publish(revision);
            }
            state.history.reset(revision);
            state.topics.values_mut().for_each(|topic| topic.reset(revision));
            // In one order, so that a simulation can be repeated.
            let mut topics: Vec<_> = state.topics.iter().collect();
            topics.sort_unstable_by_key(|(service, _)| *service);
            topics.into_iter().map(|(_, topic)| topic.notifier().clone()).collect()
        };
        self.publish(revision);
        notifiers.iter().for_each(|notifier| notifier.send_replace(revision));
    }

    fn publish(&self, revision: u64) {
        self.0.revision.send_if_modified(|current| std::mem::replace(current, revision) != revision);
    }

    /// The catalog as it is now.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.state().catalog.clone()
    }

    /// The same, and the last log entry that it holds.
    pub fn catalog_and_index(&self) -> (Arc<Catalog>, u64) {
        let state = self.state();
        (state.catalog.clone(), state.index)
    }

    /// Asks the catalog something short.
    pub fn read<T>(&self, query: impl FnOnce(&Catalog) -> T) -> T {
        query(&self.state().catalog)
    }

    /// The catalog's revision.
    pub fn revision(&self) -> u64 {
        *self.0.revision.borrow()
    }

    /// The revision that the leader of `term` began with, which is the newest of all.
    pub fn revision_before(&self, term: u64) -> u64 {
        let state = self.state();
        if state.term.0 == term { state.term.1 } else { state.catalog.revision() }
    }

    /// Events up to here can no longer be replayed.
    pub fn compact_revision(&self) -> u64 {
        self.state().history.compact_revision()
    }

    /// Memory that the ring holds, by estimate.
    pub fn history_bytes(&self) -> usize {
        self.state().history.bytes()
    }

    /// How many watchers there are.
    pub fn watchers(&self) -> usize {
        self.0.watchers.load(Ordering::Relaxed)
    }

    /// How often watchers were called: each time something changed that concerns them.
    pub fn wake_ups(&self) -> u64 {
        self.0.wake_ups.load(Ordering::Relaxed)
    }

    /// Returns once the catalog is at `revision` or beyond; at the deadline fails with where it is.
    pub async fn reached(&self, revision: u64, deadline: Instant) -> Result<(), u64> {
        let mut current = self.0.revision.subscribe();
        let waited =
            tokio::time::timeout_at(deadline, current.wait_for(|current| *current >= revision)).await;
        match waited {
            Ok(Ok(_)) => Ok(()),
            _ => Err(self.revision()),
        }
    }

    /// Returns once the catalog's revision is no longer `revision`.
    pub async fn wait_for_change_from(&self, revision: u64) {
        let mut current = self.0.revision.subscribe();
        let _ = current.wait_for(|current| *current != revision).await; // the sender lives in self
    }

    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.0.state.read().expect("no panic while it is held")
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.0.state.write().expect("no panic while it is held")
    }
}

impl State {
    /// Lets those topics know that a batch concerns, and gathers their bells.
    fn notify_topics(&mut self, batch: &Arc<Batch>, notifiers: &mut Vec<ordered_watch::Sender<u64>>) {
        if self.topics.is_empty() {
            return;
        }
        // Mostly one service: those of a batch that are the same follow each other.
        let mut services: Vec<_> = batch.events.iter().map(|event| event.record.service().clone()).collect();
        services.dedup();
        if services.len() > 1 {
            services.sort_unstable();
            services.dedup();
        }
        for service in services.into_iter().map(Some).chain([None]) {
            if let Some(topic) = self.topics.get_mut(&service)
                && topic.push(batch)
                && !notifiers.iter().any(|notifier| notifier.same_channel(topic.notifier()))
            {
                notifiers.push(topic.notifier().clone());
            }
        }
    }

    /// Lets topics forget what the ring has forgotten, once that is worth looking at each.
    fn sweep(&mut self) {
        let compact_revision = self.history.compact_revision();
        if compact_revision >= self.swept + SWEEP_EVERY {
            self.swept = compact_revision;
            self.topics.values_mut().for_each(|topic| topic.forget_until(compact_revision));
        }
    }
}

#[cfg(test)]
mod tests;
