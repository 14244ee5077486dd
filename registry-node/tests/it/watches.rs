//! Watches under load and network faults: completeness, memory use and disconnection of slow consumers.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::Request;
use hyper::body::Incoming;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use proto::registry::v1 as pb;
use proto::registry::v1::pipeline_request::Call;
use proto::registry::v1::registry_client::RegistryClient;
use proto::registry::v1::watch_response::Kind;
use socket2::{SockFilter, SockRef};
use testkit::http;
use testkit::middlebox::{Middlebox, Mode};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tonic_types::StatusExt;

use super::node::{Cluster, TEST_TIMEOUT, turn, until};
use super::server_sent::Events;
use super::wire::call;

/// Opens a watch and keeps its side of the stream open.
async fn open(
    client: &mut RegistryClient<Channel>,
    service: &str,
    cluster_id: &str,
    after_revision: u64,
) -> Result<(Streaming<pb::WatchResponse>, mpsc::Sender<pb::WatchRequest>), Status> {
    let (service, cluster_id) = (service.to_owned(), cluster_id.to_owned());
    open_with(client, pb::WatchOpen { service, cluster_id, after_revision, ..Default::default() }).await
}

async fn open_with(
    client: &mut RegistryClient<Channel>,
    open: pb::WatchOpen,
) -> Result<(Streaming<pb::WatchResponse>, mpsc::Sender<pb::WatchRequest>), Status> {
    let (sender, requests) = mpsc::channel(1);
    let open = pb::WatchRequest { kind: Some(pb::watch_request::Kind::Open(open)) };
    sender.send(open).await.expect("the channel should be open");
    Ok((client.watch(ReceiverStream::new(requests)).await?.into_inner(), sender))
}

async fn message(stream: &mut Streaming<pb::WatchResponse>) -> pb::WatchResponse {
    let message = timeout(TEST_TIMEOUT, stream.message()).await.expect("timed out");
    message.expect("the stream should not fail").expect("the stream should not end")
}

/// Registers `count` instances of a service, all on one stream.
async fn fill(client: &mut RegistryClient<Channel>, service: &str, count: u64) {
    let register = |seq: u64| {
        let instance = pb::Instance {
            id: format!("{service}-{seq}"),
            service: service.to_owned(),
            url: "http://127.0.0.1:1".to_owned(),
            ttl_ms: 600_000,
            ..Default::default()
        };
        let call = Call::Register(pb::RegisterRequest { instance: Some(instance), ..Default::default() });
        pb::PipelineRequest { seq, call: Some(call) }
    };
    write(client, (0..count).map(register).collect()).await;
}

/// A watcher that reads nothing during thousands of changes later receives all of them, in batches.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watcher_that_pauses_reading_misses_nothing() {
    const CHANGES: u64 = 4_000;
    let _turn = turn().await;
    let cluster = Cluster::start(1, &[]).await;
    let mut client = RegistryClient::connect(cluster.nodes[0].grpc.clone())
        .await
        .expect("the node should accept the connection");
    let mut slow = RegistryClient::connect(cluster.nodes[0].grpc.clone())
        .await
        .expect("the node should accept the connection");
    let (mut stream, _open) = open(&mut slow, "busy", "", 0).await.expect("a watch");
    let first = message(&mut stream).await;
    assert!(matches!(&first.kind, Some(Kind::Reset(reset)) if reset.first && !reset.more), "{first:?}");
    fill(&mut client, "busy", CHANGES).await;
    fill(&mut client, "other", 10).await;
    let (mut events, mut messages, mut last) = (0, 0, first.header.expect("a header").revision);
    while events < CHANGES {
        let response = message(&mut stream).await;
        let reached = response.header.expect("a header").revision;
        if let Some(Kind::Events(batch)) = response.kind {
            messages += 1;
            for event in batch.events {
                assert_eq!(event.revision, last + 1, "every revision, in order, once");
                last = event.revision;
                events += 1;
            }
        }
        assert!(reached >= last);
    }
    assert!(messages < CHANGES / 4, "{messages} messages for {CHANGES} changes");
    // Changes to other services appear only as progress notifications.
    loop {
        let response = message(&mut stream).await;
        assert!(matches!(response.kind, Some(Kind::Progress(_))), "{response:?}");
        if response.header.expect("a header").revision == CHANGES + 10 {
            break;
        }
    }
}

