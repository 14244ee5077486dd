//! The effect of each command on the catalog.

use std::sync::Arc;

use failpoints::Bug;
use flux_records::{drain::HostDrain, slot::FAILING_KEY};

use super::{
    Catalog, Command, Event, EventKind, Health, InstanceId, Moment, Outcome, Participant, Phase, Place,
    Presence, Provenance, Record, Refusal, Rule, ServiceName, Spec, Status, clip_output, hash::SpecHash,
    keys::KeyBatch, tables::Table,
};

impl Catalog {
    /// Executes a command. `hash` is the hash of the command's spec, if it has one.
    pub(crate) fn execute(
        &mut self,
        entry_term: u64,
        command: &Command,
        hash: Option<SpecHash>,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>, Option<KeyBatch>) {
        let (outcome, events) = match command {
            Command::Keys(command) => {
                let (outcome, batch) = self.execute_keys(entry_term, command, &cause.identity);
                return (outcome, Vec::new(), batch);
            }
            Command::Lineage(command) => {
                let (outcome, batch) = self.execute_lineage(entry_term, command);
                return (outcome, Vec::new(), batch);
            }
            Command::Register { spec, expected } => self.register(spec, hash, *expected, cause),
            Command::Deregister { id, reg_rev } => self.deregister(id, *reg_rev, cause),
            Command::SetStatus { id, status, reg_rev } => self.set_status(id, *status, *reg_rev, cause),
            Command::Expire { term, .. } if *term != entry_term && !failpoints::is(Bug::ExpireUnchecked) => {
                refused(Refusal::StaleTerm)
            }
            Command::Expire { victims, .. } => self.expire(victims, cause),
            Command::SetFeatureLevel { level } => {
                let events = self.raise_level(*level, cause);
                (Outcome::FeatureLevel(self.feature_level), events)
            }
            Command::Join { id, name, service } => self.join_roster(id, name, service.clone(), None, cause),
            Command::JoinAt { id, name, place } => self.join_roster(id, name, None, Some(place), cause),
            Command::SetPhase { id, version, phase } => {
                let since = Moment { revision: self.revision, at_ms: cause.at_ms };
                match self.roster.set_phase(id, *version, *phase, since) {
                    true => (Outcome::Joined, Vec::new()),
                    false => refused(Refusal::NotFound),
                }
            }
            Command::Leave { id } => (Outcome::Left { found: self.roster.leave(id) }, Vec::new()),
            Command::SetSettings { service, change } if self.deploy_refuses(service, change) => {
                refused(Refusal::Forbidden)
            }
            Command::SetSettings { service, change } => match self.change_settings(service, change) {
                Ok(settings) => {
                    (Outcome::SettingsSet { settings, revision: self.settings.revision() }, Vec::new())
                }
                Err(refusal) => refused(refusal),
            },
            Command::Drain { term, .. } | Command::Retire { term, .. } if *term != entry_term => {
                refused(Refusal::StaleTerm)
            }
            Command::Drain { id, reg_rev, ready, .. } => self.drain(id, *reg_rev, ready.as_deref(), cause),
            Command::Retire { id, reg_rev, ready, .. } => self.retire(id, *reg_rev, ready.as_deref(), cause),
            Command::CreateToken { token, restored } => match self.tokens.create(token, *restored) {
                Ok(()) => (Outcome::TokenCreated, Vec::new()),
                Err(refusal) => refused(refusal),
            },
            Command::RevokeToken { name } => {
                (Outcome::TokenRevoked { found: self.tokens.revoke(name) }, Vec::new())
            }
            Command::SetRoutes(change) => {
                (self.set_routes(change).map_or_else(Outcome::Refused, Outcome::RowsWritten), Vec::new())
            }
            Command::WriteRows { table: Table::Deploys, writes } => self.write_deploys(writes, cause),
            Command::WriteRows { table: Table::Pauses, writes } => {
                let outcome = self.write_pauses(writes);
                let has_host = writes.iter().any(|write| HostDrain::host_of(&write.key).is_some());
                (outcome, if has_host { self.follow_host_drains(cause) } else { Vec::new() })
            }
            Command::WriteRows { table: Table::Orders, writes } => self.write_orders(writes, cause),
            Command::WriteRows { table, writes } => (
                self.write_rows(*table, writes).map_or_else(Outcome::Refused, Outcome::RowsWritten),
                Vec::new(),
            ),
            Command::SetHealth { term, .. } if *term != entry_term => refused(Refusal::StaleTerm),
            Command::SetHealth { id, reg_rev, check, health, output, .. } => {
                match self.incarnation(id, Some(*reg_rev)) {
                    Ok(record) if check == FAILING_KEY && self.has_slot(&record.spec) => {
                        let failure = (*health == Health::Critical).then(|| clip_output(output));
                        self.set_own_failure(record, failure, cause)
                    }
                    Ok(record) => self.set_health(record, check, *health, output, cause),
                    Err(refusal) => refused(refusal),
                }
            }
        };
        let batch = self.end_failed_sessions(&events);
        (outcome, events, batch)
    }

