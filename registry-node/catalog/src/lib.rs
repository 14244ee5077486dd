//! The catalog of registered instances, as a pure state machine.
//!
//! Every node applies the same proposals in the same order and must reach an identical state, so the catalog uses no
//! clock, randomness, I/O or hash map order. Each command that changes a record increments the revision and produces at
//! least one event, which lets watchers detect gaps.
//!
//! `types` and `metadata` define the data model, `codec` its frozen encoding, and `hash` the hashes over that encoding.
//! `execute` runs commands, `sessions` deduplicates retries, `retired` prevents the reuse of removed node ids, and `snapshot` serializes the
//! catalog. `expired`, `roster`, `settings`, `tokens` and [`tables`] hold state that changes without a revision, because
//! watchers do not see it. `grants` defines what a caller may do, and `guard` enforces it in log order, with
//! `conflict` for the names that services share. [`routes`] decides which service owns a host. `revisions`
//! keeps a revision for each service, and `lookup` finds instances by the keys of other registries' APIs. `cow_map`
//! is the map that makes a catalog cheap to clone. [`keys`] is the store of keys, sessions and locks. [`lineage`] tells
//! this catalog's history from one that a rollback has lost. `migrate` has the readers and the replay rules for the data of
//! earlier releases.
//!
//! [`deploys`] has the recorded versions of the services. `status` derives an instance's status from the operator's order,
//! which `orders` stores, from its retirement, and from the drain of its host, which `host_drains` follows.
//!
//! [`history`] (recent events) and [`lessor`] (lease deadlines) are pure too, but are not replicated.

mod codec;
mod conflict;
mod cow_map;
pub mod deploys;
mod execute;
mod expired;
mod grants;
mod guard;
mod hash;
pub mod history;
mod host_drains;
pub mod keys;
pub mod lessor;
pub mod lineage;
mod lookup;
mod metadata;
mod migrate;
mod orders;
mod own_checks;
mod placements;
mod retired;
mod revisions;
mod roster;
pub mod routes;
mod sessions;
mod settings;
mod snapshot;
mod status;
pub mod tables;
mod tokens;
mod types;

#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use codec::{
    FEATURE_LEVEL, FEATURE_LEVEL_MIN, decode_foreign, encode_foreign, encode_outcome, encode_proposal,
};
pub use conflict::{Conflict, EXTERNAL_ATTRIBUTE};
use cow_map::CowMap;
use expired::ExpiredRecords;
use failpoints::Bug;
pub use grants::{GRANTS_MAX, Grant, Grants, Guard, HostScope, Role, Scope};
pub use hash::HASH_VERSION;
use hash::SpecHash;
use lookup::{ForeignIndex, Index};
pub use lookup::{WEIGHT_ATTRIBUTE, fold_name};
pub use metadata::Metadata;
use migrate::Rule;
pub use migrate::{decode_outcome, decode_proposal, is_leftover_hold};
use retired::Retired;
use revisions::ServiceRevisions;
pub use roster::{PARTICIPANTS_MAX, Participant, Roster};
use sessions::{Done, Sessions};
pub use settings::{ALERTS_OFF_LEVEL, SETTINGS_BYTES_MAX, Settings, SettingsChange, SettingsTable};
pub use snapshot::{Chunks, RestoreError, Restoring};
use tables::{Table, Tables};
pub use tokens::{
    ANONYMOUS, REVOKED_MAX, ROOT, TOKEN_NAME_BYTES_MAX, TOKENS_BYTES_MAX, Token, TokenHash, TokenTable,
    check_token_name,
};
pub use types::presence::{Moment, Phase, Place, Presence};
pub use types::{
    ATTRIBUTES_MAX, Applied, CHECK_HEADERS_MAX, CHECK_NAME_BYTES_MAX, CHECK_OUTPUT_BYTES_MAX, CHECKS_MAX,
    Check, CheckKind, Command, Effect, Event, EventKind, Foreign, Health, InstanceId, Invalid,
    NAME_BYTES_MAX, Origin, Outcome, Proposal, Protocol, Provenance, Record, Refusal, ServiceName,
    ServiceSummary, Spec, SpecLimits, Status, Traffic, WEIGHT_DEFAULT, WEIGHT_MAX, check_address,
    check_label, check_name, clip_output,
};

/// The registered instances at one revision. A clone shares its records and their indexes, so it is cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    revision: u64,
    feature_level: u32,
    records: CowMap<InstanceId, HashedRecord>,
    /// Index of `records` by service. It contains only services that have an instance.
    services: CowMap<ServiceName, ServiceInstances>,
    /// The keys of `services` by folded name.
    names: Index<ServiceName>,
    foreign: ForeignIndex,
    revisions: ServiceRevisions,
    sessions: Sessions,
    retired: Retired,
    expired: ExpiredRecords,
    roster: Roster,
    settings: SettingsTable,
    tokens: TokenTable,
    tables: Tables,
    keys: keys::Keys,
    lineage: lineage::Lineage,
    /// Wrapping sum of [`hash::record_hash`] over `records`. It is independent of order, and a removal subtracts from
    /// it.
    records_hash: u64,
}

