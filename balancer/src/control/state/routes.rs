//! Applies changes of the routes from the registry to a [`State`]. They visit only the instances of their service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use flux_routes::tags::Format;

use super::State;
use crate::control::obstacles::Rejection;
use crate::control::record::Record;
use crate::route::{RouteChanges, Routes, Selector};

impl State {
    /// Replaces the routes with ones that have the same file.
    pub fn change_routes(&mut self, routes: Arc<Routes>, changes: RouteChanges, now: Instant) {
        let services: BTreeSet<Arc<str>> = changes.services.into_iter().collect();
        self.pools.change_routes(routes, &services, changes.removed);
        self.forms.clear();
        for id in services.iter().flat_map(|service| self.ids_of(service)).collect::<Vec<_>>() {
            self.review(&id, now);
        }
    }

    /// Sets why instances of `service` are not ready: a stored route for the new ones, and their own tags by id.
    pub fn set_rejections(
        &mut self,
        service: &Arc<str>,
        stored: Option<Rejection>,
        tags: BTreeMap<String, String>,
    ) {
        self.obstacles.set_rejections(service, stored, tags);
        self.ids_of(service).iter().for_each(|id| self.obstacles.touch(id));
    }

    /// Reads the tags of all records again, for other `formats`.
    pub fn read_tags(&mut self, formats: &[Format], now: Instant) {
        for record in self.records().filter(|record| !record.tags.is_empty()).cloned().collect::<Vec<_>>() {
            // An earlier record may have displaced it.
            let Some(member) = self.endpoints.get(&record.id) else { continue };
            let (id, expired_at) = (record.id.clone(), member.expired_at);
            let mut record = Arc::unwrap_or_clone(record);
            record.read_tags(formats);
            self.put(record, None, now);
            if let Some(at) = expired_at {
                self.keep_expired(&id, at);
            }
        }
    }

    /// Returns the services in which an instance with route tags has changed since the last call.
    pub fn take_retagged(&mut self) -> BTreeSet<Arc<str>> {
        std::mem::take(&mut self.retagged)
    }

    /// Returns the records of `service`, ordered by id.
    pub fn records_of(&self, service: &Arc<str>) -> Vec<&Record> {
        self.ids_of(service).iter().map(|id| &*self.endpoints.by_id()[id].record).collect()
    }

    fn ids_of(&self, service: &Arc<str>) -> Vec<Arc<str>> {
        self.endpoints
            .matching(&Selector::of(service.clone()))
            .map(|member| member.endpoint.id.clone())
            .collect()
    }
}
