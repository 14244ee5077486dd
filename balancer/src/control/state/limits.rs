//! Applies the services' request limits to their endpoints.

use super::State;
use crate::control::record::RequestLimits;
use crate::route::Selector;

impl State {
    /// Returns the limits.
    pub fn request_limits(&self) -> &RequestLimits {
        &self.request_limits
    }

    /// Replaces the limits. The next table wakes the queued requests, which may now have room.
    pub fn set_request_limits(&mut self, limits: RequestLimits) {
        let services = self.request_limits.keys().chain(limits.keys());
        for service in services.filter(|it| self.request_limits.get(*it) != limits.get(*it)) {
            for member in self.endpoints.matching(&Selector::of(service.as_str())) {
                member.endpoint.set_requests_max(limits.get(service).copied());
                self.pools.touch(member);
            }
        }
        self.request_limits = limits;
    }
}
