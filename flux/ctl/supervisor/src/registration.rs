//! The record of one copy in the registry: its registration, its barriers and its deregistration.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use flux_client::internal::{lengthen, response_timeout, within};
use flux_client::{
    BarrierOutcome, BarrierReport, Code, Error, ErrorKind, Instance, Registration, RegistrationState, Status,
};
use flux_records::CHECKING_KEY;
use flux_session::output::caveats;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::calls::internal_marks;
use super::flags::Run;
use super::launch::Launch;
use super::slot::Slot;

/// How long a registration may take before progress is shown.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// How long a stop waits for a registration call in flight. Abandoning it could leave a record without a process.
const REGISTRATION_WAIT: Duration = Duration::from_secs(2);

/// How long a stop waits for the registration of a copy that may be serving. A drain outlasts an outage for as long.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(10);

/// The additional pause after an access error, which only a change of the credentials can fix.
const ACCESS_PAUSE: Duration = Duration::from_secs(1);

/// How long a change of the status or the weight may take.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest drain while requests are held. They wait for two minutes, and the next copy needs time to start.
const HELD_DRAIN_MAX: Duration = Duration::from_secs(90);

/// A ready copy's [`CopyRegistration::instance`] with its latest `reg_rev`, for a handover.
pub(super) type Record = Rc<RefCell<wire::Instance>>;

pub(super) struct CopyRegistration<'a, 's> {
    /// What the flags describe. A change has no effect after [`CopyRegistration::register`].
    pub instance: Instance,
    pub record: Record,
    session: &'a Session<'s>,
    launch: Rc<Launch>,
    slot: Rc<Slot>,
    release: u64,
    /// The first revision at which a balancer can have learned its address. It is 0 if an earlier process had that address.
    known_since: u64,
    /// The status and the weight that were last taken from the slot.
    inherited: (Status, u32),
    /// Whether balancers may reach it under the record of its predecessor, until it has registered.
    is_successor: bool,
    state: State,
}

/// The result of a drain.
pub(super) enum Drained {
    /// The copy has never been registered, and no balancer knows its address.
    Unregistered,
    /// Every balancer that runs has confirmed it.
    Everywhere,
    /// A balancer may still have requests for the copy.
    Partly(Option<Cut>),
    /// The registry has failed, and the drain must be repeated. See [`Drain::awaits_registry`].
    NotYet,
}

/// The requests that a stop will cut, with a sentence about them.
pub(super) enum Cut {
    /// They have outlasted the deadline.
    Overdue(String),
    /// The registry cannot say whether there are any.
    Unknown(String),
}

/// How a copy drains.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Drain {
    /// Whether it ignores `minReady`.
    pub force: bool,
    /// Whether the balancers hold the service's new requests until the copy has been replaced.
    pub holds_requests: bool,
    /// Whether the copy keeps serving for as long as the registry cannot confirm the drain.
    pub awaits_registry: bool,
}

/// Returns the status with which a copy registers again after it has lost its lease. The registry keeps an id in maintenance
/// by itself, and an operator may end that while the supervisor cannot see it.
fn renewed_status(given: &Instance, inherited: Status) -> Status {
    match (inherited, given.status) {
        (Status::Maintenance, Status::Up | Status::Draining) => given.status,
        _ => inherited,
    }
}

enum State {
    Unregistered,
    Registering(AbortOnDropHandle<Result<Registration, Error>>),
    Registered(Registration),
}

impl<'a, 's> CopyRegistration<'a, 's> {
    pub fn new(
        session: &'a Session<'s>,
        launch: Rc<Launch>,
        instance: Instance,
        slot: Rc<Slot>,
        release: u64,
    ) -> CopyRegistration<'a, 's> {
        let inherited = (instance.status, instance.weight);
        let known_since = if slot.saved.borrow().port == Some(instance.port) { 0 } else { u64::MAX };
        CopyRegistration {
            instance,
            record: Record::default(),
            session,
            launch,
            slot,
            release,
            known_since,
            inherited,
            is_successor: false,
            state: State::Unregistered,
        }
    }

    /// Continues the registration that the instance's `reg_rev` names. It writes nothing.
    pub fn adopt(&mut self) {
        self.known_since = 0;
        self.inherited = self.slot.inherited(&self.instance);
        let record = self.instance.clone().status(self.inherited.0).weight(self.inherited.1);
        self.state = State::Registered(self.session.client.resume_registration(record));
        self.offer();
    }

    /// Returns whether the instance is registered, and makes later registrations keep what an operator has set.
    pub async fn confirm_adoption(&self) -> bool {
        let State::Registered(registration) = &self.state else { return false };
        registration.adopt(renewed_status(&self.instance, self.inherited.0), self.inherited.1).await;
        true
    }

