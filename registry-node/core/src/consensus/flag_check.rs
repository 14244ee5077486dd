//! Finds flags that disagree with the stored membership. The membership always wins, because merging or splitting
//! clusters would lose writes, so the node raises an alarm that names the remedy.

use std::time::Duration;

use super::{Consensus, status::Member, types::Address};
use crate::config::Origin;

/// Time after startup for a node to catch up, and for the leader to record its new addresses.
pub const SETTLE_TIME: Duration = Duration::from_secs(5);

impl Consensus {
    /// Describes the flags that disagree with the stored membership, if any do.
    pub(super) fn flag_mismatch(&self) -> Option<String> {
        let (members, settled) = (self.members(), self.0.started.elapsed() >= SETTLE_TIME);
        let mismatches = [
            // A lagging node may not have applied the latest membership changes yet.
            (settled || self.caught_up().is_ok()).then(|| self.members_mismatch(&members)).flatten(),
            self.join_mismatch(&members),
            settled.then(|| self.address_mismatch(&members)).flatten(),
        ];
        mismatches.into_iter().flatten().reduce(|all, next| format!("{all}. {next}"))
    }

    /// `--members` may omit members and list removed nodes, so that a replacement needs no restart of the other nodes.
    fn members_mismatch(&self, members: &[Member]) -> Option<String> {
        let Origin::Bootstrap(listed) = &self.0.origin else { return None };
        let actual = ids(members);
        let is_unknown = |id: &u64| !actual.contains(id) && self.retired_at(*id).is_none();
        let unknown: Vec<u64> = listed.keys().copied().filter(is_unknown).collect();
        (actual.contains(&self.0.id) && !unknown.is_empty()).then(|| {
            format!(
                "--members lists the nodes {unknown:?}, but the data directory belongs to cluster {}, whose members are \
                 {actual:?}. --members only creates a new cluster and does not merge clusters. Choose the cluster to keep, \
                 start the other nodes with empty directories and --join, and add them with `registryctl cluster join` and \
                 `cluster promote`. If this cluster is as intended, remove {unknown:?} from --members",
                self.0.cluster_id
            )
        })
    }

    fn join_mismatch(&self, members: &[Member]) -> Option<String> {
        let (Origin::Join(peer), Some(other)) = (&self.0.origin, self.0.probes.join_cluster()) else {
            return None;
        };
        (other != &*self.0.cluster_id).then(|| {
            format!(
                "--join {peer} is a node of cluster {other}, but the data directory belongs to cluster {}, whose members are \
                 {:?}. To join, start this node with an empty directory and an id that cluster {other} has never used. To \
                 stay in this cluster, remove --join",
                self.0.cluster_id,
                ids(members)
            )
        })
    }

    fn address_mismatch(&self, members: &[Member]) -> Option<String> {
        let recorded = members.iter().find(|member| member.id == self.0.id)?.address();
        let describe =
            |Address { name, peer, grpc, rest }: &Address| format!("{name:?} at {peer}, {grpc} and {rest}");
        (recorded != self.0.own).then(|| {
            format!(
                "this node was started as {}, but the cluster has recorded it as {}. The leader records the change once it \
                 can reach this node at the new peer address: give the other nodes that address in --members or \
                 --peer-override, or restore the previous flags",
                describe(&self.0.own),
                describe(&recorded)
            )
        })
    }
}

fn ids(members: &[Member]) -> Vec<u64> {
    members.iter().map(|member| member.id).collect()
}
