//! Interrupted membership changes, and the member limit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::Ordering,
    time::Duration,
};

use openraft::{ChangeMembers, EntryPayload, async_runtime::watch::WatchReceiver};
use registry_catalog::NAME_BYTES_MAX;
use registry_storage::ENTRY_BYTES_MAX;

use super::{
    super::{
        Address, Error, Member, Role, codec,
        types::{Entry, Membership},
    },
    id,
    trio::{Node, Trio, until},
};
use crate::config::MEMBERS_MAX;

/// Commits the first of the two steps in which an earlier release removes node `gone`.
async fn begin_removal(trio: &Trio, leader: &Node, gone: u64) {
    let raft = leader.consensus.0.node.raft();
    let current = raft.metrics().borrow_watched().membership_config.clone();
    let nodes: BTreeMap<u64, Address> = current.nodes().map(|(id, address)| (*id, address.clone())).collect();
    let voters = vec![current.voter_ids().collect(), trio.others(gone).map(|node| node.id).collect()];
    let joint = Membership::new(voters, nodes).expect("valid");
    raft.append_membership(joint, EntryPayload::Blank, []).await.expect("a quorum");
    until("the first step is taken", || leader.consensus.0.node.joint_config_log_id().is_some()).await;
}

/// A voter change can have two steps, and its caller may exit between them. Unless the leader completes the change, the
/// cluster needs a majority of the old voters forever, including removed ones.
#[tokio::test(start_paused = true)]
async fn interrupted_voter_change_is_completed() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let gone = trio.others(leader.id).next().expect("a follower").id;
    begin_removal(&trio, leader, gone).await;
    until("the second step is taken", || leader.consensus.0.node.joint_config_log_id().is_none()).await;
    let others: BTreeSet<u64> = trio.others(gone).map(|node| node.id).collect();
    assert_eq!(leader.consensus.0.node.voters(), others);
    assert_eq!(leader.consensus.members().iter().map(|member| member.id).collect::<BTreeSet<u64>>(), others);
}

#[tokio::test(start_paused = true)]
async fn leader_that_is_being_removed_starts_no_other_change() {
    let trio = Trio::start().await;
    trio.delay(Duration::from_millis(20));
    let leader = trio.leader().await;
    let (node, other) = (&leader.consensus.0.node, trio.others(leader.id).next().expect("a follower").id);
    begin_removal(&trio, leader, leader.id).await;
    let refused = leader.consensus.0.members.remove(other).await;
    assert!(matches!(refused, Err(Error::NoLeader)), "{refused:?}");
    let others: BTreeSet<u64> = trio.others(leader.id).map(|node| node.id).collect();
    until("only the leader is removed", || node.voters() == others).await;
}

#[tokio::test(start_paused = true)]
async fn removal_of_a_founding_node_raises_no_alarm() {
    let trio = Trio::start().await;
    trio.delay(Duration::from_millis(20));
    let leader = trio.leader().await;
    let (node, other) = (&leader.consensus.0.node, trio.others(leader.id).next().expect("a follower").id);
    let removed = until("the node is retired", || {
        assert_eq!(leader.consensus.alarm(), None);
        node.retired_at(other).is_some()
    });
    tokio::join!(leader.consensus.0.members.remove(other), removed).0.expect("a removal");
}

#[tokio::test(start_paused = true)]
async fn change_waits_for_the_first_entry_of_a_new_leader() {
    let trio = Trio::start().await;
    let old = trio.leader().await;
    let new = trio.others(old.id).next().expect("a follower");
    trio.nodes().for_each(|node| node.disk_ms.store(100, Ordering::Relaxed));
    let removal = async {
        until("the target leads", || new.leads() == Some(new.id)).await;
        new.consensus.remove(old.id).await
    };
    tokio::join!(old.consensus.transfer(Some(new.id)), removal).1.expect("a removal");
}

/// Returns an address with all fields at their maximum length.
fn longest() -> Address {
    let name = "x".repeat(NAME_BYTES_MAX);
    let url = format!("http://{}", &name["http://".len()..]);
    let address = Address { name, peer: url.clone(), grpc: url.clone(), rest: url };
    address.validate().expect("no longer than allowed");
    address
}

#[tokio::test(start_paused = true)]
async fn full_cluster_rejects_new_members() {
    let trio = Trio::start().await;
    let leader = &trio.leader().await.consensus;
    let add = async |id| leader.add_learner(Member::new(id, longest(), Role::Learner)).await;
    let last = MEMBERS_MAX as u64;
    for id in 4..=last {
        add(id).await.expect("the cluster is below the limit");
    }
    let refused = add(last + 1).await;
    assert!(matches!(&refused, Err(Error::Refused { why }) if why.contains("32 members")), "{refused:?}");
    add(last).await.expect("the node is already a member");
    assert_eq!(leader.members().len(), MEMBERS_MAX);

    // A cluster that grew beyond the limit in an older version keeps its members.
    let more = ChangeMembers::AddNodes(BTreeMap::from([(last + 1, longest())]));
    leader.0.node.raft().change_membership(more, false).await.expect("a quorum");
    add(last + 1).await.expect("the node is already a member");
    assert!(matches!(add(last + 2).await, Err(Error::Refused { .. })));
}

/// Otherwise the old address would be kept silently, and the peers would keep connecting to it.
#[tokio::test(start_paused = true)]
async fn member_cannot_be_added_with_different_address() {
    let trio = Trio::start().await;
    let leader = &trio.leader().await.consensus;
    let add = async |address| leader.add_learner(Member::new(4, address, Role::Learner)).await;
    add(longest()).await.expect("a quorum");
    add(longest()).await.expect("adding the same address is idempotent");
    let moved = add(Address { peer: "http://elsewhere:1".into(), ..longest() }).await;
    assert!(matches!(&moved, Err(Error::Refused { why }) if why.contains("cluster replace 4")), "{moved:?}");
}

/// The entry must fit twice over, even for a joint membership in which all members vote.
#[test]
fn largest_membership_fits_in_one_entry() {
    let nodes: BTreeMap<u64, Address> = (1..=MEMBERS_MAX as u64).map(|id| (id, longest())).collect();
    let voters: BTreeSet<u64> = nodes.keys().copied().collect();
    let members = Membership::new(vec![voters.clone(), voters], nodes).expect("valid");
    let entry = Entry { log_id: id(1, 1, 1), payload: EntryPayload::Membership(members) };
    let bytes = codec::encode_entry(&entry).len();
    assert!(2 * bytes <= ENTRY_BYTES_MAX, "{bytes} bytes");
}
