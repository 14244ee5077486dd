//! The record of one copy in the registry: its registration and its ready barrier.

mod retirement;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use flux_client::internal::{own_status, within};
use flux_client::{Code, Error, Instance, Registration, RegistrationState, Status};
use flux_records::CHECKING_KEY;
use flux_records::slot::SLOT_KEY;
use flux_records::wait::REPLACED_KEY;
use flux_session::output::caveats;
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::retirement::{Cut, Drain};
use crate::release::calls::internal_marks;
use crate::settings::launch::Launch;
use crate::state::slot::Slot;

/// How long a registration may take before progress is shown.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// The additional pause after an access error, which only a change of the credentials can fix.
const ACCESS_PAUSE: Duration = Duration::from_secs(1);

/// A ready copy's [`CopyRegistration::instance`] with its latest `reg_rev`, for a handover.
pub(crate) type Record = Rc<RefCell<wire::Instance>>;

pub(crate) struct CopyRegistration<'a, 's> {
    /// What the flags describe. A change has no effect after [`CopyRegistration::register`].
    pub instance: Instance,
    pub record: Record,
    /// The status that kept it out of rotation when it became ready, if any.
    pub resting: Cell<Option<Status>>,
    session: &'a Session<'s>,
    launch: Rc<Launch>,
    slot: Rc<Slot>,
    /// The port of the last copy of its slot.
    former_port: Option<u16>,
    /// The status and the weight that it has last taken over from an operator's order.
    inherited: (Status, u32),
    relation: Relation,
    /// What its deregistration gives the history as the reason, unless the stop is planned.
    pub cause_of_end: Option<String>,
    /// The registration in progress.
    pending: Option<AbortOnDropHandle<Result<Registration, Error>>>,
}

/// The record under which balancers may reach a copy.
enum Relation {
    /// There is none.
    None,
    /// The copy has the port of its predecessor, whose record may remain.
    Predecessor,
    /// The copy has its own. The SDK renews it, and replaces it after an expiry.
    Own(Registration),
    /// Its own is no longer renewed, because it is registering anew.
    Lapsed,
}

impl<'a, 's> CopyRegistration<'a, 's> {
    pub fn new(
        session: &'a Session<'s>,
        launch: Rc<Launch>,
        instance: Instance,
        slot: Rc<Slot>,
    ) -> CopyRegistration<'a, 's> {
        let inherited = (instance.status, instance.weight);
        let former_port = slot.last_port();
        CopyRegistration {
            instance,
            record: Record::default(),
            resting: Cell::default(),
            session,
            launch,
            slot,
            former_port,
            inherited,
            relation: Relation::None,
            cause_of_end: None,
            pending: None,
        }
    }

    /// Continues the registration that the instance's `reg_rev` names. It writes nothing.
    pub fn adopt(&mut self) {
        let record = self.slot.with_saved_order(&self.instance);
        self.instance.metadata.remove(SLOT_KEY);
        self.own(self.session.client.resume_registration(record));
    }

    fn registration(&self) -> Option<&Registration> {
        match &self.relation {
            Relation::Own(registration) => Some(registration),
            Relation::None | Relation::Predecessor | Relation::Lapsed => None,
        }
    }

    pub fn reg_rev(&self) -> Option<u64> {
        self.registration().map(Registration::reg_rev)
    }

    /// Returns the label under which the registry keeps the copy's orders.
    fn stored_slot(&self) -> Option<String> {
        self.registration()?.instance().metadata.get(SLOT_KEY).cloned()
    }

    fn own(&mut self, registration: Registration) {
        self.relation = Relation::Own(registration);
        self.slot.note_registered();
    }

    pub fn log(&self, text: &str) {
        self.session.log(&format!("{}: {text}", self.instance.id));
    }

    pub fn progress(&self, text: &str) {
        self.session.console.progress(&format!("{}: {text}", self.instance.id));
    }

    /// Registers the instance, retrying without a limit. It is cancel-safe, because the calls run in a task.
    pub async fn register(&mut self) -> Result<(), CliError> {
        if self.registration().is_none() && self.pending.is_none() {
            if self.launch.flags.internal {
                Box::pin(self.become_internal()).await?;
            }
            self.begin_registration();
        }
        while let Some(task) = &mut self.pending {
            let Ok(result) = timeout(QUIET_TIME, task).await else {
                self.progress(&format!(
                    "not registered yet, retrying at {}",
                    self.session.endpoints.join(", ")
                ));
                continue;
            };
            self.pending = None;
            let result =
                result.map_err(|error| CliError::Other(format!("the registration failed: {error}")))?;
            let failed = |error| CliError::call(format!("cannot register {:?}", self.instance.id), error);
            let registration = result.map_err(failed)?;
            let record = registration.instance();
            self.own(registration);
            self.slot.forget_saved_order();
            self.note_inherited(own_status(&record), record.weight);
            if !record.metadata.contains_key(REPLACED_KEY) {
                self.log("healthy and registered");
            }
        }
        Ok(())
    }

