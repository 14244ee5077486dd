//! Requests as real clients write them: each is understood, or rejected without effect, but never misread.

use proto::registry::v1 as pb;
use proto::registry::v1::registry_client::RegistryClient;
use serde_json::{Value, json};
use testkit::http::assert_survives_unread_body;
use tokio::net::TcpStream;
use tonic::Code;

use super::node::{Cluster, until};
use super::wire::{Reply, call, call_with_headers, call_with_long_timeout, try_call};

const PAY: &str = r#"{"service":"pay","url":"http://127.0.0.1:1"}"#;

#[track_caller]
fn assert_rejected(reply: &Reply, status: u16, words: &str) {
    let detail = reply.json()["detail"].as_str().unwrap_or_default().to_owned();
    assert!(reply.status == status && detail.contains(words), "{words}: {reply:?}");
}

async fn revision(node: &str) -> Value {
    call("GET", &format!("{node}/v1/services"), "").await.json()["header"]["revision"].clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unread_body_does_not_close_the_connection() {
    let cluster = Cluster::start(1, &[]).await;
    let address = cluster.nodes[0].rest.strip_prefix("http://").expect("http");
    for (call, status) in
        [("PUT /v1/balancers/a/acknowledge", 405), ("POST /v1/unknown", 404), ("GET /v1/services", 200)]
    {
        let stream = TcpStream::connect(address).await.expect("a connection");
        assert_survives_unread_body(stream, call, status).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_status_change_needs_a_status() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let (url, status) = (format!("{node}/v1/instances/x"), format!("{node}/v1/instances/x/status"));
    assert_eq!(call("PUT", &url, PAY).await.json()["instance"]["status"], "UP");
    assert_eq!(call("PUT", &status, r#"{"status":"draining"}"#).await.status, 200);
    for body in ["", "{}", r#"{"status":null}"#, r#"{"status":0}"#, r#"{"status":"STATUS_UNSPECIFIED"}"#] {
        assert_rejected(&call("PUT", &status, body).await, 400, "status is required");
    }
    let misspelt = call("PUT", &status, r#"{"state":"UP"}"#).await;
    assert_rejected(&misspelt, 400, "status is required");
    assert_eq!(
        misspelt.json()["warnings"],
        json!([r#"state: unknown field was ignored; did you mean "status"?"#])
    );
    let mut client =
        RegistryClient::connect(node.clone()).await.expect("the node should accept the connection");
    for (status, words) in [(0, "status is required"), (9, "is 9")] {
        let request = pb::SetStatusRequest { id: "x".to_owned(), status, ..Default::default() };
        let refused = client.set_status(request).await.expect_err(words);
        assert!(refused.code() == Code::InvalidArgument && refused.message().contains(words), "{refused}");
    }
    assert_eq!(call("GET", &url, "").await.json()["instance"]["status"], "DRAINING");
    let set = call("PUT", &format!("{status}?status=maintenance"), "").await;
    assert_eq!(set.json()["instance"]["status"], "MAINTENANCE");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conditions_are_never_ignored() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    for _ in 0..2 {
        assert_eq!(call("PUT", &format!("{node}/v1/instances/x"), PAY).await.status, 201);
    }
    let with = |field: &str| format!("{{{field},{}", &PAY[1..]);
    let (stale, misspelt) = (with(r#""expectedRevision":1"#), with(r#""expectedRevison":1"#));
    let misspelt_client = with(r#""clinet":"a""#);
    let cases = [
        ("DELETE", "v1/instances/x?regRev=1", "", 409, "registered again"),
        ("DELETE", "v1/instances/x", r#"{"regRev":"1"}"#, 409, "registered again"),
        ("DELETE", "v1/instances/x?regrev=1", "", 400, r#"did you mean "reg_rev""#),
        ("DELETE", "v1/instances/x?reg_rev=1&regRev=2", "", 400, "only one value"),
        ("DELETE", "v1/instances/x?id=y", "", 400, "in the path"),
        ("POST", "v1/instances/x/heartbeat?regRev=1", "", 404, "lease not found"),
        ("POST", "v1/instances/x/heartbeat", "reg_rev=1", 404, "lease not found"),
        ("POST", "v1/instances/x/heartbeat", r#"{"beats":[{"regRev":1}]}"#, 400, r#"use "regRev""#),
        ("PUT", "v1/instances/x/status?regRev=1", r#"{"status":"DRAINING"}"#, 409, "registered again"),
        ("PUT", "v1/instances/x/status", r#"{"status":"DRAINING","regrev":1}"#, 400, "did you mean"),
        ("PUT", "v1/instances/x?expectedRevision=1", PAY, 412, "revision 2"),
        ("PUT", "v1/instances/x", &stale, 412, "revision 2"),
        ("PUT", "v1/instances/x", &misspelt, 400, r#"did you mean "expectedRevision""#),
        ("PUT", "v1/instances/x?regRev=1", PAY, 400, "use expected_revision"),
        ("PUT", "v1/instances/x?client=a", PAY, 400, "start at 1"),
        ("PUT", "v1/instances/x?seq=1", &misspelt_client, 400, r#"did you mean "client""#),
        ("DELETE", "api/v1/services/deregister/x?regRev=1", "", 400, "not supported"),
        ("GET", "v1/instances?servce=pay", "", 400, r#"did you mean "service""#),
        ("GET", "v1/instances?status=UP", "", 400, "the only filter is service"),
        ("GET", "v1/instances?limit=1", "", 400, r#"did you mean "page_size""#),
        ("GET", "v1/instances?atRevision=99", "", 400, "is 99"),
        ("GET", "v1/services/pay?service=web", "", 400, "only one value"),
        ("GET", "v1/watch?sinse=1", "", 400, r#"did you mean "since""#),
        ("GET", "v1/snapshot?at=1", "", 400, "not supported"),
        ("GET", "v1/instances/%FF", "", 400, "percent-encoded"),
        ("POST", "v1/leader/transfer?id=9", "", 400, r#"did you mean "to""#),
        ("POST", "v1/leader/transfer", r#"{"to":9}"#, 409, "9"),
        ("POST", "v1/snapshot/restore", r#"{"mod":"REPLACE"}"#, 400, r#"did you mean "mode""#),
        ("DELETE", "v1/members/9", r#"{"id":8}"#, 400, "only one value"),
    ];
    for (method, path, body, status, words) in cases {
        assert_rejected(&call(method, &format!("{node}/{path}"), body).await, status, words);
    }
    let url = format!("{node}/v1/instances/x");
    let conditional = call_with_headers("DELETE", &url, &[("if-match", "\"1\"")], b"", false).await;
    assert_rejected(&conditional, 400, "reg_rev");
    assert_eq!(revision(node).await, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_service_parameter_filters_lists() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    for (id, service) in [("a", "pay"), ("b+c", "c++")] {
        let body = json!({ "id": id, "service": service, "url": "http://127.0.0.1:1" }).to_string();
        assert_eq!(call("PUT", &format!("{node}/v1/instances/{id}"), &body).await.status, 201);
    }
    let get = async |path: &str| call("GET", &format!("{node}/v1/{path}"), "").await.json();
    for (path, id) in [
        ("instances?service=pay&consistency=STALE&minRevision=2", "a"),
        ("instances?service=c%2B%2B&_=1", "b+c"),
        ("services/c++", "b+c"),
    ] {
        let list = get(path).await;
        assert_eq!(
            (&list["instances"][0]["id"], &list["instances"][1]),
            (&json!(id), &Value::Null),
            "{path}"
        );
    }
    assert_eq!(
        get("services?service=pay").await["services"],
        json!([{ "name": "pay", "instances": 1, "up": 1 }])
    );
    assert!(get("instances?service=c++").await["warnings"].to_string().contains("%2B"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registrations_warn_about_ignored_fields_and_suspicious_values() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let url = format!("{node}/v1/instances/x");
    let plain = "\u{feff}{\"service\":\"pay\",\"url\":\"http://h:1\",\"port\":1,\"ttlMs\":6e4,\"tags\":null}";
    let plain = call("PUT", &url, plain).await.json();
    assert_eq!((&plain["instance"]["ttlMs"], plain.get("warnings")), (&json!(60_000), None));
    let cases = [
        ("ttl", json!(60_000), "ttlMs"),
        ("healthpath", json!("/ready"), "healthPath"),
        ("clientVersion", json!("1"), "ignored"),
        ("service", json!(" pay "), "white space"),
        ("service", json!("pay\u{200b}"), "invisible"),
        ("version", json!("${VERSION}"), "not expanded"),
        ("weight", json!(0), "selects the default"),
        ("regRev", json!("1"), "expected_revision"),
        ("seq", json!(1), "without client"),
        ("client", json!("python/1.2"), "without seq"),
        ("clients", json!(3), "ignored"),
        ("req", json!(1), "ignored"),
        ("port", json!(9000), "port 1 of url"),
        ("url", json!("http://0.0.0.0:1"), "listen address"),
        ("url", json!("http://h:"), "port after the colon"),
        ("healthPath", json!("health"), "slash"),
        ("metadata", json!({ "health_check": "tcp" }), "health-check"),
    ];
    for (field, value, words) in cases {
        let mut body: Value = serde_json::from_str(PAY).expect("valid");
        body[field] = value;
        let reply = call("PUT", &url, &body.to_string()).await;
        let warnings = reply.json()["warnings"].to_string();
        assert!(
            reply.status == 201 && warnings.contains(field) && warnings.contains(words),
            "{body}: {reply:?}"
        );
        assert_eq!(reply.json()["instance"]["service"], body["service"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unusable_urls_are_rejected_except_in_a_restore() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    let bad = "http://127.0.0.1:90000";
    let record = json!({ "id": "x", "service": "pay", "url": bad });
    let legacy = json!({ "id": "x", "serviceName": "pay", "url": bad, "healthPath": "/" });
    let member = json!({ "id": 2, "peer": bad, "grpc": bad, "rest": bad });
    for (method, path, body) in [
        ("PUT", "v1/instances/x", &record),
        ("POST", "api/v1/services/register", &legacy),
        ("POST", "v1/members", &member),
    ] {
        assert_rejected(&call(method, &format!("{node}/{path}"), &body.to_string()).await, 400, "1 to 65535");
    }
    let mut client =
        RegistryClient::connect(node.clone()).await.expect("the node should accept the connection");
    let instance = Some(serde_json::from_value(record.clone()).expect("an instance"));
    let refused = client.register(pb::RegisterRequest { instance, ..Default::default() }).await;
    assert_eq!(refused.expect_err("the port is invalid").code(), Code::InvalidArgument);

    let backup = json!({ "instances": [record] }).to_string();
    assert_eq!(call("POST", &format!("{node}/v1/snapshot/restore"), &backup).await.json()["restored"], 1);
    assert_eq!(
        call("PUT", &format!("{node}/v1/instances/x/status"), r#"{"status":"DRAINING"}"#).await.status,
        200
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn legacy_registrations_are_read_as_the_original_reads_them() {
    let cluster = Cluster::start(1, &[]).await;
    let url = format!("{}/api/v1/services/register", cluster.nodes[0].rest);
    let body = r#"{"id":1.10,"serviceName":"pay","port":"9000","url":"http://h:9000","healthPath":"/",
                   "lastHeartbeat":"0001-01-01T00:00:00Z","alive":false}"#;
    let reply = call("POST", &url, body).await.json();
    assert_eq!((&reply["id"], &reply["port"], reply.get("warnings")), (&json!("1.10"), &json!(9000), None));
    let body = r#"{"id":"a","serviceName":"pay","port":"","url":"http://h?a=b","healthPath":"/","regRev":1}"#;
    let reply = call("POST", &url, body).await;
    assert_eq!(
        (reply.status, reply.json()["warnings"].as_array().map(Vec::len)),
        (201, Some(2)),
        "{reply:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_of_other_sites_cannot_change_anything() {
    let cluster = Cluster::start(1, &[]).await;
    let node = &cluster.nodes[0].rest;
    assert_eq!(call("PUT", &format!("{node}/v1/instances/x"), PAY).await.status, 201);
    let legacy = r#"{"id":"y","serviceName":"pay","url":"http://h:1","healthPath":"/"}"#;
    let calls = [
        ("POST", "api/v1/services/register", legacy),
        ("POST", "api/v1/services/heartbeat/x", ""),
        ("PUT", "v1/instances/y", PAY),
        ("DELETE", "v1/instances/x", ""),
        (
            "POST",
            "v1/snapshot/restore?mode=keep",
            r#"{"instances":[{"id":"y","service":"s","url":"http://h"}]}"#,
        ),
        ("POST", "v1/leader/transfer", ""),
        ("POST", "registry.v1.Registry/Deregister", "\0\0\0\0\x03\x0a\x01x"),
    ];
    let pages: [&[(&str, &str)]; 5] = [
        &[("origin", "http://other.example"), ("content-type", "text/plain")],
        &[("origin", "null")],
        &[("origin", "http://localhost:3000")],
        &[("sec-fetch-site", "same-site")],
        &[
            ("origin", "http://rebound.example"),
            ("host", "rebound.example"),
            ("sec-fetch-site", "same-origin"),
        ],
    ];
    for (method, path, body) in calls {
        for headers in pages {
            let reply =
                call_with_headers(method, &format!("{node}/{path}"), headers, body.as_bytes(), false).await;
            assert_eq!(
                (reply.status, &reply.json()["code"]),
                (403, &json!("CROSS_ORIGIN")),
                "{path} {headers:?}"
            );
        }
    }
    assert_eq!(revision(node).await, "1");
    let url = format!("{node}/v1/instances/x");
    assert_eq!(call_with_headers("GET", &url, pages[0], b"", false).await.status, 200);
    for http2 in [false, true] {
        let own = [("origin", node.as_str()), ("sec-fetch-site", "same-origin")];
        assert_eq!(call_with_headers("PUT", &url, &own, PAY.as_bytes(), http2).await.status, 201);
        assert_eq!(call_with_headers("PUT", &url, pages[0], PAY.as_bytes(), http2).await.status, 403);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_are_told_to_retry_without_a_quorum() {
    let mut cluster = Cluster::start(2, &[]).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    // A suspended leader keeps its connections open, so the follower's requests to it time out.
    cluster.nodes[leader].pause();
    let node = cluster.nodes[follower].rest.clone();
    let calls =
        [("GET", "api/v1/services"), ("POST", "api/v1/services/heartbeat/x"), ("GET", "v1/instances")];
    let replies =
        calls.map(async |(method, path)| call_with_long_timeout(method, &format!("{node}/{path}"), "").await);
    for reply in futures_util::future::join_all(replies).await {
        assert_eq!((reply.status, reply.header("retry-after")), (503, "1"), "{reply:?}");
    }

    // A restarted node serves no watch until it has a quorum.
    cluster.nodes[follower].kill();
    cluster.nodes[follower].spawn();
    let watch = format!("{node}/v1/watch");
    until("the node responds", async || try_call("GET", &format!("{node}/v1/status"), "").await).await;
    let events = ("accept", "text/event-stream");
    let browser = [events, ("cache-control", "no-cache")];
    for (url, headers) in [(watch.clone(), &browser[..1]), (format!("{watch}?minRevision=1"), &browser[..])] {
        let reply = call_with_headers("GET", &url, headers, b"", false).await;
        assert_eq!((reply.status, reply.header("content-type")), (200, "text/event-stream"));
        let text = String::from_utf8_lossy(&reply.body);
        assert!(text.starts_with("retry: 1000\n: NOT_READY") && !text.contains("\ndata"), "{text}");
    }
    // The SDK uses long polls, which report the error so that it tries another node.
    let poll = call_with_headers("GET", &watch, &[("accept", "application/json")], b"", false).await;
    assert_eq!(poll.status, 503);
}
