use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use expect_test::expect;

use super::*;
use crate::control::discovery;
use crate::control::record::{Change, InstanceStatus, Probe, ProbeOptions};
use crate::pool::Protocol;

fn record() -> Record {
    Record {
        id: "a/b".into(),
        service: "web".into(),
        url: "http://a:1".into(),
        health_path: "/h".into(),
        zone: "z".into(),
        version: "v".into(),
        weight: 3,
        probe: Some(Probe::Grpc),
        probe_options: ProbeOptions { service: "shop.Cart".into(), ..ProbeOptions::default() }.shared(),
        protocol: Some(Protocol::H2c),
        intent: InstanceStatus::Drain,
        incarnation: 9,
        is_consul_check: false,
        is_being_checked: false,
        succession: None,
        slot: None,
        has_automatic_port: false,
        deadline: None,
        fallback_address: None,
        ttl_ms: None,
        tags: Default::default(),
    }
}

#[test]
fn saved_catalog_round_trips() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb/1");
    assert_eq!(store.load().unwrap(), None);
    let saved =
        Saved::new(7, vec![record().into(), Record { protocol: Some(Protocol::Http1), ..record() }.into()]);
    store.save(&saved).unwrap();
    assert_eq!(store.load().unwrap(), Some(saved));
}

/// As the two processes of an upgrade do.
#[test]
fn concurrent_saves_do_not_interfere() {
    let dir = tempfile::tempdir().unwrap();
    std::thread::scope(|scope| {
        for records in [1, 50] {
            let store = Store::open(dir.path(), "lb");
            scope.spawn(move || {
                for _ in 0..20 {
                    store.save(&Saved::new(7, vec![record().into(); records])).unwrap();
                    assert!(store.load().unwrap().is_some());
                }
            });
        }
    });
}

#[test]
fn corrupt_file_fails_and_other_version_is_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb");
    std::fs::write(&store.path, b"{\"version\":1,").unwrap();
    assert!(store.load().is_err());
    let other = Saved { version: 2, ..Saved::new(7, vec![record().into()]) };
    store.save(&other).unwrap();
    assert_eq!(store.load().unwrap(), None);
}

/// The balancers of commits 2682011, 2b64b1d, 063d211, 789f6c7, 23f4072, 0b1aa02 and 4983c8a wrote these files, from the
/// catalogs of those releases in `registry-node/tests/it`.
#[test]
fn released_files_are_read_whole() {
    assert_read_whole(include_str!("released.json"));
    assert_read_whole(include_str!("released_2b64b1d.json"));
    assert_read_whole(include_str!("released_063d211.json"));
    assert_read_whole(include_str!("released_789f6c7.json"));
    assert_read_whole(include_str!("released_23f4072.json"));
    assert_read_whole(include_str!("released_0b1aa02.json"));
    assert_read_whole(include_str!("released_4983c8a.json"));
}

fn assert_read_whole(released: &str) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("endpoints-balancer.json"), released).unwrap();
    let loaded = Store::open(dir.path(), "balancer").load().unwrap().expect("a known version");
    let mut expected: serde_json::Value = serde_json::from_str(released).unwrap();
    // The position of the catalog now stands for those of the other feeds.
    if let Some(following) = expected.get_mut("following").and_then(|it| it.as_object_mut()) {
        following.retain(|key, _| ["cluster", "members", "catalog"].contains(&key.as_str()));
    }
    let lists = ["records", "internal_records"].iter().filter_map(|list| expected[list].as_array());
    let records: Vec<_> = lists.flatten().collect();
    assert_eq!((Some(loaded.revision), loaded.records.len()), (expected["revision"].as_u64(), records.len()));
    for field in [
        "traffic",
        "previous_traffic",
        "deploys",
        "pauses",
        "addresses",
        "internal",
        "request_limits",
        "calls",
        "following",
        "withheld_routes",
        "expired",
    ] {
        assert_eq!(serde_json::to_value(&loaded).unwrap()[field], expected[field], "{field}");
    }
    for (loaded, expected) in loaded.records.iter().zip(records) {
        let loaded = serde_json::to_value(loaded).unwrap();
        for (field, value) in expected.as_object().unwrap() {
            assert_eq!(&loaded[field], value, "{field} of {}", expected["id"]);
        }
    }
}

