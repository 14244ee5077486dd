//! What a copy passes on to the one that replaces it: its port, the old ports that lead to it, and the label under which the
//! registry keeps an operator's orders.

use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use failpoints::Bug;
use flux_client::{Instance, Status};
use flux_records::drain::{MAINTENANCE_KEY, MaintenanceOwner};
use flux_records::slot::{CLAIM_KEY, SlotLabel};
use serde::{Deserialize, Serialize};

use super::migrate::SavedOrder;

/// How long an old port is relayed. The registry forgets a lost balancer after the same time.
const RELAY_TIME: Duration = Duration::from_hours(24);

/// The limits on the relays of one slot, and on the balancers that one relay accepts.
const RELAYS_MAX: usize = 16;
const BALANCERS_MAX: usize = 32;

/// The port of a stopped copy, to which some balancers may still send requests.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OldPort {
    pub port: u16,
    pub balancers: Vec<IpAddr>,
    until: SystemTime,
}

/// The part of a slot that outlasts the supervisor.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Saved {
    /// Those of the last healthy copy of a wanted release. The port is 0 for a worker.
    version: String,
    pub port: Option<u16>,
    /// Whether a copy has been registered in the slot since the last requested stop.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    was_registered: bool,
    /// The numbers of the [`SlotLabel`]. Each is `None` if the next supervisor must draw a new one.
    supervisor: Option<u32>,
    run: Option<u32>,
    /// The oldest is first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    relays: Vec<OldPort>,
    #[serde(flatten)]
    order: SavedOrder,
}

pub(crate) struct Slot {
    number: u32,
    saved: RefCell<Saved>,
}

impl Slot {
    /// Returns the `count` slots of a supervisor.
    pub fn all(saved: &[Saved], count: u32) -> Vec<Rc<Slot>> {
        let draw = || Some(fastrand::u32(..));
        let supervisor = saved.first().and_then(|first| first.supervisor).or_else(draw);
        let run = saved.first().and_then(|first| first.run).or_else(draw);
        let slot = |number: u32| {
            let mut saved =
                Saved { supervisor, run, ..saved.get(number as usize).cloned().unwrap_or_default() };
            if failpoints::is(Bug::RelaysNotSaved) {
                saved.relays.clear();
            }
            Rc::new(Slot { number, saved: RefCell::new(saved) })
        };
        (0..count).map(slot).collect()
    }

    pub fn save(&self) -> Saved {
        self.saved.borrow().clone()
    }

    /// Returns the last port, if it had this version. Balancers without a registry still send that version's requests there.
    pub fn port(&self, version: &str) -> Option<u16> {
        let saved = self.saved.borrow();
        saved.port.filter(|_| saved.version == version)
    }

    /// Returns the last port, whatever its version.
    pub fn last_port(&self) -> Option<u16> {
        self.saved.borrow().port.filter(|port| *port != 0)
    }

    /// Notes a healthy copy of the wanted release.
    pub fn note_healthy(&self, version: &str, port: u16) {
        let mut saved = self.saved.borrow_mut();
        version.clone_into(&mut saved.version);
        saved.port = Some(port);
    }

    /// Makes `port` lead to the slot's current copy for only these `balancers`, from when its own copy has ended.
    pub fn set_relay(&self, port: u16, balancers: &[IpAddr]) {
        let relays = &mut self.saved.borrow_mut().relays;
        relays.retain(|other| other.port != port);
        if balancers.is_empty() || failpoints::is(Bug::PortNotRelayed) {
            return;
        }
        if relays.len() >= RELAYS_MAX {
            // A balancer that has long been absent knows one of the first ports, and any other one of the last.
            relays.remove(RELAYS_MAX / 2);
        }
        let balancers = balancers.iter().take(BALANCERS_MAX).copied().collect();
        relays.push(OldPort { port, balancers, until: SystemTime::now() + RELAY_TIME });
    }

    /// Returns the relays whose time has not passed, and forgets the others.
    pub fn relays(&self) -> Vec<OldPort> {
        let relays = &mut self.saved.borrow_mut().relays;
        relays.retain(|relay| SystemTime::now() < relay.until);
        relays.clone()
    }

    pub fn note_registered(&self) {
        self.saved.borrow_mut().was_registered = true;
    }

    /// Returns whether a copy has been registered here since the last requested stop.
    pub fn was_registered(&self) -> bool {
        self.saved.borrow().was_registered
    }

    /// Returns `given` with the order that an earlier release has saved, if there is one.
    pub fn with_saved_order(&self, given: &Instance) -> Instance {
        let mut instance = given.clone();
        self.saved.borrow().order.apply(&mut instance);
        instance
    }

    /// Call it once the registry has accepted a [`Slot::registration`].
    pub fn forget_saved_order(&self) {
        self.saved.borrow_mut().order = SavedOrder::default();
    }

    /// Returns the registration of a copy whose flags describe `given`.
    pub fn registration(&self, given: &Instance) -> Instance {
        let mut instance = self.with_saved_order(given);
        if given.status == Status::Maintenance {
            // Without this key, the registry takes the maintenance on a drained host for that of the drain.
            instance
                .metadata
                .insert(MAINTENANCE_KEY.to_owned(), MaintenanceOwner::Operator.label().to_owned());
        }
        if let Saved { supervisor: Some(supervisor), run: Some(run), .. } = *self.saved.borrow() {
            let label = SlotLabel {
                supervisor,
                slot: self.number,
                run,
                status: given.status.as_str(),
                weight: given.weight,
            };
            instance.metadata.insert(CLAIM_KEY.to_owned(), label.to_string());
        }
        instance
    }

    /// Applies a requested stop, which ends a drain. The rest lasts if the service `is_installed`, as through a reboot. The
    /// registry learns of it from the next registration, so it need not be available now.
    pub fn close(&self, is_installed: bool) {
        let mut saved = self.saved.borrow_mut();
        saved.run = None;
        saved.supervisor.take_if(|_| !is_installed);
        saved.was_registered = false;
        saved.order.close(is_installed);
    }
}
