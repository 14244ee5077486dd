//! Client-facing limits. A client that exceeds one immediately gets an error that names it, other clients are
//! unaffected, and the client is served again once it is below the limit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::StreamBody;
use hyper::Request;
use hyper::body::Frame;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use proto::registry::v1 as pb;
use proto::registry::v1::pipeline_request::Call;
use proto::registry::v1::pipeline_response::Result as CallResult;
use proto::registry::v1::registry_client::RegistryClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tonic_types::StatusExt;

use super::node::{Cluster, TEST_TIMEOUT, until};
use super::wire::{call, metric};

type Watch = (Streaming<pb::WatchResponse>, mpsc::Sender<pb::WatchRequest>);

async fn watch(client: &mut RegistryClient<Channel>) -> Result<Watch, Status> {
    let (sender, requests) = mpsc::channel(1);
    let open = pb::watch_request::Kind::Open(pb::WatchOpen::default());
    sender.send(pb::WatchRequest { kind: Some(open) }).await.expect("the channel should be open");
    let mut stream = client.watch(ReceiverStream::new(requests)).await?.into_inner();
    stream.message().await?;
    Ok((stream, sender))
}

async fn connect(cluster: &Cluster) -> RegistryClient<Channel> {
    RegistryClient::connect(cluster.nodes[0].grpc.clone())
        .await
        .expect("the node should accept the connection")
}

