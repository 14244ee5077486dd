//! `DeregisterCriticalServiceAfter`, from the registration to the removal.
//!
//! Consul's API raises the delay to one minute. To avoid that wait, the test shortens the stored delay in a backup and
//! restores the backup to a second cluster.

use base64::{Engine, engine::general_purpose::STANDARD};
use proto::backup::{self, Encoder};
use registry_catalog::{Foreign, decode_foreign, encode_foreign};
use serde_json::{Value, json};

use super::{Adapters, call};
use crate::node::until;

const DELAY_MIN_MS: u64 = 60_000;
const SHORT_DELAY_MS: u64 = 500;

/// Returns a copy of the backup `file` in which each delay of [`DELAY_MIN_MS`] is [`SHORT_DELAY_MS`].
fn shorten_delays(file: &[u8]) -> Vec<u8> {
    let mut instances = Vec::new();
    let (summary, extras) = backup::read(file, |instance| instances.push(instance)).expect("a valid backup");
    let (mut encoder, mut copy) = Encoder::begin(&summary.head, &extras);
    for mut instance in instances {
        let parts = instance.url.strip_prefix("foreign:").and_then(|rest| rest.split_once(';'));
        let (encoded, url) = parts.expect("a foreign instance");
        let saved = decode_foreign(&STANDARD.decode(encoded).expect("base64")).expect("a foreign part");
        let mut foreign = Foreign::clone(&saved);
        for check in foreign.checks.iter_mut().filter(|check| check.remove_after_ms == Some(DELAY_MIN_MS)) {
            check.remove_after_ms = Some(SHORT_DELAY_MS);
        }
        instance.url = format!("foreign:{};{url}", STANDARD.encode(encode_foreign(&foreign)));
        copy.extend(encoder.record(instance).unwrap_or_default());
    }
    copy.extend(encoder.finish());
    copy
}

/// Returns the sorted ids of the instances of `web`.
async fn ids(consul: &str) -> Vec<String> {
    let entries = call(consul, "GET /v1/catalog/service/web", &[], "").await.json();
    let id = |entry: &Value| entry["ServiceID"].as_str().expect("an id").to_owned();
    let mut ids: Vec<_> = entries.as_array().expect("a list").iter().map(id).collect();
    ids.sort();
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_is_removed_once_its_check_stays_critical() {
    let (source, target) = (Adapters::start(1, &[]).await, Adapters::start(1, &[]).await);
    for (id, status, ttl, delay) in [
        ("critical", "critical", "1h", "1s"),
        ("silent", "passing", "3s", "1s"),
        ("passing", "passing", "1h", "1s"),
        ("warning", "warning", "1h", "1s"),
        ("long-delay", "critical", "1h", "1h"),
        ("no-delay", "critical", "1h", ""),
    ] {
        let check = json!({ "Status": status, "TTL": ttl, "DeregisterCriticalServiceAfter": delay });
        let body = json!({ "Name": "web", "ID": id, "Check": check }).to_string();
        let reply = call(&source.nodes[0].consul, "PUT /v1/agent/service/register", &[], &body).await;
        assert_eq!(reply.status, 200, "{id}: {reply:?}");
    }
    let files = tempfile::tempdir().expect("a temporary directory");
    let file = files.path().join("backup");
    let saved = source.native("GET /v1/snapshot", "").await.body;
    std::fs::write(&file, shorten_delays(&saved)).expect("writable");
    target.snapshot_command(&["restore", &file.display().to_string()]).await;

    let consul = &target.nodes[0].consul;
    let is_gone = async |id: &str| !ids(consul).await.iter().any(|listed| listed == id);
    until("the service that missed its TTL is removed", async || is_gone("silent").await).await;
    until("the service that never passed is removed", async || is_gone("critical").await).await;
    assert_eq!(ids(consul).await, ["long-delay", "no-delay", "passing", "warning"]);
    assert_eq!(call(consul, "PUT /v1/agent/check/pass/service:silent", &[], "").await.status, 404);

    assert_eq!(call(consul, "PUT /v1/agent/check/fail/service:passing", &[], "").await.status, 200);
    until("the service that reported a failure is removed", async || is_gone("passing").await).await;
    assert_eq!(ids(consul).await, ["long-delay", "no-delay", "warning"]);
}
