//! Decides from counts of requests whether the new version is worse than the old one, or clearly better.
//!
//! Each rule has two levels. *Proof* rolls a deploy back. *Doubt* needs far less, and only keeps it from going on.
//! `lead` has the rules for an old version that fails.

mod failures;
mod lead;
mod likelihood;
mod measured;
mod statuses;
mod warm_up;

use failpoints::Bug;

use self::likelihood::{PROOF, SUSPICION, above, is_above};
pub(super) use self::{
    measured::{KINDS, Measured, OTHER, SAFE},
    warm_up::{WARM_UP, WarmUp},
};
use super::record::Deploy;

/// The fraction of requests that may be slower than a p95.
pub(super) const SLOW_SHARE: f64 = 0.05;

/// A reason to think that the new version is worse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Doubt {
    /// The kind of request whose successes can remove it.
    pub kind: usize,
    pub evidence: String,
}

impl Measured {
    /// Returns the evidence if the new version is worse in the current stage of `deploy`. `period` is 0 if these are all
    /// its counts, and otherwise numbers the part of it that they cover. Each further part needs more proof, so that the
    /// risks of all add up to that of one test.
    pub fn proof(&self, deploy: &Deploy, period: u32) -> Option<String> {
        let needed = PROOF + (f64::from(period) * (f64::from(period) + 1.0)).max(1.0).ln();
        let of_kind = |kind| {
            // One period may have nothing but a scanner's requests.
            let of_statuses = || statuses::proof(self, deploy, kind, needed, period == 0);
            failures::proof(self, deploy, kind, needed).or_else(of_statuses)
        };
        let is_slow = is_above(self.timed, SLOW_SHARE, needed)
            || failpoints::is(Bug::GoodReleaseRejected) && self.new[SAFE].attempts > 0;
        let of_latency =
            || is_slow.then(|| format!("{}, so its p95 is above that limit", self.latency(deploy)));
        KINDS.into_iter().find_map(of_kind).or_else(of_latency)
    }

    /// Returns why the new version looks worse in the current stage of `deploy`, if it does.
    pub fn doubt(&self, deploy: &Deploy) -> Option<Doubt> {
        let of_kind = |kind| {
            let evidence =
                failures::doubt(self, deploy, kind).or_else(|| statuses::doubt(self, deploy, kind))?;
            Some(Doubt { kind, evidence })
        };
        let kind = if self.new[SAFE].attempts > 0 { SAFE } else { OTHER };
        let is_slow = above(self.timed, SLOW_SHARE) >= SUSPICION;
        let of_latency = || is_slow.then(|| Doubt { kind, evidence: self.latency(deploy) });
        KINDS.into_iter().find_map(of_kind).or_else(of_latency)
    }

    fn latency(&self, deploy: &Deploy) -> String {
        let (to, limit_ms, timed) = (deploy.names().1, deploy.plan.max_latency_ms, self.timed);
        format!("{to} took over {limit_ms} ms for {} of {} requests", timed.failures, timed.attempts)
    }
}
