//! Changes of members whose caller is gone, and as many members as there can be.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::{ChangeMembers, EntryPayload};
use registry_catalog::NAME_BYTES_MAX;
use registry_storage::ENTRY_BYTES_MAX;

use super::{
    super::{
        Address, Error, Member, Role, codec,
        types::{Entry, Membership},
    },
    id,
    trio::{Trio, until},
};
use crate::config::MEMBERS_MAX;

/// Voters change in two steps. Whoever began may die between them, and then nobody is left to take the second: a
/// majority of the old voters would be needed for ever, also of those that are gone for good.
#[tokio::test(start_paused = true)]
async fn a_change_of_voters_that_was_left_halfway_is_completed() {
    let trio = Trio::start().await;
    // Nothing is committed while the caller is still there.
    trio.delay(Duration::from_millis(20));
    let leader = trio.leader().await;
    let gone = trio.others(leader.id).next().expect("two others").id;
    tokio::select! {
        outcome = leader.consensus.remove(gone) => panic!("it was to be left halfway: {outcome:?}"),
        () = until("the first step is taken", || leader.consensus.halfway().is_some()) => {}
    }
    until("the second step is taken", || leader.consensus.halfway().is_none()).await;
    let others: BTreeSet<u64> = trio.others(gone).map(|node| node.id).collect();
    assert_eq!(leader.consensus.voters(), others);
    assert_eq!(leader.consensus.members().iter().map(|member| member.id).collect::<BTreeSet<u64>>(), others);
}

/// With texts as long as they may be.
fn longest() -> Address {
    let name = "x".repeat(NAME_BYTES_MAX);
    let url = format!("http://{}", &name["http://".len()..]);
    let address = Address { name, peer: url.clone(), grpc: url.clone(), rest: url };
    address.validate().expect("no longer than allowed");
    address
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_full_takes_nobody_else() {
    let trio = Trio::start().await;
    let leader = &trio.leader().await.consensus;
    let add = async |id| leader.add_learner(Member::new(id, longest(), Role::Learner)).await;
    let last = MEMBERS_MAX as u64;
    for id in 4..=last {
        add(id).await.expect("there is a place");
    }
    let refused = add(last + 1).await;
    assert!(matches!(&refused, Err(Error::Refused { why }) if why.contains("32 members")), "{refused:?}");
    add(last).await.expect("it is one of them");
    assert_eq!(leader.members().len(), MEMBERS_MAX);

    // One that was larger before there was a limit keeps whom it has.
    let more = ChangeMembers::AddNodes(BTreeMap::from([(last + 1, longest())]));
    leader.0.raft.change_membership(more, false).await.expect("a quorum");
    add(last + 1).await.expect("it is one of them");
    assert!(matches!(add(last + 2).await, Err(Error::Refused { .. })));
}

/// Its old address would be kept without a word, and everybody would go on dialling it.
#[tokio::test(start_paused = true)]
async fn a_member_cannot_be_added_again_somewhere_else() {
    let trio = Trio::start().await;
    let leader = &trio.leader().await.consensus;
    let add = async |address| leader.add_learner(Member::new(4, address, Role::Learner)).await;
    add(longest()).await.expect("a quorum");
    add(longest()).await.expect("it is a member, and there");
    let moved = add(Address { peer: "http://elsewhere:1".into(), ..longest() }).await;
    assert!(matches!(&moved, Err(Error::Refused { why }) if why.contains("cluster replace 4")), "{moved:?}");
}

/// Also while all of them are voters, before and after a change; and twice as many.
#[test]
fn an_entry_holds_all_members_that_there_can_be() {
    let nodes: BTreeMap<u64, Address> = (1..=MEMBERS_MAX as u64).map(|id| (id, longest())).collect();
    let voters: BTreeSet<u64> = nodes.keys().copied().collect();
    let members = Membership::new(vec![voters.clone(), voters], nodes).expect("valid");
    let entry = Entry { log_id: id(1, 1, 1), payload: EntryPayload::Membership(members) };
    let bytes = codec::encode_entry(&entry).len();
    assert!(2 * bytes <= ENTRY_BYTES_MAX, "{bytes} bytes");
}
