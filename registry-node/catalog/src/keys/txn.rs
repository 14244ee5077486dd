//! Works out the results and the writes of a transaction, without changing the store.

use std::{collections::BTreeMap, sync::Arc};

use failpoints::Bug;

use super::{
    Action, DELETED_KEYS_MAX, Entry, Failure, Key, KeyOutcome, KeyRefusal, KeyResult, Meta, Op, OpResult,
    SessionId, Value,
    limits::{ENTRY_OVERHEAD_BYTES, READ_BYTES_MAX, READ_BYTES_MAX_WRITING, size},
    state::Keys,
};

// A list that is cut at the limit on deletions is also too large to read, so it is never returned.
const _: () = assert!(DELETED_KEYS_MAX * ENTRY_OVERHEAD_BYTES > READ_BYTES_MAX);

/// The changes of a transaction.
#[derive(Default)]
pub(super) struct Writes {
    /// The last state of each written key.
    pub entries: BTreeMap<Key, Option<Arc<Entry>>>,
    /// The deleted keys that native sessions held.
    pub broken: BTreeMap<Key, SessionId>,
}

struct Txn<'a> {
    keys: &'a Keys,
    identity: &'a str,
    writes: Writes,
    /// The size of the keys that were read, and its limit.
    read_bytes: u64,
    read_bytes_max: u64,
    deleted_keys: usize,
    /// The deleted prefixes. The stored keys below them need not be read again.
    cleared: Vec<&'a str>,
}

impl Keys {
    /// Returns the result that a transaction would have, with the current revision.
    pub fn evaluate(&self, ops: &[Op], identity: &str, bytes_max: u64) -> KeyOutcome {
        KeyOutcome { revision: self.revision(), result: self.plan(ops, identity, bytes_max).0 }
    }

    /// Returns the result of a transaction, and its writes if it succeeds.
    pub(super) fn plan(&self, ops: &[Op], identity: &str, bytes_max: u64) -> (KeyResult, Option<Writes>) {
        let is_write = ops.iter().any(|op| op.action.is_write());
        let read_bytes_max = if is_write { READ_BYTES_MAX_WRITING } else { READ_BYTES_MAX } as u64;
        let mut txn = Txn {
            keys: self,
            identity,
            writes: Writes::default(),
            read_bytes: 0,
            read_bytes_max,
            deleted_keys: 0,
            cleared: Vec::new(),
        };
        let (mut results, mut failures) = (Vec::with_capacity(ops.len()), Vec::new());
        for (index, op) in (0..).zip(ops) {
            match txn.run(op) {
                Ok(result) => results.push(result),
                Err(failure) => failures.push((index, failure)),
            }
            if txn.read_bytes > read_bytes_max {
                return (KeyResult::Refused(KeyRefusal::ReadTooLarge { bytes_max: read_bytes_max }), None);
            }
            if txn.deleted_keys > DELETED_KEYS_MAX {
                return (KeyResult::Refused(KeyRefusal::TooManyDeletions), None);
            }
        }
        if !failures.is_empty() {
            return (KeyResult::Failed(failures), None);
        }
        if txn.overfills(bytes_max) {
            return (KeyResult::Refused(KeyRefusal::StoreFull { bytes_max }), None);
        }
        let writes = if failpoints::is(Bug::KeyWriteDropped) { Writes::default() } else { txn.writes };
        (KeyResult::Done(results), Some(writes))
    }

    /// Fails unless the session exists and `identity` may use it.
    pub(super) fn check_owner(&self, session: &str, identity: &str) -> Result<(), Failure> {
        let session = self.session(session).ok_or(Failure::NoSession)?;
        if session.belongs_to(identity) { Ok(()) } else { Err(Failure::NotOwner) }
    }

    /// Returns why a key in the state `current` cannot get a new holder.
    pub(super) fn obstacle(&self, key: &str, current: Option<&Arc<Entry>>) -> Option<Failure> {
        match current.and_then(|entry| entry.meta.session.clone()) {
            Some(session) => Some(Failure::Held { session }),
            None if self.head.wait.is_some() => Some(Failure::RecoveryWait),
            None => self.is_delayed(key).then_some(Failure::LockDelay),
        }
    }
}

/// Returns the metadata of a key in the state `current` after `session` acquires it at `revision`.
pub(super) fn acquired(current: Option<&Arc<Entry>>, session: &SessionId, revision: u64) -> Meta {
    Meta {
        flags: 0,
        create_rev: current.map_or(revision, |entry| entry.meta.create_rev),
        mod_rev: revision,
        lock_index: current.map_or(0, |entry| entry.meta.lock_index) + 1,
        session: Some(session.clone()),
        fence: if current.is_none() && failpoints::is(Bug::FenceRestarts) { 1 } else { revision },
    }
}

