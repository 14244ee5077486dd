//! Remembers the supervisors that have exited with their program, which can no longer report why.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use flux_records::{
    PlacementRow,
    supervision::{CopyState, RESTARTS_PERIOD},
};
use registry_catalog::{Catalog, ServiceName, tables::Table};

use super::supervisors::SupervisorReport;

/// The maximum number of hosts with an exit, over all services. Each takes up to 10 KiB.
const HOSTS_MAX: usize = 1_000;
/// The maximum number of exits that are counted for one host.
const TIMES_MAX: usize = 100;

/// The last exit of a service's supervisor on one host.
#[derive(Debug, Default)]
pub(crate) struct Exit {
    supervisor: String,
    /// How its program has ended, such as `exited with 3`.
    pub detail: String,
    /// The program's last lines.
    pub output: String,
    /// When supervisors have exited there within [`RESTARTS_PERIOD`], oldest first.
    pub times: VecDeque<Duration>,
}

/// The exits by service and host.
#[derive(Debug, Default)]
pub(super) struct Exits(BTreeMap<(ServiceName, String), Exit>);

impl Exits {
    pub fn hear(&mut self, service: &ServiceName, report: &SupervisorReport, now: Duration) {
        if !report.leaving {
            return;
        }
        let key = (service.clone(), report.host.clone());
        let failed = report.copies.iter().find(|copy| copy.state == CopyState::Failed);
        let Some(failed) = failed.filter(|_| report.gave_up) else {
            self.0.remove(&key);
            return;
        };
        if self.0.len() == HOSTS_MAX && !self.0.contains_key(&key) {
            return;
        }
        let exit = self.0.entry(key).or_default();
        if exit.supervisor != report.id {
            exit.supervisor.clone_from(&report.id);
            exit.detail.clone_from(&failed.detail);
            exit.output.clone_from(&report.state.output);
            exit.times.push_back(now);
            if exit.times.len() > TIMES_MAX {
                exit.times.pop_front();
            }
        }
    }

    /// Forgets the old exits, apart from those that explain why a placement is still silent.
    pub fn expire(&mut self, catalog: &Catalog, reports: impl Fn(&ServiceName, &str) -> bool, now: Duration) {
        self.0.retain(|(service, host), exit| {
            while exit.times.pop_front_if(|at| now >= *at + RESTARTS_PERIOD).is_some() {}
            let is_placed =
                || catalog.table(Table::Placements).get(&PlacementRow::key(service.as_str(), host)).is_some();
            !exit.times.is_empty() || (is_placed() && !reports(service, host))
        });
    }

    /// Iterates over the exits of one service, each with its host.
    pub fn of<'a>(&'a self, service: &'a ServiceName) -> impl Iterator<Item = (&'a str, &'a Exit)> {
        let from = self.0.range((service.clone(), String::new())..);
        from.take_while(move |((of, _), _)| of == service).map(|((_, host), exit)| (host.as_str(), exit))
    }

    pub fn services(&self) -> impl Iterator<Item = &ServiceName> {
        self.0.keys().map(|(service, _)| service)
    }
}
