//! Makes the changes of one revision of the store, and collects them for watchers.

use std::sync::Arc;

use super::{
    Entry, Key, KeyBatch, KeyEvent, Meta, Session, SessionId, SessionSpec, Timer, Value,
    state::{Keys, Span},
    txn::{Writes, acquired},
};

/// Why a session ends, which decides the lock delay of its keys.
#[derive(Clone, Copy)]
pub(super) enum End {
    /// The client has stopped using its locks.
    ByHolder,
    /// The client's own clock has told it of the loss.
    Expired,
    /// The client may rely on its last renewal.
    Forced,
    /// The cluster was lost. The wait that follows covers all keys.
    Recovered,
}

impl End {
    fn delay_ms(self, spec: &SessionSpec) -> u32 {
        match self {
            End::Recovered => 0,
            End::ByHolder if spec.native => 0,
            End::Forced if spec.native => spec.lock_delay_ms.max(spec.ttl_ms),
            End::ByHolder | End::Expired | End::Forced => spec.lock_delay_ms,
        }
    }
}

/// A revision in the making. It must end with [`Change::finish`].
pub(super) struct Change<'a> {
    pub keys: &'a mut Keys,
    batch: KeyBatch,
    /// The keys that a waiter may now be able to acquire.
    freed: Vec<Key>,
    /// Whether the revision is taken even if no timer changes.
    is_due: bool,
}

