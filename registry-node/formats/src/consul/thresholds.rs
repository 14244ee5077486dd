//! How many consecutive results of a probe change the status of its check.

use std::sync::Arc;

use registry_catalog::{Check, Health, Spec};

use super::attribute;

/// A check's `SuccessBeforePassing`, `FailuresBeforeWarning` and `FailuresBeforeCritical`. 0 means not given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Thresholds {
    pub(super) passing: u16,
    pub(super) warning: u16,
    pub(super) critical: u16,
}

impl Thresholds {
    /// Returns the thresholds of the check `id` of `spec`.
    pub fn of(spec: &Spec, id: &str) -> Thresholds {
        let stored = spec.foreign.as_ref().and_then(|foreign| foreign.attributes.get(&key(id)));
        let mut counts = stored.unwrap_or_default().split(' ').map(|count| count.parse().unwrap_or(0));
        let [passing, warning, critical] = [(); 3].map(|()| counts.next().unwrap_or(0));
        Thresholds { passing, warning, critical }
    }

    /// Makes these the thresholds of the check `id` of `spec`.
    pub fn store(self, spec: &mut Spec, id: &str) {
        let Some(foreign) = spec.foreign.as_mut().map(Arc::make_mut) else { return };
        let (key, value) = (key(id), format!("{} {} {}", self.passing, self.warning, self.critical));
        let own = (self != Thresholds::default()).then_some((key.as_str(), value.as_str()));
        foreign.attributes =
            foreign.attributes.iter().filter(|(other, _)| *other != key).chain(own).collect();
    }
}

fn key(id: &str) -> String {
    format!("{}{id}", attribute::THRESHOLDS)
}

/// The consecutive results of one check's probes.
#[derive(Debug)]
pub struct Streak {
    thresholds: Thresholds,
    successes: u16,
    failures: u16,
    status: Health,
}

impl Streak {
    /// Starts counting for `check` of `spec`.
    pub fn new(spec: &Spec, check: &Check) -> Streak {
        Streak {
            thresholds: Thresholds::of(spec, &check.id),
            successes: 0,
            failures: 0,
            status: check.health,
        }
    }

    /// Counts a result, and returns the status to record, if any. As in Consul, a warning counts as a success.
    pub fn count(&mut self, result: Health) -> Option<Health> {
        let Thresholds { passing, warning, critical } = self.thresholds;
        self.status = if result == Health::Critical {
            (self.successes, self.failures) = (0, self.failures.saturating_add(1));
            if self.failures >= critical {
                Health::Critical
            } else if warning > 0 && self.failures >= warning {
                // A failure must not return a critical instance to service.
                self.status.max(Health::Warning)
            } else {
                return None;
            }
        } else {
            (self.successes, self.failures) = (self.successes.saturating_add(1), 0);
            (self.successes >= passing).then_some(result)?
        };
        Some(self.status)
    }
}
