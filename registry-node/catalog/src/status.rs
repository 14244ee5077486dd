//! Derives the status of an instance, and executes the commands that change it.
//!
//! Three facts make up a status, and each has one writer. An operator gives the *order*, the instance's owner marks it as
//! *retiring*, and `hosts drain` drains its host. An instance without a slot has its order in its status.

use std::{collections::BTreeSet, sync::Arc};

use failpoints::Bug;
use flux_records::{
    drain::{HostDrain, MAINTENANCE_KEY, MaintenanceOwner},
    slot::RETIRING_KEY,
};

use crate::{
    Catalog, Event, InstanceId, Outcome, Provenance, Record, Refusal, Rule, Spec, Status,
    execute::{caused_by, refused},
    tables::Table,
};

impl Spec {
    /// Sets the status that clients see.
    pub(crate) fn derive_status(&mut self, ordered: Status, is_retiring: bool, drains: &[HostDrain]) {
        let (status, owner) = match ordered {
            Status::Up if is_retiring => (Status::Draining, None),
            Status::Up if self.is_covered(drains) => (Status::Maintenance, Some(MaintenanceOwner::Host)),
            ordered => (ordered, None),
        };
        self.status = status;
        self.metadata.set(MAINTENANCE_KEY, owner.map(MaintenanceOwner::label));
    }

    /// Returns whether this registration asks to be retiring from its start.
    pub(crate) fn registers_as_retiring(&self) -> bool {
        self.status != Status::Up && self.metadata.get(RETIRING_KEY).is_some()
    }

    /// Marks the instance as retiring and out of rotation `since` a revision, or removes the mark.
    pub(crate) fn set_retiring(&mut self, since: Option<u64>) {
        self.metadata.set(RETIRING_KEY, since.map(|revision| revision.to_string()).as_deref());
        if since.is_some() && self.status == Status::Up {
            self.status = Status::Draining;
        }
    }
}

impl Catalog {
    /// Returns whether the instance is about to stop.
    pub fn is_retiring(&self, spec: &Spec) -> bool {
        self.retiring_since(spec).is_some()
    }

    /// For a retiring instance, returns a revision since which it has not been up.
    pub fn retiring_since(&self, spec: &Spec) -> Option<u64> {
        if !self.follows(Rule::Retirement) || spec.status == Status::Up {
            return None;
        }
        spec.metadata.get(RETIRING_KEY)?.parse().ok()
    }

    pub(crate) fn has_retiring_key(&self, spec: &Spec) -> bool {
        self.follows(Rule::Retirement) && spec.metadata.get(RETIRING_KEY).is_some()
    }

    /// Gives `spec` the status that results from the order `ordered`.
    pub(crate) fn derive_status(&self, spec: &mut Spec, ordered: Status) {
        if self.follows(Rule::HostDrains) {
            let is_retiring = self.is_retiring(spec);
            spec.derive_status(ordered, is_retiring, &Vec::from_iter(self.host_drains()));
        } else {
            spec.status = ordered;
        }
    }

    pub(crate) fn stays_in_maintenance(&self, record: &Record) -> bool {
        self.ordered_status(&record.spec) == Status::Maintenance && self.follows(Rule::LastingMaintenance)
    }

    /// Returns the last record of an expired instance, if an order would keep the instance out of rotation on its return.
    pub(crate) fn expired_under_order(&self, id: &InstanceId, reg_rev: Option<u64>) -> Option<&Arc<Record>> {
        let last = self.expired.get(id).filter(|last| reg_rev.is_none_or(|named| named == last.reg_rev))?;
        let is_out = match self.slot_of(&last.spec) {
            Some(_) => self.ordered_status(&last.spec) != Status::Up,
            None => last.spec.status == Status::Maintenance,
        };
        is_out.then_some(last)
    }

    /// Returns the last spec of an expired instance that had a slot or was retiring, under the current orders.
    pub fn expired_spec(&self, id: &InstanceId) -> Option<Spec> {
        let last = &self.expired.get(id)?.spec;
        (self.has_slot(last) || self.is_retiring(last)).then(|| self.under_orders(last))
    }

