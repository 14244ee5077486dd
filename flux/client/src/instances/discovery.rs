//! Finds the instances of a service that may be called now.
//!
//! `pool` holds the state, and `task` feeds it from the registry and from health checks.

mod changes;
mod check;
mod choice;
mod health;
mod hold;
mod pool;
mod results;
mod task;

use std::ops::Deref;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use flux_records::{Notice, Table};
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;

pub use self::changes::{Changes, Target};
use self::pool::Pool;
pub(crate) use self::results::CallResult;
use crate::{Client, Error, Instance, Participant};

/// How often a pick that is held looks whether it may still wait.
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The instances of one service that may be called now. Created by [`Client::discover`]. Create one for each service, and
/// clone it.
///
/// It follows the instances' statuses, weights and traffic shares and the service's pauses, and makes health checks. A
/// deploy's new version gets its share of the calls if you [report their results](Picked::responded), and otherwise gets
/// none until it is recorded. A version on standby gets none. While the registry is down, the last known instances
/// stay in use. So do healthy instances whose leases have expired, for up to an hour, while they outnumber the healthy
/// registered ones. One that expires alone must be a supervisor's copy on an automatic port. They lose their tags, because
/// a former primary still passes its health check.
///
/// It does not repeat failed calls.
#[derive(Clone, Debug)]
pub struct Discovery {
    shared: Arc<Shared>,
    _task: Arc<AbortOnDropHandle<()>>,
}

#[derive(Debug)]
struct Shared {
    service: String,
    /// Picks and acknowledgements take this lock, so no pick can use an instance after its drain was acknowledged.
    pool: Mutex<Pool>,
    /// Signals that other instances may be callable.
    changed: watch::Sender<()>,
    participant: Participant,
    access_error: watch::Receiver<Option<Error>>,
}

/// The instance for one request. A drain of the instance waits until this is dropped, so keep it until you have read the
/// whole response.
#[derive(Debug)]
#[must_use = "the instance may stop as soon as this is dropped"]
pub struct Picked {
    discovery: Discovery,
    instance: Arc<Instance>,
    began: Instant,
}

impl Client {
    /// Starts following the instances of `service`. The token needs the grant `balance:SERVICE`. The caller appears on the
    /// roster of deploy barriers under the client's [name](crate::Builder::name).
    ///
    /// ```no_run
    /// # use flux_client as flux;
    /// # async fn example(client: flux::Client) -> Result<(), flux::Error> {
    /// let pay = client.discover("pay");
    /// let instance = pay.pick().await?;
    /// let url = format!("{}/charges", instance.url);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// If called outside a Tokio runtime.
    pub fn discover(&self, service: &str) -> Discovery {
        let participant = self.participate(&self.dispatcher.name, Some(service));
        participant.report(|report| report.follow_table(Table::Pauses));
        let feed = participant.feed(false);
        let shared = Arc::new(Shared {
            service: service.to_owned(),
            pool: Mutex::default(),
            changed: watch::Sender::new(()),
            participant,
            access_error: feed.access_error(),
        });
        let task = tokio::spawn(task::run(Arc::clone(&shared), self.clone(), feed));
        Discovery { shared, _task: Arc::new(AbortOnDropHandle::new(task)) }
    }
}

impl Discovery {
    /// Picks the instance for one request: first a version by its share, then the less busy of two instances drawn by
    /// weight. It waits while the service is paused or its next copy is coming, as a balancer's request does. If there is
    /// no instance then, it waits for the client's [call timeout](crate::Builder::call_timeout). Picks that have waited
    /// return 1 ms apart.
    ///
    /// # Errors
    ///
    /// [`Code::NotFound`](crate::Code::NotFound) if the service has no registered instance, an
    /// [access error](crate::Error::is_access_error) if the token lacks the grant, and otherwise
    /// [`Code::Unavailable`](crate::Code::Unavailable) with the reason.
    pub async fn pick(&self) -> Result<Picked, Error> {
        if let Some(picked) = self.try_pick() {
            return Ok(picked);
        }
        let mut picked = self.within_timeout(self.next_pick()).await.ok_or_else(|| self.unavailable())?;
        let release_at = self.shared.pool().hold.schedule_release(Instant::now());
        sleep_until(release_at.into()).await;
        // A deploy must not take the wait for the latency of the instance.
        picked.began = Instant::now();
        Ok(picked)
    }

