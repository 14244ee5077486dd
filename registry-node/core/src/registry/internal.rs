//! Keeps internal services away from the public listeners of balancers, and routed services away from
//! their default pools.

use std::{collections::BTreeSet, sync::Arc};

use flux_records::internal::{MARK_HISTORY_KEY, MARK_KEY, Mark, ROUTED_KEY};
use registry_catalog::{
    Catalog, Event, EventKind, Record, ServiceName,
    lineage::{Lineage, Relation},
    routes::RoutedServices,
};

use super::cluster::histories::parse_history;
use crate::watch::{Batch, Shared, Snapshot, Update};

/// A watcher of all services that gets the instances of internal services with a [`Mark`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    /// A balancer that serves only its routes.
    Balancer,
    /// A balancer with a default pool. The instances of the services that have had a stored route are marked too.
    DefaultPool,
}

/// Adapts updates to an [`Audience`].
pub(super) struct InternalFilter {
    audience: Audience,
    services: BTreeSet<ServiceName>,
    /// The settings that `services` reflects.
    mark: Mark,
    lineage: Lineage,
    /// Present for a balancer with a default pool.
    routed: Option<RoutedServices>,
}

impl InternalFilter {
    pub(super) fn new(audience: Audience, cluster_id: String) -> InternalFilter {
        let mark = Mark { cluster_id, revision: 0 };
        InternalFilter {
            audience,
            services: BTreeSet::new(),
            mark,
            lineage: Lineage::default(),
            routed: None,
        }
    }

    /// Reads the settings. Call it after taking an update, so that the settings are at least as new.
    pub(super) fn refresh(&mut self, catalog: &Catalog) {
        self.lineage = catalog.lineage().clone();
        if self.audience == Audience::DefaultPool {
            self.routed = Some(catalog.routed_services(self.routed.take()));
        }
        let settings = catalog.settings();
        if std::mem::replace(&mut self.mark.revision, settings.revision()) != settings.revision() {
            self.services =
                settings.iter().filter(|(_, of)| of.internal).map(|(name, _)| name.clone()).collect();
        }
    }

    pub(super) fn apply(&self, update: Update) -> Update {
        match update {
            Update::Reset { snapshot, turn } => {
                let all = || (0..snapshot.parts()).flat_map(|part| snapshot.part(part));
                if !all().any(|record| self.concerns(record)) {
                    return Update::Reset { snapshot, turn };
                }
                let records = all().map(|record| self.record(record)).collect();
                Update::Reset { snapshot: Arc::new(Snapshot::new(snapshot.revision, records)), turn }
            }
            Update::Events { revision, batches } => Update::Events {
                revision,
                batches: batches.into_iter().map(|shared| self.batch(shared)).collect(),
            },
            progress @ Update::Progress { .. } => progress,
        }
    }

    fn concerns(&self, record: &Record) -> bool {
        self.is_internal(record) || self.is_routed(record)
    }

    fn is_routed(&self, record: &Record) -> bool {
        let has_own_mark = || record.spec.metadata.get(ROUTED_KEY).is_some();
        self.routed.as_ref().is_some_and(|routed| routed.contains(record.service()) || has_own_mark())
    }

    fn is_internal(&self, record: &Record) -> bool {
        self.services.contains(record.service()) || self.has_lost_mark(record)
    }

    /// Returns whether the record's own mark may be from a history that a rollback has lost. Later settings would otherwise
    /// pass for the end of the setting.
    fn has_lost_mark(&self, record: &Record) -> bool {
        let history = record.spec.metadata.get(MARK_HISTORY_KEY);
        let position = history.and_then(|text| parse_history(text, &self.mark.cluster_id).ok()?);
        position.is_some_and(|position| match self.lineage.relation(position) {
            Relation::Included => false,
            Relation::Ahead | Relation::Lost => true,
            // An instance may outlive all remembered leaderships without any rollback.
            Relation::Forgotten => self.lineage.precedes_rollback(position.leadership),
        })
    }

    fn batch(&self, shared: Arc<Shared>) -> Arc<Shared> {
        let batch = shared.batch();
        if !batch.events.iter().any(|event| self.concerns(&event.record)) {
            return shared;
        }
        let adapt = |event: &Event| match event.kind {
            EventKind::Put => Event { record: self.record(&event.record), ..event.clone() },
            EventKind::Delete | EventKind::Expire => event.clone(),
        };
        let events = batch.events.iter().map(adapt).collect();
        Arc::new(Shared::new(Arc::new(Batch { revision: batch.revision, events })))
    }

    fn record(&self, record: &Arc<Record>) -> Arc<Record> {
        if !self.concerns(record) {
            return record.clone();
        }
        let mark = self.is_internal(record).then(|| match self.services.contains(record.service()) {
            true => self.mark.to_string(),
            false => Mark::lost(&self.mark.cluster_id).to_string(),
        });
        let routed = self.is_routed(record).then_some((ROUTED_KEY, self.mark.cluster_id.as_str()));
        let marks = Vec::from_iter(mark.as_deref().map(|mark| (MARK_KEY, mark)).into_iter().chain(routed));
        let others = record.spec.metadata.iter().filter(|(key, _)| marks.iter().all(|(own, _)| own != key));
        let mut marked = Record::clone(record);
        Arc::make_mut(&mut marked.spec).metadata = others.chain(marks.iter().copied()).collect();
        Arc::new(marked)
    }
}
