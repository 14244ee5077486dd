//! The `Pipeline` RPC: many calls on one stream, to the leader or a follower. Each call gets exactly one response, even
//! when nodes fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::registry::v1 as pb;
use proto::registry::v1::pipeline_request::Call;
use proto::registry::v1::pipeline_response::Result as CallResult;
use proto::registry::v1::registry_client::RegistryClient;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use super::node::{Cluster, TEST_TIMEOUT, turn};
use super::wire::call;

/// One open pipeline.
struct Pipeline {
    requests: Option<mpsc::Sender<pb::PipelineRequest>>,
    answers: Streaming<pb::PipelineResponse>,
}

impl Pipeline {
    async fn open(node: &str) -> Pipeline {
        let mut client =
            RegistryClient::connect(node.to_owned()).await.expect("the node should accept the connection");
        let (requests, outbound) = mpsc::channel(16);
        let answers = client.pipeline(ReceiverStream::new(outbound)).await.expect("a stream").into_inner();
        Pipeline { requests: Some(requests), answers }
    }

    async fn send(&self, seq: u64, call: Call) -> bool {
        let requests = self.requests.as_ref().expect("the connection should be open");
        requests.send(pb::PipelineRequest { seq, call: Some(call) }).await.is_ok()
    }

    async fn answer(&mut self) -> Result<Option<pb::PipelineResponse>, Status> {
        timeout(TEST_TIMEOUT, self.answers.message()).await.expect("timed out")
    }

    /// Sends one call and waits for its response.
    async fn call(&mut self, seq: u64, call: Call) -> CallResult {
        assert!(self.send(seq, call).await);
        let answer =
            self.answer().await.expect("the stream should not fail").expect("the stream should not end");
        assert_eq!(answer.seq, seq);
        answer.result.expect("a result")
    }
}

fn register(id: &str, client: &str, seq: u64) -> Call {
    let instance = pb::Instance {
        id: id.to_owned(),
        service: "piped".to_owned(),
        url: "http://127.0.0.1:1".to_owned(),
        ttl_ms: 600_000,
        ..Default::default()
    };
    let (instance, client) = (Some(instance), client.to_owned());
    Call::Register(pb::RegisterRequest { instance, client, seq, ..Default::default() })
}

fn beat(id: &str, reg_rev: u64) -> Call {
    Call::Heartbeat(pb::HeartbeatRequest { beats: vec![pb::Beat { id: id.to_owned(), reg_rev }] })
}

fn deregister(id: &str, reg_rev: u64) -> Call {
    Call::Deregister(pb::DeregisterRequest { id: id.to_owned(), reg_rev, ..Default::default() })
}

