//! Infers an operator's orders from the records of a slot's copies, for a registry below feature level 10, which does not store
//! them. It also reads the orders that a supervisor of 0.1.5 or earlier has saved.
//!
//! One registered copy *holds* a slot. Changes to its record apply to the slot's other copies, and not the reverse: draining
//! a version on trial or on standby must not drain the one that serves.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use flux_client::internal::{own_status, within};
use flux_client::{Answer, Change, Client, Error, ErrorKind, EventKind, History, Instance, Status};
use flux_records::drain::{MAINTENANCE_KEY, MaintenanceOwner};
use flux_records::released_texts::OWN_DRAIN_REASON;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::timeout;

/// The pause between two readings of a record. It is also read before a replacement registers, and before it ends.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// The longest that a reading may delay a start or a stop.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// How many changes are read of a holder that is leaving. Each command of an operator causes two.
const CHANGES_MAX: u32 = 16;

/// What outlasts the supervisor.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct InferredOrder {
    /// Set if they differ from the flags.
    pub status: Option<String>,
    pub weight: Option<u32>,
    /// Whether the status is known to be the instance's own. Release 0.1.4 also saved the maintenance of a drained host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_own_status: bool,
    /// The instance from whose record they were read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

impl InferredOrder {
    /// Takes the status and the weight from the last record of the slot's instance, unless that was deregistered: its
    /// supervisor read the record before it did that.
    fn correct(&mut self, History { instance, changes, .. }: History, given: &Instance) {
        let newest = changes.iter().max_by_key(|change| change.revision);
        let expired = newest.filter(|change| change.kind == EventKind::Expire).map(|change| &change.instance);
        let Some(last) = instance.as_ref().or(expired) else { return };
        if self.weight.is_some() {
            self.weight = (last.weight != given.weight).then_some(last.weight);
        }
        match own_status(last) {
            // The supervisor may have been draining the copy itself.
            Status::Draining
                if !changes.iter().any(|it| it.revision == last.mod_rev && is_operators_drain(it)) => {}
            // The registry keeps an id in maintenance by itself, unless an operator has ended that since the expiry.
            Status::Maintenance if instance.is_none() && last.id == given.id => self.status = None,
            // The flags may have changed since the record was registered.
            Status::Up if self.status.is_none() => {}
            status => self.set_status(status, given),
        }
    }

    fn set_status(&mut self, status: Status, given: &Instance) {
        self.status = (status != given.status).then(|| status.as_str().to_owned());
        self.is_own_status = self.status.is_some();
    }
}

/// Returns whether `change` is an operator's drain of a registered instance. The history has no field for that, but every
/// release records one of two reasons for an instance's own drain.
fn is_operators_drain(change: &Change) -> bool {
    let is_own = [OWN_DRAIN_REASON, Status::Draining.as_str()].contains(&change.why.as_str());
    let was_registered =
        change.previous.as_ref().is_some_and(|previous| previous.reg_rev == change.instance.reg_rev);
    change.kind == EventKind::Put && change.instance.status == Status::Draining && was_registered && !is_own
}

/// Returns the status that an operator has last given, after `revision`, to an instance that drains itself.
fn last_order(changes: &[Change], revision: u64) -> Option<Status> {
    let ends_drain = |change: &&Change| {
        let was_draining =
            |it: &Instance| it.reg_rev == change.instance.reg_rev && own_status(it) == Status::Draining;
        change.previous.as_ref().is_some_and(was_draining) && own_status(&change.instance) != Status::Draining
    };
    let orders =
        changes.iter().filter(|it| it.revision > revision && (ends_drain(it) || is_operators_drain(it)));
    orders.max_by_key(|change| change.revision).map(|it| own_status(&it.instance))
}

#[derive(Default)]
pub(crate) struct Inference {
    saved: RefCell<InferredOrder>,
    /// The holder's instance, as its flags describe it.
    holder: RefCell<Option<Rc<Instance>>>,
    /// The `reg_rev` of the holder's registration.
    reg_rev: Cell<u64>,
    /// The last holder, from the start of its own drain until the slot has a new one.
    leaving: RefCell<Option<Rc<Instance>>>,
    /// The `mod_rev` of the holder's record at the last reading.
    read_at: Cell<u64>,
    /// The release whose copy should hold the slot.
    wanted: Cell<Option<u64>>,
    /// Whether the last attempt of this process to compare `saved` with the registry has succeeded.
    is_current: Cell<bool>,
    changed: Notify,
}