/// A stopping node ends its watches with a retryable `NOT_READY`, so that clients resume on another node immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_node_ends_watches_with_not_ready() {
    let cluster = Cluster::start(1, &[]).await;
    let mut client = RegistryClient::connect(cluster.nodes[0].grpc.clone())
        .await
        .expect("the node should accept the connection");
    let (mut stream, _open) = open(&mut client, "w", "", 0).await.expect("a watch");
    message(&mut stream).await;
    cluster.nodes[0].terminate();
    let ended = loop {
        match timeout(TEST_TIMEOUT, stream.message()).await.expect("timed out") {
            Ok(response) => assert!(response.is_some(), "the stream ended without an error status"),
            Err(status) => break status,
        }
    };
    let info = ended.get_details_error_info().unwrap_or_else(|| panic!("{ended:?}"));
    assert_eq!((ended.code(), info.reason.as_str()), (Code::Unavailable, "NOT_READY"));
    assert_eq!(info.metadata["retryable"], "true");
}

/// A watch that is ahead of the leader gets a reset. A node waits a limited time for a `min_revision`, then returns
/// `NOT_READY`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watch_from_a_future_revision_is_reset_and_one_for_it_waits() {
    let mut cluster = Cluster::start(3, &[]).await;
    let follower = cluster.follower().await;
    let node = &cluster.nodes[follower];
    let status = call("GET", &format!("{}/v1/status", node.rest), "").await.json();
    let cluster_id = status["header"]["clusterId"].as_str().expect("an id").to_owned();
    let mut client =
        RegistryClient::connect(node.grpc.clone()).await.expect("the node should accept the connection");
    let (mut stream, _open) = open(&mut client, "w", &cluster_id, 1_000_000).await.expect("a watch");
    assert!(matches!(message(&mut stream).await.kind, Some(Kind::Reset(_))));
    let at_least = |cluster_id: &str| pb::WatchOpen {
        service: "w".to_owned(),
        cluster_id: cluster_id.to_owned(),
        min_revision: 1_000_000,
        ..Default::default()
    };
    let refused = match open_with(&mut client, at_least("")).await {
        Err(status) => status,
        Ok((mut stream, _)) => stream.message().await.expect_err("the revision does not exist yet"),
    };
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(refused.message().contains("the watch needs 1000000"), "{refused}");
    let info = refused.get_details_error_info().expect("an ErrorInfo");
    assert_eq!((info.reason.as_str(), info.metadata["retryable"].as_str()), ("NOT_READY", "true"));
    assert!(info.metadata["leader_grpc"].starts_with("http://"));
    let (mut stream, _open) = open_with(&mut client, at_least("another")).await.expect("a watch");
    assert!(matches!(message(&mut stream).await.kind, Some(Kind::Reset(_))));
    let poll = call("GET", &format!("{}/v1/watch?service=w&min_revision=1000000", node.rest), "").await;
    assert_eq!((poll.status, poll.json()["code"].as_str()), (503, Some("NOT_READY")));
    // The revision is written while the watch waits. If the write is slow, the watch is retried.
    let mut soon = client.clone();
    let first = pb::WatchOpen { min_revision: 1, ..at_least(&cluster_id) };
    let waits = tokio::spawn(async move {
        loop {
            let begun = Instant::now();
            match open_with(&mut soon, first.clone()).await {
                Err(refused) if refused.code() == Code::Unavailable => {
                    assert!(
                        begun.elapsed() > Duration::from_secs(1),
                        "the watch was refused without waiting: {refused}"
                    );
                }
                opened => break opened,
            }
        }
    });
    fill(&mut client, "w", 1).await;
    let waited = timeout(TEST_TIMEOUT, waits).await.expect("timed out");
    let (mut stream, _open) = waited.expect("no panic").expect("a watch");
    assert!(message(&mut stream).await.header.is_some_and(|header| header.revision >= 1));
}

