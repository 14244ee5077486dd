mod overrides;

use std::sync::Arc;

use expect_test::expect;
use proptest::prelude::*;
use registry_catalog::{
    Event, EventKind, Health, InstanceId, Provenance, Record, ServiceName, Spec, SpecLimits, Status,
};
use serde_json::{Value, json};

use super::*;

/// Reads a registration of `WEB` in which `changes` replace fields.
fn read(changes: Value) -> Result<Spec, Invalid> {
    let mut instance = json!({
        "instanceId": "h1:web:9001", "app": "WEB", "hostName": "h1", "ipAddr": "10.0.0.5", "status": "UP",
        "port": { "$": 9001, "@enabled": "true" }, "securePort": { "$": 443, "@enabled": "false" },
        "dataCenterInfo": { "@class": "any.Class", "name": "MyOwn" },
        "healthCheckUrl": "http://h1:9001/actuator/health", "vipAddress": "web, shop",
        "metadata": { "@class": "java.util.Collections$EmptyMap", "zone": "a" },
        "lastDirtyTimestamp": "5", "newField": [],
    });
    instance.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    read_body(json!({ "instance": instance }).to_string().as_bytes())
}

fn read_body(body: &[u8]) -> Result<Spec, Invalid> {
    read_registration("web", body, &SpecLimits::default())
}

fn record(spec: Spec) -> Arc<Record> {
    let changed = Arc::new(Provenance { at_ms: 7, ..Provenance::default() });
    Arc::new(Record { spec: Arc::new(spec), reg_rev: 1, mod_rev: 1, changed })
}

