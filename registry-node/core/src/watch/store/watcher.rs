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

/// An idle watcher hears that it is up to date this often; a client gives a stream up after three times that.
const PROGRESS_EVERY: Duration = Duration::from_secs(1);

/// Revisions handed over at once, and bytes of them after which no further one is taken: one message of a stream,
/// small enough not to block its connection's other streams for long.
pub(super) const BATCHES_AT_ONCE: usize = 512;
const BYTES_AT_ONCE: usize = 256 << 10;

/// How long a watcher waits for its turn to be sent a snapshot; below the 3 s of silence that end a stream.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(2);

impl WatchableStore {
    /// A watcher that resumes after a revision, or starts with a reset. None if there are too many.
    pub fn watcher(&self, service: Option<ServiceName>, resume: Option<u64>) -> Option<Watcher> {
        let (subscription, notifier) = Subscription::begin(self, service)?;
        let resume = resume.map(|after| after.saturating_sub(u64::from(failpoints::is(Bug::ResumeAtR))));
        let progress_at = Instant::now() + PROGRESS_EVERY;
        Some(Watcher { subscription, notifier, cursor: resume, progress_at })
    }
}

/// A place among a topic's watchers, given back in the end.
#[derive(Debug)]
struct Subscription {
    watchable: WatchableStore,
    service: Option<ServiceName>,
}

impl Subscription {
    fn begin(
        watchable: &WatchableStore,
        service: Option<ServiceName>,
    ) -> Option<(Self, ordered_watch::Receiver<u64>)> {
        if watchable.0.watchers.fetch_add(1, Ordering::Relaxed) >= watchable.0.watchers_max {
            watchable.0.watchers.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        let mut state = watchable.write();
        let revision = state.catalog.revision();
        let topic = state.topics.entry(service.clone());
        let topic = topic.or_insert_with(|| Topic::new(service.clone(), revision));
        topic.watchers += 1;
        let notifier = topic.notifier().subscribe();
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

/// What a watcher hears, always in order of revisions.
#[derive(Debug)]
pub enum Update {
    /// Replaces all it holds, by what is at the snapshot's revision.
    Reset {
        /// The instances that match, by id; shared with whoever is sent them as well.
        snapshot: Arc<Snapshot>,
        /// Its turn to be sent one, given back with it.
        turn: OwnedSemaphorePermit,
    },
    /// One revision or more, each whole; events of other services are left out.
    Events {
        /// Everything up to here has been delivered.
        revision: u64,
        /// In order, none empty; together no more than one message should carry.
        batches: Vec<Arc<Shared>>,
    },
    /// There is nothing more up to this revision.
    Progress {
        /// Everything up to here has been delivered.
        revision: u64,
    },
}

impl Update {
    /// Everything up to here has been delivered.
    pub fn revision(&self) -> u64 {
        match self {
            Self::Reset { snapshot, .. } => snapshot.revision,
            Self::Events { revision, .. } | Self::Progress { revision } => *revision,
        }
    }
}

/// Too many watchers are being sent a snapshot: this one's turn did not come. It can resume later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("too many watchers start over at once")]
pub struct TooManyResets;

/// A cursor over the changes of a service, or of all.
#[derive(Debug)]
pub struct Watcher {
    subscription: Subscription,
    notifier: ordered_watch::Receiver<u64>,
    /// The last revision delivered; none before the first reset.
    pub(super) cursor: Option<u64>,
    progress_at: Instant,
}

/// What a cursor finds.
pub(super) enum Lookup {
    /// Nothing that concerns it.
    Nothing,
    Events(Update),
    /// It has to start over.
    Behind,
}

impl Watcher {
    /// The next update, at the latest after a second, or two where a snapshot is due. Cancel-safe: the cursor moves
    /// only with what is returned.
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

    /// What there is to tell a client that waits no longer: how far it is, unless it has to start over and was not
    /// sent a snapshot yet. Then it must not take itself for up to date.
    pub fn current_progress(&self) -> Result<Update, TooManyResets> {
        self.cursor.map(|revision| Update::Progress { revision }).ok_or(TooManyResets)
    }

    fn watchable(&self) -> &Inner {
        &self.subscription.watchable.0
    }

    /// What is there now. Moves the cursor over revisions that are of no interest.
    pub(super) fn look(&mut self) -> Lookup {
        let Some(cursor) = self.cursor else { return Lookup::Behind };
        let service = &self.subscription.service;
        let (now, mut found) = {
            let state = self.subscription.watchable.state();
            let topic = state.topics.get(service).expect("it has a watcher");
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

    /// A snapshot that is no older than this call.
    pub(super) async fn reset(&self) -> Result<Update, TooManyResets> {
        let needed = self.subscription.watchable.read(Catalog::revision);
        let turn = self.watchable().snapshots.clone().acquire_owned();
        let turn = tokio::time::timeout(SNAPSHOT_WAIT, turn).await.map_err(|_| TooManyResets)?;
        let turn = turn.expect("the semaphore is never closed");
        let state = self.subscription.watchable.state();
        let topic = state.topics.get(&self.subscription.service).expect("it has a watcher");
        // Whoever comes next waits here and shares it.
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

/// As many as one message should carry, and whether that was all.
fn take_message(batches: impl Iterator<Item = Arc<Shared>>) -> (Vec<Arc<Shared>>, bool) {
    let (mut some, mut bytes) = (Vec::new(), 0);
    for shared in batches {
        bytes += shared.batch().bytes();
        if some.len() == BATCHES_AT_ONCE || (bytes > BYTES_AT_ONCE && !some.is_empty()) {
            return (some, false);
        }
        some.push(shared);
    }
    (some, true)
}
