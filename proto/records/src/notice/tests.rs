use super::*;
use crate::Table::{Certificates, Claims, Deploys, Hosts, Pauses, Placements, Routes};
use crate::floating::{GuardStatus, Obstacle};

/// Balancers, nodes and commands of different releases exchange these, so a row of this table must never change.
#[test]
fn notices_keep_their_released_encodings() {
    let service = "web";
    let host = "a.test";
    let expired = |version: &str| {
        Notice::Expired(ExpiredInstance {
            id: "a".to_owned(),
            service: service.to_owned(),
            reg_rev: 7,
            weight: 100,
            url: "http://h:80".to_owned(),
            version: version.to_owned(),
        })
    };
    let route = |rejection| Notice::Route { service, source: "file", name: "a.test/app", rejection };
    let floating =
        FloatingAddress { address: [192, 0, 2, 1].into(), is_held: true, can_take: false, guard: None };
    let status = GuardStatus { obstacle: Some(Obstacle::Fault), ..GuardStatus::default() };
    let guarded = FloatingAddress { guard: Some(status), ..floating };
    #[rustfmt::skip]
    let cases = [
        (Notice::LessTraffic { service, id: "a", reason: "slow" }, Topic::Traffic, Deploys, "web\ta", "slow"),
        (expired("v 1"), Topic::TrafficOf(service), Deploys, "web\ta\texpired", "7 100 http://h:80 v 1"),
        (expired(""), Topic::Traffic, Deploys, "web\ta\texpired", "7 100 http://h:80 "),
        (Notice::Overloaded { service, detail: "many" }, Topic::TrafficOf(service), Deploys, "web\t\toverloaded", "many"),
        (Notice::Refused { service, count: 12 }, Topic::TrafficOf(service), Deploys, "web\t\trefused", "12"),
        (route(None), Topic::RoutesOf(service), Routes, "web\t\tfile\ta.test/app", ""),
        (route(Some("bad")), Topic::RoutesOf(service), Routes, "web\t\tfile\ta.test/app", "bad"),
        (Notice::Policy { name: "staff", digest: "0f" }, Topic::Policies, Hosts, "policy/staff", "0f"),
        (Notice::Setting { key: "via", digest: "0f" }, Topic::Settings, Hosts, "setting/via", "0f"),
        (Notice::Floating(floating), Topic::FloatingAddresses, Claims, "float/192.0.2.1", "true false"),
        (Notice::Floating(guarded), Topic::FloatingAddresses, Claims, "float/192.0.2.1",
            r#"true false {"obstacle":"fault","isCutOff":false,"network":"cluster","visitorsAddress":null,"hasTakeover":false}"#),
        (Notice::OtherCluster { address: "http://n", cluster_id: "c" }, Topic::OtherClusters, Claims, "other-cluster/http://n", "c"),
        (Notice::KeptRoutes { service }, Topic::Balancer, Claims, "kept-routes/web", "the registry was rolled back"),
        (Notice::KeptInternal { service }, Topic::Balancer, Claims, "kept-internal/web", "the registry has lost the setting"),
        (Notice::ClosedPort { service, reason: "in use" }, Topic::ClosedPorts, Claims, "tcp-port\tweb", "in use"),
        (Notice::TcpDeploy { service }, Topic::TcpDeploys, Claims, "tcp-service\tweb", "only connections are judged"),
        (Notice::Cut { service, id: "a", count: 2 }, Topic::Drains, Placements, "web\ta\tcut", "2"),
        (Notice::SealKeys { ids: vec!["k1", "k2"] }, Topic::SealKeys, Certificates, "keys", "k1 k2"),
        (Notice::UnusedCertificate { id: "a.test/ca" }, Topic::Certificates, Certificates, "name/a.test/ca", "unused"),
        (Notice::ExcludedHost { host, reason: "local" }, Topic::ExcludedHosts, Certificates, "excluded/a.test", "local"),
        (Notice::ExpiringFile { host, expires_ms: 5 }, Topic::Certificates, Certificates, "file/a.test", "5"),
        (Notice::ExpiredFile { host, reason: "old" }, Topic::Certificates, Certificates, "expired/a.test", "old"),
    ];
    for (notice, topic, table, key, text) in cases {
        assert_eq!(notice.encode(), EncodedNotice { table, key: key.to_owned(), text: text.to_owned() });
        assert_eq!(Notice::decode(table, key, text), Some(notice));
        assert!(topic.table() == table && key.starts_with(&topic.prefix()), "{key:?} is not in {topic:?}");
    }
}

#[test]
fn problems_of_rows_and_unknown_or_damaged_notices_are_not_decoded() {
    for (table, key, text) in [
        (Routes, "web\t0123", "unknown policy"),
        (Pauses, "web", "1 request in flight"),
        (Certificates, "a.test", "ordering a.test"),
        (Certificates, "~routes", "reading the new routes"),
        (Deploys, "web\t\tfuture", ""),
        (Deploys, "web\t\trefused", "many"),
        (Deploys, "web\ta\texpired", "7"),
        (Claims, "future/web", ""),
        (Claims, "float/192.0.2.1", "true"),
    ] {
        assert_eq!(Notice::decode(table, key, text), None, "{key:?}");
    }
}