impl Inference {
    pub(super) fn new(saved: InferredOrder) -> Inference {
        Inference { saved: RefCell::new(saved), ..Inference::default() }
    }

    pub(super) fn save(&self) -> InferredOrder {
        self.saved.borrow().clone()
    }

    /// Forgets the order, because the registry stores it now.
    pub fn end(&self) {
        self.saved.take();
        self.holder.take();
        self.leaving.take();
    }

    pub fn set_wanted(&self, release: Option<u64>) {
        if self.wanted.replace(release) != release {
            self.changed.notify_waiters();
        }
    }

    /// Returns the status and the weight for a copy whose flags describe `given`.
    pub fn inherited(&self, given: &Instance) -> (Status, u32) {
        let saved = self.saved.borrow();
        let mut all = [Status::Up, Status::Draining, Status::Maintenance].into_iter();
        let status = all.find(|status| saved.status.as_deref() == Some(status.as_str()));
        (status.unwrap_or(given.status), saved.weight.unwrap_or(given.weight))
    }

    pub fn is_held_by(&self, id: &str) -> bool {
        self.holder.borrow().as_ref().is_some_and(|holder| holder.id == id)
    }

    /// Makes a registered copy the holder, if its release is the wanted one.
    pub fn offer(&self, release: u64, given: &Instance, reg_rev: u64) {
        if self.wanted.get() == Some(release) && !self.is_held_by(&given.id) {
            self.holder.replace(Some(Rc::new(given.clone())));
            self.leaving.take();
            self.is_current.set(true);
            self.saved.borrow_mut().id = Some(given.id.clone());
        }
        if self.is_held_by(&given.id) {
            self.reg_rev.set(reg_rev);
        }
    }

    /// Brings the slot up to date before a copy registers as `given`. An operator may have changed the last copy's record
    /// while no supervisor could read it. Fails if the registry is unavailable, or does not accept the token.
    pub async fn recall(&self, client: &Client, given: &Instance) -> Result<(), Error> {
        self.refresh(client).await;
        let InferredOrder { status, weight, id, .. } = self.saved.borrow().clone();
        if self.is_current.get() || (id.is_none() && status.is_none() && weight.is_none()) {
            return Ok(());
        }
        // The last two changes include the last record's, even if that has expired.
        match client.history(id.as_ref().unwrap_or(&given.id), 2).await {
            Ok(history) if !self.is_current.get() => self.saved.borrow_mut().correct(history.value, given),
            Err(error) if error.is_retryable() || error.kind() == ErrorKind::Unauthenticated => {
                return Err(error);
            }
            _ => {}
        }
        self.is_current.set(true);
        Ok(())
    }

    /// Returns the registration of a copy whose flags describe `given`.
    pub fn registration(&self, given: &Instance) -> Instance {
        let (status, weight) = self.inherited(given);
        let mut instance = given.clone().status(status).weight(weight);
        // Without this key, a registry takes a supervisor's maintenance on a drained host for that of the drain.
        if status == Status::Maintenance && (given.status == status || self.saved.borrow().is_own_status) {
            instance
                .metadata
                .insert(MAINTENANCE_KEY.to_owned(), MaintenanceOwner::Operator.label().to_owned());
        }
        instance
    }

    /// Reads the holder's record. Without a response, the last reading stands.
    pub async fn refresh(&self, client: &Client) {
        let Some(given) = self.holder.borrow().clone() else {
            return Box::pin(self.follow_leaving(client)).await;
        };
        let answer = within(client, READ_TIMEOUT, Box::pin(client.get(&given.id))).await;
        // A copy that has left meanwhile may be draining itself.
        if !self.holder.borrow().as_ref().is_some_and(|holder| Rc::ptr_eq(holder, &given)) {
            return;
        }
        self.is_current.set(matches!(answer, Some(Ok(_))));
        let Some(Ok(Answer { value: record, .. })) = answer else { return };
        self.read_at.set(record.mod_rev);
        let status = own_status(&record);
        // A registry that has returned to a snapshot may have the record of an earlier copy, which was draining itself.
        let is_own_record = record.url == given.url && record.reg_rev >= self.reg_rev.get();
        if is_own_record && self.inherited(&given) != (status, record.weight) {
            let mut saved = self.saved.borrow_mut();
            saved.set_status(status, &given);
            saved.weight = (record.weight != given.weight).then_some(record.weight);
            self.changed.notify_waiters();
        }
    }

