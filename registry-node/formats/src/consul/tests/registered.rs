//! Tests of what a registration leads to: its fields in responses, its weight, its node and its probes.

use std::sync::Arc;

use registry_catalog::{Health, Record, Spec, SpecLimits};
use serde_json::{Value, json};

use super::{column, record};
use crate::consul::{
    Error, Query, Streak, Thresholds,
    listing::{Endpoint, Listing},
    node, registration, weights,
};

const AGENT: [u8; 4] = [192, 0, 2, 5];

fn try_agent(body: &Value) -> Result<Spec, Error> {
    registration::service(body.to_string().as_bytes(), AGENT.into(), &SpecLimits::default())
}

fn agent(body: Value) -> Spec {
    try_agent(&body).unwrap()
}

fn try_external(body: &Value) -> Result<registration::External, Error> {
    registration::external(body.to_string().as_bytes(), &SpecLimits::default())
}

fn list(endpoint: Endpoint, query: &str, records: &[Arc<Record>]) -> Value {
    let listing = Listing::new(endpoint, &Query::parse(query).unwrap()).unwrap();
    let listing = listing.with_agent(Some(AGENT.into())).with_servers(|| ["192.0.2.1".to_owned()].into());
    serde_json::from_slice(&listing.encode(records, "dc1")).unwrap()
}

fn health(query: &str, spec: Spec) -> Value {
    list(Endpoint::HealthService("web".into()), query, &[record(spec)])
}

#[test]
fn a_near_miss_is_refused_with_the_likely_field() {
    let ttl = |key: &str| json!({ "name": "web", "check": { "ttl": "9s", key: "1m" } });
    let cases = [
        (json!({ "name": "web", "healthcheck": { "ttl": "9s" } }), "rename it to Check"),
        (json!({ "name": "web", "prot": 80 }), "Port is missing, and \"prot\" is not a field"),
        (json!({ "name": "web", "tag": "a" }), "rename it to Tags"),
        (json!({ "name": "web", "metadata": { "a": "b" } }), "rename it to Meta"),
        (json!({ "name": "web", "host": "a.test" }), "rename it to Address"),
        (json!({ "name": "web", "ttl": "9s" }), "move it into Check"),
        (json!({ "service": "web" }), "rename it to Name"),
        (json!({ "service": { "name": "web" } }), "the definition is inside \"service\""),
        (json!({ "services": [{ "name": "web" }] }), "the definition is inside \"services\""),
        (ttl("deregister-critical-service-after"), "Check.DeregisterCriticalServiceAfter is missing"),
        (json!({ "name": "web", "check": { "ttl": "9s", "check_id": "_node_maintenance" } }), "reserved"),
    ];
    for (body, message) in cases {
        let error = try_agent(&body).expect_err(message).0;
        assert!(error.contains(message), "{error}");
    }
    let nested = json!({ "Service": "db", "Check": { "Status": "passing" } });
    for (service, message) in [(json!({ "Name": "db" }), "rename it to Service"), (nested, "beside Service")]
    {
        let body = json!({ "Node": "n", "Address": "db.test", "Service": service });
        assert!(try_external(&body).expect_err(message).0.contains(message), "{body}");
    }
    let removal = |body: Value| registration::removal(body.to_string().as_bytes());
    assert!(
        removal(json!({ "Node": "n", "Service": "db" })).unwrap_err().0.contains("rename it to ServiceID")
    );

    removal(json!({ "Node": "n", "Address": "db.test", "Service": { "Service": "db" } })).unwrap();
    agent(json!({
        "Name": "web", "Service": "web", "Port": 80, "prot": "tcp", "Locality": { "Zone": "a" }, "Token": "t",
        "metadata": null, "Check": { "TTL": "9s", "ID": "c", "Shell": "sh", "Note": "n", "OutputMaxSize": 1 },
    }));
}

#[test]
fn tagged_addresses_are_returned_and_can_be_selected() {
    let tagged = json!({ "grpc": { "Address": "grpc://192.0.2.5:9000", "Port": 9000 } });
    let web = agent(json!({ "Name": "web", "TaggedAddresses": tagged }));
    assert_eq!(health("", web.clone())[0]["Service"]["TaggedAddresses"], tagged);
    let catalog = list(Endpoint::CatalogService("web".into()), "", &[record(web.clone())]);
    assert_eq!(catalog[0]["ServiceTaggedAddresses"], tagged);
    for (filter, ids) in [
        ("Service.TaggedAddresses.grpc.Port == 9000", "web"),
        ("wan in Service.TaggedAddresses", ""),
        ("Service.Kind == \"\"", "web"),
        ("Service.Kind == connect-proxy", ""),
    ] {
        assert_eq!(column(&health(&format!("filter={filter}"), web.clone()), "/Service/ID"), ids, "{filter}");
    }
    for given in [Value::Null, json!({ "wan": "192.0.2.6" })] {
        let body = json!({ "Node": "n", "Address": "a.test", "TaggedAddresses": given, "Service": { "Service": "web" } });
        let entries = health("", try_external(&body).unwrap().service.unwrap());
        assert_eq!(entries[0]["Node"].get("TaggedAddresses"), Some(&given));
    }
}

