//! Applies a drain while the cluster has a node of 0.1.4. Such a catalog does not, so the leader overwrites the instances'
//! statuses, and the row lists those that stay in maintenance.

use flux_records::drain::HostDrain;
use registry_catalog::{Catalog, Command, Status};

pub(super) fn status_changes(catalog: &Catalog, drain: &HostDrain) -> Vec<Command> {
    let (from, status) = match drain.is_drained() {
        true => (Status::Up, Status::Maintenance),
        false => (Status::Maintenance, Status::Up),
    };
    let records = catalog.records().chain(catalog.expired_in_maintenance()).filter(|record| {
        let (spec, service) = (&record.spec, record.service().as_str());
        spec.status == from
            && drain.covers(service, &spec.host)
            && drain.holds(service)
            && (drain.is_drained() || !drain.spared.contains(spec.id.as_str()))
    });
    records
        .map(|it| Command::SetStatus { id: it.spec.id.clone(), status, reg_rev: Some(it.reg_rev) })
        .collect()
}
