//! Stores the operators' orders by [slot](flux_records::slot), so that they pass from a supervised copy to its successors.
//!
//! The table `orders` has a row for each slot that differs from its supervisor's flags. An order for a copy on trial or on
//! standby is in that copy's record instead, and moves to the row if the copy's release is recorded.

mod registration;
mod slot;

use std::{collections::BTreeSet, sync::Arc};

use flux_records::{GENERATION_KEY, SUPERVISOR_ID_KEY};

use self::slot::{Order, OrderRow, Setting, Slot};
use crate::{
    Catalog, Event, Outcome, Provenance, Record, Rule, ServiceName, Spec, Status,
    execute::{caused_by, refused},
    tables::{RowWrite, Table},
};

impl Catalog {
    pub(crate) fn slot_of(&self, spec: &Spec) -> Option<Slot> {
        Slot::of(spec).filter(|_| self.follows(Rule::Slots))
    }

    /// Returns whether the instance is a supervised copy whose orders the catalog stores.
    pub fn has_slot(&self, spec: &Spec) -> bool {
        self.slot_of(spec).is_some()
    }

    /// Returns the status that the instance has been given. For a copy with a slot, that disregards its retirement.
    pub fn ordered_status(&self, spec: &Spec) -> Status {
        match self.slot_of(spec) {
            Some(slot) => Order::of_copy(spec).over(self.setting_of(&slot)).status,
            None => self.own_status(spec),
        }
    }

    /// Returns the instances whose orders an operator's drain of `record` would change.
    pub fn drained_with(&self, record: &Arc<Record>) -> Vec<Arc<Record>> {
        let is_up = |record: &&Arc<Record>| self.ordered_status(&record.spec) == Status::Up;
        match self.slot_of(&record.spec).filter(|_| !self.is_aside(&record.spec)) {
            Some(slot) => self.copies_in(record.service(), &slot).filter(is_up).cloned().collect(),
            None => Some(record).into_iter().filter(is_up).cloned().collect(),
        }
    }

    /// Returns a test for the copies that share a slot with one of `records` that is on trial. An order for that record reaches
    /// them when its release is recorded.
    pub fn in_slots_on_trial(&self, records: &[Arc<Record>]) -> impl Fn(&Record) -> bool + use<> {
        let on_trial =
            |record: &Arc<Record>| self.slot_of(&record.spec).filter(|_| self.is_on_trial(&record.spec));
        let keys = BTreeSet::from_iter(records.iter().filter_map(on_trial).map(|slot| slot.key));
        move |record| !keys.is_empty() && Slot::of(&record.spec).is_some_and(|slot| keys.contains(&slot.key))
    }

    /// Returns `spec` with the status and the weight that the orders give it.
    pub(crate) fn under_orders(&self, spec: &Spec) -> Spec {
        let mut spec = spec.clone();
        if let Some(slot) = self.slot_of(&spec) {
            let of_slot = self.setting_of(&slot);
            let setting = Order::of_copy(&spec).over(of_slot);
            setting.difference_from(of_slot).store_in(&mut spec);
            spec.weight = setting.weight;
            self.derive_status(&mut spec, setting.status);
        }
        spec
    }

    /// Gives `spec` an operator's status. Returns the other records that change with it, which the caller must store.
    pub(crate) fn order_status(&mut self, spec: &mut Spec, status: Status) -> Vec<Arc<Record>> {
        let Some(slot) = self.slot_of(spec) else {
            self.derive_status(spec, status);
            return Vec::new();
        };
        let slot = self.latest_claim(&spec.service, slot);
        let is_aside = self.is_aside(spec);
        self.give(Order { status: Some(status), weight: None }, spec, &slot, is_aside)
    }

    /// Applies `order` to `spec`, and to its slot unless the copy `is_aside`. Returns the slot's other records that change.
    fn give(&mut self, order: Order, spec: &mut Spec, slot: &Slot, is_aside: bool) -> Vec<Arc<Record>> {
        order.after(Order::of_copy(spec)).store_in(spec);
        if !is_aside {
            self.store_setting(slot, order.over(self.setting_of(slot)));
        }
        *spec = self.under_orders(spec);

        let takes_slot_out = !is_aside && order.status.is_some_and(|status| status != Status::Up);
        let neighbours = self.copies_in(&spec.service, slot).filter(|other| other.spec.id != spec.id);
        let follow = |other: &Arc<Record>| {
            let mut next = Spec::clone(&other.spec);
            let mut own = Order::of_copy(&next);
            own.status.take_if(|status| takes_slot_out && *status == Status::Up);
            own.store_in(&mut next);
            with_spec(other, self.under_orders(&next))
        };
        neighbours.filter_map(follow).collect()
    }

