//! The background task that keeps an instance registered. `lease` decides when each request is due.
//!
//! Failed heartbeats and registrations are retried indefinitely, with jittered backoff. Shutdown is bounded in time,
//! even if the registry is unreachable.

use std::pin::pin;
use std::sync::{Arc, Once};
use std::time::Duration;

use super::retirement::OWN_DRAIN_REASON;
use proto::registry::v1 as wire;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::lease::{Lease, REGISTER_RETRY, Step};
use super::{Command, Registration, RegistrationState, renewal, stopped};
use crate::log::{debug, info, warn};
use crate::nodes::access_failures::AccessFailures;
use crate::nodes::backoff::{retry_timeout, should_log};
use crate::nodes::failover::{Dispatcher, final_error};
use crate::nodes::transport::call::Call;
use crate::{Answer, Code, Error, Instance, Status, WriteOptions};

/// The timeout for setting the status to draining during shutdown.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for deregistering during shutdown. If it elapses, the lease is left to expire.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout of one registration attempt. Shutdown waits for an attempt in progress, because it needs the resulting
/// `reg_rev` to deregister.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(3);

/// The maximum number of sequence numbers tried for one write after `StaleSequence` errors. A new number is rejected
/// only if dozens of later writes overtake it, so the second attempt almost always succeeds.
const SEQUENCE_ATTEMPTS_MAX: usize = 3;