impl<'a> Txn<'a> {
    fn run(&mut self, Op { key, action }: &'a Op) -> Result<OpResult, Failure> {
        let current = self.writes.entries.get(key).cloned().unwrap_or_else(|| self.keys.get(key).cloned());
        let meta = current.as_ref().map(|entry| entry.meta.clone()).unwrap_or_default();
        let holds = |session: &SessionId| meta.session.as_ref() == Some(session);
        let expect = |expected: Option<u64>| match expected {
            Some(expected) if expected != meta.mod_rev => Err(Failure::Revision { current: meta.mod_rev }),
            _ => Ok(()),
        };
        match action {
            Action::Get { required: true } | Action::CheckSession(_) | Action::CheckFence(_)
                if current.is_none() =>
            {
                Err(Failure::NotFound)
            }
            Action::Get { .. } => Ok(self.read(Vec::from_iter(current))),
            Action::List => Ok(self.read(self.list(key, self.read_bytes_max))),
            Action::CheckRevision(expected) => {
                expect(Some(*expected))?;
                Ok(if current.is_some() { OpResult::Meta(meta) } else { OpResult::None })
            }
            Action::CheckSession(session) if holds(session) => Ok(OpResult::Meta(meta)),
            Action::CheckFence(fence) if meta.session.is_some() && meta.fence == *fence => {
                Ok(OpResult::Meta(meta))
            }
            Action::Release { value, flags, session }
                if holds(session) && self.keys.session(session).is_some_and(|it| !it.spec.native) =>
            {
                self.keys.check_owner(session, self.identity)?;
                Ok(self.write(key, current, value, Meta { flags: *flags, session: None, fence: 0, ..meta }))
            }
            Action::CheckSession(_) | Action::CheckFence(_) | Action::Release { .. } => {
                Err(Failure::NotHolder { session: meta.session })
            }
            Action::Put { value, flags, expected } => {
                expect(*expected)?;
                Ok(self.write(key, current, value, Meta { flags: *flags, lock_index: 0, ..meta }))
            }
            Action::Delete { expected } => {
                expect(expected.filter(|_| current.is_some()))?;
                Ok(self.delete(current.as_slice()))
            }
            Action::DeletePrefix => {
                let entries = self.list(key, u64::MAX);
                self.cleared.push(key);
                Ok(self.delete(&entries))
            }
            Action::Acquire { value, flags, session } => {
                // Consul reports a lock delay before an unknown session.
                if self.keys.is_delayed(key) || self.writes.broken.contains_key(key) {
                    return Err(Failure::LockDelay);
                }
                self.keys.check_owner(session, self.identity)?;
                let meta = match self.keys.obstacle(key, current.as_ref()) {
                    None => acquired(current.as_ref(), session, self.keys.revision() + 1),
                    Some(_) if holds(session) => meta,
                    Some(failure) => return Err(failure),
                };
                Ok(self.write(key, current, value, Meta { flags: *flags, ..meta }))
            }
            Action::Restore { value, flags, replace } => Ok(match (current, value) {
                (Some(entry), Some(value)) if (&entry.value, meta.flags) == (value, *flags) => {
                    OpResult::Meta(meta)
                }
                (Some(_), _) if !replace || meta.session.is_some() => OpResult::None,
                (current, Some(value)) => self.write(key, current, value, Meta { flags: *flags, ..meta }),
                (current, None) => self.delete(current.as_slice()),
            }),
        }
    }

    /// Returns the keys with `prefix` in order. It leaves some out once they have more than `bytes_max`, or are too many
    /// to delete.
    fn list(&self, prefix: &Key, bytes_max: u64) -> Vec<Arc<Entry>> {
        let written =
            self.writes.entries.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(&**prefix));
        let mut entries: Vec<Arc<Entry>> = written.filter_map(|(_, entry)| entry.clone()).collect();
        if self.cleared.iter().any(|cleared| prefix.starts_with(cleared)) {
            return entries;
        }
        let mut bytes = 0;
        for entry in
            self.keys.list(prefix, None).filter(|entry| !self.writes.entries.contains_key(&entry.key))
        {
            entries.push(entry.clone());
            bytes += size(&entry.key, &entry.value);
            if bytes > bytes_max || entries.len() > DELETED_KEYS_MAX {
                break;
            }
        }
        entries.sort_by(|one, other| one.key.cmp(&other.key));
        entries
    }

    fn read(&mut self, entries: Vec<Arc<Entry>>) -> OpResult {
        self.read_bytes += entries.iter().map(|entry| size(&entry.key, &entry.value)).sum::<u64>();
        OpResult::Entries(entries)
    }

    fn write(&mut self, key: &Key, current: Option<Arc<Entry>>, value: &Value, meta: Meta) -> OpResult {
        let mod_rev = self.keys.revision() + 1;
        let (key, create_rev) = match &current {
            Some(entry) if entry.meta == meta && entry.value == *value => return OpResult::Meta(meta),
            Some(entry) => (&entry.key, entry.meta.create_rev),
            None => (key, mod_rev),
        };
        let meta = Meta { create_rev, mod_rev, ..meta };
        let entry = Entry { key: key.clone(), value: value.clone(), meta: meta.clone() };
        self.writes.entries.insert(key.clone(), Some(Arc::new(entry)));
        OpResult::Meta(meta)
    }

    fn delete(&mut self, entries: &[Arc<Entry>]) -> OpResult {
        for entry in entries {
            if let Some(session) = self.keys.holder(entry).filter(|session| session.spec.native) {
                self.writes.broken.insert(entry.key.clone(), session.id.clone());
            }
        }
        self.deleted_keys += entries.len();
        let deletions = entries.iter().map(|entry| (entry.key.clone(), None));
        if entries.len() > self.writes.entries.len() {
            // Merging sorted keys takes linear time.
            self.writes.entries.append(&mut deletions.collect());
        } else {
            self.writes.entries.extend(deletions);
        }
        OpResult::Deleted(entries.len() as u64)
    }

    /// Returns whether the writes make the store grow, to more than `bytes_max`.
    fn overfills(&self, bytes_max: u64) -> bool {
        let (writes, bytes) = (&self.writes.entries, |entry: &Arc<Entry>| size(&entry.key, &entry.value));
        let added: u64 = writes.values().flatten().map(bytes).sum();
        if added == 0 || self.keys.bytes() + added <= bytes_max {
            return false;
        }
        let removed: u64 = writes.keys().filter_map(|key| self.keys.get(key)).map(bytes).sum();
        added > removed && self.keys.bytes() + added - removed > bytes_max
    }
}
