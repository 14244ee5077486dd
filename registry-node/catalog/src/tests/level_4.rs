//! Tests of what feature level 4 adds.

use expect_test::expect_file;

use super::{
    level_3::{TTL, consul, http, new_check, register, restarted, set_health},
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
fn bytes_of_level_4_are_frozen() {
    let proposals = [register(checked_by(grpc("shop.Cart"))), register(checked_by(without_redirects()))];
    let (mut catalog, mut frozen, mut versions) = (at_level(4), Vec::new(), Vec::new());
    let version = |bytes: &[u8], kind| envelope::open(bytes, kind).expect("valid").0;
    for proposal in proposals {
        let outcome = catalog.apply(7, &proposal).outcome;
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome)));
        versions.push((version(&command, Kind::COMMAND), version(&result, Kind::OUTCOME)));
        frozen.extend([hex(&command), hex(&result)]);
    }
    assert_eq!(versions, [(5, 5), (5, 5)]);
    let foreign = checked_by(grpc("")).foreign.expect("foreign");
    let saved = encode_foreign(&foreign);
    assert_eq!((version(&saved, Kind::FOREIGN), decode_foreign(&saved)), (2, Ok(foreign)));
    frozen.push(hex(&saved));
    frozen.extend(restarted(&catalog).to_chunks().iter().map(|chunk| hex(chunk)));
    expect_file!["../golden_level_4.txt"].assert_eq(&frozen.join("\n"));
}
