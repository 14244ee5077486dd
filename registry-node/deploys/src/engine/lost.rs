//! What a deploy does about the traffic that the registry no longer controls: that of lost balancers, and that to expired
//! instances.

use std::collections::BTreeMap;

use failpoints::Bug;
use flux_records::supervision::CopyState;
use registry_catalog::deploys::DeployOutcome;

use super::{
    fleet::Fleet,
    record::{Deploy, DeployKind},
};
use crate::barriers::{State, absent_balancers};

/// The most hosts that a note names.
const NAMED_MAX: usize = 4;

impl Deploy {
    /// Returns whether it goes ahead whatever balancers are lost. A rollback always does.
    pub(super) fn ignores_lost(&self) -> bool {
        self.plan.ignores_lost || self.undoes > 0
    }
}

impl Fleet<'_> {
    /// Returns why `deploy` must not go ahead, if the balancers in one of `states` count as lost.
    pub fn objection(self, deploy: &Deploy, states: &[State]) -> Option<String> {
        if deploy.ignores_lost() || failpoints::is(Bug::LostBalancerIgnored) {
            return None;
        }
        let lost = self.tracker.lost_balancers(self.service, states)?;
        let takes_part = self.present().filter(|it| deploy.concerns(it));
        let (workers, servers): (Vec<_>, Vec<_>) = takes_part.partition(|it| it.report.profile.worker);
        if deploy.workers || (servers.is_empty() && !workers.is_empty()) {
            return None;
        }
        let stops_first = deploy.plan.stop_first || servers.iter().any(|it| it.report.profile.stop_first);
        let cannot_keep = match servers.iter().find(|it| !it.report.state.can_keep) {
            // A first version replaces nothing.
            _ if deploy.is_first() => None,
            _ if stops_first => Some("--stop-first stops them".to_owned()),
            Some(it) => Some(format!("the supervisor on {} has a fixed port", it.report.host)),
            None => None,
        };
        lost.objection(cannot_keep.as_deref())
    }

    /// Adds to the notes of a deploy that ends the stopped balancers, the copies that are kept, and the expired instances
    /// that it has not replaced.
    pub fn note_unreplaced(self, deploy: &mut Deploy) {
        for balancer in absent_balancers(self.catalog) {
            if balancer.is_stopped && !deploy.workers {
                deploy.note(format!(
                    "the balancer of {} is stopped, and has not seen this change",
                    balancer.name
                ));
            }
        }
        // One note stands for all hosts, because a deploy has room for only a few.
        let mut keepers = BTreeMap::<String, Vec<&str>>::new();
        for supervisor in self.present() {
            for kept in supervisor.report.copies.iter().filter(|copy| copy.state == CopyState::Kept) {
                keepers.entry(kept.describe_kept()).or_default().push(&supervisor.report.host);
            }
        }
        for (kept, mut hosts) in keepers {
            hosts.sort_unstable();
            let subject = match hosts.len() {
                1 => format!("{} keeps", hosts[0]),
                2..=NAMED_MAX => format!("each of {} keeps", hosts.join(", ")),
                count => format!("each of {count} hosts keeps"),
            };
            deploy.note(format!(
                "{subject} {kept}, until the drain is confirmed or `registryctl balancers remove` is run"
            ));
        }
        let is_restarted =
            deploy.kind != DeployKind::Version && deploy.outcome == Some(DeployOutcome::Promoted);
        let winner = Some(deploy.winner()).filter(|_| !is_restarted);
        let expired = self.tracker.expired_instances(self.service, winner);
        if !expired.is_empty() {
            deploy.note(format!(
                "balancers still serve expired instances that were not replaced (keepExpired): {}",
                Vec::from_iter(expired).join(", ")
            ));
        }
    }
}