impl Registration {
    /// Registers `instance`, retrying until it succeeds, and starts the background task.
    pub(crate) async fn begin(
        dispatcher: Arc<Dispatcher>,
        instance: Instance,
        why: &str,
    ) -> Result<Registration, Error> {
        let mut rng = fastrand::Rng::new();
        let mut failures = 0;
        loop {
            let sent_at = Instant::now();
            match register(&dispatcher, &instance, None, why, failures).await {
                Ok(record) => {
                    return Ok(Registration::spawn(dispatcher, record, instance.status, sent_at, rng));
                }
                Err(error) if error.is_retryable() => {
                    failures += 1;
                    log_failure(failures, &instance.id, "registration failed, retrying", &error);
                    sleep(REGISTER_RETRY.wait(failures, &mut rng)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Starts the background task for a record that is registered. Its first heartbeat is due at once.
    pub(crate) fn resume(dispatcher: Arc<Dispatcher>, record: Instance) -> Registration {
        let (now, status) = (Instant::now(), record.status);
        let sent_at = now.checked_sub(record.ttl / 2).unwrap_or(now);
        Registration::spawn(dispatcher, record, status, sent_at, fastrand::Rng::new())
    }

    fn spawn(
        dispatcher: Arc<Dispatcher>,
        record: Instance,
        requested_status: Status,
        sent_at: Instant,
        mut rng: fastrand::Rng,
    ) -> Registration {
        dispatcher.start_member_refresh();
        let lease = Lease::registered(record.ttl, record.reg_rev, sent_at, &mut rng);
        info!(id = %record.id, reg_rev = record.reg_rev, "registered");
        let state = watch::Sender::new(RegistrationState::Registered { reg_rev: record.reg_rev });
        let (published, end) = (watch::Sender::new(Arc::new(record.clone())), watch::Sender::new(None));
        let (commands, inbox) = mpsc::channel(8);
        let shutting_down = CancellationToken::new();
        let registration = Registration {
            dispatcher: Arc::clone(&dispatcher),
            commands,
            instance: published.subscribe(),
            state: state.subscribe(),
            end: end.subscribe(),
            shutting_down: shutting_down.clone(),
            shutdown: Once::new(),
        };
        let task = RegistrationTask {
            dispatcher,
            record,
            requested_status,
            lease,
            outcome_unknown: None,
            rng,
            failures: 0,
            access_failures: AccessFailures::default(),
            state,
            published,
            end,
        };
        task.publish_state(RegistrationState::Registered { reg_rev: registration.reg_rev() });
        tokio::spawn(task.run(inbox, shutting_down));
        registration
    }
}

/// The background task of a registration.
struct RegistrationTask {
    dispatcher: Arc<Dispatcher>,
    /// The last acknowledged record, which is also used to re-register.
    record: Instance,
    /// The status to re-register with. The record's status may be a maintenance that an operator has since ended.
    requested_status: Status,
    lease: Lease,
    /// The send time of the first re-registration attempt that may have taken effect since the lease was lost.
    outcome_unknown: Option<Instant>,
    rng: fastrand::Rng,
    /// Consecutive failures of any operation.
    failures: u32,
    access_failures: AccessFailures,
    state: watch::Sender<RegistrationState>,
    published: watch::Sender<Arc<Instance>>,
    end: watch::Sender<Option<Result<(), Error>>>,
}

/// An input to the task's loop.
enum Event {
    /// `None` means that the handle was dropped.
    Command(Option<Command>),
    HeartbeatDone(Instant, Result<bool, Error>),
    RegisterDue,
}

impl RegistrationTask {
    async fn run(mut self, mut inbox: mpsc::Receiver<Command>, shutting_down: CancellationToken) {
        loop {
            match self.next(&mut inbox).await {
                Event::Command(Some(Command::SetStatus(status, answer))) => {
                    let update = Box::pin(self.set_status(status, self.dispatcher.limit));
                    let result = shutting_down.run_until_cancelled(update).await;
                    let given_up = || Err(stopped().no_effect(Some(false)));
                    let _ = answer.send(result.unwrap_or_else(given_up));
                }
                Event::Command(Some(Command::Retire(answer))) => {
                    // After a failure, the drain uses the last known registration.
                    let _ = Box::pin(self.find_registration()).await;
                    let _ = answer.send(Ok(()));
                }
                Event::Command(Some(Command::Reinstate(answer))) => {
                    let _ = answer.send(Box::pin(self.reinstate()).await);
                }
                Event::Command(Some(Command::Announce(answer))) => {
                    let _ = answer.send(Box::pin(self.announce()).await);
                }
                Event::Command(Some(Command::Deregister)) => {
                    drop(inbox);
                    let result = match self.find_registration().await {
                        Ok(true) => self.deregister().await,
                        Ok(false) => {
                            info!(id = %self.record.id, "shut down while not registered");
                            Ok(())
                        }
                        Err(error) => Err(error),
                    };
                    return self.stop(result);
                }
                Event::Command(None) => return self.stop(Ok(())),
                Event::HeartbeatDone(sent_at, result) => self.on_heartbeat(sent_at, result),
                Event::RegisterDue => self.register_again().await,
            }
        }
    }

    /// Waits for the next event. A command may cancel a heartbeat, which is harmless. Re-registration runs outside this
    /// function, because its outcome must be known.
    async fn next(&self, inbox: &mut mpsc::Receiver<Command>) -> Event {
        let (at, step) = self.lease.due();
        let draining = *self.state.borrow() == RegistrationState::Draining;
        let due = async {
            sleep_until(at).await;
            match step {
                Step::Beat { reg_rev } => {
                    let (sent_at, result) = self.heartbeat(reg_rev).await;
                    Event::HeartbeatDone(sent_at, result)
                }
                Step::Register if draining => std::future::pending().await,
                Step::Register => Event::RegisterDue,
            }
        };
        tokio::select! {
            biased;
            command = inbox.recv() => Event::Command(command),
            event = due => event,
        }
    }

    /// Sends a heartbeat. Returns the send time and whether the lease was renewed.
    async fn heartbeat(&self, reg_rev: u64) -> (Instant, Result<bool, Error>) {
        let sent_at = Instant::now();
        let answer =
            self.dispatcher.heartbeat(&self.record.id, reg_rev, self.lease.heartbeat_timeout()).await;
        (sent_at, answer.map(|answer| answer.value))
    }

    fn on_heartbeat(&mut self, sent_at: Instant, result: Result<bool, Error>) {
        let now = Instant::now();
        match result {
            Ok(true) => {
                self.failures = 0;
                self.access_failures.clear("registration");
                self.lease.renewed(sent_at, &mut self.rng);
                self.publish_state(RegistrationState::Registered { reg_rev: self.record.reg_rev });
            }
            // The lease outlasts an access error that is fixed within the TTL.
            Err(error) if error.is_retryable() || error.is_access_error() => {
                self.lease.failed(now, &mut self.rng);
                self.failed("heartbeat not acknowledged", &error);
            }
            Ok(false) => self.lost(now, "the lease was lost"),
            Err(error) => self.lost(now, &error.to_string()),
        }
    }

    fn lost(&mut self, now: Instant, reason: &str) {
        warn!(id = %self.record.id, reg_rev = self.record.reg_rev, reason, "registration lost");
        self.lease.lost(now, &mut self.rng);
        self.publish_state(RegistrationState::Lost { reason: reason.to_owned() });
    }

    async fn register_again(&mut self) {
        let sent_at = Instant::now();
        match self.reclaim_id().await {
            Ok(record) => self.registered(record, sent_at),
            Err(error) => {
                if !error.had_no_effect() {
                    self.outcome_unknown.get_or_insert(sent_at);
                }
                self.lease.failed(Instant::now(), &mut self.rng);
                self.failed("re-registration failed, retrying", &error);
            }
        }
    }

    fn registered(&mut self, record: Instance, sent_at: Instant) {
        info!(id = %record.id, reg_rev = record.reg_rev, "registered again");
        (self.failures, self.outcome_unknown) = (0, None);
        self.access_failures.clear("registration");
        self.lease = Lease::registered(record.ttl, record.reg_rev, sent_at, &mut self.rng);
        self.publish_state(RegistrationState::Registered { reg_rev: record.reg_rev });
        self.set_record(record);
    }

    /// Registers the instance as retiring, after an expiry or a rollback of the registry has lost its record. Balancers and
    /// callers keep using such an instance, and only a record tells them to stop.
    async fn reinstate(&mut self) -> Result<(), Error> {
        let expected = match self.own_record().await? {
            Some(earlier) if earlier.reg_rev < self.record.reg_rev => earlier.mod_rev,
            Some(of_operator) if renewal::share_slot(&of_operator, &self.record) => of_operator.mod_rev,
            // A later registration may be that of a successor at the same address, so it makes the write fail.
            Some(_) | None => 0,
        };
        let instance = renewal::as_retiring(self.record.clone());
        let sent_at = Instant::now();
        let record = register(&self.dispatcher, &instance, Some(expected), OWN_DRAIN_REASON, 0).await?;
        self.registered(record, sent_at);
        Ok(())
    }

    /// Registers the instance again, unless another process has taken its id since the lease was lost.
    async fn reclaim_id(&self) -> Result<Instance, Error> {
        let take = async |expected| {
            let instance = renewal::as_owner(self.record.clone().status(self.requested_status));
            register(&self.dispatcher, &instance, Some(expected), "lease lost", self.failures).await
        };
        let refused = match take(0).await {
            Err(error) if error.code() == Code::Precondition => error,
            taken => return taken,
        };
        let taken = match self.own_record().await {
            Ok(Some(held)) => take(held.mod_rev).await,
            // The conflicting record has since been removed.
            Ok(None) => return Err(refused),
            Err(error) => Err(error),
        };
        // The first attempt may have taken effect, regardless of the later result.
        taken.map_err(|error| final_error(error, false, !refused.had_no_effect()))
    }

    /// Returns the record under this id if it has this instance's URL, in which case it presumably comes from an
    /// unanswered attempt. Fails if the record has another URL.
    async fn own_record(&self) -> Result<Option<Instance>, Error> {
        let request = wire::GetRequest { id: self.record.id.clone(), ..Default::default() };
        let answer =
            self.dispatcher.call_with_timeout(request, REGISTER_TIMEOUT.min(self.dispatcher.limit)).await;
        match answer.and_then(|answer| answer.instance(|reply| reply.instance)) {
            Ok(held) if held.value.url == self.record.url => Ok(Some(held.value)),
            Ok(held) => {
                let why = format!(
                    "the id {} is registered by another process at {}",
                    held.value.id, held.value.url
                );
                Err(Error::new(Code::Precondition, why).no_effect(Some(true)))
            }
            Err(error) if error.code() == Code::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn failed(&mut self, what: &str, error: &Error) {
        self.failures += 1;
        if error.is_access_error() {
            self.access_failures.log("registration", error);
        } else {
            log_failure(self.failures, &self.record.id, what, error);
        }
        if !self.lease.is_held(Instant::now()) {
            self.publish_state(RegistrationState::Lost { reason: error.to_string() });
        }
    }

    async fn set_status(&mut self, status: Status, limit: Duration) -> Result<(), Error> {
        let dispatcher = Arc::clone(&self.dispatcher);
        let Instance { id, reg_rev, .. } = self.record.clone();
        let request = |client, seq| {
            let request = dispatcher.set_status(&id, status, reg_rev, status.as_str());
            wire::SetStatusRequest { client, seq, ..request }
        };
        let answer = self.with_heartbeats(Box::pin(write(&dispatcher, limit, request))).await?;
        self.set_record(answer.instance(|reply| reply.instance)?.value);
        self.requested_status = status;
        Ok(())
    }

    /// Retires the instance without waiting.
    async fn announce(&mut self) -> Result<(), Error> {
        let dispatcher = Arc::clone(&self.dispatcher);
        let request = dispatcher.retire(&self.record.id, self.record.reg_rev);
        self.with_heartbeats(Box::pin(dispatcher.call_with_timeout(request, ANNOUNCE_TIMEOUT))).await?;
        if self.record.status == Status::Up {
            self.set_record(self.record.clone().status(Status::Draining));
        }
        Ok(())
    }

    /// Starts the shutdown. Returns whether there is a registration to end.
    async fn find_registration(&mut self) -> Result<bool, Error> {
        self.publish_state(RegistrationState::Draining);
        if self.lease.reg_rev().is_none() {
            let Some(sent_at) = self.outcome_unknown else { return Ok(false) };
            // An unanswered attempt may have registered the instance with an unknown `reg_rev`, or may still be in
            // flight. This write is ordered after that attempt. It removes nothing, because it carries the lost
            // `reg_rev`.
            self.deregister().await?;
            match self.own_record().await {
                Ok(Some(own_record)) => {
                    self.lease =
                        Lease::registered(own_record.ttl, own_record.reg_rev, sent_at, &mut self.rng);
                    self.set_record(own_record);
                }
                Err(error) if error.is_retryable() || error.is_access_error() => return Err(error),
                Ok(None) | Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }

    /// Awaits `what` while sending heartbeats, for as long as the lease exists. A registry that is rejecting writes may
    /// still accept heartbeats.
    async fn with_heartbeats<T>(&mut self, what: impl Future<Output = T>) -> T {
        let mut what = pin!(what);
        loop {
            let (at, step) = self.lease.due();
            let Step::Beat { reg_rev } = step else { return what.await };
            tokio::select! {
                biased;
                done = &mut what => return done,
                (sent_at, result) = async { sleep_until(at).await; self.heartbeat(reg_rev).await } => {
                    self.on_heartbeat(sent_at, result);
                }
            }
        }
    }

    async fn deregister(&self) -> Result<(), Error> {
        let request = |client, seq| {
            let Instance { id, reg_rev, .. } = &self.record;
            wire::DeregisterRequest { client, seq, ..self.dispatcher.deregister(id, *reg_rev, "shut down") }
        };
        match write(&self.dispatcher, DEREGISTER_TIMEOUT, request).await {
            Ok(_) => Ok(()),
            // The instance is gone or a successor holds the id. Either way, this registration has ended.
            Err(error) if matches!(error.code(), Code::NotFound | Code::Superseded | Code::LeaseLost) => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    fn stop(self, result: Result<(), Error>) {
        match &result {
            Ok(()) => info!(id = %self.record.id, "registration ended"),
            Err(error) => warn!(id = %self.record.id, %error, "deregistration failed, the lease will expire"),
        }
        self.publish_state(RegistrationState::Stopped);
        let _ = self
            .dispatcher
            .metrics
            .registrar_state
            .remove_label_values(&[&self.record.id, &self.record.service]);
        self.end.send_replace(Some(result));
    }

    fn set_record(&mut self, record: Instance) {
        self.record = record;
        self.published.send_replace(Arc::new(self.record.clone()));
    }

    fn publish_state(&self, state: RegistrationState) {
        // Once draining, the state stays `Draining` until the task stops, even if the lease is lost.
        let draining = *self.state.borrow() == RegistrationState::Draining;
        if draining && state != RegistrationState::Stopped {
            return;
        }
        let registered = matches!(state, RegistrationState::Registered { .. } | RegistrationState::Draining);
        let labels = [self.record.id.as_str(), self.record.service.as_str()];
        self.dispatcher.metrics.registrar_state.with_label_values(&labels).set(i64::from(registered));
        self.state.send_if_modified(|published| {
            let changed = *published != state;
            *published = state;
            changed
        });
    }
}

/// Makes one idempotent registration attempt, conditional on `mod_rev` if `expected` is set. It follows `failures`
/// failed calls.
async fn register(
    dispatcher: &Dispatcher,
    instance: &Instance,
    expected: Option<u64>,
    why: &str,
    failures: u32,
) -> Result<Instance, Error> {
    let request = |client, seq| {
        let options = WriteOptions { expected_revision: expected, ..WriteOptions::default() };
        let request = dispatcher.register(instance, options, why);
        wire::RegisterRequest { client, seq, ..request }
    };
    let answer = write(dispatcher, retry_timeout(REGISTER_TIMEOUT, failures).min(dispatcher.limit), request)
        .await
        .map_err(|error| {
            // This is retryable, because the next attempt gets a new sequence number.
            let stale = error.code() == Code::StaleSequence;
            error.retryable(stale.then_some(true))
        })?;
    Ok(answer.instance(|reply| reply.instance)?.value)
}

/// Sends a write with an idempotency key, and resends it with a new key after `StaleSequence`. The outcome of the first
/// attempt is then unknown, whatever the later result. All writes in this module are safe to repeat.
async fn write<C: Call>(
    dispatcher: &Dispatcher,
    limit: Duration,
    request: impl Fn(String, u64) -> C,
) -> Result<Answer<C::Reply>, Error> {
    let deadline = Instant::now() + limit;
    let mut attempts = 0;
    loop {
        let (client, seq) = dispatcher.next_idempotency_key();
        let left = deadline.saturating_duration_since(Instant::now());
        attempts += 1;
        match dispatcher.call_with_timeout(request(client, seq), left).await {
            Err(error) if error.code() == Code::StaleSequence && attempts < SEQUENCE_ATTEMPTS_MAX => {
                debug!(%error, seq, "resending with a new sequence number");
            }
            result => return result.map_err(|error| final_error(error, false, attempts > 1)),
        }
    }
}

fn log_failure(failures: u32, id: &str, what: &str, error: &Error) {
    if should_log(failures) {
        warn!(id, failures, %error, "{what}");
    } else {
        debug!(id, failures, %error, "{what}");
    }
}