    /// Applies an operator's changes to a holder that is draining itself. The record does not show them, because the drain
    /// undoes an `up`.
    async fn follow_leaving(&self, client: &Client) {
        let Some(given) = self.leaving.borrow().clone() else { return };
        let answer = within(client, READ_TIMEOUT, Box::pin(client.history(&given.id, CHANGES_MAX))).await;
        if let Some(Ok(history)) = answer
            && self.leaving.borrow().as_ref().is_some_and(|leaving| Rc::ptr_eq(leaving, &given))
            && let Some(status) = last_order(&history.value.changes, self.read_at.get())
        {
            self.saved.borrow_mut().set_status(status, &given);
        }
    }

    /// Reads the record of `id` for the last time, if that is the holder.
    pub async fn leave(&self, client: &Client, id: &str) {
        if self.is_held_by(id) {
            self.refresh(client).await;
            if let Some(holder) = self.holder.borrow_mut().take_if(|holder| holder.id == id) {
                self.leaving.replace(Some(holder));
            }
        }
    }

    /// Waits until it is time to look at the slot again.
    pub async fn tick(&self) {
        let _ = timeout(READ_INTERVAL, self.changed.notified()).await;
    }

    /// Applies a requested stop, which ends a drain. The rest lasts if the service `is_installed`, as through a reboot.
    pub fn close(&self, is_installed: bool) {
        let mut saved = self.saved.borrow_mut();
        saved.status.take_if(|status| !is_installed || *status != Status::Maintenance.as_str());
        saved.weight.take_if(|_| !is_installed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The file has a maintenance and the weight 5. The record is registered, or its last change removed it.
    #[test]
    fn registry_wins_over_the_file_unless_it_knows_no_better() {
        use {EventKind::*, Status::*};
        let given = Instance::new("web", "h", 1);
        let (maintenance, light) = (Some("maintenance"), Some(5));
        for (kind, port, status, weight, expected) in [
            (Put, 1, Up, given.weight, (None, None)),
            (Put, 1, Maintenance, 7, (maintenance, Some(7))),
            (Put, 1, Draining, 5, (maintenance, light)),
            (Expire, 2, Up, 5, (None, light)),
            (Expire, 2, Maintenance, 5, (maintenance, light)),
            (Expire, 1, Maintenance, 5, (None, light)),
            (Delete, 1, Up, 7, (maintenance, light)),
        ] {
            let last = Instance::new("web", "h", port).status(status).weight(weight);
            let (instance, by, why) = ((kind == Put).then(|| last.clone()), String::new(), String::new());
            let changes =
                vec![Change { revision: 2, kind, instance: last, previous: None, by, why, at_ms: 0 }];
            let mut saved = InferredOrder {
                status: maintenance.map(str::to_owned),
                weight: light,
                ..InferredOrder::default()
            };
            saved.correct(History { instance, changes, more: false, compact_revision: 0 }, &given);
            assert_eq!((saved.status.as_deref(), saved.weight), expected, "{kind:?} {port} {status:?}");
        }
    }

    #[test]
    fn only_an_operators_drain_is_taken_from_the_registry() {
        let given = Instance::new("web", "h", 1);
        for (why, expected) in [("", Some("draining")), ("shutting down", None), ("draining", None)] {
            let mut drained = given.clone().status(Status::Draining);
            drained.mod_rev = 2;
            let change = |revision, kind, previous| Change {
                revision,
                kind,
                instance: drained.clone(),
                previous,
                by: String::new(),
                why: why.to_owned(),
                at_ms: 0,
            };
            let changes =
                vec![change(2, EventKind::Put, Some(given.clone())), change(3, EventKind::Expire, None)];
            let mut saved = InferredOrder::default();
            saved.correct(History { instance: None, changes, more: false, compact_revision: 0 }, &given);
            assert_eq!(saved.status.as_deref(), expected, "{why}");
        }
    }
}
