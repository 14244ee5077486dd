//! Decides who serves: which routes, internal names and TCP ports would have no ready instance without some instances.
//!
//! Guarded drains, `--stop-first`, `upgrade`, `hosts drain` and `hosts address` all ask [`Supply::shortages`] before they
//! take a copy away. `doctor`, the metrics and the web interface ask it with nothing taken away.
//!
//! The rule is cautious in both directions. An instance that leaves counts as serving unless it is known to be unhealthy,
//! and one that stays counts only if every balancer has it in rotation.

mod demands;
mod supply;

use std::collections::BTreeSet;

use flux_records::{Placement, host_of_url};
use registry_catalog::{Catalog, Record, ServiceName, tables::Table};
use serde::{Deserialize, Serialize};

pub use self::demands::{FileRoute, Target};
pub(super) use self::supply::{Opinions, Supply};
use super::Tracker;

/// What needs a ready instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Need {
    /// A route, an internal name or a TCP port.
    Route,
    /// A route in the instances' own tags, which ends with the last instance that has it.
    TagRoute,
    /// The service as a whole, which clients may also find by themselves.
    Service,
    /// The setting `min_ready`.
    MinReady,
}

/// A need that the ready instances which stay do not meet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortage {
    /// The service.
    pub service: ServiceName,
    /// The kind of the need.
    pub need: Need,
    /// The number of routes that select the same instances.
    pub routes: u32,
    /// Whether an instance that leaves may be serving it. Otherwise it is short already.
    pub is_loss: bool,
    /// Whether an instance that stays may serve it, although the balancers do not all confirm that.
    pub is_uncertain: bool,
    /// Names the need and the cause.
    pub problem: String,
}

/// The routes of one service that have no instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnservedRoutes {
    /// The service.
    pub service: ServiceName,
    /// Their number, which may be 0.
    pub count: u32,
    /// Names the first route and the cause.
    pub problem: String,
}

impl Tracker {
    /// Lists what one service, or each, would lack without the instances at the addresses `hosts`.
    pub fn shortages(
        &self,
        catalog: &Catalog,
        service: Option<&ServiceName>,
        hosts: &BTreeSet<String>,
    ) -> Vec<Shortage> {
        let mut demands = demands::of_routes(self, catalog, service);
        let is_there = |record: &Record| hosts.contains(record.spec.address());
        let records = match service {
            Some(service) => catalog.list(Some(service)),
            None => catalog.records().filter(|record| is_there(record)).cloned().collect(),
        };
        for record in records {
            demands.entry(record.service().clone()).or_default();
        }
        let mut expired = self.served_expired(service);
        expired.retain(|it| hosts.contains(host_of_url(&it.url)));
        for service in expired.iter().filter_map(|it| ServiceName::new(&it.service).ok()) {
            demands.entry(service).or_default();
        }
        let opinions = Opinions::new(self);
        let mut shortages = Vec::new();
        for (service, demands) in demands {
            let versions = expired.iter().filter(|it| it.service == service.as_str()).map(|it| &*it.version);
            let supply = Supply::new(&opinions, catalog, &service, demands);
            shortages.extend(supply.shortages(is_there, &Vec::from_iter(versions)));
        }
        shortages
    }

    /// Lists what `service` would lack without the instances that `leaves` selects.
    pub(crate) fn shortages_without(
        &self,
        catalog: &Catalog,
        service: &ServiceName,
        leaves: impl Fn(&Record) -> bool,
    ) -> Vec<Shortage> {
        self.supply(catalog, service).shortages(leaves, &[])
    }

    pub(super) fn supply(&self, catalog: &Catalog, service: &ServiceName) -> Supply {
        let demands = demands::of_routes(self, catalog, Some(service)).remove(service).unwrap_or_default();
        Supply::new(&Opinions::new(self), catalog, service, demands)
    }

    /// Describes in name order each service that a route names. A paused or stopped one has no unserved route.
    pub fn unserved_routes(&self, catalog: &Catalog) -> Vec<UnservedRoutes> {
        let opinions = Opinions::new(self);
        let describe = |(service, demands): (ServiceName, _)| {
            let mut unserved = Vec::new();
            if catalog.table(Table::Pauses).get(service.as_str()).is_none() {
                unserved = Supply::new(&opinions, catalog, &service, demands).shortages(|_| false, &[]);
                unserved.retain(|it| it.need == Need::Route && !it.is_uncertain);
            }
            let count = unserved.iter().map(|it| it.routes).sum();
            let problem = unserved.into_iter().next().map(|it| it.problem).unwrap_or_default();
            UnservedRoutes { service, count, problem }
        };
        demands::of_routes(self, catalog, None).into_iter().map(describe).collect()
    }
}

/// Lists the workers whose last ready copy is at one of the addresses `hosts`. They have placements, and no instances.
pub fn worker_shortages(
    catalog: &Catalog,
    placements: &[Placement],
    hosts: &BTreeSet<String>,
) -> Vec<Shortage> {
    let mut leaving = BTreeSet::new();
    let mut staying = BTreeSet::new();
    for placement in placements.iter().filter(|it| it.worker && it.ready > 0) {
        if hosts.contains(&placement.host) {
            leaving.insert(&placement.service);
        } else if !catalog.is_drained_address(&placement.host) {
            staying.insert(&placement.service);
        }
    }
    let services = leaving.difference(&staying).filter_map(|name| ServiceName::new(*name).ok());
    let shortage = |service: ServiceName| Shortage {
        service,
        need: Need::Service,
        routes: 0,
        is_loss: true,
        is_uncertain: false,
        problem: "it would have no ready worker".to_owned(),
    };
    services.map(shortage).collect()
}
