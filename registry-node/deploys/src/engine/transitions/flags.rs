//! Adapts a deploy to how the hosts run the service, and finds the flags that they cannot honour.

use std::sync::Arc;

use flux_records::{standby, supervision::Checks};
use registry_catalog::Record;

use crate::engine::{
    fleet::Fleet,
    record::{DURATION_MAX, Deploy, DeployPlan},
    supervisors::SUPERVISOR_ID_KEY,
};

/// Adapts the deploy of a new version, or refuses it.
pub(super) fn fit(deploy: &mut Deploy, fleet: Fleet<'_>) -> Result<(), String> {
    let (service, profiles) = (fleet.service, fleet.profiles());
    deploy.workers = !profiles.is_empty() && profiles.iter().all(|it| it.worker);
    let plan = &mut deploy.plan;
    plan.stop_first |= profiles.iter().any(|it| it.stop_first);
    let can_stay = !plan.stop_first && !profiles.iter().any(|profile| profile.worker);
    // A rollback is meant to stop the version that it replaces.
    if can_stay && plan.standby_ms == 0 && !plan.declines_standby && deploy.undoes == 0 {
        plan.standby_ms = default_standby_ms(fleet, &deploy.from);
    }
    if plan.standby_ms > 0 && !can_stay {
        let why = if plan.stop_first { "--stop-first stops it" } else { "a worker would keep taking jobs" };
        return Err(format!("the old version of {service} cannot stay, because {why}: leave out --standby"));
    }
    deploy.flag_for_requests(fleet).or_else(|| deploy.flag_for_supervisors(fleet)).map_or(Ok(()), Err)?;
    let plan = &mut deploy.plan;
    if deploy.from.is_empty() {
        // There is nothing to compare with, to stop or to return to.
        (plan.hold_ms, plan.standby_ms, plan.stop_first) = (0, 0, false);
    }
    if deploy.workers && profiles.iter().all(|profile| profile.job) {
        // The new version of a job runs only once it is recorded, so a hold would show nothing.
        plan.hold_ms = 0;
    }
    if deploy.is_direct() {
        (deploy.plan.steps, deploy.plan.pin) = (vec![100], false);
    }
    Ok(())
}

/// Returns the longest standby that an instance of `version` asks for.
fn default_standby_ms(fleet: Fleet<'_>, version: &str) -> u32 {
    let instances = fleet.catalog.members(fleet.service).filter(|record| record.spec.version == version);
    let wanted =
        instances.filter_map(|record| standby::from_label(record.spec.metadata.get(standby::STANDBY_KEY)?));
    wanted.max().unwrap_or_default().min(DURATION_MAX).as_millis() as u32
}

impl Deploy {
    fn has_paths(&self) -> bool {
        matches!(&self.plan.checks, Checks::Paths(paths) if !paths.is_empty())
    }

    /// Returns why a flag of this renewal cannot be honoured, if one cannot.
    pub(in crate::engine) fn unhonoured_flag(&self, fleet: Fleet<'_>) -> Option<String> {
        let of_shares = self.flag_for_shares().map(|flag| {
            format!("{flag} needs a new version, because the balancers tell copies apart by it: push a new tag, or leave out the flag")
        });
        let of_supervisors = || self.flag_for_supervisors(fleet).filter(|_| self.stops_all_first());
        of_shares.or_else(|| self.flag_for_requests(fleet)).or_else(of_supervisors)
    }

    fn flag_for_shares(&self) -> Option<&'static str> {
        let has_steps = self.plan.steps != [100] && self.plan.steps != DeployPlan::default().steps;
        [(has_steps, "--steps"), (self.plan.standby_ms > 0, "--standby")]
            .into_iter()
            .find(|it| it.0)
            .map(|it| it.1)
    }

    fn flag_for_requests(&self, fleet: Fleet<'_>) -> Option<String> {
        (self.workers && (self.has_paths() || self.plan.min_requests > 0 || self.plan.max_latency_ms > 0)).then(|| {
            format!("{} is a worker, which gets no requests: leave out --check, --min-requests and --max-latency", fleet.service)
        })
    }

    fn flag_for_supervisors(&self, fleet: Fleet<'_>) -> Option<String> {
        let is_foreign = |record: &&Arc<Record>| {
            let is_fixed = || fleet.present().any(|it| self.concerns(it) && it.owns(record));
            record.spec.version == self.from
                && record.spec.metadata.get(SUPERVISOR_ID_KEY).is_none()
                && !is_fixed()
        };
        let needs_supervisors = self.plan.stop_first || (self.has_paths() && fleet.profiles().is_empty());
        let record = fleet.catalog.members(fleet.service).filter(|_| needs_supervisors).find(is_foreign)?;
        let (id, flag) = (&record.spec.id, if self.plan.stop_first { "--stop-first" } else { "--check" });
        Some(format!("{flag} does not reach instance {id}: run it with `registryctl run --follow`"))
    }
}