    pub fn reg_rev(&self) -> Option<u64> {
        let State::Registered(registration) = &self.state else { return None };
        Some(registration.reg_rev())
    }

    fn offer(&self) {
        self.slot.offer(self.release, &self.instance, self.reg_rev().unwrap_or(0));
    }

    /// Returns whether a balancer that has been absent since `revision` may know the copy.
    pub fn was_known_at(&self, revision: u64) -> bool {
        // A registry that has lost writes uses their revisions again.
        self.known_since.min(self.reg_rev().unwrap_or(u64::MAX)) <= revision
    }

    pub fn log(&self, text: &str) {
        self.session.log(&format!("{}: {text}", self.instance.id));
    }

    pub fn progress(&self, text: &str) {
        self.session.console.progress(&format!("{}: {text}", self.instance.id));
    }

    /// Registers the instance, retrying without a limit. It is cancel-safe, because the calls run in a task.
    pub async fn register(&mut self) -> Result<(), CliError> {
        if let State::Unregistered = self.state {
            if self.launch.flags.internal {
                Box::pin(self.become_internal()).await?;
            }
            while let Err(error) = Box::pin(self.slot.recall(&self.session.client, &self.instance)).await {
                if !error.is_retryable() {
                    return Err(CliError::call(format!("cannot register {:?}", self.instance.id), error));
                }
                self.progress(&format!("not registered yet, retrying: {error}"));
                sleep(QUIET_TIME).await;
            }
            self.begin_registration();
        }
        while let State::Registering(task) = &mut self.state {
            let Ok(result) = timeout(QUIET_TIME, task).await else {
                self.progress(&format!(
                    "not registered yet, retrying at {}",
                    self.session.endpoints.join(", ")
                ));
                continue;
            };
            self.state = State::Unregistered;
            let result =
                result.map_err(|error| CliError::Other(format!("the registration failed: {error}")))?;
            let failed = |error| CliError::call(format!("cannot register {:?}", self.instance.id), error);
            let registration = result.map_err(failed)?;
            self.known_since = self.known_since.min(registration.reg_rev());
            self.state = State::Registered(registration);
            self.offer();
            self.log("healthy and registered");
        }
        Ok(())
    }

