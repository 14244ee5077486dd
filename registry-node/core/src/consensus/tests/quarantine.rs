//! A running node that quarantines itself.

use std::{
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::vote::RaftLeaderId;
use proto::raft::v1::{self as pb, raft_client::RaftClient};
use registry_storage::{NoMetrics, Store};
use tokio::time::{Instant, sleep_until};
use tonic::Code;

use super::{
    super::{
        Error,
        peer::message::{to_log_id, to_vote},
        store::hash_checkpoints::CHECKPOINT_INTERVAL,
        types::{LeaderId, LogId, Vote},
        verify,
    },
    trio::{TEST_TIMEOUT, Trio},
};

const WHY: &str = "its catalog is wrong";

#[tokio::test(start_paused = true)]
async fn quarantined_leader_steps_down_and_stops_serving() {
    let trio = Trio::start().await;
    let odd = trio.leader().await;
    odd.register("before").await.expect("a quorum");
    odd.consensus.quarantine(WHY).await.expect("the disk write succeeds");

    // The other nodes continue at once, and the quarantined node follows the new leader.
    let rest: Vec<u64> = trio.others(odd.id).map(|node| node.id).collect();
    let leader = trio.leader_among(&rest).await;
    let effect = leader.register("after").await.expect("a quorum");
    odd.watchable
        .reached(effect.revision, Instant::now() + TEST_TIMEOUT)
        .await
        .expect("the quarantined node still replicates entries");

    // The node rejects all requests and returns the reason.
    let soon = Instant::now() + Duration::from_secs(1);
    let refusals = [
        odd.register("through-it").await.err(),
        odd.consensus.wait_for_read_index(soon).await.err(),
        odd.consensus.caught_up().err(),
        odd.consensus.forward_heartbeats(Vec::new(), soon).await.err(),
    ];
    for refusal in refusals {
        assert!(matches!(&refusal, Some(Error::NotReady { why }) if why.contains(WHY)), "{refusal:?}");
    }
    let status = odd.consensus.status();
    assert!(status.quarantined, "{status:?}");
    for told in [status.alarm, status.not_ready] {
        assert!(told.as_ref().is_some_and(|told| told.contains(WHY)), "{told:?}");
    }

    // The node rejects votes, pre-votes and leadership transfers.
    let mut client = RaftClient::new(odd.server.service());
    let candidate = Vote::new(status.term + 1, leader.id);
    let last = LogId { leader_id: LeaderId::new(status.term, leader.id), index: status.last_log_index };
    let question = pb::VoteRequest {
        header: odd.header(leader.id),
        vote: Some(to_vote(&candidate)),
        last_log: Some(to_log_id(&last)),
        leadership_transfer: true,
    };
    let transfer = pb::TransferLeaderRequest {
        header: odd.header(leader.id),
        from_leader: Some(to_vote(&Vote { committed: true, ..candidate })),
        to_node: odd.id,
        last_log: Some(to_log_id(&last)),
    };
    let refusals = [
        client.vote(question.clone()).await.err(),
        client.pre_vote(question).await.err(),
        client.transfer_leader(transfer).await.err(),
    ];
    for refusal in refusals {
        let why = refusal.expect("a quarantined node must not take part in elections");
        assert!(why.code() == Code::FailedPrecondition && why.message().contains(WHY), "{why:?}");
    }

    // Two healthy nodes would elect a leader within 1.2 s. The quarantined node neither campaigns nor votes, so the
    // other node cannot win.
    trio.cut(leader.id, true);
    let other = *rest.iter().find(|id| **id != leader.id).expect("three nodes");
    sleep_until(Instant::now() + 20 * odd.consensus.election_max()).await;
    let terms = [odd.id, other].map(|id| trio.node(id).consensus.status().term);
    assert_eq!(terms, [status.term; 2], "an election was started");
    trio.cut(leader.id, false);
    trio.leader_among(&rest).await.register_again("healed").await;

    // At the next start, the database is set aside so that the peers can repair the node.
    let disk = odd.disk.killed();
    let opened = Store::in_task(
        disk,
        Path::new("/trio"),
        &verify,
        Arc::new(NoMetrics),
        |e| panic!("{e}"),
        || Duration::ZERO,
    );
    let (_, found, _) = opened.expect("its peers can repair it");
    let quarantine = found.quarantine.as_ref().expect("the quarantine was persisted");
    assert!(quarantine.why.contains(WHY), "{quarantine:?}");
    assert!(found.log.is_empty() && found.vote.is_some(), "{found:?}");
}

/// The node cannot persist the quarantine, but the other nodes must continue without it.
#[tokio::test(start_paused = true)]
async fn leader_with_hung_disk_steps_down_before_persisting_quarantine() {
    let trio = Trio::start().await;
    let odd = trio.leader().await;
    odd.register("before").await.expect("a quorum");
    odd.disk_ms.store(1_000 * TEST_TIMEOUT.as_millis() as u64, Ordering::Relaxed);
    // Make the leader's catalog hash differ from the majority's.
    for node in trio.nodes() {
        node.consensus.0.integrity.falsify_checkpoint(CHECKPOINT_INTERVAL, u64::from(node.id == odd.id));
    }
    let rest: Vec<u64> = trio.others(odd.id).map(|node| node.id).collect();
    trio.leader_among(&rest).await.register("after").await.expect("a quorum");
    assert!(odd.consensus.quarantined().is_some(), "the node lost leadership for another reason");
}
