//! The frozen encoding of the key store's records in a snapshot.

use std::sync::Arc;

use registry_envelope as envelope;
use serde::{Deserialize, Serialize};

use super::{
    Entry, Key, Session, Value,
    state::{Head, Keys, Span, Waiter},
};

#[derive(Serialize, Deserialize)]
enum Item {
    Head(Head),
    Entry(Arc<Entry>),
    Deleted(Key, u64),
    Session(Arc<Session>),
    Delay(Key, Span),
    Waiter(Waiter),
    Part(Key, Value),
    /// Since feature level 8.
    Remaining(Key, u32),
}

impl Keys {
    /// Encodes the records one at a time. An unused store has none.
    pub(crate) fn encode_items(&self) -> impl Iterator<Item = Vec<u8>> + Send {
        let head = (self.head != Head::default()).then(|| Item::Head(self.head.clone()));
        head.into_iter()
            .chain(self.entries.iter().map(|(_, entry)| Item::Entry(entry.clone())))
            .chain(self.deleted.iter().map(|(key, revision)| Item::Deleted(key.clone(), *revision)))
            .chain(self.sessions().cloned().map(Item::Session))
            .chain(self.delays.iter().map(|(key, span)| Item::Delay(key.clone(), *span)))
            .chain(self.waiters.iter().map(|(_, waiter)| Item::Waiter(waiter.clone())))
            .chain(self.parts.iter().map(|(name, part)| Item::Part(name.clone(), part.clone())))
            .chain(self.remaining.iter().map(|(name, ms)| Item::Remaining(name.clone(), *ms)))
            .map(|item| envelope::encode(&item))
    }

    /// Adds a record of [`Keys::encode_items`].
    pub(crate) fn restore_item(&mut self, bytes: &[u8]) -> Result<(), envelope::Error> {
        match envelope::decode(bytes)? {
            Item::Head(head) => self.head = head,
            Item::Entry(entry) => _ = self.set_entry(&entry.key, Some(entry.clone())),
            Item::Deleted(key, revision) => _ = self.deleted.insert(key, revision),
            Item::Session(session) => self.add_session(session),
            Item::Delay(key, span) => _ = self.add_delay(key, span),
            Item::Waiter(waiter) => self.add_waiter(waiter),
            Item::Part(name, part) => _ = self.parts.insert(name, part),
            Item::Remaining(name, ms) => _ = self.remaining.insert(name, ms),
        }
        Ok(())
    }
}
