//! Registrations that depend on the feature level, or that would take a name from another service.

use registry_catalog::{CheckKind, FEATURE_LEVEL, Health, LEVEL_4, Spec};

use super::{checks::Cluster, trio::Trio};
use crate::{
    consensus::test_support::{check, persistent},
    registry::Caller,
};

fn checked(service: &str, kind: CheckKind) -> Spec {
    persistent(service, service, vec![check("alive", kind, Health::Passing, None)])
}

fn with_ttl(service: &str) -> Spec {
    checked(service, CheckKind::Ttl { ttl_ms: 60_000 })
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

#[tokio::test(start_paused = true)]
async fn level_3_refuses_grpc_checks_and_still_finds_a_taken_check_id() {
    let cluster = Cluster::on(Trio::understanding([FEATURE_LEVEL, LEVEL_4 - 1, FEATURE_LEVEL]).await).await;
    let leader = cluster.trio.leader().await;
    cluster.register(leader, with_ttl("web")).await;
    let grpc = CheckKind::Grpc {
        address: "u:1".into(),
        service: "".into(),
        tls: false,
        tls_skip_verify: false,
        tls_server_name: "".into(),
        interval_ms: 1_000,
        timeout_ms: 1_000,
    };
    for (spec, message) in [
        (with_ttl("pay"), "belongs to the service \"web\""),
        (checked("web", grpc), "gRPC checks need feature level 4, but the cluster is at 3"),
    ] {
        let error =
            cluster.registry(leader).register(spec, None, Caller::default()).await.expect_err(message);
        assert!(error.to_string().contains(message) && error.had_no_effect(), "{error}");
    }
}
