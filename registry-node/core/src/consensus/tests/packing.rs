//! Batching of concurrent proposals and reads, in simulated time.

use std::time::Duration;

use futures_util::future::join_all;
use registry_catalog::{Command, InstanceId, Proposal, Provenance, Status};
use registry_storage::{Disk, Tree};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use super::{
    super::{EncodedProposal, Error, Outcome, Reply},
    trio::{Node, TEST_TIMEOUT, Trio, registration, registration_at},
};

/// Maximum size of a log entry, regardless of the number of queued proposals.
const ENTRY_BYTES_MAX: usize = 64 << 10;

/// Submits `count` registrations without yielding, then waits for all outcomes.
async fn submit_at_once(node: &Node, count: u64) -> Vec<Outcome> {
    submit_all(node, (0..count).map(|number| registration(&format!("i{number}")))).await
}

/// Submits `proposals` without yielding, then waits for all outcomes.
async fn submit_all(node: &Node, proposals: impl Iterator<Item = EncodedProposal>) -> Vec<Outcome> {
    let (replies, mut answers) = mpsc::unbounded_channel();
    for (number, encoded) in (0..).zip(proposals) {
        node.consensus.submit(encoded, Instant::now() + TEST_TIMEOUT, Reply::Many(number, replies.clone()));
    }
    drop(replies);
    let mut outcomes = Vec::new();
    while let Some((_, outcome)) = answers.recv().await {
        outcomes.push(outcome);
    }
    outcomes
}

/// Queued proposals share log entries, up to the size limit.
#[tokio::test(start_paused = true)]
async fn proposals_that_wait_share_entries() {
    const PROPOSALS: u64 = 4_000;
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let before = leader.consensus.status().last_log_index;
    let outcomes = submit_at_once(leader, PROPOSALS).await;
    assert!(outcomes.len() as u64 == PROPOSALS && outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    let entries = leader.consensus.status().last_log_index - before;
    assert!(entries <= PROPOSALS / 20, "{PROPOSALS} proposals took {entries} entries");
    // An entry of more than 8 000 bytes has a frame to itself: the largest frame is the largest entry.
    let frames = leader.disk.scan(Tree::Log, &[]);
    let largest = frames.map(|pair| pair.expect("readable").1.len()).max().expect("a log");
    assert!(largest <= ENTRY_BYTES_MAX, "a frame of {largest} bytes");
}

/// A large proposal would crowd others out of its entry, and one larger than an entry would stop the node.
#[tokio::test(start_paused = true)]
async fn a_proposal_that_is_too_large_is_refused() {
    let trio = Trio::start().await;
    for node in trio.nodes() {
        let large = registration_at("large", &"x".repeat(40_000));
        let refused = node.consensus.propose(large, Instant::now() + TEST_TIMEOUT).await;
        assert!(matches!(&refused, Err(Error::Refused { why }) if why.contains("bytes")), "{refused:?}");
        node.register("small").await.expect("a quorum");
    }
}

/// Entries are pipelined to overlap disk and network latency. Proposals that arrive while the pipeline is full share
/// the next entry.
#[tokio::test(start_paused = true)]
async fn at_most_eight_entries_are_in_flight() {
    const PROPOSALS: u64 = 12;
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let before = leader.consensus.status().last_log_index;
    let entries = || leader.consensus.status().last_log_index - before;
    // Delay the followers' responses until all proposals are submitted.
    trio.delay(Duration::from_millis(40));
    let (replies, mut answers) = mpsc::unbounded_channel();
    for number in 0..PROPOSALS {
        let encoded = registration(&format!("i{number}"));
        leader.consensus.submit(encoded, Instant::now() + TEST_TIMEOUT, Reply::Many(number, replies.clone()));
        // Simulated time advances only when all tasks are idle, so each proposal arrives separately.
        sleep(Duration::from_millis(1)).await;
    }
    assert!(answers.is_empty(), "an entry was committed too early for this test");
    assert_eq!(entries(), 8);
    drop(replies);
    let mut outcomes = Vec::new();
    while let Some((_, outcome)) = answers.recv().await {
        outcomes.push(outcome);
    }
    assert!(outcomes.len() as u64 == PROPOSALS && outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    assert_eq!(entries(), 9, "the queued proposals were not batched");
}

/// A follower forwards its queued proposals to the leader in a few calls.
#[tokio::test(start_paused = true)]
async fn a_follower_forwards_in_batches() {
    let trio = Trio::start().await;
    let leader = trio.leader().await.id;
    let follower = trio.others(leader).next().expect("a follower");
    let before = trio.calls("/Propose");
    let outcomes = submit_at_once(follower, 4_096).await;
    assert!(outcomes.len() == 4_096 && outcomes.iter().all(Result::is_ok), "{outcomes:?}");
    // Each call carries 512 proposals.
    assert_eq!(trio.calls("/Propose") - before, 8);
}

/// A status change is small, but its response contains the whole record. If the batched response exceeded the message
/// limit, the outcome of the writes would be unknown.
#[tokio::test(start_paused = true)]
async fn forwarded_batch_response_fits_in_one_message() {
    let trio = Trio::start().await;
    let leader = trio.leader().await.id;
    let follower = trio.others(leader).next().expect("a follower");
    let largest = registration_at("largest", &"x".repeat(24 << 10));
    follower.consensus.propose(largest, Instant::now() + TEST_TIMEOUT).await.expect("a quorum");
    let id = InstanceId::new("largest").expect("valid");
    let command = Command::SetStatus { id, status: Status::Draining, reg_rev: None };
    let change = EncodedProposal::new(Proposal {
        command,
        cause: Provenance::default().into(),
        origin: None,
        guard: None,
    });
    let outcomes = submit_all(follower, std::iter::repeat_n(change, 1_024)).await;
    let failed: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).collect();
    assert!(outcomes.len() == 1_024 && failed.is_empty(), "{failed:?}");
}

/// Reads that arrive during a read index round share the next round: with the quorum on a leader, and with the leader
/// on a follower.
#[tokio::test(start_paused = true)]
async fn reads_that_wait_share_a_round() {
    let trio = Trio::start().await;
    let leader = trio.leader().await.id;
    for node in trio.nodes() {
        // Delay responses until all reads have started.
        trio.delay(Duration::from_millis(10));
        let rounds = || {
            let status = node.consensus.status();
            if node.id == leader { status.quorum_rounds } else { status.leader_rounds }
        };
        let before = rounds();
        let reads =
            join_all((0..256).map(|_| node.consensus.wait_for_read_index(Instant::now() + TEST_TIMEOUT)))
                .await;
        assert!(reads.iter().all(Result::is_ok), "{reads:?}");
        let taken = rounds() - before;
        assert!((1..=2).contains(&taken), "256 reads at once took {taken} rounds on node {}", node.id);
    }
}
