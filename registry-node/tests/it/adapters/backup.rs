//! Backups of instances that were registered through Consul's API.

use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{Adapters, call};

/// The value of a check's header, which must reach the restored cluster and no reader.
const SECRET: &str = "header-secret";

impl Adapters {
    pub(super) async fn snapshot_command(&self, args: &[&str]) {
        let line = [&["registryctl", "--endpoints", &self.nodes[0].rest, "snapshot"], args].concat();
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let code = flux::cli::run(line, &mut out, &mut err, CancellationToken::new()).await;
        assert_eq!(code, 0, "{}", String::from_utf8_lossy(&err));
    }

    /// Returns the records of a backup without their revisions, which a restore changes.
    async fn saved_records(&self) -> Vec<proto::registry::v1::Instance> {
        let (file, mut records) = (self.native("GET /v1/snapshot", "").await.body, Vec::new());
        proto::backup::read(&file[..], |record| records.push(record)).expect("a valid backup");
        records.iter_mut().for_each(|record| (record.reg_rev, record.mod_rev) = (0, 0));
        records
    }

    /// Returns the id, status and notes of each check of the service `web`, as Consul's API shows them.
    async fn web_checks(&self) -> Vec<Value> {
        let reply = call(&self.nodes[0].consul, "GET /v1/health/checks/web", &[], "").await;
        assert!(!String::from_utf8_lossy(&reply.body).contains(SECRET));
        let checks = reply.json().as_array().expect("a list").clone();
        checks.iter().map(|check| json!([check["CheckID"], check["Status"], check["Notes"]])).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_restores_foreign_instances_whole() {
    let (source, target) = (Adapters::start(1, &[]).await, Adapters::start(1, &[]).await);
    // The test holds this port and never answers, so the check stays critical.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let probed = format!("http://{}/health", silent.local_addr().expect("bound"));
    let http = json!({ "HTTP": probed, "Interval": "10m", "Header": { "X-Key": [SECRET] } });
    let register = "PUT /v1/agent/service/register";
    for (request, body) in [
        (register, json!({ "Name": "web", "ID": "probed", "Port": 1, "Check": http })),
        (register, json!({ "Name": "web", "ID": "ttl", "Port": 2, "Check": { "TTL": "10m" } })),
        (register, json!({ "Name": "db", "Meta": { "k": "v" } })),
        ("PUT /v1/agent/check/warn/service:ttl?note=slow", Value::Null),
        ("PUT /v1/agent/service/maintenance/ttl?enable=true&reason=disk", Value::Null),
    ] {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let reply = call(&source.nodes[0].consul, request, &[], &body).await;
        assert_eq!(reply.status, 200, "{request}: {reply:?}");
    }
    let files = tempfile::tempdir().expect("a temporary directory");
    let file = files.path().join("backup").display().to_string();
    source.snapshot_command(&["save", &file]).await;
    target.snapshot_command(&["restore", &file]).await;

    let records = target.saved_records().await;
    assert_eq!((records.len(), &records), (3, &source.saved_records().await));
    let checks = target.web_checks().await;
    assert_eq!(checks, source.web_checks().await);
    for expected in [
        json!(["service:probed", "critical", ""]),
        json!(["service:ttl", "warning", ""]),
        json!(["_service_maintenance:ttl", "critical", "disk"]),
    ] {
        assert!(checks.contains(&expected), "{expected} is not in {checks:?}");
    }
    let listed = target.native("GET /v1/instances", "").await;
    let text = String::from_utf8_lossy(&listed.body);
    assert!(text.contains("probed") && !text.contains(SECRET) && !text.contains("foreign:"), "{text}");
}