fn register(id: &str, url: String) -> pb::RegisterRequest {
    let instance =
        pb::Instance { id: id.to_owned(), service: "limits".to_owned(), url, ..Default::default() };
    pb::RegisterRequest { instance: Some(instance), ..Default::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_name_the_exceeded_limit() {
    let flags = [
        "--watchers-per-client-max=2",
        "--calls-in-flight-max=8",
        "--message-bytes-max=32768",
        "--record-bytes-max=1024",
        "--body-timeout-ms=3000",
        "--streams-per-connection-max=3",
    ];
    let cluster = Cluster::start(1, &flags).await;
    watchers_of_one_client(&cluster).await;
    streams_of_one_connection(&cluster).await;
    sdk_opens_another_connection(&cluster).await;
    calls_in_flight(&cluster).await;
    sizes(&cluster).await;
    body_timeout(&cluster).await;
}

async fn watchers_of_one_client(cluster: &Cluster) {
    let mut client = connect(cluster).await;
    let held = [watch(&mut client).await.expect("the first"), watch(&mut client).await.expect("the second")];
    let mut another = connect(cluster).await;
    let refused = watch(&mut another).await.expect_err("the limit is exceeded");
    let info = refused.get_details_error_info().expect("an ErrorInfo");
    assert_eq!((refused.code(), info.reason.as_str()), (Code::ResourceExhausted, "OVERLOADED"));
    assert!(refused.message().contains("the limit per address is 2"), "{refused}");
    let poll = call("GET", &format!("{}/v1/watch?service=limits", cluster.nodes[0].rest), "").await;
    assert_eq!((poll.status, poll.json()["code"].as_str()), (429, Some("OVERLOADED")));
    drop(held);
    until("a released slot is free", || {
        let mut client = another.clone();
        async move { watch(&mut client).await.is_ok() }
    })
    .await;
}

/// The SDK opens more pipelines than one connection allows.
async fn sdk_opens_another_connection(cluster: &Cluster) {
    let client = flux::Client::builder([cluster.nodes[0].grpc.clone()]).call_timeout(TEST_TIMEOUT).build();
    let client = client.expect("an endpoint");
    let mut open = Vec::new();
    for n in 0..5 {
        let pipeline = client.pipeline();
        let instance = flux::Instance::new("sdk", "127.0.0.1", 1).id(format!("sdk-{n}"));
        let registered = pipeline.register(&instance, flux::WriteOptions::default()).await;
        registered.unwrap_or_else(|error| panic!("{n}: {error}"));
        open.push(pipeline);
    }
}

/// A stream over the per-connection limit is rejected. Unary calls and other connections are still served.
async fn streams_of_one_connection(cluster: &Cluster) {
    let client = connect(cluster).await;
    let services = async |mut client: RegistryClient<Channel>| {
        timeout(TEST_TIMEOUT, client.list_services(pb::ListServicesRequest::default())).await.map(drop)
    };
    let pipeline = async |mut client: RegistryClient<Channel>| {
        let (sender, requests) = mpsc::channel::<pb::PipelineRequest>(1);
        let opened = timeout(TEST_TIMEOUT, client.pipeline(ReceiverStream::new(requests))).await;
        opened
            .expect("the stream should be accepted or rejected without waiting")
            .map(|answers| (answers, sender))
    };
    let before = refusals(&cluster.nodes[0].rest, "streams").await;
    let mut lines = Vec::new();
    for _ in 0..3 {
        services(client.clone()).await.expect("timed out");
        lines.push(pipeline(client.clone()).await.expect("the stream is within the limit"));
    }
    let errors = [
        pipeline(client.clone()).await.map(drop).expect_err("the limit is exceeded"),
        watch(&mut client.clone()).await.map(drop).expect_err("the limit is exceeded"),
    ];
    for refused in errors {
        let info = refused.get_details_error_info().expect("an ErrorInfo");
        assert_eq!((refused.code(), info.reason.as_str()), (Code::ResourceExhausted, "OVERLOADED"));
        assert_eq!(info.metadata["retryable"], "true");
        let message = refused.message();
        assert!(
            message.contains("on this connection: the limit is 3") && message.contains("open another"),
            "{message}"
        );
    }
    assert_eq!(refusals(&cluster.nodes[0].rest, "streams").await, before + 2);
    let log = cluster.nodes[0].log();
    assert_eq!(log.matches("--streams-per-connection-max").count(), 1, "{log}");
    services(client.clone()).await.expect("a unary call should still be served");
    pipeline(connect(cluster).await).await.expect("another connection is served");
    lines.pop();
    until("the slot of a closed stream is free", || {
        let client = client.clone();
        async move { pipeline(client).await.is_ok() }
    })
    .await;
}

/// Returns how many times the node has rejected a client because of `limit`.
async fn refusals(rest: &str, limit: &str) -> u64 {
    metric(rest, &format!("registry_limit_refusals_total{{limit=\"{limit}\"}}")).await
}

async fn calls_in_flight(cluster: &Cluster) {
    let requests = (0..200).map(|seq| {
        let call = Call::Register(register(&format!("l-{seq}"), "http://127.0.0.1:1".to_owned()));
        pb::PipelineRequest { seq, call: Some(call) }
    });
    let requests = tokio_stream::iter(requests.collect::<Vec<_>>());
    let mut answers = connect(cluster).await.pipeline(requests).await.expect("a stream").into_inner();
    let mut count = 0;
    while let Some(answer) = timeout(TEST_TIMEOUT, answers.message())
        .await
        .expect("timed out")
        .expect("the stream should stay open")
    {
        assert!(matches!(answer.result, Some(CallResult::Register(_))), "{answer:?}");
        count += 1;
    }
    assert_eq!(count, 200, "calls over the limit should wait, not be dropped");
}

/// At the limit the node stops reading, so flow control blocks the client.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipeline_is_not_read_beyond_the_in_flight_limit() {
    const CALLS: u64 = 300;
    let mut cluster = Cluster::start(3, &["--calls-in-flight-max=8"]).await;
    let mut client = connect(&cluster).await;
    // Without a quorum, every call stays in flight until it times out.
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let taken = Arc::new(AtomicU64::new(0));
    let counted = taken.clone();
    let requests = (0..CALLS).map(move |seq| {
        counted.fetch_add(1, Ordering::SeqCst);
        let call = Call::Register(register(&format!("l-{seq}"), format!("http://h/{}", "x".repeat(12_000))));
        pb::PipelineRequest { seq, call: Some(call) }
    });
    let requests = tokio_stream::iter(requests).chain(tokio_stream::pending());
    let mut answers = client.pipeline(requests).await.expect("a stream").into_inner();
    let first = timeout(TEST_TIMEOUT, answers.message())
        .await
        .expect("timed out")
        .expect("the stream should stay open");
    assert!(matches!(first.expect("a response").result, Some(CallResult::Error(_))));
    // The 1 MiB window holds 87 calls. The node has also read the answered calls and 8 more.
    let taken = taken.load(Ordering::SeqCst);
    assert!((8..CALLS / 2).contains(&taken), "{taken} of {CALLS} calls were sent");
}

async fn sizes(cluster: &Cluster) {
    let mut client = connect(cluster).await;
    let large = register("large", format!("http://h/{}", "x".repeat(1_100)));
    let refused = client.register(large).await.expect_err("too large a record");
    assert_eq!(refused.code(), Code::InvalidArgument);
    assert!(refused.message().contains("1024 are allowed"), "{refused}");
    let huge = register("huge", "x".repeat(40_000));
    let refused = client.register(huge.clone()).await.expect_err("too large a message");
    assert_eq!(refused.code(), Code::OutOfRange);
    assert!(refused.message().contains("the limit is: 32768 bytes"), "{refused}");
    let put = call("PUT", &format!("{}/v1/instances/huge", cluster.nodes[0].rest), &"x".repeat(40_000)).await;
    assert_eq!((put.status, put.json()["code"].as_str()), (413, Some("TOO_LARGE")));
    // A pipeline answers the calls before an oversized one, then ends with the error.
    let small = Call::Register(register("small", "http://127.0.0.1:1".to_owned()));
    let requests = [small, Call::Register(huge)].into_iter().zip(0..);
    let requests = requests.map(|(call, seq)| pb::PipelineRequest { seq, call: Some(call) });
    let requests = tokio_stream::iter(requests.collect::<Vec<_>>());
    let mut answers = client.pipeline(requests).await.expect("a stream").into_inner();
    let first = answers.message().await.expect("answered").expect("answered");
    assert!(first.seq == 0 && matches!(first.result, Some(CallResult::Register(_))), "{first:?}");
    let end = answers.message().await.expect_err("the oversized message should end the stream");
    assert_eq!(end.code(), Code::OutOfRange, "{end}");
}

async fn body_timeout(cluster: &Cluster) {
    let http = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let paths = ["registry.v1.Registry/Register", "serviceregistry.ServiceRegistry/RegisterService"];
    // Run both concurrently, because each waits for the body timeout.
    let refused = paths.map(async |path| {
        let request = Request::builder().method("POST").uri(format!("{}/{path}", cluster.nodes[0].grpc));
        let request = request.header("content-type", "application/grpc").header("te", "trailers");
        let never = StreamBody::new(tokio_stream::pending::<Result<Frame<Bytes>, std::io::Error>>());
        let answer = http.request(request.body(never).expect("valid"));
        let answer = timeout(TEST_TIMEOUT, answer)
            .await
            .expect("the node should time the request out")
            .expect("a response");
        let header = |name| answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
        assert_eq!(header("grpc-status"), "3", "{answer:?}");
        assert!(header("grpc-message").contains("timed%20out%20reading"), "{answer:?}");
        assert!(header("grpc-message").contains("--body-timeout-ms"), "{answer:?}");
    });
    join_all(refused).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_limits_reject_clients_until_a_slot_is_free() {
    let cluster = Cluster::start(1, &["--connections-max=4", "--watchers-max=3"]).await;
    connections_of_a_port(&cluster).await;
    watchers_of_a_node(&cluster).await;
}

/// A connection over the limit gets an error for its first call and is closed. Each port has its own limit.
async fn connections_of_a_port(cluster: &Cluster) {
    let node = &cluster.nodes[0];
    let address = node.rest.trim_start_matches("http://").to_owned();
    let mut held = until("the port is idle", async || fill_connection_slots(&address).await).await;
    let refused = call("GET", &format!("{}/v1/services", node.rest), "").await;
    assert_eq!((refused.status, refused.json()["code"].as_str()), (429, Some("OVERLOADED")));
    assert_eq!((refused.header("connection"), refused.header("retry-after")), ("close", "1"));
    let detail = refused.json()["detail"].to_string();
    assert!(detail.contains("the limit for this port is 4") && detail.contains("another node"), "{detail}");
    // Health checks and metrics are still served at the limit.
    for (path, expected) in [("/livez", "ok"), ("/readyz", "ok"), ("/metrics", "registry_")] {
        let answer = call("GET", &format!("{}{path}", node.rest), "").await;
        assert_eq!((answer.status, answer.header("connection")), (200, "close"), "{path}");
        assert!(String::from_utf8_lossy(&answer.body).contains(expected), "{path}");
    }
    let mut client =
        RegistryClient::connect(node.rest.clone()).await.expect("the node should accept the connection");
    let refused =
        client.list_services(pb::ListServicesRequest::default()).await.expect_err("the limit is exceeded");
    let info = refused.get_details_error_info().expect("an ErrorInfo");
    assert_eq!((refused.code(), info.reason.as_str()), (Code::ResourceExhausted, "OVERLOADED"));
    // An excess connection that sends nothing is closed too.
    let mut silent = TcpStream::connect(&address).await.expect("the node should accept the connection");
    let end =
        timeout(TEST_TIMEOUT, silent.read(&mut [0])).await.expect("the node should close the connection");
    assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
    let (counted, log) = (refusals(&node.grpc, "connections").await, node.log());
    assert!(counted >= 3, "{counted}");
    assert!(log.contains("--connections-max"), "{log}");
    assert!(
        (log.matches("--connections-max").count() as u64) < counted,
        "refusals should not all be logged: {log}"
    );
    held.clear();
    until("a released slot is free", async || {
        call("GET", &format!("{}/v1/services", node.rest), "").await.status == 200
    })
    .await;
}

/// Opens four connections from different addresses. Returns `None` if an earlier connection still holds a slot.
async fn fill_connection_slots(address: &str) -> Option<Vec<TcpStream>> {
    let mut held = Vec::new();
    for host in 2..6 {
        held.push(served_connection(host, address, "/v1/services").await.ok()?);
    }
    Some(held)
}

/// Sends a request on a new connection from 127.0.0.`host`. Returns the connection, or else the whole response.
async fn served_connection(host: u8, address: &str, path: &str) -> Result<TcpStream, String> {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind(([127, 0, 0, host], 0).into()).expect("a loopback address");
    let stream = socket.connect(address.parse().expect("an address")).await;
    let (mut stream, mut status) = (stream.expect("the node should accept the connection"), [0; 12]);
    let request = format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("the connection should be open");
    timeout(TEST_TIMEOUT, stream.read_exact(&mut status)).await.expect("timed out").expect("a response");
    if &status == b"HTTP/1.1 200" {
        return Ok(stream);
    }
    let mut rest = String::from_utf8_lossy(&status).into_owned();
    timeout(TEST_TIMEOUT, stream.read_to_string(&mut rest)).await.expect("timed out").expect("a response");
    Err(rest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_address_cannot_take_the_last_connections() {
    let consul = testkit::ports::free_address();
    let cluster = Cluster::start(1, &["--connections-max=64", &format!("--consul={consul}")]).await;
    let node = &cluster.nodes[0];
    let grpc = node.grpc.trim_start_matches("http://").to_owned();
    for (address, path) in [(grpc, "/v1/services"), (consul.to_string(), "/v1/catalog/services")] {
        let mut held = Vec::new();
        let refusal = loop {
            match served_connection(2, &address, path).await {
                Ok(stream) => held.push(stream),
                Err(response) => break response,
            }
        };
        assert_eq!(held.len(), 60, "{refusal}");
        assert!(refusal.starts_with("HTTP/1.1 429") && refusal.contains("from this address"), "{refusal}");
        served_connection(3, &address, path).await.expect("another address is served");
    }
    assert_eq!(refusals(&node.rest, "address_connections").await, 2);
    assert!(node.log().contains("127.0.0.2"), "{}", node.log());
}

/// The limit applies across all protocols and connections.
async fn watchers_of_a_node(cluster: &Cluster) {
    let (mut client, mut another) = (connect(cluster).await, connect(cluster).await);
    let mut held = vec![
        watch(&mut client).await.expect("the first"),
        watch(&mut client).await.expect("the second"),
        watch(&mut another).await.expect("the third"),
    ];
    let refused = watch(&mut another).await.expect_err("the limit is exceeded");
    let info = refused.get_details_error_info().expect("an ErrorInfo");
    assert_eq!((refused.code(), info.reason.as_str()), (Code::ResourceExhausted, "OVERLOADED"));
    assert_eq!(info.metadata["retryable"], "true");
    assert!(refused.message().contains("the limit for this node is 3"), "{refused}");
    let poll = format!("{}/v1/watch?service=limits", cluster.nodes[0].grpc);
    let refused = call("GET", &poll, "").await;
    assert_eq!((refused.status, refused.json()["code"].as_str()), (429, Some("OVERLOADED")));
    assert!(
        refused.json()["detail"].to_string().contains("the limit for this node is 3"),
        "{}",
        refused.json()
    );
    drop(held.pop());
    until("a released slot is free", async || call("GET", &poll, "").await.status == 200).await;
}

/// Thousands of short-lived gRPC and REST watches leak no watchers or file descriptors.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn short_lived_watches_leak_nothing() {
    const ROUNDS: usize = 20;
    const BY_GRPC: usize = 80;
    const BY_REST: usize = 40;
    // Allowance for files that the node opens for other reasons.
    const OWN_FILES: u64 = 8;
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let status = call("GET", &format!("{node}/v1/status"), "").await.json();
    let id = status["header"]["clusterId"].as_str().expect("an id");
    let requests = [
        "GET /v1/watch HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n\r\n".to_owned(),
        // The catalog does not change, so this poll would wait for the full 30 s.
        format!("GET /v1/watch?cluster_id={id}&since=0&wait=30s HTTP/1.1\r\nhost: x\r\n\r\n"),
    ];
    let files = metric(node, "process_open_fds").await;
    for _ in 0..ROUNDS {
        let (mut client, mut by_grpc, mut by_rest) = (connect(&cluster).await, Vec::new(), Vec::new());
        for _ in 0..BY_GRPC {
            by_grpc.push(watch(&mut client).await.expect("a watch"));
        }
        for request in requests.iter().cycle().take(BY_REST) {
            let address = node.trim_start_matches("http://");
            let mut stream =
                TcpStream::connect(address).await.expect("the node should accept the connection");
            stream.write_all(request.as_bytes()).await.expect("the connection should be open");
            by_rest.push(stream);
        }
        let all = (by_grpc.len() + by_rest.len()) as u64;
        until("the watcher count matches the open watches", async || {
            metric(node, "registry_watchers").await == all
        })
        .await;
    }
    until("no watcher is left", async || metric(node, "registry_watchers").await == 0).await;
    until("the file descriptors are closed", async || {
        metric(node, "process_open_fds").await <= files + OWN_FILES
    })
    .await;
}

/// The peer port limits its connections, and closes those that send nothing or an incomplete preface.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_port_limits_connections_and_closes_silent_ones() {
    let cluster = Cluster::start(1, &["--peer-connections-max=16", "--head-timeout-ms=2000"]).await;
    let address = cluster.nodes[0].peer().trim_start_matches("http://").to_owned();
    until("a 17th connection is closed", || async {
        // Open new connections for each attempt, because some may time out before the 17th is opened.
        let mut silent = Vec::new();
        for nth in 0..16 {
            let mut one = TcpStream::connect(&address).await.expect("the node should accept the connection");
            if nth % 2 == 0 {
                one.write_all(b"PRI").await.expect("the write should succeed");
            }
            silent.push(one);
        }
        let mut one = TcpStream::connect(&address).await.expect("the node should accept the connection");
        let refused = timeout(Duration::from_millis(500), one.read(&mut [0])).await;
        for mut one in silent {
            let end = timeout(TEST_TIMEOUT, one.read(&mut [0]))
                .await
                .expect("the node should close a silent connection");
            assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
        }
        matches!(refused, Ok(Ok(0) | Err(_)))
    })
    .await;
    // With slots free again, a connection that sends the preface is served.
    let mut valid = TcpStream::connect(&address).await.expect("the node should accept the connection");
    valid
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0")
        .await
        .expect("the write should succeed");
    let mut settings = [0; 9];
    timeout(TEST_TIMEOUT, valid.read_exact(&mut settings)).await.expect("timed out").expect("settings");
    assert_eq!(settings[3], 4, "{settings:?}");
    assert_eq!(call("GET", &format!("{}/readyz", cluster.nodes[0].rest), "").await.status, 200);
}