/// A follower that installs a snapshot, because the entries it missed were purged, does not have the events in between.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_resets_its_watches_after_installing_a_snapshot() {
    let mut cluster = Cluster::start(3, &["--snapshot-every=20", "--log-keep=5"]).await;
    let leader = cluster.leader().await;
    let behind = (leader + 1) % 3;
    let [leader, behind] = [leader, behind].map(|node| &cluster.nodes[node]);
    let mut writer =
        RegistryClient::connect(leader.grpc.clone()).await.expect("the node should accept the connection");
    let mut client =
        RegistryClient::connect(behind.grpc.clone()).await.expect("the node should accept the connection");
    fill(&mut writer, "w", 10).await;
    let (mut stream, _open) = open(&mut client, "w", "", 0).await.expect("a watch");
    let mut held = message(&mut stream).await.header.expect("a header").revision;
    let missed = index(&behind.rest, "appliedIndex").await;
    behind.pause();
    let deadline = Instant::now() + TEST_TIMEOUT;
    while index(&leader.rest, "purgedIndex").await <= missed + 5 {
        assert!(Instant::now() < deadline, "the leader did not purge its log");
        fill(&mut writer, "w", 100).await;
    }
    behind.resume();
    // Entries that the follower had already received come first, then the reset.
    let reset = loop {
        let response = message(&mut stream).await;
        let revision = response.header.expect("a header").revision;
        assert!(revision >= held, "the revision went back from {held} to {revision}");
        match response.kind.expect("a kind") {
            Kind::Reset(reset) => break reset,
            Kind::Events(events) => {
                let revisions: Vec<_> = events.events.iter().map(|event| event.revision).collect();
                assert!(revisions[0] == held + 1 && revisions.is_sorted(), "after {held}: {revisions:?}");
            }
            Kind::Progress(_) => assert_eq!(revision, held, "progress skipped over unsent events"),
        }
        held = revision;
    };
    assert_eq!((reset.instances.len(), reset.first), (100, true));
    // After the reset, the watch catches up normally.
    let (mut again, _open) = open(&mut writer, "w", "", 0).await.expect("a watch");
    let now = message(&mut again).await.header.expect("a header").revision;
    let mut reached = held;
    while reached < now {
        reached = message(&mut stream).await.header.expect("a header").revision;
    }
}

/// Returns a numeric field of the node's status.
async fn index(node: &str, name: &str) -> u64 {
    let status = call("GET", &format!("{node}/v1/status"), "").await.json();
    status[name].as_str().map_or(0, |text| text.parse().expect("a number"))
}

/// A poll with this cluster's ID and `since=0` waits for the first change. A poll without state gets a reset
/// immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn poll_from_revision_0_waits_for_the_first_change() {
    let cluster = Cluster::start(1, &[]).await;
    let base = &cluster.nodes[0].rest;
    let status = call("GET", &format!("{base}/v1/status"), "").await.json();
    let id = status["header"]["clusterId"].as_str().expect("an id").to_owned();
    let poll = |query: &str| {
        let url = format!("{base}/v1/watch?service=w&{query}");
        async move { call("GET", &url, "").await.json()["updates"][0].clone() }
    };
    assert!(poll("since=0&wait=100ms").await["reset"].is_object());
    assert!(poll(&format!("cluster_id={id}&wait=100ms")).await["reset"].is_object());
    assert!(poll(&format!("cluster_id={id}&since=0&wait=100ms")).await["progress"].is_object());
    let waiting = tokio::spawn(poll(&format!("cluster_id={id}&since=0&wait=4s")));
    let body = r#"{"service":"w","url":"http://127.0.0.1:1"}"#;
    assert_eq!(call("PUT", &format!("{base}/v1/instances/w-1"), body).await.status, 201);
    let update = waiting.await.expect("no panic");
    assert_eq!(update["events"]["events"][0]["instance"]["id"], "w-1", "{update}");

    // Without `cluster_id`, `since` is a revision of this cluster. 0 means that the client has no state.
    assert!(poll("since=1&wait=100ms").await["progress"].is_object());
    assert!(poll("since=0&wait=100ms").await["reset"].is_object());
    assert!(poll("cluster_id=another&since=1&wait=100ms").await["reset"].is_object());
    assert_eq!(call("PUT", &format!("{base}/v1/instances/w-2"), body).await.status, 201);
    let update = poll("since=1&wait=4s").await;
    assert_eq!(update["events"]["events"][0]["instance"]["id"], "w-2", "{update}");
    let ahead = poll("since=1000").await;
    assert_eq!(ahead["reset"]["instances"].as_array().map(Vec::len), Some(2), "{ahead}");
}

