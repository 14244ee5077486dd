//! Keeps the requests for a restricted route of an instance from reaching it through one of its other routes.

use super::{Declaration, Format, Match, Options, ROUTES_MAX};
use crate::path::is_below;

impl Options {
    /// Whether the route may refuse a request. One with a problem may have been meant to.
    pub(super) fn restricts(&self) -> bool {
        !self.has_access_rules_of(&Options::default())
    }

    pub(super) fn has_access_rules_of(&self, other: &Options) -> bool {
        self.problem.is_some() == other.problem.is_some()
            && (&self.policies, &self.allow, &self.deny) == (&other.policies, &other.allow, &other.deny)
    }
}

/// Repeats each restricted path without a host for the hosts of the other routers that include the path. In Traefik it
/// can outrank those, but here a route with a host always comes first.
pub fn for_narrower_hosts(routes: &[Declaration]) -> Vec<Declaration> {
    let routers = || routes.iter().filter(|route| route.format == Format::Traefik);
    let mut implied = Vec::new();
    for restricted in routers().filter(|route| route.when.host.is_none() && route.options.restricts()) {
        let path = &restricted.when.path;
        let includes = |when: &Match| {
            when.host.is_some() && !when.is_exact && when.path != *path && is_below(path, &when.path)
        };
        for broader in routers().filter(|route| includes(&route.when)) {
            let mut copy = restricted.clone();
            (copy.when.host, copy.options.is_implied) = (broader.when.host.clone(), true);
            implied.push(copy);
            if implied.len() > ROUTES_MAX {
                return implied;
            }
        }
    }
    implied
}

/// Gives every route that forwards a problem if the tag `lost` is not served, and notes each route's rivals.
pub fn close_gaps(routes: &mut [Declaration], lost: Option<&str>) {
    if let Some(tag) = lost {
        let problem = format!("{tag} restricts access but gives no route; correct or remove it");
        for route in routes.iter_mut().filter(|route| route.options.redirect.is_none()) {
            route.options.problem.get_or_insert_with(|| problem.clone());
        }
    }
    for at in 0..routes.len() {
        let Declaration { when, options, .. } = &routes[at];
        let is_rival = |other: &&Declaration| {
            other.when == *when
                && other.options.is_implied == options.is_implied
                && !other.options.has_access_rules_of(options)
        };
        let rivals = routes.iter().filter(is_rival).map(|other| other.entry_points.clone()).collect();
        routes[at].options.rivals = rivals;
    }
}
