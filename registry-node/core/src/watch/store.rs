//! The watchable store: owns the catalog and its event history, applies committed proposals, and wakes the watchers that a
//! change affects.

mod commit_times;
mod drain_starts;
mod historical;
mod keys;
mod steps;
mod waiter;
mod watcher;

use std::{
    collections::HashMap,
    sync::{
        Arc, RwLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};

use failpoints::Bug;
use registry_catalog::{
    Catalog, Effect, InstanceId, Proposal, ServiceName,
    history::{Batch, History},
    tables::Table,
};
use tokio::{sync::Semaphore, time::Instant};

use self::{commit_times::CommitTimes, drain_starts::DrainStarts, waiter::Waiters};
pub use self::{
    historical::{Changes, InstanceHistory, Recent},
    steps::{Revisions, Step, StepWatcher},
    waiter::Waiter,
    watcher::{TooManyResets, Update, Watcher},
};
use super::{key_history::KeyHistory, key_origins::KeyOrigins, key_topics::KeyTopics, topic::Topic};
use crate::ordered_watch;

/// The maximum number of snapshots being sent at once. Each may keep the records of a different revision in memory.
const SNAPSHOTS_AT_ONCE: usize = 64;

/// The number of compacted revisions after which idle topics drop their compacted batches.
const SWEEP_EVERY: u64 = 4_096;

/// The catalog, its event history and its watchers. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WatchableStore(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    state: RwLock<State>,
    /// Publishes the catalog's revision to waiting tasks.
    revision: ordered_watch::Sender<u64>,
    /// Publishes the settings revision.
    settings_revision: ordered_watch::Sender<u64>,
    /// Publishes the revision of each table.
    table_revisions: [ordered_watch::Sender<u64>; Table::ALL.len()],
    /// Publishes the revisions that the feeds of participants follow besides the catalog's.
    feed_revisions: ordered_watch::Sender<Revisions>,
    /// Signals each applied entry, including those that create no revision.
    entries: ordered_watch::Sender<()>,
    watchers: AtomicUsize,
    watchers_max: usize,
    /// The number of times that a change woke a watcher.
    wake_ups: AtomicU64,
    snapshots: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct State {
    /// Shared with snapshots and backups in progress. The next write then clones it, which copies no records.
    catalog: Arc<Catalog>,
    /// The index of the last applied log entry.
    index: u64,
    /// The latest applied term, and the revision before that term's first entry.
    term: (u64, u64),
    history: History,
    /// Topics by service. The key `None` is for watchers of all services. Every topic has at least one watcher.
    topics: HashMap<Option<ServiceName>, Topic>,
    waiters: Waiters,
    /// The history's compact revision at the last sweep of the topics.
    swept: u64,
    commit_times: CommitTimes,
    settings_commit_times: CommitTimes,
    drain_starts: DrainStarts,
    key_history: KeyHistory,
    key_origins: KeyOrigins,
    key_topics: KeyTopics,
}

impl WatchableStore {
    /// Creates a store with an empty catalog at revision 0.
    pub fn new(watchers_max: usize) -> Self {
        Self::with_history(watchers_max, History::new())
    }

    /// Like [`WatchableStore::new`], but uses `history`, which must be empty.
    pub fn with_history(watchers_max: usize, history: History) -> Self {
        let (revision, _) = ordered_watch::channel(0);
        Self(Arc::new(Inner {
            state: RwLock::new(State { history, ..State::default() }),
            revision,
            settings_revision: ordered_watch::channel(0).0,
            table_revisions: Table::ALL.map(|_| ordered_watch::channel(0).0),
            feed_revisions: ordered_watch::channel(Revisions::default()).0,
            entries: ordered_watch::channel(()).0,
            watchers: AtomicUsize::new(0),
            watchers_max,
            wake_ups: AtomicU64::new(0),
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_AT_ONCE)),
        }))
    }

    /// Applies the proposals of the log entry at `term` and `index`, and publishes the resulting events.
    pub fn apply<'a>(
        &self,
        term: u64,
        index: u64,
        proposals: impl IntoIterator<Item = &'a Proposal>,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let (mut notifiers, mut waiting) = (Vec::new(), Vec::new());
        let mut has_skipped = false;
        let (revision, settings_revision) = {
            let mut state = self.write();
            let before = revisions(&state.catalog);
            if term > state.term.0 {
                state.term = (term, state.catalog.revision());
            }
            for proposal in proposals {
                let (tokens_version, revision) = (state.catalog.tokens().version(), state.catalog.revision());
                let applied = Arc::make_mut(&mut state.catalog).apply(term, proposal);
                if state.catalog.tokens().version() != tokens_version {
                    state.note_token(&proposal.command);
                }
                if let Some(batch) = applied.keys {
                    state.note_keys(batch, proposal.cause.at_ms);
                }
                if !applied.events.is_empty() {
                    let batch = Arc::new(Batch { revision: applied.revision, events: applied.events });
                    let State { drain_starts, catalog, .. } = &mut *state;
                    batch.events.iter().for_each(|event| drain_starts.note(event, catalog));
                    state.notify_topics(&batch, &mut notifiers);
                    state.waiters.collect(&batch, &mut waiting);
                    state.history.push(batch);
                } else if applied.revision > revision {
                    // A recorded rollback has skipped revisions.
                    notifiers.extend(state.reset_events(applied.revision));
                    has_skipped = true;
                }
                effects.push(Effect { revision: applied.revision, outcome: applied.outcome });
            }
            state.index = index;
            state.sweep();
            let after = revisions(&state.catalog);
            if after.0 > before.0 {
                state.commit_times.note(before.0 + 1, Instant::now());
            }
            if after.1 > before.1 {
                state.settings_commit_times.note(before.1 + 1, Instant::now());
            }
            after
        };
        self.publish(revision, settings_revision);
        notifiers.iter().for_each(|notifier| notifier.send_replace(revision));
        waiting.iter().for_each(|channel| channel.send_replace(()));
        if has_skipped {
            self.wake_waiters();
        }
        effects
    }

    /// Records that the log entry at `index` removed these nodes from the cluster.
    pub fn retire_nodes(&self, index: u64, ids: impl Iterator<Item = u64>) {
        let mut state = self.write();
        state.index = index;
        ids.for_each(|id| Arc::make_mut(&mut state.catalog).retire_node(id));
    }

    /// Replaces the catalog with a snapshot taken at log index `index`. Watchers that are behind it are reset.
    pub fn install(&self, index: u64, catalog: Catalog) {
        let (revision, settings_revision) = revisions(&catalog);
        let drain_starts = DrainStarts::after_snapshot(&catalog, Instant::now());
        let notifiers: Vec<_> = {
            let mut state = self.write();
            state.reset_keys(catalog.keys().revision());
            state.key_origins = KeyOrigins::default();
            (state.catalog, state.index, state.drain_starts) = (Arc::new(catalog), index, drain_starts);
            state.commit_times = CommitTimes::after_snapshot(revision, Instant::now());
            state.settings_commit_times = CommitTimes::default();
            if failpoints::is(Bug::SilentInstall) {
                drop(state);
                return self.publish(revision, settings_revision);
            }
            state.reset_events(revision)
        };
        self.publish(revision, settings_revision);
        notifiers.iter().for_each(|notifier| notifier.send_replace(revision));
        self.wake_waiters();
    }

    fn publish(&self, revision: u64, settings_revision: u64) {
        let tables = self.read(|catalog| Table::ALL.map(|table| catalog.table(table).revision()));
        let others = [(&self.0.revision, revision), (&self.0.settings_revision, settings_revision)];
        for (sender, new) in others.into_iter().chain(self.0.table_revisions.iter().zip(tables)) {
            sender.send_if_modified(|current| std::mem::replace(current, new) != new);
        }
        let feed = self.read(Revisions::of);
        self.0.feed_revisions.send_if_modified(|current| std::mem::replace(current, feed) != feed);
        self.0.entries.send_replace(());
    }

    /// Returns a receiver that changes whenever an entry or a snapshot is applied.
    pub fn subscribe_to_entries(&self) -> ordered_watch::Receiver<()> {
        self.0.entries.subscribe()
    }

    /// Returns when this node applied a recent revision.
    pub fn applied_at(&self, revision: u64) -> Option<Instant> {
        self.state().commit_times.get(revision)
    }

    /// Returns what is left of the least drain time of an instance of `service` that is not up.
    pub fn min_drain_left(&self, id: &InstanceId, service: &ServiceName) -> Duration {
        let state = self.state();
        let left =
            |start: Instant| state.catalog.settings().min_drain(service).saturating_sub(start.elapsed());
        state.drain_starts.get(id).map_or(Duration::ZERO, left)
    }

    /// Returns when this node applied a recent settings revision.
    pub fn settings_applied_at(&self, revision: u64) -> Option<Instant> {
        self.state().settings_commit_times.get(revision)
    }

    /// Returns once the settings revision exceeds `revision`, or at the deadline.
    pub async fn wait_for_settings_after(&self, revision: u64, deadline: Instant) {
        let mut current = self.0.settings_revision.subscribe();
        let _ = tokio::time::timeout_at(deadline, current.wait_for(|current| *current > revision)).await;
    }

    /// Returns once the revision of `table` exceeds `revision`, or at the deadline.
    pub async fn wait_for_table_after(&self, table: Table, revision: u64, deadline: Instant) {
        let mut current = self.0.table_revisions[table as usize].subscribe();
        let _ = tokio::time::timeout_at(deadline, current.wait_for(|current| *current > revision)).await;
    }

    /// Returns the current catalog.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.state().catalog.clone()
    }

    /// Returns the current catalog and the index of the last log entry applied to it.
    pub fn catalog_and_index(&self) -> (Arc<Catalog>, u64) {
        let state = self.state();
        (state.catalog.clone(), state.index)
    }

    /// Runs a query under the read lock. The query must be short.
    pub fn read<T>(&self, query: impl FnOnce(&Catalog) -> T) -> T {
        query(&self.state().catalog)
    }

    /// The catalog's revision.
    pub fn revision(&self) -> u64 {
        *self.0.revision.borrow()
    }

    /// Returns the revision at the start of `term`, which must be the latest term.
    pub fn revision_before(&self, term: u64) -> u64 {
        let state = self.state();
        if state.term.0 == term { state.term.1 } else { state.catalog.revision() }
    }

    /// Returns the revision up to which events can no longer be replayed.
    pub fn compact_revision(&self) -> u64 {
        self.state().history.compact_revision()
    }

    /// Returns the estimated memory use of the event history.
    pub fn history_bytes(&self) -> usize {
        let state = self.state();
        state.history.bytes() + state.key_history.bytes()
    }

    /// Returns the number of watchers.
    pub fn watchers(&self) -> usize {
        self.0.watchers.load(Ordering::Relaxed)
    }

    /// Returns the number of times that a change woke a watcher.
    pub fn wake_ups(&self) -> u64 {
        self.0.wake_ups.load(Ordering::Relaxed)
    }

    /// Waits until the catalog reaches `revision`. At the deadline, returns the current revision as the error.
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

    /// Counts a new watcher or waiter. Returns `None` at the limit.
    fn admit_watcher(&self) -> Option<()> {
        let add = |count: usize| (count < self.0.watchers_max).then_some(count + 1);
        self.0.watchers.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok().map(drop)
    }

    fn state(&self) -> RwLockReadGuard<'_, State> {
        self.0.state.read().expect("the store lock is not poisoned")
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.0.state.write().expect("the store lock is not poisoned")
    }
}

/// Returns the catalog revision and the settings revision.
fn revisions(catalog: &Catalog) -> (u64, u64) {
    (catalog.revision(), catalog.settings().revision())
}

impl State {
    /// Records that the catalog has moved to `revision` by unknown changes. Returns the notifiers of all topics.
    fn reset_events(&mut self, revision: u64) -> Vec<ordered_watch::Sender<u64>> {
        self.history.reset(revision);
        self.topics.values_mut().for_each(|topic| topic.reset(revision));
        // Notify in a fixed order to keep simulations deterministic.
        let mut topics: Vec<_> = self.topics.iter().collect();
        topics.sort_unstable_by_key(|(service, _)| *service);
        topics.into_iter().map(|(_, topic)| topic.notifier().clone()).collect()
    }

    /// Adds `batch` to the affected topics and collects their notifiers.
    fn notify_topics(&mut self, batch: &Arc<Batch>, notifiers: &mut Vec<ordered_watch::Sender<u64>>) {
        if self.topics.is_empty() {
            return;
        }
        // Most batches affect a single service, so deduplicate first to avoid the sort.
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

    /// Drops compacted batches from all topics, once per `SWEEP_EVERY` compacted revisions.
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
