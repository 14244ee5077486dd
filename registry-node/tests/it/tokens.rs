//! The token API, and tokens across snapshots, backups and recovery.

use std::{fs, path::Path, process::Command};

use proto::backup;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use super::{
    node::Cluster,
    offline::inspected,
    wire::{Reply, call, call_with_headers},
};

const ROOT: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Starts one node with authentication on. The file holds its root token.
async fn secured(flags: &[&str]) -> (Cluster, NamedTempFile) {
    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(&file, ROOT).expect("writable");
    let flags = [&["--root-token-file", file.path().to_str().expect("a plain path")], flags].concat();
    let cluster = Cluster::start(1, &flags).await;
    (cluster, file)
}

/// Sends `request`, which is `METHOD PATH`.
async fn send(rest: &str, token: &str, request: &str, body: Value) -> Reply {
    let (method, path) = request.split_once(' ').expect("METHOD PATH");
    let (bearer, body) =
        (format!("Bearer {token}"), if body.is_null() { String::new() } else { body.to_string() });
    call_with_headers(method, &format!("{rest}{path}"), &[("authorization", &bearer)], body.as_bytes(), false)
        .await
}

async fn ok(rest: &str, token: &str, request: &str, body: Value) -> Value {
    let reply = send(rest, token, request, body).await;
    assert!(matches!(reply.status, 200 | 201), "{request}: {}", reply.json());
    reply.json()
}

async fn create(rest: &str, name: &str) -> String {
    let created =
        ok(rest, ROOT, "POST /v1/tokens", json!({ "name": name, "grants": ["register:web"] })).await;
    created["token"].as_str().expect("a secret").to_owned()
}

async fn is_accepted(rest: &str, token: &str) -> bool {
    let reply = send(rest, token, "GET /v1/services", Value::Null).await;
    assert!(matches!(reply.status, 200 | 401), "{}", reply.json());
    reply.status == 200
}

fn instance() -> Value {
    json!({ "service": "web", "url": "http://127.0.0.1:1", "ttlMs": 600_000, "by": "alice" })
}

async fn last_cause(rest: &str, id: &str) -> Value {
    let history = ok(rest, ROOT, &format!("GET /v1/instances/{id}/history"), Value::Null).await;
    history["changes"].as_array().and_then(|changes| changes.last()).expect("a change")["event"]["cause"]
        .clone()
}

