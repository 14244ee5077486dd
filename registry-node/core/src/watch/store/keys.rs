//! Keeps the history and the topics of keys in step with the catalog, and lets calls wait on them.

use std::sync::atomic::Ordering;

use registry_catalog::{
    Catalog, Command,
    keys::{KeyBatch, Keys},
};
use tokio::time::{Instant, timeout_at};

use super::{State, WatchableStore};
use crate::{
    ordered_watch,
    watch::{key_history::KeyHistory, key_origins::KeyOrigins, key_topics::KeyTopic},
};

impl State {
    /// Records a command that has just changed the tokens.
    pub(super) fn note_token(&mut self, command: &Command) {
        match command {
            Command::CreateToken { token, .. } => {
                self.key_origins.note_token_created(&token.name, self.catalog.keys().revision());
            }
            Command::RevokeToken { name } => self.key_origins.note_token_revoked(name),
            _ => {}
        }
    }

    /// Publishes a batch that the catalog has just applied, and that was proposed at the Unix time `at_ms`.
    pub(super) fn note_keys(&mut self, batch: KeyBatch, at_ms: u64) {
        self.key_origins.note_batch(&batch, at_ms);
        if batch.reset {
            return self.reset_keys(batch.revision);
        }
        self.key_topics.fire(&batch, self.catalog.keys().sessions_revision() >= batch.revision);
        for event in batch.events {
            self.key_history.push(batch.revision, event);
        }
    }

    /// Records that the store has moved to `revision` by unknown changes.
    pub(super) fn reset_keys(&mut self, revision: u64) {
        self.key_topics.fire_all(0);
        self.key_history = KeyHistory::starting_after(revision);
    }
}

impl WatchableStore {
    /// Runs a query under the read lock. The query must be short.
    pub(crate) fn read_keys<T>(&self, query: impl FnOnce(&Keys, &KeyHistory) -> T) -> T {
        let state = self.state();
        query(state.catalog.keys(), &state.key_history)
    }

    /// Like [`WatchableStore::read_keys`], for a query about the origins of tokens or locks.
    pub(crate) fn read_origins<T>(&self, query: impl FnOnce(&Catalog, &KeyOrigins) -> T) -> T {
        let state = self.state();
        query(&state.catalog, &state.key_origins)
    }

    /// Creates a waiter. Returns `None` at the watcher limit.
    pub(crate) fn key_waiter(&self, topic: KeyTopic) -> Option<KeyWaiter<'_>> {
        self.admit_watcher()?;
        let channel = self.write().key_topics.subscribe(&topic);
        Some(KeyWaiter { watchable: self, topic, channel })
    }

    /// Wakes the waiters of all keys and sessions.
    pub(crate) fn wake_key_waiters(&self) {
        let mut state = self.write();
        let revision = state.catalog.keys().revision();
        state.key_topics.fire_all(revision);
    }
}

/// Waits for the first change of a topic. It counts as a watcher until it is dropped.
pub(crate) struct KeyWaiter<'a> {
    watchable: &'a WatchableStore,
    topic: KeyTopic,
    /// Changes only under the store's write lock.
    channel: ordered_watch::Receiver<Option<u64>>,
}

impl KeyWaiter<'_> {
    /// Returns when the topic may have changed, or at the deadline. The topic has not changed between the waiter's creation
    /// and the revision in the result.
    pub async fn wait(mut self, deadline: Instant) -> u64 {
        if timeout_at(deadline, self.channel.wait_for(Option::is_some)).await.is_ok() {
            self.watchable.0.wake_ups.fetch_add(1, Ordering::Relaxed);
        }
        self.watchable.read_keys(|keys, _| self.channel.borrow().unwrap_or(keys.revision()))
    }
}

impl Drop for KeyWaiter<'_> {
    fn drop(&mut self) {
        self.watchable.0.watchers.fetch_sub(1, Ordering::Relaxed);
        let mut state = self.watchable.write();
        let has_fired = self.channel.borrow().is_some();
        if !has_fired {
            state.key_topics.unsubscribe(&self.topic);
        }
    }
}
