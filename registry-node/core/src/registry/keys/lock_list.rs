//! Lists the locks that are held or delayed.

use std::{sync::Arc, time::Duration};

use registry_catalog::keys::{Key, Keys, Session};

use crate::{
    registry::{Answer, Consistency, Error, Registry},
    watch::KeyOrigins,
};

/// The most locks in a page. With its key, its holder and its first waiters, each can have 7 KiB.
const PAGE_SIZE: usize = 500;
/// The most waiters that are named for one lock.
const NAMED_WAITERS_MAX: usize = 5;
/// The length to which the name of a waiter is cut. `consul lock` names its session after a whole script.
const NAME_CHARS_MAX: usize = 64;

/// A key that cannot be acquired at the moment.
#[derive(Clone, Debug)]
pub struct ListedLock {
    /// The key.
    pub key: Key,
    /// Why it cannot be acquired.
    pub state: LockState,
    /// The Unix time in milliseconds at which that state began, if this node knows it.
    pub since_ms: Option<u64>,
    /// The length of its queue.
    pub waiters: usize,
    /// The names of the first sessions in its queue.
    pub waiter_names: Vec<String>,
}

/// Why a key cannot be acquired.
#[derive(Clone, Debug)]
pub enum LockState {
    /// A session holds it.
    Held {
        /// The session.
        holder: Arc<Session>,
        /// The fencing number.
        fence: u64,
    },
    /// It is in a lock delay of this length.
    Delayed(Duration),
}

/// A page of locks.
#[derive(Clone, Debug)]
pub struct LockList {
    /// Sorted by key.
    pub locks: Vec<ListedLock>,
    /// Whether another page follows.
    pub more: bool,
    /// The full length of the wait after a rebuild or a recovery, while it lasts.
    pub recovery_wait: Option<Duration>,
}

impl Registry {
    /// Lists the held and the delayed keys with `prefix` that the caller may read, from after the key `after`.
    pub async fn list_locks(&self, prefix: &str, after: &str) -> Result<Answer<LockList>, Error> {
        let (core, parts) = self.authorize_prefix("list_locks", prefix)?;
        self.fresh_keys(core, "list_locks", Consistency::Linearizable).await?;
        let is_wanted = |key: &str| key > after && parts.iter().any(|part| key.starts_with(*part));
        Ok(core
            .answer(core.watchable.read_origins(|catalog, origins| page(catalog.keys(), origins, is_wanted))))
    }
}

fn page(keys: &Keys, origins: &KeyOrigins, is_wanted: impl Fn(&str) -> bool) -> LockList {
    let mut found = Vec::new();
    for holder in keys.sessions() {
        for entry in keys.held_by(&holder.id).filter(|entry| is_wanted(&entry.key)) {
            let state = LockState::Held { holder: holder.clone(), fence: entry.meta.fence };
            found.push((&entry.key, state, origins.acquired_at_ms(&entry.key)));
        }
    }
    for (key, (timer, length)) in keys.delays().filter(|(key, _)| is_wanted(key)).take(PAGE_SIZE + 1) {
        found.push((key, LockState::Delayed(length), origins.delayed_at_ms(&timer)));
    }
    found.sort_unstable_by_key(|(key, ..)| *key);
    let more = found.len() > PAGE_SIZE;
    let locks = found.into_iter().take(PAGE_SIZE).map(|(key, state, since_ms)| {
        let first = keys.waiters(key).take(NAMED_WAITERS_MAX).filter_map(|id| keys.session(id));
        ListedLock {
            key: key.clone(),
            state,
            since_ms,
            waiters: keys.waiters(key).count(),
            waiter_names: first.map(|session| short_name(session)).collect(),
        }
    });
    LockList { locks: locks.collect(), more, recovery_wait: keys.recovery_wait() }
}

fn short_name(session: &Session) -> String {
    match session.spec.name.as_str() {
        "" => session.id.to_string(),
        name => name.chars().take(NAME_CHARS_MAX).collect(),
    }
}
