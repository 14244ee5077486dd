//! Follows the sources of routes for the control task: the file, the registry's table and the tags of instances.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_client::tables::{Table, TableUpdate};
use flux_records::Notice;
use tracing::{info, warn};

use super::Control;
use super::record::{Change, Event, Record};
use super::route_history::RouteHistory;
use super::store::RouteRows;
use super::withheld::Withheld;
use crate::route::Routes;

mod merged;
mod stored;
mod tagged;

use merged::Merged;
use stored::{Stored, service_of};
use tagged::Tagged;

#[cfg(test)]
mod tests;

/// Up to this many stored routes, a change is saved at once. A larger table gets the usual pause between saves.
const SAVED_AT_ONCE_MAX: usize = 1_000;

/// With more selectors than this, the registry is told that all instances are selected. Their list is sent as a whole.
const SELECTORS_REPORTED_MAX: usize = 1000;

/// The routes of all sources, and the state of following them.
pub struct RouteSources {
    merged: Merged,
    stored: Stored,
    tagged: Tagged,
    /// The last instances with route tags of each paused service. Their routes outlast them until it resumes.
    last_tagged: HashMap<Arc<str>, Vec<Record>>,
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
    pub fn new(hold: Duration) -> RouteSources {
        RouteSources {
            merged: Merged::default(),
            stored: Stored::default(),
            tagged: Tagged::default(),
            last_tagged: HashMap::new(),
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

    /// Reads the tags of a record that is not in the catalog.
    pub fn read_tags(&self, record: &mut Record) {
        record.read_tags(&self.merged.formats());
    }

    /// Whether the current routes have a default pool.
    pub fn has_default_pool(&self) -> bool {
        self.merged.routes.has_default_pool()
    }

    /// Returns the stored routes, whether or not the file takes them.
    pub fn rows(&self) -> &RouteRows {
        self.stored.rows()
    }
}

fn takes_stored(routes: &Routes) -> bool {
    routes.sources().is_some_and(|sources| sources.stored)
}

impl Control {
    /// Applies the routes of the file.
    pub(super) fn set_routes(&mut self, file: Arc<Routes>, now: Instant) {
        let sources = &mut self.sources;
        self.participant.report(|report| match takes_stored(&file) {
            true => report.follow_table(Table::Routes),
            false => report.unfollow_table(Table::Routes),
        });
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

    /// Applies the stored routes that an earlier process has saved.
    pub(super) fn restore_routes(&mut self, rows: &RouteRows) {
        let RouteSources { stored, merged, history, .. } = &mut self.sources;
        for (key, json) in rows {
            stored.put(key, json, merged);
            // The saved evidence names the cluster, unless an earlier release has written the file.
            history.note(service_of(key), "", stored.is_protected(key));
        }
        if !rows.is_empty() {
            info!(routes = rows.size(), "stored routes restored from disk");
            self.merge_routes(Instant::now());
        }
    }

    /// Applies a change of the registry's table of routes. With `history_lost`, the registry lacks the present routes' history.
    pub(super) fn apply_routes(&mut self, mut update: TableUpdate, history_lost: bool, now: Instant) {
        let cluster_id = update.position.cluster_id.clone();
        let replaces_restored = self.replaces_state_of_other_than(&cluster_id);
        self.withhold_routes(&mut update, history_lost, now);
        let RouteSources { stored, merged, hold, hold_until, history, .. } = &mut self.sources;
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
            self.unsaved = true;
            if stored.rows().size() <= SAVED_AT_ONCE_MAX {
                self.save_soon();
            }
        }
        self.merge_routes(now);
    }

    /// Takes the routes out of `update` that a rollback of the registry has left without their protection.
    fn withhold_routes(&mut self, update: &mut TableUpdate, history_lost: bool, now: Instant) {
        let RouteSources { stored, merged, withheld, revision, .. } = &mut self.sources;
        let (before, seen) = (withheld.clone(), revision.replace(update.position.revision));
        if update.reset {
            withheld.filter_reset(update, stored.rows(), seen, history_lost);
        } else {
            withheld.filter_changes(update, stored.rows());
        }
        for service in before.services() {
            self.pending_report.set_notice(Notice::KeptRoutes { service: service.clone() }, false);
        }
        for service in withheld.services().filter(|_| takes_stored(&merged.routes)) {
            if update.reset {
                warn!(
                    service,
                    "the registry has lost the protection of a route; keeping the service's routes"
                );
            }
            self.pending_report.set_notice(Notice::KeptRoutes { service: service.clone() }, true);
        }
        if *withheld != before {
            self.save_before_acknowledging(now);
        }
    }

    /// Reports the services that the registry's settings cannot make public.
    pub(super) fn report_kept_internal(&mut self) {
        for (service, is_kept) in self.internal.take_kept_changes() {
            self.pending_report.set_notice(Notice::KeptInternal { service }, is_kept);
        }
    }

    /// Drops the routes that the registry lacks, once their hold is over.
    pub(super) fn end_route_hold(&mut self, now: Instant) {
        let sources = &mut self.sources;
        if sources.hold_until.take_if(|until| *until <= now).is_some() {
            sources.stored.clear(&mut sources.merged);
            self.save_soon();
            self.merge_routes(now);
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
            records.extend(self.state.awaited_records(&service, &records));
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
        self.pending_report.append(&mut merged.notes.report);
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
