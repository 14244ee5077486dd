//! A worker's own reference to a [`Table`]. Requests share it through an `Rc`, which avoids contention between threads on
//! the reference count of the `Arc`.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use arc_swap::{ArcSwap, Cache};

use super::Table;

/// One version of the table, as the requests of one worker share it.
pub struct LocalTable {
    /// The published table.
    pub table: Arc<Table>,
    routes_only: OnceCell<Rc<LocalTable>>,
}

impl LocalTable {
    fn new(table: Arc<Table>) -> Rc<LocalTable> {
        Rc::new(LocalTable { table, routes_only: OnceCell::new() })
    }

    /// Returns the same routes without their pools, so that a long-lived response does not keep old endpoints in memory.
    pub fn routes_only(&self) -> Rc<LocalTable> {
        let create = || {
            let Table { revision, routes, .. } = &*self.table;
            LocalTable::new(Arc::new(Table { revision: *revision, ..Table::without_pools(routes.clone()) }))
        };
        self.routes_only.get_or_init(create).clone()
    }
}

/// Follows the published table for one worker.
pub struct TableCache {
    published: RefCell<Cache<Arc<ArcSwap<Table>>, Arc<Table>>>,
    local: RefCell<Rc<LocalTable>>,
}

impl TableCache {
    /// Creates a cache that follows `published`.
    pub fn new(published: &Arc<ArcSwap<Table>>) -> TableCache {
        TableCache {
            published: RefCell::new(Cache::new(published.clone())),
            local: RefCell::new(LocalTable::new(published.load_full())),
        }
    }

    /// Returns the latest table.
    pub fn latest(&self) -> Rc<LocalTable> {
        let mut published = self.published.borrow_mut();
        let table = published.load();
        let mut local = self.local.borrow_mut();
        if !Arc::ptr_eq(table, &local.table) {
            *local = LocalTable::new(table.clone());
        }
        local.clone()
    }
}
