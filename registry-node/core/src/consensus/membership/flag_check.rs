//! Finds flags that disagree with the stored membership. The membership always wins, because merging or splitting
//! clusters would lose writes, so the node raises an alarm that names the remedy.

use std::time::Duration;

use crate::{
    config::Origin,
    consensus::{member::Member, node::Node, types::Address},
};

/// Time after startup for a node to catch up, and for the leader to record its new addresses.
pub const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Describes the flags that disagree with the stored membership, if any do. `join_cluster` is the cluster id of
/// the node at the `--join` address.
pub fn flag_mismatch(node: &Node, caught_up: bool, join_cluster: Option<&str>) -> Option<String> {
    let (members, settled) = (node.members(), node.uptime() >= SETTLE_TIME);
    let mismatches = [
        // A lagging node may not have applied the latest membership changes yet.
        (settled || caught_up).then(|| members_mismatch(node, &members)).flatten(),
        join_mismatch(node, &members, join_cluster),
        settled.then(|| address_mismatch(node, &members)).flatten(),
    ];
    mismatches.into_iter().flatten().reduce(|all, next| format!("{all}. {next}"))
}

/// `--members` may omit members and list removed nodes, so that a replacement needs no restart of the other nodes.
fn members_mismatch(node: &Node, members: &[Member]) -> Option<String> {
    let Origin::Bootstrap(listed) = &node.settings().origin else { return None };
    // A removed node leaves the membership when the entry is appended, but is retired only when it is applied.
    if !node.is_membership_applied() {
        return None;
    }
    let actual = ids(members);
    let is_unknown = |id: &u64| !actual.contains(id) && node.retired_at(*id).is_none();
    let unknown: Vec<u64> = listed.keys().copied().filter(is_unknown).collect();
    (actual.contains(&node.id()) && !unknown.is_empty()).then(|| {
        format!(
            "--members lists the nodes {unknown:?}, but the data directory belongs to cluster {}, whose members are \
             {actual:?}. --members only creates a new cluster and does not merge clusters. Choose the cluster to keep, \
             start the other nodes with empty directories and --join, and add them with `registryctl cluster join` and \
             `cluster promote`. If this cluster is as intended, remove {unknown:?} from --members",
            node.settings().cluster_id
        )
    })
}

fn join_mismatch(node: &Node, members: &[Member], join_cluster: Option<&str>) -> Option<String> {
    let (Origin::Join(peer), Some(other)) = (&node.settings().origin, join_cluster) else {
        return None;
    };
    (other != &*node.settings().cluster_id).then(|| {
        format!(
            "--join {peer} is a node of cluster {other}, but the data directory belongs to cluster {}, whose members are \
             {:?}. To join, start this node with an empty directory and an id that cluster {other} has never used. To \
             stay in this cluster, remove --join",
            node.settings().cluster_id,
            ids(members)
        )
    })
}

fn address_mismatch(node: &Node, members: &[Member]) -> Option<String> {
    let recorded = members.iter().find(|member| member.id == node.id())?.address();
    let describe =
        |Address { name, peer, grpc, rest }: &Address| format!("{name:?} at {peer}, {grpc} and {rest}");
    (recorded != node.settings().own).then(|| {
        format!(
            "this node was started as {}, but the cluster has recorded it as {}. The leader records the change once it \
             can reach this node at the new peer address: give the other nodes that address in --members or \
             --peer-override, or restore the previous flags. On a host from `init` or `join`, run \
             `registryctl hosts address` instead",
            describe(&node.settings().own),
            describe(&recorded)
        )
    })
}

fn ids(members: &[Member]) -> Vec<u64> {
    members.iter().map(|member| member.id).collect()
}
