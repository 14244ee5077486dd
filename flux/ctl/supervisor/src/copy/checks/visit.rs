//! Decides which requests the checks make, and which redirects stay with the service. Does no I/O.

use std::fmt;

use flux_probe::Form;
use flux_records::supervision::{Checks, ENTRIES_MAX};

use crate::copy::health::Route;

/// A page as a visitor names it, and the route that leads to it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Visit {
    path: String,
    route: Route,
}

/// Returns the visits for `checks`. Without routes, they have `form`.
pub(super) fn plan(checks: &Checks, mut routes: Vec<Route>, form: Form) -> Vec<Visit> {
    if routes.is_empty() {
        routes.push(Route { form, ..Route::default() });
    }
    let Checks::Paths(paths) = checks else {
        let visit = |route: Route| {
            let path = if route.prefix.is_empty() { "/".to_owned() } else { route.prefix.clone() };
            Visit { path, route }
        };
        return routes.into_iter().take(ENTRIES_MAX).map(visit).collect();
    };
    let visit = |path: &String| {
        let matching = routes.iter().rev().filter(|route| is_below(path, &route.prefix));
        let direct = || Route { form: routes[0].form.clone(), ..Route::default() };
        let route = matching.max_by_key(|route| route.prefix.len()).cloned().unwrap_or_else(direct);
        Visit { path: path.clone(), route }
    };
    paths.iter().map(visit).collect()
}

impl Visit {
    pub fn form(&self) -> &Form {
        &self.route.form
    }

    /// Returns the path that the program gets.
    pub fn target(&self) -> String {
        self.rewritten(&self.path)
    }

    /// Returns the path that the program gets after a redirect to `path`, unless that leaves the route.
    pub fn redirected(&self, path: &str) -> Option<String> {
        match &self.route.rewrite.prefix {
            _ if is_below(path, &self.route.prefix) => Some(self.rewritten(path)),
            // The balancer adds the prefix that the program does not know of.
            Some((_, own)) if is_below(path, own) => Some(path.to_owned()),
            _ => None,
        }
    }

    fn rewritten(&self, path: &str) -> String {
        self.route.rewrite.target(path).unwrap_or_else(|| path.to_owned())
    }
}

impl fmt::Display for Visit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", self.route.form.host.as_deref().unwrap_or_default(), self.path)
    }
}

fn is_below(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '?']))
}
