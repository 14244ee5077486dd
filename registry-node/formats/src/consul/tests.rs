//! Tests of the query and of the responses to reads.

mod registered;

use std::{sync::Arc, time::Duration};

use registry_catalog::{
    Check, CheckKind, Foreign, Health, InstanceId, Protocol, Provenance, Record, ServiceName, Spec, Status,
};
use serde_json::{Value, json};

use super::{
    Blocking, Instance, QUERY_BYTES_MAX, Query, WAIT_MAX, attribute,
    listing::{Endpoint, Listing},
};

fn spec(id: &str, service: &str, url: &str) -> Spec {
    Spec::new(InstanceId::new(id).expect("valid"), ServiceName::new(service).expect("valid"), url)
}

fn record(spec: Spec) -> Arc<Record> {
    let changed = Arc::new(Provenance { why: "new disk".into(), ..Provenance::default() });
    Arc::new(Record { spec: Arc::new(spec), reg_rev: 4, mod_rev: 6, changed })
}

fn foreign(protocol: Protocol, health: Health, attributes: &[(&str, &str)]) -> Option<Arc<Foreign>> {
    let check = Check {
        id: "alive".into(),
        name: "Alive".into(),
        notes: "".into(),
        kind: CheckKind::Ttl { ttl_ms: 9_000 },
        health,
        output: "slow".into(),
        remove_after_ms: None,
    };
    let (node, client_id, attributes) = ("n1".into(), "web".into(), attributes.iter().copied().collect());
    Some(Arc::new(Foreign { protocol, node, client_id, persistent: true, checks: vec![check], attributes }))
}

/// A Consul instance that warns, a native one that is up, one in maintenance, and a Eureka instance that is down.
pub(super) fn records() -> Vec<Arc<Record>> {
    let attributes =
        [(attribute::NODE_ADDRESS, "10.0.0.1"), (attribute::WEIGHT_PASSING, "7"), ("node_meta.rack", "r1")];
    vec![
        record(Spec {
            tags: vec!["a".into(), "B".into()],
            metadata: [("env", "prod"), ("a.b", "say \"x\"")].into_iter().collect(),
            foreign: foreign(Protocol::Consul, Health::Warning, &attributes),
            ..spec("web@n1", "web", "http://10.0.0.1:81")
        }),
        record(Spec { tags: vec!["a".into()], zone: "z1".into(), ..spec("up", "web", "https://h2") }),
        record(Spec { status: Status::Maintenance, ..spec("idle", "web", "http://h2:83") }),
        record(Spec {
            foreign: foreign(Protocol::Eureka, Health::Critical, &[]),
            ..spec("down", "db", "http://h3:84")
        }),
    ]
}

fn read(endpoint: Endpoint, query: &str) -> Value {
    let listing = Listing::new(endpoint, &Query::parse(query).expect("short")).expect("valid");
    let mut records = records();
    records.retain(|record| listing.service().is_none_or(|name| record.service().as_str() == name));
    serde_json::from_slice(&listing.encode(&records, "dc1")).expect("JSON")
}

