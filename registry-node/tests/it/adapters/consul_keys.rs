//! Keys, sessions and transactions through Consul's API. The client tests compare random calls with a real Consul.

use serde_json::{Value, json};
use tokio::{
    task::JoinHandle,
    time::{Duration, timeout},
};

use super::{
    Adapters, ROOT, call,
    consul_reads::{block, get, index, text},
    drains::ctl,
};
use crate::wire::Reply;

async fn send(base: &str, request: &str, body: &str) -> Reply {
    call(base, &request.replacen(' ', " /v1/", 1), &[], body).await
}

/// Each case has a request, its body, the expected status and a part of the expected response.
async fn expect(base: &str, cases: &[(&str, &str, u16, &str)]) {
    for (request, body, status, part) in cases {
        let reply = send(base, request, body).await;
        assert!(
            reply.status == *status && text(&reply).contains(part),
            "{request}: {} {:.500}",
            reply.status,
            text(&reply)
        );
    }
}

async fn session(base: &str, token: &str, definition: Value) -> String {
    let reply = send(base, &format!("PUT session/create?token={token}"), &definition.to_string()).await;
    assert_eq!(reply.status, 200, "{reply:?}");
    reply.json()["ID"].as_str().expect("an id").to_owned()
}

/// A query that nothing wakes would give the same response after 55 s.
async fn woken(query: JoinHandle<Reply>) -> Reply {
    timeout(Duration::from_secs(40), query).await.expect("the query wakes").expect("no panic")
}

fn txn(ops: &[Value]) -> String {
    Value::from_iter(ops.iter().map(|op| json!({ "KV": op }))).to_string()
}