    /// Returns the instances from which [`Discovery::pick`] chooses now. It is empty until the first have been checked.
    /// A drain waits only for the requests that have a [`Picked`].
    pub fn instances(&self) -> Vec<Arc<Instance>> {
        self.shared.pool().callable().cloned().collect()
    }

    /// Leaves the roster of deploy barriers, within 2 s unless a node is slow. If the process exits without this, drains
    /// of the service wait up to 15 s for it.
    pub async fn close(&self) {
        self.shared.participant.leave().await;
    }

    fn try_pick(&self) -> Option<Picked> {
        let began = Instant::now();
        let instance = self.shared.pool().pick(began)?;
        Some(Picked { discovery: self.clone(), instance, began })
    }

    /// Waits for an instance, with no timeout.
    pub(crate) async fn next_pick(&self) -> Picked {
        let mut changed = self.shared.changed.subscribe();
        loop {
            if let Some(picked) = self.try_pick() {
                return picked;
            }
            // `self` owns the sender, so this cannot fail.
            let _ = changed.changed().await;
        }
    }

    /// Awaits `work` while picks are held, and then for the client's call timeout. A stopped service has no time.
    pub(crate) async fn within_timeout<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let (dispatcher, began, mut work) = (&self.shared.participant.dispatcher, Instant::now(), pin!(work));
        let is_held = || self.shared.pool().holds(began, Instant::now());
        loop {
            while is_held() {
                if let Ok(done) = timeout(HOLD_CHECK_INTERVAL, &mut work).await {
                    return Some(done);
                }
            }
            if self.shared.pool().hold.is_stopped() {
                return None;
            }
            let done = dispatcher.within(dispatcher.limit, &mut work).await;
            if done.is_some() || !is_held() {
                return done;
            }
        }
    }

    /// Declares that the results of the calls are reported, so that they follow the shares of a deploy.
    pub(crate) fn expect_results(&self) {
        let (shared, now) = (&self.shared, Instant::now());
        let mut pool = shared.pool();
        if pool.expect_results(now) {
            let notice = Notice::JudgedCalls { service: shared.service.clone() };
            shared.participant.report(|report| report.add_notice(notice));
            shared.publish(&mut pool, now);
        }
    }

    /// Explains why there is no instance to pick.
    pub(crate) fn unavailable(&self) -> Error {
        let service = &self.shared.service;
        let denial = self.shared.join_denial().or_else(|| self.shared.access_error.borrow().clone());
        match denial {
            Some(error) => error.annotate(&format!("while looking for the service {service:?}")),
            None => self.shared.pool().unavailable(service),
        }
    }
}

impl Shared {
    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn join_denial(&self) -> Option<Error> {
        self.participant.shared.denial.borrow().clone()
    }

    /// Applies the changes of the pool to the next picks, and acknowledges them.
    fn publish(&self, pool: &mut Pool, now: Instant) {
        if pool.review(now) {
            self.changed.send_replace(());
        }
        self.participant.report(|report| pool.report(&self.service, report));
    }
}

impl Picked {
    /// Reports the HTTP status of the response. With another protocol, give 200 for a success and 500 for a failure of the
    /// instance. Deploys judge the new version by these results, and roll it back if it is worse.
    pub fn responded(&self, status: u16) {
        self.discovery.expect_results();
        self.count(CallResult::of_http(status), self.elapsed());
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub(crate) fn count(&self, result: CallResult, latency: Duration) {
        self.discovery.shared.pool().count(&self.instance, result, Some(latency));
    }

    /// Reports that the connection failed or timed out. The other instances are preferred until this one passes a health
    /// check. Without this call, the next routine check finds the fault, within about 5 s.
    pub fn failed(&self) {
        let shared = &self.discovery.shared;
        let mut pool = shared.pool();
        pool.count(&self.instance, CallResult::Failed, None);
        pool.doubt(&self.instance.id);
        shared.publish(&mut pool, Instant::now());
    }
}

impl Deref for Picked {
    type Target = Instance;

    fn deref(&self) -> &Instance {
        &self.instance
    }
}

impl Drop for Picked {
    fn drop(&mut self) {
        let shared = &self.discovery.shared;
        let mut pool = shared.pool();
        if pool.finish(&self.instance.id, Instant::now()) {
            shared.participant.report(|report| pool.report(&shared.service, report));
        }
    }
}
