//! Follows the sources of routes for the control task: the file, the registry's table and the tags of instances.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_client::internal::Feed;
use flux_client::tables::{Table, TableUpdate};
use flux_records::Notice;
use tracing::{info, warn};

use super::Control;
use super::record::{Change, Event, Record};
use super::route_history::RouteHistory;
use super::store::Store;
use super::withheld::Withheld;
use crate::route::Routes;

mod cache;
mod merged;
mod stored;
mod tagged;

use cache::Cache;
use merged::Merged;
use stored::{Stored, service_of};
use tagged::Tagged;

#[cfg(test)]
mod tests;

/// How long a balancer that can do without the stored routes waits for them.
const STORED_ROUTES_WAIT: Duration = Duration::from_secs(3);

/// With more selectors than this, the registry is told that all instances are selected. Their list is sent as a whole.
const SELECTORS_REPORTED_MAX: usize = 1000;

/// The routes of all sources, and the state of following them.
pub struct RouteSources {
    merged: Merged,
    stored: Stored,
    tagged: Tagged,
    /// The last instances with route tags of each paused service. Their routes outlast them until it resumes.
    last_tagged: HashMap<Arc<str>, Vec<Record>>,
    cache: Option<Cache>,
    /// Whether the stored routes are followed, but have not arrived.
    is_waiting: bool,
    /// When to stop waiting for them.
    wait_until: Option<Instant>,
    /// The file's routes, if they take effect when the wait ends.
    next_file: Option<Arc<Routes>>,
    /// When to drop the stored routes that a registry with a new, empty table does not have.
    hold_until: Option<Instant>,
    hold: Duration,
    /// The revision of the last update that this process has got.
    revision: Option<u64>,
    pub(super) withheld: Withheld,
    pub(super) history: RouteHistory,
}

impl RouteSources {
    /// Starts without routes. If the registry loses its data, the stored routes are kept for `hold`.
    pub fn new(store: Option<Store>, hold: Duration) -> RouteSources {
        RouteSources {
            merged: Merged::default(),
            stored: Stored::default(),
            tagged: Tagged::default(),
            last_tagged: HashMap::new(),
            cache: store.map(Cache::start),
            is_waiting: false,
            wait_until: None,
            next_file: None,
            hold_until: None,
            revision: None,
            hold,
            withheld: Withheld::default(),
            history: RouteHistory::default(),
        }
    }

    /// Notes the revision of `change`, and reads the tags of its records.
    pub fn prepare(&mut self, change: &mut Change) {
        let (Change::Reset { revision, .. }
        | Change::Events { revision, .. }
        | Change::Progress { revision }) = change;
        self.merged.catalog_revision = Some(*revision);
        let formats = self.merged.formats();
        match change {
            Change::Reset { revision, records } => {
                self.stored.catalog_replaced(*revision, &mut self.merged.notes);
                records.iter_mut().for_each(|record| record.read_tags(&formats));
            }
            Change::Events { events, .. } => events.iter_mut().for_each(|event| match event {
                Event::Put(record) => record.read_tags(&formats),
                Event::Gone(_) | Event::Expired(_) => {}
            }),
            Change::Progress { .. } => {}
        }
    }

    /// Whether the current routes have a default pool.
    pub fn has_default_pool(&self) -> bool {
        self.merged.routes.has_default_pool()
    }

    /// Whether the stored routes are followed, but have not arrived.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Waits until the stored routes are saved.
    pub async fn finish(self) {
        if let Some(cache) = self.cache {
            cache.finish().await;
        }
    }
}

fn takes_stored(routes: &Routes) -> bool {
    routes.sources().is_some_and(|sources| sources.stored)
}