    /// Like [`CopyRegistration::register`], but the successor of a registered copy also outlasts access errors, as that copy
    /// would have. It has the same port, so it may already be serving under the old record.
    pub async fn register_as_successor(&mut self) -> Result<(), CliError> {
        let has_former_port = self.former_port == Some(self.instance.port);
        if has_former_port && self.slot.was_registered() && matches!(self.relation, Relation::None) {
            self.relation = Relation::Predecessor;
        }
        loop {
            match Box::pin(self.register()).await {
                Err(CliError::Call { error, .. })
                    if error.is_access_error() && self.slot.was_registered() =>
                {
                    self.progress(&format!("not registered yet, retrying: {error}"));
                    sleep(ACCESS_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    /// Registers a copy whose checks have not ended. The balancers send it only the internal calls that would wait.
    pub async fn register_for_checks(&mut self) -> Result<(), CliError> {
        self.log("a check is waiting; accepting internal calls, in case the page calls its own service");
        self.instance.metadata.insert(CHECKING_KEY.to_owned(), "true".to_owned());
        self.register().await
    }

    /// Undoes [`CopyRegistration::register_for_checks`], if that was called.
    pub fn end_checks(&mut self) {
        if self.instance.metadata.remove(CHECKING_KEY).is_some()
            && (self.registration().is_some() || self.pending.is_some())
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

    /// Ends a retirement. The new registration replaces the record, and fences off the calls about the old one.
    pub fn resume(&mut self) {
        self.log("serving again");
        self.instance.metadata.remove(REPLACED_KEY);
        self.begin_registration();
    }

    fn begin_registration(&mut self) {
        let client = self.launch.flags.instance.reason.apply(&self.session.client);
        let instance = self.slot.registration(&self.instance);
        let task = tokio::spawn(async move { client.register(instance).await });
        self.pending = Some(AbortOnDropHandle::new(task));
        if self.registration().is_some() {
            self.relation = Relation::Lapsed;
        }
    }

    fn note_inherited(&mut self, status: Status, weight: u32) {
        if std::mem::replace(&mut self.inherited, (status, weight)) != (status, weight) {
            self.log(&format!(
                "keeping what an operator has set: status {}, weight {weight}",
                status.as_str()
            ));
        }
    }

    /// Returns whether the copy need not get into rotation, because of its status. Without a response, that is `assumed`.
    async fn is_resting(&self, is_replacement: bool, assumed: Status) -> bool {
        let client = &self.session.client;
        let status = match within(client, QUIET_TIME, Box::pin(client.get(&self.instance.id))).await {
            Some(Ok(record)) => record.value.status,
            _ => assumed,
        };
        // A replacement may be out of rotation only because its predecessor is, and not because of its own --status.
        let is_resting = status != Status::Up && (!is_replacement || status != self.instance.status);
        self.resting.set(is_resting.then_some(status));
        if is_resting {
            self.log(&format!("out of rotation, because its status is {}", status.as_str()));
        }
        is_resting
    }

    /// Waits for the ready barrier, and describes why it does not hold. Without balancers that confirm, it waits for the
    /// minimum drain time instead.
    pub async fn pass_ready_barrier(&self, deadline: Duration, reachable_only: bool) -> Result<(), String> {
        let Some(registration) = self.registration() else { return Err("not registered".to_owned()) };
        if Box::pin(self.is_resting(reachable_only, registration.instance().status)).await {
            return Ok(());
        }
        // An order or the drain of the host may also arrive during the wait, and the barrier then never holds. The
        // barrier's report gives that cause only as text, so this polls the record.
        let taken_out = async {
            sleep(QUIET_TIME).await;
            while !Box::pin(self.is_resting(reachable_only, Status::Up)).await {
                sleep(QUIET_TIME).await;
            }
        };
        let barrier = self.session.client.ready_barrier(&self.instance.id);
        let barrier = barrier.reg_rev(registration.reg_rev()).deadline(deadline);
        let barrier = if reachable_only { barrier.reachable_only() } else { barrier };
        let minimum = sleep(if reachable_only { self.launch.flags.drain } else { Duration::ZERO });
        let wait = barrier.wait_with_progress(|report| self.progress(&report.to_string()));
        let result = tokio::select! {
            biased;
            (result, ()) = futures_util::future::join(wait, minimum) => result,
            () = taken_out => return Ok(()),
        };
        let report = match result {
            Ok(report) if report.is_confirmed() => report,
            Ok(report) => return Err(report.to_string()),
            Err(error) => {
                if error.is_access_error() {
                    sleep(ACCESS_PAUSE).await;
                }
                return Err(error.to_string());
            }
        };
        caveats(&report).for_each(|caveat| self.log(&caveat));
        self.log(&format!("ready: {report}"));
        // The last copy may have ended without a drain, and a balancer that does not know this one still uses its port.
        if let Some(port) = self.former_port.filter(|port| *port != self.instance.port) {
            self.slot.set_relay(port, &report.unaware);
        }
        if let Some(addresses) =
            crate::settings::routes::addresses(self.session, &self.instance.service).await
        {
            self.log(&format!("serving at {addresses}"));
        }
        Ok(())
    }

    /// Keeps the record for a handover, and logs lost leases.
    pub async fn keep(&self) -> ! {
        let mut last = None;
        while let Some(registration) = self.registration() {
            let mut record = wire::Instance { reg_rev: registration.reg_rev(), ..(&self.instance).into() };
            record.metadata.extend(self.stored_slot().map(|label| (SLOT_KEY.to_owned(), label)));
            self.record.replace(record);
            let mut states = registration.state();
            let state = states.borrow_and_update().clone();
            if last.replace(state.clone()).is_some_and(|last| last != state) {
                match state {
                    RegistrationState::Lost { reason } => {
                        self.progress(&format!("not registered, retrying: {reason}"))
                    }
                    RegistrationState::Registered { .. } => {
                        self.log("registered");
                        Box::pin(crate::settings::routes::warn_if_lost(self.session, &self.launch)).await;
                    }
                    _ => {}
                }
            }
            if states.changed().await.is_err() {
                break;
            }
        }
        std::future::pending().await
    }
}
