//! Slots and orders, and their stored forms. The catalog acts on those, so a change needs a new feature level.

use flux_records::{
    host_of_url,
    slot::{ORDER_KEY, SLOT_KEY, SlotLabel},
};
use serde::{Deserialize, Serialize};

use crate::{
    Spec, Status, WEIGHT_MAX,
    tables::{KEY_BYTES_MAX, KEY_SEPARATOR},
};

/// A slot, as one of its copies describes it.
pub(crate) struct Slot {
    /// The key of its row: the service, the host, the supervisor and the slot's number.
    pub(super) key: String,
    /// See [`SlotLabel`], as for the field below.
    pub(super) supervisor: u32,
    pub(super) run: u32,
    /// What applies without an order.
    pub(super) flags: Setting,
}

/// What an order can change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Setting {
    pub status: Status,
    pub weight: u32,
}

/// The parts of a [`Setting`] that an operator has changed.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Order {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<Status>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
}

/// The value of a row, which is stored as JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct OrderRow {
    pub order: Order,
    /// The supervisor's run when the row was written.
    pub run: u32,
}

impl Slot {
    /// Returns the slot of a stored spec.
    pub(super) fn of(spec: &Spec) -> Option<Slot> {
        Slot::labelled(spec, spec.metadata.get(SLOT_KEY)?)
    }

    /// Returns the slot that `label` gives to `spec`, if the label is valid.
    pub(super) fn labelled(spec: &Spec, label: &str) -> Option<Slot> {
        let SlotLabel { supervisor, slot, run, status, weight } = SlotLabel::parse(label)?;
        let status = serde_json::from_value(status.into()).ok()?;
        let key =
            format!("{}{KEY_SEPARATOR}{} {supervisor:08x}/{slot}", spec.service, host_of_url(&spec.url));
        let is_valid = spec.foreign.is_none() && key.len() <= KEY_BYTES_MAX && is_weight(weight);
        is_valid.then_some(Slot { key, supervisor, run, flags: Setting { status, weight } })
    }
}

impl Setting {
    /// Returns the order that turns `base` into this setting.
    pub fn difference_from(self, base: Setting) -> Order {
        Order {
            status: (self.status != base.status).then_some(self.status),
            weight: (self.weight != base.weight).then_some(self.weight),
        }
    }
}

impl Order {
    /// Returns the order that binds only this copy.
    pub fn of_copy(spec: &Spec) -> Order {
        spec.metadata.get(ORDER_KEY).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Makes this the result of [`Order::of_copy`].
    pub fn store_in(self, spec: &mut Spec) {
        let text = (self != Order::default())
            .then(|| serde_json::to_string(&self).expect("the fields are plain data"));
        spec.metadata.set(ORDER_KEY, text.as_deref());
    }

    /// Adds the parts of an `earlier` order that this one does not change.
    pub fn after(self, earlier: Order) -> Order {
        Order { status: self.status.or(earlier.status), weight: self.weight.or(earlier.weight) }
    }

    /// Applies the order to `base`. A drain does not end a maintenance.
    pub fn over(self, base: Setting) -> Setting {
        let status =
            self.status.filter(|status| (*status, base.status) != (Status::Draining, Status::Maintenance));
        let weight = self.weight.filter(|weight| is_weight(*weight));
        Setting { status: status.unwrap_or(base.status), weight: weight.unwrap_or(base.weight) }
    }
}

impl OrderRow {
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the fields are plain data")
    }

    pub fn decode(row: &[u8]) -> Option<OrderRow> {
        serde_json::from_slice(row).ok()
    }
}

fn is_weight(weight: u32) -> bool {
    (1..=WEIGHT_MAX).contains(&weight)
}