/// Returns the service's instance IDs from a linearizable read.
async fn listed(node: &str) -> BTreeSet<String> {
    let list = call("GET", &format!("{node}/v1/services/piped"), "").await;
    assert_eq!(list.status, 200, "{}", list.json());
    let list = list.json();
    let instances = list["instances"].as_array().cloned().unwrap_or_default();
    instances.iter().map(|one| one["id"].as_str().expect("an id").to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_pipelined_call_gets_a_response() {
    let _turn = turn().await;
    let mut cluster = Cluster::start(3, &[]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    for node in [leader, follower] {
        let node = &cluster.nodes[node];
        one_after_another(&node.grpc).await;
        many_at_once(&node.rest, &node.grpc).await;
    }
}

async fn one_after_another(node: &str) {
    let mut stream = Pipeline::open(node).await;
    let CallResult::Register(first) = stream.call(10, register("p-1", node, 1)).await else {
        panic!("registered")
    };
    let head = first.header.expect("a header");
    let record = first.instance.expect("a receipt");
    // The header's strings are sent only once per stream. Fields that the client sent are not echoed.
    assert!(!head.cluster_id.is_empty() && head.leader.is_some_and(|leader| leader.grpc.starts_with("http")));
    assert_eq!((record.id.as_str(), record.url.as_str(), record.reg_rev), ("p-1", "", head.revision));
    // A repeated write returns the same result.
    let CallResult::Register(again) = stream.call(11, register("p-1", node, 1)).await else {
        panic!("repeated")
    };
    let head = again.header.expect("a header");
    assert_eq!(again.instance.expect("a receipt"), record);
    assert_eq!((head.cluster_id.as_str(), head.leader), ("", None));
    assert!(head.node_id > 0 && head.term > 0);

    let CallResult::Heartbeat(renewed) = stream.call(12, beat("p-1", record.reg_rev)).await else {
        panic!("renewed")
    };
    assert_eq!(renewed.results, [i32::from(pb::BeatResult::Renewed)]);
    let CallResult::Heartbeat(lost) = stream.call(12, beat("p-1", 1 << 40)).await else { panic!("answered") };
    assert_eq!(lost.results, [i32::from(pb::BeatResult::LeaseLost)]);

    let draining = pb::instance::Status::Draining;
    let status = pb::SetStatusRequest { id: "p-1".to_owned(), status: draining.into(), ..Default::default() };
    let CallResult::SetStatus(set) = stream.call(13, Call::SetStatus(status)).await else { panic!("set") };
    let set = set.instance.expect("the record");
    assert_eq!((set.status(), set.url.as_str()), (draining, "http://127.0.0.1:1"));

    // A failed call does not end the stream.
    let failures = [
        (register("", "", 0), "INVALID"),
        (beat("", 0), "INVALID"),
        (deregister("p-1", 1 << 40), "SUPERSEDED"),
        (
            Call::SetStatus(pb::SetStatusRequest {
                id: "nobody".to_owned(),
                status: draining.into(),
                ..Default::default()
            }),
            "NOT_FOUND",
        ),
        (Call::SetStatus(pb::SetStatusRequest { id: "p-1".to_owned(), ..Default::default() }), "INVALID"),
        (Call::Heartbeat(pb::HeartbeatRequest { beats: vec![pb::Beat::default(); 1_025] }), "INVALID"),
    ];
    for (call, code) in failures {
        let CallResult::Error(error) = stream.call(14, call).await else { panic!("{code}") };
        assert_eq!((error.code.as_str(), error.retryable, error.had_no_effect), (code, false, true));
        assert!(!error.message.is_empty());
    }
    stream
        .requests
        .as_ref()
        .expect("open")
        .send(pb::PipelineRequest { seq: 15, call: None })
        .await
        .expect("sent");
    let answer =
        stream.answer().await.expect("the stream should not fail").expect("the stream should not end");
    assert!(matches!(answer.result, Some(CallResult::Error(error)) if error.code == "INVALID"));

    let CallResult::Deregister(gone) = stream.call(16, deregister("p-1", record.reg_rev)).await else {
        panic!("gone")
    };
    assert!(gone.found && gone.header.is_some_and(|head| head.revision > record.reg_rev));
    // After the client half-closes, pending calls still get responses.
    assert!(stream.send(17, deregister("p-1", 0)).await);
    stream.requests = None;
    let last = stream.answer().await.expect("answered").expect("answered");
    assert!(matches!(last.result, Some(CallResult::Deregister(gone)) if !gone.found));
    assert!(stream.answer().await.expect("a clean end").is_none());
}

/// Sends more calls than may be in flight without waiting for responses. The node applies backpressure and loses none.
async fn many_at_once(rest: &str, grpc: &str) {
    const WRITES: u64 = 6_000;
    let mut stream = Pipeline::open(grpc).await;
    let requests = stream.requests.take().expect("the connection should be open");
    let before = listed(rest).await.len();
    let sending = tokio::spawn(async move {
        for seq in 0..WRITES {
            let call = match seq % 3 {
                0 => register(&format!("m-{seq}"), "", 0),
                1 => beat(&format!("m-{}", seq - 1), 0),
                _ => deregister("nobody", 0),
            };
            requests
                .send(pb::PipelineRequest { seq, call: Some(call) })
                .await
                .expect("the stream should stay open");
        }
    });
    let mut answers = BTreeMap::new();
    while let Some(answer) = stream.answer().await.expect("the stream should stay open") {
        assert!(answers.insert(answer.seq, answer.result.expect("a result")).is_none(), "answered twice");
    }
    sending.await.expect("all sent");
    assert_eq!(answers.len() as u64, WRITES);
    for (seq, answer) in &answers {
        let fits = match (seq % 3, answer) {
            (0, CallResult::Register(registered)) => {
                registered.instance.as_ref().is_some_and(|one| one.id == format!("m-{seq}"))
            }
            (1, CallResult::Heartbeat(beat)) => beat.results.len() == 1,
            (2, CallResult::Deregister(gone)) => !gone.found,
            _ => false,
        };
        assert!(fits, "{seq}: {answer:?}");
    }
    assert!(listed(rest).await.len() > before || before > 0);
}

/// Sends writes with sequence numbers through a follower while the leader is killed. Each is applied exactly once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipeline_survives_leader_failure() {
    const WRITES: u64 = 3_000;
    let _turn = turn().await;
    let mut cluster = Cluster::start(3, &[]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let mut stream = Pipeline::open(&cluster.nodes[follower].grpc).await;
    let requests = stream.requests.take().expect("the connection should be open");
    let sending = tokio::spawn(async move {
        for seq in 1..=WRITES {
            // The registry remembers the last 32 outcomes per client, so 100 clients can have all these writes in
            // doubt.
            let call = register(&format!("o-{seq}"), &format!("outlives-{}", seq % 100), seq / 100 + 1);
            requests
                .send(pb::PipelineRequest { seq, call: Some(call) })
                .await
                .expect("the stream should stay open");
        }
    });
    let (mut revisions, mut answered) = (BTreeSet::new(), 0);
    while let Some(answer) = stream.answer().await.expect("the stream should stay open") {
        answered += 1;
        if answered == WRITES / 10 {
            cluster.nodes[leader].kill();
        }
        match answer.result.expect("a result") {
            CallResult::Register(registered) => {
                assert!(
                    revisions.insert(registered.instance.expect("a receipt").reg_rev),
                    "duplicate revision"
                );
            }
            other => panic!("{}: {other:?}", answer.seq),
        }
    }
    sending.await.expect("all sent");
    assert_eq!((answered, revisions.len() as u64), (WRITES, WRITES));
    // The revisions are contiguous, so no write was applied twice.
    let spread = revisions.last().zip(revisions.first()).map_or(0, |(last, first)| last - first + 1);
    assert_eq!(spread, WRITES);
    assert_eq!(listed(&cluster.nodes[follower].rest).await.len() as u64, WRITES);
}

/// On SIGTERM, a node responds to the calls that it has accepted and ends the stream with an error. Calls without a
/// response had no effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_node_answers_the_calls_it_accepted() {
    let _turn = turn().await;
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let mut stream = Pipeline::open(&cluster.nodes[leader].grpc).await;
    let requests = stream.requests.take().expect("the connection should be open");
    let sending = tokio::spawn(async move {
        for seq in 0.. {
            let call = register(&format!("s-{seq}"), &format!("stops-{}", seq / 30), seq % 30 + 1);
            if requests.send(pb::PipelineRequest { seq, call: Some(call) }).await.is_err() {
                return seq;
            }
        }
        unreachable!("the node stops")
    });
    let (mut done, mut unknown, mut signalled) = (BTreeSet::new(), BTreeSet::new(), false);
    let end = loop {
        match stream.answer().await {
            Ok(Some(answer)) => {
                match answer.result.expect("a result") {
                    CallResult::Register(registered) => {
                        done.insert(registered.instance.expect("a receipt").id)
                    }
                    CallResult::Error(error) if error.had_no_effect => false,
                    // On a slow machine, the leadership transfer can outlast the call timeout.
                    CallResult::Error(_) => unknown.insert(format!("s-{}", answer.seq)),
                    other => panic!("{}: {other:?}", answer.seq),
                };
                // Signal only once, because a second SIGTERM stops the node immediately.
                if done.len() >= 200 && !std::mem::replace(&mut signalled, true) {
                    cluster.nodes[leader].terminate();
                }
            }
            Ok(None) => panic!("the stream should end with an error status"),
            Err(status) => break status,
        }
    };
    assert_eq!(end.code(), Code::Unavailable, "{end:?}");
    assert!(end.message().contains("shutting down"), "{end:?}");
    drop(stream);
    sending.await.expect("the sender should not panic");
    assert_eq!(cluster.nodes[leader].exit_code().await, Some(0));
    let survivor = cluster.nodes[(leader + 1) % 3].rest.clone();
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    while super::wire::try_call("GET", &format!("{survivor}/readyz"), "").await.is_ok_and(|r| r.status != 200)
    {
        assert!(std::time::Instant::now() < deadline, "no new leader");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let listed = listed(&survivor).await;
    assert!(done.is_subset(&listed), "acknowledged writes were lost: {:?}", done.difference(&listed));
    let more: Vec<_> = listed.difference(&done).filter(|id| !unknown.contains(*id)).collect();
    assert!(more.is_empty(), "unanswered writes were applied: {more:?}");
}

/// Many tasks share one stream while the leader is killed. Every call succeeds and is applied exactly once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sdk_pipeline_survives_leader_failure() {
    const TASKS: u64 = 100;
    const ROUNDS: u64 = 20;
    let _turn = turn().await;
    let mut cluster = Cluster::start(3, &[]).await;
    let leader = cluster.leader().await;
    let endpoints: Vec<String> = cluster.nodes.iter().map(|node| node.grpc.clone()).collect();
    let client = flux::Client::builder(endpoints).call_timeout(TEST_TIMEOUT).build().expect("endpoints");
    let pipeline = client.pipeline();
    let (progress, mut completed) = mpsc::channel(64);
    let mut tasks = tokio::task::JoinSet::new();
    for task in 0..TASKS {
        let (pipeline, progress) = (pipeline.clone(), progress.clone());
        tasks.spawn(async move {
            let mut revisions = Vec::new();
            for round in 0..ROUNDS {
                let mut instance = flux::Instance::new("piped", "127.0.0.1", 1);
                instance.id = format!("t-{task}-{round}");
                instance.ttl = Duration::from_secs(600);
                let registered = pipeline.register(&instance, flux::WriteOptions::default()).await;
                let registered = registered.unwrap_or_else(|error| panic!("{task} {round}: {error}"));
                assert!(!registered.cluster_id.is_empty());
                assert_eq!(registered.value.url, instance.url);
                revisions.push(registered.value.reg_rev);
                let beaten = pipeline.heartbeat(&instance.id, registered.value.reg_rev).await;
                assert!(beaten.expect("the heartbeat should succeed").value, "the lease should be renewed");
                progress.send(()).await.expect("the receiver should be open");
            }
            revisions
        });
    }
    drop(progress);
    let mut rounds = 0;
    while timeout(TEST_TIMEOUT, completed.recv()).await.expect("the stream should stay open").is_some() {
        rounds += 1;
        if rounds == TASKS * ROUNDS / 4 {
            cluster.nodes[leader].kill();
        }
    }
    let revisions: BTreeSet<u64> = tasks.join_all().await.into_iter().flatten().collect();
    assert_eq!(revisions.len() as u64, TASKS * ROUNDS, "each write should have its own revision");
    let spread = revisions.last().zip(revisions.first()).map_or(0, |(last, first)| last - first + 1);
    assert_eq!(spread, TASKS * ROUNDS, "no write should be applied twice");
    let listed = listed(&cluster.nodes[(leader + 1) % 3].rest).await;
    assert_eq!(listed.len() as u64, TASKS * ROUNDS);

    let draining = pipeline.set_status("t-0-0", flux::Status::Draining, None).await.expect("set");
    assert_eq!((draining.value.status, draining.value.id.as_str()), (flux::Status::Draining, "t-0-0"));
    let refused = pipeline.deregister("t-0-0", Some(1 << 40)).await.expect_err("the revision does not match");
    assert_eq!((refused.code(), refused.had_no_effect()), (flux::Code::Superseded, true));
    assert!(pipeline.deregister("t-0-0", None).await.expect("gone").value);
    assert!(!pipeline.heartbeat("t-0-0", 0).await.expect("answered").value);
}

/// Without a reachable node, a call times out with an error that reports no effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sdk_pipeline_reports_unsent_calls() {
    let client = flux::Client::builder(["http://127.0.0.1:1"]).call_timeout(Duration::from_millis(300));
    let pipeline = client.build().expect("an endpoint").pipeline();
    let error = pipeline.deregister("nobody", None).await.expect_err("no node is reachable");
    assert_eq!((error.code(), error.had_no_effect()), (flux::Code::Unavailable, true), "{error}");
    assert!(error.is_retryable());
}
