//! Tests of responses that grow with the size of the catalog.

use std::{
    pin::pin,
    sync::{Arc, mpsc},
    time::Duration,
};

use axum::{
    body::{Body, to_bytes},
    http::{Request, StatusCode},
};
use futures_util::poll;
use registry_catalog::{InstanceId, Provenance, ServiceName, Spec};
use registry_core::{
    access::Access,
    config::{Config, Limits},
    consensus::test_support::SingleNode,
    lease::LeaseKeeper,
    metrics::Metrics,
    registry::{Gate, Registry, RestoreMode},
};
use tower::ServiceExt as _;

use super::{INLINE_ENCODE_BYTES_MAX, RECORD_OVERHEAD_BYTES};

fn router(registry: Registry, metrics: Arc<Metrics>, limits: Arc<Limits>) -> axum::Router {
    super::router(Gate::start(registry, Access::disabled(metrics.clone())), metrics, limits)
}

fn record(number: usize) -> (Spec, Provenance) {
    let (id, service) = (InstanceId::new(format!("i-{number}")), ServiceName::new("web"));
    let spec = Spec::new(id.expect("valid"), service.expect("valid"), "http://127.0.0.1:1");
    (spec, Provenance::default())
}

/// On a worker thread, a large query could delay Raft heartbeats and trigger an election.
#[tokio::test]
async fn large_queries_use_the_blocking_queue() {
    let SingleNode { config, consensus, watchable, metrics, dir: _dir, .. } =
        SingleNode::start(Config::default()).await;
    let (keeper, _queue) = LeaseKeeper::new(consensus.clone(), watchable.clone(), metrics.clone());
    let limits = Arc::new(config.limits);
    let registry = Registry::new(consensus, watchable, keeper, limits.clone());
    // The service `web` has many small records, and `wide` has a few large ones.
    let wide = (10_000..10_100).map(record).map(|(spec, provenance)| {
        let metadata = (0..12).map(|key| (format!("key-{key}"), "x".repeat(1_000))).collect();
        (Spec { service: ServiceName::new("wide").expect("valid"), metadata, ..spec }, provenance)
    });
    let records: Vec<_> =
        (0..INLINE_ENCODE_BYTES_MAX / RECORD_OVERHEAD_BYTES).map(record).chain(wide).collect();
    for some in records.chunks(1_000) {
        registry.restore(some.to_vec(), RestoreMode::Keep).await.expect("the node is the leader");
    }
    let router = router(registry.clone(), metrics, limits);
    let get = async |path: &str| {
        let request = Request::get(path).body(Body::empty()).expect("a request");
        router.clone().oneshot(request).await.expect("a response").status()
    };
    let long = [
        "/v1/instances",
        "/v1/services/web",
        "/v1/services/wide",
        "/v1/discovery/prometheus?service=wide",
        "/v1/instances?at=1",
        "/v1/instances/i-1/history",
        "/api/v1/services",
    ];
    for path in long {
        let (done, until_done) = mpsc::channel::<()>();
        let mut other = pin!(registry.run_blocking(move || until_done.recv()));
        assert!(poll!(&mut other).is_pending());
        let mut answer = pin!(get(path));
        assert!(poll!(&mut answer).is_pending(), "{path} was not confirmed by a quorum");
        // This read is confirmed in the same read index round or a later one.
        assert_eq!(get("/v1/instances/i-1").await, StatusCode::OK);
        assert!(poll!(&mut answer).is_pending(), "{path} did not wait");
        drop(done);
        assert!(other.await.is_ok());
        assert_eq!(answer.await, StatusCode::OK, "{path}");
    }
}

/// While the blocking queue is busy, a scrape returns only the node's own metrics.
#[tokio::test]
async fn scrape_omits_instances_while_the_queue_is_busy() {
    let SingleNode { config, consensus, watchable, metrics, dir: _dir, .. } =
        SingleNode::start(Config::default()).await;
    let (keeper, _queue) = LeaseKeeper::new(consensus.clone(), watchable.clone(), metrics.clone());
    let within =
        |limits| Registry::new(consensus.clone(), watchable.clone(), keeper.clone(), Arc::new(limits));
    let patient = within(config.limits.clone());
    patient.restore(vec![record(1)], RestoreMode::Keep).await.expect("the node is the leader");
    Gate::start(patient, Access::disabled(metrics.clone())).ready().await.expect("the node has caught up");
    let limits = Limits { call_timeout: Duration::ZERO, ..config.limits };
    let registry = within(limits.clone());
    let router = router(registry.clone(), metrics, Arc::new(limits));
    let scrape = async || {
        let request = Request::get("/metrics").body(Body::empty()).expect("a request");
        let answer = router.clone().oneshot(request).await.expect("a response");
        let body = to_bytes(answer.into_body(), usize::MAX).await.expect("the body is complete");
        let text = String::from_utf8_lossy(&body).into_owned();
        ["\nregistry_instances 1\n", "\nservice_registry_instance_alive{"].map(|line| text.contains(line))
    };
    let (done, until_done) = mpsc::channel::<()>();
    let mut other = pin!(registry.run_blocking(move || until_done.recv()));
    assert!(poll!(&mut other).is_pending());
    assert_eq!(scrape().await, [true, false]);
    drop(done);
    assert!(other.await.is_ok());
    assert_eq!(scrape().await, [true, true]);
}
