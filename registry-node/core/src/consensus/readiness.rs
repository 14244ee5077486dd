//! Explains why a running node is not ready, and what the operator can do about it.

use super::{Consensus, error::Error};
use crate::config::Origin;

impl Consensus {
    /// Fails if this node was started with `--join` and no leader has contacted it yet.
    pub(super) fn check_added(&self) -> Result<(), Error> {
        if !matches!(self.0.origin, Origin::Join(_)) || self.is_initialised() {
            return Ok(());
        }
        let (id, cluster, rest) = (self.0.id, &self.0.cluster_id, &self.0.own.rest);
        Err(Error::NotReady {
            why: format!(
                "node {id} is waiting to be added to cluster {cluster}: run `registryctl cluster join {rest}` or \
                 `registryctl cluster replace OLD {rest}`. If that is done, check that the leader can reach {}",
                self.0.own.peer
            ),
        })
    }

    /// Returns whether this node has not heard from a leader, or as the leader from a quorum, for longer than an
    /// election takes.
    pub fn is_out_of_contact(&self) -> bool {
        self.age(&self.leader_state()) > 2 * self.election_max()
    }

    /// Adds the likely cause and its remedy to `symptom`, the reason why a linearizable read fails.
    pub fn explain_not_ready(&self, symptom: String) -> String {
        if self.check_serving().is_err() {
            return symptom; // it already names the cause
        }
        let causes = [self.unreachable_members(), self.flag_mismatch()];
        causes.into_iter().flatten().fold(symptom, |all, cause| format!("{all}; {cause}"))
    }

    /// Describes the members that this node cannot reach, if there are any.
    pub(super) fn unreachable_members(&self) -> Option<String> {
        let unreachable = self.0.probes.unreachable();
        (!unreachable.is_empty()).then(|| {
            format!(
                "{}. Start these nodes, or give every node their new peer addresses in --members or --peer-override. If a \
                 majority is permanently lost, see `registry-node recover --help`",
                unreachable.join("; ")
            )
        })
    }
}
