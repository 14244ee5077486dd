//! The DNS server on real sockets. The unit tests of `registry_formats::dns` cover the names and records.

mod aliases;
mod wildcard;

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

use hickory_proto::{
    op::{Edns, Message, Query, ResponseCode},
    rr::{Name, RecordType},
};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, UdpSocket},
    time::timeout,
};

use super::Adapters;
use crate::node::{TEST_TIMEOUT, until};

const WEB: &str = "web.service.consul.";
/// The documented limit.
/// The share of one address in the 256 connections.
const TCP_CONNECTIONS_MAX: usize = 240;

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).expect("a valid name"), kind));
    message
}

/// Sends a datagram from `source`. Returns `None` if nothing listens or responds.
async fn try_udp(source: Ipv4Addr, server: SocketAddr, query: &Message) -> Option<Message> {
    let socket = UdpSocket::bind((source, 0)).await.expect("a loopback address");
    socket.connect(server).await.expect("a loopback address");
    socket.send(&query.to_vec().expect("a valid query")).await.ok()?;
    let mut buffer = vec![0; 65_535];
    let length = timeout(TEST_TIMEOUT, socket.recv(&mut buffer)).await.ok()?.ok()?;
    let response = Message::from_vec(&buffer[..length]).expect("a valid response");
    assert_eq!(response.metadata.id, query.metadata.id);
    Some(response)
}

async fn udp(server: SocketAddr, query: &Message) -> Message {
    try_udp(Ipv4Addr::LOCALHOST, server, query).await.expect("a response")
}

/// Sends all `queries` in one write. Returns `None` if the server closes the connection.
async fn tcp(stream: &mut TcpStream, queries: &[Message]) -> Option<Vec<Message>> {
    let frame = |query: &Message| {
        let bytes = query.to_vec().expect("a valid query");
        [&(bytes.len() as u16).to_be_bytes()[..], &bytes].concat()
    };
    stream.write_all(&queries.iter().flat_map(frame).collect::<Vec<_>>()).await.ok()?;
    let mut responses = Vec::new();
    for _ in queries {
        let length = timeout(TEST_TIMEOUT, stream.read_u16()).await.expect("a response in time").ok()?;
        let mut bytes = vec![0; length.into()];
        stream.read_exact(&mut bytes).await.ok()?;
        responses.push(Message::from_vec(&bytes).expect("a valid response"));
    }
    Some(responses)
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    matches!(timeout(TEST_TIMEOUT, stream.read(&mut [0])).await, Ok(Ok(0) | Err(_)))
}

/// Waits until the A records of `name` are `expected`.
async fn until_listed(server: SocketAddr, name: &str, expected: &[&str]) {
    let expected: BTreeSet<String> = expected.iter().map(ToString::to_string).collect();
    until(&format!("{name} has the addresses {expected:?}"), async || {
        let response = udp(server, &query(name, RecordType::A)).await;
        response.answers.iter().map(|record| record.data.to_string()).collect::<BTreeSet<_>>() == expected
    })
    .await;
}

