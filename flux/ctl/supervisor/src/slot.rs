//! What a copy passes on to the one that replaces it: its port, and the status and weight that an operator has given it.
//!
//! One registered copy *holds* a slot. Changes to its record apply to the slot's other copies, and not the reverse: draining
//! a version on trial or on standby must not drain the one that serves.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use flux_client::internal::within;
use flux_client::{Client, Error, EventKind, History, Instance, Status};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::timeout;

/// The pause between two readings of a record. It is also read before a replacement registers, and before it ends.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// The longest that a reading may delay a start or a stop.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The part of a slot that outlasts the supervisor.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Saved {
    /// Those of the last healthy copy of a wanted release. The port is 0 for a worker.
    pub version: String,
    pub port: Option<u16>,
    /// Set if they differ from the flags.
    pub status: Option<String>,
    pub weight: Option<u32>,
    /// The instance from whose record they were read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

impl Saved {
    /// Takes the status and the weight from the last record of the slot's instance, unless that was deregistered: its
    /// supervisor read the record before it did that.
    fn correct(&mut self, History { instance, mut changes, .. }: History, given: &Instance) {
        let expired =
            changes.pop().filter(|change| change.kind == EventKind::Expire).map(|change| change.instance);
        let has_expired = instance.is_none();
        let Some(last) = instance.or(expired) else { return };
        self.weight = self.weight.and(Some(last.weight)).filter(|weight| *weight != given.weight);
        match last.status {
            // The supervisor may have been draining the copy itself.
            Status::Draining => {}
            // The registry keeps an id in maintenance by itself, unless an operator has ended that since the expiry.
            Status::Maintenance if has_expired && last.id == given.id => self.status = None,
            status if self.status.is_some() => {
                self.status = (status != given.status).then(|| status.as_str().to_owned())
            }
            _ => {}
        }
    }
}

#[derive(Default)]
pub(super) struct Slot {
    pub saved: RefCell<Saved>,
    /// The holder's instance, as its flags describe it.
    holder: RefCell<Option<Rc<Instance>>>,
    /// The release whose copy should hold the slot.
    wanted: Cell<Option<u64>>,
    /// Whether `saved` has been compared with the registry since this process started.
    is_current: Cell<bool>,
    /// Whether a copy of this process has been registered in the slot.
    pub was_registered: Cell<bool>,
    changed: Notify,
}

impl Slot {
    pub fn new(saved: Saved) -> Slot {
        Slot { saved: RefCell::new(saved), ..Slot::default() }
    }

    /// Returns the last port, if it had this version. Balancers without a registry still send that version's requests there.
    pub fn port(&self, version: &str) -> Option<u16> {
        let saved = self.saved.borrow();
        saved.port.filter(|_| saved.version == version)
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
    pub fn offer(&self, release: u64, given: &Instance) {
        self.was_registered.set(true);
        if self.wanted.get() == Some(release) && !self.is_held_by(&given.id) {
            self.holder.replace(Some(Rc::new(given.clone())));
            self.is_current.set(true);
            self.saved.borrow_mut().id = Some(given.id.clone());
        }
    }

    /// Corrects what the file of an earlier process had, before the first copy registers as `given`. The file lacks an
    /// operator's changes from the last seconds of that process and from later. Fails if the registry is unavailable.
    pub async fn recall(&self, client: &Client, given: &Instance) -> Result<(), Error> {
        let Saved { status, weight, id, .. } = self.saved.borrow().clone();
        if self.is_current.get() || (status.is_none() && weight.is_none()) {
            return Ok(());
        }
        match client.history(id.as_ref().unwrap_or(&given.id), 1).await {
            Ok(history) if !self.is_current.get() => self.saved.borrow_mut().correct(history.value, given),
            Err(error) if error.is_retryable() => return Err(error),
            _ => {}
        }
        self.is_current.set(true);
        Ok(())
    }

    /// Reads the holder's record. Without a response, the last reading stands.
    pub async fn refresh(&self, client: &Client) {
        let Some(given) = self.holder.borrow().clone() else { return };
        let Some(Ok(answer)) = within(client, READ_TIMEOUT, Box::pin(client.get(&given.id))).await else {
            return;
        };
        // A copy that has left meanwhile may be draining itself.
        let is_current = self.holder.borrow().as_ref().is_some_and(|holder| Rc::ptr_eq(holder, &given));
        let Instance { url, status, weight, .. } = answer.value;
        if is_current && url == given.url && self.inherited(&given) != (status, weight) {
            let mut saved = self.saved.borrow_mut();
            saved.status = (status != given.status).then(|| status.as_str().to_owned());
            saved.weight = (weight != given.weight).then_some(weight);
            self.changed.notify_waiters();
        }
    }

    /// Reads the record of `id` for the last time, if that is the holder.
    pub async fn leave(&self, client: &Client, id: &str) {
        if self.is_held_by(id) {
            self.refresh(client).await;
            self.holder.borrow_mut().take_if(|holder| holder.id == id);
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
    use flux_client::Change;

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
            let mut saved =
                Saved { status: maintenance.map(str::to_owned), weight: light, ..Saved::default() };
            saved.correct(History { instance, changes, more: false, compact_revision: 0 }, &given);
            assert_eq!((saved.status.as_deref(), saved.weight), expected, "{kind:?} {port} {status:?}");
        }
    }
}
