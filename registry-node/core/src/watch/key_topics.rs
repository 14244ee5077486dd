//! Finds the waiting calls that a change of keys concerns. A change costs one lookup for each length of a watched
//! prefix, whatever the number of calls.
//!
//! A topic fires once, and tells its subscribers up to which revision nothing concerned them. An idle watch therefore
//! needs no history, however many other keys change.

use std::collections::BTreeMap;

use registry_catalog::keys::{Key, KeyBatch, SessionId, Timer};

use super::key_history::KeySelector;
use crate::ordered_watch::{self, Receiver, Sender};

/// What a call waits for.
#[derive(Clone, Debug)]
pub(crate) struct KeyTopic(Kind, Key);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Key,
    /// A prefix with this many bytes.
    Prefix(usize),
    Session,
    Sessions,
}

impl KeyTopic {
    /// A change of the selected keys.
    pub fn keys(selector: &KeySelector) -> KeyTopic {
        match selector {
            KeySelector::Key(key) => KeyTopic(Kind::Key, key.clone()),
            KeySelector::Prefix(prefix) => KeyTopic(Kind::Prefix(prefix.len()), prefix.clone()),
        }
    }

    /// The session gets a lock or ends.
    pub fn session(id: SessionId) -> KeyTopic {
        KeyTopic(Kind::Session, id)
    }

    /// Any session begins or ends.
    pub fn sessions() -> KeyTopic {
        KeyTopic(Kind::Sessions, "".into())
    }
}

/// A channel, whose value is `None` until it fires, and the number of its subscribers.
type Slot = (Sender<Option<u64>>, usize);

/// The topics that have subscribers and have not fired.
#[derive(Debug, Default)]
pub(super) struct KeyTopics(BTreeMap<Kind, BTreeMap<Key, Slot>>);

impl KeyTopics {
    pub fn subscribe(&mut self, KeyTopic(kind, name): &KeyTopic) -> Receiver<Option<u64>> {
        let slot = self.0.entry(*kind).or_default().entry(name.clone());
        let (channel, count) = slot.or_insert_with(|| (ordered_watch::channel(None).0, 0));
        *count += 1;
        channel.subscribe()
    }

    /// Ends a subscription that has not fired.
    pub fn unsubscribe(&mut self, KeyTopic(kind, name): &KeyTopic) {
        let slots = self.0.get_mut(kind).expect("the topic has a subscriber");
        let (_, count) = slots.get_mut(name).expect("the topic has a subscriber");
        *count -= 1;
        if *count == 0 {
            slots.remove(name);
        }
    }

    /// Fires the topics that `batch` concerns.
    pub fn fire(&mut self, batch: &KeyBatch, sessions_changed: bool) {
        self.0.retain(|kind, slots| {
            let mut fire = |name: &str| {
                if let Some((channel, _)) = slots.remove(name) {
                    channel.send_replace(Some(batch.revision - 1));
                }
            };
            let events = batch.events.iter();
            match *kind {
                Kind::Key => events.for_each(|event| fire(&event.key)),
                Kind::Prefix(bytes) => events.filter_map(|event| event.key.get(..bytes)).for_each(fire),
                Kind::Session => {
                    let holders = events.filter_map(|event| event.entry.as_ref()?.meta.session.as_deref());
                    let ended = batch.ended.iter().filter_map(|timer| match timer {
                        Timer::Session(id) => Some(&**id),
                        _ => None,
                    });
                    holders.chain(ended).for_each(fire);
                }
                Kind::Sessions if sessions_changed => fire(""),
                Kind::Sessions => {}
            }
            !slots.is_empty()
        });
    }

    /// Fires every topic. Nothing concerned them up to `revision`.
    pub fn fire_all(&mut self, revision: u64) {
        let slots = std::mem::take(&mut self.0).into_values().flat_map(BTreeMap::into_values);
        slots.for_each(|(channel, _)| channel.send_replace(Some(revision)));
    }
}