    /// Applies an operator's order.
    pub(crate) fn set_status(
        &mut self,
        id: &InstanceId,
        status: Status,
        reg_rev: Option<u64>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let record = match self.incarnation(id, reg_rev) {
            Err(Refusal::NotFound) if status == Status::Up => {
                return self.end_order_of_expired(id, reg_rev, cause);
            }
            Err(refusal) => return refused(refusal),
            Ok(record) => record,
        };
        // Only `up` ends a maintenance. An instance may set itself to draining when it shuts down.
        let status = match status {
            Status::Draining if self.stays_in_maintenance(&record) => Status::Maintenance,
            status => status,
        };
        let mut spec = Spec::clone(&record.spec);
        if failpoints::is(Bug::UpEndsRetiring) {
            spec.set_retiring(None);
        }
        let orders_before = self.table(Table::Orders).revision();
        let neighbours = self.order_status(&mut spec, status);
        let is_unchanged = match self.slot_of(&spec) {
            Some(_) => {
                spec == *record.spec
                    && neighbours.is_empty()
                    && self.table(Table::Orders).revision() == orders_before
            }
            None => self.own_status(&record.spec) == self.own_status(&spec),
        };
        if is_unchanged {
            return (Outcome::StatusSet(record), Vec::new());
        }
        let (outcome, mut events) = self.modify(changed(&record, spec, cause), cause);
        events.extend(self.store_at_revision(neighbours, caused_by(cause)));
        (outcome, events)
    }

    /// Sets an expired instance to up. It stays unregistered, and the outcome has its last record.
    fn end_order_of_expired(
        &mut self,
        id: &InstanceId,
        reg_rev: Option<u64>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let Some(last) = self.expired_under_order(id, reg_rev).cloned() else {
            return refused(Refusal::NotFound);
        };
        let mut spec = Spec::clone(&last.spec);
        if !self.has_slot(&spec) {
            self.expired.remove(id);
            spec.status = Status::Up;
            return (Outcome::StatusSet(Arc::new(changed(&last, spec, cause))), Vec::new());
        }
        let neighbours = self.order_status(&mut spec, Status::Up);
        let last = Arc::new(changed(&last, spec, cause));
        self.expired.insert(self.revision, last.clone());
        (Outcome::StatusSet(last), self.store_again(neighbours, caused_by(cause)))
    }

    /// Applies an operator's drain, if enough of the `ready` records are unchanged.
    pub(crate) fn drain(
        &mut self,
        id: &InstanceId,
        reg_rev: u64,
        ready: Option<&[u64]>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let record = match self.incarnation(id, Some(reg_rev)) {
            Ok(record) => record,
            Err(refusal) => return refused(refusal),
        };
        if !self.meets_budget(&self.drained_with(&record), ready) {
            return refused(Refusal::BudgetNotMet);
        }
        self.set_status(id, Status::Draining, Some(reg_rev), cause)
    }

    /// Marks an incarnation as retiring, if enough of the `ready` records are unchanged.
    pub(crate) fn retire(
        &mut self,
        id: &InstanceId,
        reg_rev: u64,
        ready: Option<&[u64]>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let record = match self.incarnation(id, Some(reg_rev)) {
            Ok(record) if self.is_retiring(&record.spec) => return (Outcome::StatusSet(record), Vec::new()),
            Ok(record) => record,
            Err(refusal) => return refused(refusal),
        };
        if !self.meets_budget(std::slice::from_ref(&record), ready) {
            return refused(Refusal::BudgetNotMet);
        }
        let mut spec = Spec::clone(&record.spec);
        // A balancer that has seen an earlier order need not see this change too.
        spec.set_retiring(Some(if spec.status == Status::Up { self.revision + 1 } else { record.mod_rev }));
        self.derive_status(&mut spec, self.ordered_status(&record.spec));
        self.modify(changed(&record, spec, cause), cause)
    }

    /// Returns whether `min_ready` instances stay without those that are `leaving`. Counting here, in log order, keeps
    /// concurrent drains from relying on each other.
    fn meets_budget(&self, leaving: &[Arc<Record>], ready: Option<&[u64]>) -> bool {
        let (Some(ready), Some(service)) = (ready, leaving.first().map(|record| record.service())) else {
            return true;
        };
        let counts = self.counts_for_budget(service);
        let serves = |record: &Record| record.spec.effective_status() == Status::Up && counts(record);
        // An instance that is critical or has no share receives no traffic, so draining it costs the service nothing. An
        // order for a retiring copy costs it the successor.
        if !leaving.iter().any(|record| serves(record) || self.is_retiring(&record.spec)) {
            return true;
        }
        let min_ready = self.settings.min_ready(service) as usize;
        let ready: BTreeSet<&u64> = ready.iter().collect();
        let stays = |other: &Record| leaving.iter().all(|record| record.spec.id != other.spec.id);
        let still_ready = self
            .members(service)
            .filter(|other| serves(other) && stays(other) && ready.contains(&other.mod_rev));
        still_ready.take(min_ready).count() == min_ready
    }
}

fn changed(record: &Record, spec: Spec, cause: &Arc<Provenance>) -> Record {
    Record { spec: Arc::new(spec), changed: cause.clone(), ..record.clone() }
}