impl<'a> Change<'a> {
    pub fn new(keys: &'a mut Keys) -> Change<'a> {
        let batch = KeyBatch { revision: keys.revision() + 1, ..KeyBatch::default() };
        Change { keys, batch, freed: Vec::new(), is_due: false }
    }

    /// Raises this revision above `revision`. Call it before any other change.
    pub fn skip_past(&mut self, revision: u64) {
        self.batch.revision = self.batch.revision.max(revision.saturating_add(1));
        self.keys.head.floor = self.batch.revision;
        self.keys.head.sessions_revision = self.batch.revision;
        self.is_due = true;
    }

    pub fn write(&mut self, writes: Writes) {
        self.batch.events.reserve_exact(writes.entries.len());
        for (key, entry) in writes.entries {
            self.set(key, entry);
        }
        for (key, id) in &writes.broken {
            let ms = self.keys.session(id).map_or(0, |session| End::Forced.delay_ms(&session.spec));
            self.delay(key, ms);
        }
        for id in writes.broken.values() {
            self.end_session(id, End::Forced, 0);
        }
    }

    pub fn start_session(&mut self, id: &SessionId, spec: &SessionSpec, owner: &str) -> Arc<Session> {
        let (head, create_rev) = (&mut self.keys.head, self.batch.revision);
        let session =
            Arc::new(Session { id: id.clone(), spec: spec.clone(), owner: owner.into(), create_rev });
        // Without a TTL, the lock delay is the time that a client has to notice the end.
        let lifetime_ms = spec.lifetime().map_or(spec.lock_delay_ms.max(1), |it| it.as_millis() as u32);
        head.longest_lifetime_ms = head.longest_lifetime_ms.max(lifetime_ms);
        (head.sessions_revision, self.is_due) = (create_rev, true);
        self.batch.started.extend(spec.lifetime().map(|lifetime| (Timer::Session(id.clone()), lifetime)));
        self.keys.add_session(session.clone());
        session
    }

    /// Ends a session, and delays its keys for at least `delay_ms`. Returns whether it existed.
    pub fn end_session(&mut self, id: &str, end: End, delay_ms: u32) -> bool {
        let Some(session) = self.keys.remove_session(id) else { return false };
        let held: Vec<Arc<Entry>> = self.keys.held_by(id).cloned().collect();
        for entry in held {
            self.free(&entry, &session.spec);
            self.delay(&entry.key, end.delay_ms(&session.spec).max(delay_ms));
        }
        self.keys.head.sessions_revision = self.batch.revision;
        self.batch.ended.push(Timer::Session(session.id.clone()));
        true
    }

    /// Gives a free key to a session, and returns the fencing number.
    pub fn grant(&mut self, key: &Key, mut value: Value, session: &SessionId) -> u64 {
        let mut meta = acquired(self.keys.get(key), session, self.batch.revision);
        // A lock that has the name of a user's key must not destroy its value.
        if let Some(stored) = self.keys.get(key)
            && self.keys.session(session).is_some_and(|session| session.spec.delete_keys)
        {
            (value, meta.flags) = (stored.value.clone(), stored.meta.flags);
        }
        let fence = meta.fence;
        self.set(key.clone(), Some(Arc::new(Entry { key: key.clone(), value, meta })));
        fence
    }

    /// Deletes or releases a held key, as its holder has asked.
    pub fn free(&mut self, entry: &Entry, holder: &SessionSpec) {
        let meta = Meta { mod_rev: self.batch.revision, session: None, fence: 0, ..entry.meta };
        self.set(
            entry.key.clone(),
            (!holder.deletes(&entry.meta)).then(|| Arc::new(Entry { meta, ..entry.clone() })),
        );
    }

    /// Takes over from a lost cluster: resets the watches, and grants no lock for `ms`.
    pub fn start_wait(&mut self, ms: u32) {
        let ms = self.keys.head.wait.map_or(ms, |wait| wait.ms.max(ms));
        self.end_wait();
        let wait = Span { revision: self.batch.revision, ms };
        self.keys.head.wait = (wait.ms > 0).then_some(wait);
        self.batch.started.extend(self.keys.head.wait.map(Span::as_wait));
        self.batch.reset = true;
    }

    /// Returns whether there was a wait.
    pub fn end_wait(&mut self) -> bool {
        let Some(wait) = self.keys.head.wait.take() else { return false };
        self.freed.extend(self.keys.waiters.iter().map(|(_, waiter)| waiter.key.clone()));
        self.batch.ended.push(Timer::Wait(wait.revision));
        true
    }

    /// Returns whether the key had a lock delay. Other keys that share its timer stay delayed.
    pub fn end_delay(&mut self, key: &Key) -> bool {
        let Some(span) = self.keys.delays.get(key).copied() else { return false };
        let mut others = self.keys.remove_delay(span).unwrap_or_default();
        others.remove(key);
        if others.is_empty() {
            self.batch.ended.push(span.as_delay().0);
        }
        for other in others {
            self.keys.add_delay(other, span);
        }
        self.freed.push(key.clone());
        self.is_due = true;
        true
    }

    /// Returns whether the timer was running.
    pub fn expire(&mut self, timer: &Timer) -> bool {
        match *timer {
            Timer::Session(ref id) => self.end_session(id, End::Expired, 0),
            Timer::Wait(revision) => {
                self.keys.head.wait.is_some_and(|wait| wait.revision == revision) && self.end_wait()
            }
            Timer::Delay { revision, ms } => {
                let Some(keys) = self.keys.remove_delay(Span { revision, ms }) else { return false };
                self.freed.extend(keys);
                self.batch.ended.push(timer.clone());
                true
            }
        }
    }

    /// Hands the freed keys to their first waiters, and takes the revision if anything has changed.
    pub fn finish(mut self) -> Option<KeyBatch> {
        for key in std::mem::take(&mut self.freed) {
            let first = self.keys.waiters(&key).next().cloned();
            if let Some(session) = first
                && self.keys.obstacle(&key, self.keys.get(&key)).is_none()
                && let Some(waiter) = self.keys.remove_waiter(&session, &key)
            {
                self.grant(&key, waiter.value, &session);
            }
        }
        let Change { keys, mut batch, is_due, .. } = self;
        merge_by_key(&mut batch.events);
        for event in batch.events.iter().filter(|event| event.entry.is_none()) {
            keys.note_deletion(&event.key, batch.revision);
        }
        batch.ended.iter().for_each(|timer| keys.set_remaining(timer, None));
        if !batch.started.is_empty() || !batch.ended.is_empty() {
            keys.head.timers_revision = batch.revision;
        } else if !is_due {
            return None;
        }
        keys.head.revision = batch.revision;
        Some(batch)
    }

    fn set(&mut self, key: Key, entry: Option<Arc<Entry>>) {
        // The results of a transaction name this revision, even if it has deleted the key again.
        self.is_due = true;
        if let Some(holder) = entry.as_ref().and_then(|entry| entry.meta.session.as_ref()) {
            self.keys.remove_waiter(holder, &key);
        }
        let previous = self.keys.set_entry(&key, entry.clone());
        if previous.as_ref().is_some_and(|previous| previous.meta.session.is_some()) {
            self.freed.push(key.clone());
        }
        self.batch.events.push(KeyEvent { key, entry, previous });
    }

    fn delay(&mut self, key: &Key, ms: u32) {
        let span = Span { revision: self.batch.revision, ms };
        if ms > 0 && self.keys.add_delay(key.clone(), span) {
            self.batch.started.push(span.as_delay());
        }
    }
}

/// Leaves one event for each key, from its first state to its last.
fn merge_by_key(events: &mut Vec<KeyEvent>) {
    events.sort_by(|one, other| one.key.cmp(&other.key));
    events.dedup_by(|later, earlier| {
        let is_same = later.key == earlier.key;
        if is_same {
            earlier.entry = later.entry.take();
        }
        is_same
    });
    events.retain(|event| event.entry.is_some() || event.previous.is_some());
}
