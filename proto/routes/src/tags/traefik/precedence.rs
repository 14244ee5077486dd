//! Keeps the routers of one instance from forwarding requests that Traefik would give to another of them.

use crate::path::is_below;
use crate::tags::{Declaration, Match, ROUTES_MAX, Reader, Server};

/// A declaration, and the settings of its router that decide between routers.
pub struct Route {
    pub declaration: Declaration,
    pub server: Server,
    /// The router's `priority`, or else the length of its rule.
    pub priority: i64,
    pub has_priority: bool,
    /// Whether the router redirects HTTP to HTTPS.
    pub redirects: bool,
}

pub fn declare(routes: &[Route], out: &mut Reader) {
    let others = || routes.iter().take(ROUTES_MAX).filter(|other| other.forwards());
    for route in routes {
        let mut declaration = route.declaration.clone();
        if route.forwards() {
            if others().any(|other| route.redirects_to(other)) {
                continue;
            }
            if let Some(other) = others().find(|other| route.escapes(other)) {
                let tag = &other.declaration.tag;
                let problem = format!(
                    "{tag} restricts access and has a higher priority; give both routers the same middlewares"
                );
                declaration.options.problem.get_or_insert(problem);
            }
        }
        out.declare(declaration, route.server);
    }
}

impl Route {
    fn forwards(&self) -> bool {
        self.declaration.options.redirect.is_none()
    }

    /// Whether this router only sends its clients on to `other`, which serves HTTPS for the host.
    fn redirects_to(&self, other: &Route) -> bool {
        let (own, theirs) = (&self.declaration, &other.declaration);
        self.redirects
            && !other.redirects
            && own.options.policies.is_empty()
            && share_a_host(&own.when, &theirs.when)
            && (theirs.when.scheme.is_some() || own.entry_points != theirs.entry_points)
    }

    /// Whether this route is more specific than a restricted one, to which a priority gives its requests.
    fn escapes(&self, other: &Route) -> bool {
        let (own, theirs) = (&self.declaration, &other.declaration);
        let share_an_entry_point = own.entry_points.is_empty()
            || theirs.entry_points.is_empty()
            || own.entry_points.iter().any(|name| theirs.entry_points.contains(name));
        (self.has_priority || other.has_priority)
            && other.priority > self.priority
            && theirs.options.restricts()
            && !own.options.has_access_rules_of(&theirs.options)
            && share_an_entry_point
            && share_a_host(&own.when, &theirs.when)
            && (own.when.host.is_some() || theirs.when.host.is_none())
            && match theirs.when.is_exact {
                true => own.when.path == theirs.when.path && own.when.host != theirs.when.host,
                false => is_below(&own.when.path, &theirs.when.path),
            }
    }
}

fn share_a_host(one: &Match, other: &Match) -> bool {
    one.host.as_ref().zip(other.host.as_ref()).is_none_or(|(one, other)| one.overlaps(other))
}