#[tokio::test]
async fn keys_and_transactions_follow_consul() {
    let adapters = Adapters::start(1, &[]).await;
    let base = &adapters.nodes[0].consul;
    let (set, large) = (json!({ "Verb": "set", "Key": "t", "Value": "MQ==" }), "x".repeat(512 << 10));
    let sized = |bytes: usize| json!({ "Verb": "set", "Key": "t", "Value": "AAAA".repeat(bytes / 3) });
    let verb = |verb: &str, key: &str| json!({ "verb": verb, "key": key });
    expect(
        base,
        &[
            ("GET kv/?keys", "", 200, "[]"),
            ("PUT kv/a/x?flags=18446744073709551615", "1", 200, "true"),
            ("GET kv/a/x", "", 200, r#""Key":"a/x","Flags":18446744073709551615,"Value":"MQ==","Create"#),
            ("PUT kv/a/d/", "", 200, "true"),
            ("PUT kv/a/d/e?cas=0", "first", 200, "true"),
            ("PUT kv/a/d/e?cas=0", "second", 200, "false"),
            ("PUT kv/a+%20%C3%A9", "", 200, "true"),
            ("GET kv/a/d/e?raw", "", 200, "first"),
            ("GET kv/a/d/", "", 200, r#""Value":null"#),
            ("GET kv/a?keys", "", 200, r#"["a+ é","a/d/","a/d/e","a/x"]"#),
            ("GET kv/a/?keys=&separator=%2F", "", 200, r#"["a/d/","a/x"]"#),
            ("GET kv/", "", 400, "Missing key name"),
            ("DELETE kv/", "", 400, "Missing key name"),
            ("DELETE kv/a/../?recurse", "", 400, "segment"),
            ("DELETE kv/a?recurse=false", "", 400, "remove the parameter"),
            ("DELETE kv/a/x?cas=0", "", 200, "false"),
            ("DELETE kv/none?cas=4", "", 200, "true"),
            ("DELETE kv/a/d?recurse", "", 200, "true"),
            ("GET kv/a/d?recurse", "", 404, ""),
            ("PUT kv/a?cas=", "", 400, "invalid cas"),
            ("PUT kv/a?cas=1&acquire=x", "", 400, "Conflicting flags"),
            ("PUT kv/a/large", &large, 200, "true"),
            ("PUT kv/a/large", &format!("{large}x"), 413, "too large: Value exceeds 524288 byte limit"),
            ("PUT txn", &txn(&[sized(580_000)]), 413, "is too large"),
            ("PUT txn", &txn(&[sized(1_400_000)]), 413, "is too large"),
            ("PUT txn", &txn(&[sized(400_000), sized(300_000)]), 413, "is too large"),
            ("PUT kv/b%2F%2Fc", "native", 200, "true"),
            ("GET kv/b//c?raw", "", 200, "native"),
            ("GET kv/b//?keys", "", 200, "b//c"),
            ("GET kv/b//d", "", 301, ""),
            (&format!("PUT kv/{}", &large[..1025]), "", 413, "1024"),
            (
                "PUT txn",
                &txn(&[set.clone(), verb("check-index", "none")]),
                409,
                r#""OpIndex":1,"What":"failed to check index"#,
            ),
            ("PUT txn", &txn(&[verb("get-or-empty", "t")]), 200, r#""Value":null,"CreateIndex":0"#),
            ("PUT txn", &txn(&[set.clone(), verb("get", "t")]), 200, "MQ=="),
            ("PUT txn", &txn(&[verb("put", "t")]), 409, "unknown KV verb"),
            ("PUT txn", &txn(&[json!({ "Verb": "delete-tree", "Prefix": "a" })]), 400, "Prefix"),
            ("PUT txn", &txn(&vec![set; 129]), 413, "129 > 128"),
            ("PUT txn", r#"[{"Node":{"Verb":"get"}}]"#, 501, "only KV"),
        ],
    )
    .await;
    assert_eq!(get(base, "kv//a//?keys").await.header("location"), "/v1/kv/a/?keys");
    let streamed = get(base, "kv/a/?recurse").await.json();
    assert_eq!([&streamed[0]["Key"], &streamed[1]["Key"]], ["a/large", "a/x"]);
    assert_eq!(ctl(&adapters, "kv get a/large").await.0.trim_end(), large);
}

#[tokio::test]
async fn sessions_hold_locks_until_they_end() {
    let adapters = Adapters::start(1, &[]).await;
    let base = &adapters.nodes[0].consul;
    expect(
        base,
        &[
            ("PUT session/create", "", 400, "Set a TTL"),
            ("PUT session/create", r#"{"TTL":"0s","Checks":["serfHealth"]}"#, 400, "Set a TTL"),
            (
                "PUT session/create",
                r#"{"Checks":null,"ServiceChecks":[]}"#,
                400,
                "--consul-sessions-without-ttl",
            ),
            ("PUT session/create", r#"{"Checks":[],"NodeChecks":["serfHealth"]}"#, 400, "Set a TTL"),
            ("PUT session/create", r#"{"Node":"other","Checks":[]}"#, 200, "ID"),
            ("PUT session/create", r#"{"Node":"other","NodeChecks":[]}"#, 200, "ID"),
            ("PUT session/create", r#"{"TTL":"5s"}"#, 500, "Invalid Session TTL"),
            ("PUT session/create", r#"{"TTL":"1h","Behaviour":"delete"}"#, 400, "rename it to Behavior"),
            ("PUT session/create", r#"{"Checks":["service:db"]}"#, 500, "Missing check"),
            (
                "PUT agent/service/register",
                r#"{"Name":"db","Check":{"TTL":"1h","Status":"passing"}}"#,
                200,
                "",
            ),
        ],
    )
    .await;
    let checked =
        session(base, "", json!({ "ServiceChecks": [{ "ID": "service:db" }], "LockDelay": 0 })).await;
    let timed =
        session(base, "", json!({ "ttl": "900.0s", "checks": [], "lockdelay": 60, "behavior": "delete" }))
            .await;
    let late = session(base, "", json!({ "TTL": "1h", "Node": "other" })).await;
    let acquire = |id: &str| format!("PUT kv/lock?acquire={id}");
    expect(
        base,
        &[
            (&acquire(&checked), "", 200, "true"),
            (&acquire(&timed), "", 200, "false"),
            (&format!("PUT kv/lock?release={timed}"), "", 200, "false"),
            ("GET kv/lock", "", 200, &checked),
            ("PUT agent/check/fail/service:db", "", 200, ""),
            (&acquire(&checked), "", 500, "invalid session"),
            (&format!("PUT session/renew/{checked}"), "", 404, "not found"),
            (&acquire(&timed), "", 200, "true"),
            (&format!("PUT session/renew/{timed}"), "", 200, r#""TTL":"900.0s""#),
            ("GET session/node/127.0.0.1", "", 200, r#""LockDelay":60000000000"#),
            (&format!("PUT session/destroy/{timed}"), "", 200, "true"),
            ("GET kv/lock", "", 404, ""),
            (&acquire(&late), "", 200, "false"),
            ("GET session/list", "", 200, &late),
        ],
    )
    .await;
    for path in [format!("session/info/{timed}"), "session/node/127.0.0.1".to_owned()] {
        assert_eq!(get(base, &path).await.json(), json!([]));
    }
}

#[tokio::test]
async fn blocking_queries_wake_on_a_follower() {
    let mut adapters = Adapters::start(3, &[]).await;
    let follower = adapters.cluster.follower().await;
    let base = &adapters.nodes[follower].consul;
    for (path, change, status) in [
        ("kv/a/1?", "PUT kv/a/1", 200),
        ("kv/a/?keys&stale&", "PUT kv/a/2", 200),
        ("kv/a/?recurse&", "DELETE kv/a/2", 200),
        ("kv/a/1?", "DELETE kv/a?recurse", 404),
        // Spring watches its prefixes in turn, so an unused one must not hold it up.
        ("kv/unused/?recurse&", "PUT kv/b", 404),
        ("session/list?", "PUT session/create", 200),
    ] {
        let before = index(&get(base, path).await);
        let query = block(&adapters, follower, path, before).await;
        assert_eq!(send(base, change, r#"{"TTL":"1h"}"#).await.status, 200);
        let reply = woken(query).await;
        assert!(reply.status == status && index(&reply) > before, "{path}: {reply:?}");
    }
}

#[tokio::test]
async fn grants_limit_keys_and_sessions() {
    let adapters = Adapters::start_secured(1, &[]).await;
    let base = &adapters.nodes[0].consul;
    let (own, other) =
        (adapters.token("own", &["kv-write:a/"]).await, adapters.token("other", &["kv-write:a/"]).await);
    let reader = adapters.token("reader", &["read"]).await;
    let id = session(base, &own, json!({ "TTL": "1h" })).await;
    let denied = "Permission denied";
    expect(
        base,
        &[
            (&format!("PUT kv/ab?token={ROOT}"), "", 200, "true"),
            (&format!("PUT kv/a/1?acquire={id}&token={own}"), "", 200, "true"),
            (&format!("GET kv/a?keys&token={own}"), "", 200, r#"["a/1"]"#),
            (&format!("GET kv/ab?token={own}"), "", 403, denied),
            (&format!("DELETE kv/a?recurse&token={own}"), "", 403, denied),
            (&format!("PUT txn?token={own}"), &txn(&[json!({ "Verb": "get", "Key": "ab" })]), 403, denied),
            (&format!("PUT kv/a/1?release={id}&token={other}"), "", 403, denied),
            (&format!("PUT session/destroy/{id}?token={other}"), "", 403, denied),
            (&format!("PUT kv/a/1?token={reader}"), "", 403, denied),
            (&format!("GET kv/a/1?token={reader}"), "", 403, denied),
        ],
    )
    .await;

    let path = format!("kv/a/1?token={own}&");
    let query = block(&adapters, 0, &path, index(&get(base, &path).await)).await;
    adapters.native("DELETE /v1/tokens/own", "").await;
    assert_eq!(woken(query).await.status, 403);
}

#[tokio::test]
async fn session_without_a_ttl_ends_with_its_token() {
    let adapters = Adapters::start_secured(1, &["--consul-sessions-without-ttl"]).await;
    let base = &adapters.nodes[0].consul;
    let token = adapters.token("job", &["kv-write:a/"]).await;
    let endless = session(base, &token, json!({ "LockDelay": "0s" })).await;
    let timed = session(base, &token, json!({ "TTL": "1h", "LockDelay": "0s" })).await;
    let next = session(base, ROOT, json!({})).await;
    let acquire = |key: &str, id: &str, token: &str| format!("PUT kv/a/{key}?acquire={id}&token={token}");
    expect(
        base,
        &[
            (&acquire("endless", &endless, &token), "", 200, "true"),
            (&acquire("timed", &timed, &token), "", 200, "true"),
            (&format!("PUT session/renew/{endless}?token={token}"), "", 200, r#""TTL":"""#),
            (&acquire("endless", &next, ROOT), "", 200, "false"),
        ],
    )
    .await;
    adapters.native("DELETE /v1/tokens/job", "").await;
    // The client of the other session may rely on its last renewal.
    expect(
        base,
        &[
            (&acquire("endless", &next, ROOT), "", 200, "true"),
            (&acquire("timed", &next, ROOT), "", 200, "false"),
        ],
    )
    .await;
}

#[tokio::test]
async fn full_store_grants_locks_and_doctor_reports_it() {
    let adapters = Adapters::start(1, &["--key-store-bytes-max=10000"]).await;
    let base = &adapters.nodes[0].consul;
    assert!(!ctl(&adapters, "doctor").await.0.contains("key store"));
    let id = session(base, "", json!({ "TTL": "1h" })).await;
    let lock = json!({ "Verb": "lock", "Key": "b", "Session": id });
    let full = "the key store is full";
    expect(
        base,
        &[
            ("PUT kv/data", &"x".repeat(9_804), 200, "true"),
            ("PUT kv/more", "", 500, full),
            (&format!("PUT kv/a?acquire={id}"), "holder", 200, "true"),
            (&format!("PUT kv/a?release={id}"), "a longer value", 200, "true"),
            (&format!("PUT kv/a?acquire={id}"), &"x".repeat(5_000), 500, full),
            ("PUT txn", &txn(&[lock.clone(), json!({ "Verb": "set", "Key": "more" })]), 500, full),
            ("PUT txn", &txn(&[lock]), 200, "Results"),
            ("PUT kv/semaphore/.lock?cas=0&flags=16210313421097356768", "{}", 200, "true"),
        ],
    )
    .await;
    let native = adapters.native("POST /v1/sessions?ttl_ms=600000", "").await.json();
    let acquire = json!({ "key": "job", "session": native["session"]["id"] }).to_string();
    assert_eq!(adapters.native("POST /v1/locks/acquire", &acquire).await.json()["acquired"], true);
    let doctor = crate::ctl::ctl(&adapters.cluster.nodes[0].grpc, &["doctor"]).await.expect(1, "");
    assert!(doctor.out.contains(full), "{doctor:?}");
}
