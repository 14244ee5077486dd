//! What a copy passes on to the one that replaces it: its port, and the status and weight that an operator has given it.
//!
//! One registered copy *holds* a slot. Changes to its record apply to the slot's other copies, and not the reverse: draining
//! a version on trial or on standby must not drain the one that serves.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use flux_client::internal::within;
use flux_client::{Client, Instance, Status};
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
}

#[derive(Default)]
pub(super) struct Slot {
    pub saved: RefCell<Saved>,
    /// The holder's instance, as its flags describe it.
    holder: RefCell<Option<Rc<Instance>>>,
    /// The release whose copy should hold the slot.
    wanted: Cell<Option<u64>>,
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
        if self.wanted.get() == Some(release) && !self.is_held_by(&given.id) {
            self.holder.replace(Some(Rc::new(given.clone())));
        }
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
