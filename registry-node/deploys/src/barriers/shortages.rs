//! Decides who serves: which routes, internal names and TCP ports would have no ready instance without some instances.
//!
//! Guarded drains, `upgrade`, `hosts drain` and `hosts address` all ask [`Supply::shortages`] before they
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

pub use self::demands::{FileRoute, Target, stored_targets};
pub(super) use self::{
    demands::{Demands, of_routes},
    supply::{Opinions, Supply},
};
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
    /// The requests that wait for a copy that is being replaced.
    HeldRequests,
    /// The jobs of a service that has only workers.
    Jobs,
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
    /// What its routes select. Only the leader knows that.
    #[serde(skip)]
    pub targets: BTreeSet<Target>,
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
        let mut demands = of_routes(self, catalog, service);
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

    pub(super) fn supply(&self, catalog: &Catalog, service: &ServiceName) -> Supply {
        let demands = of_routes(self, catalog, Some(service)).remove(service).unwrap_or_default();
        Supply::new(&Opinions::new(self), catalog, service, demands)
    }

    /// Describes in name order each service that a route names. One has no unserved route while it is paused or stopped,
    /// by an operator or for a deploy.
    pub fn unserved_routes(&self, catalog: &Catalog) -> Vec<UnservedRoutes> {
        let opinions = Opinions::new(self);
        let describe = |(service, demands): (ServiceName, _)| {
            let mut unserved = Vec::new();
            let is_paused = catalog.table(Table::Pauses).get(service.as_str()).is_some();
            if !is_paused && !catalog.versions(&service).orders.stops_old {
                unserved = Supply::new(&opinions, catalog, &service, demands).unserved();
            }
            let count = unserved.iter().map(|it| it.routes).sum();
            let problem = unserved.into_iter().next().map(|it| it.problem).unwrap_or_default();
            UnservedRoutes { service, count, problem }
        };
        of_routes(self, catalog, None).into_iter().map(describe).collect()
    }
}

/// Lists the losses of the copies at the addresses `hosts` that have a placement but no instance. These are workers, and
/// the copies that have stopped before their successors start. Their tags are unknown, so any of them may be needed.
pub fn placement_shortages(
    tracker: &Tracker,
    catalog: &Catalog,
    placements: &[Placement],
    hosts: &BTreeSet<String>,
) -> Vec<Shortage> {
    let is_in_service = |placement: &Placement| !catalog.is_drained_address(&placement.host);
    let is_ready_worker = |placement: &Placement| placement.worker && placement.ready > 0;
    let (leaving, staying): (Vec<_>, Vec<_>) = placements.iter().partition(|it| hosts.contains(&it.host));
    let staying = staying.into_iter().filter(|it| is_ready_worker(it) && is_in_service(it));
    let worked_elsewhere = BTreeSet::from_iter(staying.map(|it| &it.service));
    let shortage = |placement: &Placement| {
        let service = ServiceName::new(&placement.service).ok()?;
        let versions = catalog.versions(&service);
        let is_deploying = versions.running.is_some() || versions.orders.is_renewing;
        // A deploy may have stopped the worker first.
        let may_work =
            is_ready_worker(placement) || placement.worker && is_deploying && is_in_service(placement);
        // A need that is not a loss has no instance on these hosts either, so it may be waiting for their next copy.
        let has_unmet_need = || {
            let is_there = |record: &Record| hosts.contains(record.spec.address());
            tracker.supply(catalog, &service).shortages(is_there, &[]).iter().any(|need| !need.is_loss)
        };
        let (need, problem) = if may_work && !worked_elsewhere.contains(&placement.service) {
            let has_requests = catalog.members(&service).next().is_some();
            let need = if has_requests { Need::Service } else { Need::Jobs };
            (need, "it would have no ready worker")
        } else if placement.is_between_copies
            && !placement.worker
            && is_in_service(placement)
            && has_unmet_need()
        {
            (Need::HeldRequests, "its requests are held until its copies have been replaced")
        } else {
            return None;
        };
        Some(Shortage {
            service,
            need,
            routes: 0,
            is_loss: true,
            is_uncertain: need == Need::HeldRequests,
            problem: problem.to_owned(),
            targets: BTreeSet::new(),
        })
    };
    let mut shortages = Vec::from_iter(leaving.into_iter().filter_map(shortage));
    shortages.dedup();
    shortages
}
