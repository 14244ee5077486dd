//! What follows from the members: the table, and whom it can spare. Pure.
//!
//! A pool is true until somebody in it changes, of which [`Pools::touch`] is told; until then tables share it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::endpoint_set::EndpointSet;
use super::endpoint_state::{EndpointState, Policy};
use crate::pool::Pool;
use crate::route::{Routes, Selector};
use crate::table::Table;

/// How long instances of routes that were replaced are followed: by then hardly a request still has to be sent by them. Connections
/// keep such routes for days.
pub const FORMER_FOR: Duration = Duration::from_secs(300);

/// See the file's head.
pub struct Pools {
    /// The last one, with the routes in force. It has no pools of theirs if they are newer.
    table: Table,
    /// Whether nothing has changed since but the catalog's revision.
    is_current: bool,
    /// Services with a member that has changed since.
    touched: BTreeSet<Arc<str>>,
    /// Until when the selectors of the routes before are followed.
    former_until: Option<Instant>,
    /// By the places of selectors, whether one more of those they mean may be ejected, if anybody has asked since something
    /// changed; nothing is said of who is alone.
    spares: BTreeMap<usize, Option<bool>>,
}

impl Pools {
    /// Nobody is known, and requests go to all.
    pub fn new() -> Pools {
        Pools {
            table: Table::without_pools(Table::default().routes),
            is_current: false,
            touched: BTreeSet::new(),
            former_until: None,
            spares: BTreeMap::new(),
        }
    }

    /// Where requests go.
    pub fn routes(&self) -> &Arc<Routes> {
        &self.table.routes
    }

    /// They go by other `routes` from now on.
    pub fn set_routes(&mut self, routes: Arc<Routes>, now: Instant) {
        let Table { routes: before, pools, former, .. } = &mut self.table;
        let selectors = before.selectors().iter().cloned().zip(pools.drain(..));
        *former = selectors.filter(|(selector, _)| !routes.selectors().contains(selector)).collect();
        *before = routes;
        self.former_until = Some(now + FORMER_FOR);
        self.is_current = false;
        self.spares.clear();
    }

    /// Lets time pass: former routes go.
    pub fn tick(&mut self, now: Instant) {
        if self.former_until.is_some_and(|until| until <= now) {
            self.table.former.clear();
        }
    }

    /// `member` has come, gone or changed.
    pub fn touch(&mut self, member: &EndpointState) {
        self.touched.insert(member.endpoint.service.clone());
        self.is_current = false;
        self.spares.clear();
    }

    /// Whether the table as of `revision` is another than the last.
    pub fn has_news(&self, revision: u64) -> bool {
        !self.is_current || self.table.revision != revision
    }

    /// The table as of `revision`. Builds what has changed, and shares the rest with the last.
    pub fn table(&mut self, members: &EndpointSet, policy: &Policy, revision: u64) -> Table {
        let touched = std::mem::take(&mut self.touched);
        let build = |selector: &Selector, before: Option<&Arc<Pool>>| {
            let entries = members.matching(selector).map(EndpointState::entry).collect();
            Arc::new(Pool::with_rules(&policy.rules, revision, entries, before.map(|pool| &**pool)))
        };
        let Table { routes, pools, former, services, .. } = &mut self.table;
        for service in &touched {
            let whole = Selector { service: Some(service.clone()), version: None };
            if members.matching(&whole).next().is_some() {
                services.insert_mut(service.clone(), build(&whole, services.get(service)));
            } else {
                services.remove_mut(service);
            }
        }
        let is_touched = |service: &Option<Arc<str>>| match service {
            Some(service) => touched.contains(service),
            None => !touched.is_empty(),
        };
        let pool = |selector: &Selector, before: Option<&Arc<Pool>>| match (selector, before) {
            (Selector { service: Some(service), version: None }, _) => {
                services.get(service).cloned().unwrap_or_default()
            }
            (_, Some(pool)) if !is_touched(&selector.service) => pool.clone(),
            _ => build(selector, before),
        };
        *pools = routes.selectors().iter().enumerate().map(|(n, s)| pool(s, pools.get(n))).collect();
        former.iter_mut().for_each(|(selector, before)| *before = pool(selector, Some(&*before)));
        self.table.revision = revision;
        self.table.changed = touched.into_iter().collect();
        self.is_current = true;
        self.table.clone()
    }

    /// Whether enough are left without `id`, wherever it is picked from: half of all endpoints may be the whole of a service.
    /// Where it is alone it goes on, ejected or not, and others must not have to bear it for that. Its peers are counted
    /// once for as long as nothing changes: who cannot be spared may fail thousands of requests a second.
    pub fn can_eject(&mut self, id: &str, members: &EndpointSet, policy: &Policy) -> bool {
        let Some(EndpointState { record, .. }) = members.by_id().get(id) else { return false };
        let is_meant = |s: &Selector| s.matches(&record.service, &record.version);
        let selectors = self.table.routes.selectors().iter().enumerate().filter(|(_, s)| is_meant(s));
        let spares = |selector: &Selector| {
            let peers: Vec<&EndpointState> = members.matching(selector).filter(|m| m.is_probed()).collect();
            let up = peers.iter().filter(|m| m.is_up()).count();
            let ejected = peers.iter().filter(|m| m.outlier.ejected_until().is_some()).count();
            (peers.len() > 1).then(|| up > 1 && ejected < policy.outlier.ejected_max(peers.len()))
        };
        let mut shared =
            selectors.filter_map(|(n, s)| *self.spares.entry(n).or_insert_with(|| spares(s))).peekable();
        shared.peek().is_some() && shared.all(|may| may)
    }
}
