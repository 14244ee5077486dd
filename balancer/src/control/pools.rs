//! Builds the table from the endpoint states, and enforces the ejection limit of each pool.
//!
//! Consecutive tables share a pool until [`Pools::touch`] reports a change to one of its endpoints.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::endpoint_set::EndpointSet;
use super::endpoint_state::{EndpointState, Policy};
use super::record::{Deploys, PreviousTraffic, Record, Traffic};
use crate::pause::{Mode, Pause, Pauses, Wait};
use crate::pool::{Deploy, Pool, Split, Splits};
use crate::route::{Routes, Selector};
use crate::table::Table;

mod subsets;

/// How long the pools of replaced routes are kept up to date. By then, almost no request still needs them. A connection
/// can hold on to old routes for days.
pub const FORMER_POOL_LIFETIME: Duration = Duration::from_secs(300);

/// The last published table, and the changes made since.
pub struct Pools {
    /// The last table, with the current routes. If those are newer than the table, `pools` is empty.
    table: Table,
    /// Whether nothing but the catalog revision has changed since that table.
    is_current: bool,
    /// The services with an endpoint that has changed since that table.
    touched: BTreeSet<Arc<str>>,
    /// The services of which routes from the registry have selected other subsets since that table.
    reselected: BTreeSet<Arc<str>>,
    /// The indexes into the table's `pools`, by the service that their selectors name.
    indexes: BTreeMap<Option<Arc<str>>, Vec<usize>>,
    /// When the pools of the previous routes expire.
    former_until: Option<Instant>,
    /// Caches, by selector, whether one more endpoint may be ejected. `None` stands for a pool with a single
    /// endpoint. Cleared on every change.
    ejectable: BTreeMap<Selector, Option<bool>>,
    /// The `traffic` settings.
    traffic: Traffic,
    previous_traffic: PreviousTraffic,
    deploys: Deploys,
    /// The splits of the last table: one for each service that has both a setting and endpoints.
    splits: Splits,
}

impl Pools {
    /// Starts with no endpoints and the default route.
    pub fn new() -> Pools {
        Pools {
            table: Table::without_pools(Table::default().routes),
            is_current: false,
            touched: BTreeSet::new(),
            reselected: BTreeSet::new(),
            indexes: BTreeMap::new(),
            former_until: None,
            ejectable: BTreeMap::new(),
            traffic: Traffic::new(),
            previous_traffic: PreviousTraffic::new(),
            deploys: Deploys::new(),
            splits: Splits::new(),
        }
    }

    /// Returns the current routes.
    pub fn routes(&self) -> &Arc<Routes> {
        &self.table.routes
    }

    /// Replaces the routes. Pools that only the previous routes use are kept for requests in flight.
    pub fn set_routes(&mut self, routes: Arc<Routes>, now: Instant) {
        self.reselected
            .extend(self.table.subsets.keys().filter_map(|subset| subset.selector.service.clone()));
        let Table { routes: before, pools, former, .. } = &mut self.table;
        let kept: BTreeSet<&Selector> = routes.selectors().iter().collect();
        let selectors = before.selectors().iter().cloned().zip(pools.iter().cloned());
        *former = selectors.filter(|(selector, _)| !kept.contains(selector)).collect();
        (*before, *pools) = (routes, Default::default());
        self.indexes.clear();
        self.former_until = Some(now + FORMER_POOL_LIFETIME);
        self.is_current = false;
        self.ejectable.clear();
    }

    /// Replaces the routes with ones that have the same file, and use the instances of `services` differently.
    pub fn change_routes(
        &mut self,
        routes: Arc<Routes>,
        services: &BTreeSet<Arc<str>>,
        removed: Vec<Arc<str>>,
    ) {
        self.reselected.extend(services.iter().cloned());
        let is_moved =
            |service: &&Arc<str>| routes.is_only_named(service) != self.table.routes.is_only_named(service);
        self.touched.extend(services.iter().filter(is_moved).cloned());
        self.table.routes = routes;
        self.table.removed_routes.extend(removed);
        self.is_current = false;
    }

    /// Returns the `traffic` settings.
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Replaces the `traffic` settings with those of the settings revision `revision`.
    pub fn set_traffic(&mut self, traffic: Traffic, revision: u64) {
        let services = self.traffic.keys().chain(traffic.keys());
        let changed = services.filter(|service| self.traffic.get(*service) != traffic.get(*service));
        self.touched.extend(changed.map(|service| Arc::from(service.as_str())));
        self.traffic = traffic;
        self.table.settings_revision = revision;
        self.is_current = false;
    }

    /// Returns the earlier `traffic` settings.
    pub fn previous_traffic(&self) -> &PreviousTraffic {
        &self.previous_traffic
    }

