//! The routes of all sources as the next table will have them, and what has changed since they were last passed on.

use std::collections::BTreeSet;
use std::sync::Arc;

use flux_client::tables::{Problem, ProblemKind};
use flux_routes::tags::Format;

use crate::control::internal::InternalServices;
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
    /// Changes to the reported routes, in order. `None` removes one.
    pub problems: Vec<(String, Option<Problem>)>,
    /// The services whose rejected routes may have changed.
    pub rejecting: BTreeSet<Arc<str>>,
}

impl Notes {
    /// Lists a route that only this balancer knows. `reason` is empty if it is served.
    pub fn list(&mut self, key: String, reason: String) {
        self.problems.push((key, Some(Problem { kind: ProblemKind::Notice, reason })));
    }
}

/// Returns the key for [`Notes::list`].
pub fn list_key(service: &str, source: Source, route: &str) -> String {
    format!("{service}\t\t{}\t{}", source.name(), route.replace(char::is_control, " "))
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
        self.notes.problems.extend(file_keys(&before).map(|key| (key, None)));
        file_keys(file).for_each(|key| self.notes.list(key, String::new()));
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

    pub fn formats(&self) -> Vec<Format> {
        self.routes.sources().map(|sources| sources.formats.clone()).unwrap_or_default()
    }

    /// Whether a route of the file names `service`. The service then loses nothing if the file has its host.
    pub fn file_serves(&self, service: &Arc<str>) -> bool {
        self.routes.selectors_of(service).any(|selector| selector.service.is_some())
    }
}

/// Returns the keys under which the file's routes are listed.
fn file_keys(routes: &Routes) -> impl Iterator<Item = String> {
    let configured =
        routes.all().iter().filter(|route| routes.has_matcher() && route.action != Action::NoRoute);
    configured.map(|route| {
        let service =
            route.targets(0).next().and_then(|target| routes.selector(target.selector).service.as_deref());
        list_key(service.unwrap_or_default(), Source::File, &route.name)
    })
}
