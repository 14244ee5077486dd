use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

const AGENT: &str = "192.0.2.5";

fn read_from(agent: &str, body: &Value) -> Result<Spec, Error> {
    service(body.to_string().as_bytes(), agent.parse().unwrap(), &SpecLimits::default())
}

fn read(body: Value) -> Spec {
    read_from(AGENT, &body).unwrap_or_else(|error| panic!("{body}: {error}"))
}

/// Returns a definition of `web` on port 80 with `fields`.
fn web(fields: Value) -> Value {
    let mut body = json!({ "Name": "web", "Port": 80 });
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    body
}

fn check_ids(spec: &Spec) -> Vec<&str> {
    spec.checks().iter().map(|check| check.id.as_str()).collect()
}

#[test]
fn a_name_alone_is_a_persistent_instance_at_the_callers_address() {
    let spec = read(json!({ "Name": "db" }));
    assert_eq!((spec.id.as_str(), spec.host.as_str(), spec.url.as_str()), ("db@192.0.2.5", AGENT, ""));
    assert_eq!((spec.weight, spec.health(), spec.is_persistent()), (100, Health::Passing, true));
    let attributes = &spec.foreign.as_ref().unwrap().attributes;
    assert_eq!(attributes.iter().collect::<Vec<_>>(), [(attribute::NODE_ADDRESS, AGENT)]);
}

#[test]
fn spellings_and_empty_values_do_not_change_the_meaning() {
    let check = json!({ "TTL": "30s", "DeregisterCriticalServiceAfter": "90s" });
    let plain = read(web(json!({ "ID": "w", "EnableTagOverride": true, "Check": check })));
    let lower = json!({
        "name": "web", "id": "w", "port": 80, "enable_tag_override": true,
        "checks": [{ "ttl": "0.5m", "deregister_critical_service_after": "1m30s" }],
    });
    let nulls = web(json!({
        "ID": "w", "id": null, "Kind": "", "Address": "", "Tags": null, "Meta": null, "Weights": null, "Namespace": "",
        "EnableTagOverride": true, "Proxy": { "MeshGateway": {}, "Expose": {} }, "Connect": { "Native": false },
        "Check": {}, "NewerField": 1,
        "Checks": [null, {
            "TTL": 30_000_000_000u64, "DeregisterCriticalServiceAfter": "90s", "Interval": "0s", "Timeout": "",
            "HTTP": null, "Header": {}, "ScriptArgs": [], "Script": null, "GRPC": "", "TLSSkipVerify": null,
        }],
    }));
    assert_eq!(read(lower), plain);
    assert_eq!(read(nulls), plain);
    assert_eq!(plain.checks()[0].kind, CheckKind::Ttl { ttl_ms: 30_000 });
    assert_eq!((plain.health(), plain.checks()[0].remove_after_ms), (Health::Critical, Some(90_000)));
}

#[test]
fn the_url_follows_from_the_address_and_the_metadata() {
    for (agent, fields, url) in [
        (AGENT, json!({}), "http://192.0.2.5:80"),
        ("2001:db8::5", json!({}), "http://[2001:db8::5]:80"),
        (AGENT, json!({ "Address": "[2001:db8:0::1]" }), "http://[2001:db8::1]:80"),
        (AGENT, json!({ "Address": "web_1.test", "Meta": { "secure": "true" } }), "https://web_1.test:80"),
        (
            AGENT,
            json!({ "Address": "123456789012", "Meta": { "secure": "false" } }),
            "http://123456789012:80",
        ),
        (AGENT, json!({ "Address": "localhost" }), "http://192.0.2.5:80"),
        (AGENT, json!({ "Address": "127.0.0.2" }), "http://192.0.2.5:80"),
        ("127.0.0.1", json!({ "Address": "127.0.0.2" }), "http://127.0.0.2:80"),
    ] {
        assert_eq!(read_from(agent, &web(fields)).unwrap().url, url);
    }
    let spec = read(web(json!({ "Meta": { "zone": "a", "version": "2" }, "Weights": { "Passing": 5000 } })));
    assert_eq!((spec.zone.as_str(), spec.version.as_str(), spec.weight), ("a", "2", 1000));
    assert_eq!(spec.foreign.unwrap().attributes.get(attribute::WEIGHT_PASSING), Some("5000"));
}

