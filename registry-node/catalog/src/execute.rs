//! The effect of each command on the catalog.

use std::{collections::BTreeSet, sync::Arc};

use failpoints::Bug;

use super::{
    Catalog, Command, DEPLOYS_LEVEL, Event, EventKind, InstanceId, Outcome, Provenance, Record, Refusal,
    Spec, Status, hash::SpecHash,
};

impl Catalog {
    /// Executes a command. `hash` is the hash of the command's spec, if it has one.
    pub(crate) fn execute(
        &mut self,
        entry_term: u64,
        command: &Command,
        hash: Option<SpecHash>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        match command {
            Command::Register { spec, expected } => self.register(spec, hash, *expected, cause),
            Command::Deregister { id, reg_rev } => self.deregister(id, *reg_rev, cause),
            Command::SetStatus { id, status, reg_rev } => self.set_status(id, *status, *reg_rev, cause),
            Command::Expire { term, .. } if *term != entry_term && !failpoints::is(Bug::ExpireUnchecked) => {
                refused(Refusal::StaleTerm)
            }
            Command::Expire { victims, .. } => self.expire(victims, cause),
            Command::SetFeatureLevel { level } => {
                self.feature_level = self.feature_level.max(*level);
                (Outcome::FeatureLevel(self.feature_level), Vec::new())
            }
            Command::Join { id, name, service } => {
                match self.roster.join(id, name, service.clone(), &cause.identity, self.revision) {
                    true => (Outcome::Joined, Vec::new()),
                    false => refused(Refusal::Full),
                }
            }
            Command::Leave { id } => (Outcome::Left { found: self.roster.leave(id) }, Vec::new()),
            Command::SetSettings { service, change } => match self.settings.change(service, change) {
                Some(settings) => {
                    (Outcome::SettingsSet { settings, revision: self.settings.revision() }, Vec::new())
                }
                None => refused(Refusal::Full),
            },
            Command::Drain { term, .. } if *term != entry_term => refused(Refusal::StaleTerm),
            Command::Drain { id, reg_rev, ready, .. } => self.drain(id, *reg_rev, ready.as_deref(), cause),
            Command::CreateToken { token, restored } => match self.tokens.create(token, *restored) {
                Ok(()) => (Outcome::TokenCreated, Vec::new()),
                Err(refusal) => refused(refusal),
            },
            Command::RevokeToken { name } => {
                (Outcome::TokenRevoked { found: self.tokens.revoke(name) }, Vec::new())
            }
        }
    }

    fn register(
        &mut self,
        spec: &Arc<Spec>,
        hash: Option<SpecHash>,
        expected: Option<u64>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        if let Some(expected) = expected {
            let current = self.get(&spec.id).map(|record| record.mod_rev);
            if expected != current.unwrap_or(0) {
                return refused(Refusal::Precondition { current });
            }
        }
        self.revision += 1;
        let (reg_rev, mod_rev) = (self.revision, self.revision);
        let in_maintenance = self.maintenance.remove(&spec.id).is_some()
            || self.get(&spec.id).is_some_and(|record| self.stays_in_maintenance(record));
        let (spec, hash) = match in_maintenance {
            true => (Arc::new(Spec { status: Status::Maintenance, ..Spec::clone(spec) }), None),
            false => (spec.clone(), hash),
        };
        let record = Arc::new(Record { spec, reg_rev, mod_rev, changed: cause.clone() });
        let previous = self.put(record.clone(), hash);
        let mut events = Vec::with_capacity(1);
        if let Some(moved) = previous.as_ref().filter(|previous| previous.service() != record.service()) {
            events.push(self.event(EventKind::Delete, moved.clone(), cause));
        }
        events.push(Event { previous, ..self.event(EventKind::Put, record.clone(), cause) });
        (Outcome::Registered(record), events)
    }

    fn deregister(
        &mut self,
        id: &InstanceId,
        reg_rev: Option<u64>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        match self.incarnation(id, reg_rev) {
            Err(Refusal::NotFound) => {
                let found = self.maintenance.remove_incarnation(id, reg_rev).is_some();
                (Outcome::Deregistered { found }, Vec::new())
            }
            Err(refusal) => refused(refusal),
            Ok(record) => {
                self.revision += 1;
                self.take(id);
                (Outcome::Deregistered { found: true }, vec![self.event(EventKind::Delete, record, cause)])
            }
        }
    }

