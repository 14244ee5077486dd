//! What the control side publishes with one atomic swap: the routes, and for each the endpoints it may use.
//!
//! Routes and pools change together, so that no request sees a route whose pool is not there yet. A pool is shared
//! from table to table until one of its endpoints changes: with a thousand services a change costs what one costs.

use std::sync::{Arc, LazyLock};

use rpds::RedBlackTreeMapSync;

use crate::picker::Strategy;
use crate::pool::{Entry, Pool};
use crate::route::{Limits, Routes, Selector};

pub(crate) mod local;

#[cfg(test)]
mod tests;

/// The pool of a service that has gone.
static NOBODY: LazyLock<Arc<Pool>> = LazyLock::new(Arc::default);

/// Pools by the names of their services. A copy shares all that has not changed.
pub type Services = RedBlackTreeMapSync<Arc<str>, Arc<Pool>>;

/// See the file's head. A copy shares all pools.
#[derive(Clone, Debug)]
pub struct Table {
    /// The catalog's revision that this table reflects.
    pub revision: u64,
    /// Where requests go.
    pub routes: Arc<Routes>,
    /// The endpoints of each selector of `routes`, in their order.
    pub pools: Vec<Arc<Pool>>,
    /// The same for selectors that only the routes before had: requests that began with those may still have to be sent.
    pub former: Vec<(Selector, Arc<Pool>)>,
    /// The endpoints of every service that has any, whether a route leads there or not.
    pub services: Services,
    /// Names of those that are new, gone or different since the table before.
    pub changed: Vec<Arc<str>>,
}

impl Table {
    /// Before the catalog is known: `routes` lead nowhere.
    pub fn empty(routes: Arc<Routes>) -> Table {
        let pools = routes.selectors().iter().map(|_| Arc::default()).collect();
        Table { pools, ..Table::without_pools(routes) }
    }

    /// The routes alone, for those who pick nobody.
    pub fn without_pools(routes: Arc<Routes>) -> Table {
        Table {
            revision: 0,
            routes,
            pools: Vec::new(),
            former: Vec::new(),
            services: Services::new_sync(),
            changed: Vec::new(),
        }
    }

    /// The pool that one of the selectors here means, as of `now`, which may have other routes. As of this table, if it is no
    /// whole service and its routes were replaced long ago, or others since.
    pub fn pool<'t>(&'t self, selector: usize, now: &'t Table) -> &'t Arc<Pool> {
        if Arc::ptr_eq(&self.routes, &now.routes) {
            return &now.pools[selector];
        }
        let matching = &self.routes.selectors()[selector];
        let known = now.routes.selectors().iter().position(|other| other == matching);
        match (known, matching) {
            (Some(known), _) => &now.pools[known],
            // Whoever was there when this table was made may have gone since.
            (None, Selector { service: Some(service), version: None }) => {
                now.services.get(&**service).unwrap_or(&NOBODY)
            }
            (None, _) => {
                let former = now.former.iter().find(|(other, _)| other == matching);
                former.map_or(&self.pools[selector], |(_, pool)| pool)
            }
        }
    }

    /// Every endpoint, by service.
    pub fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.services.values().flat_map(|pool| pool.entries())
    }
}

impl Default for Table {
    fn default() -> Table {
        Table::empty(Arc::new(Routes::catch_all(Strategy::RoundRobin, Limits::default())))
    }
}
