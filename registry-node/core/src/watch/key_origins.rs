//! Remembers when tokens, locks and lock delays began. Does no I/O.
//!
//! The catalog does not store these facts, so each node derives them from the log entries that it applies. A node does
//! not know them for what it has loaded from a snapshot.

use std::collections::BTreeMap;

use registry_catalog::keys::{Entry, Key, KeyBatch, Timer};

#[derive(Debug, Default)]
pub(crate) struct KeyOrigins {
    /// The key store's revision at the creation of each token, by name.
    tokens: BTreeMap<String, u64>,
    /// The Unix time in milliseconds at which each held key was acquired.
    locks: BTreeMap<Key, u64>,
    /// The Unix time in milliseconds at which each lock delay began.
    delays: BTreeMap<Timer, u64>,
}

impl KeyOrigins {
    pub fn note_token_created(&mut self, name: &str, key_revision: u64) {
        self.tokens.insert(name.to_owned(), key_revision);
    }

    pub fn note_token_revoked(&mut self, name: &str) {
        self.tokens.remove(name);
    }

    /// Records the changes of a proposal that was made at the Unix time `at_ms`.
    pub fn note_batch(&mut self, batch: &KeyBatch, at_ms: u64) {
        for event in &batch.events {
            let fence = |entry: Option<&Entry>| entry.map_or(0, |entry| entry.meta.fence);
            match fence(event.entry.as_deref()) {
                same if same == fence(event.previous.as_deref()) => {}
                0 => _ = self.locks.remove(&event.key),
                _ => _ = self.locks.insert(event.key.clone(), at_ms),
            }
        }
        for (timer, _) in batch.started.iter().filter(|(timer, _)| matches!(timer, Timer::Delay { .. })) {
            self.delays.insert(timer.clone(), at_ms);
        }
        for timer in &batch.ended {
            self.delays.remove(timer);
        }
    }

    /// Returns the key store's revision when the token was created. It is 0 for a token from a snapshot, which is older
    /// than every change that this node remembers.
    pub fn token_revision(&self, name: &str) -> u64 {
        self.tokens.get(name).copied().unwrap_or(0)
    }

    pub fn acquired_at_ms(&self, key: &str) -> Option<u64> {
        self.locks.get(key).copied()
    }

    pub fn delayed_at_ms(&self, timer: &Timer) -> Option<u64> {
        self.delays.get(timer).copied()
    }
}
