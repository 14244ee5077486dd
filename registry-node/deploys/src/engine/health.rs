//! What the leader does with the results of a supervisor's health checks. It stores them, and tells the supervisor whether
//! a failing copy still completes requests, which only the balancers know.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use failpoints::Bug;
use flux_records::supervision::Orders;
use registry_catalog::{Catalog, Command, InstanceId, Record, ServiceName, Status};

use super::supervisors::SupervisorReport;
use crate::traffic::{Activity, TrafficLog};

impl SupervisorReport {
    /// Returns the commands that bring the records up to date, each with its reason.
    pub fn health_updates(
        &self,
        catalog: &Catalog,
        service: &ServiceName,
        term: u64,
    ) -> Vec<(Command, String)> {
        let update = |(record, failure): (&Arc<Record>, Option<&str>)| {
            let command = catalog.own_failure_update(term, record, failure)?;
            Some((command, failure.unwrap_or("it passes its health check again").to_owned()))
        };
        self.checked(catalog, service).filter_map(update).collect()
    }

    /// Sets [`Orders::working`] and [`Orders::stalled`].
    pub fn add_activity(
        &self,
        orders: &mut Orders,
        (catalog, traffic): (&Catalog, &TrafficLog),
        service: &ServiceName,
        now: Instant,
    ) {
        let period = Duration::from_millis(self.state.hang_ms.into());
        let failing =
            self.checked(catalog, service).filter(|(_, failure)| failure.is_some() && !period.is_zero());
        for (record, _) in failing {
            let list = match traffic.activity(&record.spec, period, now) {
                Activity::Completes if failpoints::is(Bug::BusyCopyReplaced) => &mut orders.stalled,
                Activity::Completes => &mut orders.working,
                Activity::None if record.spec.status == Status::Up => &mut orders.stalled,
                Activity::None | Activity::Unknown => continue,
            };
            list.push(record.spec.id.to_string());
        }
    }

    /// Iterates over the records of the checked copies, each with its failure. The supervisor's grant covers only `service`.
    fn checked<'a>(
        &'a self,
        catalog: &'a Catalog,
        service: &'a ServiceName,
    ) -> impl Iterator<Item = (&'a Arc<Record>, Option<&'a str>)> {
        self.state.health.iter().filter_map(move |copy| {
            let record = catalog.get(&InstanceId::new(copy.id.as_str()).ok()?)?;
            (record.service() == service).then_some((record, copy.failure.as_deref()))
        })
    }
}