    fn join_roster(
        &mut self,
        id: &str,
        name: &str,
        service: Option<ServiceName>,
        place: Option<&Place>,
        cause: &Provenance,
    ) -> (Outcome, Vec<Event>) {
        let since = Moment { revision: self.revision, at_ms: cause.at_ms };
        let participant = Participant {
            name: name.to_owned(),
            service,
            revision: self.revision,
            version: self.roster.version() + 1,
            owner: cause.identity.clone(),
            presence: place.map(|place| Presence { place: place.clone(), phase: Phase::Serving, since }),
        };
        if self.roster.join(id, participant) { (Outcome::Joined, Vec::new()) } else { refused(Refusal::Full) }
    }

    /// Returns the stored record if `spec` is foreign and registering it would change nothing.
    pub fn unchanged(&self, spec: &Spec) -> Option<&Arc<Record>> {
        spec.foreign.as_ref()?;
        self.get(&spec.id)
            .filter(|record| *record.spec == self.merged(spec, self.stays_in_maintenance(record)))
    }

    /// Returns `spec` with the state that outlasts a registration: maintenance, the host's drain and the results of checks.
    fn merged(&self, spec: &Spec, in_maintenance: bool) -> Spec {
        let mut spec = spec.clone();
        let ordered = if in_maintenance { Status::Maintenance } else { self.requested_status(&spec) };
        if self.has_retiring_key(&spec) {
            let since = spec.registers_as_retiring().then_some(self.revision);
            spec.set_retiring(since);
        }
        self.derive_status(&mut spec, ordered);
        if let Some(stored) = self.get(&spec.id) {
            spec.keep_results(&stored.spec);
        }
        spec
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
        if let Some(record) = self.unchanged(spec) {
            return (Outcome::Registered(record.clone()), Vec::new());
        }
        self.revision += 1;
        let (reg_rev, mod_rev) = (self.revision, self.revision);
        let stored = self.get(&spec.id).cloned();
        // An instance usually registers again with the same spec, which the history then holds only once.
        let spec = stored.as_ref().map(|record| &record.spec).filter(|same| *same == spec).unwrap_or(spec);
        let expired = self.expired.remove(&spec.id);
        let earlier = expired.as_ref().or(stored.as_ref());
        let in_maintenance = earlier.filter(|record| {
            self.stays_in_maintenance(record) || (expired.is_some() && !self.follows(Rule::Slots))
        });
        let changed = match &in_maintenance {
            Some(stored) if spec.foreign.is_some() => stored.changed.clone(),
            _ => cause.clone(),
        };
        let is_merged = in_maintenance.is_some()
            || !spec.checks().is_empty()
            || self.drains_may_concern(spec)
            || self.has_retiring_key(spec);
        let (spec, hash, neighbours) = match self.register_in_slot(spec, earlier) {
            Some((spec, neighbours)) => (Arc::new(spec), None, neighbours),
            None if is_merged => (Arc::new(self.merged(spec, in_maintenance.is_some())), None, Vec::new()),
            None => (spec.clone(), hash, Vec::new()),
        };
        let record = Arc::new(Record { spec, reg_rev, mod_rev, changed });
        let previous = self.put(record.clone(), hash);
        let mut events = Vec::with_capacity(1);
        if let Some(moved) = previous.as_ref().filter(|previous| previous.service() != record.service()) {
            events.push(self.event(EventKind::Delete, moved.clone(), cause));
        }
        events.push(Event { previous, ..self.event(EventKind::Put, record.clone(), cause) });
        events.extend(self.store_at_revision(neighbours, caused_by(cause)));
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
                let found = self.expired_under_order(id, reg_rev).is_some();
                self.expired.remove_incarnation(id, reg_rev);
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

    fn set_health(
        &mut self,
        record: Arc<Record>,
        check: &str,
        health: Health,
        output: &str,
        cause: &Arc<Provenance>,
    ) -> (Outcome, Vec<Event>) {
        let (output, stores_output) = (clip_output(output), self.follows(Rule::CheckOutput));
        let mut changed = Record::clone(&record);
        let mut foreign = Arc::make_mut(&mut changed.spec).foreign.iter_mut();
        let found =
            foreign.find_map(|foreign| Arc::make_mut(foreign).checks.iter_mut().find(|one| one.id == check));
        match found {
            None => return refused(Refusal::NotFound),
            Some(check) if check.health == health && (check.output == output || !stores_output) => {
                return (Outcome::StatusSet(record), Vec::new());
            }
            Some(check) => (check.health, check.output) = (health, output.into()),
        }
        if !self.stays_in_maintenance(&record) {
            changed.changed = cause.clone();
        }
        self.modify(changed, cause)
    }

    /// Stores a changed record of the same incarnation at the next revision.
    pub(crate) fn modify(&mut self, record: Record, cause: &Arc<Provenance>) -> (Outcome, Vec<Event>) {
        self.revision += 1;
        let record = Arc::new(Record { mod_rev: self.revision, ..record });
        let previous = self.put(record.clone(), None);
        let event = Event { previous, ..self.event(EventKind::Put, record.clone(), cause) };
        (Outcome::StatusSet(record), vec![event])
    }

    /// Stores `records` again at one new revision, which wakes blocking queries and ends cached responses. `change` may edit
    /// each record, and returns the cause of its event.
    pub(crate) fn store_again(
        &mut self,
        records: Vec<Arc<Record>>,
        change: impl Fn(&mut Record) -> Arc<Provenance>,
    ) -> Vec<Event> {
        self.revision += u64::from(!records.is_empty());
        self.store_at_revision(records, change)
    }

    /// Like [`Catalog::store_again`], for a command that has already created its revision.
    pub(crate) fn store_at_revision(
        &mut self,
        records: Vec<Arc<Record>>,
        change: impl Fn(&mut Record) -> Arc<Provenance>,
    ) -> Vec<Event> {
        let revision = self.revision;
        let store = |record: Arc<Record>| {
            let mut record = Record { mod_rev: revision, ..Record::clone(&record) };
            let cause = change(&mut record);
            let record = Arc::new(record);
            let previous = self.put(record.clone(), None);
            Event { revision, kind: EventKind::Put, record, previous, cause }
        };
        records.into_iter().map(store).collect()
    }

    fn expire(&mut self, victims: &[(InstanceId, u64)], cause: &Arc<Provenance>) -> (Outcome, Vec<Event>) {
        let mut gone = Vec::new();
        for (id, reg_rev) in victims {
            let named = (!failpoints::is(Bug::ExpireUnchecked)).then_some(*reg_rev);
            if self.incarnation(id, named).is_ok() {
                gone.extend(self.take(id));
            }
        }
        if !gone.is_empty() {
            self.revision += 1;
        }
        for record in &gone {
            if self.stays_in_maintenance(record)
                || self.has_slot(&record.spec)
                || self.is_retiring(&record.spec)
            {
                self.expired.insert(self.revision, record.clone());
            }
        }
        let ids = gone.iter().map(|record| record.spec.id.clone()).collect();
        let events = gone.into_iter().map(|record| self.event(EventKind::Expire, record, cause)).collect();
        (Outcome::Expired { ids }, events)
    }

    /// Returns the record of `id` if it is incarnation `reg_rev`. `None` matches any incarnation.
    pub fn incarnation(&self, id: &InstanceId, reg_rev: Option<u64>) -> Result<Arc<Record>, Refusal> {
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

/// Returns a change for [`Catalog::store_again`] that only records `cause`.
pub(crate) fn caused_by(cause: &Arc<Provenance>) -> impl Fn(&mut Record) -> Arc<Provenance> {
    move |record| {
        record.changed = cause.clone();
        cause.clone()
    }
}

pub(crate) fn refused(refusal: Refusal) -> (Outcome, Vec<Event>) {
    (Outcome::Refused(refusal), Vec::new())
}