    /// Moves the orders of the copies whose release has been recorded to their slots. Returns the records that change.
    pub(crate) fn promote_orders(&mut self, service: &ServiceName) -> Vec<Arc<Record>> {
        let has_order = |record: &&Arc<Record>| self.promoted_order(&record.spec) != Order::default();
        let promoted = Vec::from_iter(self.members(service).filter(has_order).cloned());
        for record in &promoted {
            if let Some(slot) = self.slot_of(&record.spec) {
                self.store_setting(&slot, Order::of_copy(&record.spec).over(self.setting_of(&slot)));
            }
        }
        if promoted.is_empty() { Vec::new() } else { self.outdated_copies(service) }
    }

    /// Returns the copy's own order, if it belongs to the slot by now.
    fn promoted_order(&self, spec: &Spec) -> Order {
        let own = Order::of_copy(spec);
        let is_recorded = || {
            !self.is_retiring(spec) && !self.is_aside(spec) && {
                spec.metadata.get(SUPERVISOR_ID_KEY).is_none()
                    || self.versions(&spec.service).current == spec.version
            }
        };
        if own != Order::default() && is_recorded() { own } else { Order::default() }
    }

    /// Writes rows of the table, as a restore does, and applies them to the registered copies.
    pub(crate) fn write_orders(
        &mut self,
        writes: &[RowWrite],
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let written = match self.write_rows(Table::Orders, writes) {
            Ok(written) => written,
            Err(refusal) => return refused(refusal),
        };
        let service_of = |write: &RowWrite| ServiceName::new(Table::Orders.service_of(&write.key)?).ok();
        let services = BTreeSet::from_iter(writes.iter().filter_map(service_of));
        let outdated = services.iter().flat_map(|service| self.outdated_copies(service)).collect();
        (Outcome::RowsWritten(written), self.store_again(outdated, caused_by(cause)))
    }

    /// Returns the next records of the copies that do not follow their orders yet.
    fn outdated_copies(&self, service: &ServiceName) -> Vec<Arc<Record>> {
        self.members(service)
            .filter_map(|record| with_spec(record, self.under_orders(&record.spec)))
            .collect()
    }

    /// Returns whether the copy is on trial or on standby, or has been and is now stopping.
    fn is_aside(&self, spec: &Spec) -> bool {
        let versions = self.versions(&spec.service);
        let generation = spec.metadata.get(GENERATION_KEY).and_then(|text| text.parse().ok());
        // The slots of a supervisor that does not follow deploys never hold another version.
        (spec.metadata.get(SUPERVISOR_ID_KEY).is_some() && versions.sets_aside(&spec.version))
            || (versions.orders.is_renewing && generation > Some(versions.orders.recorded.generation))
    }

    fn is_on_trial(&self, spec: &Spec) -> bool {
        self.is_aside(spec)
            && !self.is_retiring(spec)
            && !self.versions(&spec.service).has_withdrawn(&spec.version)
    }

    fn copies_in(&self, service: &ServiceName, slot: &Slot) -> impl Iterator<Item = &Arc<Record>> {
        self.members(service)
            .filter(|record| Slot::of(&record.spec).is_some_and(|other| other.key == slot.key))
    }

    /// Returns `slot` as its newest copy describes it. An older record may be left from before a stop of the supervisor.
    fn latest_claim(&self, service: &ServiceName, slot: Slot) -> Slot {
        let newest = self.copies_in(service, &slot).max_by_key(|record| record.reg_rev);
        newest.and_then(|record| Slot::of(&record.spec)).unwrap_or(slot)
    }

    fn row_of(&self, slot: &Slot) -> Option<OrderRow> {
        OrderRow::decode(&self.table(Table::Orders).get(&slot.key)?.value)
    }

    fn setting_of(&self, slot: &Slot) -> Setting {
        self.row_of(slot).map_or(slot.flags, |row| row.order.over(slot.flags))
    }

    /// Writes or removes the row of `slot`. Supervisors that never return leave their rows, so a full table drops its oldest.
    fn store_setting(&mut self, slot: &Slot, setting: Setting) {
        let order = setting.difference_from(slot.flags);
        let write = match order == Order::default() {
            true => RowWrite::delete(slot.key.as_str()),
            false => RowWrite::put(slot.key.as_str(), OrderRow { order, run: slot.run }.encode()),
        };
        while self.write_rows(Table::Orders, std::slice::from_ref(&write)).is_err() {
            let Some((_, oldest)) = self.table(Table::Orders).written_after(0).next().cloned() else { break };
            self.write_rows(Table::Orders, &[RowWrite::delete(oldest)]).expect("a deletion needs no room");
        }
    }
}

/// Returns `record` with `spec`, unless that changes nothing.
fn with_spec(record: &Record, spec: Spec) -> Option<Arc<Record>> {
    (spec != *record.spec).then(|| Arc::new(Record { spec: Arc::new(spec), ..record.clone() }))
}