/// Returns the string at `pointer` in each element of `list`.
fn column(list: &Value, pointer: &str) -> String {
    let cell = |item: &Value| item.pointer(pointer).and_then(Value::as_str).expect("a string").to_owned();
    list.as_array().expect("a list").iter().map(cell).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_health_entry_has_consuls_fields() {
    let entries = read(Endpoint::HealthService("web".into()), "");
    let node = json!({
        "ID": "676b8bb8-4ce7-867d-9520-deca4811c8f1", "Node": "n1", "Address": "10.0.0.1", "Datacenter": "dc1",
        "TaggedAddresses": { "lan": "10.0.0.1", "wan": "10.0.0.1" },
        "Meta": { "rack": "r1" }, "CreateIndex": 5, "ModifyIndex": 7,
    });
    let service = json!({
        "ID": "web", "Service": "web", "Tags": ["a", "B"], "Address": "", "Port": 81,
        "Meta": { "env": "prod", "a.b": "say \"x\"" }, "Weights": { "Passing": 7, "Warning": 1 },
        "Kind": "", "EnableTagOverride": false, "CreateIndex": 5, "ModifyIndex": 7,
    });
    let check = json!({
        "Node": "n1", "CheckID": "alive", "Name": "Alive", "Status": "warning", "Notes": "", "Output": "slow",
        "ServiceID": "web", "ServiceName": "web", "ServiceTags": ["a", "B"], "Type": "ttl", "Definition": {},
        "CreateIndex": 5, "ModifyIndex": 7,
    });
    assert_eq!(
        [&entries[0]["Node"], &entries[0]["Service"], &entries[0]["Checks"][1]],
        [&node, &service, &check]
    );
    let native = &entries[1];
    assert_eq!((&native["Node"]["Node"], &native["Service"]["Address"]), (&json!("h2"), &json!("h2")));
    assert_eq!(native["Service"]["Meta"], json!({ "secure": "true", "zone": "z1" }));
    assert_eq!(native["Service"]["Weights"], json!({ "Passing": 100, "Warning": 100 }));
    assert_eq!(native["Node"]["ID"], entries[2]["Node"]["ID"]);
    assert_ne!(native["Node"]["ID"], entries[0]["Node"]["ID"]);
    let checks = &entries[2]["Checks"];
    assert_eq!(column(checks, "/CheckID"), "serfHealth service:idle _service_maintenance:idle");
    assert_eq!(column(checks, "/Status"), "passing passing critical");
    assert_eq!(
        (&checks[2]["Name"], &checks[2]["Notes"]),
        (&json!("Service Maintenance Mode"), &json!("new disk"))
    );
}

#[test]
fn parameters_select_instances() {
    for (query, ids) in [
        ("", "web up idle"),
        ("passing", "up"),
        ("passing=1", "up"),
        ("passing=false", "web up idle"),
        ("tag=A", "web up"),
        ("tag=a&tag=b", "web"),
        ("tag=", ""),
        ("node-meta=rack:r1", "web"),
        ("node-meta=rack:r1&node-meta=row:2", ""),
        ("tag=a&filter=Service.Port+%3D%3D+443", "up"),
    ] {
        assert_eq!(
            column(&read(Endpoint::HealthService("web".into()), query), "/Service/ID"),
            ids,
            "{query}"
        );
    }
}

#[test]
fn each_endpoint_lists_its_objects() {
    assert_eq!(read(Endpoint::Services, ""), json!({ "db": [], "web": ["B", "a"] }));
    assert_eq!(read(Endpoint::Services, "filter=ServiceMeta.zone==z1"), json!({ "web": ["a"] }));
    assert_eq!(
        column(&read(Endpoint::CatalogService("web".into()), "passing&tag=a"), "/ServiceID"),
        "web up"
    );
    assert_eq!(column(&read(Endpoint::Nodes, ""), "/Address"), "h2 h3 10.0.0.1");
    assert_eq!(read(Endpoint::Node("H2".into()), "")["Services"]["idle"]["Port"], 83);
    assert_eq!(read(Endpoint::Node("none".into()), ""), Value::Null);
    assert_eq!(
        column(&read(Endpoint::NodeServices("h2".into()), "filter=Port==83")["Services"], "/ID"),
        "idle"
    );
    for (endpoint, ids) in [
        (Endpoint::ServiceChecks("db".into()), "service:down"),
        (Endpoint::NodeChecks("n1".into()), "serfHealth alive"),
        (Endpoint::State(Some(Health::Critical)), "_service_maintenance:idle service:down"),
        (Endpoint::State(Some(Health::Passing)), "serfHealth serfHealth serfHealth service:up service:idle"),
    ] {
        assert_eq!(column(&read(endpoint, ""), "/CheckID"), ids);
    }
    assert_eq!(read(Endpoint::State(None), "").as_array().map(Vec::len), Some(8));
}

#[test]
fn a_draining_instance_is_listed_only_with_its_node_and_its_checks() {
    let records = [
        record(spec("stays", "web", "http://h1:80")),
        record(Spec { status: Status::Draining, ..spec("leaves", "web", "http://h1:81") }),
    ];
    let read = |endpoint, query| -> Value {
        let listing = Listing::new(endpoint, &Query::parse(query).expect("short")).expect("valid");
        serde_json::from_slice(&listing.encode(&records, "dc1")).expect("JSON")
    };
    for query in ["", "passing=false", "passing"] {
        assert_eq!(column(&read(Endpoint::HealthService("web".into()), query), "/Service/ID"), "stays");
        assert_eq!(column(&read(Endpoint::CatalogService("web".into()), query), "/ServiceID"), "stays");
    }
    assert_eq!(column(&read(Endpoint::NodeServices("h1".into()), "")["Services"], "/ID"), "stays leaves");
    assert_eq!(
        column(&read(Endpoint::ServiceChecks("web".into()), ""), "/CheckID"),
        "service:stays service:leaves _service_maintenance:leaves"
    );
}

#[test]
fn the_host_and_port_come_from_the_url() {
    for (url, host, port) in [
        ("http://10.0.0.1:8080/base:1", "10.0.0.1", 8080),
        ("HTTPS://user:secret@pay.example", "pay.example", 443),
        ("http://[fd00::1]:81", "fd00::1", 81),
        ("http://[fd00::1]", "fd00::1", 80),
        ("http://h:", "h", 80),
        ("", "own", 0),
    ] {
        let record = record(Spec { host: "own".into(), ..spec("a", "a", url) });
        let instance = Instance::of(&record);
        assert_eq!((instance.host(), instance.port()), (host, port), "{url}");
    }
}

#[test]
fn blocking_parameters_are_bounded_or_refused() {
    let blocking = |query| Query::parse(query).expect("short").blocking().map_err(|error| error.0);
    let waits = |wait| Ok(Some(Blocking { index: 7, wait }));
    assert_eq!(blocking("index=7&wait=1500ms"), waits(Duration::from_millis(1_500)));
    for query in ["index=7", "index=7&wait=10m", "index=7&wait=0s"] {
        assert_eq!(blocking(query), waits(WAIT_MAX), "{query}");
    }
    for query in ["", "index=0&wait=30s", "index="] {
        assert_eq!(blocking(query), Ok(None), "{query}");
    }
    for (query, message) in [("index=7&wait=30", "invalid wait \"30\""), ("index=-1", "invalid index \"-1\"")]
    {
        assert!(blocking(query).is_err_and(|error| error.starts_with(message)), "{query}");
    }
    assert!(Query::parse(&"a".repeat(QUERY_BYTES_MAX + 1)).is_err());
}
