//! The effect of each command on the key store, and of the instances' checks on sessions.

use failpoints::Bug;

use super::{
    Key, KeyBatch, KeyCommand, KeyOutcome, KeyRefusal, KeyResult, SESSIONS_MAX, SessionId, SessionSpec,
    Value, WAITERS_MAX,
    change::{Change, End},
    limits::size,
    state::{Keys, Waiter},
};
use crate::{Catalog, Event, Health, Outcome, Refusal};

impl Catalog {
    /// Returns the key store.
    pub fn keys(&self) -> &Keys {
        &self.keys
    }

    /// Prepares the key store after a recovery or a rollback. The lost history may have given any lock to another
    /// session, so all sessions end, the revision passes the Unix time `now_us`, and the wait starts.
    pub fn recover_keys(&mut self, now_us: u64) {
        self.recover_keys_waiting(now_us, 0);
    }

    /// Like [`Catalog::recover_keys`], with a wait of at least `wait_ms`.
    pub(crate) fn recover_keys_waiting(&mut self, now_us: u64, wait_ms: u32) -> Option<KeyBatch> {
        let ids: Vec<SessionId> = self.keys.sessions().map(|session| session.id.clone()).collect();
        let mut change = Change::new(&mut self.keys);
        change.skip_past(now_us);
        for id in ids {
            change.end_session(&id, End::Recovered, 0);
        }
        change.start_wait(change.keys.longest_lifetime_ms().max(wait_ms));
        change.finish()
    }

    pub(crate) fn execute_keys(
        &mut self,
        entry_term: u64,
        command: &KeyCommand,
        identity: &str,
    ) -> (Outcome, Option<KeyBatch>) {
        let (result, batch) = if let KeyCommand::Expire { term, .. } | KeyCommand::SetRemaining { term, .. } =
            command
            && *term != entry_term
            && !failpoints::is(Bug::ExpireUnchecked)
        {
            return (Outcome::Refused(Refusal::StaleTerm), None);
        } else if let KeyCommand::CreateSession { spec, .. } = command
            && let Some(check) = self.failing_check(spec)
        {
            (KeyResult::Refused(KeyRefusal::CheckFailing { check: check.to_owned() }), None)
        } else {
            let mut change = Change::new(&mut self.keys);
            (change.run(command, identity), change.finish())
        };
        (Outcome::Keys(KeyOutcome { revision: self.keys.revision(), result }), batch)
    }

    /// Ends the sessions whose checks `events` have removed or made critical.
    pub(crate) fn end_failed_sessions(&mut self, events: &[Event]) -> Option<KeyBatch> {
        if !self.keys.has_checks() {
            return None;
        }
        let affected = events.iter().flat_map(|event| self.keys.dependents(event.record.spec.id.as_str()));
        let failed = affected.filter(|session| self.failing_check(&session.spec).is_some());
        let ids: Vec<SessionId> = failed.map(|session| session.id.clone()).collect();
        let mut change = Change::new(&mut self.keys);
        for id in ids {
            change.end_session(&id, End::Forced, 0);
        }
        change.finish()
    }

    fn failing_check<'a>(&self, spec: &'a SessionSpec) -> Option<&'a str> {
        spec.checks.iter().find_map(|(instance, id)| {
            let check = self.get(instance).and_then(|record| record.spec.check(id));
            check.is_none_or(|check| check.health == Health::Critical).then_some(id.as_str())
        })
    }
}