/// Every protocol sends a large catalog in parts. A client that does not read costs the memory of one part, and cannot
/// block other clients' snapshots for long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_catalog_is_sent_in_parts_and_stalled_clients_do_not_starve_others() {
    const RECORDS: u64 = 1_200;
    const UNREAD: usize = 64;
    const EACH_MAX: usize = 4 << 20;
    let _turn = turn().await;
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0];
    let mut client =
        RegistryClient::connect(node.grpc.clone()).await.expect("the node should accept the connection");
    write_large(&mut client, RECORDS, RECORDS).await;

    let whole = call("GET", &format!("{}/v1/watch?service=busy", node.rest), "").await.json();
    let parts = whole["updates"].as_array().expect("updates");
    let mark = |part: &serde_json::Value, name: &str| part["reset"][name].as_bool().unwrap_or(false);
    assert!(parts.len() > 10, "{} parts", parts.len());
    let is_placed =
        |(nth, part)| (mark(part, "first"), mark(part, "more")) == (nth == 0, nth + 1 < parts.len());
    assert!(parts.iter().enumerate().all(is_placed));
    let instances: usize =
        parts.iter().filter_map(|part| part["reset"]["instances"].as_array()).map(Vec::len).sum();
    assert_eq!(instances as u64, RECORDS);
    interrupted_snapshot_is_resent(&node.rest).await;

    let before = node.resident_bytes();
    let mut unread = Vec::new();
    for nth in 0..UNREAD {
        let accept = if nth % 2 == 0 { "text/event-stream" } else { "application/json" };
        unread.push(leave_unread(&node.rest, accept).await);
    }
    let each = node.resident_bytes().saturating_sub(before) / UNREAD;
    println!("{each} bytes each");
    assert!(each < EACH_MAX, "{each} bytes each");
    // Stalled clients hold all snapshot slots, so a new client gets either OVERLOADED or the snapshot.
    let (status, text) = first_frame(&node.rest).await;
    let expected = if status == 200 { "\"reset\"" } else { "\"OVERLOADED\"" };
    assert!(matches!(status, 200 | 429) && text.contains(expected), "{status}: {text:.300}");
    let begun = Instant::now();
    loop {
        let response = match open(&mut client, "busy", "", 0).await {
            Ok((mut stream, _open)) => stream.message().await,
            Err(status) => Err(status),
        };
        match response {
            Ok(response) => break assert!(matches!(response.expect("a message").kind, Some(Kind::Reset(_)))),
            Err(status) => assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}"),
        }
        assert!(begun.elapsed() < TEST_TIMEOUT, "stalled clients starve a new watch");
        sleep(Duration::from_millis(100)).await;
    }
}

/// A client that disconnects during a snapshot has neither its old state nor the new one. It must get the whole
/// snapshot when it reconnects.
async fn interrupted_snapshot_is_resent(node: &str) {
    let url = format!("{node}/v1/watch?service=busy");
    let part = Events::open(&url).await.next().await;
    assert_eq!(part.data["reset"]["more"].as_bool(), Some(true));
    // A browser sends the last event ID that it received, which may predate the snapshot.
    let cluster_id = part.data["header"]["clusterId"].as_str().expect("an id");
    let last = part.id.clone().unwrap_or_else(|| format!("{cluster_id}:1"));
    let again = Events::open_after(&format!("{url}&since=1"), Some(&last)).await.next().await;
    assert_eq!(again.data["reset"]["first"].as_bool(), Some(true), "after {last}");
}

