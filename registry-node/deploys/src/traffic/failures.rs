//! Sums up the failed requests of one service, for its state.

use std::{collections::BTreeMap, time::Instant};

use registry_catalog::{Catalog, InstanceId, ServiceName};

use super::{NO_INSTANCE, Tally, TrafficLog};

/// The requests of the versions that still count.
#[derive(Debug, Default)]
pub(crate) struct Failures<'a> {
    /// Those of the last minute.
    pub total: Tally,
    /// The same by version, with [`NO_INSTANCE`].
    pub versions: Vec<(&'a str, Tally)>,
    /// The registered instances that are failing, or have failed each request of the last minute.
    pub instances: Vec<(&'a InstanceId, Tally)>,
    /// How many requests the instances have failed since their last success, within the history.
    pub in_a_row: u64,
}

impl Failures<'_> {
    /// Returns how many requests of the last minute have found no instance.
    pub fn refused(&self) -> u64 {
        self.versions
            .iter()
            .find(|(version, _)| *version == NO_INSTANCE)
            .map_or(0, |(_, tally)| tally.failures)
    }
}

/// Returns whether the failures of `version` count. They do not once its instances are gone, as after a rollback.
pub(super) fn is_current(catalog: &Catalog, service: &ServiceName, version: &str) -> bool {
    version == NO_INSTANCE || catalog.members(service).any(|record| record.spec.version == version)
}

impl TrafficLog {
    pub(crate) fn failures(&self, catalog: &Catalog, service: &ServiceName, now: Instant) -> Failures<'_> {
        let (step, mut failures, mut steps) = (self.step_at(now), Failures::default(), BTreeMap::new());
        for (label, version) in self.services.get(service).into_iter().flat_map(|known| &known.versions) {
            let recent = version.history.recent.total(step);
            let counts = version.total.failures == 0 || is_current(catalog, service, label);
            if counts || recent.failures == 0 {
                failures.total += recent;
                failures.versions.push((label, recent));
            }
            if counts && label != NO_INSTANCE {
                version.history.tallies().for_each(|(at, tally)| *steps.entry(at).or_default() += tally);
            }
            for (id, window) in version.instances.iter().filter(|_| recent.failures > 0) {
                let own = window.total(step);
                let is_registered = || catalog.get(id).is_some_and(|record| record.spec.version == **label);
                if (own.is_failing() || own.has_only_failures()) && is_registered() {
                    failures.instances.push((id, own));
                }
            }
        }
        let last = steps.into_values().rev().take_while(|tally: &Tally| tally.failures == tally.attempts);
        failures.in_a_row = last.map(|tally| tally.failures).sum();
        failures
    }

    /// Returns whether an earlier leader may have counted requests of `service`, and this one has counted none.
    pub(crate) fn lacks_counts(&self, service: &ServiceName) -> bool {
        self.lacks_past && !self.services.contains_key(service)
    }
}
