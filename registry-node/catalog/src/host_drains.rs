//! Applies the drains of hosts to their instances, from feature level 9.
//!
//! An instance's own status and its host's drain are separate facts. Clients know only one status, so an instance that is
//! up on a drained host is stored as in maintenance, with a mark. The mark follows the host's row in log order.

mod level_8;

use std::sync::Arc;

use flux_records::drain::{HostDrain, KEY_PREFIX, MAINTENANCE_KEY, MaintenanceOwner};

use crate::{Catalog, Event, LEVEL_9, Provenance, Record, Spec, Status, tables::Table};

impl Spec {
    /// Returns whether only the drain of its host keeps the instance in maintenance.
    pub fn is_drained_with_host(&self) -> bool {
        self.status == Status::Maintenance && self.maintenance_owner() == Some(MaintenanceOwner::Host)
    }

    fn maintenance_owner(&self) -> Option<MaintenanceOwner> {
        self.metadata.get(MAINTENANCE_KEY).and_then(MaintenanceOwner::from_label)
    }

    /// Sets the own status, and marks the instance if it is up and one of `drains` covers it.
    fn set_own_status(&mut self, status: Status, drains: &[HostDrain]) {
        let is_marked = status == Status::Up && self.is_covered(drains);
        self.status = if is_marked { Status::Maintenance } else { status };
        let others = self.metadata.iter().filter(|(key, _)| *key != MAINTENANCE_KEY);
        let mark = is_marked.then_some((MAINTENANCE_KEY, MaintenanceOwner::Host.label()));
        self.metadata = others.chain(mark).collect();
    }

    fn is_covered(&self, drains: &[HostDrain]) -> bool {
        drains.iter().any(|drain| drain.is_drained() && drain.covers(self.service.as_str(), self.address()))
    }
}

impl Catalog {
    /// Iterates over the rows of the hosts that are drained or were recently resumed.
    pub fn host_drains(&self) -> impl Iterator<Item = HostDrain> {
        self.table(Table::Pauses).with_prefix(KEY_PREFIX).map(|(_, row)| HostDrain::decode(&row.value))
    }

    /// Returns whether `address` belongs to a drained host.
    pub fn is_drained_address(&self, address: &str) -> bool {
        self.host_drains().any(|drain| drain.is_drained() && drain.addresses.contains(address))
    }

    /// Returns the status that the instance would have if its host were not drained.
    pub fn own_status(&self, spec: &Spec) -> Status {
        if self.feature_level >= LEVEL_9 && spec.is_drained_with_host() { Status::Up } else { spec.status }
    }

    /// Returns whether [`Catalog::set_registered_status`] may change a registration that is not in its own maintenance.
    pub(crate) fn drains_may_concern(&self, spec: &Spec) -> bool {
        self.feature_level >= LEVEL_9
            && (spec.metadata.get(MAINTENANCE_KEY).is_some()
                || self.table(Table::Pauses).with_prefix(KEY_PREFIX).next().is_some())
    }

    /// Gives a registration the status to store. With `in_maintenance`, an operator has put its id in maintenance.
    pub(crate) fn set_registered_status(&self, spec: &mut Spec, in_maintenance: bool) {
        let status = if in_maintenance {
            Status::Maintenance
        } else if self.feature_level >= LEVEL_9 && level_8::repeats_drain(spec, self.host_drains()) {
            Status::Up
        } else {
            self.own_status(spec)
        };
        self.set_own_status(spec, status);
    }

    /// Sets the own status of `spec`, and applies the drain of its host.
    pub(crate) fn set_own_status(&self, spec: &mut Spec, status: Status) {
        if self.feature_level >= LEVEL_9 {
            spec.set_own_status(status, &Vec::from_iter(self.host_drains()));
        } else {
            spec.status = status;
        }
    }

    /// Marks and unmarks the instances after a change to the rows of hosts.
    pub(crate) fn follow_host_drains(&mut self, cause: &Provenance) -> Vec<Event> {
        if self.feature_level < LEVEL_9 {
            return Vec::new();
        }
        let drains = Vec::from_iter(self.host_drains());
        let is_outdated = |record: &&Arc<Record>| {
            self.own_status(&record.spec) == Status::Up
                && record.spec.is_drained_with_host() != record.spec.is_covered(&drains)
        };
        let outdated = self.records().filter(is_outdated).cloned().collect();
        self.mark(outdated, &drains, cause)
    }

    /// Gives `records` the own status up, all at one revision.
    fn mark(&mut self, records: Vec<Arc<Record>>, drains: &[HostDrain], cause: &Provenance) -> Vec<Event> {
        let because = |why: &str| Arc::new(Provenance { why: why.into(), ..cause.clone() });
        let drained = because("the host is drained");
        let resumed = because("the host is resumed");
        self.store_again(records, |record| {
            Arc::make_mut(&mut record.spec).set_own_status(Status::Up, drains);
            record.changed =
                if record.spec.is_drained_with_host() { drained.clone() } else { resumed.clone() };
            record.changed.clone()
        })
    }
}