/// Opens a server-sent event stream for the service `busy`. Returns the status and the first body frame.
async fn first_frame(node: &str) -> (u16, String) {
    let url = format!("{node}/v1/watch?service=busy");
    let answer = http::Client::new(false)
        .open(http::request("GET", &url, &[("accept", "text/event-stream")], ""))
        .await;
    let status = answer.status().as_u16();
    let piece = timeout(TEST_TIMEOUT, answer.into_body().frame()).await.expect("timed out");
    let piece = piece.and_then(|piece| piece.ok()?.into_data().ok()).unwrap_or_default();
    (status, String::from_utf8_lossy(&piece).into_owned())
}

/// Opens a watch of the service `busy` and reads only the first byte of the response.
async fn leave_unread(node: &str, accept: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    // Keep the buffer small, because the node cannot distinguish buffered data from data that was read.
    socket.set_recv_buffer_size(4 << 10).expect("the buffer size should be accepted");
    let address = node.trim_start_matches("http://").parse().expect("an address");
    let mut stream = socket.connect(address).await.expect("the node should accept the connection");
    let request = format!("GET /v1/watch?service=busy HTTP/1.1\r\nhost: x\r\naccept: {accept}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("the connection should be open");
    timeout(TEST_TIMEOUT, stream.read_exact(&mut [0])).await.expect("timed out").expect("a response");
    stream
}

/// Clients that stay connected but do not read are disconnected, and do not delay others. If the event history no
/// longer has the events that they missed, they get a reset when they resume.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_client_is_disconnected_and_gets_a_reset() {
    let _turn = turn().await;
    let cluster = Cluster::start(1, &["--stall-timeout-ms=5000"]).await;
    let node = &cluster.nodes[0];
    let mut client =
        RegistryClient::connect(node.grpc.clone()).await.expect("the node should accept the connection");
    // Each instance has a metric series, so these make the `/metrics` response large.
    fill(&mut client, &"s".repeat(250), 200).await;
    // A client with a healthy connection and a small stream window.
    let endpoint = Channel::from_shared(node.grpc.clone()).expect("a URL").initial_stream_window_size(65_535);
    let mut stalled =
        RegistryClient::new(endpoint.connect().await.expect("the node should accept the connection"));
    let (mut unread, _open) = open(&mut stalled, "busy", "", 0).await.expect("a watch");
    let begun = message(&mut unread).await.header.expect("a header");
    // A client that stops reading its socket after the first byte of an endless response.
    let mut socket = TcpStream::connect(node.rest.trim_start_matches("http://"))
        .await
        .expect("the node should accept the connection");
    let request = b"GET /v1/watch?service=busy HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n\r\n";
    socket.write_all(request).await.expect("the connection should be open");
    timeout(TEST_TIMEOUT, socket.read_exact(&mut [0])).await.expect("timed out").expect("a response");
    let (mut stream, _open) = open(&mut client, "busy", "", 0).await.expect("a watch");
    let first = message(&mut stream).await.header.expect("a header").revision;
    assert_eq!(watchers(&node.rest).await, 3);

    let (received, mut progress) = watch::channel(first);
    let reader = tokio::spawn(async move {
        loop {
            let response = message(&mut stream).await;
            let Some(Kind::Events(batch)) = response.kind else { continue };
            for event in batch.events {
                assert_eq!(event.revision, *received.borrow() + 1, "every revision, in order, once");
                received.send_replace(event.revision);
            }
        }
    });
    change(&mut client, 20).await;
    let mut unread_answers = Vec::new();
    for (what, kind) in [
        ("v1/instances", "application/json"),
        ("v1/snapshot", "application/json"),
        ("metrics", "application/json"),
        // The request's content type makes no difference.
        ("v1/instances", "application/grpc"),
    ] {
        unread_answers.push(unread_answer(&node.rest, what, kind).await);
    }
    let compacted = overfill(&mut client, &node.rest, begun.revision).await;
    progress.wait_for(|received| *received >= compacted).await.expect("the reader should still be running");
    until("the stalled watchers are disconnected", async || watchers(&node.rest).await <= 1).await;
    assert!(!reader.is_finished(), "the reading watcher should stay connected");
    reader.abort();

    // Large unary responses time out too.
    for answer in unread_answers {
        let read = timeout(TEST_TIMEOUT, answer.collect()).await.expect("timed out");
        assert!(read.is_err(), "an unread response was not aborted");
    }

    // The client can still read the buffered messages, and then gets an error.
    let mut held = begun.revision;
    loop {
        match timeout(TEST_TIMEOUT, unread.message()).await.expect("timed out") {
            Ok(Some(response)) => held = held.max(response.header.expect("a header").revision),
            Ok(None) => panic!("an aborted stream ended without an error"),
            Err(_) => break,
        }
    }
    assert!(held < compacted, "the stalled client should be behind the compacted revision");
    let (mut again, _open) = open(&mut stalled, "busy", &begun.cluster_id, held).await.expect("a watch");
    let response = message(&mut again).await;
    assert!(matches!(&response.kind, Some(Kind::Reset(reset)) if reset.first), "{:?}", response.header);
}