async fn register(adapters: &Adapters, service: &str, id: &str, host: &str) {
    let instance = json!({ "service": service, "url": format!("http://{host}:80"), "ttlMs": 3_600_000 });
    adapters.register(id, instance).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_follow_the_catalog_and_never_guess() {
    let mut adapters = Adapters::start(3, &[]).await;
    let server = adapters.nodes[2].dns;
    let code = async |name: &str| udp(server, &query(name, RecordType::A)).await.metadata.response_code;
    assert_eq!(code(WEB).await, ResponseCode::NXDomain);

    register(&adapters, "Web", "web-1", "10.0.0.1").await;
    register(&adapters, "Web", "web-2", "10.0.0.2").await;
    until_listed(server, WEB, &["10.0.0.1", "10.0.0.2"]).await;
    until_listed(server, "10.0.0.2.node.consul.", &["10.0.0.2"]).await;
    adapters.native("PUT /v1/instances/web-1/status", r#"{"status":"DRAINING"}"#).await;
    until_listed(server, WEB, &["10.0.0.2"]).await;
    adapters.native("DELETE /v1/instances/web-2", "").await;
    until_listed(server, WEB, &[]).await;
    until_listed(server, "10.0.0.2.node.consul.", &[]).await;

    register(&adapters, "pay.v2", "pay-1", "10.0.0.3").await;
    register(&adapters, "Web", "web-3", "10.0.0.3").await;
    until_listed(server, WEB, &["10.0.0.3"]).await;
    assert_eq!(code("pay.v2.service.consul.").await, ResponseCode::NXDomain);
    adapters.cluster.nodes[2].until_logged("whose name has a dot").await;

    // Without a leader the node keeps answering. After a restart it cannot know whether its copy is current.
    adapters.cluster.nodes[..2].iter_mut().for_each(|node| node.kill());
    until("the node has no leader", async || {
        super::call(&adapters.nodes[2].rest, "GET /v1/services", &[], "").await.status != 200
    })
    .await;
    assert_eq!(udp(server, &query(WEB, RecordType::A)).await.answers.len(), 1);
    adapters.cluster.nodes[2].kill();
    adapters.cluster.nodes[2].spawn();
    until("the restarted node has counted a failed query", async || {
        let Some(response) = try_udp(Ipv4Addr::LOCALHOST, server, &query(WEB, RecordType::A)).await else {
            return false;
        };
        assert_eq!(response.metadata.response_code, ResponseCode::ServFail);
        let metrics = crate::wire::try_call("GET", &format!("{}/metrics", adapters.nodes[2].rest), "").await;
        metrics.is_ok_and(|reply| String::from_utf8_lossy(&reply.body).contains(r#"protocol="dns""#))
    })
    .await;
    assert_eq!(code("unknown.service.consul.").await, ResponseCode::ServFail);
    assert_eq!(code("10.0.0.3.node.consul.").await, ResponseCode::ServFail);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sizes_and_connections_are_limited() {
    let adapters = Adapters::start(1, &["--dns-domain", "sd.example", "--datacenter", "eu"]).await;
    let (server, name) = (adapters.nodes[0].dns, "web.service.eu.sd.example.");
    let connect = async || TcpStream::connect(server).await.expect("the node listens");
    let mut silent = connect().await;

    // These records are too large to encode in the loop that receives datagrams.
    let padding = "x".repeat(15_000);
    let instance = |n: u8| {
        let url = format!("http://10.0.0.{n}:80");
        json!({ "id": format!("web-{n}"), "service": "web", "url": url, "ttlMs": 3_600_000, "tags": [padding] })
    };
    for batch in (0..80).collect::<Vec<_>>().chunks(10) {
        let body =
            json!({ "mode": "KEEP", "instances": batch.iter().copied().map(instance).collect::<Vec<_>>() });
        let reply = adapters.native("POST /v1/snapshot/restore", &body.to_string()).await;
        assert_eq!(reply.status, 200, "{reply:?}");
    }
    let mut services = query(name, RecordType::SRV);
    let cut = udp(server, &services).await;
    assert!(cut.metadata.truncation && !cut.answers.is_empty(), "{cut}");
    services.set_edns(Edns::new().set_max_payload(8192).clone());
    let whole = udp(server, &services).await;
    assert_eq!((whole.metadata.truncation, whole.answers.len(), whole.additionals.len()), (false, 80, 80));
    assert_eq!(udp(server, &query(WEB, RecordType::A)).await.metadata.response_code, ResponseCode::Refused);

    // nginx sends both questions at once.
    let both = [query(name, RecordType::A), query(name, RecordType::AAAA)];
    let mut stream = connect().await;
    let responses = tcp(&mut stream, &both).await.expect("two responses");
    let summary = |response: &Message| (response.metadata.response_code, response.answers.len());
    assert_eq!(summary(&responses[0]), (ResponseCode::NoError, 80));
    assert_eq!(summary(&responses[1]), (ResponseCode::NoError, 0));
    stream.write_all(&u16::MAX.to_be_bytes()).await.expect("an open connection");
    assert!(is_closed(&mut stream).await, "a query over the limit ends the connection");

    let mut held = Vec::new();
    loop {
        let mut stream = connect().await;
        if tcp(&mut stream, &both[1..]).await.is_none() {
            break;
        }
        held.push(stream);
        assert!(held.len() <= TCP_CONNECTIONS_MAX, "the limit is not enforced");
    }
    assert!(held.len() >= TCP_CONNECTIONS_MAX - 2, "only {} connections were served", held.len());
    assert_eq!(udp(server, &services).await.answers.len(), 80);
    drop(held);
    until("connections are served again", async || tcp(&mut connect().await, &both).await.is_some()).await;
    assert!(is_closed(&mut silent).await, "an idle connection is closed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_anonymous_grants_apply_and_denials_are_not_audited() {
    let files = tempfile::tempdir().expect("a temporary directory");
    let audit = files.path().join("audit.log");
    let rules = "--anonymous=127.0.0.2/32=read;127.0.0.3/32=read:Web;127.0.0.5/32=read:VAULT";
    let adapters = Adapters::start_secured(1, &[rules, &format!("--audit-log={}", audit.display())]).await;
    register(&adapters, "Web", "web-1", "10.0.0.1").await;
    register(&adapters, "web", "web-2", "10.0.0.2").await;
    register(&adapters, "vault", "vault-1", "10.0.0.3").await;

    let cases = [
        (2, WEB, ResponseCode::NoError, 2),
        (2, "vault.service.consul.", ResponseCode::NoError, 1),
        (2, "10.0.0.3.node.consul.", ResponseCode::NoError, 1),
        // The responses above are cached by now.
        (3, WEB, ResponseCode::NoError, 1),
        (3, "vault.service.consul.", ResponseCode::NXDomain, 0),
        (3, "vault.web.service.consul.", ResponseCode::NXDomain, 0),
        (3, "10.0.0.3.node.consul.", ResponseCode::NXDomain, 0),
        (4, WEB, ResponseCode::Refused, 0),
        (5, "vault.service.consul.", ResponseCode::NXDomain, 0),
    ];
    for (source, name, code, count) in cases {
        let (source, server) = (Ipv4Addr::new(127, 0, 0, source), adapters.nodes[0].dns);
        let response = try_udp(source, server, &query(name, RecordType::A)).await.expect("a response");
        assert_eq!(
            (response.metadata.response_code, response.answers.len()),
            (code, count),
            "{source} {name}"
        );
    }

    // The log is written in order, so this line follows any that the queries caused.
    register(&adapters, "last", "last-1", "10.0.0.4").await;
    let log = || std::fs::read_to_string(&audit).expect("the node has created the log");
    until("the last registration is logged", async || log().contains("last-1")).await;
    assert!(!log().contains("missing_"), "{}", log());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_name_of_an_external_node_follows_its_address() {
    let adapters = Adapters::start(1, &[]).await;
    let node = &adapters.nodes[0];
    // This is the node's first instance, but it does not have the node's address.
    register(&adapters, "api", "api-1", "rds").await;
    for (service, address) in [("db", "127.0.0.8"), ("queue", "127.0.0.9")] {
        let body = json!({ "Node": "rds", "Address": address, "Service": { "Service": service, "Port": 1 } });
        let reply = super::call(&node.consul, "PUT /v1/catalog/register", &[], &body.to_string()).await;
        assert_eq!(reply.status, 200, "{reply:?}");
        until_listed(node.dns, "rds.node.consul.", &[address]).await;
        until_listed(node.dns, "db.service.consul.", &[address]).await;
    }
}