    /// Like [`CopyRegistration::register`], but the successor of a registered copy also outlasts access errors, as that copy
    /// would have. It has the same port, so it may already be serving under the old record.
    pub async fn register_as_successor(&mut self) -> Result<(), CliError> {
        self.is_successor = self.known_since == 0 && self.slot.saved.borrow().was_registered;
        loop {
            match Box::pin(self.register()).await {
                Err(CliError::Call { error, .. })
                    if error.is_access_error() && self.slot.saved.borrow().was_registered =>
                {
                    self.progress(&format!("not registered yet, retrying: {error}"));
                    sleep(ACCESS_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    /// Registers a copy whose checks have not ended. While a deploy pauses the service, the balancers send it internal calls.
    pub async fn register_for_checks(&mut self) -> Result<(), CliError> {
        self.log("a check is waiting; letting internal calls pass the pause, in case the page calls its own service");
        self.instance.metadata.insert(CHECKING_KEY.to_owned(), "true".to_owned());
        self.register().await
    }

    /// Undoes [`CopyRegistration::register_for_checks`], if that was called.
    pub fn end_checks(&mut self) {
        if self.instance.metadata.remove(CHECKING_KEY).is_some() && !matches!(self.state, State::Unregistered)
        {
            self.begin_registration();
        }
    }

    /// Stores the setting, which must precede the registration. The mark keeps the instance private if it registers again
    /// at a registry that has lost its data.
    async fn become_internal(&mut self) -> Result<(), CliError> {
        loop {
            match internal_marks(&self.session.client, &self.launch).await {
                Ok(marks) => {
                    self.instance.metadata.extend(marks);
                    return Ok(());
                }
                Err(error)
                    if error.is_retryable() || matches!(error.code(), Code::Unavailable | Code::Timeout) =>
                {
                    self.progress(&format!("not registered yet, retrying: {error}"));
                    sleep(QUIET_TIME).await;
                }
                Err(error) => return Err(CliError::call("cannot use --internal", error)),
            }
        }
    }

    /// Ends a drain. The new registration replaces the record, and fences off the drain's calls.
    pub async fn resume(&mut self) {
        self.log("serving again");
        self.slot.refresh(&self.session.client).await;
        self.begin_registration();
    }

    fn begin_registration(&mut self) {
        let (status, weight) = self.slot.inherited(&self.instance);
        self.note_inherited(status, weight);
        let client = self.launch.flags.instance.reason.apply(&self.session.client);
        let instance = self.slot.registration(&self.instance);
        let renewed = renewed_status(&self.instance, status);
        let task = tokio::spawn(async move {
            let registration = client.register(instance).await?;
            registration.adopt(renewed, weight).await;
            Ok(registration)
        });
        self.state = State::Registering(AbortOnDropHandle::new(task));
    }

    fn note_inherited(&mut self, status: Status, weight: u32) {
        if std::mem::replace(&mut self.inherited, (status, weight)) != (status, weight) {
            self.log(&format!(
                "keeping what an operator has set: status {}, weight {weight}",
                status.as_str()
            ));
        }
    }

    /// Waits for the ready barrier, and describes why it does not hold. Without balancers that confirm, it waits for the
    /// minimum drain time instead.
    pub async fn pass_ready_barrier(&self, deadline: Duration, reachable_only: bool) -> Result<(), String> {
        let State::Registered(registration) = &self.state else { return Err("not registered".to_owned()) };
        // An operator or the drain of the host may have changed the status since the registration.
        let client = &self.session.client;
        let status = match within(client, QUIET_TIME, Box::pin(client.get(&self.instance.id))).await {
            Some(Ok(record)) => record.value.status,
            _ => registration.instance().status,
        };
        // A replacement may be out of rotation only because its predecessor is, and not because of its own --status.
        if status != Status::Up && (!reachable_only || status != self.instance.status) {
            self.log(&format!("out of rotation, because its status is {}", status.as_str()));
            return Ok(());
        }
        let barrier = self.session.client.ready_barrier(&self.instance.id);
        let barrier = barrier.reg_rev(registration.reg_rev()).deadline(deadline);
        let barrier = if reachable_only { barrier.reachable_only() } else { barrier };
        let minimum = sleep(if reachable_only { self.launch.flags.drain } else { Duration::ZERO });
        let wait = barrier.wait_with_progress(|report| self.progress(&report.to_string()));
        let report = match tokio::join!(wait, minimum).0 {
            Ok(report) if report.is_confirmed() => report,
            Ok(report) => return Err(report.to_string()),
            Err(error) if error.code() == Code::Unimplemented => BarrierReport::unsupported(),
            Err(error) => {
                if error.kind() != ErrorKind::Other {
                    sleep(ACCESS_PAUSE).await;
                }
                return Err(error.to_string());
            }
        };
        caveats(&report).for_each(|caveat| self.log(&caveat));
        self.log(&format!("ready: {report}"));
        if let Some(addresses) = crate::routes::addresses(self.session, &self.instance.service).await {
            self.log(&format!("serving at {addresses}"));
        }
        Ok(())
    }

    /// Follows the slot, and logs lost leases.
    pub async fn keep(&mut self) -> std::convert::Infallible {
        let mut last = None;
        while let State::Registered(registration) = &self.state {
            self.record
                .replace(wire::Instance { reg_rev: registration.reg_rev(), ..(&self.instance).into() });
            let mut states = registration.state();
            let state = states.borrow_and_update().clone();
            if last.replace(state.clone()).is_some_and(|last| last != state) {
                match state {
                    RegistrationState::Lost { reason } => {
                        self.progress(&format!("not registered, retrying: {reason}"))
                    }
                    RegistrationState::Registered { .. } => self.log("registered"),
                    RegistrationState::Draining | RegistrationState::Stopped => {}
                }
            }
            tokio::select! {
                Ok(()) = states.changed() => continue,
                () = self.slot.tick() => {}
            }
            Box::pin(self.follow_slot()).await;
        }
        std::future::pending().await
    }

    /// Applies what an operator has done to the slot's holder, and takes its place if it is time. The next call repeats a
    /// change that has failed.
    pub async fn follow_slot(&mut self) {
        let State::Registered(registration) = &mut self.state else { return };
        let client = &self.session.client;
        self.slot.refresh(client).await;
        let (status, weight) = self.slot.inherited(&self.instance);
        if (status, weight) != self.inherited {
            let is_holder = self.slot.is_held_by(&self.instance.id);
            let write = async {
                if !is_holder && status != self.inherited.0 {
                    registration.set_status(status).await?;
                }
                if !is_holder && weight != self.inherited.1 {
                    *registration = client.register(self.slot.registration(&self.instance)).await?;
                }
                Ok::<_, Error>(())
            };
            let Some(Ok(())) = within(client, CHANGE_TIMEOUT, Box::pin(write)).await else { return };
            registration.adopt(renewed_status(&self.instance, status), weight).await;
            self.note_inherited(status, weight);
        }
        self.offer();
    }

    /// Waits briefly for a registration in progress, and then gives it up. Leaves the slot.
    async fn settle(&mut self) {
        if let State::Registering(_) = self.state
            && timeout(lengthen(&self.session.client, REGISTRATION_WAIT), self.register()).await.is_err()
        {
            self.state = State::Unregistered;
        }
        self.slot.leave(&self.session.client, &self.instance.id).await;
    }

    pub async fn drain(&mut self, Drain { force, holds_requests, awaits_registry }: Drain) -> Drained {
        // A successor may be serving already, and the drain needs a record of its own. A failure leaves it unregistered.
        if self.is_successor {
            let _ = timeout(SUCCESSOR_WAIT, Box::pin(self.register())).await;
        }
        self.settle().await;
        let State::Registered(registration) = &self.state else {
            if !self.is_successor {
                return Drained::Unregistered;
            }
            return self.unconfirmed("the copy cannot register", awaits_registry);
        };
        let Run { grace, drain, .. } = self.launch.flags;
        self.log("draining");
        if force {
            // If this fails, the drain reports why.
            within(&self.session.client, CHANGE_TIMEOUT, registration.set_status(Status::Draining)).await;
        }
        let progress = |report: &BarrierReport| self.progress(&report.to_string());
        let limit = if holds_requests { HELD_DRAIN_MAX } else { Duration::MAX };
        let mut deadline = self.launch.flags.deadline().duration().min(limit);
        let mut result = registration.drain(deadline, progress).await;
        if result.as_ref().is_ok_and(|report| report.outcome == BarrierOutcome::TimedOut) {
            let timeout = response_timeout(&self.session.client, &self.instance.service).await;
            let longer = self.launch.flags.deadline().of_pending(timeout).min(limit);
            if longer > deadline {
                result = registration.drain(longer - deadline, progress).await;
                deadline = longer;
            }
        }
        result.iter().flat_map(caveats).for_each(|caveat| self.log(&caveat));
        let is_complete = result.as_ref().is_ok_and(|report| report.is_confirmed() && report.lost.is_empty());
        let id = &self.instance.id;
        let mut drained = if is_complete { Drained::Everywhere } else { Drained::Partly(None) };
        match result {
            Ok(report) if report.outcome == BarrierOutcome::TimedOut => {
                let remedy = match deadline == limit {
                    true => "--stop-first cannot hold new requests for longer",
                    false if holds_requests => "a longer --deadline would also hold new requests for longer",
                    false => "raise --deadline of `run` or `install` to avoid that",
                };
                let deadline = humantime::format_duration(deadline);
                self.log(&format!("warning: stopping although it is not drained after {deadline}: {report}"));
                let open: Vec<_> = report.unconfirmed.iter().map(ToString::to_string).collect();
                let open = if open.is_empty() { report.to_string() } else { open.join(", ") };
                let cut = Cut::Overdue(format!("cut the drain of {id} after {deadline} ({remedy}): {open}"));
                drained = Drained::Partly(Some(cut));
            }
            Ok(report) => self.log(&format!("drained: {report}")),
            // Another process has the id, so the registry cannot tell when the requests of this one end.
            Err(error) if matches!(error.code(), Code::NotFound | Code::Superseded) => {
                let wait = humantime::format_duration(grace);
                self.log(&format!("{error}; waiting {wait} (--grace) for requests in flight"));
                sleep(grace).await;
            }
            Err(error) => drained = self.unconfirmed(&error.to_string(), awaits_registry),
        }
        sleep(drain.saturating_sub(flux_client::DRAIN_MIN)).await;
        drained
    }

    /// Logs why the registry has not confirmed the drain, and returns the result.
    fn unconfirmed(&self, why: &str, awaits_registry: bool) -> Drained {
        if awaits_registry {
            self.progress(&format!("keeps running until it has a confirmed drain: {why}"));
            return Drained::NotYet;
        }
        self.log(&format!("warning: stopping without a confirmed drain: {why}"));
        let id = &self.instance.id;
        Drained::Partly(Some(Cut::Unknown(format!(
            "may have cut requests at {id}, because its drain was not confirmed"
        ))))
    }

    /// Returns whether the registry has this registration as up. Without a response, it has not.
    pub async fn is_up(&self) -> bool {
        let Some(reg_rev) = self.reg_rev() else { return false };
        let client = &self.session.client;
        match within(client, QUIET_TIME, Box::pin(client.get(&self.instance.id))).await {
            Some(Ok(record)) => record.value.reg_rev == reg_rev && record.value.status == Status::Up,
            _ => false,
        }
    }

    /// Deregisters before the program stops. The balancers then know that its exit does not complete a response whose
    /// only end is the close of its connection.
    pub async fn announce_cut(&mut self) {
        self.deregister().await;
        self.state = State::Unregistered;
        // The drain barrier needs a record, so it cannot confirm that the balancers have seen the removal.
        sleep(flux_client::DRAIN_MIN).await;
    }

    pub async fn deregister(&mut self) {
        self.settle().await;
        if let State::Registered(registration) = &self.state
            && let Err(error) = registration.deregister().await
        {
            self.log(&format!("warning: cannot deregister, so the lease will expire instead: {error}"));
        }
    }
}
