//! The records of the key store, the queries on them, and the edits that keep their indexes in step.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{Entry, Key, Session, SessionId, Timer, Value, hashed_map::HashedMap, limits::size};
use crate::{
    cow_map::CowMap,
    hash::{item_hash, tag},
};

/// Maximum number of remembered deletions. The older half is forgotten when there are more.
const DELETIONS_MAX: usize = if cfg!(test) { 4 } else { 4_096 };

/// The key store at one revision. A clone shares its records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    pub(super) head: Head,
    pub(super) entries: HashedMap<Arc<Entry>>,
    /// The revisions of recent deletions.
    pub(super) deleted: HashedMap<u64>,
    pub(super) sessions: HashedMap<Arc<Session>>,
    /// The lock delays by key.
    pub(super) delays: HashedMap<Span>,
    /// By key, and then in order of arrival.
    pub(super) waiters: HashedMap<Waiter>,
    /// The parts of large commands, by upload and index.
    pub(super) parts: HashedMap<Value>,
    /// The most milliseconds that running timers have left, by [`timer_name`]. A backup has no timers, and so none of these.
    pub(super) remaining: HashedMap<u32>,

    // The other fields follow from those above.
    bytes: u64,
    /// The held keys, by session and key.
    held: CowMap<Key, Key>,
    /// The names in `waiters`, by session and key.
    waiting: CowMap<Key, Key>,
    /// The sessions that have checks, by instance and session.
    checked: CowMap<Key, SessionId>,
    delayed: BTreeMap<Span, BTreeSet<Key>>,
}

/// The store's single values. The encoding is frozen, like that of the two types below.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    /// 0 until the first change.
    pub revision: u64,
    /// Deletions up to this revision may be forgotten.
    pub floor: u64,
    pub sessions_revision: u64,
    pub timers_revision: u64,
    pub longest_lifetime_ms: u32,
    /// The wait after a rebuild or a recovery.
    pub wait: Option<Span>,
    /// The revision of the other cluster that this one last continued.
    pub resumed: Option<u64>,
    /// The number of waiters so far.
    pub tickets: u64,
    /// The uploads that have parts, least recently used first.
    pub uploads: Vec<u64>,
}

/// A time that starts at a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Span {
    pub revision: u64,
    pub ms: u32,
}

/// A session in the queue of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Waiter {
    pub key: Key,
    pub ticket: u64,
    pub session: SessionId,
    pub value: Value,
}

impl Span {
    pub fn as_delay(self) -> (Timer, Duration) {
        (Timer::Delay { revision: self.revision, ms: self.ms }, Duration::from_millis(self.ms.into()))
    }

    pub fn as_wait(self) -> (Timer, Duration) {
        (Timer::Wait(self.revision), Duration::from_millis(self.ms.into()))
    }
}

/// Joins two names, which have no control characters.
fn pair(first: &str, second: &str) -> String {
    [first, second].join("\0")
}

/// Returns the name under which a timer's remaining time is stored. It is frozen.
fn timer_name(timer: &Timer) -> String {
    match timer {
        Timer::Session(id) => pair("session", id),
        Timer::Delay { revision, ms } => pair("delay", &format!("{revision}.{ms}")),
        Timer::Wait(revision) => pair("wait", &revision.to_string()),
    }
}