    /// Replaces the earlier `traffic` settings.
    pub fn set_previous_traffic(&mut self, previous: PreviousTraffic) {
        let services = self.previous_traffic.keys().chain(previous.keys());
        let changed =
            services.filter(|service| self.previous_traffic.get(*service) != previous.get(*service));
        self.touched.extend(changed.map(|service| Arc::from(service.as_str())));
        self.previous_traffic = previous;
        self.is_current = false;
    }

    /// Returns the running deploys.
    pub fn deploys(&self) -> &Deploys {
        &self.deploys
    }

    /// Replaces the running deploys.
    pub fn set_deploys(&mut self, deploys: Deploys) {
        let services = self.deploys.keys().chain(deploys.keys());
        let changed = services.filter(|service| self.deploys.get(*service) != deploys.get(*service));
        self.touched.extend(changed.map(|service| Arc::from(service.as_str())));
        self.deploys = deploys;
        self.is_current = false;
    }

    /// Returns the services that are paused or stopped.
    pub fn pauses(&self) -> &Pauses {
        &self.table.pauses
    }

    /// Pauses or stops `service`, or resumes it if `mode` is `None`.
    pub fn set_pause(&mut self, service: &str, mode: Option<Mode>) {
        let pauses = Arc::make_mut(&mut self.table.pauses);
        let health_paths = pauses.remove(service).map(|pause| pause.health_paths).unwrap_or_default();
        if let Some(mode) = mode {
            pauses.insert(service.into(), Pause { mode, health_paths });
        }
        self.touched.insert(service.into());
        self.is_current = false;
    }

    /// Sets or removes the entry of `service` in [`Table::waits`].
    pub fn set_wait(&mut self, service: Arc<str>, wait: Option<Wait>) {
        if self.table.waits.get(&service) == wait.as_ref() {
            return;
        }
        match wait {
            Some(wait) => self.table.waits.insert_mut(service, wait),
            None => _ = self.table.waits.remove_mut(&service),
        }
        self.is_current = false;
    }

    /// Adds the health paths of the touched services to their pauses. A path outlasts its instances, which may all be
    /// stopped during a pause.
    fn update_pauses(&mut self, endpoints: &EndpointSet, policy: &Policy) {
        for service in &self.touched {
            if !self.table.pauses.contains_key(service) {
                continue;
            }
            let Some(pause) = Arc::make_mut(&mut self.table.pauses).get_mut(service) else { continue };
            for member in endpoints.matching(&Selector::of(service.clone())) {
                pause.health_paths.extend(health_path(&member.record, policy).map(|path| format!("/{path}")));
            }
        }
    }

    /// Drops the pools of the previous routes once they have expired.
    pub fn tick(&mut self, now: Instant) {
        if self.former_until.is_some_and(|until| until <= now) {
            self.table.former.clear();
        }
    }

    /// Records that `member` was added, removed or changed.
    pub fn touch(&mut self, member: &EndpointState) {
        self.touched.insert(member.endpoint.service.clone());
        self.is_current = false;
        self.ejectable.clear();
    }

    /// Whether the table at `revision` would differ from the last one.
    pub fn has_changes(&self, revision: u64) -> bool {
        !self.is_current || self.table.revision != revision
    }