/// A record and its hash.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HashedRecord {
    record: Arc<Record>,
    hash: u64,
}

/// The instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ServiceInstances {
    ids: CowMap<InstanceId, ()>,
    /// The number of instances whose effective status is up, maintained incrementally to avoid scanning the records.
    up: usize,
}

impl Catalog {
    /// Applies a proposal from a log entry of term `entry_term`. The result depends only on the arguments and the
    /// catalog.
    pub fn apply(&mut self, entry_term: u64, proposal: &Proposal) -> Applied {
        let Proposal { command, cause, origin, guard } = proposal;
        let origin = origin.as_ref().map(|origin| sessions::scoped(origin, &cause.identity));
        let spec = match command {
            Command::Register { spec, .. } => Some(SpecHash::of(spec)),
            _ => None,
        };
        let numbered = origin.as_deref().filter(|_| !failpoints::is(Bug::NoDedupe));
        let ticket = numbered.map(|origin| (origin, hash::command_digest(command, spec)));
        if let Some(outcome) = ticket.and_then(|(origin, digest)| self.sessions.recall(origin, digest)) {
            if let Command::Keys(command) = command {
                self.keys.discard(command);
            }
            return Applied { revision: self.revision, outcome, events: Vec::new(), keys: None };
        }
        let refusal = guard.as_ref().and_then(|guard| self.refusal(guard, &cause.identity, command));
        let (outcome, events, keys) = match refusal {
            Some(refusal) => (Outcome::Refused(refusal), Vec::new(), None),
            None => self.execute(entry_term, command, spec, cause),
        };
        if self.follows(Rule::Lineage) {
            self.lineage.count(entry_term, command, cause);
        }
        if self.follows(Rule::ServiceRevisions) {
            events.iter().for_each(|event| self.update_service_revision(event));
        }
        if let Some((origin, digest)) = ticket.filter(|_| outcome.is_final()) {
            // A registration that is merged with the stored record stores another spec than the one that was hashed.
            let spec = spec.filter(|_| {
                matches!((command, &outcome), (Command::Register { spec, .. }, Outcome::Registered(record))
                    if *spec == record.spec)
            });
            // Writes of keys must count too, or a new client could be the first to be evicted.
            let used = self.revision.saturating_add(self.keys.revision() - 1);
            self.sessions.remember(origin, used, Done::new(digest, outcome.clone(), spec));
        }
        let events = if failpoints::is(Bug::HashOrder) { failpoints::in_hash_order(events) } else { events };
        Applied { revision: self.revision, outcome, events, keys }
    }

    /// Returns the current revision, which each command that changes a record increments.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Raises the revision and those of the settings, the services and the tables to at least `revision`, so that a recovered cluster does not reuse
    /// revisions.
    pub fn skip_to(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
        self.settings.skip_to(revision);
        self.revisions.skip_to(revision);
        for table in Table::ALL {
            if self.has_table(table) {
                self.tables.get_mut(table).skip_to(revision);
            }
        }
    }

    /// Returns the feature level that every member is known to support.
    pub fn feature_level(&self) -> u32 {
        self.feature_level
    }

    /// Returns the participants in deploy barriers.
    pub fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Returns the settings of all services.
    pub fn settings(&self) -> &SettingsTable {
        &self.settings
    }

    /// Returns the tokens.
    pub fn tokens(&self) -> &TokenTable {
        &self.tokens
    }

    /// Returns the service that holds `id`: that of its record, or of its last record if an order keeps that out of rotation.
    pub fn service_of(&self, id: &InstanceId) -> Option<&ServiceName> {
        self.get(id).or_else(|| self.expired_under_order(id, None)).map(|record| record.service())
    }

    /// Iterates in id order over the last records of the instances that expired in maintenance and have not returned.
    pub fn expired_in_maintenance(&self) -> impl Iterator<Item = &Arc<Record>> {
        let records = self.expired.iter().map(|(_, record)| record);
        records.filter(|record| match self.has_slot(&record.spec) {
            true => self.stays_in_maintenance(record),
            false => record.spec.status == Status::Maintenance,
        })
    }

    /// Returns the record of `id`.
    pub fn get(&self, id: &InstanceId) -> Option<&Arc<Record>> {
        self.records.get(id).map(|kept| &kept.record)
    }

    /// Returns all records, or those of one service, sorted by id.
    pub fn list(&self, service: Option<&ServiceName>) -> Vec<Arc<Record>> {
        match service {
            None => self.records().cloned().collect(),
            Some(service) => self.members(service).cloned().collect(),
        }
    }

    /// Like [`Catalog::list`], but returns only the first `limit` visible records whose id follows `after`.
    pub fn list_after(
        &self,
        service: Option<&ServiceName>,
        after: Option<&InstanceId>,
        limit: usize,
        visible: impl Fn(&Record) -> bool,
    ) -> Vec<Arc<Record>> {
        let Some(service) = service else {
            let records = self.records.iter_after(after);
            return records
                .map(|(_, kept)| &kept.record)
                .filter(|record| visible(record))
                .take(limit)
                .cloned()
                .collect();
        };
        let members = self.services.get(service).into_iter();
        let ids = members.flat_map(|members| members.ids.iter_after(after));
        ids.filter_map(|(id, ())| self.get(id))
            .filter(|record| visible(record))
            .take(limit)
            .cloned()
            .collect()
    }