impl Keys {
    /// Returns the revision of the last change. It starts at 1, because Consul's clients do not block on index 0.
    pub fn revision(&self) -> u64 {
        self.head.revision.max(1)
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether there is no key.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size that the store's limit applies to. A waiter or a lock delay counts like a key.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns a key.
    pub fn get(&self, key: &str) -> Option<&Arc<Entry>> {
        self.entries.get(key)
    }

    /// Iterates in byte order over the keys that have `prefix` and are greater than `after`.
    pub fn list<'a>(&'a self, prefix: &str, after: Option<&str>) -> impl Iterator<Item = &'a Arc<Entry>> {
        let from_first = self.entries.values_from(after.map_or(prefix, |after| after.max(prefix)));
        from_first
            .skip_while(move |entry| Some(&*entry.key) == after)
            .take_while(move |entry| entry.key.starts_with(prefix))
    }

    /// Returns a key's `mod_rev`, or the store's revision if it is missing.
    pub fn key_revision(&self, key: &str) -> u64 {
        self.get(key).map_or(self.revision(), |entry| entry.meta.mod_rev)
    }

    /// Returns a revision that rises with each change below `prefix`, and never falls. An unused prefix has the store's.
    pub fn prefix_revision(&self, prefix: &str) -> u64 {
        let written = self.entries.with_prefix(prefix).map(|(_, entry)| entry.meta.mod_rev);
        let deleted = self.deleted.with_prefix(prefix).map(|(_, revision)| *revision);
        written.chain(deleted).max().map_or(self.revision(), |last| last.max(self.head.floor))
    }

    /// Returns the revision at which a session last started or ended.
    pub fn sessions_revision(&self) -> u64 {
        self.head.sessions_revision.max(1)
    }

    /// Returns a session.
    pub fn session(&self, id: &str) -> Option<&Arc<Session>> {
        self.sessions.get(id)
    }

    /// Iterates over the sessions in id order.
    pub fn sessions(&self) -> impl Iterator<Item = &Arc<Session>> {
        self.sessions.iter().map(|(_, session)| session)
    }

    /// Returns the number of sessions.
    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// Returns the session that holds a key.
    pub fn holder(&self, entry: &Entry) -> Option<&Arc<Session>> {
        self.session(entry.meta.session.as_ref()?)
    }

    /// Iterates in key order over the keys that a session holds.
    pub fn held_by<'a>(&'a self, session: &str) -> impl Iterator<Item = &'a Arc<Entry>> + use<'a> {
        self.held.iter_prefix(pair(session, "")).filter_map(|(_, key)| self.get(key))
    }

    /// Returns the number of held keys.
    pub fn lock_count(&self) -> usize {
        self.held.len()
    }

    /// Iterates over the queue of a key, from its front.
    pub fn waiters<'a>(&'a self, key: &str) -> impl Iterator<Item = &'a SessionId> + use<'a> {
        self.waiters.with_prefix(pair(key, "")).map(|(_, waiter)| &waiter.session)
    }

    /// Returns whether a session is in the queue of a key.
    pub fn is_waiting(&self, session: &str, key: &str) -> bool {
        self.waiting.get(pair(session, key)).is_some()
    }

    /// Returns the total length of the queues.
    pub fn waiter_count(&self) -> usize {
        self.waiters.len()
    }

    /// Returns whether a key is in a lock delay.
    pub fn is_delayed(&self, key: &str) -> bool {
        self.delays.get(key).is_some()
    }

    /// Iterates in key order over the keys that are in a lock delay, with the timer and its whole length.
    pub fn delays(&self) -> impl Iterator<Item = (&Key, (Timer, Duration))> {
        self.delays.iter().map(|(key, span)| (key, span.as_delay()))
    }

    /// Returns the whole length of the wait after a rebuild or a recovery, while it lasts.
    pub fn recovery_wait(&self) -> Option<Duration> {
        self.head.wait.map(|wait| wait.as_wait().1)
    }

    /// Returns the longest lifetime of any session so far, or 0 if there has been none.
    pub fn longest_lifetime_ms(&self) -> u32 {
        self.head.longest_lifetime_ms
    }

    /// Iterates over the running timers and their whole lengths.
    pub fn timers(&self) -> impl Iterator<Item = (Timer, Duration)> {
        let sessions =
            self.sessions().filter_map(|it| Some((Timer::Session(it.id.clone()), it.spec.lifetime()?)));
        sessions
            .chain(self.delayed.keys().copied().map(Span::as_delay))
            .chain(self.head.wait.map(Span::as_wait))
    }

    /// Returns the most time that `timer` has left, if a leader has recorded that.
    pub fn remaining(&self, timer: &Timer) -> Option<Duration> {
        self.remaining.get(&timer_name(timer)).map(|ms| Duration::from_millis((*ms).into()))
    }

    /// Returns the revision at which a timer last started or ended.
    pub fn timers_revision(&self) -> u64 {
        self.head.timers_revision
    }

    /// Returns this part of the catalog hash, which is 0 until the first write.
    pub(crate) fn hash(&self) -> u64 {
        let Keys { head, entries, deleted, sessions, delays, waiters, parts, remaining, .. } = self;
        let maps =
            [entries.hash(), deleted.hash(), sessions.hash(), delays.hash(), waiters.hash(), parts.hash()];
        if *head == Head::default() && maps == [0; 6] {
            return 0;
        }
        // The last term is 0 below feature level 8, so the nodes of earlier releases get the same hash.
        item_hash(tag::KEYS, &(head, maps)).wrapping_add(remaining.hash())
    }

    /// Sets or removes the record of a timer's remaining time. A timer that has ended gets none.
    pub(super) fn set_remaining(&mut self, timer: &Timer, ms: Option<u32>) {
        let is_running = || match *timer {
            Timer::Session(ref id) => self.session(id).is_some(),
            Timer::Delay { revision, ms } => self.delayed.contains_key(&Span { revision, ms }),
            Timer::Wait(revision) => self.head.wait.is_some_and(|wait| wait.revision == revision),
        };
        match ms.filter(|_| is_running()) {
            Some(ms) => self.remaining.insert(timer_name(timer).into(), ms),
            None => self.remaining.remove(&timer_name(timer)),
        };
    }

    /// Sets or removes a key, and returns what it was.
    pub(super) fn set_entry(&mut self, key: &Key, entry: Option<Arc<Entry>>) -> Option<Arc<Entry>> {
        let old = match &entry {
            Some(entry) => self.entries.insert(entry.key.clone(), entry.clone()),
            None => self.entries.remove(key),
        };
        if let Some(old) = &old {
            self.bytes -= size(key, &old.value);
            if let Some(session) = &old.meta.session {
                self.held.remove(pair(session, key));
            }
        }
        if let Some(entry) = entry {
            self.bytes += size(key, &entry.value);
            if let Some(session) = &entry.meta.session {
                self.held.insert(pair(session, key).into(), entry.key.clone());
            }
        }
        old
    }

    /// Remembers a deletion for [`Keys::prefix_revision`].
    pub(super) fn note_deletion(&mut self, key: &Key, revision: u64) {
        if revision > self.head.floor {
            self.deleted.insert(key.clone(), revision);
        }
        if self.deleted.len() > DELETIONS_MAX {
            let mut all: Vec<(u64, Key)> = self.deleted.iter().map(|(key, at)| (*at, key.clone())).collect();
            all.sort_unstable();
            let floor = self.head.floor.max(all[DELETIONS_MAX / 2].0);
            for (_, key) in all.iter().take_while(|(at, _)| *at <= floor) {
                self.deleted.remove(key);
            }
            self.head.floor = floor;
        }
    }

    pub(super) fn add_session(&mut self, session: Arc<Session>) {
        for (instance, _) in &session.spec.checks {
            self.checked.insert(pair(instance.as_str(), &session.id).into(), session.id.clone());
        }
        self.sessions.insert(session.id.clone(), session);
    }

    /// Removes a session, also from the queues. The caller frees its keys.
    pub(super) fn remove_session(&mut self, id: &str) -> Option<Arc<Session>> {
        let session = self.sessions.remove(id)?;
        for (instance, _) in &session.spec.checks {
            self.checked.remove(pair(instance.as_str(), id));
        }
        let waiters = self.waiting.iter_prefix(pair(id, "")).filter_map(|(_, name)| self.waiters.get(name));
        let awaited: Vec<Key> = waiters.map(|waiter| waiter.key.clone()).collect();
        for key in awaited {
            self.remove_waiter(id, &key);
        }
        Some(session)
    }

    pub(super) fn has_checks(&self) -> bool {
        !self.checked.is_empty()
    }

    /// Iterates over the sessions that depend on a check of `instance`.
    pub(super) fn dependents<'a>(
        &'a self,
        instance: &str,
    ) -> impl Iterator<Item = &'a Arc<Session>> + use<'a> {
        self.checked.iter_prefix(pair(instance, "")).filter_map(|(_, id)| self.session(id))
    }

    pub(super) fn add_waiter(&mut self, waiter: Waiter) {
        let name = Key::from(pair(&waiter.key, &format!("{:016x}", waiter.ticket)));
        self.bytes += size(&waiter.key, &waiter.value);
        self.waiting.insert(pair(&waiter.session, &waiter.key).into(), name.clone());
        self.waiters.insert(name, waiter);
    }

    pub(super) fn remove_waiter(&mut self, session: &str, key: &str) -> Option<Waiter> {
        let waiter = self.waiters.remove(&self.waiting.remove(pair(session, key))?)?;
        self.bytes -= size(key, &waiter.value);
        Some(waiter)
    }

    /// Delays a key that has no delay. Returns whether it is the first key of `span`.
    pub(super) fn add_delay(&mut self, key: Key, span: Span) -> bool {
        self.bytes += size(&key, &[]);
        self.delays.insert(key.clone(), span);
        let keys = self.delayed.entry(span).or_default();
        keys.insert(key);
        keys.len() == 1
    }

    /// Returns the keys that were delayed.
    pub(super) fn remove_delay(&mut self, span: Span) -> Option<BTreeSet<Key>> {
        let keys = self.delayed.remove(&span)?;
        for key in &keys {
            self.bytes -= size(key, &[]);
            self.delays.remove(key);
        }
        Some(keys)
    }
}
