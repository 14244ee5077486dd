//! What a copy passes on to the one that replaces it: its port, and the label under which the registry keeps an operator's
//! orders.

pub(crate) mod level_9;

use std::cell::RefCell;
use std::rc::Rc;

use flux_client::Instance;
use flux_records::slot::{CLAIM_KEY, METADATA_KEYS_MAX, SlotLabel};
use serde::{Deserialize, Serialize};

use self::level_9::{Inference, InferredOrder};

/// The metadata keys that a registration may need besides the copy's own: the claim, and three marks.
const RESERVED_KEYS: usize = 4;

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
    #[serde(flatten)]
    inferred: InferredOrder,
}

pub(crate) struct Slot {
    number: u32,
    saved: RefCell<Saved>,
    pub inference: Inference,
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
            let inference = Inference::new(std::mem::take(&mut saved.inferred));
            Rc::new(Slot { number, saved: RefCell::new(saved), inference })
        };
        (0..count).map(slot).collect()
    }

    pub fn save(&self) -> Saved {
        Saved { inferred: self.inference.save(), ..self.saved.borrow().clone() }
    }

    /// Returns the last port, if it had this version. Balancers without a registry still send that version's requests there.
    pub fn port(&self, version: &str) -> Option<u16> {
        let saved = self.saved.borrow();
        saved.port.filter(|_| saved.version == version)
    }

    pub fn had_port(&self, port: u16) -> bool {
        self.saved.borrow().port == Some(port)
    }

    /// Notes a healthy copy of the wanted release.
    pub fn note_healthy(&self, version: &str, port: u16) {
        let mut saved = self.saved.borrow_mut();
        version.clone_into(&mut saved.version);
        saved.port = Some(port);
    }

    pub fn note_registered(&self) {
        self.saved.borrow_mut().was_registered = true;
    }

    /// Returns whether a copy has been registered here since the last requested stop.
    pub fn was_registered(&self) -> bool {
        self.saved.borrow().was_registered
    }

    /// Returns the registration of a copy whose flags describe `given`.
    pub fn registration(&self, given: &Instance) -> Instance {
        let mut instance = self.inference.registration(given);
        if let Saved { supervisor: Some(supervisor), run: Some(run), .. } = *self.saved.borrow()
            && given.metadata.len() + RESERVED_KEYS <= METADATA_KEYS_MAX
        {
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
        self.inference.close(is_installed);
    }
}
