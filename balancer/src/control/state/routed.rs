//! Limits the probes of a [`State`] to the services that a route uses.
//!
//! All versions of such a service are probed, so that a route can switch between them at once.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::State;
use crate::control::record::Record;
use crate::route::Selector;

/// The longest that a table waits for the first probes of newly routed endpoints. Healthy and refusing ones respond
/// within milliseconds. The others are still unproven then, so they get requests only if none is healthy.
const FIRST_PROBES_WAIT: Duration = Duration::from_millis(500);

/// The endpoints that have just gained or lost their routes.
#[derive(Default)]
pub(super) struct Routed {
    /// The newly routed ones whose probe the next table waits for.
    pub(super) unchecked: HashSet<String>,
    wait_until: Option<Instant>,
    /// Those that have lost their routes since the last tick. A reload removes the routes from tags and adds them again.
    lost: Vec<String>,
}

impl Routed {
    pub(super) fn end_wait(&mut self) {
        (self.unchecked, self.wait_until) = (HashSet::new(), None);
    }
}

impl State {
    /// Returns until when the next table should wait for probes, so that no request reaches an unchecked endpoint.
    pub fn awaits_probes_until(&self) -> Option<Instant> {
        self.routed.wait_until.filter(|_| !self.routed.unchecked.is_empty())
    }

    pub(super) fn is_routed(&self, record: &Record, service: &Arc<str>) -> bool {
        let uses = |selector: &Selector| selector.service.is_some() || record.is_selected_by(selector);
        let routes = self.pools.routes();
        routes.subsets_of(service).next().is_some() || routes.selectors_of(service).any(uses)
    }

    /// Starts the probes of `id` if it has gained a route, and notes if it has lost the last one.
    pub(super) fn review_routing(&mut self, id: &str, now: Instant) {
        let Some(member) = self.endpoints.get(id) else { return };
        match (member.is_routed, self.is_routed(&member.record, &member.endpoint.service)) {
            (false, true) => {
                if member.is_probed() {
                    self.routed.unchecked.insert(id.to_owned());
                    self.routed.wait_until.get_or_insert(now + FIRST_PROBES_WAIT);
                }
                self.endpoints.change(id, |member| member.set_routed(true, now));
                self.touch(id);
            }
            (true, false) => self.routed.lost.push(id.to_owned()),
            _ => {}
        }
    }

    pub(super) fn stop_unrouted_probes(&mut self, now: Instant) {
        for id in std::mem::take(&mut self.routed.lost) {
            let Some(member) = self.endpoints.get(&id) else { continue };
            if member.is_routed && !self.is_routed(&member.record, &member.endpoint.service) {
                self.endpoints.change(&id, |member| member.set_routed(false, now));
                self.routed.unchecked.remove(&id);
                self.touch(&id);
            }
        }
    }
}