#[test]
fn the_callers_node_and_the_servers_are_listed_without_instances() {
    assert_eq!(column(&list(Endpoint::Nodes, "", &[]), "/Node"), "192.0.2.5");
    assert_eq!(list(Endpoint::Nodes, "node-meta=a:b", &[]), json!([]));
    assert_eq!(column(&list(Endpoint::NodeChecks("192.0.2.5".into()), "", &[]), "/CheckID"), "serfHealth");
    assert_eq!(list(Endpoint::Node("192.0.2.5".into()), "", &[])["Services"], json!({}));
    assert_eq!(list(Endpoint::Node("192.0.2.6".into()), "", &[]), Value::Null);
    assert_eq!(list(Endpoint::Services, "", &[]), json!({ "consul": [] }));
    let servers = list(Endpoint::HealthService("consul".into()), "passing", &[]);
    assert_eq!(column(&servers, "/Node/Address"), "192.0.2.1");
}

#[test]
fn the_maintenance_of_a_node_is_one_check_of_that_node() {
    let held = |name: &str| {
        let spec = agent(json!({ "Name": name }));
        record(
            registration::add_checks(&spec, &[node::maintenance("patch")], &SpecLimits::default()).unwrap(),
        )
    };
    let critical = list(Endpoint::State(Some(Health::Critical)), "", &[held("web"), held("db")]);
    assert_eq!(
        ["/CheckID", "/Notes", "/ServiceID"].map(|field| column(&critical, field)),
        ["_node_maintenance", "patch", ""]
    );
    assert_eq!(list(Endpoint::HealthService("web".into()), "passing", &[held("web")]), json!([]));
}

#[test]
fn weights_keep_consuls_ratios() {
    let weighted = |passing: u32, warning: u32| json!({ "Passing": passing, "Warning": warning });
    for (given, expected) in
        [(Value::Null, (100, 1)), (weighted(1, 1), (100, 1)), (weighted(100, 1), (100, 100))]
    {
        let spec = agent(json!({ "Name": "web", "Weights": given }));
        assert_eq!((spec.weight, weights::lowered(&spec).weight), expected, "{given}");
    }

    for (given, expected) in [(Value::Null, 100), (weighted(10, 2), 2), (weighted(10, 0), 1)] {
        let spec =
            agent(json!({ "Name": "web", "Weights": given, "Check": { "TTL": "9s", "Status": "warning" } }));
        assert_eq!(weights::current(&spec), expected, "{given}");
    }
}

#[test]
fn a_status_changes_only_after_enough_consecutive_results() {
    let probed = |mut check: Value| {
        (check["TCP"], check["Interval"], check["CheckID"]) = (":80".into(), "1s".into(), "c".into());
        agent(json!({ "Name": "web", "Check": check }))
    };
    let all = json!({ "SuccessBeforePassing": 2, "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 3 });
    // A letter is the first of a status, and a hyphen records nothing. Each check starts critical.
    for (check, results, recorded) in [
        (json!({}), "pcwp", "pcwp"),
        (json!({ "FailuresBeforeCritical": 2 }), "pcpccp", "p-p-cp"),
        (all.clone(), "ccppcccpwp", "-c-p-wc-wp"),
    ] {
        let spec = probed(check);
        let mut streak = Streak::new(&spec, &spec.checks()[0]);
        let letters = [('p', Health::Passing), ('w', Health::Warning), ('c', Health::Critical)];
        let count = |letter| {
            let status = streak.count(letters.iter().find(|pair| pair.0 == letter).unwrap().1);
            letters.iter().find(|pair| Some(pair.1) == status).map_or('-', |pair| pair.0)
        };
        assert_eq!(results.chars().map(count).collect::<String>(), recorded);
    }

    // Thresholds stay and go with their check.
    let (limits, stored, bare) = (SpecLimits::default(), probed(all), agent(json!({ "Name": "web" })));
    assert_eq!(registration::keep_checks(&bare, &stored, &limits).unwrap(), stored);
    assert_eq!(registration::with_checks(&stored, Vec::new(), &limits).unwrap(), bare);
    let redefined = registration::keep_checks(&probed(json!({})), &stored, &limits).unwrap();
    assert_eq!(Thresholds::of(&redefined, "c"), Thresholds::default());
}