/// Returns the unread body of a response that is several flow-control windows long, on a healthy connection.
async fn unread_answer(node: &str, what: &str, kind: &str) -> Incoming {
    let mut client = Client::builder(TokioExecutor::new());
    let client = client.http2_only(true).http2_initial_stream_window_size(16 << 10).build_http();
    let request = Request::get(format!("{node}/{what}")).header("content-type", kind);
    let request = request.body(Empty::<Bytes>::new()).expect("valid");
    let answer =
        timeout(TEST_TIMEOUT, client.request(request)).await.expect("timed out").expect("a response");
    assert_eq!(answer.status(), 200, "{what}");
    answer.into_body()
}

/// Updates large records until the event history is compacted far past anything buffered for a watcher. Returns the
/// compacted revision.
async fn overfill(client: &mut RegistryClient<Channel>, node: &str, after: u64) -> u64 {
    const BUFFERED_MAX: u64 = 1_000;
    for _ in 0..40 {
        change(client, 250).await;
        let status = call("GET", &format!("{node}/v1/status"), "").await.json();
        let compacted =
            status["header"]["compactRevision"].as_str().map_or(0, |text| text.parse().expect("a number"));
        if compacted > after + BUFFERED_MAX {
            return compacted;
        }
    }
    panic!("the event history was not compacted");
}

/// Makes `count` updates to 20 large records, on one pipeline.
async fn change(client: &mut RegistryClient<Channel>, count: u64) {
    write_large(client, count, 20).await;
}

/// Makes `count` writes of large records, cycling through `ids` instance IDs, on one pipeline.
async fn write_large(client: &mut RegistryClient<Channel>, count: u64, ids: u64) {
    let register = |seq: u64| {
        let instance = pb::Instance {
            id: format!("busy-{}", seq % ids),
            service: "busy".to_owned(),
            url: "http://127.0.0.1:1".to_owned(),
            ttl_ms: 600_000,
            metadata: [("filler".to_owned(), "x".repeat(14_000))].into(),
            ..Default::default()
        };
        let call = Call::Register(pb::RegisterRequest { instance: Some(instance), ..Default::default() });
        pb::PipelineRequest { seq, call: Some(call) }
    };
    write(client, (0..count).map(register).collect()).await;
}

/// Sends the registrations and waits until all have succeeded.
async fn write(client: &mut RegistryClient<Channel>, requests: Vec<pb::PipelineRequest>) {
    let mut answers = client.pipeline(tokio_stream::iter(requests)).await.expect("a stream").into_inner();
    while let Some(answer) = timeout(TEST_TIMEOUT, answers.message())
        .await
        .expect("timed out")
        .expect("the stream should stay open")
    {
        assert!(matches!(answer.result, Some(pb::pipeline_response::Result::Register(_))), "{answer:?}");
    }
}

