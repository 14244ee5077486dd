//! The routing table: the routes and their endpoint pools, which the control task publishes with one atomic swap.
//!
//! Routes and pools change together, so a request never sees a route without its pool. Consecutive tables share a pool
//! until one of its endpoints changes, so the cost of an update does not grow with the number of services or routes.

use std::sync::{Arc, LazyLock};

use rpds::{RedBlackTreeMapSync, VectorSync};

use crate::pause::{Pauses, Waits};
use crate::picker::Strategy;
use crate::pool::{Entry, HealthStatus, Pool};
use crate::route::{Limits, MatchError, MatchInput, Routes, Selector, Subset};

pub(crate) mod local;

#[cfg(test)]
mod tests;

/// The pool of a service without instances.
static EMPTY_POOL: LazyLock<Arc<Pool>> = LazyLock::new(Arc::default);

/// Pools by service name. A persistent map: a modified clone shares the unchanged entries.
pub type Services = RedBlackTreeMapSync<Arc<str>, Arc<Pool>>;

/// The pool of some of a service's instances.
#[derive(Clone, Debug)]
pub struct SubsetPool {
    /// The pool.
    pub pool: Arc<Pool>,
    /// Its share of the service's traffic, multiplied by the number of healthy endpoints that get any.
    pub weight: f64,
}

/// An immutable snapshot of the routes and pools. Clones share all pools.
#[derive(Clone, Debug)]
pub struct Table {
    /// The catalog's revision that this table reflects.
    pub revision: u64,
    /// The revision of the service settings that this table reflects, or 0 if none have been received.
    pub settings_revision: u64,
    /// The compiled routes.
    pub routes: Arc<Routes>,
    /// One pool for each of [`Routes::selectors`], in the same order.
    pub pools: VectorSync<Arc<Pool>>,
    /// The pools of selectors that only the previous routes had. Requests that matched those routes may still need
    /// them.
    pub former: Vec<(Selector, Arc<Pool>)>,
    /// The pool of every service with instances, whether or not a route uses it.
    pub services: Services,
    /// The services that were added, removed or changed since the previous table.
    pub changed: Vec<Arc<str>>,
    /// The pools that routes from the registry use, apart from those of whole services.
    pub subsets: RedBlackTreeMapSync<Subset, SubsetPool>,
    /// The names of the routes from the registry that were removed or replaced since the previous table.
    pub removed_routes: Vec<Arc<str>>,
    /// The services that are paused or stopped.
    pub pauses: Arc<Pauses>,
    /// The services for whose next copy a request waits if it finds no endpoint.
    pub waits: Waits,
}

impl Table {
    /// Whether an endpoint of `service` is up.
    pub fn has_healthy_endpoint(&self, service: &str) -> bool {
        let mut entries = self.services.get(service).into_iter().flat_map(|pool| pool.entries());
        entries.any(|entry| entry.health == HealthStatus::Up)
    }

    /// Returns a table with empty pools, for use before the first catalog arrives.
    pub fn empty(routes: Arc<Routes>) -> Table {
        let pools = routes.selectors().iter().map(|_| Arc::default()).collect();
        Table { pools, ..Table::without_pools(routes) }
    }

    /// Returns a table without any pools, for code that only needs the routes.
    pub fn without_pools(routes: Arc<Routes>) -> Table {
        Table {
            revision: 0,
            settings_revision: 0,
            routes,
            pools: VectorSync::new_sync(),
            former: Vec::new(),
            services: Services::new_sync(),
            changed: Vec::new(),
            subsets: RedBlackTreeMapSync::new_sync(),
            removed_routes: Vec::new(),
            pauses: Arc::default(),
            waits: Waits::new_sync(),
        }
    }

    /// Returns the latest pool for this table's `selector`. `now` is the current table, which may have different
    /// routes.
    ///
    /// Falls back to this table's own pool if `now` no longer tracks the selector. That happens only for a selector
    /// that is not a whole service, once its routes have expired or been replaced again.
    pub fn pool<'t>(&'t self, selector: usize, now: &'t Table) -> &'t Arc<Pool> {
        if let Some(subset) = self.routes.subset(selector) {
            return now
                .pool_of(subset)
                .or_else(|| Some(&self.subsets.get(subset)?.pool))
                .unwrap_or(&EMPTY_POOL);
        }
        if self.routes.has_same_file(&now.routes) {
            return &now.pools[selector];
        }
        let wanted = &self.routes.selectors()[selector];
        let known = now.routes.selectors().iter().position(|other| other == wanted);
        match (known, wanted) {
            (Some(known), _) => &now.pools[known],
            // Use the current instances, because those in this table may be gone.
            (None, Selector { service: Some(service), version: None, tag: None }) => {
                now.services.get(&**service).unwrap_or(&EMPTY_POOL)
            }
            (None, _) => {
                let former = now.former.iter().find(|(other, _)| other == wanted);
                former.map_or(&self.pools[selector], |(_, pool)| pool)
            }
        }
    }

    fn pool_of(&self, subset: &Subset) -> Option<&Arc<Pool>> {
        match subset.whole_service() {
            Some(service) => self.services.get(service),
            None => self.subsets.get(subset).map(|subset| &subset.pool),
        }
    }

    /// Iterates over the pools that routes use.
    pub fn routed_pools(&self) -> impl Iterator<Item = &Arc<Pool>> {
        self.pools.iter().chain(self.routes.subsets().filter_map(|subset| self.pool_of(subset)))
    }

    /// Returns the index of the route for a request. Declarations with the same match get requests in proportion to
    /// their healthy instances.
    pub fn find(&self, path: &str, input: &MatchInput<'_>) -> Result<usize, MatchError> {
        let index = self.routes.find(path, input)?;
        Ok(self
            .routes
            .choices(index)
            .and_then(|choices| self.choose(choices, fastrand::f64()))
            .unwrap_or(index))
    }

    /// Maps `draw`, from 0 to 1, to one of the routes at `choices`. Returns `None` if none has an endpoint.
    fn choose(&self, choices: &[usize], draw: f64) -> Option<usize> {
        let subset = |index: usize| self.subsets.get(self.routes.declared_by(index)?);
        // Fixed shares come first, and the other instances divide the rest.
        let parts = |index: usize| {
            let (weight, origin) =
                (subset(index).map_or(0.0, |subset| subset.weight), self.routes.origin(index));
            let share = origin.map_or(0.0, |origin| origin.share);
            if share > 0.0 { (share * weight, 0.0) } else { (0.0, weight) }
        };
        let (fixed, free) =
            choices.iter().map(|&index| parts(index)).fold((0.0, 0.0), |a, b| (a.0 + b.0, a.1 + b.1));
        let rest = if free > 0.0 { f64::max(1.0 - fixed, 0.0) / free } else { 0.0 };
        let mut left = draw * (fixed + free * rest);
        let drawn = choices.iter().find(|&&index| {
            let (fixed, free) = parts(index);
            left -= fixed + free * rest;
            left < 0.0
        });
        let has_endpoint =
            |index: &&usize| subset(**index).is_some_and(|subset| subset.pool.rotation_len() > 0);
        drawn.or_else(|| choices.iter().find(has_endpoint)).copied()
    }

    /// Iterates over all endpoints, grouped by service.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.services.values().flat_map(|pool| pool.entries())
    }
}

impl Default for Table {
    fn default() -> Table {
        Table::empty(Arc::new(Routes::catch_all(Strategy::RoundRobin, Limits::default())))
    }
}
