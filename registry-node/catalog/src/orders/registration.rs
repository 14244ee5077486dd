//! Places a registration in its slot. A supervisor claims a slot when it registers a copy. The catalog treats any other
//! registration of that copy as an operator's order, because an operator changes a weight by registering the copy again.

use std::sync::Arc;

use failpoints::Bug;
use flux_records::{
    GENERATION_KEY, SUPERVISOR_KEY,
    slot::{CLAIM_KEY, SLOT_KEY},
};

use super::slot::{Order, Setting, Slot};
use crate::{Catalog, Record, Rule, Spec, Status};

/// The spec to store, and the slot's other records that change with it.
type Placed = (Spec, Vec<Arc<Record>>);

impl Catalog {
    /// Applies a registration to its slot, if it has one. `earlier` is the id's current or expired record.
    pub(crate) fn register_in_slot(&mut self, spec: &Spec, earlier: Option<&Arc<Record>>) -> Option<Placed> {
        if !self.follows(Rule::Slots) {
            return None;
        }
        match spec.metadata.get(CLAIM_KEY) {
            Some(label) => self.claim(spec, label, earlier),
            None => self.amend(spec, earlier),
        }
    }

    /// Registers a supervisor's copy.
    fn claim(&mut self, given: &Spec, label: &str, earlier: Option<&Arc<Record>>) -> Option<Placed> {
        let slot = Slot::labelled(given, label)?;
        // The registration differs from the flags only if it brings along an order from below feature level 10.
        let mut order = self.requested_order(given, slot.flags);
        let mut spec = self.labelled(given, label, given.registers_as_retiring());
        if let Some(earlier) = earlier {
            match Slot::of(&earlier.spec).filter(|other| other.supervisor == slot.supervisor) {
                Some(other) if other.key == slot.key && is_same_release(&earlier.spec, given) => {
                    Order::of_copy(&earlier.spec).store_in(&mut spec);
                }
                // As for any instance, a maintenance stays with the id.
                None if self.stays_in_maintenance(earlier) => order.status = Some(Status::Maintenance),
                _ => {}
            }
        }
        let order = order.after(self.promoted_order(&spec));
        let has_stopped = self
            .row_of(&slot)
            .is_some_and(|row| row.run != slot.run || failpoints::is(Bug::OrderNotInherited));
        if has_stopped {
            let mut setting = self.setting_of(&slot);
            if setting.status != Status::Maintenance {
                setting.status = slot.flags.status;
            }
            self.store_setting(&slot, setting);
        } else if order == Order::default() {
            // Most registrations end here, without a look at the service's other instances.
            return Some((self.under_orders(&spec), Vec::new()));
        }
        let is_aside = self.is_aside(&spec);
        let neighbours = self.give(order, &mut spec, &slot, is_aside);
        Some((spec, neighbours))
    }

    /// Registers a copy for an operator or a restore. That may give an order, but ends neither a drain nor a retirement.
    fn amend(&mut self, given: &Spec, earlier: Option<&Arc<Record>>) -> Option<Placed> {
        let is_same_copy = |stored: &Arc<Spec>| {
            stored.service == given.service && stored.url == given.url && self.has_slot(stored)
        };
        // `hosts drain` registers an expired copy again. Otherwise, an id that returns without a label is another program.
        let is_known = |_: &_| self.get(&given.id).is_some() || self.is_drained_address(given.address());
        let stored = earlier.map(|record| record.spec.clone()).filter(is_same_copy).filter(is_known);
        // A supervisor of 0.1.5 or earlier has no slots.
        if given.metadata.get(SLOT_KEY).is_none() && given.metadata.get(SUPERVISOR_KEY).is_some() {
            return None;
        }
        let known = stored.as_deref().unwrap_or(given);
        let label = known.metadata.get(SLOT_KEY)?;
        let slot = self.latest_claim(&given.service, Slot::labelled(given, label)?);
        let mut spec = self.labelled(given, label, known.registers_as_retiring());
        let own = Order::of_copy(known);
        own.store_in(&mut spec);
        let mut order = self.requested_order(given, own.over(self.setting_of(&slot)));
        order.status.take_if(|status| *status == Status::Up);
        let neighbours = self.give(order, &mut spec, &slot, self.is_aside(known));
        Some((spec, neighbours))
    }

    /// Returns what a registration changes of `base`. The status of a retiring instance is not an order.
    fn requested_order(&self, given: &Spec, base: Setting) -> Order {
        let status = if given.registers_as_retiring() { base.status } else { self.requested_status(given) };
        Setting { status, weight: given.weight }.difference_from(base)
    }

    fn labelled(&self, given: &Spec, label: &str, is_retiring: bool) -> Spec {
        let mut spec = given.clone();
        spec.metadata.set(CLAIM_KEY, None);
        spec.metadata.set(SLOT_KEY, Some(label));
        spec.set_retiring(is_retiring.then_some(self.revision));
        spec
    }
}

fn is_same_release(earlier: &Spec, given: &Spec) -> bool {
    // An operator's registration may lack the version and the supervisor's metadata.
    earlier.metadata.get(SUPERVISOR_KEY).is_none()
        || (earlier.version == given.version
            && earlier.metadata.get(GENERATION_KEY) == given.metadata.get(GENERATION_KEY))
}
