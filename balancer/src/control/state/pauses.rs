//! Applies the pauses of services to a [`State`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::State;
use crate::pause::Mode;
use crate::pool::Endpoint;
use crate::route::Selector;

impl State {
    /// Pauses or stops `service` from the next table, or resumes it if `mode` is `None`.
    pub fn set_pause(&mut self, service: &str, mode: Option<Mode>) {
        if mode.is_none() {
            for member in self.endpoints.matching(&Selector::of(service)) {
                member.endpoint.set_paused(false);
            }
        }
        self.pools.set_pause(service, mode);
        self.retagged.insert(service.into());
    }

    /// Whether `service` is paused or stopped.
    pub fn is_paused(&self, service: &str) -> bool {
        self.pools.pauses().contains_key(service)
    }

    /// Returns the services that still have requests at instances that get no new ones.
    pub fn draining_services(&self) -> BTreeSet<&Arc<str>> {
        self.obstacles.busy().map(|endpoint| &endpoint.service).collect()
    }

    /// Iterates over the draining endpoints at which a body is still moving.
    pub fn endpoints_with_moving_bodies(&self, now: Instant) -> impl Iterator<Item = &Arc<Endpoint>> {
        self.obstacles.busy().filter(move |endpoint| endpoint.has_moving_body(now))
    }

    /// Returns the longest drain deadline of the instances that have requests.
    pub fn longest_deadline(&self) -> Duration {
        let busy =
            self.endpoints.iter().map(|member| &member.endpoint).filter(|endpoint| endpoint.in_flight() > 0);
        busy.map(|endpoint| endpoint.deadline().duration()).max().unwrap_or_default()
    }

    /// Returns an instance at one of `hosts` that has left the catalog, but still has requests.
    pub fn busy_without_record(&self, hosts: &BTreeSet<String>) -> Option<&str> {
        let mut at_hosts = self.obstacles.busy().filter(|endpoint| hosts.contains(&endpoint.address.host));
        at_hosts
            .find(|endpoint| endpoint.in_flight() > 0 && self.endpoints.get(&endpoint.id).is_none())
            .map(|endpoint| &*endpoint.id)
    }

    /// Marks the endpoints of a paused `service`, and counts its requests, also at instances that have left the catalog.
    /// Call it after [`State::take_obstacles`], which closes those.
    pub fn enforce_pause(&self, service: &str) -> u32 {
        let (selector, mut by_key) = (Selector::of(service), BTreeMap::new());
        for endpoint in self.obstacles.busy().filter(|endpoint| &*endpoint.service == service) {
            by_key.insert(endpoint.key, endpoint.in_flight());
        }
        for member in self.endpoints.matching(&selector) {
            by_key.insert(member.endpoint.key, member.endpoint.set_paused(true));
        }
        by_key.values().sum()
    }
}
