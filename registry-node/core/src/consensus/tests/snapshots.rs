//! Taking, serving, sending and receiving a snapshot must neither block other tasks nor wait indefinitely.

use std::{
    cell::{Cell, RefCell},
    future::pending,
    sync::atomic::Ordering,
    time::Duration,
};

use http_body_util::BodyExt;
use openraft::{RaftNetworkFactory, RaftNetworkV2, errors::StreamingError, network::RPCOption};
use prost::Message;
use proto::raft::v1 as pb;
use registry_catalog::{
    Catalog, Proposal,
    keys::{Action, KeyCommand, Op},
};
use registry_storage::Space;
use tokio::{
    task::yield_now,
    time::{Instant, sleep},
};
use tonic::body::Body;
use tower::{service_fn, util::BoxCloneSyncService};

use super::{
    super::{
        Address, Error, WireError,
        peer::message::to_vote,
        server::snapshot_receiver::receive,
        types::{Payload, Snapshot, SnapshotMeta, Types, Vote},
    },
    SingleNode,
    malformed_messages::{answered, network_to},
    trio::{TEST_TIMEOUT, Trio, registration, registration_at},
};
use crate::config::Config;

/// Raft requests the snapshot between applying two entries, and again after each failed transfer.
#[tokio::test(start_paused = true)]
async fn snapshot_is_served_without_disk_access() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.consensus.snapshot().await.expect("enough disk space");
    leader.disk_ms.store(1_000, Ordering::Relaxed);
    let asked = Instant::now();
    let snapshot = leader.consensus.0.node.raft().get_snapshot().await.expect("it runs");
    assert_eq!((snapshot.is_some(), asked.elapsed()), (true, Duration::ZERO));
}

/// In unit tests, 1 MiB of entries triggers a snapshot. This one has 2 MB of instances, and no keys.
#[tokio::test(start_paused = true)]
async fn log_outgrows_a_large_snapshot_before_the_next_and_fourfold_after_a_transfer() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    let follower = trio.others(leader.id).next().expect("a follower");
    let rounds = Cell::new(0);
    let snapshot_after = async |writes_of_20_kb: u32| {
        let url = rounds.replace(rounds.get() + 1).to_string().repeat(20_000);
        for number in 0..writes_of_20_kb {
            let write = registration_at(&format!("large-{}", number % 100), &url);
            leader.consensus.propose(write, Instant::now() + TEST_TIMEOUT).await.expect("a quorum");
        }
        sleep(Duration::from_secs(10)).await;
        leader.consensus.status().snapshot_index
    };
    snapshot_after(100).await;
    let first = leader.consensus.snapshot().await.expect("enough disk space");
    assert_eq!(snapshot_after(75).await, first);
    assert!(snapshot_after(50).await > first);

    trio.cut(follower.id, true);
    for _ in 0..1_300 {
        leader.register("small").await.expect("a quorum of two");
    }
    let sent = leader.consensus.snapshot().await.expect("enough disk space");
    sleep(Duration::from_secs(1)).await;
    trio.cut(follower.id, false);
    sleep(TEST_TIMEOUT).await;
    assert_eq!(follower.consensus.status().snapshot_index, sent);
    assert_eq!(snapshot_after(350).await, sent);
    assert!(snapshot_after(100).await > sent);
}

/// Raft takes one snapshot at a time, and the one in progress lacks the later entries.
#[tokio::test(start_paused = true)]
async fn concurrent_request_gets_newer_snapshot() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.disk_ms.store(200, Ordering::Relaxed);
    let second = async {
        leader.register("meanwhile").await.expect("a quorum");
        let wanted = leader.consensus.status().applied_index;
        (wanted, leader.consensus.snapshot().await.expect("it is taken, too"))
    };
    let (first, (wanted, second)) = tokio::join!(leader.consensus.snapshot(), second);
    let first = first.expect("enough disk space");
    assert!(first < wanted && wanted <= second, "{first} {wanted} {second}");
}

