//! Native locks. The catalog keeps their queues and hands them over, so a waiting call only observes.

use std::{net::IpAddr, sync::Arc, time::Duration};

use registry_catalog::{
    Role, check_name,
    keys::{Failure, Key, KeyCommand, KeyResult, Keys, LOCK_RESERVE_BYTES, Session, SessionId, Value},
};
use tokio::time::Instant;

use super::reused_sequence;
use crate::{
    access::Need,
    consensus,
    registry::{Answer, Caller, Consistency, Core, Error, Registry},
    watch::KeyTopic,
};

/// A request for a lock.
#[derive(Clone, Debug, Default)]
pub struct LockRequest {
    /// The lock.
    pub key: Key,
    /// One of the caller's sessions.
    pub session: SessionId,
    /// The key's value while the lock is held.
    pub value: Value,
    /// Unless it is zero, the session joins the lock's queue, and stays there after the call.
    pub wait: Duration,
}

/// The response to a [`LockRequest`].
#[derive(Clone, Debug)]
pub enum Acquisition {
    /// The session holds the lock.
    Acquired {
        /// The fencing number.
        fence: u64,
    },
    /// It does not, so far.
    Unavailable {
        /// The cause, for people.
        reason: String,
        /// The session that does, if any.
        holder: Option<Arc<Session>>,
    },
}

impl Registry {
    /// Acquires a lock. A call that waits counts as a watcher of the client at `peer`.
    pub async fn acquire_lock(
        &self,
        request: LockRequest,
        caller: Caller,
        peer: Option<IpAddr>,
    ) -> Result<Answer<Acquisition>, Error> {
        let LockRequest { key, session, value, wait } = request;
        let core = self.authorize_key("acquire_lock", Role::KeyWrite, &key)?;
        check_name("session", &session)?;
        let queue = !wait.is_zero();
        let deadline = Instant::now() + wait;
        let bytes_max = core.limits.key_store_bytes_max + LOCK_RESERVE_BYTES;
        let _permit = core.watcher_permit(peer.filter(|_| queue))?;
        if queue && self.is_in_queue(core, &key, &session).await? {
            return Ok(core.answer(self.await_turn(core.await_lock(&key, &session, 0, deadline)).await?));
        }
        let command =
            KeyCommand::Lock { key: key.clone(), value, session: session.clone(), queue, bytes_max };
        let outcome = self.propose_keys(core, "acquire_lock", command, caller).await?;
        let acquisition = match outcome.result {
            KeyResult::Locked { fence } => Acquisition::Acquired { fence },
            KeyResult::Queued => {
                let waited =
                    self.await_turn(core.await_lock(&key, &session, outcome.revision, deadline)).await;
                waited.map_err(in_queue)?
            }
            KeyResult::Failed(failures) => match failures.first().ok_or_else(reused_sequence)? {
                (_, Failure::NoSession) => return Err(Error::NoSession { id: session.to_string() }),
                (_, Failure::NotOwner) => return Err(self.not_session_owner("acquire_lock")),
                (_, failure) => {
                    let _ = core.has_key_revision(outcome.revision).await; // only lets the response name the holder
                    core.watchable.read_keys(|keys, _| unavailable(keys, failure))
                }
            },
            _ => return Err(reused_sequence()),
        };
        Ok(core.answer(acquisition))
    }

    /// Releases a lock or leaves its queue. Returns whether the session held it or was waiting.
    pub async fn release_lock(
        &self,
        key: Key,
        session: SessionId,
        caller: Caller,
    ) -> Result<Answer<bool>, Error> {
        let core = self.authorize_key("release_lock", Role::KeyWrite, &key)?;
        check_name("session", &session)?;
        self.propose_end(core, "release_lock", KeyCommand::Unlock { key, session }, caller).await
    }

    /// Ends the lock delay of `key`, or else the wait after a rebuild or a recovery. Returns whether there was one.
    pub async fn end_lock_wait(&self, key: Option<Key>, caller: Caller) -> Result<Answer<bool>, Error> {
        let core = self.authorize("end_lock_wait", Need::Admin)?;
        let command = key.map_or(KeyCommand::EndWait, |key| KeyCommand::EndDelay { key });
        self.propose_end(core, "end_lock_wait", command, caller).await
    }

    /// Runs the wait for a lock. A revocation also ends the session, and the error then names the revocation.
    async fn await_turn(
        &self,
        wait: impl Future<Output = Result<Acquisition, Error>>,
    ) -> Result<Acquisition, Error> {
        let result = self.while_valid(wait).await;
        if let Err(Error::NoSession { .. }) = result {
            self.check_not_revoked("acquire_lock")?;
        }
        result
    }

    /// Returns whether the caller's session is already waiting, so that a repeated call needs no log entry.
    async fn is_in_queue(&self, core: &Core, key: &str, id: &str) -> Result<bool, Error> {
        let is_waiting = || {
            core.watchable.read_keys(|keys, _| {
                keys.is_waiting(id, key)
                    && keys.session(id).is_some_and(|session| session.belongs_to(self.identity().name()))
            })
        };
        if !is_waiting() {
            return Ok(false);
        }
        core.fresh(Consistency::Linearizable, 0).await?;
        Ok(is_waiting())
    }
}

impl Core {
    /// Waits for the turn of a session that was in the queue at `revision`.
    async fn await_lock(
        &self,
        key: &str,
        session: &SessionId,
        revision: u64,
        deadline: Instant,
    ) -> Result<Acquisition, Error> {
        self.has_key_revision(revision).await?;
        loop {
            let waiter = self
                .watchable
                .key_waiter(KeyTopic::session(session.clone()))
                .ok_or_else(|| self.too_many_watchers())?;
            let state = self.watchable.read_keys(|keys, _| state_of(keys, key, session))?;
            self.check_contact()?;
            if matches!(state, Acquisition::Acquired { .. }) || Instant::now() >= deadline {
                return Ok(state);
            }
            waiter.wait(deadline).await;
        }
    }
}

/// A session that has joined the queue can still get the lock, so the error must not say that the call had no effect.
fn in_queue(error: Error) -> Error {
    match error.is_retryable() {
        true => consensus::Error::Unknown {
            why: format!("the session is in the lock's queue, but the wait failed: {error}"),
        }
        .into(),
        false => error,
    }
}

fn state_of(keys: &Keys, key: &str, session: &SessionId) -> Result<Acquisition, Error> {
    keys.session(session).ok_or_else(|| Error::NoSession { id: session.to_string() })?;
    let failure = match keys.get(key).and_then(|entry| Some((entry.meta.session.as_ref()?, entry.meta.fence)))
    {
        Some((holder, fence)) if holder == session => return Ok(Acquisition::Acquired { fence }),
        Some((holder, _)) => Failure::Held { session: holder.clone() },
        None if keys.recovery_wait().is_some() => Failure::RecoveryWait,
        None if keys.is_delayed(key) => Failure::LockDelay,
        None => Failure::NotHolder { session: None },
    };
    Ok(unavailable(keys, &failure))
}

fn unavailable(keys: &Keys, failure: &Failure) -> Acquisition {
    let holder = if let Failure::Held { session } = failure { keys.session(session).cloned() } else { None };
    Acquisition::Unavailable { reason: failure.to_string(), holder }
}
