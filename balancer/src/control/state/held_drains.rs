//! Decides for how long a draining copy still gets the TCP connections that would otherwise wait for its successor.
//!
//! A busy connection may keep the copy for the whole deadline, and the successor cannot start before then. A balancer does
//! not know the connections of the others, and cannot take back a confirmed drain. So it keeps the copy for as long as its
//! own clients use it, until the last seconds of the deadline.

use std::time::{Duration, Instant};

use flux_records::wait::Succession;

use super::State;
use crate::control::endpoint_state::EndpointState;
use crate::control::record::InstanceStatus;
use crate::pool::{DrainTimes, HeldDrain};

/// How often the connections of such a copy are examined.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl State {
    /// Applies this rule to the endpoint `id`, which has just begun to drain.
    pub(super) fn begin_held_drain(&mut self, id: &str, now: Instant) {
        let Some(EndpointState { endpoint, record, .. }) = self.endpoints.get(id) else { return };
        let service = &endpoint.service;
        if !record.is_being_replaced()
            || self.is_paused(service)
            || !self.pools.routes().is_tcp_service(service)
        {
            return;
        }
        let succession = record.succession.filter(|_| self.holds_requests_for(record));
        let limit = succession.map_or(Duration::MAX, Succession::drain_limit);
        let times = DrainTimes::new(now, endpoint.deadline().duration().min(limit));
        endpoint.set_held_drain(HeldDrain { times, admits_connections: true });
        self.review_held_drain(id, now);
    }

    /// Stops new connections to the endpoint `id` once they need not or must not reach it. That is final.
    pub(super) fn review_held_drain(&mut self, id: &str, now: Instant) {
        let has_changed = self.endpoints.change(id, |member| {
            let endpoint = &member.endpoint;
            let admits_connections = endpoint.held_drain().is_some_and(|drain| {
                let admits_connections = drain.admits_connections
                    && now < drain.times.closing
                    && endpoint.connections.is_in_use(now)
                    && member.record.intent == InstanceStatus::Drain
                    && member.can_serve()
                    && !self.pools.pauses().contains_key(&endpoint.service);
                endpoint.set_held_drain(HeldDrain { admits_connections, ..drain });
                admits_connections
            });
            let has_changed = member.held_drain_check.is_some() != admits_connections;
            member.held_drain_check = admits_connections.then(|| now + CHECK_INTERVAL);
            has_changed
        });
        if has_changed == Some(true) {
            self.touch(id);
        }
    }
}
