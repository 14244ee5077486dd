//! Keys, sessions and locks over REST: their grants, their audit lines and their limits.

use serde_json::{Value, json};

use super::{Http, ROOT, Secured, assert_denied, eventually};

/// `hunter2!!` in base64.
const SECRET: &str = "aHVudGVyMiEh";

async fn ok(node: &Http, token: &str, request: &str, body: &str) -> Value {
    let reply = node.call(token, request, body).await;
    assert_eq!(reply.status, 200, "{request}: {reply:?}");
    reply.json()
}

async fn put(node: &Http, key: &str, value: &str) -> Value {
    ok(node, ROOT, "PUT /v1/key", &json!({ "key": key, "value": value }).to_string()).await
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("{value} is no string"))
}

fn keys(list: &Value) -> Vec<&str> {
    list.as_array().into_iter().flatten().map(|item| text(&item["key"])).collect()
}

#[tokio::test]
async fn a_token_reaches_only_its_prefixes_and_its_sessions() {
    let secured = Secured::start(1, &[]).await;
    let app = secured.token("app", &["kv-write:app/", "kv-read:shared/"]).await;
    let node = &secured.leader;
    for key in ["app/a", "apple", "shared/a"] {
        put(node, key, SECRET).await;
    }
    assert_eq!(keys(&ok(node, &app, "GET /v1/keys", "").await["entries"]), ["app/a", "shared/a"]);
    assert_eq!(
        keys(&ok(node, &app, "GET /v1/keys/watch?prefix=app&after_revision=1", "").await["changes"]),
        ["app/a"]
    );
    let export = ["kv", "export", "--token", app.as_str()];
    crate::ctl::ctl(&secured.cluster.nodes[0].grpc, &export).await.expect(0, "the export omits");
    let both = r#"{"operations":[{"action":"put","key":"app/a"},{"action":"list","key":"app"}]}"#;
    for (request, body, grant) in [
        ("GET /v1/key?key=apple", "", "kv-read:apple*"),
        ("GET /v1/keys?prefix=x", "", "kv-read:x"),
        ("GET /v1/keys/watch?key=app", "", "kv-read:app"),
        ("PUT /v1/key?key=shared/a", "{}", "kv-write:shared/a"),
        ("DELETE /v1/key?prefix=app", "", "kv-write:app"),
        ("POST /v1/keys/transaction", both, "kv-read:app"),
        ("POST /v1/locks/acquire?key=shared/a&session=x", "", "kv-write:shared/a"),
    ] {
        assert_denied(&node.call(&app, request, body).await, grant);
    }
    let batch =
        ok(node, &app, "POST /v1/keys/batch", r#"{"gets":[{"key":"app/a"}],"puts":[{"key":"apple"}]}"#).await;
    assert_eq!(batch["gets"][0]["entry"]["value"], SECRET);
    assert_eq!(batch["puts"][0]["error"]["code"], "PERMISSION_DENIED");

    let session = ok(node, ROOT, "POST /v1/sessions?ttl_ms=600000", "").await;
    let id = text(&session["session"]["id"]);
    assert!(ok(node, &app, "GET /v1/sessions", "").await["sessions"].is_null());
    for key in ["app/lock", "other"] {
        assert_eq!(
            ok(node, ROOT, &format!("POST /v1/locks/acquire?key={key}&session={id}"), "").await["acquired"],
            true
        );
    }
    for request in [
        format!("POST /v1/sessions/{id}/renew"),
        format!("DELETE /v1/sessions/{id}"),
        format!("POST /v1/locks/acquire?key=app/b&session={id}"),
        format!("POST /v1/locks/release?key=app/lock&session={id}"),
    ] {
        assert_denied(&node.call(&app, &request, "").await, "another token");
    }
    assert_eq!(keys(&ok(node, &app, "GET /v1/locks", "").await["locks"]), ["app/lock"]);
    assert_eq!(node.metric("registry_locks").await, 2);

    let revoke = async {
        eventually("the watch waits", async || node.metric("registry_watchers").await == 1).await;
        secured.revoke("app").await;
    };
    let watch = node.call(&app, "GET /v1/keys/watch?key=app/idle&after_revision=1&wait_ms=60000", "");
    assert_eq!(tokio::join!(watch, revoke).0.status, 401);

    let audit = || std::fs::read_to_string(secured.file("audit.log")).expect("readable");
    eventually("the audit log is written", async || audit().contains("revoke_token")).await;
    let logs = audit() + &secured.cluster.nodes[0].log();
    assert!(logs.contains(r#"{"action":"put","key":"apple"}"#), "{logs}");
    assert!(!logs.contains(SECRET) && !logs.contains("hunter2"), "{logs}");
}

#[tokio::test]
async fn pages_keep_their_revision_and_wrong_requests_change_nothing() {
    let secured = Secured::start(1, &["--key-store-bytes-max=600000"]).await;
    let node = &secured.leader;
    let largest = "YWJj".repeat((512 << 10) / 3) + "YWI=";
    for (key, value) in [("a", ""), ("b", ""), ("c", &*largest)] {
        put(node, key, value).await;
    }
    let first = ok(node, ROOT, "GET /v1/keys?page_size=1", "").await;
    assert_eq!(ok(node, ROOT, "DELETE /v1/key?key=b", "").await["deleted"], "1");
    put(node, "bb", "").await;
    let rest =
        ok(node, ROOT, &format!("GET /v1/keys?page_token={}", text(&first["nextPageToken"])), "").await;
    assert_eq!(keys(&rest["entries"]), ["b", "c"]);
    assert!(rest["entries"][1]["value"] == largest);

    let operations = |operation: Value, count: usize| json!({ "operations": vec![operation; count] });
    let (write, delete, transact) = ("PUT /v1/key", "DELETE /v1/key", "POST /v1/keys/transaction");
    for (request, body, status, naming) in [
        (write, json!({ "key": "d", "value": largest.replace('=', "A") }), 400, "524288"),
        (write, json!({ "key": "d".repeat(1025) }), 400, "1024"),
        (write, json!({ "key": "d", "value": largest }), 409, "--key-store-bytes-max"),
        (write, json!({ "key": "a", "expectedRevision": 0 }), 412, "revision"),
        (delete, json!({ "key": "b", "expectedRevision": 3 }), 412, "revision"),
        (write, json!({ "key": "a", "mode": "open" }), 400, "mode"),
        (delete, json!({ "key": "a", "fence": 7 }), 400, "as a transaction"),
        (transact, operations(json!({ "action": "put", "key": "a", "cas": 7 }), 1), 400, "operations[0].cas"),
        (delete, json!({ "prefix": "" }), 400, "exactly one"),
        (transact, operations(json!({ "action": "delete", "key": "a" }), 129), 400, "128"),
        (
            transact,
            operations(json!({ "action": "delete", "key": "a", "fence": 7 }), 1),
            400,
            "does not apply",
        ),
        (transact, operations(json!({ "action": "delete_prefix" }), 1), 400, "is empty"),
        ("POST /v1/sessions", json!({}), 400, "TTL"),
    ] {
        let reply = node.call(ROOT, request, &body.to_string()).await;
        assert!(reply.status == status && reply.text().contains(naming), "{naming}: {reply:?}");
    }
    let bodiless = node.call(ROOT, "PUT /v1/key?key=c", "").await;
    assert!(bodiless.status == 400 && bodiless.text().contains("no body"), "{bodiless:?}");
    ok(node, ROOT, "PUT /v1/key?key=a&value=", "").await;
    let watch = format!("GET /v1/keys/watch?after_revision={}", text(&first["revision"]));
    assert_eq!(keys(&ok(node, ROOT, &watch, "").await["changes"]), ["b", "bb"]);
    for foreign in ["&cluster_id=other", "000"] {
        assert_eq!(ok(node, ROOT, &format!("{watch}{foreign}"), "").await["compacted"], true);
    }
}

/// Creates a session, and lets it acquire `key` or join its queue.
async fn contend(node: &Http, token: &str, key: &str) -> String {
    let session = ok(node, token, "POST /v1/sessions?ttl_ms=3600000&name=job", "").await;
    let id = text(&session["session"]["id"]);
    ok(node, token, &format!("POST /v1/locks/acquire?key={key}&session={id}&wait_ms=1"), "").await;
    id.to_owned()
}

async fn ctl(secured: &Secured, token: &str, line: &str) -> crate::ctl::Output {
    let args = Vec::from_iter(["--token", token].into_iter().chain(line.split(' ')));
    crate::ctl::ctl(&secured.cluster.nodes[0].grpc, &args).await
}

#[tokio::test]
async fn revocation_ends_the_sessions_and_delays_their_locks() {
    let secured = Secured::start(1, &[]).await;
    let (node, ci) = (&secured.leader, secured.token("ci", &["kv-write:jobs/"]).await);
    let first = contend(node, ROOT, "jobs/awaited").await;
    contend(node, &ci, "jobs/awaited").await;
    let last = contend(node, ROOT, "jobs/awaited").await;
    let holder = contend(node, &ci, "jobs/held").await;
    let listed = ctl(&secured, ROOT, "kv locks -o json").await.json();
    assert_eq!(listed["locks"][0]["waiter_names"], json!(["job", "job"]));
    assert!(listed["locks"][0]["since_ms"].is_u64(), "{listed}");

    ctl(&secured, ROOT, "token revoke ci").await.expect(0, r#"lock delay: "jobs/held";"#);
    ok(node, ROOT, &format!("POST /v1/locks/release?key=jobs/awaited&session={first}"), "").await;
    let listed = ctl(&secured, ROOT, "kv locks -o json").await.json();
    assert_eq!(
        (keys(&listed["locks"]), &listed["locks"][0]["session"]),
        (vec!["jobs/awaited"], &json!(last))
    );
    assert_eq!(
        (keys(&listed["delayed"]), &listed["delayed"][0]["delay_ms"]),
        (vec!["jobs/held"], &json!(3_600_000))
    );
    assert!(ctl(&secured, ROOT, "kv locks").await.expect(0, "end-wait").out.contains("(delayed for 1h)"));

    let namesake = secured.token("ci", &["kv-write:other/"]).await;
    assert_eq!(node.call(&namesake, &format!("POST /v1/sessions/{holder}/renew"), "").await.status, 404);
    assert!(ok(node, &namesake, "GET /v1/locks", "").await["delayed"].is_null());
    let end = format!("kv end-session {last}");
    ctl(&secured, &namesake, &end).await.expect(5, "another token");
    ctl(&secured, ROOT, &end).await.expect(0, "");
    ctl(&secured, ROOT, &end).await.expect(3, "has ended");
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
async fn leader_ends_the_sessions_of_an_expired_token() {
    let secured = Secured::start(1, &[]).await;
    let node = &secured.leader;
    contend(node, ROOT, "jobs/awaited").await;
    let brief = secured.create(json!({ "name": "brief", "grants": ["kv-write"], "ttlMs": 5_000 })).await;
    contend(node, &brief, "jobs/awaited").await;
    contend(node, &brief, "jobs/held").await;
    eventually("the sessions end", async || node.metric("registry_sessions").await == 1).await;
    let listed = ok(node, ROOT, "GET /v1/locks", "").await;
    assert!(listed["locks"][0]["waiters"].is_null(), "{listed}");
    assert_eq!(keys(&listed["delayed"]), ["jobs/held"]);
}

#[tokio::test]
async fn new_grants_do_not_read_earlier_values() {
    let mut secured = Secured::start(1, &[]).await;
    let node = &secured.leader;
    let earlier = secured.token("earlier", &["kv-read:app/"]).await;
    put(node, "app/a", "").await;
    put(node, "app/oops", SECRET).await;
    let page_token = ok(node, ROOT, "GET /v1/keys?page_size=1", "").await["nextPageToken"].clone();
    ok(node, ROOT, "DELETE /v1/key?key=app/oops", "").await;
    let later = secured.token("later", &["kv-read:app/"]).await;
    let next_page = format!("GET /v1/keys?page_token={}", text(&page_token));
    let reads =
        ["GET /v1/keys/watch?prefix=app/&after_revision=1", "GET /v1/keys/watch?key=app/oops", &next_page];

    // The node rebuilds its history from its log.
    secured.cluster.nodes[0].restart_with(&["--anonymous=127.0.0.1=kv-read:app/"]).await;
    secured.cluster.wait_ready().await;
    let node = &Http::new(&secured.cluster.nodes[0].rest);
    for read in reads {
        assert!(node.call(&earlier, read, "").await.text().contains(SECRET), "{read}");
        for token in [later.as_str(), ""] {
            let reply = node.call(token, read, "").await;
            assert!(reply.status == 410 || reply.json()["compacted"] == true, "{read}: {reply:?}");
        }
    }
    let revision = ok(node, &later, "GET /v1/keys", "").await["revision"].clone();
    put(node, "app/new", "").await;
    for token in [later.as_str(), ""] {
        let watch = format!("GET /v1/keys/watch?after_revision={}", text(&revision));
        assert_eq!(keys(&ok(node, token, &watch, "").await["changes"]), ["app/new"]);
    }
}

#[tokio::test]
async fn grant_for_a_prefix_that_ends_inside_a_name_needs_a_star() {
    let secured = Secured::start(1, &[]).await;
    ctl(&secured, ROOT, "token create a --grant kv-read:app")
        .await
        .expect(2, "write kv-read:app/ for one folder");
    let body = r#"{"name": "a", "grants": ["kv-write:app"]}"#;
    assert_eq!(secured.leader.call(ROOT, "POST /v1/tokens", body).await.status, 400);
    ctl(&secured, ROOT, "kv put apple/secret red").await.expect(0, "");
    for (name, grant, code) in [("b", "kv-read:app/", 5), ("c", "kv-read:app-", 5), ("d", "kv-write:app*", 0)]
    {
        ctl(&secured, &secured.token(name, &[grant]).await, "kv get apple/secret").await.expect(code, "");
    }
    // A grant is printed as `token create` accepts it.
    let listed = ctl(&secured, ROOT, "token list").await.out;
    assert!(listed.contains("kv-write:app*") && !listed.contains("app/*"), "{listed}");
}

#[tokio::test]
async fn import_that_cannot_finish_writes_nothing() {
    let secured = Secured::start(1, &["--key-store-bytes-max=100000"]).await;
    let app = secured.token("app", &["kv-write:app/", "kv-read:z*"]).await;
    let import = async |token: &str, entries: Vec<(String, usize)>| {
        let record = |(key, bytes): (String, usize)| json!({ "key": key, "value": "AAAA".repeat(bytes / 3) });
        let file = secured.file("keys.json");
        std::fs::write(&file, Value::from_iter(entries.into_iter().map(record)).to_string())
            .expect("writable");
        ctl(&secured, token, &format!("kv import {}", file.display())).await
    };
    let small = |count: usize| (0..count).map(|nth| (format!("app/{nth:03}"), 300));
    let and_z = |count: usize| small(count).chain([("z".to_owned(), 0)]).collect();
    import(ROOT, small(201).collect()).await.expect(1, "would have 100299 bytes");
    import(&app, and_z(130)).await.expect(5, r#"kv-write for "z""#);
    ctl(&secured, &app, "kv delete --prefix app* --dry-run").await.expect(5, "kv-write");
    assert_eq!(secured.leader.metric("registry_keys").await, 0);

    // The new keys fit only after the last one has shrunk.
    import(ROOT, vec![("z".to_owned(), 90_000)]).await.expect(0, "");
    import(ROOT, and_z(200)).await.expect(0, "");
    assert_eq!(secured.leader.metric("registry_key_store_bytes").await, 99_993);
}
