//! The counts of both versions in one period, and what a deploy keeps of them.

use std::{ops::AddAssign, time::Duration};

use flux_records::observations::{Observations, Responses};
use registry_catalog::deploys::Phase;

use crate::{
    engine::{record::Deploy, sides::Side},
    traffic::{Counts, Tally},
};

/// The indexes of the two kinds of requests.
pub const SAFE: usize = 0;
pub const OTHER: usize = 1;
pub const KINDS: [usize; 2] = [SAFE, OTHER];

/// A stage with fewer requests on the old version, and no failure, adds to the baseline instead of replacing it.
const BASELINE_MIN: u64 = 20;

/// The requests of both versions in one period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// The safe and the other requests of the old version.
    pub old: [Tally; 2],
    pub new: [Tally; 2],
    /// The safe requests that the new version failed, at the old one.
    pub repeated: Tally,
    /// The new version's requests, of which those above the latency limit count as failed. Empty without a limit.
    pub timed: Tally,
    pub old_responses: [Responses; 2],
    /// Those of the new version.
    pub observed: Observations,
    /// The slowness of copies that were warming up, which the fields above leave out.
    pub cold: [Responses; 2],
    pub cold_timed: Tally,
}

impl Measured {
    /// Converts the counts of one instance.
    pub fn of(deploy: &Deploy, side: Option<Side>, counts: &Counts) -> Measured {
        let kinds = [counts.safe, counts.other];
        let mut observed = counts.observations.as_deref().copied().unwrap_or_default();
        if deploy.plan.allow_status_change {
            let responses = observed.responses.map(|it| Responses {
                succeeded: it.succeeded + it.redirected + it.refused,
                redirected: 0,
                refused: 0,
                ..it
            });
            observed = Observations { responses, ..Observations::default() };
        }
        if side == Some(Side::New) {
            let limit = Duration::from_millis(deploy.plan.max_latency_ms.into());
            let timed = match limit.is_zero() {
                true => Tally::default(),
                false => {
                    Tally { attempts: counts.latency.count(), failures: counts.latency.slower_than(limit) }
                }
            };
            Measured { new: kinds, timed, observed, ..Measured::default() }
        } else if side == Some(Side::Old) {
            Measured {
                old: kinds,
                repeated: counts.repeated,
                old_responses: observed.responses,
                ..Measured::default()
            }
        } else {
            Measured::default()
        }
    }

    /// Returns all requests of the old and of the new version.
    pub fn totals(&self) -> (Tally, Tally) {
        (self.old[SAFE] + self.old[OTHER] + self.repeated, self.new[SAFE] + self.new[OTHER])
    }

    /// Returns the responses of the old and of the new version in all stages so far.
    pub fn so_far(&self, deploy: &Deploy, kind: usize) -> (Responses, Responses) {
        let (mut old, mut new) = (deploy.findings.old[kind], deploy.findings.new[kind]);
        old += self.old_responses[kind];
        new += self.observed.responses[kind];
        new += self.cold[kind];
        (old, new)
    }

    /// Stores the totals of the current stage in `deploy`, and what later stages are compared with.
    pub fn close_stage(&self, deploy: &mut Deploy) {
        for kind in KINDS {
            let old = self.old[kind];
            if old_gets(deploy, kind) {
                let adds = old.attempts < BASELINE_MIN && old.failures == 0;
                deploy.baseline[kind] = if adds { deploy.baseline[kind] + old } else { old };
            }
            (deploy.findings.old[kind], deploy.findings.new[kind]) = self.so_far(deploy, kind);
        }
        deploy.findings.doubted = [false; 2];
        if let Some(stage) = deploy.stages.last_mut() {
            (stage.old, stage.new) = self.totals();
        }
    }
}

impl AddAssign for Measured {
    fn add_assign(&mut self, other: Measured) {
        for kind in KINDS {
            self.old[kind] += other.old[kind];
            self.new[kind] += other.new[kind];
            self.old_responses[kind] += other.old_responses[kind];
            self.cold[kind] += other.cold[kind];
        }
        self.repeated += other.repeated;
        self.timed += other.timed;
        self.observed += other.observed;
        self.cold_timed += other.cold_timed;
    }
}

/// Returns whether the old version has a share of this kind of request in the current stage.
pub fn old_gets(deploy: &Deploy, kind: usize) -> bool {
    let stage = deploy.stage();
    match deploy.is_renewal() {
        true => !deploy.plan.stop_first || stage.phase == Phase::Starting,
        false => stage.share < 100 || (stage.phase == Phase::Trial && kind == OTHER),
    }
}

/// Returns the end of a sentence about this kind of request.
pub fn which(kind: usize) -> &'static str {
    if kind == OTHER { " (requests other than GET and HEAD)" } else { "" }
}
