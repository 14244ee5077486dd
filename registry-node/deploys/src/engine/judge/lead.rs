//! The rules for an old version that fails more than the new one, as it does after a migration that has broken it.

use registry_catalog::deploys::Phase;

use super::{
    likelihood::{excess, penalty},
    measured::{KINDS, Measured, OTHER, SAFE, old_gets},
};
use crate::{
    engine::record::{Deploy, Lead},
    traffic::Tally,
};

/// ln(1/α) for α = 1/100. That is less than a rollback needs, because taking an equal version for a better one does no harm,
/// and each request that the judge waits for costs about nine failed ones.
const LEAD: f64 = 4.6;

impl Measured {
    /// Returns the evidence if the old version clearly fails a kind of request in this stage, and nothing suggests that the
    /// new one is worse.
    pub fn lead(&self, deploy: &Deploy) -> Option<Lead> {
        let compared = KINDS.into_iter().filter(|kind| old_gets(deploy, *kind));
        let mut samples = compared.map(|kind| Lead { old: self.old[kind], new: self.new[kind] });
        samples
            .find(|sample| sample.is_clear() && sample.new.failure_share() < Tally::FAILING_SHARE)
            .filter(|_| self.doubt(deploy).is_none())
    }

    /// Returns the evidence if a rollback would make more requests fail than the new version does.
    pub fn cost_of_rollback(&self, deploy: &Deploy) -> Option<Lead> {
        let mut all = Lead { old: self.old[SAFE] + self.old[OTHER], new: self.totals().1 };
        if deploy.findings.lead.is_some() {
            for stage in deploy.stages.iter().filter(|stage| stage.phase != Phase::Starting) {
                all.old += stage.old;
                all.new += stage.new;
            }
        } else if !KINDS.into_iter().any(|kind| old_gets(deploy, kind)) {
            return None;
        }
        // A page that only the old version serves is as bad as an error.
        let sampled = self.observed.served + self.observed.lost;
        let lost = Tally { attempts: sampled, failures: self.observed.lost };
        (all.is_clear() && lost.failure_share() < all.old.failure_share()).then_some(all)
    }
}

impl Lead {
    fn is_clear(&self) -> bool {
        let Lead { old, new } = *self;
        old.is_failing() && excess(old, new, 0.0) - penalty(old) - penalty(new) >= LEAD
    }

    /// Compares the versions in words.
    pub(in crate::engine) fn describe(&self, deploy: &Deploy) -> String {
        let ((from, to), Lead { old, new }) = (deploy.names(), self);
        format!(
            "{from} failed {} of {} requests, {to} {} of {}",
            old.failures, old.attempts, new.failures, new.attempts
        )
    }
}
