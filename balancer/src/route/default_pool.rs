//! The default pool, which gets the requests that no stored route matches if the file names no source of routes.
//!
//! It has the services that are not internal and have never had a stored route. Any other service could otherwise be
//! reached around its policy, or be published by the removal of its route.

use std::sync::Arc;

use super::{RouteChanges, Routes};

impl Routes {
    /// Whether the requests that no stored route matches go to the default pool.
    pub fn has_default_pool(&self) -> bool {
        self.matcher.is_none() && self.sources.is_some()
    }

    /// Whether there is a default pool, or a reload could add one. A reload never removes a file's last source of routes.
    pub fn may_get_default_pool(&self) -> bool {
        self.matcher.is_none() || self.sources.is_none() && self.no_route_index() == 0
    }

    /// Takes `service` out of the default pool, or lets it return.
    pub fn set_routed(&mut self, service: Arc<str>, is_routed: bool, changes: &mut RouteChanges) {
        if is_routed {
            self.routed.insert_mut(service.clone());
        } else {
            self.routed.remove_mut(&service);
        }
        changes.services.push(service);
    }

    /// Whether the routes to all services omit `service`.
    pub fn is_only_named(&self, service: &str) -> bool {
        self.why_only_named(service).is_some()
    }

    /// Describes why the routes to all services omit `service`. A request for any service must not reach a database either.
    pub fn why_only_named(&self, service: &str) -> Option<&'static str> {
        if self.is_internal(service) {
            Some("is internal")
        } else if self.is_tcp_service(service) {
            Some("has a TCP listener")
        } else {
            self.routed.contains(service).then_some("has or had a stored route")
        }
    }
}
