//! Publishes tables to the workers, and acknowledges them to the registry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_client::certificates::NEW_ROUTES;
use flux_client::tables::{Problem, ProblemKind, Table};
use flux_records::deadline::DrainDeadline;
use flux_records::{Notice, Topic};

use super::Control;
use super::obstacles::Obstacle;
use crate::pool::Entry;

/// The pause after building a table, as a multiple of the build time. Changes made meanwhile go into the next table.
const BUILD_PAUSE_FACTOR: u32 = 10;

/// The maximum of that pause, during which requests still reach an endpoint that has just failed.
const BUILD_PAUSE_MAX: Duration = Duration::from_millis(30);

impl Control {
    /// Returns the earliest time at which to publish the changes.
    pub(super) fn table_due(&self) -> Instant {
        self.state.awaits_probes_until().map_or(self.next_table, |until| until.max(self.next_table))
    }

    pub(super) fn publish(&mut self) {
        let begun = Instant::now();
        let Some(table) = self.state.take_table() else { return };
        // Update the metrics first, so that a worker that sees a new endpoint finds its series.
        self.metrics.follow(&table);
        self.metrics.paused_services.set(table.pauses.len() as i64);
        self.metrics.expired_endpoints.set(self.state.expired().count() as i64);
        let routes = table.routes.clone();
        self.retired.push(self.table.swap(Arc::new(table)));
        self.free_retired();
        if !Arc::ptr_eq(&routes, &self.published_routes.borrow()) {
            self.published_routes.send_replace(routes);
            self.update_tcp_ports();
            if !self.published_routes.is_closed() {
                self.await_certificates();
            }
        }
        self.pending_queue.changed();
        self.update_probed();
        self.next_table = Instant::now() + (begun.elapsed() * BUILD_PAUSE_FACTOR).min(BUILD_PAUSE_MAX);
    }

    /// Holds back the barriers for certificates until the `acme` task has reported on the hosts of new routes.
    fn await_certificates(&self) {
        let problem = Problem { kind: ProblemKind::Pending, reason: "reading the new routes".to_owned() };
        self.participant.report(|report| report.set_problem(Table::Certificates, NEW_ROUTES, Some(problem)));
    }

    /// Publishes the first state from the registry.
    pub(super) fn announce_catalog(&mut self) {
        self.publish();
        let _ = self.discovery.received.set(());
        self.update_probed();
    }

    /// Sets the `probed` flag once no endpoint of the table awaits a check. It may scan all endpoints, so it runs
    /// once per table and counts as part of the build time.
    fn update_probed(&self) {
        let is_first = self.discovery.received.initialized() && !self.discovery.probed.initialized();
        if is_first && !self.table.load().entries().any(Entry::awaits_check) {
            let _ = self.discovery.probed.set(());
        }
    }

    pub(super) fn free_retired(&mut self) {
        self.retired.retain(|table| Arc::strong_count(table) > 1);
    }

    /// Reports the published table and its obstacles to the registry. Does nothing while a newer table is pending.
    pub(super) fn acknowledge(&mut self, now: Instant) {
        if self.awaits_save_until.is_some_and(|until| now < until) {
            return;
        }
        let Some(obstacles) = self.state.take_obstacles(now) else { return };
        // An idle connection could delay the shutdown of a drained instance.
        self.state.take_closed().iter().for_each(|address| self.prober.idle().close(address));
        self.pauses.count(&self.state, &mut self.pending_report);
        let has_findings =
            self.state.take_findings().map(|it| self.notes.update(it, &self.table.load(), now)).is_some();
        let has_expiries = self.state.take_expired_changed();
        self.unsaved |= has_expiries;
        let notes =
            (has_findings || has_expiries).then(|| self.notes.notices(self.state.expired().map(|it| it.0)));
        let table = self.table.load();
        let long_timeouts = self.state.draining_services().into_iter().filter_map(|service| {
            let timeout = table.routes.response_timeout(service);
            (timeout > DrainDeadline::default().duration()).then(|| Notice::ResponseTimeout {
                service: service.to_string(),
                timeout_ms: timeout.as_millis() as u64,
            })
        });
        let cuts = self.state.endpoints_with_cuts().map(|endpoint| Notice::Cut {
            service: endpoint.service.to_string(),
            id: endpoint.id.to_string(),
            count: endpoint.cut_count(),
        });
        let moving = self.state.endpoints_with_moving_bodies(now).map(|endpoint| Notice::MovingBody {
            service: endpoint.service.to_string(),
            id: endpoint.id.to_string(),
        });
        self.participant.report(|report| {
            report.set_notices(Topic::Drains, long_timeouts.chain(cuts).chain(moving));
            for (id, obstacle) in obstacles {
                match obstacle {
                    Some(Obstacle::NotReady(cause, reason)) => report.not_ready(id, cause, reason),
                    Some(Obstacle::InUse(reason)) => report.in_use(id, reason),
                    None => report.clear(id),
                }
            }
            self.position.iter().for_each(|position| report.set_position(position));
            if let Some(notes) = notes {
                report.set_notices(Topic::Traffic, notes);
            }
            self.pending_report.move_to(report);
        });
    }
}
