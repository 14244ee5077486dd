//! Applies the services' request limits to their endpoints.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::State;
use crate::control::record::RequestLimits;
use crate::route::Selector;

impl State {
    /// Returns the limits.
    pub fn request_limits(&self) -> &RequestLimits {
        &self.request_limits
    }

    /// Returns how many requests have been refused at a limit since the last call, by service.
    pub(super) fn take_refusals(&self) -> BTreeMap<Arc<str>, u64> {
        let mut refused = BTreeMap::<Arc<str>, u64>::new();
        for member in self.endpoints.iter() {
            if let count @ 1.. = member.endpoint.take_refusals() {
                *refused.entry(member.endpoint.service.clone()).or_default() += count;
            }
        }
        refused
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
