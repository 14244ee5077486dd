//! A watcher: a cursor into the event history and a service filter. It has no queue, so a slow watcher costs no memory.

use std::{
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Duration,
};

use failpoints::Bug;
use registry_catalog::{Catalog, ServiceName};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use super::{Inner, WatchableStore};
use crate::{
    ordered_watch,
    watch::topic::{self, Shared, Snapshot, Topic},
};

/// The interval between progress updates to an idle watcher. Clients close a stream after three silent intervals.
pub(super) const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// The maximum revisions and bytes in one stream message, chosen so that a message does not block the connection's
/// other streams for long.
pub(super) const BATCHES_AT_ONCE: usize = 512;
const BYTES_AT_ONCE: usize = 256 << 10;

/// How long a watcher waits for a snapshot permit. Below the 3 s of silence after which clients close a stream.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(2);

impl WatchableStore {
    /// Creates a watcher that resumes after `resume` or starts with a reset. Returns `None` at the watcher limit.
    pub fn watcher(&self, service: Option<ServiceName>, resume: Option<u64>) -> Option<Watcher> {
        let (subscription, notifier) = Subscription::begin(self, service)?;
        let resume = resume.map(|after| after.saturating_sub(u64::from(failpoints::is(Bug::ResumeAtR))));
        let progress_at = Instant::now() + PROGRESS_EVERY;
        Some(Watcher { subscription, notifier, cursor: resume, progress_at })
    }
}

/// A watcher's subscription to a topic. Released on drop.
#[derive(Debug)]
pub(super) struct Subscription {
    pub(super) watchable: WatchableStore,
    pub(super) service: Option<ServiceName>,
}

impl Subscription {
    fn begin(
        watchable: &WatchableStore,
        service: Option<ServiceName>,
    ) -> Option<(Self, ordered_watch::Receiver<u64>)> {
        watchable.admit_watcher()?;
        let mut state = watchable.write();
        let revision = state.catalog.revision();
        let topic = state.topics.entry(service.clone());
        let topic = topic.or_insert_with(|| Topic::new(service.clone(), revision));
        topic.watchers += 1;
        let notifier = topic.subscribe();
        drop(state);
        Some((Self { watchable: watchable.clone(), service }, notifier))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.watchable.0.watchers.fetch_sub(1, Ordering::Relaxed);
        let mut state = self.watchable.write();
        if let Some(topic) = state.topics.get_mut(&self.service) {
            topic.watchers -= 1;
            if topic.watchers == 0 {
                state.topics.remove(&self.service);
            }
        }
    }
}

/// An update for a watcher. Updates are delivered in revision order.
#[derive(Debug)]
pub enum Update {
    /// Replaces the client's state with a snapshot.
    Reset {
        /// The matching instances, sorted by ID and shared with other watchers.
        snapshot: Arc<Snapshot>,
        /// The snapshot permit, released when the update is dropped.
        turn: OwnedSemaphorePermit,
    },
    /// One or more complete revisions, without the events of other services.
    Events {
        /// All events up to this revision have been delivered.
        revision: u64,
        /// Non-empty batches in revision order that fit in one message.
        batches: Vec<Arc<Shared>>,
    },
    /// Reports that there are no new events.
    Progress {
        /// All events up to this revision have been delivered.
        revision: u64,
    },
}

impl Update {
    /// Returns the revision up to which all events have been delivered.
    pub fn revision(&self) -> u64 {
        match self {
            Self::Reset { snapshot, .. } => snapshot.revision,
            Self::Events { revision, .. } | Self::Progress { revision } => *revision,
        }
    }
}

/// The watcher timed out waiting for a snapshot permit. The client can retry later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many concurrent watch snapshots")]
pub struct TooManyResets;

/// A cursor over the changes of a service, or of all.
#[derive(Debug)]
pub struct Watcher {
    pub(super) subscription: Subscription,
    pub(super) notifier: ordered_watch::Receiver<u64>,
    /// The last revision delivered; none before the first reset.
    pub(super) cursor: Option<u64>,
    pub(super) progress_at: Instant,
}

/// The result of looking for events after the cursor.
pub(super) enum Lookup {
    /// There are no matching events.
    Nothing,
    Events(Update),
    /// The watcher needs a reset.
    Behind,
}

