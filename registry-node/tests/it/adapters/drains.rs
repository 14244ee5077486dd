//! What `registryctl` and the SDK do for clients that take no part in barriers, and the settings behind it.

use std::time::{Duration, Instant};

use flux::{Client, Instance, ShutdownOptions};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{Adapters, call};
use crate::node::until;

/// Runs `registryctl` against the first node. It must succeed. Returns its standard output and error.
pub(super) async fn ctl(adapters: &Adapters, line: &str) -> (String, String) {
    let (mut out, mut err) = (Vec::new(), Vec::new());
    let words = ["registryctl", "--endpoints", &adapters.nodes[0].rest].into_iter().chain(line.split(' '));
    let code = flux::cli::run(words, &mut out, &mut err, CancellationToken::new()).await;
    let [out, err] = [out, err].map(|bytes| String::from_utf8(bytes).expect("text"));
    assert_eq!(code, 0, "{line}: {out}{err}");
    (out, err)
}

async fn register(adapters: &Adapters, service: &str) {
    let instance =
        json!({ "service": service, "url": "http://127.0.0.1:1", "version": "v1", "ttlMs": 600_000 });
    adapters.register(&format!("{service}-1"), instance).await;
}

#[tokio::test]
async fn drain_names_the_readers_of_all_nodes() {
    use hickory_proto::{
        op::{Message, Query},
        rr::{Name, RecordType},
    };

    let adapters = Adapters::start(3, &[]).await;
    for service in ["web", "db"] {
        register(&adapters, service).await;
    }
    assert_eq!(call(&adapters.nodes[1].consul, "GET /v1/health/service/WEB", &[], "").await.status, 200);
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a port");
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii("web.service.consul.").expect("valid"), RecordType::A));
    socket.send_to(&query.to_vec().expect("valid"), adapters.nodes[1].dns).await.expect("sent");
    tokio::time::timeout(crate::node::TEST_TIMEOUT, socket.recv(&mut [0; 512]))
        .await
        .expect("in time")
        .expect("a response");

    let (_, warnings) = ctl(&adapters, "drain web-1 --wait").await;
    assert!(warnings.contains("through Consul (127.0.0.1), DNS (127.0.0.1), and"), "{warnings}");
    assert!(warnings.contains("service set web --min-drain 40s"), "{warnings}");
    assert!(!ctl(&adapters, "drain db-1 --wait").await.1.contains("--min-drain"));

    assert_eq!(call(&adapters.nodes[2].eureka, "GET /eureka/apps/delta", &[], "").await.status, 200);
    let (_, warnings) = ctl(&adapters, "drain db-1 --wait").await;
    assert!(warnings.contains("Eureka (127.0.0.1)") && warnings.contains("--min-drain 70s"), "{warnings}");
}

#[tokio::test]
async fn drain_collects_the_readers_when_its_wait_begins() {
    let adapters = Adapters::start(1, &[]).await;
    let node = &adapters.nodes[0];
    register(&adapters, "web").await;
    ctl(&adapters, "service set web --min-drain 3s").await;
    assert_eq!(call(&node.consul, "GET /v1/health/service/web", &[], "").await.status, 200);
    let late_reader = async {
        let barriers = async || call(&node.rest, "GET /v1/barriers", &[], "").await.json().to_string();
        until("the drain waits", async || barriers().await.contains("web-1")).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(call(&node.eureka, "GET /eureka/apps/delta", &[], "").await.status, 200);
    };
    let (drained, ()) =
        tokio::join!(call(&node.rest, "POST /v1/instances/web-1/drain", &[], ""), late_reader);
    let warnings = drained.json()["warnings"].to_string();
    assert!(warnings.contains("through Consul (127.0.0.1), and"), "{warnings}");
}

#[tokio::test]
async fn every_kind_of_drain_lasts_for_min_drain() {
    const MIN_DRAIN: Duration = Duration::from_secs(4);
    let adapters = Adapters::start(1, &[]).await;
    assert!(ctl(&adapters, "service set web --min-drain 4s").await.0.ends_with(" 4s\n"));
    register(&adapters, "web").await;
    let client = Client::connect([&adapters.nodes[0].rest]).expect("a valid URL");
    let registered =
        async |port| client.register(Instance::new("web", "127.0.0.1", port)).await.expect("valid");
    let (plain, guarded) = (registered(2).await, registered(3).await);

    let began = Instant::now();
    let times = tokio::join!(
        async {
            ctl(&adapters, "drain web-1 --wait --deadline 1s").await;
            began.elapsed()
        },
        async {
            plain.shutdown(ShutdownOptions::default()).await.expect("deregistered");
            began.elapsed()
        },
        async {
            assert!(
                guarded.shutdown_within(Duration::from_secs(1)).await.expect("deregistered").is_confirmed()
            );
            began.elapsed()
        },
    );
    assert!(<[Duration; 3]>::from(times).iter().all(|time| *time >= MIN_DRAIN), "{times:?}");
}

#[tokio::test]
async fn previous_shares_are_named_and_restored_with_min_drain() {
    let (adapters, files) = (Adapters::start(1, &[]).await, tempfile::tempdir().expect("a directory"));
    register(&adapters, "web").await;
    ctl(&adapters, "service set web --traffic v1=100 --min-drain 70s").await;
    for version in ["v9", "v8"] {
        let (_, warning) = ctl(&adapters, &format!("service set web --traffic {version}=100 --wait")).await;
        assert!(warning.contains("so the previous shares (v1=100) decide"), "{warning}");
    }
    let file = files.path().join("backup");
    ctl(&adapters, &format!("snapshot save {}", file.display())).await;
    ctl(&adapters, "service set web --traffic v7=100 --min-drain 0s").await;
    ctl(&adapters, &format!("snapshot restore {} --replace --yes", file.display())).await;
    let stored: Value =
        serde_json::from_str(&ctl(&adapters, "service get web -o json").await.0).expect("JSON");
    assert_eq!(
        json!([stored["traffic"], stored["previous_traffic"], stored["min_drain_ms"]]),
        json!([{ "v8": 100 }, [{ "v9": 100 }, { "v1": 100 }], 70_000])
    );
}
