//! The routes of all sources as the next table will have them, and what has changed since they were last passed on.

use std::collections::BTreeSet;
use std::sync::Arc;

use flux_client::tables::{self, Problem};
use flux_records::Notice;
use flux_routes::tags::Format;

use crate::control::internal::InternalServices;
use crate::control::pending_report::PendingReport;
use crate::control::route_history::RouteHistory;
use crate::route::{Action, RouteChanges, Routes, Source};
use crate::table::Table;

pub struct Merged {
    pub routes: Routes,
    /// `None` while `routes` is unchanged.
    pub changes: Option<RouteChanges>,
    pub notes: Notes,
    /// The revision of the catalog, once there is one.
    pub catalog_revision: Option<u64>,
}

/// What the registry has still to be told.
#[derive(Default)]
pub struct Notes {
    /// Changes to the reported routes.
    pub report: PendingReport,
    /// The services whose rejected routes may have changed.
    pub rejecting: BTreeSet<Arc<str>>,
}

impl Notes {
    /// Lists a route that only this balancer knows. `rejection` says why it is not served.
    pub fn list(&mut self, route: &ListedRoute, rejection: Option<&str>) {
        self.report.set_notice(route.notice(rejection), true);
    }

    /// Undoes [`Notes::list`].
    pub fn unlist(&mut self, route: &ListedRoute) {
        self.report.set_notice(route.notice(None), false);
    }

    /// Sets or ends the problem of the stored route `key`.
    pub fn set_problem(&mut self, key: &str, problem: Option<Problem>) {
        self.report.set_problem(tables::Table::Routes, key, problem);
    }
}

/// A route from the file or from tags, as the registry lists it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedRoute {
    service: String,
    source: &'static str,
    pub name: String,
}

impl ListedRoute {
    pub fn new(service: &str, source: Source, name: &str) -> ListedRoute {
        ListedRoute {
            service: service.to_owned(),
            source: source.name(),
            name: name.replace(char::is_control, " "),
        }
    }

    fn notice(&self, rejection: Option<&str>) -> Notice {
        Notice::Route {
            service: self.service.clone(),
            source: self.source.to_owned(),
            name: self.name.clone(),
            rejection: rejection.map(str::to_owned),
        }
    }
}

impl Default for Merged {
    fn default() -> Merged {
        let routes = Routes::clone(&Table::default().routes);
        Merged { routes, changes: None, notes: Notes::default(), catalog_revision: None }
    }
}

impl Merged {
    /// Returns the routes for a change, with the place where it is recorded.
    pub fn change(&mut self) -> (&mut Routes, &mut RouteChanges) {
        (&mut self.routes, self.changes.get_or_insert_default())
    }

    /// Starts again with only the routes of `file`, and returns the previous routes.
    pub fn replace_file(&mut self, file: &Routes) -> Routes {
        let before = std::mem::replace(&mut self.routes, file.clone());
        file_routes(&before).for_each(|route| self.notes.unlist(&route));
        file_routes(file).for_each(|route| self.notes.list(&route, None));
        before
    }

    /// Makes exactly these services internal.
    pub fn set_internal(&mut self, services: &InternalServices) {
        let calls_of = |name: &str| services.calls().get(name).cloned().unwrap_or_default();
        let all = self.routes.internal_services();
        let outdated =
            all.filter(|(name, calls)| !services.marks().contains_key(&***name) || **calls != calls_of(name));
        for service in outdated.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.routes.remove_internal(service, self.changes.get_or_insert_default());
        }
        for service in services.marks().keys() {
            if !self.routes.is_internal(service) {
                self.routes.add_internal(
                    service.as_str().into(),
                    calls_of(service),
                    self.changes.get_or_insert_default(),
                );
            }
        }
    }

    /// Takes `services` out of the default pool or lets them return, as `history` says.
    pub fn set_routed(&mut self, services: impl IntoIterator<Item = Arc<str>>, history: &RouteHistory) {
        if !self.routes.has_default_pool() {
            return;
        }
        for service in services {
            let (is_routed, (routes, changes)) = (history.services().contains_key(&*service), self.change());
            routes.set_routed(service, is_routed, changes);
        }
    }

    pub fn formats(&self) -> Vec<Format> {
        self.routes.sources().map(|sources| sources.formats.clone()).unwrap_or_default()
    }

    /// Whether a route of the file names `service`. The service then loses nothing if the file has its host.
    pub fn file_serves(&self, service: &Arc<str>) -> bool {
        self.routes.selectors_of(service).any(|selector| selector.service.is_some())
    }
}

/// Returns the routes of the file that the registry lists.
fn file_routes(routes: &Routes) -> impl Iterator<Item = ListedRoute> {
    let configured =
        routes.all().iter().filter(|route| routes.has_matcher() && route.action != Action::NoRoute);
    configured.map(|route| {
        let service =
            route.targets(0).next().and_then(|target| routes.selector(target.selector).service.as_deref());
        ListedRoute::new(service.unwrap_or_default(), Source::File, &route.name)
    })
}