    /// Returns the table at `revision`, rebuilding only the pools that have changed.
    pub fn table(&mut self, endpoints: &EndpointSet, policy: &Policy, revision: u64) -> Table {
        self.update_pauses(endpoints, policy);
        let (touched, all_routes) = (std::mem::take(&mut self.touched), self.table.routes.clone());
        let plain = |selector: &Selector, before: Option<&Pool>| {
            let is_wanted = |member: &&EndpointState| {
                selector.service.is_some() || !all_routes.is_only_named(&member.record.service)
            };
            let entries = endpoints.matching(selector).filter(is_wanted).map(EndpointState::entry).collect();
            Pool::with_rules(&policy.rules, revision, entries, before)
        };
        for service in &touched {
            let before = self.splits.remove(service);
            let Some(shares) = self.traffic.get(&**service) else { continue };
            let selector = |version| Selector { version, ..Selector::of(service.clone()) };
            let pool_of = |name: &str| {
                let before = before.iter().flat_map(|split| &split.versions).find(|v| v.name == name);
                plain(&selector(Some(name.into())), before.map(|version| &version.pool))
            };
            let whole = selector(None);
            let count = endpoints.matching(&whole).count();
            if count > 0 {
                let deploy = self.deploys.get(&**service);
                let barred = deploy.and_then(Deploy::standby_version);
                let previous = self.previous_traffic.get(&**service).map_or(&[][..], Vec::as_slice);
                let rule = flux_client::rotation::VersionRule { shares, previous, barred };
                let deploy = deploy.filter(|it| !it.is_standby).cloned();
                let mut split = Split { deploy, ..Split::new(rule, count, pool_of) };
                if split.deploy.is_some() {
                    let paths =
                        endpoints.matching(&whole).filter_map(|member| health_path(&member.record, policy));
                    split.health_paths = paths.map(|path| path.trim_end_matches('/').to_owned()).collect();
                }
                self.splits.insert(service.clone(), Arc::new(split));
            }
        }
        let splits = &self.splits;
        let build = |selector: &Selector, before: Option<&Arc<Pool>>| {
            let mut splits = match selector {
                Selector { version: Some(_), .. } => Splits::new(),
                Selector { service: None, .. } => {
                    let public = splits.iter().filter(|(service, _)| !all_routes.is_only_named(service));
                    public.map(|(service, split)| (service.clone(), split.clone())).collect()
                }
                Selector { service: Some(service), .. } => {
                    splits.get(service).map(|split| (service.clone(), split.clone())).into_iter().collect()
                }
            };
            let pool = plain(selector, before.map(|pool| &**pool));
            for split in splits.values_mut().filter(|_| selector.tag.is_some()) {
                *split = Arc::new(split.narrowed(|version| {
                    let tagged =
                        version.entries().iter().filter(|it| pool.index_of(it.endpoint.id_hash).is_some());
                    Pool::with_rules(&policy.rules, revision, tagged.cloned().collect(), None)
                }));
            }
            Arc::new(pool.with_splits(splits))
        };
        let Table { routes, pools, former, services, .. } = &mut self.table;
        for service in &touched {
            let whole = Selector::of(service.clone());
            if endpoints.matching(&whole).next().is_some() {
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
            (_, Some(pool)) if !is_touched(&selector.service) => pool.clone(),
            (Selector { service: Some(service), version: None, tag: None }, _) => {
                services.get(service).cloned().unwrap_or_default()
            }
            _ => build(selector, before),
        };
        let affected = touched.iter().cloned().map(Some).chain((!touched.is_empty()).then_some(None));
        for &index in affected.filter_map(|service| self.indexes.get(&service)).flatten() {
            pools.set_mut(index, pool(&routes.selectors()[index], pools.get(index)));
        }
        for selector in &routes.selectors()[pools.len()..] {
            self.indexes.entry(selector.service.clone()).or_default().push(pools.len());
            pools.push_back_mut(pool(selector, None));
        }
        former.iter_mut().for_each(|(selector, before)| *before = pool(selector, Some(&*before)));
        for service in touched.union(&std::mem::take(&mut self.reselected)) {
            subsets::rebuild(&mut self.table, service, endpoints, &policy.rules);
        }
        self.table.revision = revision;
        self.table.changed = touched.into_iter().collect();
        self.is_current = true;
        let removed_routes = std::mem::take(&mut self.table.removed_routes);
        Table { removed_routes, ..self.table.clone() }
    }

    /// Whether every pool that contains `id` keeps enough endpoints without it. The limit applies per pool, because
    /// half of all endpoints could be an entire service.
    ///
    /// A pool with `id` as its only endpoint is ignored: it uses the endpoint even when ejected, and must not prevent
    /// the ejection from other pools. Results are cached until the next change, because an endpoint that cannot be
    /// ejected may fail thousands of requests per second.
    pub fn can_eject(&mut self, id: &str, endpoints: &EndpointSet, policy: &Policy) -> bool {
        let Some(EndpointState { record, endpoint, .. }) = endpoints.get(id) else { return false };
        let matches_record = |s: &Selector| record.is_selected_by(s);
        let routes = &self.table.routes;
        let registered = routes.subsets_of(&endpoint.service).map(|(subset, _)| &subset.selector);
        let selectors =
            routes.selectors_of(&endpoint.service).chain(registered).filter(|s| matches_record(s));
        let ejectable = |selector: &Selector| {
            let peers: Vec<&EndpointState> = endpoints.matching(selector).filter(|m| m.is_probed()).collect();
            let up = peers.iter().filter(|m| m.is_up()).count();
            let ejected = peers.iter().filter(|m| m.outlier.ejected_until().is_some()).count();
            (peers.len() > 1).then(|| up > 1 && ejected < policy.outlier.ejected_max(peers.len()))
        };
        let mut shared = selectors
            .filter_map(|s| *self.ejectable.entry(s.clone()).or_insert_with(|| ejectable(s)))
            .peekable();
        shared.peek().is_some() && shared.all(|may| may)
    }
}

/// Returns the path of the health check of `record`, without its first slash. Returns `None` for `/`.
pub(super) fn health_path<'a>(record: &'a Record, policy: &'a Policy) -> Option<&'a str> {
    let own = &record.health_path;
    let target = if own.is_empty() { &policy.health_path } else { own };
    Some(target.split('?').next()?.trim_start_matches('/')).filter(|path| !path.is_empty())
}
