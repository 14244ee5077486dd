//! Applies the drains of hosts to their instances.
//!
//! An instance's own status and its host's drain are separate facts. Clients know only one status, so an instance that is
//! up on a drained host is stored as in maintenance, with a mark. The mark follows the host's row in log order.

use std::sync::Arc;

use flux_records::drain::{HostDrain, KEY_PREFIX, MAINTENANCE_KEY, MaintenanceOwner};

use crate::{Catalog, Event, Provenance, Record, Rule, Spec, Status, tables::Table};

impl Spec {
    /// Returns whether only the drain of its host keeps the instance in maintenance.
    pub fn is_drained_with_host(&self) -> bool {
        self.status == Status::Maintenance && self.maintenance_owner() == Some(MaintenanceOwner::Host)
    }

    pub(crate) fn maintenance_owner(&self) -> Option<MaintenanceOwner> {
        self.metadata.get(MAINTENANCE_KEY).and_then(MaintenanceOwner::from_label)
    }

    pub(crate) fn is_covered(&self, drains: &[HostDrain]) -> bool {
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
        if self.follows(Rule::HostDrains) && spec.is_drained_with_host() { Status::Up } else { spec.status }
    }

    /// Returns whether the drains of hosts may change a registration that is not in its own maintenance.
    pub(crate) fn drains_may_concern(&self, spec: &Spec) -> bool {
        self.follows(Rule::HostDrains)
            && (spec.metadata.get(MAINTENANCE_KEY).is_some()
                || self.table(Table::Pauses).with_prefix(KEY_PREFIX).next().is_some())
    }

    /// Returns the own status that a registration asks for.
    pub(crate) fn requested_status(&self, spec: &Spec) -> Status {
        if self.follows(Rule::HostDrains) && self.repeats_drain(spec) {
            Status::Up
        } else {
            self.own_status(spec)
        }
    }

    /// Marks and unmarks the instances after a change to the rows of hosts.
    pub(crate) fn follow_host_drains(&mut self, cause: &Provenance) -> Vec<Event> {
        if !self.follows(Rule::HostDrains) {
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
    pub(crate) fn mark(
        &mut self,
        records: Vec<Arc<Record>>,
        drains: &[HostDrain],
        cause: &Provenance,
    ) -> Vec<Event> {
        let because = |why: &str| Arc::new(Provenance { why: why.into(), ..cause.clone() });
        let drained = because("the host is drained");
        let resumed = because("the host is resumed");
        self.store_again(records, |record| {
            Arc::make_mut(&mut record.spec).derive_status(Status::Up, false, drains);
            record.changed =
                if record.spec.is_drained_with_host() { drained.clone() } else { resumed.clone() };
            record.changed.clone()
        })
    }
}
