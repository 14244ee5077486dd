//! How a node identifies a caller: new, unknown, revoked and expired tokens, anonymous grants and reloads.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use prost::Message;
use proto::registry::v1 as pb;
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::{Http, ROOT, Secured, assert_denied, eventually, read, text};
use crate::node::{Cluster, TEST_TIMEOUT};

const EVENTS: &[(&str, &str)] = &[("accept", "text/event-stream")];

fn watch_request() -> Vec<u8> {
    pb::WatchRequest { kind: Some(pb::watch_request::Kind::Open(pb::WatchOpen::default())) }.encode_to_vec()
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn a_follower_knows_new_revoked_and_expired_tokens() {
    let mut secured = Secured::start(3, &[]).await;
    for number in 0..10 {
        let token = secured.token(&format!("new-{number}"), &["read"]).await;
        assert_eq!(secured.follower.call(&token, "GET /v1/members", "").await.status, 200);
    }
    Box::pin(unknown_tokens_share_rounds(&secured.follower)).await;
    Box::pin(revocation_ends_streams_and_waits(&secured)).await;
    Box::pin(expiry_ends_streams(&secured)).await;

    // Without a leader, the node cannot tell an unknown token from a new one.
    let known = secured.token("known", &["read"]).await;
    assert_eq!(secured.follower.call(&known, "GET /v1/instances", "").await.status, 200);
    let Secured { cluster, follower, .. } = &mut secured;
    cluster.nodes.iter_mut().filter(|node| node.rest != follower.base).for_each(|node| node.kill());
    for (token, status) in [(ROOT, 200), (&known, 200), ("", 401), ("unknown", 503)] {
        assert_eq!(follower.call(token, "GET /v1/status", "").await.status, status);
    }
}

async fn unknown_tokens_share_rounds(node: &Http) {
    let rounds = async || node.metric(r#"registry_read_rounds_total{asked="leader"}"#).await;
    let (began, before) = (Instant::now(), rounds().await);
    let guess = async |client| {
        for attempt in 0..4 {
            assert_eq!(
                node.call(&format!("guess-{client}-{attempt}"), "GET /v1/members", "").await.status,
                401
            );
        }
    };
    join_all((0..25).map(guess)).await;
    let rounds = rounds().await - before;
    assert!((1..=2 + began.elapsed().as_millis() as u64 / 50).contains(&rounds), "{rounds} rounds");
    assert_eq!(node.metric(r#"registry_denied_requests_total{reason="invalid_token"}"#).await, 100);
}

async fn revocation_ends_streams_and_waits(secured: &Secured) {
    let (node, token) = (&secured.follower, &secured.token("short", &["register", "balance"]).await);
    // The participant never acknowledges, so barriers wait.
    assert_eq!(node.call(token, "PUT /v1/balancers/silent", "").await.status, 200);
    let revision = node.register(token, "web-1", "web").await.json()["header"]["revision"].clone();
    let poll =
        format!("GET /v1/watch?service=idle&wait=50s&since={}", revision.as_str().expect("a revision"));

    let watch = node.grpc(token, "registry.v1.Registry/Watch", &[], &watch_request()).await;
    let events = node.open(token, "GET /v1/watch", EVENTS, "").await;
    let mut request = tonic::Request::new(tokio_stream::pending::<pb::PipelineRequest>());
    request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().expect("ASCII"));
    let mut client =
        pb::registry_client::RegistryClient::connect(node.base.clone()).await.expect("a connection");
    let mut pipeline = client.pipeline(request).await.expect("a stream").into_inner();
    let waits = [&*poll, "GET /v1/settings?wait_ms=50000", "POST /v1/instances/web-1/wait?deadline_ms=50000"];
    let waits = join_all(waits.map(|request| node.call(token, request, "")));
    let revoke = async {
        eventually("all are waiting", async || {
            let barriers = text(&node.call(ROOT, "GET /v1/barriers", "").await);
            barriers.contains("web-1") && node.metric("registry_watchers ").await == 3
        })
        .await;
        secured.revoke("short").await;
        Instant::now()
    };
    let (waits, revoked) = tokio::join!(waits, revoke);
    assert!(waits.iter().all(|reply| reply.status == 401), "{waits:?}");
    assert_eq!(read(watch).await.header("grpc-status"), "16");
    assert_eq!(read(events).await.status, 200);
    let ended = timeout(TEST_TIMEOUT, pipeline.message()).await.expect("the pipeline should end");
    assert_eq!(ended.expect_err("a status").code(), tonic::Code::Unauthenticated);
    assert!(revoked.elapsed() < Duration::from_secs(1), "{:?}", revoked.elapsed());
}

async fn expiry_ends_streams(secured: &Secured) {
    let token = secured.create(json!({ "name": "brief", "grants": ["read"], "ttlMs": 1_000 })).await;
    let watch =
        read(secured.follower.grpc(&token, "registry.v1.Registry/Watch", &[], &watch_request()).await).await;
    assert!(watch.header("grpc-status") == "16" && !watch.body.is_empty(), "{watch:?}");
    let reply = secured.follower.call(&token, "GET /v1/members", "").await;
    assert!(reply.status == 401 && text(&reply).contains("token brief has expired"), "{reply:?}");
}

#[tokio::test]
async fn requests_are_identified_by_their_headers_and_address() {
    let rules = ["127.0.0.0/8=register:web", "::ffff:127.0.0.1=read:pay", "10.0.0.0/8=admin"];
    let flags = rules.map(|rule| format!("--anonymous={rule}"));
    let secured = Secured::start(1, &flags.each_ref().map(String::as_str)).await;
    let node = &secured.leader;
    let me = node.call("", "GET /v1/whoami", "").await.json();
    assert_eq!((&me["name"], &me["grants"]), (&json!("anonymous"), &json!(["read:pay", "register:web"])));
    assert_eq!(node.register("", "web-1", "web").await.status, 201);
    assert_denied(&node.register("", "pay-1", "pay").await, "register:pay");
    assert_eq!(node.metric("registry_anonymous_requests_total ").await, 2);
    assert_eq!(node.metric("registry_authentication_enabled ").await, 1);

    // Credentials replace the anonymous grants, even if they are wrong.
    let reader = secured.token("reader", &["read"]).await;
    assert_denied(&node.register(&reader, "web-1", "web").await, "register:web");
    assert_eq!(node.metric("registry_tokens ").await, 1);
    let valid = format!("bearer  {reader}");
    let cases: [(&[&str], u16); 6] = [
        (&[&valid], 200),
        (&["Bearer wrong"], 401),
        (&["Bearer"], 401),
        (&[&reader], 401),
        (&["Basic dTpw"], 401),
        (&[&valid, &valid], 401),
    ];
    for (values, status) in cases {
        let headers: Vec<_> = values.iter().map(|value| ("authorization", *value)).collect();
        assert_eq!(node.open("", "GET /v1/members", &headers, "").await.status(), status, "{values:?}");
    }

    // The node responds although the body never arrives.
    let mut stream = TcpStream::connect(node.base.trim_start_matches("http://")).await.expect("a connection");
    let head =
        "PUT /v1/instances/a HTTP/1.1\r\nhost: a\r\nauthorization: Bearer wrong\r\ncontent-length: 9\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("writable");
    let mut status = [0; 12];
    timeout(Duration::from_secs(3), stream.read_exact(&mut status))
        .await
        .expect("no wait")
        .expect("a response");
    assert_eq!(&status, b"HTTP/1.1 401");
    let large = node.call("wrong", "PUT /v1/instances/a", &" ".repeat(4 << 20)).await;
    assert_eq!(large.status, 401);

    // A page that is served under a host name may write only with a token, which a rebound page does not have.
    let cases = [
        (ROOT, "https://registry.example", 200),
        ("", "http://registry.example", 403),
        (ROOT, "https://other.example", 403),
    ];
    for (token, origin, status) in cases {
        let headers = [("host", "registry.example"), ("origin", origin)];
        assert_eq!(
            node.open(token, "POST /v1/instances/web-1/heartbeat", &headers, "").await.status(),
            status
        );
    }
}

#[tokio::test]
async fn a_running_node_is_secured_by_reloads() {
    let files = tempfile::tempdir().expect("a temporary directory");
    let (config, root) = (files.path().join("node.yaml"), files.path().join("root.token"));
    std::fs::write(&config, "logFormat: text\n").expect("writable");
    let cluster = Cluster::start(1, &[&format!("--config={}", config.display())]).await;
    let node = Http::new(&cluster.nodes[0].rest);
    let reload = async |tokens: &str, anonymous: &str| {
        let reloads = || cluster.nodes[0].log().matches("reloaded the configuration").count();
        let before = reloads();
        std::fs::write(&root, tokens).expect("writable");
        std::fs::write(&config, format!("rootTokenFile: {}\n{anonymous}", root.display())).expect("writable");
        cluster.nodes[0].hang_up();
        eventually("the node has reloaded", async || reloads() > before).await;
    };
    assert_eq!(node.call("ignored", "PUT /v1/balancers/early", "").await.status, 200);

    reload(ROOT, "anonymous: [\"0.0.0.0/0=register,balance\"]\n").await;
    assert_eq!(node.call("", "PUT /v1/balancers/anonymous", "").await.status, 200);
    let created = node.call(ROOT, "POST /v1/tokens", r#"{"name":"lb","grants":["balance"]}"#).await.json();
    let token = created["token"].as_str().expect("a token");
    let anonymous = node.grpc("", "registry.v1.Registry/Watch", &[], &watch_request()).await;
    let by_root = node.grpc(ROOT, "registry.v1.Registry/Watch", &[], &watch_request()).await;

    let next = "next-9e1f5f0c1d7e9a2b4c6d8e0f1a3b5c7d";
    reload(&format!("{ROOT}\n{next}\n"), "").await;
    assert_eq!(read(anonymous).await.header("grpc-status"), "16");
    for id in ["early", "anonymous"] {
        let reply = node.call(token, &format!("POST /v1/balancers/{id}/acknowledge"), r#"{"seq":1}"#).await;
        assert_eq!(reply.json()["result"], "ACCEPTED", "{reply:?}");
    }
    for (token, status) in [("", 401), (ROOT, 200), (next, 200)] {
        assert_eq!(node.call(token, "GET /v1/tokens", "").await.status, status);
    }
    reload(next, "").await;
    assert_eq!(read(by_root).await.header("grpc-status"), "16");
    assert_eq!(node.call(ROOT, "GET /v1/tokens", "").await.status, 401);
}

#[tokio::test]
async fn grpc_timeout_ends_calls_and_streams() {
    let cluster = Cluster::start(1, &[]).await;
    let node = Http::new(&cluster.nodes[0].grpc);
    let poll = pb::ListSettingsRequest { wait_ms: 60_000, ..Default::default() }.encode_to_vec();
    for (method, message, limit, status) in [
        ("Settings/ListSettings", &poll, "100m", "4"),
        ("Registry/Watch", &watch_request(), "200m", "4"),
        ("Admin/Members", &Vec::new(), "99999999H", "0"),
        ("Admin/Members", &Vec::new(), "5s", "3"),
    ] {
        let response =
            node.grpc("", &format!("registry.v1.{method}"), &[("grpc-timeout", limit)], message).await;
        assert_eq!(read(response).await.header("grpc-status"), status, "{method} {limit}");
    }
}