impl Control {
    /// Applies the routes of the file.
    pub(super) fn set_routes(&mut self, file: Arc<Routes>, now: Instant) {
        let sources = &mut self.sources;
        let is_following = takes_stored(&sources.merged.routes) || sources.next_file.take().is_some();
        if !takes_stored(&file) {
            self.tables.unfollow(Table::Routes);
            sources.stored.clear(&mut sources.merged);
            (sources.is_waiting, sources.hold_until) = (false, None);
        } else if !is_following {
            self.tables.follow(Table::Routes);
            (sources.is_waiting, sources.wait_until) = (true, None);
        }
        if sources.is_waiting && !takes_stored(&sources.merged.routes) && self.discovery.is_known() {
            // Until then, the requests for stored routes would get 404.
            sources.next_file = Some(file);
            return;
        }
        let formats = sources.merged.formats();
        let before = sources.merged.replace_file(&file);
        sources.stored.reinstall(&before, &mut sources.merged);
        sources.tagged.forget_routes();
        sources.merged.set_internal(&self.internal);
        let routed = sources.history.services().keys().map(|service| Arc::from(service.as_str()));
        sources.merged.set_routed(routed, &sources.history);
        self.state.set_routes(Arc::new(sources.merged.routes.clone()), now);
        if sources.merged.formats() != formats {
            self.state.read_tags(&sources.merged.formats(), now);
        }
        self.report_selectors();
        self.merge_routes(now);
    }

    /// Whether the first catalog, or a file that turns on `registryRoutes`, must still wait for the stored routes.
    ///
    /// A registry without a quorum sends its catalog, but no routes. A balancer that has saved nothing would then attract
    /// visitors and respond with 404, so it gives up only if the registry refuses the routes.
    pub(super) fn awaits_routes(&mut self, now: Instant) -> bool {
        let sources = &mut self.sources;
        if !sources.is_waiting {
            return false;
        }
        let until = *sources.wait_until.get_or_insert_with(|| {
            info!("waiting for the stored routes, which the registry sends only with a quorum");
            now + self.tables.lengthen(STORED_ROUTES_WAIT)
        });
        let can_do_without = self.discovery.is_known() || self.tables.refusal(Table::Routes).is_cancelled();
        if can_do_without && until <= now {
            warn!("the registry has not sent its routes; continuing without them until it does");
            sources.is_waiting = false;
        }
        sources.is_waiting
    }

    /// Loads the stored routes that an earlier process saved.
    pub(super) fn restore_routes(&mut self, now: Instant) {
        let Some(store) = self.store.as_ref().filter(|_| self.sources.is_waiting) else { return };
        match store.load_routes() {
            Ok(rows) if rows.is_empty() => {}
            Ok(rows) => {
                info!(routes = rows.len(), "stored routes restored from disk");
                let RouteSources { stored, merged, history, .. } = &mut self.sources;
                for (key, json) in &rows {
                    stored.put(key, json, merged);
                    // The saved catalog names the cluster, unless it is older than the route.
                    history.note(service_of(key), "", stored.is_protected(key));
                }
                self.merge_routes(now);
            }
            Err(error) => warn!(%error, "cannot read the saved routes; starting without them"),
        }
    }

    /// Applies a change of the registry's table of routes.
    pub(super) fn apply_routes(&mut self, mut update: TableUpdate, now: Instant) {
        self.sources.is_waiting = false;
        let cluster_id = update.position.cluster_id.clone();
        let replaces_restored =
            self.sources.revision.is_none() && self.was_restored_from_other_than(&cluster_id);
        self.withhold_routes(&mut update, now);
        let RouteSources { stored, merged, cache, hold, hold_until, history, .. } = &mut self.sources;
        if update.position.revision == 0 && !stored.rows().is_empty() && !replaces_restored {
            if hold_until.is_none() {
                let time = humantime::format_duration(*hold);
                warn!(%time, "the registry has never had routes and may have lost its data; keeping them for now");
                *hold_until = Some(now + *hold);
            }
            return;
        }
        let replaces_all = hold_until.take().is_some() || update.reset;
        if replaces_all {
            let all = stored.rows().clone();
            all.keys()
                .filter(|key| !update.rows.contains_key(&***key))
                .for_each(|key| stored.delete(key, merged));
        }
        for (key, row) in &update.rows {
            match row {
                Some(row) => stored.put(key, &String::from_utf8_lossy(&row.value), merged),
                None => stored.delete(key, merged),
            }
            history.note(service_of(key), &cluster_id, stored.is_protected(key));
        }
        if replaces_all || !update.rows.is_empty() {
            info!(revision = update.position.revision, changed = update.rows.len(), "stored routes changed");
            cache.iter().for_each(|cache| cache.save(stored.rows()));
        }
        self.merge_routes(now);
    }

