//! Acquires a lock. Each acquisition has its own session, so ending that session releases the lock or leaves its queue,
//! whatever became of the requests before.

mod guard;
mod lease;
mod session;

use std::time::Duration;

use futures_util::future::BoxFuture;
use proto::registry::v1 as wire;
use tokio::time::{Instant, sleep, sleep_until};

pub use self::guard::LockGuard;
use self::session::Session;
use crate::keys::{Keys, check_key};
use crate::log::debug;
use crate::nodes::backoff::retry_pause;
use crate::{Code, Error};

const TTL_DEFAULT: Duration = Duration::from_secs(15);

/// The limit of a TTL and of a minimum hold.
const DURATION_MAX: Duration = Duration::from_hours(24);

/// How long one request waits for the lock. The session keeps its place in the queue between requests.
const POLL_WAIT_MS: u32 = 5_000;

/// The minimum interval between a waiter's requests.
const POLL_GAP: Duration = Duration::from_millis(100);

/// A lock and the options for acquiring it. Created by [`Client::lock`](crate::Client::lock).
///
/// ```no_run
/// # use flux_client as flux;
/// # async fn work(fence: u64) {}
/// # async fn example(client: flux::Client) -> Result<(), flux::Error> {
/// let guard = client.lock("locks/report").acquire().await?;
/// tokio::select! {
///     biased;
///     error = guard.lost() => return Err(error),
///     () = work(guard.fence()) => {}
/// }
/// guard.release().await
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a lock is not held until it is acquired"]
pub struct Lock {
    keys: Keys,
    key: String,
    value: Vec<u8>,
    ttl: Duration,
    min_hold: Duration,
}

/// The result of an attempt at a [`Lock`].
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
#[non_exhaustive]
pub enum Acquisition {
    /// The caller holds the lock.
    Acquired(LockGuard),
    /// The lock is held or delayed. The text gives the reason, for people.
    Unavailable(String),
}

impl Lock {
    pub(crate) fn new(keys: Keys, key: &str) -> Lock {
        Lock { keys, key: key.to_owned(), value: Vec::new(), ttl: TTL_DEFAULT, min_hold: Duration::ZERO }
    }

    /// Sets how long the registry keeps the lock for a silent holder, from 1 s to 24 h. The default is 15 s.
    pub fn ttl(self, ttl: Duration) -> Lock {
        Lock { ttl, ..self }
    }

    /// Keeps the lock unavailable for at least this long after its acquisition, up to 24 h. The registry does the
    /// waiting. If the holder crashes, the whole time starts when its session expires.
    pub fn min_hold(self, min_hold: Duration) -> Lock {
        Lock { min_hold, ..self }
    }

    /// Sets the value of a key that the lock creates, such as the holder's address. The limit is 4 KiB.
    pub fn value(self, value: impl Into<Vec<u8>>) -> Lock {
        Lock { value: value.into(), ..self }
    }

    /// Waits for the lock, in order of arrival and with no timeout. Dropping the future leaves the queue in the background.
    ///
    /// # Errors
    ///
    /// Fails if the registry is unavailable at the start. After that, it returns only errors that are not retryable.
    pub async fn acquire(&self) -> Result<LockGuard, Error> {
        match self.acquire_until(std::future::pending()).await? {
            Acquisition::Acquired(guard) => Ok(guard),
            Acquisition::Unavailable(_) => unreachable!("the wait has no end"),
        }
    }

    /// Acquires the lock if it is free.
    pub async fn try_acquire(&self) -> Result<Acquisition, Error> {
        let session = self.open().await?;
        let result = self.request(&session, 0).await;
        self.conclude(session, result).await
    }

    /// Like [`Lock::acquire`], but leaves the queue when `give_up` completes. It makes at least one attempt, and returns
    /// the error of the last one if that failed.
    pub async fn acquire_until(&self, give_up: impl Future<Output = ()>) -> Result<Acquisition, Error> {
        let mut session = self.open().await?;
        // The shortest wait joins the queue, and returns the reason.
        let mut last = self.request(&session, 1).await;
        tokio::select! {
            biased;
            () = self.wait(&mut session, &mut last) => {}
            () = give_up => {}
        }
        self.conclude(session, last).await
    }

    /// Repeats the request until `last` is an acquisition, or an error that a retry cannot fix.
    fn wait<'a>(
        &'a self,
        session: &'a mut Session,
        last: &'a mut Result<wire::AcquireLockResponse, Error>,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut failures = 0u32;
            loop {
                match &*last {
                    Ok(reply) if reply.acquired => return,
                    Ok(_) => failures = 0,
                    Err(error) if error.code() == Code::LeaseLost || error.is_retryable() => {
                        debug!(key = %self.key, %error, "still waiting for the lock");
                        failures = failures.saturating_add(1);
                        sleep(retry_pause(failures)).await;
                    }
                    Err(_) => return,
                }
                if !session.lease.is_valid() {
                    match self.open().await {
                        Ok(new) => *session = new,
                        Err(error) => {
                            *last = Err(error);
                            continue;
                        }
                    }
                }
                let next = Instant::now() + POLL_GAP;
                *last = self.request(session, POLL_WAIT_MS).await;
                if last.as_ref().is_ok_and(|reply| !reply.acquired) {
                    sleep_until(next).await;
                }
            }
        })
    }

    async fn open(&self) -> Result<Session, Error> {
        check_key(&self.key)?;
        if !(Duration::from_secs(1)..=DURATION_MAX).contains(&self.ttl) {
            return Err(Error::invalid(format!("the TTL is {:?}, and must be 1 s to 24 h", self.ttl)));
        }
        if self.min_hold > DURATION_MAX {
            return Err(Error::invalid(format!(
                "the minimum hold is {:?}, and the limit is 24 h",
                self.min_hold
            )));
        }
        let create = || Session::create(&self.keys, self.ttl, self.min_hold);
        let session = create().await?;
        // An election or a slow connection can use up most of the lease before the response arrives.
        if session.lease.is_fresh() { Ok(session) } else { create().await }
    }

    /// Asks for the lock once. Fails with [`Code::LeaseLost`] if the session is over.
    async fn request(&self, session: &Session, wait_ms: u32) -> Result<wire::AcquireLockResponse, Error> {
        let mut request = wire::AcquireLockRequest::default();
        (request.key, request.session) = (self.key.clone(), session.id.clone());
        (request.value, request.wait_ms) = (self.value.clone(), wait_ms);
        (request.by, request.why) = self.keys.cause();
        let poller = self.keys.shared.polls.reserve();
        let reply = match poller.dispatcher.call(request).await {
            Err(error) if error.code() == Code::NotFound => return Err(session.lease.end()),
            result => result?.value,
        };
        if reply.acquired {
            // After an outage, the work must not start on the last moments of a lease.
            session.lease.fresh().await?;
        }
        Ok(reply)
    }

    async fn conclude(
        &self,
        session: Session,
        result: Result<wire::AcquireLockResponse, Error>,
    ) -> Result<Acquisition, Error> {
        let reason = match result {
            Ok(reply) if reply.acquired => {
                return Ok(Acquisition::Acquired(LockGuard::new(session, reply.fence, self.min_hold)));
            }
            Ok(wire::AcquireLockResponse { holder: Some(holder), .. }) => {
                Ok(format!("it is held by {:?} (session {})", holder.name, holder.id))
            }
            Ok(reply) => Ok(reply.reason),
            Err(error) => Err(error),
        };
        let _ = session.end().await; // otherwise it expires
        reason.map(Acquisition::Unavailable)
    }
}