fn assert_no_file_contains(dir: &Path, secret: &str) {
    for path in fs::read_dir(dir).expect("readable").map(|entry| entry.expect("readable").path()) {
        if path.is_dir() {
            assert_no_file_contains(&path, secret);
        } else if !path.ends_with("ballast") {
            assert!(
                !String::from_utf8_lossy(&fs::read(&path).expect("readable")).contains(secret),
                "{path:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_are_created_listed_and_validated() {
    let (cluster, _file) = secured(&["--anonymous", "127.0.0.0/8=admin"]).await;
    let rest = &cluster.nodes[0].rest;
    let request = json!({ "name": "ci", "grants": ["register:web", "read:*"], "ttlMs": "60000" });
    let reply = send(rest, ROOT, "POST /v1/tokens", request.clone()).await;
    assert_eq!((reply.status, reply.header("cache-control")), (201, "no-store"));
    let (secret, info) =
        (reply.json()["token"].as_str().expect("a secret").to_owned(), reply.json()["info"].clone());
    assert!(secret.starts_with("flux_") && secret.len() == 69);
    assert_ne!(secret, create(rest, "other").await);
    let time = |name: &str| info[name].as_str().expect("a time").parse::<u64>().expect("a number");
    assert_eq!((time("expiresAtMs") - time("createdAtMs"), &info["createdBy"]), (60_000, &json!("root")));
    assert_eq!(ok(rest, ROOT, "GET /v1/tokens", Value::Null).await["tokens"][0], info);
    let me = ok(rest, &secret, "GET /v1/whoami", Value::Null).await;
    let shown = json!([me["authenticationEnabled"], me["name"], me["grants"], me["expiresAtMs"]]);
    assert_eq!(shown, json!([true, "ci", ["read", "register:web"], info["expiresAtMs"]]));

    let (post, restore) = ("POST /v1/tokens", "POST /v1/admin/restore-tokens");
    let stored =
        |name: &str, sha256: &str| json!({ "info": { "name": name, "grants": ["read"] }, "sha256": sha256 });
    let (valid, by_secret) = (stored("x", &"0".repeat(64)), format!("DELETE /v1/tokens/{secret}"));
    let by_root_secret = format!("DELETE /v1/tokens/{ROOT}");
    for (call, body, status, detail) in [
        (post, request, 409, "a token named ci exists"),
        (post, json!({ "name": "x" }), 400, "grants: is empty"),
        (post, json!({ "name": "x", "grants": ["write"] }), 400, "unknown role"),
        (post, json!({ "name": "root", "grants": ["read"] }), 400, "reserved"),
        (post, json!({ "name": "x", "grants": ["read"], "expires": "90d" }), 400, "expires: is not accepted"),
        (post, json!({ "name": "x", "grants": ["read"], "ttlMs": u64::MAX }), 400, "100 years"),
        (restore, json!({ "tokens": [valid, stored("y", "00")] }), 400, "tokens[1].sha256"),
        (restore, json!({ "tokens": [stored("root", &"0".repeat(64))] }), 400, "reserved"),
        ("DELETE /v1/tokens/root", Value::Null, 400, "root token file"),
        (by_secret.as_str(), Value::Null, 400, "69 bytes"),
        (by_root_secret.as_str(), Value::Null, 400, "is a root token"),
        (post, json!({ "name": ROOT, "grants": ["read"] }), 400, "is a root token"),
    ] {
        let reply = send(rest, ROOT, call, body).await;
        let found = reply.json()["detail"].as_str().unwrap_or_default().to_owned();
        assert!(
            reply.status == status
                && found.contains(detail)
                && !found.contains(&secret)
                && !found.contains(ROOT),
            "{detail}: {reply:?}"
        );
    }
    // Anyone who could add a token without having one would keep that access after the cluster is secured.
    let open = Cluster::start(1, &[]).await;
    let both = json!({ "tokens": [valid] }).to_string();
    for (rest, status, detail) in
        [(rest, 403, "anonymous callers"), (&open.nodes[0].rest, 409, "authentication is off")]
    {
        for (path, body) in
            [("tokens", r#"{"name":"x","grants":["admin"]}"#), ("admin/restore-tokens", both.as_str())]
        {
            let reply = call("POST", &format!("{rest}/v1/{path}"), body).await;
            assert!(reply.status == status && reply.json().to_string().contains(detail), "{reply:?}");
        }
    }
    let me = call("GET", &format!("{}/v1/whoami", open.nodes[0].rest), "").await.json();
    assert_eq!(
        json!([me["authenticationEnabled"], me["name"], me["grants"]]),
        json!([null, null, ["admin"]])
    );
    assert_eq!(
        ok(rest, ROOT, "GET /v1/tokens", Value::Null).await["tokens"].as_array().map(Vec::len),
        Some(2)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_survive_backup_and_recovery_but_stay_revoked() {
    let (mut cluster, _file) = secured(&[]).await;
    let rest = cluster.nodes[0].rest.clone();
    ok(&rest, ROOT, "PUT /v1/instances/a", instance()).await;
    let (kept, revoked) = (create(&rest, "kept").await, create(&rest, "revoked").await);
    let file = send(&rest, ROOT, "GET /v1/snapshot", Value::Null).await.body;
    assert!(!String::from_utf8_lossy(&file).contains(&kept));
    let mut instances = Vec::new();
    let (_, extras) = backup::read(&file[..], |instance| instances.push(instance)).expect("a valid backup");
    let (restore, tokens) = ("POST /v1/admin/restore-tokens", json!({ "tokens": extras.tokens }));
    assert_eq!(ok(&rest, ROOT, "DELETE /v1/tokens/revoked", Value::Null).await["found"], true);
    // Recovery reads the first part from a snapshot, and the rest from the log.
    ok(&rest, ROOT, "POST /v1/snapshot", Value::Null).await;
    let late = create(&rest, "late").await;
    ok(&rest, &late, "PUT /v1/instances/b", instance()).await;

    cluster.nodes[0].kill();
    let dir = cluster.nodes[0].dir();
    let ((_, log), (_, catalog)) = (inspected(&dir, "--log"), inspected(&dir, "--catalog"));
    let last =
        |action: &str| log.iter().rfind(|line| line["command"]["do"] == action).expect("the log has it");
    assert_eq!(last("create_token")["command"]["token"]["name"], "late");
    let register = last("register");
    assert_eq!(
        json!([register["by"], register["identity"], register["guard"]]),
        json!(["alice", "late", ["web"]])
    );
    assert_eq!(
        json!([catalog[0]["tokens"][0]["name"], catalog[0]["instances"][0]["changed"]["identity"]]),
        json!(["kept", "root"])
    );
    assert!(!json!([log, catalog]).to_string().contains(&extras.tokens[0].sha256));
    for secret in [ROOT, &kept, &late] {
        assert_no_file_contains(&dir, secret);
        assert!(!cluster.nodes[0].log().contains(secret));
    }

    let recovered =
        Command::new(env!("CARGO_BIN_EXE_registry-node")).arg("recover").arg(&dir).arg("--yes").output();
    assert!(recovered.expect("the binary runs").status.success());
    cluster.nodes[0].spawn();
    cluster.wait_ready().await;
    let result = ok(&rest, ROOT, restore, tokens.clone()).await;
    assert_eq!(json!([result["restored"], result["kept"], result["revoked"]]), json!([1, null, ["revoked"]]));
    for (token, accepted) in [(&kept, true), (&late, true), (&revoked, false)] {
        assert_eq!(is_accepted(&rest, token).await, accepted);
    }

    let (other, _file) = secured(&[]).await;
    let rest = &other.nodes[0].rest;
    let request = json!({ "name": "revoked", "grants": ["admin"] });
    let admin =
        ok(rest, ROOT, "POST /v1/tokens", request).await["token"].as_str().expect("a secret").to_owned();
    assert!(!is_accepted(rest, &kept).await);
    let result = ok(rest, &admin, restore, tokens).await;
    assert_eq!(json!([result["restored"], result["kept"], result["revoked"]]), json!([1, ["revoked"], null]));
    assert!(is_accepted(rest, &kept).await && !is_accepted(rest, &revoked).await);
    ok(rest, &admin, "POST /v1/snapshot/restore", json!({ "instances": instances })).await;
    let cause = last_cause(rest, "a").await;
    assert_eq!(
        json!([cause["by"], cause["identity"]]),
        json!(["alice", "revoked"]),
        "the identity that restored it"
    );
}
