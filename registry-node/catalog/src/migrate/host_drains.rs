//! Converts and replays what the nodes and supervisors of 0.1.4 and earlier have stored during the drain of a host. They took
//! it for an ordinary maintenance.

use std::sync::Arc;

use flux_records::{SUPERVISOR_ID_KEY, SUPERVISOR_KEY, drain::HostDrain};

use crate::{Catalog, Event, Provenance, Record, Spec, Status};

/// Returns whether `drain` may be the cause of a maintenance of `spec`.
fn holds(drain: &HostDrain, spec: &Spec) -> bool {
    let service = spec.service.as_str();
    drain.covers(service, spec.address()) && drain.holds(service) && !drain.spared.contains(spec.id.as_str())
}

impl Catalog {
    /// Returns whether such a supervisor registers `spec` in the maintenance that it has seen during a drain. A newer one
    /// names the owner of a maintenance.
    pub(crate) fn repeats_drain(&self, spec: &Spec) -> bool {
        spec.status == Status::Maintenance
            && spec.maintenance_owner().is_none()
            && [SUPERVISOR_KEY, SUPERVISOR_ID_KEY].iter().any(|key| spec.metadata.get(key).is_some())
            && self.host_drains().any(|drain| holds(&drain, spec))
    }

    /// Converts the drains that are in progress when the cluster reaches level 9.
    pub(super) fn convert_host_drains(&mut self, cause: &Provenance) -> Vec<Event> {
        let drains = Vec::from_iter(self.host_drains());
        let is_of_drain = |record: &&Arc<Record>| {
            record.spec.status == Status::Maintenance && drains.iter().any(|drain| holds(drain, &record.spec))
        };
        for record in Vec::from_iter(self.expired_in_maintenance().filter(is_of_drain).cloned()) {
            self.expired.remove(&record.spec.id);
        }
        let is_missed = |record: &Record| record.spec.status == Status::Up && record.spec.is_covered(&drains);
        let records =
            self.records().filter(|record| is_of_drain(record) || is_missed(record)).cloned().collect();
        self.mark(records, &drains, cause)
    }
}
