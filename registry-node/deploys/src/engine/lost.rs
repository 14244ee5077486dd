//! What a deploy does about the traffic that the registry no longer controls: that of lost balancers, and that to expired
//! instances.

use registry_catalog::deploys::DeployOutcome;

use super::{
    fleet::Fleet,
    record::{Deploy, DeployKind},
};
use crate::barriers::{State, absent_balancers};

impl Deploy {
    /// Returns whether it goes ahead whatever balancers are lost. A rollback always does.
    pub(super) fn ignores_lost(&self) -> bool {
        self.plan.ignores_lost || self.undoes > 0
    }
}

impl Fleet<'_> {
    /// Returns why `deploy` must not go ahead, if the balancers in one of `states` count as lost.
    pub fn objection(self, deploy: &Deploy, states: &[State]) -> Option<String> {
        if deploy.ignores_lost() {
            return None;
        }
        let lost = self.tracker.lost_balancers(self.service, states)?;
        let takes_part = self.present().filter(|it| deploy.concerns(it));
        let (workers, servers): (Vec<_>, Vec<_>) = takes_part.partition(|it| it.report.profile.worker);
        if deploy.workers || (servers.is_empty() && !workers.is_empty()) {
            return None;
        }
        lost.objection()
    }

    /// Adds to the notes of a deploy that ends the stopped balancers, and the expired instances that it has not replaced.
    pub fn note_unreplaced(self, deploy: &mut Deploy) {
        for balancer in absent_balancers(self.catalog) {
            if balancer.is_stopped && !deploy.workers {
                deploy.note(format!(
                    "the balancer of {} is stopped, and has not seen this change",
                    balancer.name
                ));
            }
        }
        let is_restarted =
            deploy.kind != DeployKind::Version && deploy.outcome == Some(DeployOutcome::Promoted);
        let winner = (!is_restarted).then(|| deploy.winner());
        let expired = self.tracker.expired_instances(self.service, winner);
        if !expired.is_empty() {
            deploy.note(format!(
                "balancers still serve expired instances that were not replaced (keepExpired): {}",
                Vec::from_iter(expired).join(", ")
            ));
        }
    }
}
