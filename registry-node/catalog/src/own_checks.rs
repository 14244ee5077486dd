//! Stores the result of a supervisor's health checks in the record of its copy. It never changes the status, so that the
//! outage of a database cannot take every copy out.

use std::sync::Arc;

use flux_records::slot::FAILING_KEY;

use crate::{Catalog, Command, Event, Health, Outcome, Provenance, Record, Spec};

impl Spec {
    /// Returns why the copy fails its supervisor's health check, if it does.
    pub fn own_failure(&self) -> Option<&str> {
        self.metadata.get(FAILING_KEY)
    }
}

impl Catalog {
    /// Returns the command with which the leader of `term` stores that result, unless `record` has it or cannot have one.
    pub fn own_failure_update(&self, term: u64, record: &Record, failure: Option<&str>) -> Option<Command> {
        (record.spec.own_failure() != failure && self.has_slot(&record.spec)).then(|| Command::SetHealth {
            term,
            id: record.spec.id.clone(),
            reg_rev: record.reg_rev,
            check: FAILING_KEY.into(),
            health: if failure.is_some() { Health::Critical } else { Health::Passing },
            output: failure.unwrap_or_default().into(),
        })
    }

    pub(crate) fn set_own_failure(
        &mut self,
        record: Arc<Record>,
        failure: Option<&str>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        if record.spec.own_failure() == failure {
            return (Outcome::StatusSet(record), Vec::new());
        }
        // The record keeps the author and the reason of its status.
        let mut changed = Record::clone(&record);
        Arc::make_mut(&mut changed.spec).metadata.set(FAILING_KEY, failure);
        self.modify(changed, cause)
    }
}
