//! Remembers which services have had a stored route, so that the default pool leaves them out. Does no I/O.
//!
//! The evidence is the table of routes, and the marks that a node puts on the instances of such services. The marks cover
//! the routes that were removed before this process started, and those that are still on their way.

use std::collections::BTreeMap;
use std::sync::Arc;

use flux_records::internal::ROUTED_KEY;
use serde::{Deserialize, Serialize};
use tracing::warn;

/// With more services than this, those without instances are forgotten, because the registry marks their next ones. It is
/// twice the registry's limit on routes.
const REMEMBERED_MAX: usize = 100_000;

/// What is known about the routes of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The cluster that has stored them.
    cluster_id: String,
    /// Whether one of them had a policy.
    is_protected: bool,
}

/// The services that have had a stored route.
pub type RoutedServices = BTreeMap<String, Evidence>;

#[derive(Default)]
pub struct RouteHistory {
    services: RoutedServices,
    /// The services whose evidence has changed since [`RouteHistory::take_changed`].
    changed: Vec<Arc<str>>,
}

impl RouteHistory {
    pub fn services(&self) -> &RoutedServices {
        &self.services
    }

    pub fn take_changed(&mut self) -> Vec<Arc<str>> {
        std::mem::take(&mut self.changed)
    }

    pub fn restore(&mut self, services: RoutedServices) {
        self.changed.extend(services.keys().map(|service| Arc::from(service.as_str())));
        self.services.extend(services);
    }

    /// Records that the cluster `cluster_id` has or had a route of `service`.
    pub fn note(&mut self, service: &str, cluster_id: &str, is_protected: bool) {
        let known = self.services.get(service).filter(|known| known.cluster_id == cluster_id);
        if known.is_none_or(|known| is_protected && !known.is_protected) {
            self.services
                .insert(service.to_owned(), Evidence { cluster_id: cluster_id.to_owned(), is_protected });
            self.changed.push(service.into());
        }
    }

    /// Reads the mark of `instance`. Call it before the instance is added. A mark says nothing about policies, so it does not
    /// replace the evidence of one.
    pub fn note_instance(&mut self, instance: &flux_client::Instance) {
        if let Some(cluster_id) = instance.metadata.get(ROUTED_KEY)
            && !self.services.get(&instance.service).is_some_and(|known| known.is_protected)
        {
            self.note(&instance.service, cluster_id, false);
        }
    }

    /// Forgets the routes of other clusters, as after the registry was wiped. A lost registry must not publish what a policy
    /// has protected, so those services stay.
    pub fn follow_cluster(&mut self, cluster_id: &str) {
        self.retain(|service, evidence| {
            let is_lost = evidence.cluster_id != cluster_id;
            if is_lost && evidence.is_protected {
                warn!(service, "the registry has lost a route with a policy; the service stays hidden until it has a route");
            }
            !is_lost || evidence.is_protected
        });
    }

    /// Applies [`REMEMBERED_MAX`].
    pub fn trim(&mut self, has_instances: impl Fn(&str) -> bool) {
        if self.services.len() > REMEMBERED_MAX {
            self.retain(|service, _| has_instances(service));
        }
    }

    fn retain(&mut self, keeps: impl Fn(&str, &Evidence) -> bool) {
        let forgotten = self.services.extract_if(.., |service, evidence| !keeps(service, evidence));
        self.changed.extend(forgotten.map(|(service, _)| Arc::from(service)));
    }
}