#[test]
fn only_a_plain_get_on_the_services_port_sets_the_health_path() {
    for (mut check, path) in [
        (json!({ "HTTP": "http://localhost/ready?deep=1#top" }), "/ready?deep=1"),
        (json!({ "HTTP": "HTTP://192.0.2.5:80", "Method": "GET" }), "/"),
        (json!({ "HTTP": "http://localhost:8080/ready" }), ""),
        (json!({ "HTTP": "https://localhost:80/ready" }), ""),
        (json!({ "HTTP": "http://user:secret@localhost/ready" }), ""),
        (json!({ "HTTP": "http://localhost/ready", "Method": "POST" }), ""),
        (json!({ "HTTP": "http://localhost/ready", "Header": { "X-Key": ["a"] } }), ""),
        (json!({ "TCP": "localhost:80" }), ""),
    ] {
        check["Interval"] = "10s".into();
        assert_eq!(read(web(json!({ "Check": check }))).health_path, path, "{check}");
    }
}

#[test]
fn checks_get_consuls_ids_and_minimum_times() {
    let spec = read(web(json!({
        "Check": { "TTL": "1ms", "DeregisterCriticalServiceAfter": "1s" },
        "Checks": [{ "CheckID": "own", "TTL": "24h", "Status": "warning" }, { "TCP": ":81", "Interval": "1ms" }],
    })));
    assert_eq!(check_ids(&spec), ["service:web:1", "own", "service:web:3"]);
    let [short, long, tcp] = spec.checks() else { panic!() };
    assert_eq!((&short.kind, short.remove_after_ms), (&CheckKind::Ttl { ttl_ms: 3_000 }, Some(60_000)));
    assert_eq!((&long.kind, long.health), (&CheckKind::Ttl { ttl_ms: 86_400_000 }, Health::Warning));
    assert_eq!(
        tcp.kind,
        CheckKind::Tcp { address: "192.0.2.5:81".into(), interval_ms: 1_000, timeout_ms: 10_000 }
    );
    assert_eq!(tcp.name, "Service 'web' check");
}

