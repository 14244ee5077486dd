//! Checks passwords off the worker threads.
//!
//! One bcrypt check takes as much CPU time as thousands of requests, and any client can ask for one. So only a few run at
//! once, at a low priority, and one address cannot fill the queue. Credentials that have been checked before skip it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use super::users::{Credentials, Digest, Users};
use crate::priority;

/// The maximum number of different credentials that wait for a check, in all and from one address.
const WAITING_MAX: usize = 128;
pub(super) const WAITING_PER_CLIENT_MAX: usize = 8;

/// The longest wait for a check to start.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// The password was not checked, because too many others are waiting.
#[derive(Debug, PartialEq, Eq)]
pub struct Busy;

/// The number of requests that wait, by client and credentials.
type Waiting = HashMap<(Option<IpAddr>, Digest), usize>;

/// Held by the one request that checks some credentials on behalf of all that have them.
type Turn = tokio::sync::Mutex<()>;

/// The password checks of the process.
pub struct PasswordChecker {
    threads: Arc<Semaphore>,
    waiting: Mutex<Waiting>,
    turns: Mutex<HashMap<Digest, Weak<Turn>>>,
}

impl PasswordChecker {
    /// Creates a checker for a balancer with this many workers. It runs one check at a time for every four of them.
    pub fn new(workers: usize) -> PasswordChecker {
        PasswordChecker {
            threads: Arc::new(Semaphore::new(workers.div_ceil(4))),
            waiting: Mutex::default(),
            turns: Mutex::default(),
        }
    }

    /// Returns whether `credentials`, which come from `client`, are those of one of `users`.
    pub async fn check(
        &self,
        users: Arc<Users>,
        credentials: &Credentials,
        client: Option<IpAddr>,
    ) -> Result<bool, Busy> {
        let digest = users.digest(credentials);
        if let Some(is_right) = users.recall(&credentials.name, &digest) {
            return Ok(is_right);
        }
        let _place = self.enqueue(client, digest)?;
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        // This wait ends with a running check of the same credentials, or at the deadline of an earlier request.
        let turn = self.turn(digest).lock_owned().await;
        if let Some(is_right) = users.recall(&credentials.name, &digest) {
            return Ok(is_right);
        }
        let permit = timeout_at(deadline, self.threads.clone().acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or(Busy)?;
        let ((sender, result), credentials) = (oneshot::channel(), credentials.clone());
        let verify = move || {
            let _held = (permit, turn);
            priority::lower();
            // The client may have left.
            let _ = sender.send(users.verify(&credentials));
        };
        std::thread::Builder::new().name("password".into()).spawn(verify).map_err(|_| Busy)?;
        result.await.map_err(|_| Busy)
    }

    pub(super) fn enqueue(&self, client: Option<IpAddr>, digest: Digest) -> Result<Place<'_>, Busy> {
        // One IPv6 host usually has a whole /64.
        let client = client.map(|client| match client {
            IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
            v4 => v4,
        });
        let (mut waiting, key) = (self.waiting(), (client, digest));
        let is_full = waiting.len() >= WAITING_MAX
            || waiting.keys().filter(|(other, _)| *other == client).count() >= WAITING_PER_CLIENT_MAX;
        if is_full && !waiting.contains_key(&key) {
            return Err(Busy);
        }
        *waiting.entry(key).or_default() += 1;
        Ok(Place { checker: self, key })
    }

    fn turn(&self, digest: Digest) -> Arc<Turn> {
        let mut turns = self.turns.lock().unwrap_or_else(PoisonError::into_inner);
        turns.retain(|_, turn| turn.strong_count() > 0);
        let turn = turns.get(&digest).and_then(Weak::upgrade).unwrap_or_default();
        turns.insert(digest, Arc::downgrade(&turn));
        turn
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Counts a request as waiting until it is dropped.
pub(super) struct Place<'a> {
    checker: &'a PasswordChecker,
    key: (Option<IpAddr>, Digest),
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.checker.waiting().entry(self.key) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