    fn set_status(
        &mut self,
        id: &InstanceId,
        status: Status,
        reg_rev: Option<u64>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let record = match self.incarnation(id, reg_rev) {
            Err(Refusal::NotFound) if status == Status::Up => {
                return self.end_maintenance(id, reg_rev, cause);
            }
            Err(refusal) => return refused(refusal),
            // An instance sets itself to draining when it shuts down, which must not undo the operator's decision.
            Ok(record) if status == Status::Draining && self.stays_in_maintenance(&record) => {
                return (Outcome::StatusSet(record), Vec::new());
            }
            Ok(record) if record.spec.status == status => return (Outcome::StatusSet(record), Vec::new()),
            Ok(record) => record,
        };
        self.revision += 1;
        let mut changed = Record::clone(&record);
        Arc::make_mut(&mut changed.spec).status = status;
        changed.mod_rev = self.revision;
        changed.changed = cause.clone();
        let record = Arc::new(changed);
        let previous = self.put(record.clone(), None);
        let event = Event { previous, ..self.event(EventKind::Put, record.clone(), cause) };
        (Outcome::StatusSet(record), vec![event])
    }

    /// Sets an instance that expired in maintenance to up. It stays unregistered, and the outcome has its last record.
    fn end_maintenance(
        &mut self,
        id: &InstanceId,
        reg_rev: Option<u64>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let Some(last) = self.maintenance.remove_incarnation(id, reg_rev) else {
            return refused(Refusal::NotFound);
        };
        let spec = Arc::new(Spec { status: Status::Up, ..Spec::clone(&last.spec) });
        let record = Record { spec, changed: cause.clone(), ..Record::clone(&last) };
        (Outcome::StatusSet(Arc::new(record)), Vec::new())
    }

    fn stays_in_maintenance(&self, record: &Record) -> bool {
        record.spec.status == Status::Maintenance && self.feature_level >= DEPLOYS_LEVEL
    }

    /// Drains an instance if enough of the `ready` records are unchanged. Counting here, in log order, keeps concurrent
    /// drains from taking the same slot.
    fn drain(
        &mut self,
        id: &InstanceId,
        reg_rev: u64,
        ready: Option<&[u64]>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let record = match self.incarnation(id, Some(reg_rev)) {
            Err(refusal) => return refused(refusal),
            Ok(record) if record.spec.status != Status::Up => {
                return (Outcome::StatusSet(record), Vec::new());
            }
            Ok(record) => record,
        };
        if let Some(ready) = ready {
            let min_ready = self.settings.min_ready(record.service()) as usize;
            let ready: BTreeSet<&u64> = ready.iter().collect();
            let still_ready = self.members(record.service()).filter(|other| {
                other.spec.status == Status::Up && other.spec.id != *id && ready.contains(&other.mod_rev)
            });
            if still_ready.take(min_ready).count() < min_ready {
                return refused(Refusal::BudgetNotMet);
            }
        }
        self.set_status(id, Status::Draining, Some(reg_rev), cause)
    }

    fn expire(&mut self, victims: &[(InstanceId, u64)], cause: &Arc<Provenance>) -> (Outcome, Vec<Event>) {
        let mut gone = Vec::new();
        for (id, reg_rev) in victims {
            let named = Some(*reg_rev).filter(|_| !failpoints::is(Bug::ExpireUnchecked));
            if self.incarnation(id, named).is_ok() {
                gone.extend(self.take(id));
            }
        }
        if !gone.is_empty() {
            self.revision += 1;
        }
        for record in &gone {
            if self.stays_in_maintenance(record) {
                self.maintenance.insert(self.revision, record.clone());
            }
        }
        let ids = gone.iter().map(|record| record.spec.id.clone()).collect();
        let events = gone.into_iter().map(|record| self.event(EventKind::Expire, record, cause)).collect();
        (Outcome::Expired { ids }, events)
    }

    /// Returns the record of `id` if it is incarnation `reg_rev`. `None` matches any incarnation.
    pub(crate) fn incarnation(&self, id: &InstanceId, reg_rev: Option<u64>) -> Result<Arc<Record>, Refusal> {
        let record = self.get(id).ok_or(Refusal::NotFound)?;
        if reg_rev.is_some_and(|reg_rev| reg_rev != record.reg_rev) {
            return Err(Refusal::Superseded { current: record.reg_rev });
        }
        Ok(record.clone())
    }

    fn event(&self, kind: EventKind, record: Arc<Record>, cause: &Arc<Provenance>) -> Event {
        Event { revision: self.revision, kind, record, previous: None, cause: cause.clone() }
    }
}

fn refused(refusal: Refusal) -> (Outcome, Vec<Event>) {
    (Outcome::Refused(refusal), Vec::new())
}