/// Covers files without zone, version and probe type, and files that have `http1` for instances without a protocol.
#[test]
fn older_formats_are_readable() {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb");
    let record = |more: &str| {
        let all = r#""id":"a","service":"web","url":"http://a:1","health_path":"","weight":3,"intent":"serve","incarnation":9"#;
        format!("{{{all}{more}}}")
    };
    let records = ["", r#","protocol":"http1""#, r#","protocol":"h2c""#].map(record).join(",");
    let old = format!(r#"{{"version":1,"saved_at_ms":1,"revision":7,"records":[{records}]}}"#);
    std::fs::write(&store.path, old).unwrap();
    let records = store.load().unwrap().unwrap().records;
    let protocols: Vec<Option<Protocol>> = records.iter().map(|r| r.protocol).collect();
    assert_eq!(protocols, [None, None, Some(Protocol::H2c)]);
    let loaded = &records[0];
    assert_eq!((loaded.id.as_str(), loaded.zone.as_str(), loaded.version.as_str()), ("a", "", ""));
    assert_eq!((loaded.probe, loaded.probe_options.service.as_str()), (None, ""));
}

/// Older balancers accept only `http1` and `h2c`, and store `grpc` the same way, so no endpoint changes once they reach
/// the registry.
#[test]
fn written_format_suits_older_balancers() {
    let instance = |protocol: Option<&str>| {
        let mut instance = flux_client::Instance::new("web", "a", 1).id(protocol.unwrap_or("silent"));
        instance.metadata.extend(protocol.map(|protocol| ("protocol".to_owned(), protocol.to_owned())));
        Arc::new(instance)
    };
    let instances = [None, Some("http1"), Some("h2c"), Some("grpc")].map(instance).to_vec();
    let Change::Reset { revision, records } =
        discovery::change(flux_client::Update::Reset { revision: 7, instances })
    else {
        panic!("a reset must convert to a reset")
    };
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), "lb");
    let records: Vec<_> = records.into_iter().map(Arc::new).collect();
    store.save(&Saved { saved_at_ms: 1, ..Saved::new(revision, records.clone()) }).unwrap();
    let written = std::fs::read_to_string(&store.path).unwrap();
    expect![[r#"
        {"version":1,"saved_at_ms":1,"protocols_are_named":true,"revision":7,"records":[
        {"id":"silent","service":"web","url":"http://a:1","health_path":"","weight":100,"zone":"","version":"","probe":null,"probe_service":"","intent":"serve","incarnation":0},
        {"id":"http1","service":"web","url":"http://a:1","health_path":"","weight":100,"zone":"","version":"","probe":null,"probe_service":"","protocol":"http1","intent":"serve","incarnation":0},
        {"id":"h2c","service":"web","url":"http://a:1","health_path":"","weight":100,"zone":"","version":"","probe":null,"probe_service":"","protocol":"h2c","intent":"serve","incarnation":0},
        {"id":"grpc","service":"web","url":"http://a:1","health_path":"","weight":100,"zone":"","version":"","probe":"grpc","probe_service":"","protocol":"h2c","intent":"serve","incarnation":0}],"routes":{}}"#]]
    .assert_eq(&written.replace(r#"{"id""#, "\n{\"id\""));
    assert_eq!(store.load().unwrap().unwrap().records, records);
}

#[test]
fn new_and_existing_files_are_private() {
    let dir = tempfile::tempdir().unwrap();
    let old = File::create(state_file(dir.path(), "endpoints", "lb")).unwrap();
    old.set_permissions(Permissions::from_mode(0o644)).unwrap();
    Store::open(dir.path(), "lb");
    let files = std::fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap());
    assert_eq!(Vec::from_iter(files.map(|file| file.permissions().mode() & 0o777)), [0o600]);
}
