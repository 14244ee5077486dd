//! The routing table: the routes and their endpoint pools, which the control task publishes with one atomic swap.
//!
//! Routes and pools change together, so a request never sees a route without its pool. Consecutive tables share a pool
//! until one of its endpoints changes, so the cost of an update does not grow with the number of services.

use std::sync::{Arc, LazyLock};

use rpds::RedBlackTreeMapSync;

use crate::picker::Strategy;
use crate::pool::{Entry, Pool};
use crate::route::{Limits, Routes, Selector};

pub(crate) mod local;

#[cfg(test)]
mod tests;

/// The pool of a service without instances.
static EMPTY_POOL: LazyLock<Arc<Pool>> = LazyLock::new(Arc::default);

/// Pools by service name. A persistent map: a modified clone shares the unchanged entries.
pub type Services = RedBlackTreeMapSync<Arc<str>, Arc<Pool>>;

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
    pub pools: Vec<Arc<Pool>>,
    /// The pools of selectors that only the previous routes had. Requests that matched those routes may still need
    /// them.
    pub former: Vec<(Selector, Arc<Pool>)>,
    /// The pool of every service with instances, whether or not a route uses it.
    pub services: Services,
    /// The services that were added, removed or changed since the previous table.
    pub changed: Vec<Arc<str>>,
}

impl Table {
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
            pools: Vec::new(),
            former: Vec::new(),
            services: Services::new_sync(),
            changed: Vec::new(),
        }
    }

    /// Returns the latest pool for this table's `selector`. `now` is the current table, which may have different
    /// routes.
    ///
    /// Falls back to this table's own pool if `now` no longer tracks the selector. That happens only for a selector
    /// that is not a whole service, once its routes have expired or been replaced again.
    pub fn pool<'t>(&'t self, selector: usize, now: &'t Table) -> &'t Arc<Pool> {
        if Arc::ptr_eq(&self.routes, &now.routes) {
            return &now.pools[selector];
        }
        let wanted = &self.routes.selectors()[selector];
        let known = now.routes.selectors().iter().position(|other| other == wanted);
        match (known, wanted) {
            (Some(known), _) => &now.pools[known],
            // Use the current instances, because those in this table may be gone.
            (None, Selector { service: Some(service), version: None }) => {
                now.services.get(&**service).unwrap_or(&EMPTY_POOL)
            }
            (None, _) => {
                let former = now.former.iter().find(|(other, _)| other == wanted);
                former.map_or(&self.pools[selector], |(_, pool)| pool)
            }
        }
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