fn native(id: &str, service: &str, url: &str) -> Spec {
    Spec::new(InstanceId::new(id).unwrap(), ServiceName::new(service).unwrap(), url)
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

fn parsed(bytes: Vec<u8>) -> Value {
    serde_json::from_slice(&bytes).unwrap()
}

fn shown(spec: Spec) -> Value {
    parsed(instance(Format::Json, &record(spec)))["instance"].take()
}

#[test]
fn a_registration_becomes_a_spec() {
    let spec = read(json!({})).unwrap();
    assert_eq!((spec.id.as_str(), spec.service.as_str()), ("eureka:web:h1:web:9001", "web"));
    assert_eq!((&*spec.url, &*spec.health_path), ("http://h1:9001", "/actuator/health"));
    assert_eq!((spec.ttl_ms, &*spec.zone, spec.health()), (90_000, "a", Health::Passing));
    assert_eq!(spec.metadata.iter().collect::<Vec<_>>(), [("zone", "a")]);
    assert_eq!((client_id(&spec), dirty_timestamp(&spec)), ("h1:web:9001", Some(5)));

    let with = |changes| read(changes).unwrap();
    assert_eq!(with(json!({ "securePort": { "$": "8443", "@enabled": true } })).url, "https://h1:8443");
    assert_eq!(with(json!({ "hostName": "[fd00::1]", "port": 80 })).url, "http://[fd00::1]:80");
    assert_eq!(with(json!({ "port": { "$": 9001, "@enabled": false } })).url, "");
    assert_eq!(with(json!({ "leaseInfo": { "durationInSecs": "1" } })).ttl_ms, 3_000);
    assert_eq!(with(json!({ "leaseInfo": { "durationInSecs": i32::MAX } })).ttl_ms, 3_600_000);
    assert_eq!(with(json!({ "status": "STARTING" })).effective_status(), Status::Draining);
    assert_eq!(with(json!({ "overriddenstatus": "OUT_OF_SERVICE" })).status, Status::Maintenance);
    assert_eq!(client_id(&with(json!({ "instanceId": null }))), "h1");
    let amazon = json!({ "name": "Amazon", "metadata": { "instance-id": "i-1" } });
    let amazon = shown(with(json!({ "instanceId": "", "dataCenterInfo": amazon })));
    assert_eq!(amazon["instanceId"], "i-1");
    assert_eq!(amazon["dataCenterInfo"]["@class"], "com.netflix.appinfo.AmazonInfo");
    assert_eq!(amazon["dataCenterInfo"]["metadata"], json!({ "instance-id": "i-1" }));
    assert_ne!(instance_id("a:b", "c"), instance_id("a", "b:c"));
}

#[test]
fn a_lease_outlasts_a_late_heartbeat() {
    for (interval, duration, ttl_ms) in
        [(30, 90, 90_000), (30, 30, 60_000), (5, 10, 15_000), (1, 600, 600_000)]
    {
        let lease = json!({ "renewalIntervalInSecs": interval, "durationInSecs": duration });
        let spec = read(json!({ "leaseInfo": lease })).unwrap();
        assert_eq!(spec.ttl_ms, ttl_ms, "{lease}");
        assert_eq!(shown(spec)["leaseInfo"]["durationInSecs"], duration);
    }
}

#[test]
fn the_ip_address_stands_in_for_the_host_name() {
    let address = |changes| fallback_address(&read(changes).unwrap()).map(|ip| ip.to_string());
    assert_eq!(address(json!({})).as_deref(), Some("10.0.0.5"));
    assert_eq!(address(json!({ "hostName": "10.0.0.6" })), None);
    assert_eq!(address(json!({ "ipAddr": "h1" })), None);
    let kratos = read(json!({ "hostName": "WEB" })).unwrap();
    assert_eq!(kratos.url, "http://10.0.0.5:9001");
    assert_eq!(shown(kratos)["hostName"], "WEB");
    assert_eq!(read(json!({ "hostName": "web" })).unwrap().url, "http://web:9001");
}

#[test]
fn balancers_probe_only_the_instance_itself() {
    let secure = json!({ "$": 8443, "@enabled": true });
    for (changes, expected) in [
        (json!({ "healthCheckUrl": "http://10.0.0.5:9100/h" }), ("/h", Some("9100"), None)),
        (json!({ "healthCheckUrl": "http://other:9100/h" }), ("", None, None)),
        (json!({ "healthCheckUrl": "no URL" }), ("", None, None)),
        (json!({ "securePort": secure, "secureHealthCheckUrl": "https://h1:8443/s" }), ("/s", None, None)),
        (json!({ "securePort": secure }), ("/actuator/health", Some("9001"), Some("http"))),
    ] {
        let Spec { health_path, metadata, .. } = read(changes).unwrap();
        assert_eq!(
            (&*health_path, metadata.get("health-check-port"), metadata.get("health-check-scheme")),
            expected
        );
    }
}

#[test]
fn invalid_registrations_name_the_field() {
    for (changes, error) in [
        (json!({ "app": "OTHER" }), "app differs"),
        (json!({ "app": null }), "app is required"),
        (json!({ "hostName": " " }), "hostName is required"),
        (json!({ "hostName": "a@b/c" }), "hostName must be a host name"),
        (json!({ "ipAddr": null }), "ipAddr is required"),
        (json!({ "dataCenterInfo": {} }), "dataCenterInfo.name must be"),
        (json!({ "dataCenterInfo": "MyOwn" }), "dataCenterInfo must be an object"),
        (json!({ "port": null, "prot": 9001 }), "port is missing, and \"prot\" is not a field"),
        (json!({ "hostName": null, "hostname": "h1" }), "hostName is missing, and \"hostname\""),
        (json!({ "vipAddress": null, "vip_address": "web" }), "vipAddress is missing"),
        (json!({ "status": "FINE" }), "status must be UP"),
        (json!({ "port": { "$": 65536 } }), "port must be a number"),
        (json!({ "port": { "$": 1, "@enabled": "yes" } }), "port must have `enabled`"),
        (json!({ "countryId": 1_u64 << 31 }), "countryId must be a whole number"),
        (json!({ "lastDirtyTimestamp": -1 }), "lastDirtyTimestamp must be a whole number"),
        (json!({ "metadata": { "a": [] } }), "metadata has a value"),
        (json!({ "instanceId": "x".repeat(250) }), "instanceId is too long"),
        (json!({ "homePageUrl": "x".repeat(17_000) }), "instance has 1"),
        (json!({ "ignored": "x".repeat(BODY_BYTES_MAX) }), "body has 6"),
    ] {
        let found = read(changes).unwrap_err().to_string();
        assert!(found.starts_with(error), "{found}");
    }
    for (body, error) in [
        ("", "not valid JSON"),
        ("{}", "has no instance"),
        ("<instance><app>", "not closed"),
        ("<instance></app>", "not valid XML"),
        ("<instance><app/><app/></instance>", "appears twice"),
        ("<instance>&other;</instance>", "not valid XML"),
        ("<!DOCTYPE instance><instance/>", "document type"),
        (&"<a>".repeat(9), "more than 8 levels"),
    ] {
        let found = read_body(body.as_bytes()).unwrap_err().to_string();
        assert!(found.contains(error), "{body}: {found}");
    }
}

#[test]
fn an_instance_has_eurekas_fields_in_both_formats() {
    let record = record(read(json!({})).unwrap());
    expect![[r#"{"instance":{"instanceId":"h1:web:9001","hostName":"h1","app":"WEB","ipAddr":"10.0.0.5","status":"UP","overriddenStatus":"UNKNOWN","port":{"$":9001,"@enabled":"true"},"securePort":{"$":443,"@enabled":"false"},"countryId":1,"dataCenterInfo":{"@class":"com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo","name":"MyOwn"},"leaseInfo":{"renewalIntervalInSecs":30,"durationInSecs":90,"registrationTimestamp":7,"lastRenewalTimestamp":7,"evictionTimestamp":0,"serviceUpTimestamp":7},"metadata":{"zone":"a"},"healthCheckUrl":"http://h1:9001/actuator/health","vipAddress":"web, shop","isCoordinatingDiscoveryServer":"false","lastUpdatedTimestamp":"7","lastDirtyTimestamp":"5","actionType":"ADDED"}}"#]]
        .assert_eq(&text(instance(Format::Json, &record)));
    expect![[r#"<instance><instanceId>h1:web:9001</instanceId><hostName>h1</hostName><app>WEB</app><ipAddr>10.0.0.5</ipAddr><status>UP</status><overriddenstatus>UNKNOWN</overriddenstatus><port enabled="true">9001</port><securePort enabled="false">443</securePort><countryId>1</countryId><dataCenterInfo class="com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo"><name>MyOwn</name></dataCenterInfo><leaseInfo><renewalIntervalInSecs>30</renewalIntervalInSecs><durationInSecs>90</durationInSecs><registrationTimestamp>7</registrationTimestamp><lastRenewalTimestamp>7</lastRenewalTimestamp><evictionTimestamp>0</evictionTimestamp><serviceUpTimestamp>7</serviceUpTimestamp></leaseInfo><metadata><zone>a</zone></metadata><healthCheckUrl>http://h1:9001/actuator/health</healthCheckUrl><vipAddress>web, shop</vipAddress><isCoordinatingDiscoveryServer>false</isCoordinatingDiscoveryServer><lastUpdatedTimestamp>7</lastUpdatedTimestamp><lastDirtyTimestamp>5</lastDirtyTimestamp><actionType>ADDED</actionType></instance>"#]]
        .assert_eq(&text(instance(Format::Xml, &record)));
}

#[test]
fn a_native_instance_takes_its_address_from_its_url() {
    let mut spec = native("pay-1", "Pay", "https://user:secret@[fd00::1]/base/");
    (spec.zone, spec.health_path) = ("b".into(), "/health".into());
    spec.metadata =
        [("a b", "1"), ("x:y", "2"), ("9", "3"), ("@class", "4"), ("ok", "<\0&")].into_iter().collect();
    let xml = text(instance(Format::Xml, &record(spec.clone())));
    assert!(xml.contains("<metadata><ok>&lt;\u{fffd}&amp;</ok><zone>b</zone></metadata>"), "{xml}");
    let instance = shown(spec);
    assert_eq!(instance["metadata"], json!({ "a b": "1", "x:y": "2", "9": "3", "ok": "<\0&", "zone": "b" }));
    assert_eq!([&instance["hostName"], &instance["app"], &instance["vipAddress"]], ["fd00::1", "PAY", "Pay"]);
    assert_eq!(instance["port"]["@enabled"], "false");
    assert_eq!(instance["securePort"], json!({ "$": 443, "@enabled": "true" }));
    assert_eq!(instance["healthCheckUrl"], "https://[fd00::1]:443/base/health");
}

#[test]
fn an_unhealthy_status_wins_over_the_override() {
    for (own, status, expected) in [
        ("UP", Status::Up, ["UP", "UNKNOWN"]),
        ("UP", Status::Draining, ["OUT_OF_SERVICE", "UNKNOWN"]),
        ("UP", Status::Maintenance, ["OUT_OF_SERVICE", "OUT_OF_SERVICE"]),
        ("OUT_OF_SERVICE", Status::Up, ["OUT_OF_SERVICE", "UNKNOWN"]),
        ("DOWN", Status::Maintenance, ["DOWN", "OUT_OF_SERVICE"]),
        ("STARTING", Status::Maintenance, ["STARTING", "OUT_OF_SERVICE"]),
    ] {
        let instance = shown(Spec { status, ..read(json!({ "status": own })).unwrap() });
        assert_eq!([&instance["status"], &instance["overriddenStatus"]], expected);
    }
}

#[test]
fn lists_and_deltas_carry_the_hash() {
    let draining = Spec { status: Status::Draining, ..native("b", "Pay", "http://b") };
    let down = read(json!({ "status": "DOWN" })).unwrap();
    let records = [native("a", "pay", "http://a"), draining, native("c", "db", "http://c"), down].map(record);
    let summary = |bytes| {
        let list = parsed(bytes)["applications"].take();
        let mut words = vec![list["versions__delta"].clone(), list["apps__hashcode"].clone()];
        for application in list["application"].as_array().unwrap() {
            words.push(application["name"].clone());
            words.extend(
                application["instance"].as_array().unwrap().iter().map(|one| one["actionType"].clone()),
            );
        }
        words.iter().map(|word| word.as_str().unwrap()).collect::<Vec<_>>().join(" ")
    };
    let event = |kind, index: usize, mod_rev| {
        let record = Arc::new(Record { mod_rev, ..Record::clone(&records[index]) });
        Event { revision: 9, kind, previous: None, cause: record.changed.clone(), record }
    };
    let changes = [event(EventKind::Put, 0, 1), event(EventKind::Put, 1, 2), event(EventKind::Expire, 3, 1)];
    let json = Format::Json;
    for (bytes, expected) in [
        (
            applications(json, 9, &records),
            "9 DOWN_1_OUT_OF_SERVICE_1_UP_2_ DB ADDED PAY ADDED ADDED WEB ADDED",
        ),
        (applications(json, 0, &[]), "0 "),
        (
            delta(json, 9, &records[..3], Some(&changes)),
            "9 OUT_OF_SERVICE_1_UP_2_ PAY ADDED MODIFIED WEB DELETED",
        ),
        (delta(json, 9, &records, None), "9 HISTORY_UNAVAILABLE_"),
        (virtual_host(json, 9, &records, "SHOP", false), "9 DOWN_1_ WEB ADDED"),
        (virtual_host(json, 9, &records, "shop", true), "9 "),
        (virtual_host(json, 9, &records, "db", true), "9 UP_1_ DB ADDED"),
    ] {
        assert_eq!(summary(bytes), expected);
    }
}

#[test]
fn request_lines_become_calls() {
    let parse = |line: &str| {
        let (method, target) = line.split_once(' ').unwrap();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        Call::parse(&method.parse().unwrap(), path, query)
    };
    let write = |id, target| Call::Write(instance_id("web", id).unwrap(), target);
    for (line, call) in [
        ("GET /eureka/apps/?regions=a", Call::Applications),
        ("HEAD /eureka/v2//apps/delta", Call::Delta),
        ("GET /eureka/v2/apps/DELTA", Call::Application("DELTA".into())),
        ("GET /eureka/instances/a%3Ab", Call::Instance { app: None, id: "a:b".into() }),
        ("POST /eureka/apps/WEB/", Call::Register("WEB".into())),
        (
            "PUT /eureka/apps/WEB/a%2Fb?status=UP&lastDirtyTimestamp=5",
            write("a/b", Target::Heartbeat(Some(5), Some(InstanceStatus::Up))),
        ),
        ("DELETE /eureka/apps/WEB/status", write("status", Target::Deregister)),
        ("PUT /eureka/apps/WEB/a/status?value=down", write("a", Target::SetOverride(InstanceStatus::Down))),
        ("DELETE /eureka/apps/WEB/a/status?value=UP", write("a", Target::RemoveOverride { up: true })),
        (
            "PUT /eureka/apps/WEB/a/metadata?k=x+%2B",
            write("a", Target::Metadata(vec![("k".into(), "x +".into())])),
        ),
    ] {
        assert_eq!(parse(line), Ok(call), "{line}");
    }
    for (line, error) in [
        ("GET /apps", "no such path"),
        ("DELETE /eureka/apps/WEB//status", "no such path"),
        ("DELETE /eureka/apps/WEB", "use GET, POST"),
        ("POST /eureka/peerreplication/batch/", "not supported"),
        ("GET /eureka/apps/%ff", "path is not percent-encoded"),
        ("PUT /eureka/apps/WEB/a/metadata?k=%ff", "query is not percent-encoded"),
        ("PUT /eureka/apps/WEB/a/status", "value must be UP"),
        ("DELETE /eureka/apps/WEB/a/status?value=DOWN", "must be UP or absent"),
        ("PUT /eureka/apps/WEB/a?lastDirtyTimestamp=now", "must be a Unix time"),
    ] {
        assert!(parse(line).unwrap_err().to_string().contains(error), "{line}");
    }
}

#[test]
fn the_token_is_the_password_or_else_the_user() {
    for (header, token) in [
        ("Basic dTpwOnE=", Some("p:q")),
        ("basic dG9rOg==", Some("tok")),
        ("Basic dG9r", Some("tok")),
        ("Basic !", None),
        ("Bearer dG9r", None),
    ] {
        assert_eq!(basic_token(header.as_bytes()).map(text).as_deref(), token, "{header}");
    }
}

proptest! {
    #[test]
    fn a_written_instance_reads_back(
        metadata in prop::collection::btree_map("[a-y][a-z.-]{0,4}", "[ -~\r\n\té]{0,12}", 0..4),
        id in "[!-~]{1,12}",
    ) {
        let lease = json!({ "renewalIntervalInSecs": 2, "durationInSecs": 6 });
        let spec = read(json!({ "instanceId": id, "metadata": metadata, "countryId": 2, "leaseInfo": lease })).unwrap();
        for format in [Format::Json, Format::Xml] {
            prop_assert_eq!(read_body(&instance(format, &record(spec.clone()))), Ok(spec.clone()));
        }
    }
}
