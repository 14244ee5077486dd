//! The audit log, and the absence of secrets from everything that a node writes.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use expect_test::expect;
use serde_json::Value;

use super::{ROOT, Secured, eventually, text};

#[tokio::test]
async fn changes_and_denials_are_logged_without_secrets() {
    let mut secured = Secured::start(1, &["--ttl-min-ms=1000"]).await;
    let (path, rotated) = (secured.file("audit.log"), secured.file("audit.log.1"));
    let web = secured.token("web", &["register:web"]).await;
    let (node, wrong) = (&secured.leader, "flux_0123456789abcdef0123456789abcdef");
    let client = flux::Client::builder([&node.base]).token(&*web).build().expect("a client");
    let instance = flux::Instance::new("web", "127.0.0.1", 1).id("web-1");
    client.pipeline().register(&instance, flux::WriteOptions::default()).await.expect("allowed");
    let mut responses = Vec::new();
    for (token, request, body) in [
        (&*web, "POST /v1/instances/web-1/heartbeat", ""),
        (&web, "GET /v1/instances", ""),
        (&web, "PUT /v1/instances/web-1/status", r#"{"status":"UP","by":"ann","why":"a \"b\"\nc"}"#),
        (&web, "POST /v1/instances/web-1/drain?by=ann", ""),
        (&web, "DELETE /v1/instances/web-1?reg_rev=9&by=ann", ""),
        (&web, "PATCH /v1/services/web/settings", r#"{"minReady":1}"#),
        (ROOT, "PATCH /v1/services/web/settings?by=ann", r#"{"minReady":1}"#),
        ("", "GET /metrics", ""),
        (wrong, "DELETE /v1/instances/web-1", ""),
        (ROOT, "POST /v1/members/9/promote", ""),
        (ROOT, "GET /v1/snapshot", ""),
        (ROOT, "POST /v1/snapshot", ""),
        (
            &web,
            "PUT /v1/instances/web-2?by=ann",
            r#"{"service":"web","url":"http://127.0.0.1:1","ttlMs":1000}"#,
        ),
    ] {
        responses.push(text(&node.call(token, request, body).await));
    }
    eventually("the lease has expired", async || lines(&path).contains("\"expire\"")).await;
    expect![[r#"
        {"address":"127.0.0.1","by":"rest 127.0.0.1","event":"change","grants":["register:web"],"identity":"root","operation":"create_token","result":"ok","revision":0,"token":"web"}
        {"address":"127.0.0.1","event":"change","identity":"web","instance":"web-1","operation":"register","result":"ok","revision":1,"service":"web"}
        {"address":"127.0.0.1","by":"ann","event":"change","identity":"web","instance":"web-1","operation":"set_status","result":"ok","revision":1,"service":"web","status":"UP","why":"a \"b\"\nc"}
        {"address":"127.0.0.1","by":"ann","event":"change","force":false,"identity":"web","instance":"web-1","operation":"drain","result":"ok","service":"web"}
        {"address":"127.0.0.1","by":"ann","event":"change","identity":"web","instance":"web-1","operation":"deregister","result":"REFUSED","service":"web"}
        {"address":"127.0.0.1","event":"denial","grant":"operate:web","identity":"web","operation":"set_settings","reason":"missing_grant"}
        {"address":"127.0.0.1","by":"ann","event":"change","identity":"root","minReady":1,"operation":"set_settings","result":"ok","revision":2,"service":"web"}
        {"address":"127.0.0.1","event":"denial","operation":"metrics","reason":"missing_token"}
        {"address":"127.0.0.1","event":"denial","operation":"deregister","reason":"invalid_token"}
        {"address":"127.0.0.1","event":"change","identity":"root","node":9,"operation":"promote","result":"REFUSED"}
        {"address":"127.0.0.1","event":"change","identity":"root","operation":"backup","result":"ok"}
        {"address":"127.0.0.1","event":"change","identity":"root","operation":"snapshot","result":"ok"}
        {"address":"127.0.0.1","event":"change","identity":"web","instance":"web-2","operation":"register","result":"ok","revision":3,"service":"web"}
        {"event":"change","identity":"registry","instance":"web-2","operation":"expire","result":"ok","revision":4}
    "#]]
    .assert_eq(&lines(&path));
    assert_eq!(fs::metadata(&path).expect("the log exists").permissions().mode() & 0o777, 0o600);

    // A rotation loses no line, and neither does a shutdown.
    fs::rename(&path, &rotated).expect("writable");
    secured.cluster.nodes[0].hang_up();
    eventually("the node has reloaded", async || secured.cluster.nodes[0].log().contains("reloaded")).await;
    responses.push(text(&node.call(ROOT, "GET /metrics", "").await));
    secured.revoke("web").await;
    assert_eq!(secured.cluster.nodes[0].stop().await, Some(0));
    assert!(lines(&path).contains("revoke_token"), "{}", lines(&path));

    let mut written = vec![responses.concat().into_bytes(), secured.cluster.nodes[0].log().into_bytes()];
    for path in [path, rotated, secured.cluster.nodes[0].dir()] {
        read_all(&path, &mut written);
    }
    for bytes in written {
        let text = String::from_utf8_lossy(&bytes);
        assert!([ROOT, &web, wrong].iter().all(|secret| !text.contains(&secret[5..])));
    }
}

#[tokio::test]
async fn promotions_of_a_node_and_of_a_version_are_different_operations() {
    let secured = Secured::start(1, &[]).await;
    for request in ["POST /v1/members/9/promote", "POST /v1/services/web/promote"] {
        secured.leader.call(ROOT, request, "").await;
    }
    let operations = || -> Vec<Value> {
        let operation = |line: &str| serde_json::from_str::<Value>(line).expect("JSON")["operation"].take();
        let lines = lines(&secured.file("audit.log"));
        lines.lines().map(operation).collect()
    };
    eventually("both calls are logged", async || operations().len() >= 2).await;
    assert_eq!(operations(), ["promote", "promote_deploy"]);
    secured.leader.call("wrong", "POST /v1/services/web/promote", "").await;
    eventually("the denial is logged", async || operations().len() >= 3).await;
    assert_eq!(operations()[2], "promote_deploy");
}

/// Returns the complete lines of the log with sorted keys, and without the fields that vary.
fn lines(path: &Path) -> String {
    let text = fs::read_to_string(path).expect("the log exists");
    let line = |line: &str| {
        let mut fields: std::collections::BTreeMap<String, Value> =
            serde_json::from_str(line).expect("a JSON object");
        humantime::parse_rfc3339(fields.remove("time").expect("a time").as_str().expect("text"))
            .expect("RFC 3339");
        if fields.get("operation").is_some_and(|operation| operation == "register") {
            fields.remove("by"); // the SDK's default names this process
        }
        serde_json::to_string(&fields).expect("JSON") + "\n"
    };
    text.split_inclusive('\n').filter(|line| line.ends_with('\n')).map(line).collect()
}

fn read_all(path: &Path, into: &mut Vec<Vec<u8>>) {
    match fs::read_dir(path) {
        Ok(entries) => entries.for_each(|entry| read_all(&entry.expect("readable").path(), into)),
        Err(_) if path.ends_with("ballast") => {}
        Err(_) => into.push(fs::read(path).expect("readable")),
    }
}
