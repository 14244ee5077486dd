//! The gaps that a balancer begins by itself, because the catalog, the settings and the pauses arrive on separate streams.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long after a new catalog the settings may still be out of date.
const SETTINGS_LAG_MAX: Duration = Duration::from_secs(10);

/// How long requests wait for a catalog that is older than the end of their hold.
const CATALOG_LAG_MAX: Duration = Duration::from_secs(120);

/// The time that the instances of that catalog have for their first health check.
const FIRST_CHECK_TIME: Duration = Duration::from_secs(2);

/// The gaps, by service.
#[derive(Default)]
pub struct OwnGaps(BTreeMap<Arc<str>, Gap>);

struct Gap {
    /// The catalog revision that it waits for, and the end of that wait.
    awaited: Option<(u64, Instant)>,
    /// It lasts at least until then.
    end: Instant,
}

impl OwnGaps {
    /// Iterates over the services that have a gap.
    pub fn services(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys()
    }

    /// Begins a gap at a new catalog, in which the version on standby may be the only one left.
    pub fn await_settings(&mut self, service: &str, now: Instant) {
        self.begin(service, now).end = now + SETTINGS_LAG_MAX;
    }

    /// Continues a hold that has ended at the catalog revision `awaited`, which has the copies that it was waiting for.
    pub fn await_catalog(&mut self, service: &str, awaited: u64, now: Instant) {
        self.begin(service, now).awaited = Some((awaited, now + CATALOG_LAG_MAX));
    }

    fn begin(&mut self, service: &str, now: Instant) -> &mut Gap {
        self.0.entry(service.into()).or_insert(Gap { awaited: None, end: now })
    }

    /// Ends the gaps that are over, given the balancer's catalog `revision`. Returns whether there were any.
    pub fn review(&mut self, revision: u64, now: Instant) -> bool {
        let before = self.0.len();
        self.0.retain(|_, gap| {
            if gap.awaited.take_if(|(awaited, _)| *awaited <= revision).is_some() {
                gap.end = gap.end.max(now + FIRST_CHECK_TIME);
            }
            now < gap.end || gap.awaited.is_some_and(|(_, end)| now < end)
        });
        self.0.len() != before
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_lasts_until_both_the_catalog_and_the_settings_are_due() {
        let start = Instant::now();
        let has_gap = |gaps: &mut OwnGaps, revision, seconds| {
            gaps.review(revision, start + Duration::from_secs(seconds));
            gaps.services().next().is_some()
        };
        let mut gaps = OwnGaps::default();
        gaps.await_catalog("web", 9, start);
        gaps.await_settings("web", start);
        assert_eq!([60, 121].map(|seconds| has_gap(&mut gaps, 8, seconds)), [true, false]);

        gaps.await_settings("web", start);
        gaps.await_catalog("web", 9, start);
        assert_eq!([1, 9, 11].map(|seconds| has_gap(&mut gaps, 9, seconds)), [true, true, false]);
    }
}