/// An idle watcher does not retain the messages sent to it, so its memory use is independent of the service's size.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_watchers_use_little_memory() {
    const WATCHERS: usize = 1_000;
    const EACH_MAX: usize = 16 << 10;
    let _turn = turn().await;
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0];
    let mut client =
        RegistryClient::connect(node.grpc.clone()).await.expect("the node should accept the connection");
    change(&mut client, 20).await;
    // The first 50 watchers warm up shared allocations.
    let mut held = Vec::new();
    let mut before = 0;
    for number in 0..50 + WATCHERS {
        if number == 50 {
            before = node.resident_bytes();
        }
        if number % 250 == 0 {
            client = RegistryClient::connect(node.grpc.clone())
                .await
                .expect("the node should accept the connection");
        }
        let (mut stream, sender) = open(&mut client, "busy", "", 0).await.expect("a watch");
        while !matches!(message(&mut stream).await.kind, Some(Kind::Reset(reset)) if !reset.more) {}
        held.push((stream, sender));
    }
    assert_eq!(watchers(&node.rest).await, (50 + WATCHERS) as u64);
    let each = node.resident_bytes().saturating_sub(before) / WATCHERS;
    println!("{each} bytes each");
    assert!(each < EACH_MAX, "{each} bytes each");
}

#[tokio::test]
async fn dropping_an_sdk_watch_closes_only_its_stream() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0];
    let client =
        flux::Client::builder([&node.grpc]).transport(flux::Transport::Grpc).build().expect("a client");
    let mut watches = vec![client.watch(None), client.watch(Some("web"))];
    for watch in &mut watches {
        timeout(TEST_TIMEOUT, watch.next()).await.expect("a snapshot");
    }
    assert_eq!(watchers(&node.rest).await, 2);
    while watches.pop().is_some() {
        until("the stream is closed", async || watchers(&node.rest).await == watches.len() as u64).await;
    }
}

/// A watcher behind a network that drops all traffic is disconnected when its HTTP/2 pings time out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_grpc_watcher_is_disconnected() {
    let cluster = Cluster::start(1, &[]).await;
    let node = cluster.nodes[0].grpc.trim_start_matches("http://").parse().expect("an address");
    let network = Middlebox::before(node, Mode::Pass).await;
    let mut client =
        RegistryClient::connect(network.url.clone()).await.expect("the proxy should accept the connection");
    let (mut stream, _open) = open(&mut client, "w", "", 0).await.expect("a watch");
    message(&mut stream).await;
    assert_eq!(watchers(&cluster.nodes[0].rest).await, 1);
    network.set(Mode::Blackhole);
    until("the watcher is disconnected", async || watchers(&cluster.nodes[0].rest).await == 0).await;
}

/// HTTP/1.1 has no pings, so an unreachable client is disconnected when sent data stays unacknowledged for too long.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_sse_watcher_is_disconnected() {
    let cluster = Cluster::start(1, &["--stall-timeout-ms=5000"]).await;
    let node = &cluster.nodes[0];
    let mut stream = TcpStream::connect(node.rest.trim_start_matches("http://"))
        .await
        .expect("the node should accept the connection");
    let request = b"GET /v1/watch HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n\r\n";
    stream.write_all(request).await.expect("the connection should be open");
    timeout(TEST_TIMEOUT, stream.read_exact(&mut [0])).await.expect("timed out").expect("a response");
    assert_eq!(watchers(&node.rest).await, 1);
    // Make the kernel drop all packets for this socket without acknowledging them.
    if let Err(error) = SockRef::from(&stream).attach_filter(&[SockFilter::new(0x06, 0, 0, 0)]) {
        assert!(
            error.kind() == std::io::ErrorKind::PermissionDenied && std::env::var_os("CI").is_none(),
            "this kernel allows a socket filter only for root: {error}"
        );
        return;
    }
    until("the watcher is disconnected", async || watchers(&node.rest).await == 0).await;
}

async fn watchers(node: &str) -> u64 {
    super::wire::metric(node, "registry_watchers").await
}