    /// Returns every service that has an instance, sorted by name.
    pub fn services(&self) -> Vec<ServiceSummary> {
        let summaries = self.services.iter().map(|(name, members)| ServiceSummary {
            name: name.clone(),
            instances: members.ids.len(),
            up: members.up,
        });
        summaries.collect()
    }

    /// Iterates over all records in id order.
    pub fn records(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.records.values().map(|kept| &kept.record)
    }

    /// Returns the number of registered instances.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns whether no instance is registered.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Records that a node was removed, so that its id cannot be reused. The revision does not change.
    pub fn retire_node(&mut self, id: u64) {
        self.retired.note(id, self.revision);
    }

    /// Returns the revision at which node `id` was removed, if it was. Ids too old to be stored individually report the
    /// revision of the last one evicted.
    pub fn retired_node(&self, id: u64) -> Option<u64> {
        self.retired.revision_of(id)
    }

    /// Returns a hash of the whole catalog.
    ///
    /// It is the same on every node and architecture after the same entries, and is maintained incrementally. Each part
    /// is an order-independent wrapping sum of `mix(fnv1a(..))` over the frozen encodings of its items, where `mix` is
    /// the SplitMix64 finaliser (Steele, Lea, Flood 2014). It detects accidental corruption and is not cryptographic.
    /// [`HASH_VERSION`] identifies this definition.
    pub fn hash(&self) -> u64 {
        let parts = [
            hash::mix(self.revision),
            hash::chain(&[hash::tag::FEATURE_LEVEL, self.feature_level.into()]),
            self.records_hash,
            self.sessions.hash(),
            self.retired.hash(),
            // These are 0 while they are empty, so the hash in a snapshot from before them still matches.
            self.expired.hash(),
            self.roster.hash(),
            self.settings.hash(),
            self.tokens.hash(),
            self.revisions.hash(),
            self.tables.hash(),
            self.keys.hash(),
            self.lineage.hash(),
        ];
        hash::mix(parts.into_iter().fold(0, u64::wrapping_add))
    }

    /// Iterates over the instances of `service`.
    pub fn members(&self, service: &ServiceName) -> impl Iterator<Item = &Arc<Record>> {
        let ids = self.services.get(service).into_iter().flat_map(|members| members.ids.keys());
        ids.map(|id| self.get(id).expect("every id in `services` is in `records`"))
    }

    fn update_service_revision(&mut self, event: &Event) {
        let name = fold_name(event.service().as_str());
        match event.kind == EventKind::Put || self.names.contains(&name) {
            true => self.revisions.set(&name, event.revision),
            false => self.revisions.remove(&name, event.revision),
        }
    }

    /// Inserts a record and returns the one it replaces. `spec` is the hash of its spec, if already computed.
    fn put(&mut self, record: Arc<Record>, spec: Option<SpecHash>) -> Option<Arc<Record>> {
        let hash = hash::record_hash(&record, spec);
        let replaced =
            self.records.insert(record.spec.id.clone(), HashedRecord { record: record.clone(), hash });
        let gone = replaced.as_ref().map_or(0, |kept| kept.hash);
        self.records_hash = self.records_hash.wrapping_add(hash).wrapping_sub(gone);
        let previous = replaced.map(|kept| kept.record);
        let moved = |previous: &Arc<Record>| {
            previous.service() != record.service()
                || previous.spec.effective_status() != record.spec.effective_status()
        };
        if let Some(previous) = &previous {
            self.foreign.remove(&previous.spec);
        }
        self.foreign.insert(&record.spec);
        if previous.as_ref().is_none_or(moved) {
            if let Some(previous) = &previous {
                self.leave(previous);
            }
            self.join(&record);
        }
        previous
    }

    fn take(&mut self, id: &InstanceId) -> Option<Arc<Record>> {
        let HashedRecord { record, hash } = self.records.remove(id)?;
        self.records_hash = self.records_hash.wrapping_sub(hash);
        self.foreign.remove(&record.spec);
        self.leave(&record);
        Some(record)
    }

    /// Adds a record to the service index.
    fn join(&mut self, record: &Record) {
        let members = self.services.get_or_insert_with(record.service(), ServiceInstances::default);
        if members.ids.is_empty() {
            self.names.insert(&fold_name(record.service().as_str()), record.service());
        }
        members.ids.insert(record.spec.id.clone(), ());
        members.up += usize::from(record.spec.effective_status() == Status::Up);
    }

    /// Removes a record from the service index.
    fn leave(&mut self, record: &Record) {
        let members = self.services.get_mut(record.service()).expect("the record is indexed");
        members.ids.remove(&record.spec.id);
        members.up -= usize::from(record.spec.effective_status() == Status::Up);
        if members.ids.is_empty() {
            self.services.remove(record.service());
            self.names.remove(&fold_name(record.service().as_str()), record.service());
        }
    }
}
