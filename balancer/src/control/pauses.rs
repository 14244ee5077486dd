//! Follows the services that are paused or stopped, and tells the registry when their last request has ended. The
//! drain of this balancer's host arrives in the same table.
//!
//! # Why a pause is exact
//! The control task [marks](crate::pool::Endpoint::set_paused) a service's endpoints and then reads their in-flight counts.
//! A worker increments a count and then reads the mark. So either the request is counted, or it gives its slot back
//! before it sends anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use flux_client::tables::{Problem, ProblemKind, Table, TableUpdate};
use flux_records::drain::HostDrain;
use tracing::{info, warn};

use super::pending_report::PendingReport;
use super::state::State;
use crate::pause::Mode;
use crate::readiness::Readiness;

/// How often the requests of a service are counted until none is left.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(25);

/// How often a drained balancer looks for visitors.
const DRAIN_INTERVAL: Duration = Duration::from_millis(200);

/// The rows of the table as JSON text, by service.
pub type Rows = BTreeMap<String, String>;

/// The balancer's copy of the table.
pub struct PauseTracker {
    rows: Rows,
    /// The key of the row that drains this balancer's host.
    drain_key: String,
    /// The addresses of every drained host, by the key of its row.
    drained_hosts: BTreeMap<String, BTreeSet<String>>,
    readiness: Arc<Readiness>,
    /// The services that may still have requests from before their last change.
    busy: BTreeSet<String>,
}

impl PauseTracker {
    /// Creates an empty copy for the balancer `name`.
    pub fn new(name: &str, readiness: Arc<Readiness>) -> PauseTracker {
        PauseTracker {
            rows: Rows::new(),
            drain_key: HostDrain::key(name),
            drained_hosts: BTreeMap::new(),
            readiness,
            busy: BTreeSet::new(),
        }
    }

    /// Returns the rows, for the cache on disk.
    pub fn rows(&self) -> &Rows {
        &self.rows
    }

    /// Applies the rows from the cache on disk.
    pub fn restore(&mut self, rows: Rows, state: &mut State) {
        self.apply_drain(rows.get(&self.drain_key));
        self.busy.insert(self.drain_key.clone());
        for (service, row) in rows.iter().filter(|(key, _)| HostDrain::host_of(key).is_none()) {
            state.set_pause(service, Some(mode(service, row)));
        }
        self.rows = rows;
    }

    /// Applies an update from the registry. Returns whether a row has changed.
    pub fn apply(&mut self, update: TableUpdate, state: &mut State, report: &mut PendingReport) -> bool {
        let mut changes = update.rows;
        if update.reset {
            for service in self.rows.keys().chain(self.drained_hosts.keys()) {
                changes.entry(service.clone()).or_default();
            }
        }
        let mut has_changed = false;
        for (service, row) in changes {
            let row = row.map(|row| String::from_utf8_lossy(&row.value).into_owned());
            if HostDrain::host_of(&service).is_some() {
                self.note_host(&service, row.as_ref(), report);
            }
            if row.as_ref() == self.rows.get(&service) {
                continue;
            }
            if HostDrain::host_of(&service).is_some() && service != self.drain_key {
                continue;
            }
            has_changed = true;
            if service == self.drain_key {
                self.apply_drain(row.as_ref());
            } else {
                let mode = row.as_deref().map(|row| mode(&service, row));
                info!(service, "{}", mode.as_ref().map_or("resumed".to_owned(), Mode::to_string));
                state.set_pause(&service, mode);
            }
            if let Some(row) = row {
                self.busy.insert(service.clone());
                self.rows.insert(service, row);
            } else {
                report.set_problem(Table::Pauses, &service, None);
                self.busy.remove(&service);
                self.rows.remove(&service);
            }
        }
        has_changed
    }

    fn note_host(&mut self, key: &str, row: Option<&String>, report: &mut PendingReport) {
        if let Some(drain) = row.map(|row| HostDrain::decode(row.as_bytes())).filter(HostDrain::is_drained) {
            self.drained_hosts.insert(key.to_owned(), drain.addresses);
        } else if self.drained_hosts.remove(key).is_some() {
            report.set_problem(Table::Pauses, key, None);
        }
    }

    fn apply_drain(&self, row: Option<&String>) {
        let drain = row.map(|row| HostDrain::decode(row.as_bytes())).filter(HostDrain::is_drained);
        let is_drained = drain.is_some();
        if is_drained != self.readiness.is_out() {
            info!(
                "this host is {}",
                if is_drained { "drained, so the balancer is not ready" } else { "resumed" }
            );
        }
        self.readiness.set_drain(drain.map(|drain| drain.min_unready()), Instant::now());
    }

    /// Applies the drains of hosts to expired instances.
    pub fn review(&self, state: &mut State) {
        self.drained_hosts.values().for_each(|addresses| state.forget_dropped_at(addresses));
    }

    /// Reports the requests that are still in flight. The workers must have the table of `state`.
    pub fn count(&mut self, state: &State, report: &mut PendingReport) {
        // An instance whose lease has expired has no barrier of its own, so that of its host's row must wait for it.
        let unregistered = |key: &String| {
            let id = state.busy_without_record(self.drained_hosts.get(key)?)?;
            Some(format!("requests in flight at {id}, which is no longer registered"))
        };
        for key in self.drained_hosts.keys().filter(|key| **key != self.drain_key) {
            let problem = unregistered(key).map(|reason| Problem { kind: ProblemKind::Pending, reason });
            report.set_problem(Table::Pauses, key, problem);
        }
        self.busy.retain(|service| {
            let reason = if *service == self.drain_key {
                self.readiness
                    .obstacle(Instant::now(), || state.longest_deadline())
                    .filter(|_| self.readiness.is_out())
                    .or_else(|| unregistered(service))
            } else {
                match state.enforce_pause(service) {
                    0 => None,
                    1 => Some("1 request in flight".to_owned()),
                    count => Some(format!("{count} requests in flight")),
                }
            };
            // Visitors may come back, and a repeated `hosts drain` must know that.
            let is_busy = reason.is_some() || (*service == self.drain_key && self.readiness.is_out());
            let problem = reason.map(|reason| Problem { kind: ProblemKind::Pending, reason });
            report.set_problem(Table::Pauses, service, problem);
            is_busy
        });
    }

    /// When [`PauseTracker::count`] is due again.
    pub fn next_recount(&self) -> Option<Instant> {
        let interval = |key: &String| if *key == self.drain_key { DRAIN_INTERVAL } else { RECOUNT_INTERVAL };
        self.busy.iter().map(interval).min().map(|interval| Instant::now() + interval)
    }
}

/// Reads a row. One that this version does not understand stops the service, which is what any row is meant to do.
fn mode(service: &str, row: &str) -> Mode {
    serde_json::from_str(row).unwrap_or_else(|error| {
        warn!(service, %error, "cannot read the service's pause; treating it as stopped");
        Mode::Stopped { message: String::new(), allow: Vec::new() }
    })
}