/// The snapshot in progress uses the remaining space. A concurrent request must fail without retrying until its
/// deadline.
#[tokio::test(start_paused = true)]
async fn concurrent_request_fails_when_disk_fills() {
    let trio = Trio::start().await;
    let leader = trio.leader().await;
    leader.disk_ms.store(200, Ordering::Relaxed);
    let second = async {
        leader.register("meanwhile").await.expect("a quorum");
        let asked = leader.consensus.snapshot();
        tokio::join!(biased; asked, async { leader.space.leave(0) }).0
    };
    let (first, second) = tokio::join!(leader.consensus.snapshot(), second);
    first.expect("enough disk space");
    assert!(matches!(second, Err(Error::DiskFull { .. })), "{second:?}");
}

#[tokio::test]
async fn snapshot_is_refused_without_disk_space() {
    let dir = tempfile::tempdir().expect("a directory");
    let none = Space::of(dir.path(), u64::MAX, 0).expect("it is there");
    let SingleNode { consensus, dir: _dir, .. } = SingleNode::start_within(none, Config::default()).await;
    let refused = consensus.snapshot().await;
    assert!(matches!(refused, Err(Error::DiskFull { .. })), "{refused:?}");
}

/// Sends a snapshot to a peer that takes `pace` for each frame.
async fn send_to_slow_peer(pace: Duration) -> Result<(), StreamingError<Types>> {
    let vote = Vote::new_committed(1, 1);
    let peer = service_fn(move |request: http::Request<Body>| async move {
        let mut body = request.into_body();
        while body.frame().await.is_some() {
            sleep(pace).await;
        }
        let answer = pb::SnapshotAck { vote: Some(to_vote(&vote)) };
        Ok::<_, WireError>(answered(&answer.encode_to_vec()))
    });
    let mut network = network_to(BoxCloneSyncService::new(peer));
    let mut link = network.new_snapshot_client(2, &Address::default()).await;
    // This takes ten frames even if the chunks are coalesced.
    let ops = vec![Op::new("k", Action::Put { value: vec![0; 400_000].into(), flags: 0, expected: None })];
    let mut catalog = Catalog::default();
    catalog.apply(1, &Proposal::new(KeyCommand::Txn { ops, bytes_max: u64::MAX }.into(), Default::default()));
    let payload = Payload::Received(Box::new(catalog));
    let snapshot = Snapshot { meta: SnapshotMeta::default(), snapshot: payload };
    link.full_snapshot(vote, snapshot, pending(), RPCOption::new(TEST_TIMEOUT)).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn snapshot_transfer_times_out_only_when_stalled() {
    let minutes = |count: u64| Duration::from_secs(60 * count);
    let began = Instant::now();
    send_to_slow_peer(minutes(1) / 2).await.expect("a slow transfer succeeds");
    assert!(began.elapsed() >= minutes(5), "{:?}", began.elapsed());
    let began = Instant::now();
    send_to_slow_peer(minutes(60)).await.expect_err("a stalled transfer times out");
    assert!(began.elapsed() <= minutes(2), "{:?}", began.elapsed());
}

/// Restoring a large snapshot takes seconds, and a small machine has only one runtime thread.
#[tokio::test]
async fn receiving_snapshot_yields_to_other_tasks() {
    const TURNS: usize = 10;
    let mut catalog = Catalog::default();
    for number in 0..1_000 {
        catalog.apply(1, &registration(&format!("i{number}")).proposal);
    }
    let chunks = catalog.to_chunks();
    assert!(chunks.len() > TURNS, "{} chunks", chunks.len());
    let total_bytes = chunks.iter().map(|chunk| chunk.len() as u64).sum();
    let data = chunks.into_iter().map(|data| pb::SnapshotChunk { data: data.into(), ..Default::default() });
    let last = pb::SnapshotChunk { last: true, ..Default::default() };
    let mut stream = futures_util::stream::iter(data.chain([last]).map(Ok));
    let order = RefCell::new(Vec::new());
    let receives = async {
        let received = receive(&mut stream, total_bytes).await.expect("it is whole");
        assert!(matches!(received, Payload::Received(received) if *received == catalog));
        order.borrow_mut().push("received");
    };
    let others = async {
        for _ in 0..TURNS {
            yield_now().await;
        }
        order.borrow_mut().push("others");
    };
    tokio::join!(receives, others);
    assert_eq!(order.into_inner(), ["others", "received"]);
}
