//! `registryctl` when a response is lost, when its output is closed, and when a file argument is `-`.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::{Arc, Mutex};

use axum::http::{Method, StatusCode, request::Parts};
use axum::{Json, Router};
use proto::backup::Encoder;
use proto::registry::v1::BackupHead;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::cli::{registryctl, run};

/// The query and body of each write, by path.
type Writes = Arc<Mutex<BTreeMap<String, Vec<String>>>>;

/// Starts a REST server whose leader dies during the first write to each path. The repetition finds the work done.
async fn registry() -> (String, Writes) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let (url, writes) = (format!("http://{}", listener.local_addr().expect("bound")), Writes::default());
    let seen = writes.clone();
    let app = Router::new().fallback(async move |head: Parts, body: axum::body::Bytes| {
        let Parts { method, uri, headers, .. } = head;
        let has_token = headers.get("authorization").is_some_and(|value| value == "Bearer secret");
        let mut reply = json!({"header": {"cluster_id": "c1", "node_id": 1}});
        if method != Method::GET && uri.path().starts_with("/v1/") {
            let mut seen = seen.lock().expect("no panic");
            let attempts = seen.entry(uri.path().to_owned()).or_default();
            attempts.push(format!("{uri} {}", String::from_utf8_lossy(&body)));
            if attempts.len() == 1 {
                let problem = json!({"code": "UNKNOWN_OUTCOME", "retryable": true, "had_no_effect": false});
                return (StatusCode::GATEWAY_TIMEOUT, Json(problem));
            }
        }
        let (key, value): (&str, Value) = match (method.as_str(), uri.path()) {
            ("GET", "/v1/tokens") if has_token => ("tokens", json!([{"name": "admin"}])),
            ("GET", "/v1/tokens") => ("tokens", json!([{"name": "web"}])),
            ("POST", "/v1/tokens") => ("token", json!("secret")),
            ("DELETE", "/v1/instances/a") => ("found", json!(true)),
            (_, path) if path.starts_with("/v1/instances/a") => {
                ("instance", json!({"id": "a", "service": "web"}))
            }
            _ => ("unused", Value::Null),
        };
        reply[key] = value;
        (StatusCode::OK, Json(reply))
    });
    tokio::spawn(async move { axum::serve(listener, app).await });
    (url, writes)
}

fn command(url: &str, line: &str) -> tokio::process::Command {
    registryctl(&["--endpoints", url].into_iter().chain(line.split(' ')).collect::<Vec<_>>())
}

#[tokio::test]
async fn write_that_is_safe_to_repeat_is_repeated() {
    let check = async |(line, code, is_numbered)| {
        let (url, writes) = registry().await;
        let (exit, _, err) = run(command(&url, line)).await;
        assert_eq!(exit, code, "{line}: {err}");
        let attempts = writes.lock().expect("no panic").values().flatten().cloned().collect::<Vec<_>>();
        assert!(attempts.len() == 2 && attempts[0] == attempts[1], "{line}: {attempts:?}");
        assert_eq!(attempts[0].contains("seq"), is_numbered, "{line}: {attempts:?}");
    };
    let cases = [
        ("register web --id a --host h --port 1 --if-absent", 0, true),
        ("drain a", 0, true),
        ("maintenance a", 0, true),
        ("up a", 0, true),
        ("deregister a", 0, true),
        ("leases release", 0, false),
        ("snapshot take", 0, false),
        ("token create web --grant read", 0, false),
        ("token revoke web", 0, false),
        ("token revoke misspelt", 3, false),
    ];
    futures_util::future::join_all(cases.map(check)).await;
}

#[tokio::test]
async fn closed_output_does_not_turn_a_failure_into_success() {
    let (url, _) = registry().await;
    for (line, code, message) in [
        ("token list", 0, ""),
        ("cluster status", 4, "no leader"),
        ("token create web --grant read", 1, "the token was created, but writing to stdout failed"),
    ] {
        let (reader, writer) = std::io::pipe().expect("a pipe");
        drop(reader);
        let child = command(&url, line).stdout(writer).stderr(std::process::Stdio::piped()).spawn();
        let output =
            crate::within_deadline(line, child.expect("started").wait_with_output()).await.expect("ended");
        let err = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && err.contains(message), "{line}: {output:?}");
    }
}

#[tokio::test]
async fn secret_goes_to_standard_output_under_any_of_its_names() {
    let ((url, _), dir) = (registry().await, tempfile::tempdir().expect("a directory"));
    for out in ["-", "/dev/stdout"] {
        let mut create = command(&url, &format!("token create web --grant read --out {out}"));
        create.current_dir(&dir);
        let (code, printed, err) = run(create).await;
        assert_eq!((code, &*printed), (0, "secret\n"), "{err}");
    }
    assert_eq!(std::fs::read_dir(&dir).expect("readable").count(), 0);
}

#[tokio::test]
async fn backup_and_token_come_from_standard_input() {
    let (url, _) = registry().await;
    let (encoder, mut backup) =
        Encoder::begin(&BackupHead { cluster_id: "piped".into(), ..Default::default() }, &Default::default());
    backup.extend(encoder.finish());
    for (line, input, expected) in [
        ("snapshot inspect -", backup, "piped"),
        ("token list --token-file -", b"secret\n".to_vec(), "admin"),
    ] {
        let (reader, mut writer) = std::io::pipe().expect("a pipe");
        writer.write_all(&input).expect("written");
        drop(writer);
        let mut piped = command(&url, line);
        piped.stdin(reader);
        let (code, printed, err) = run(piped).await;
        assert!(code == 0 && printed.contains(expected), "{line}: exit {code}: {printed}{err}");
    }
}
