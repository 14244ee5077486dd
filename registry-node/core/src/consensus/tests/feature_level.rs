//! Mixed-version clusters, as during a rolling upgrade, in simulated time.

use std::time::Duration;

use proto::raft::v1::{self as pb, raft_client::RaftClient};
use registry_catalog::{Catalog, Command, FEATURE_LEVEL_MIN, Outcome, Proposal, lineage::LineageCommand};
use registry_storage::memory::Memory;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep_until},
};
use tonic::Code;

use super::{
    super::{EncodedProposal, Error, Reply},
    checks::Cluster,
    trio::{Node, TEST_TIMEOUT, Trio, registration, until},
};

/// The levels of this release and of the next one.
const OLD: u32 = FEATURE_LEVEL_MIN;
const NEW: u32 = OLD + 1;

/// The cluster's level, as each node has applied it.
fn levels(trio: &Trio) -> Vec<u32> {
    trio.nodes().map(|node| node.watchable.read(Catalog::feature_level)).collect()
}

fn proposal(command: Command) -> EncodedProposal {
    EncodedProposal::new(Proposal::new(command, Default::default()))
}

/// Raises the cluster's level to [`NEW`], regardless of what its members support.
async fn raise(leader: &Node) {
    let encoded = proposal(Command::SetFeatureLevel { level: NEW });
    leader.consensus.propose(encoded, Instant::now() + TEST_TIMEOUT).await.expect("a quorum");
}

#[tokio::test(start_paused = true)]
async fn no_read_or_write_precedes_the_lowest_level() {
    let node = Node::alone(OLD, Memory::default()).await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    let read = async {
        node.consensus.wait_for_read_index(deadline).await.expect("it leads");
        node.watchable.read(Catalog::feature_level)
    };
    // A catalog at level 0 ignores this command.
    let write =
        node.consensus.propose(proposal(Command::Lineage(LineageCommand::Begin { random: 1 })), deadline);
    let (level, effect) = tokio::join!(read, write);
    assert_eq!(level, OLD);
    assert_eq!(effect.expect("it leads").outcome, Outcome::Lineage { changed: true });
}

#[tokio::test(start_paused = true)]
async fn call_that_needs_a_level_fails_until_all_members_support_it() {
    for (third, is_supported) in [(OLD, false), (NEW, true)] {
        let cluster = Cluster::on(Trio::understanding([NEW, NEW, third]).await).await;
        let result = cluster.registry(cluster.trio.node(1)).require_level(NEW, "this call").await;
        assert_eq!(result.err().map(|error| error.code()), (!is_supported).then_some("UNSUPPORTED"));
    }
}

#[tokio::test(start_paused = true)]
async fn level_rises_to_lowest_supported() {
    let trio = Trio::understanding([NEW + 2, NEW, NEW + 1]).await;
    until("the level rises", || levels(&trio) == [NEW; 3]).await;
}

/// The corruption check would raise the level only after a second.
#[tokio::test(start_paused = true)]
async fn new_cluster_is_ready_only_at_its_level() {
    for (supported, level) in [([NEW, NEW, NEW], NEW), ([NEW, NEW, OLD], OLD)] {
        let trio = Trio::understanding(supported).await;
        trio.leader().await;
        let soon = Instant::now() + Duration::from_millis(300);
        for node in trio.nodes() {
            node.consensus.await_initial_level(soon).await.expect("all members respond");
            assert_eq!(node.watchable.read(Catalog::feature_level), level);
        }
    }
}

/// This also holds while the member is unreachable, because it may return with the same version.
#[tokio::test(start_paused = true)]
async fn older_member_prevents_level_increase() {
    // Nodes exchange their levels every second.
    let often = Duration::from_secs(5);
    let trio = Trio::understanding([NEW, NEW, OLD]).await;
    sleep_until(Instant::now() + often).await;
    assert_eq!(levels(&trio), [OLD; 3], "node 3 is older");
    trio.cut(3, true);
    trio.leader_among(&[1, 2]).await;
    sleep_until(Instant::now() + often).await;
    assert_eq!(levels(&trio), [OLD; 3], "node 3 is unreachable");
}

#[tokio::test(start_paused = true)]
async fn node_below_cluster_level_halts() {
    let trio = Trio::understanding([NEW, NEW, OLD]).await;
    // Simulate node 3 being downgraded after the level was raised.
    raise(trio.leader().await).await;
    let older = &trio.node(3).consensus;
    until("the node halts", || older.check_not_halted().is_err()).await;
    let why = older.alarm().expect("an alarm");
    assert!(why.contains(&format!("feature level {NEW}, but node 3 supports only {OLD}")), "{why}");
    // A pipelined write is also rejected at once. Retrying here would only delay the client's failover.
    let (reply, mut told) = oneshot::channel();
    older.submit(registration("late"), Instant::now() + TEST_TIMEOUT, Reply::One(reply));
    let told = told.try_recv().expect("an answer at once");
    assert!(matches!(&told, Err(Error::NotReady { why }) if why.contains("feature level")), "{told:?}");

    // The other nodes continue, and reject a join by an older version.
    let leader = trio.leader_among(&[1, 2]).await;
    leader.register_again("after").await;
    assert!([1, 2].iter().all(|id| trio.node(*id).consensus.check_not_halted().is_ok()));
    let question = pb::IdentifyRequest { from: 4, joining: true };
    let refused = RaftClient::new(leader.server.service()).identify(question).await;
    let why = refused.expect_err("the request has no feature level");
    assert!(
        why.code() == Code::PermissionDenied && why.message().contains("node 4 supports only 0"),
        "{why:?}"
    );
}

/// The followers do not have to wait for an election timeout.
#[tokio::test(start_paused = true)]
async fn halted_leader_transfers_leadership() {
    // Followers hold an election after 300 ms without a heartbeat, and there was one in the last 100 ms.
    const ELECTION_MIN: Duration = Duration::from_millis(200);
    let trio = Trio::start().await;
    let older = trio.leader().await;
    older.register("before").await.expect("a quorum");
    let others: Vec<u64> = trio.others(older.id).map(|node| node.id).collect();
    let since = Instant::now();
    let ((), took) = tokio::join!(older.consensus.0.leadership.halt("it is too old".into()), async {
        trio.leader_among(&others).await;
        since.elapsed()
    });
    assert!(took < ELECTION_MIN, "the transfer took {took:?}, as long as an election");
    assert_eq!(older.leads(), None);
    trio.leader_among(&others).await.register("after").await.expect("a quorum");
}

/// A single node has no peer to reject it, so it must check the level itself.
#[tokio::test(start_paused = true)]
async fn single_node_below_cluster_level_halts() {
    let newer = Node::alone(NEW, Memory::default()).await;
    until("the level rises", || newer.watchable.read(Catalog::feature_level) == NEW).await;
    // The commit index is persisted with the next entry.
    newer.register("before").await.expect("it leads");
    let older = Node::alone(OLD, newer.disk.killed()).await;
    let why = older.consensus.check_not_halted().expect_err("the stored level is too high").to_string();
    assert!(why.contains(&format!("feature level {NEW}, but node 1 supports only {OLD}")), "{why}");
    assert_eq!(older.leads(), None);

    // Simulate a level in the last entry, which is committed only after the node is re-elected.
    let older = Node::alone(OLD, Memory::default()).await;
    raise(&older).await;
    until("the node halts", || older.consensus.check_not_halted().is_err()).await;
}
