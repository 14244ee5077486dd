//! What a token that is limited to some services can change and see.

use flux::Update;
use futures_util::future::join_all;
use prost::Message;
use proto::registry::v1::{self as pb, pipeline_request::Call, pipeline_response::Result as CallResult};
use serde_json::{Value, json};
use tokio::time::timeout;

use super::{Http, ROOT, Secured, assert_denied, read, text};
use crate::node::TEST_TIMEOUT;

#[tokio::test]
async fn tokens_stay_within_their_services() {
    let secured = Secured::start(3, &[]).await;
    let web = secured.token("web", &["register:web"]).await;
    let pay = secured.token("pay", &["register:pay"]).await;
    Box::pin(ids_cannot_be_taken_over(&secured, &web, &pay)).await;
    Box::pin(concurrent_registrations_have_one_winner(&secured, &web, &pay)).await;
    Box::pin(retries_are_deduplicated_per_identity(&secured.follower, &web, &pay)).await;
    Box::pin(history_shows_the_identity(&secured.follower, &web)).await;
    Box::pin(reads_are_filtered(&secured)).await;
    Box::pin(watches_are_filtered(&secured)).await;
    Box::pin(participants_belong_to_their_token(&secured)).await;
}

async fn ids_cannot_be_taken_over(secured: &Secured, web: &str, pay: &str) {
    let held = secured.leader.register(pay, "pay-1", "pay").await.json()["instance"].clone();
    let node = &secured.follower;
    assert_denied(&node.register(web, "pay-1", "web").await, "register for another service");
    assert_denied(&node.register(pay, "pay-1", "web").await, "register:web");
    let legacy = r#"{"id":"pay-1","serviceName":"web","url":"http://127.0.0.1:1","healthPath":"/"}"#;
    for (request, body) in [
        ("POST /api/v1/services/register", legacy),
        // A failed precondition would reveal the record's revision.
        ("PUT /v1/instances/pay-1", r#"{"service":"web","url":"http://127.0.0.1:1","expectedRevision":0}"#),
        ("DELETE /v1/instances/pay-1", ""),
        ("POST /v1/instances/pay-1/heartbeat", ""),
        ("PUT /v1/instances/pay-1/status", r#"{"status":"DRAINING"}"#),
        ("POST /v1/instances/pay-1/drain", r#"{"force":true}"#),
    ] {
        let denied = node.call(web, request, body).await;
        assert_denied(&denied, "for another service");
        assert!(!denied.json().to_string().contains(":pay"), "{}", denied.json());
    }
    assert_denied(&node.call(web, "GET /v1/instances/pay-1", "").await, "read for another service");

    // A denied call does not affect the others in its pipeline.
    let own = secured.leader.register(web, "web-1", "web").await;
    assert_eq!(own.status, 201);
    let beats = |beats: &[(&str, u64)]| {
        let beats = beats.iter().map(|&(id, reg_rev)| pb::Beat { id: id.into(), reg_rev }).collect();
        Call::Heartbeat(pb::HeartbeatRequest { beats })
    };
    let calls = [
        Call::Deregister(pb::DeregisterRequest { id: "pay-1".into(), ..Default::default() }),
        beats(&[("web-1", 0), ("pay-1", 0)]),
        beats(&[("absent", 0), ("pay-1", u64::MAX), ("web-1", 0)]),
        beats(&[("web-1", 0)]),
    ];
    let calls = calls.into_iter().zip(0..).map(|(call, seq)| pb::PipelineRequest { seq, call: Some(call) });
    let mut request = tonic::Request::new(tokio_stream::iter(calls.collect::<Vec<_>>()));
    request.metadata_mut().insert("authorization", format!("Bearer {web}").parse().expect("ASCII"));
    let mut client =
        pb::registry_client::RegistryClient::connect(node.base.clone()).await.expect("a connection");
    let mut responses = client.pipeline(request).await.expect("a stream").into_inner();
    let mut results = [const { String::new() }; 4];
    while let Some(response) = responses.message().await.expect("the stream should not fail") {
        results[response.seq as usize] = match response.result.expect("a result") {
            CallResult::Error(error) => error.code,
            CallResult::Heartbeat(renewed) => format!("{:?}", renewed.results().collect::<Vec<_>>()),
            other => format!("{other:?}"),
        };
    }
    assert_eq!(
        results,
        ["PERMISSION_DENIED", "PERMISSION_DENIED", "[LeaseLost, LeaseLost, Renewed]", "[Renewed]"]
    );
    assert_eq!(node.call(pay, "GET /v1/instances/pay-1", "").await.json()["instance"], held);

    let both = secured.token("both", &["register:web", "register:pay"]).await;
    assert_eq!(node.register(pay, "moved", "pay").await.status, 201);
    assert_eq!(node.register(&both, "moved", "web").await.status, 201);
}

/// Neither node knows of the other's write when it receives its own.
async fn concurrent_registrations_have_one_winner(secured: &Secured, web: &str, pay: &str) {
    let race = async |number| {
        let id = format!("race-{number}");
        let (one, other) = tokio::join!(
            secured.follower.register(web, &id, "web"),
            secured.leader.register(pay, &id, "pay")
        );
        assert!(matches!((one.status, other.status), (201, 403) | (403, 201)), "{one:?} {other:?}");
        secured.leader.call(ROOT, &format!("DELETE /v1/instances/{id}"), "").await;
    };
    join_all((0..20).map(race)).await;
}

async fn retries_are_deduplicated_per_identity(node: &Http, web: &str, pay: &str) {
    let (request, body) = ("PUT /v1/instances/pay-1/status?client=same&seq=1", r#"{"status":"UP"}"#);
    assert_eq!(node.call(pay, request, body).await.status, 200);
    assert_denied(&node.call(web, request, body).await, "for another service");
    assert_eq!(node.call(pay, request, body).await.status, 200);
}

async fn history_shows_the_identity(node: &Http, web: &str) {
    let restore = json!({ "mode": "REPLACE", "instances": [
        { "id": "moved", "service": "web", "url": "http://127.0.0.1:1", "changed": { "by": "web", "identity": "web" } },
    ] });
    assert_eq!(node.call(ROOT, "POST /v1/snapshot/restore", &restore.to_string()).await.status, 200);
    assert_eq!(node.call(web, "DELETE /v1/instances/moved?by=root", "").await.status, 200);

    // The registration and removal under `pay` are hidden, and so is the record that the move replaced.
    let history = node.call(web, "GET /v1/instances/moved/history", "").await;
    assert!(!text(&history).contains("pay"), "{history:?}");
    let changes = history.json()["changes"].as_array().cloned().expect("changes");
    let cause = |change: &Value| ["identity", "by"].map(|key| change["event"]["cause"][key].clone());
    let causes: Vec<_> = changes.iter().map(cause).collect();
    assert_eq!(json!(causes), json!([["both", "rest 127.0.0.1"], ["root", "web"], ["web", "root"]]));

    let request = pb::HistoryRequest { id: "moved".into(), ..Default::default() }.encode_to_vec();
    let reply = read(node.grpc(ROOT, "registry.v1.Catalog/InstanceHistory", &[], &request).await).await;
    let changes = pb::InstanceHistoryResponse::decode(&reply.body[5..]).expect("a response").changes;
    let identities: Vec<_> =
        changes.into_iter().filter_map(|change| Some(change.event?.cause?.identity)).collect();
    assert_eq!(identities, ["pay", "both", "both", "root", "web"]);
}

async fn reads_are_filtered(secured: &Secured) {
    let (node, reader) = (&secured.follower, secured.token("reader", &["read:we*"]).await);
    for service in ["web", "pay"] {
        let settings = format!("PATCH /v1/services/{service}/settings");
        assert_eq!(node.call(ROOT, &settings, r#"{"minReady":1}"#).await.status, 200);
        let join = json!({ "service": service }).to_string();
        assert_eq!(node.call(ROOT, &format!("PUT /v1/balancers/{service}-client"), &join).await.status, 200);
        node.call(ROOT, &format!("POST /v1/instances/{service}-1/wait"), r#"{"deadlineMs":50}"#).await;
    }
    let revision = node.call(ROOT, "GET /v1/instances", "").await.json()["header"]["revision"].clone();
    let past = format!("GET /v1/instances?at={}", revision.as_str().expect("a revision"));
    for request in [
        "GET /v1/instances",
        // `pay-1` sorts first, so a filter after the limit would give an empty page.
        "GET /v1/instances?page_size=1",
        &past,
        "GET /v1/services",
        "GET /api/v1/services",
        "GET /v1/watch",
        "GET /v1/watch?since=1",
        "GET /v1/settings",
        "GET /v1/balancers",
        "GET /v1/rotation",
        "GET /v1/barriers",
        "GET /metrics",
        "POST /v1/settings/wait?settings_revision=1&deadline_ms=0",
    ] {
        let [all, own] = [node.call(ROOT, request, "").await, node.call(&reader, request, "").await]
            .map(|reply| text(&reply));
        assert!(all.contains("\"pay"), "{request}: {all}");
        assert!(own.contains("\"web") && !own.contains("\"pay"), "{request}: {own}");
    }
    for service in ["web", "pay"] {
        node.call(ROOT, &format!("DELETE /v1/balancers/{service}-client"), "").await;
    }
}

/// The SDK follows a watch whose revisions have gaps, without a new snapshot.
async fn watches_are_filtered(secured: &Secured) {
    let token = secured.token("watcher", &["read:web"]).await;
    let client = flux::Client::builder([&secured.follower.base]).token(token).build().expect("a client");
    let mut watch = client.watch(None);
    let mut next = async || timeout(TEST_TIMEOUT, watch.next()).await.expect("an update");
    let Update::Reset { instances, .. } = next().await else { panic!("a watch starts with a snapshot") };
    assert_eq!(instances.iter().map(|instance| &*instance.id).collect::<Vec<_>>(), ["web-1"]);
    for (id, service) in
        [("pay-2", "pay"), ("web-2", "web"), ("pay-3", "pay"), ("web-2", "pay"), ("web-3", "web")]
    {
        assert_eq!(secured.leader.register(ROOT, id, service).await.status, 201);
    }
    let mut seen = Vec::new();
    while seen.len() < 3 {
        match next().await {
            Update::Events { events, .. } => {
                seen.extend(events.iter().map(|event| format!("{:?} {}", event.kind, event.instance.id)));
            }
            Update::Progress { .. } => {}
            other => panic!("the watch was reset: {other:?}"),
        }
    }
    assert_eq!(seen, ["Put web-2", "Delete web-2", "Put web-3"]);
}

async fn participants_belong_to_their_token(secured: &Secured) {
    let node = &secured.follower;
    let (owner, other) =
        (secured.token("lb-1", &["balance"]).await, secured.token("lb-2", &["balance"]).await);
    let acknowledge =
        async |token| node.call(token, "POST /v1/balancers/lb/acknowledge", r#"{"seq":1}"#).await;
    assert_eq!(secured.leader.call(&owner, "PUT /v1/balancers/lb", "").await.status, 200);
    assert_eq!(acknowledge(&owner).await.json()["result"], "ACCEPTED");
    for token in [&*other, ROOT] {
        assert_denied(&acknowledge(token).await, "another token");
        assert_denied(&node.call(token, "PUT /v1/balancers/lb", "").await, "another token");
    }
    assert_denied(&node.call(&other, "DELETE /v1/balancers/lb", "").await, "another token");
    let limited = secured.token("web-operator", &["operate:web"]).await;
    assert_denied(&node.call(&limited, "DELETE /v1/balancers/lb", "").await, "grant operate");

    // A balancer whose token was replaced is told to join again.
    secured.revoke("lb-1").await;
    assert_eq!(acknowledge(&other).await.json()["result"], "NOT_JOINED");
    assert_eq!(node.call(&other, "PUT /v1/balancers/lb", "").await.status, 200);
    assert_eq!(acknowledge(&other).await.json()["result"], "ACCEPTED");

    let operator = secured.token("operator", &["operate"]).await;
    assert_eq!(node.call(&operator, "DELETE /v1/balancers/lb", "").await.json()["found"], true);
}
