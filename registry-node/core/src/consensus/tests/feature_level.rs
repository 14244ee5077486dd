//! Programs of several versions in one cluster, as while it is upgraded node by node, in simulated time.

use std::time::Duration;

use proto::raft::v1::{self as pb, raft_client::RaftClient};
use registry_catalog::{Catalog, Command, Proposal, Provenance};
use registry_storage::memory::Memory;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};
use tonic::Code;

use super::{
    super::{EncodedProposal, Error, Reply},
    trio::{Node, PATIENCE, Trio, registration, until},
};

/// The cluster's level, as each node has applied it.
fn levels(trio: &Trio) -> Vec<u32> {
    trio.nodes().map(|node| node.watchable.read(Catalog::feature_level)).collect()
}

/// Raises the cluster's level to 1, whatever its members understand.
async fn raise(leader: &Node) {
    let command = Command::SetFeatureLevel { level: 1 };
    let encoded =
        EncodedProposal::new(Proposal { command, cause: Provenance::default().into(), origin: None });
    leader.consensus.propose(encoded, Instant::now() + PATIENCE).await.expect("a quorum");
}

#[tokio::test(start_paused = true)]
async fn the_level_rises_to_what_every_member_understands() {
    let trio = Trio::understanding([7, 5, 6]).await;
    until("the level rises", || levels(&trio) == [5; 3]).await;
}

/// Whether it answers or not: who is away may come back with the program that it had.
#[tokio::test(start_paused = true)]
async fn one_member_that_understands_no_more_holds_the_level() {
    // Nodes tell each other every second.
    let often = Duration::from_secs(5);
    let trio = Trio::understanding([1, 1, 0]).await;
    sleep_until(Instant::now() + often).await;
    assert_eq!(levels(&trio), [0; 3], "it said that it does not understand more");
    trio.cut(3, true);
    trio.leader_among(&[1, 2]).await;
    sleep_until(Instant::now() + often).await;
    assert_eq!(levels(&trio), [0; 3], "it says nothing");
}

#[tokio::test(start_paused = true)]
async fn a_program_that_understands_less_than_the_cluster_takes_no_part() {
    let trio = Trio::understanding([1, 1, 0]).await;
    // As if the third had understood it, too, and were started again with an older program.
    raise(trio.leader().await).await;
    let older = &trio.node(3).consensus;
    until("it is told", || older.check_not_halted().is_err()).await;
    let why = older.alarm().expect("it says why");
    assert!(why.contains("feature level 1, and node 3 supports only 0"), "{why}");
    // A write of a pipeline, too, is sent away for good: tried again here it would only be late elsewhere.
    let (reply, mut told) = oneshot::channel();
    older.submit(registration("late"), Instant::now() + PATIENCE, Reply::One(reply));
    let told = told.try_recv().expect("an answer at once");
    assert!(matches!(&told, Err(Error::NotReady { why }) if why.contains("feature level 1")), "{told:?}");

    // The others go on, and let no such program join.
    let leader = trio.leader_among(&[1, 2]).await;
    leader.register_again("after").await;
    assert!([1, 2].iter().all(|id| trio.node(*id).consensus.check_not_halted().is_ok()));
    let question = pb::IdentifyRequest { from: 4, joining: true };
    let refused = RaftClient::new(leader.server.service()).identify(question).await;
    let why = refused.expect_err("it names no level");
    assert!(
        why.code() == Code::PermissionDenied && why.message().contains("node 4 supports only 0"),
        "{why:?}"
    );
}

/// The others need not wait until they miss it.
#[tokio::test(start_paused = true)]
async fn a_leader_that_takes_no_part_any_more_hands_over() {
    // Followers hold an election after 300 ms without a heartbeat, and there was one in the last 100 ms.
    const ELECTION_MIN: Duration = Duration::from_millis(200);
    let trio = Trio::start().await;
    let older = trio.leader().await;
    older.register("before").await.expect("a quorum");
    let others: Vec<u64> = trio.others(older.id).map(|node| node.id).collect();
    let since = Instant::now();
    let ((), took) = tokio::join!(older.consensus.halt("it is too old".into()), async {
        trio.leader_among(&others).await;
        since.elapsed()
    });
    assert!(took < ELECTION_MIN, "it took {took:?}: as long as an election");
    assert_eq!(older.leads(), None);
    trio.leader_among(&others).await.register("after").await.expect("a quorum");
}

/// Nobody else is there to refuse it.
#[tokio::test(start_paused = true)]
async fn a_node_alone_refuses_itself() {
    let newer = Node::alone(1, Memory::default()).await;
    until("the level rises", || newer.watchable.read(Catalog::feature_level) == 1).await;
    // What is committed is noted on disk with the next entry.
    newer.register("before").await.expect("it leads");
    let older = Node::alone(0, newer.disk.killed()).await;
    let why = older.consensus.check_not_halted().expect_err("it has read the level").to_string();
    assert!(why.contains("feature level 1, and node 1 supports only 0"), "{why}");
    assert_eq!(older.leads(), None);

    // As if the level were in the last entry, which is committed only once the node leads again.
    let older = Node::alone(0, Memory::default()).await;
    raise(&older).await;
    until("it looks again", || older.consensus.check_not_halted().is_err()).await;
}