    /// Takes the routes out of `update` that a rollback of the registry has left without their protection.
    fn withhold_routes(&mut self, update: &mut TableUpdate, now: Instant) {
        let RouteSources { stored, withheld, revision, .. } = &mut self.sources;
        let (before, seen) = (withheld.clone(), revision.replace(update.position.revision));
        if update.reset {
            let history_lost = self.participant.has_lost_history(Feed::Table(Table::Routes));
            withheld.filter_reset(update, stored.rows(), seen, history_lost);
        } else {
            withheld.filter_changes(update, stored.rows());
        }
        for service in before.services() {
            self.tables.remove_notice(&Notice::KeptRoutes { service });
        }
        for service in withheld.services() {
            if update.reset {
                warn!(
                    service,
                    "the registry has lost the protection of a route; keeping the service's routes"
                );
            }
            self.tables.add_notice(&Notice::KeptRoutes { service });
        }
        // The history position of the routes is saved with the catalog.
        self.unsaved = true;
        if *withheld != before {
            self.save_before_acknowledging(now);
        }
    }

    /// Reports the services that the registry's settings cannot make public.
    pub(super) fn report_kept_internal(&mut self) {
        for (service, is_kept) in self.internal.take_kept_changes() {
            let notice = Notice::KeptInternal { service: &service };
            if is_kept {
                self.tables.add_notice(&notice);
            } else {
                self.tables.remove_notice(&notice);
            }
        }
    }

    /// Ends the waits that are over.
    pub(super) fn check_route_timers(&mut self, now: Instant) {
        let sources = &mut self.sources;
        if sources.hold_until.take_if(|until| *until <= now).is_some() {
            sources.stored.clear(&mut sources.merged);
            sources.cache.iter().for_each(|cache| cache.save(sources.stored.rows()));
            self.merge_routes(now);
        }
        if let Some(file) = self.sources.next_file.clone()
            && !self.awaits_routes(now)
        {
            self.set_routes(file, now);
        }
    }

    /// Brings the routes from tags and settings up to date, and passes all changes on to the next table and its acknowledgement.
    pub(super) fn merge_routes(&mut self, now: Instant) {
        if self.internal.take_changed() {
            self.sources.merged.set_internal(&self.internal);
            self.report_kept_internal();
            self.save_before_acknowledging(now);
        }
        let routed = self.sources.history.take_changed();
        if !routed.is_empty() && self.sources.has_default_pool() {
            self.sources.merged.set_routed(routed, &self.sources.history);
            self.save_before_acknowledging(now);
        }
        let RouteSources { stored, tagged, last_tagged, merged, .. } = &mut self.sources;
        let mut services = self.state.take_retagged();
        services.extend(tagged.take_affected(&stored.take_changed_hosts()));
        for service in services {
            let mut records = self.state.records_of(&service);
            if !self.state.is_paused(&service) {
                last_tagged.remove(&service);
            } else if records.iter().any(|record| record.tags.read().is_some()) {
                last_tagged.insert(service.clone(), records.iter().copied().cloned().collect());
            } else if let Some(last) = last_tagged.get(&service).filter(|_| records.is_empty()) {
                records = last.iter().collect();
            }
            tagged.update(&service, records, stored, merged);
        }
        for service in std::mem::take(&mut merged.notes.rejecting) {
            self.state.set_rejections(&service, stored.rejection(&service), tagged.rejections(&service));
        }
        for (key, problem) in merged.notes.problems.drain(..) {
            self.tables.set_problem(Table::Routes, &key, problem);
        }
        if let Some(changes) = merged.changes.take() {
            let selects_others = !changes.services.is_empty();
            self.state.change_routes(Arc::new(merged.routes.clone()), changes, now);
            if selects_others {
                self.report_selectors();
            }
        }
    }

    /// Tells the registry which instances the routes select.
    fn report_selectors(&self) {
        let routes = &self.sources.merged.routes;
        let all = routes.selectors().iter().chain(routes.subsets().map(|subset| &subset.selector));
        let all = all.map(|of| (of.service.as_deref(), of.version.as_deref()));
        self.participant.report(|report| match routes.subsets().len() > SELECTORS_REPORTED_MAX {
            // Deploys must still learn of the routes that name a version.
            true => {
                let named = all.filter(|(_, version)| version.is_some()).take(SELECTORS_REPORTED_MAX);
                report.set_selectors(named.chain([(None, None)]));
            }
            false => report.set_selectors(all),
        });
        self.participant.report(|report| report.set_selective_routes(routes.selective()));
    }
}