#[test]
fn errors_name_the_field_and_the_cause() {
    let probe = |key: &str, target: &str| json!({ "Check": { key: target, "Interval": "1s" } });
    for (fields, message) in [
        (json!({ "Name": null }), "Name is missing"),
        (json!({ "name": "db" }), "Name appears twice"),
        (json!({ "ID": "x".repeat(250) }), "ID and node have 259 bytes"),
        (json!({ "Port": "80" }), "Port must be a whole number"),
        (json!({ "Port": 65536 }), "Port must be a whole number"),
        (json!({ "Tags": "a" }), "Tags must be a list of strings"),
        (json!({ "Meta": { "a": 1 } }), "Meta must be an object whose values are strings"),
        (json!({ "Meta": { "a.b": "" } }), "Meta has the key \"a.b\""),
        (json!({ "Meta": { "a": "x".repeat(20_000) } }), "at most 16384"),
        (json!({ "Weights": { "Warning": 1 } }), "Weights.Passing must be at least 1"),
        (json!({ "Address": "0.0.0.0" }), "no client can connect"),
        (json!({ "Address": "web:80" }), "not an IP address or a host name"),
        (json!({ "Address": "a@b/c" }), "not an IP address or a host name"),
        (json!({ "Address": "192.0.2.256" }), "not an IP address or a host name"),
        (json!({ "Kind": "connect-proxy" }), "Kind is not supported"),
        (json!({ "Connect": { "Native": true } }), "Connect is not supported"),
        (json!({ "connect": { "sidecar_service": {} } }), "Connect is not supported"),
        (json!({ "Namespace": "team" }), "Namespace is not supported"),
        (json!({ "Check": "10s" }), "Check must be an object"),
        (json!({ "Check": { "TLL": "10s" } }), "Check.TTL is missing"),
        (json!({ "Checks": [{}, { "TTL": "10" }] }), "Checks[1].TTL is not a duration"),
        (json!({ "Check": { "TTL": "1s", "Status": "up" } }), "Check.Status is \"up\""),
        (json!({ "Check": { "HTTP": "http://localhost" } }), "Check.Interval is missing"),
        (json!({ "Check": { "TTL": "1s", "TCP": ":1" } }), "Check.TTL cannot be used with"),
        (json!({ "Check": { "args": ["true"], "Interval": "1s" } }), "Check.Args selects a type of check"),
        (json!({ "Checks": vec![json!({ "TTL": "9s", "CheckID": "a" }); 2] }), "\"a\" is repeated"),
        (json!({ "Checks": vec![json!({ "TTL": "9s" }); 9] }), "at most 8"),
        (probe("TTL", "1s"), "Check.Interval cannot be used with TTL"),
        (probe("UDP", "localhost:80"), "Check.UDP selects a type of check"),
        (probe("GRPC", "localhost/shop.Cart"), "Check.GRPC has no port"),
        (json!({ "Check": { "TTL": "1s", "GRPC": ":1" } }), "Check.GRPC cannot be used with"),
        (probe("HTTP", "localhost:80/"), "must start with http://"),
        (probe("HTTP", "http://localhost:0/"), "a port from 1 to 65535"),
        (probe("HTTP", "http://localhost/a b"), "percent-encode"),
        (probe("TCP", "localhost"), "has no port"),
        (probe("TCP", "::1:80"), "several colons"),
    ] {
        let error = read_from(AGENT, &web(fields)).expect_err(message).0;
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn registering_again_keeps_other_checks_while_they_apply() {
    let limits = SpecLimits::default();
    let http = json!({ "CheckID": "http", "HTTP": "http://localhost/ready", "Interval": "9s" });
    let ttl = |id: &str| json!({ "CheckID": id, "TTL": "9s" });
    let stored = read(web(json!({ "Checks": [ttl("old"), http, ttl("both")] })));
    let again = |mut fields: Value| {
        (fields["ID"], fields["Checks"]) = ("web".into(), json!([ttl("new"), ttl("both")]));
        keep_checks(&read(web(fields)), &stored, &limits).unwrap()
    };
    assert_eq!(check_ids(&again(json!({}))), ["old", "http", "both", "new"]);
    assert_eq!(again(json!({})).health_path, "/ready");
    assert_eq!(check_ids(&again(json!({ "Address": "192.0.2.6" }))), ["old", "both", "new"]);
    assert_eq!(check_ids(&again(json!({ "Name": "db" }))), ["new", "both"]);
    let many = read(web(json!({ "Checks": vec![json!({ "TTL": "9s" }); 6] })));
    assert!(keep_checks(&many, &stored, &limits).unwrap_err().0.contains("replace-existing-checks"));
}

#[test]
fn an_external_service_keeps_its_node_and_is_never_probed() {
    let read = |body: Value| external(body.to_string().as_bytes(), &SpecLimits::default());
    let request = read(json!({
        "Node": "rds", "Address": "db.test", "NodeMeta": { "rack": "7" }, "Service": { "Service": "db", "Port": 5432 },
        "Check": { "Name": "ping", "Output": "\u{e9}".repeat(200), "Definition": { "TCP": "db.test:5432" } },
    }));
    let External { service: Some(spec), checks, .. } = request.unwrap() else { panic!() };
    assert_eq!((spec.id.as_str(), spec.url.as_str()), ("db@rds", "http://db.test:5432"));
    assert_eq!(spec.foreign.unwrap().attributes.get("node_meta.rack"), Some("7"));
    let Check { id, kind, health, output, .. } = &checks[0].check;
    assert_eq!(
        (id.as_str(), kind, *health, output.len()),
        ("ping", &CheckKind::Reported, Health::Critical, 256)
    );
    for (body, message) in [
        (json!({ "Address": "db.test" }), "Node is missing"),
        (json!({ "Node": "a@b" }), "Node cannot contain @"),
        (json!({ "Node": "rds" }), "Service is missing"),
        (json!({ "Node": "rds", "Service": { "Service": "db" } }), "Address is missing"),
        (json!({ "Node": "rds", "Check": { "Status": "passing" } }), "Check.CheckID is missing"),
    ] {
        let error = read(body).expect_err(message).0;
        assert!(error.starts_with(message), "{error}");
    }
}

proptest! {
    #[test]
    fn an_accepted_address_is_the_host_of_the_url(text in "[a1.:@/\\[\\]%#? -]{1,8}") {
        if let Ok(spec) = read_from(AGENT, &web(json!({ "Address": text }))) {
            let url: http::Uri = spec.url.parse().unwrap();
            prop_assert_eq!(url.host().unwrap().trim_matches(['[', ']']), spec.host.as_str());
            prop_assert_eq!(url.port_u16(), Some(80));
        }
    }
}