impl Change<'_> {
    fn run(&mut self, command: &KeyCommand, identity: &str) -> KeyResult {
        let is_foreign =
            |id: &str| self.keys.session(id).is_some_and(|session| !session.belongs_to(identity));
        match command {
            KeyCommand::EndSession { id, any_owner: false, .. } | KeyCommand::Unlock { session: id, .. }
                if is_foreign(id) =>
            {
                KeyResult::Refused(KeyRefusal::NotOwner)
            }
            KeyCommand::Txn { ops, bytes_max } => {
                let (result, writes) = self.keys.plan(ops, identity, *bytes_max);
                self.write(writes.unwrap_or_default());
                result
            }
            KeyCommand::CreateSession { id, spec } => match self.keys.session(id).cloned() {
                Some(same) if same.spec == *spec && same.owner == identity => KeyResult::Session(same),
                Some(_) => KeyResult::Refused(KeyRefusal::SessionExists),
                None if self.keys.session_count() >= SESSIONS_MAX => {
                    KeyResult::Refused(KeyRefusal::TooManySessions)
                }
                None => KeyResult::Session(self.start_session(id, spec, identity)),
            },
            KeyCommand::EndSession { id, by_holder, delay_ms, .. } => {
                let end = if *by_holder && !is_foreign(id) { End::ByHolder } else { End::Forced };
                KeyResult::Ended { found: self.end_session(id, end, *delay_ms) }
            }
            KeyCommand::Lock { key, value, session, queue, bytes_max } => {
                match self.keys.check_owner(session, identity) {
                    Ok(()) => self.lock(key, value, session, *queue, *bytes_max),
                    Err(failure) => KeyResult::Failed(vec![(0, failure)]),
                }
            }
            KeyCommand::Unlock { key, session } => KeyResult::Ended { found: self.unlock(key, session) },
            KeyCommand::Expire { timers, .. } => KeyResult::Ended {
                found: timers.iter().fold(false, |found, timer| self.expire(timer) | found),
            },
            KeyCommand::SetRemaining { timers, .. } => {
                timers.iter().for_each(|(timer, ms)| self.keys.set_remaining(timer, *ms));
                KeyResult::Done(Vec::new())
            }
            KeyCommand::EndDelay { key } => KeyResult::Ended { found: self.end_delay(key) },
            KeyCommand::EndWait => KeyResult::Ended { found: self.end_wait() },
            KeyCommand::Resume { revision, lifetime_ms, now_us } => {
                self.resume(*revision, *lifetime_ms, *now_us);
                KeyResult::Done(Vec::new())
            }
            KeyCommand::Stage { upload, index, bytes } => {
                self.keys.stage(*upload, *index, bytes);
                KeyResult::Staged
            }
            KeyCommand::Commit { upload, digest } => match self.keys.assemble(*upload, *digest) {
                Some(command) => self.run(&command, identity),
                None => KeyResult::Refused(KeyRefusal::UploadLost),
            },
        }
    }

    fn lock(
        &mut self,
        key: &Key,
        value: &Value,
        session: &SessionId,
        queue: bool,
        bytes_max: u64,
    ) -> KeyResult {
        let current = self.keys.get(key);
        if let Some(held) = current.filter(|entry| entry.meta.session.as_ref() == Some(session)) {
            return KeyResult::Locked { fence: held.meta.fence };
        }
        let obstacle = self.keys.obstacle(key, current);
        let replaced = current.filter(|_| obstacle.is_none()).map_or(0, |entry| size(key, &entry.value));
        let growth = size(key, value).saturating_sub(replaced);
        match obstacle {
            Some(failure) if !queue => KeyResult::Failed(vec![(0, failure)]),
            Some(_) if self.keys.is_waiting(session, key) => KeyResult::Queued,
            _ if growth > 0 && self.keys.bytes() + growth > bytes_max => {
                KeyResult::Refused(KeyRefusal::StoreFull { bytes_max })
            }
            None => KeyResult::Locked { fence: self.grant(key, value.clone(), session) },
            Some(_) if self.keys.waiter_count() >= WAITERS_MAX => {
                KeyResult::Refused(KeyRefusal::TooManyWaiters)
            }
            Some(_) => {
                self.keys.head.tickets += 1;
                let ticket = self.keys.head.tickets;
                self.keys.add_waiter(Waiter {
                    key: key.clone(),
                    ticket,
                    session: session.clone(),
                    value: value.clone(),
                });
                KeyResult::Queued
            }
        }
    }

    fn unlock(&mut self, key: &str, session: &SessionId) -> bool {
        if let Some(entry) = self.keys.get(key).cloned()
            && let Some(holder) = self.keys.holder(&entry).filter(|holder| holder.id == *session).cloned()
        {
            self.free(&entry, &holder.spec);
            return true;
        }
        self.keys.remove_waiter(session, key).is_some()
    }

    fn resume(&mut self, revision: u64, lifetime_ms: u32, now_us: u64) {
        // A repeated restore must not start the wait again.
        if self.keys.head.resumed.replace(revision) == Some(revision) {
            return;
        }
        self.skip_past(revision.max(now_us));
        self.keys.head.longest_lifetime_ms = self.keys.head.longest_lifetime_ms.max(lifetime_ms);
        if self.keys.lock_count() == 0 {
            self.start_wait(lifetime_ms);
        }
    }
}