impl Watcher {
    /// Returns the next update within one second, or two if a snapshot is needed. Cancel-safe: the cursor never skips
    /// an update that was not returned.
    pub async fn next(&mut self) -> Result<Update, TooManyResets> {
        let update = loop {
            self.notifier.mark_unchanged();
            match self.look() {
                Lookup::Events(update) => break update,
                Lookup::Behind => break self.reset().await?,
                Lookup::Nothing => {}
            }
            match tokio::time::timeout_at(self.progress_at, self.notifier.changed()).await {
                Ok(_) => {
                    self.watchable().wake_ups.fetch_add(1, Ordering::Relaxed);
                }
                Err(_) => match self.look() {
                    Lookup::Events(update) => break update,
                    Lookup::Behind => break self.reset().await?,
                    Lookup::Nothing => break Update::Progress { revision: self.cursor.unwrap_or(0) },
                },
            }
        };
        self.progress_at = Instant::now() + PROGRESS_EVERY;
        self.cursor = Some(update.revision());
        Ok(update)
    }

    /// Returns a progress update for a client whose wait has ended. Fails if the watcher has not received its first
    /// snapshot, because the client must not consider itself up to date.
    pub fn current_progress(&self) -> Result<Update, TooManyResets> {
        self.cursor.map(|revision| Update::Progress { revision }).ok_or(TooManyResets)
    }

    /// Returns whether the watcher has no service filter.
    pub(crate) fn is_of_all_services(&self) -> bool {
        self.subscription.service.is_none()
    }

    /// Runs a short query of the current catalog.
    pub(crate) fn read<T>(&self, query: impl FnOnce(&Catalog) -> T) -> T {
        self.subscription.watchable.read(query)
    }

    pub(super) fn watchable(&self) -> &Inner {
        &self.subscription.watchable.0
    }

    /// Looks for events without waiting. Advances the cursor past revisions that have no matching events.
    pub(super) fn look(&mut self) -> Lookup {
        let Some(cursor) = self.cursor else { return Lookup::Behind };
        let service = &self.subscription.service;
        let (now, mut found) = {
            let state = self.subscription.watchable.state();
            let topic = state.topics.get(service).expect("a topic exists while it has a watcher");
            let found = match topic.since(cursor) {
                Some(recent) => Some(take_message(recent.cloned())),
                None => topic::select(state.history.since(cursor), service.as_ref()).map(take_message),
            };
            (state.catalog.revision(), found)
        };
        if let Some((batches, _)) = &mut found
            && failpoints::is(Bug::SlowWatcherDrops)
        {
            batches.drain(..batches.len().saturating_sub(16));
        }
        match found {
            None => Lookup::Behind,
            Some((batches, _)) if batches.is_empty() => {
                self.cursor = Some(now.max(cursor));
                Lookup::Nothing
            }
            Some((batches, all)) => {
                let last = batches.last().map_or(cursor, |shared| shared.batch().revision);
                Lookup::Events(Update::Events { revision: if all { now.max(last) } else { last }, batches })
            }
        }
    }

    /// Returns a snapshot that is at least as recent as the start of this call.
    pub(super) async fn reset(&self) -> Result<Update, TooManyResets> {
        let needed = self.subscription.watchable.read(Catalog::revision);
        let turn = self.watchable().snapshots.clone().acquire_owned();
        let turn = tokio::time::timeout(SNAPSHOT_WAIT, turn).await.map_err(|_| TooManyResets)?;
        let turn = turn.expect("the semaphore is never closed");
        let state = self.subscription.watchable.state();
        let topic =
            state.topics.get(&self.subscription.service).expect("a topic exists while it has a watcher");
        // Concurrent watchers wait on this lock and then share the snapshot.
        let mut sent = topic.snapshot.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(snapshot) = sent.upgrade()
            && snapshot.revision >= needed
            && topic.since(snapshot.revision).is_some()
        {
            return Ok(Update::Reset { snapshot, turn });
        }
        let records = state.catalog.list(self.subscription.service.as_ref());
        let snapshot = Arc::new(Snapshot::new(state.catalog.revision(), records));
        *sent = Arc::downgrade(&snapshot);
        Ok(Update::Reset { snapshot, turn })
    }
}

/// Takes as many batches as fit in one message. The flag is `true` if none remain.
pub(super) fn take_message(batches: impl Iterator<Item = Arc<Shared>>) -> (Vec<Arc<Shared>>, bool) {
    let (mut some, mut bytes) = (Vec::new(), 0);
    for shared in batches {
        bytes += shared.bytes;
        if some.len() == BATCHES_AT_ONCE || (bytes > BYTES_AT_ONCE && !some.is_empty()) {
            return (some, false);
        }
        some.push(shared);
    }
    (some, true)
}
