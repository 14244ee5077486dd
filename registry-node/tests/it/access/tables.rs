//! Who may read and write the rows of tables.

use flux_records::{Notice, Topic};
use serde_json::json;

use super::{ROOT, Secured, assert_denied};

#[tokio::test]
async fn rows_are_limited_to_their_grants_and_stay_out_of_the_audit_log() {
    let secured = Secured::start(1, &[]).await;
    let node = &secured.leader;
    let (web, sealer) =
        (secured.token("web", &["read:web"]).await, secured.token("lb", &["certificates"]).await);
    let others = secured.token("others", &["balance", "operate", "deploy", "route", "admin:web"]).await;

    // "c2VhbGVk" is "sealed".
    let write = json!({ "writes": [{ "key": "a.com", "value": "c2VhbGVk" }] }).to_string();
    for (request, body) in
        [("POST /v1/tables/certificates/rows", &*write), ("GET /v1/tables/certificates/rows", "")]
    {
        assert_denied(&node.call(&others, request, body).await, "certificates");
        assert_eq!(node.call(&sealer, request, body).await.status, 200);
    }
    assert_eq!(node.call(&sealer, "POST /v1/tables/pauses/rows", &write).await.status, 409);
    assert_denied(&node.call(&others, "GET /v1/tables/hosts/rows", "").await, "admin");
    for request in ["GET /v1/tables/pauses/rows", "GET /v1/instances", "GET /v1/status"] {
        assert_denied(&node.call(&sealer, request, "").await, "read");
    }

    let rows = json!({ "rows": [{ "key": "web" }, { "key": "web2" }] }).to_string();
    assert_eq!(node.call(ROOT, "POST /v1/tables/pauses/restore", &rows).await.json()["restored"], 2);
    let own = node.call(&web, "GET /v1/tables/pauses/rows", "").await.json();
    assert_eq!((own["rows"].as_array().map(Vec::len), &own["rows"][0]["key"]), (Some(1), &json!("web")));
    // A caller with other grants must not continue from this cursor, or it would miss rows.
    let next = format!("GET /v1/tables/pauses/rows?cursor={}", own["cursor"].as_str().expect("a cursor"));
    assert_eq!(node.call(&web, &next, "").await.json()["resetRows"], json!(null));
    assert_eq!(node.call(&others, &next, "").await.json()["resetRows"], true);
    assert_denied(&node.call(&web, "POST /v1/tables/pauses/wait", r#"{"keys":["web2"]}"#).await, "read:web2");

    let log = || std::fs::read_to_string(secured.file("audit.log")).expect("readable");
    super::eventually("the write is in the audit log", async || log().contains(r#""written":["a.com"]"#))
        .await;
    assert!(!log().contains("c2VhbGVk") && !log().contains("sealed"), "{}", log());
}

#[tokio::test]
async fn placements_need_read_and_the_output_of_a_deploy_needs_deploy() {
    let secured = Secured::start(1, &[]).await;
    let node = &secured.leader;
    let (reader, ci) =
        (secured.token("web", &["read:web"]).await, secured.token("ci", &["deploy:web"]).await);
    let report =
        json!({ "host": "a", "knownRevision": "99", "deployId": "1", "profile": {}, "output": "KeyError" });
    for (request, body) in [
        ("PUT /v1/services/other/followers/1", &report),
        ("PUT /v1/services/web/followers/1", &report),
        ("POST /v1/services/web/deploys", &json!({ "version": "v2" })),
        ("PUT /v1/services/web/followers/1", &report),
    ] {
        assert_eq!(node.call(ROOT, request, &body.to_string()).await.status, 200, "{request}");
    }
    for (token, output) in [(&ci, json!("KeyError")), (&reader, json!(null))] {
        let listed = node.call(token, "GET /v1/deploys?service=web", "").await.json();
        assert_eq!(listed["services"][0]["deploys"][0]["output"], output, "{listed}");
    }
    let listed = node.call(&reader, "GET /v1/placements", "").await.json().to_string();
    assert!(listed.contains("web") && !listed.contains("other"), "{listed}");

    let log = || std::fs::read_to_string(secured.file("audit.log")).expect("readable");
    super::eventually("the placement is in the audit log", async || log().contains("set_placement")).await;
    assert!(!log().contains("KeyError"), "{}", log());
}

/// `service set --wait` reads these notices, and would otherwise report a setting as applied.
#[tokio::test]
async fn reader_of_a_service_sees_what_a_balancer_keeps_for_it() {
    let secured = Secured::start(1, &[]).await;
    let client =
        |token: &str| flux::Client::builder([&secured.leader.base]).token(token).build().expect("a client");
    let (balancer, web) =
        (client(ROOT).participate("edge", None), client(&secured.token("web", &["read:web"]).await));
    balancer.report(|report| {
        report.add_notice(Notice::KeptInternal { service: "web".to_owned() });
        report.add_notice(Notice::KeptInternal { service: "pay".to_owned() });
    });
    super::eventually("the reader sees the notices of its service", async || {
        let reports = web.reports_on(Topic::Protection, None).await.expect("a list");
        reports
            .iter()
            .flat_map(flux::tables::notices)
            .eq([Notice::KeptInternal { service: "web".to_owned() }])
    })
    .await;
}
