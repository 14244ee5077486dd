//! Tests of gRPC checks, the output of checks, previous shares and conflicts.

mod conflicts;

use super::{
    foreign::{TTL, consul, http, new_check, register, restarted, set_health},
    *,
};

fn at_level(level: u32) -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(7, &parse(&format!("level {level}")));
    catalog
}

fn grpc(service: &str) -> CheckKind {
    CheckKind::Grpc {
        address: "a:9000".into(),
        service: service.into(),
        tls: true,
        tls_skip_verify: false,
        tls_server_name: "a.example".into(),
        interval_ms: 5_000,
        timeout_ms: 1_000,
    }
}

fn without_redirects() -> CheckKind {
    let mut kind = http(("h", "v"));
    if let CheckKind::Http { disable_redirects, .. } = &mut kind {
        *disable_redirects = true;
    }
    kind
}

fn checked_by(kind: CheckKind) -> Spec {
    consul("web", "a", vec![new_check("c", kind, Health::Critical)])
}

fn web() -> ServiceName {
    ServiceName::new("web").expect("valid")
}

fn set(change: SettingsChange) -> Proposal {
    Proposal::new(Command::SetSettings { service: web(), change }, Arc::default())
}

/// Reads `VERSION=PERCENT,...`. Other text gives no shares.
fn shares(text: &str) -> Traffic {
    let pairs = text.split(',').filter_map(|pair| pair.split_once('='));
    pairs.map(|(version, share)| (version.to_owned(), share.parse().expect("a number"))).collect()
}

fn set_traffic(text: &str) -> Proposal {
    set(SettingsChange { traffic: Some(shares(text)), ..SettingsChange::default() })
}

#[test]
fn previous_shares_keep_those_that_can_decide() {
    for (level, changes, previous) in [
        (3, "v1=100 v9=100", ""),
        (4, "v1=100 v9=100 v9=100", "v1=100"),
        (4, "v1=100 v9=100 v8=100", "v9=100 v1=100"),
        (4, "v1=100 v9=100 v1=100", "v9=100"),
        (4, "v1=100 none v9=100", ""),
        (4, "v1=100 v1=90,v2=10 v1=50,v2=50 v1=0,v2=100", "v1=50,v2=50"),
        (4, "v1=100 a=100 b=100 c=100 d=100 e=100 f=100", "e=100 d=100 c=100 v1=100"),
        (4, "a=100 b=100 c=100 d=100 e=100 f=100", "e=100 d=100 c=100 b=100"),
    ] {
        let mut catalog = at_level(level);
        catalog.apply(7, &register(Spec { version: "v1".into(), ..spec("web", "a") }));
        changes.split(' ').for_each(|text| drop(catalog.apply(7, &set_traffic(text))));
        let found = restarted(&catalog).settings().get(&web()).expect("settings").previous_traffic.clone();
        assert_eq!(found, previous.split_whitespace().map(shares).collect::<Vec<_>>(), "{changes}");
    }
}

#[test]
fn new_settings_are_hashed_and_bounded() {
    let change = |ms, previous: &[&str]| SettingsChange {
        min_ready: Some(1),
        min_drain_ms: Some(ms),
        previous_traffic: Some(previous.iter().copied().map(shares).collect()),
        ..SettingsChange::default()
    };
    let hash = |change| {
        let mut catalog = at_level(4);
        catalog.apply(7, &set(change));
        restarted(&catalog).hash()
    };
    let changes =
        [change(0, &[]), change(1, &[]), change(2, &[]), change(0, &["a=100"]), change(0, &["b=100"])];
    assert_eq!(BTreeSet::from(changes.map(hash)).len(), 5);
    assert_eq!(change(3_600_000, &["a=100"; 4]).validate(), Ok(()));
    let invalid = [change(3_600_001, &[]), change(0, &["a=100"; 5]), change(0, &["a=99"])];
    let fields = invalid.map(|change| change.validate().expect_err("invalid").field);
    assert_eq!(fields, ["min_drain_ms", "previous_traffic", "previous_traffic"]);
}

#[test]
fn new_output_is_stored_from_level_4() {
    for (level, stored, revision) in [(3, "", 1), (4, "connection refused", 2)] {
        let mut catalog = at_level(level);
        catalog.apply(7, &register(checked_by(TTL)));
        for _ in 0..2 {
            catalog.apply(7, &set_health("a", 1, "c", Health::Critical, "connection refused"));
        }
        let output = &catalog.get(&id("a")).expect("registered").spec.checks()[0].output;
        assert_eq!((output.as_str(), catalog.revision()), (stored, revision));
    }
}

#[test]
fn new_kinds_of_check_are_hashed_and_validated() {
    let hash = |kind| {
        let mut catalog = at_level(4);
        catalog.apply(7, &register(checked_by(kind)));
        restarted(&catalog).hash()
    };
    assert_eq!(
        BTreeSet::from([grpc(""), grpc("a"), http(("h", "v")), without_redirects()].map(hash)).len(),
        4
    );
    let validate = |service: &str| checked_by(grpc(service)).validate(&SpecLimits::default());
    assert_eq!(validate(""), Ok(()));
    assert_eq!(validate(&"x".repeat(257)).expect_err("too long").field, "check gRPC service");
}

#[test]
fn stored_bytes_of_level_4_are_read() {
    let same_check = consul("db", "b", vec![new_check("c", TTL, Health::Passing)]);
    let proposals = [
        register(checked_by(grpc("shop.Cart"))),
        register(checked_by(without_redirects())),
        Proposal { guard: Some(Guard::any_service()), ..register(same_check) },
        set_traffic("v1=100"),
        set_traffic("v2=100"),
        set(SettingsChange { min_drain_ms: Some(70_000), ..SettingsChange::default() }),
        set(SettingsChange { previous_traffic: Some(vec![shares("v0=100")]), ..SettingsChange::default() }),
    ];
    let (mut catalog, mut frozen) = (at_level(4), Vec::new());
    for proposal in proposals {
        let outcome = catalog.apply(7, &proposal).outcome;
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome)));
        frozen.extend([hex(&command), hex(&result)]);
    }
    let foreign = checked_by(grpc("")).foreign.expect("foreign");
    let saved = encode_foreign(&foreign);
    assert_eq!(decode_foreign(&saved), Ok(foreign));
    frozen.push(hex(&saved));
    frozen.extend(restarted(&catalog).to_chunks().iter().map(|chunk| hex(chunk)));
    assert_same_as_stored(include_str!("../golden_level_4.txt"), &frozen);
}
