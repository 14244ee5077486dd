//! Registrations that would take a name from another service.

use registry_catalog::{CheckKind, Health, Spec};

use super::checks::Cluster;
use crate::{
    consensus::test_support::{check, persistent},
    registry::Caller,
};

fn with_ttl(service: &str) -> Spec {
    persistent(
        service,
        service,
        vec![check("alive", CheckKind::Ttl { ttl_ms: 60_000 }, Health::Passing, None)],
    )
}

#[tokio::test(start_paused = true)]
async fn only_one_of_two_concurrent_registrations_gets_a_check_id() {
    let cluster = Cluster::start().await;
    let (leader, follower) = cluster.roles().await;
    let register =
        |node, service| cluster.registry(node).register(with_ttl(service), None, Caller::default());
    let error = match tokio::join!(register(leader, "web"), register(follower, "pay")) {
        (Ok(_), Err(error)) | (Err(error), Ok(_)) => error,
        other => panic!("{other:?}"),
    };
    assert!(error.to_string().contains("the check ID \"alive\" belongs to the service"), "{error}");
}
