//! Tests of foreign instances, checks, and revisions by service.

mod model;

use super::*;

pub(super) const TTL: CheckKind = CheckKind::Ttl { ttl_ms: 10_000 };

fn at_level_3() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(7, &parse("level 3"));
    catalog
}

pub(super) fn new_check(id: &str, kind: CheckKind, health: Health) -> Check {
    let (name, notes, output) = ("name".into(), "notes".into(), "".into());
    Check { id: id.into(), name, notes, kind, health, output, remove_after_ms: None }
}

pub(super) fn http(header: (&str, &str)) -> CheckKind {
    CheckKind::Http {
        url: "https://a:80/health?key=secret".into(),
        method: "HEAD".into(),
        headers: vec![(header.0.to_owned(), header.1.to_owned())],
        tls_skip_verify: true,
        tls_server_name: "a.example".into(),
        disable_redirects: false,
        interval_ms: 10_000,
        timeout_ms: 2_000,
    }
}

fn tcp() -> CheckKind {
    CheckKind::Tcp { address: "a:80".into(), interval_ms: 5_000, timeout_ms: 1_000 }
}

pub(super) fn consul(service: &str, name: &str, checks: Vec<Check>) -> Spec {
    let foreign = Foreign {
        protocol: Protocol::Consul,
        node: "n1".into(),
        client_id: name.into(),
        persistent: true,
        checks,
        attributes: [("k", "v")].into_iter().collect(),
    };
    Spec { foreign: Some(foreign.into()), ..spec(service, name) }
}

pub(super) fn foreign_mut(spec: &mut Spec) -> &mut Foreign {
    Arc::make_mut(spec.foreign.as_mut().expect("a foreign spec"))
}

pub(super) fn register(spec: Spec) -> Proposal {
    Proposal::new(Command::Register { spec: spec.into(), expected: None }, Arc::default())
}

pub(super) fn set_health(name: &str, reg_rev: u64, check: &str, health: Health, output: &str) -> Proposal {
    let (check, output) = (check.into(), output.into());
    Proposal::new(
        Command::SetHealth { term: 7, id: id(name), reg_rev, check, health, output },
        Arc::default(),
    )
}

fn because(why: &str, proposal: Proposal) -> Proposal {
    Proposal { cause: Provenance { why: why.into(), ..Provenance::default() }.into(), ..proposal }
}

pub(super) fn restarted(catalog: &Catalog) -> Catalog {
    let restored = Catalog::from_chunks(catalog.to_chunks()).expect("the snapshot decodes");
    assert_eq!(&restored, catalog);
    restored
}

#[test]
fn only_a_change_of_health_takes_a_revision() {
    let mut catalog = at_level_3();
    catalog.apply(7, &register(consul("web", "a", vec![new_check("c", TTL, Health::Passing)])));
    catalog.apply(7, &parse("register web/native"));
    let long = "€".repeat(100);
    let guard =
        |service| Some([Scope::Service(ServiceName::new(service).expect("valid"))].into_iter().collect());
    let fail = || set_health("a", 1, "c", Health::Critical, "");
    for (term, proposal, outcome, up) in [
        (7, set_health("a", 1, "c", Health::Passing, "ignored"), "Up 1..1", 2),
        (7, set_health("a", 1, "c", Health::Warning, "slow"), "Up 1..3", 2),
        (8, fail(), "Refused(StaleTerm)", 2),
        (7, Proposal { guard: guard("db"), ..fail() }, "Refused(Forbidden)", 2),
        (7, set_health("a", 9, "c", Health::Critical, ""), "Refused(Superseded { current: 1 })", 2),
        (7, set_health("a", 1, "other", Health::Critical, ""), "Refused(NotFound)", 2),
        (7, set_health("native", 2, "c", Health::Critical, ""), "Refused(NotFound)", 2),
        (
            7,
            Proposal { guard: guard("web"), ..set_health("a", 1, "c", Health::Critical, &long) },
            "Up 1..4",
            1,
        ),
        (7, fail(), "Up 1..4", 1),
    ] {
        let applied = catalog.apply(term, &proposal);
        assert_eq!((describe(&applied.outcome).as_str(), catalog.services()[0].up), (outcome, up));
    }
    let spec = &catalog.get(&id("a")).expect("registered").spec;
    assert_eq!((spec.effective_status(), spec.checks()[0].output.as_str()), (Status::Draining, &long[..255]));
}

#[test]
fn maintenance_keeps_its_reason() {
    let mut catalog = at_level_3();
    let spec = consul("web", "a", vec![new_check("c", TTL, Health::Passing)]);
    catalog.apply(7, &register(spec.clone()));
    for proposal in [
        because("new disk", parse("status a maintenance")),
        because("missed", set_health("a", 1, "c", Health::Critical, "")),
        because("restart", register(Spec { weight: 5, ..spec.clone() })),
        parse("expire 7 a@4"),
        because("restart", register(spec)),
    ] {
        let applied = catalog.apply(7, &proposal);
        let [event] = &applied.events[..] else { panic!("{applied:?}") };
        assert_eq!((event.record.maintenance_reason(), &event.cause), (Some("new disk"), &proposal.cause));
        catalog = restarted(&catalog);
    }
    assert_eq!(catalog.apply(7, &parse("status a up")).events[0].record.maintenance_reason(), None);
}

#[test]
fn sequence_number_covers_the_foreign_part() {
    let mut catalog = at_level_3();
    let mut send = |health| {
        let proposal = register(consul("web", "a", vec![new_check("c", TTL, health)]));
        let origin = Some(Origin { client: "c".into(), seq: 1 });
        describe(&catalog.apply(7, &Proposal { origin, ..proposal }).outcome)
    };
    let outcomes = [Health::Passing, Health::Passing, Health::Warning].map(&mut send);
    assert_eq!(outcomes, ["registered 1..1", "registered 1..1", "Refused(SequenceReused)"]);
}

#[test]
fn service_revision_follows_only_its_service() {
    let mut catalog = Catalog::default();
    let mut out = String::new();
    let script = "register web/a
        register db/b
        level 3
        register Web/c
        register db/b
        deregister c
        register api/a
        expire 7 b@4
        skip";
    for line in script.lines().map(str::trim) {
        match line {
            "skip" => catalog.skip_to(100),
            _ => drop(catalog.apply(7, &parse(line))),
        }
        catalog = restarted(&catalog);
        out += &format!("{line:<16}{:?}\n", ["WEB", "db", "api"].map(|name| catalog.service_revision(name)));
    }
    expect![[r#"
        register web/a  [0, 0, 0]
        register db/b   [0, 0, 0]
        level 3         [2, 2, 2]
        register Web/c  [3, 2, 2]
        register db/b   [3, 4, 2]
        deregister c    [5, 4, 2]
        register api/a  [6, 4, 6]
        expire 7 b@4    [7, 7, 6]
        skip            [100, 100, 100]
    "#]]
    .assert_eq(&out);
    assert_eq!(catalog.revisions.iter().collect::<Vec<_>>(), [("api", 100)], "removed names use no memory");
}

#[test]
fn hash_covers_service_revisions_and_checks() {
    let hash = |proposals: Vec<Proposal>| {
        let mut catalog = at_level_3();
        proposals.iter().for_each(|proposal| drop(catalog.apply(7, proposal)));
        catalog.hash()
    };
    let removal_from = |service: &str| {
        let lines = ["register web/a", "register db/b", &format!("register {service}/c"), "deregister c"];
        hash(lines.map(parse).into())
    };
    let with = |kind| hash(vec![register(consul("web", "a", vec![new_check("c", kind, Health::Passing)]))]);
    assert_eq!(BTreeSet::from(["web", "db", "api"].map(removal_from)).len(), 3);
    assert_eq!(BTreeSet::from([TTL, http(("a", "1")), http(("a", "2"))].map(with)).len(), 3);
}

/// A record, its identity and its foreign part can be in different chunks.
#[test]
fn foreign_parts_survive_a_snapshot_of_many_chunks() {
    let mut catalog = at_level_3();
    for number in 0..300 {
        let name = number.to_string();
        let checks = vec![new_check(&name, http(("a", &"x".repeat(number))), Health::Warning)];
        let spec = if number % 3 == 0 { spec("web", &name) } else { consul("web", &name, checks) };
        let cause = Provenance { identity: ["", "one"][number % 2].into(), ..Provenance::default() }.into();
        let origin = Some(Origin { client: name.into(), seq: 1 });
        catalog.apply(7, &Proposal { cause, origin, ..register(spec) });
    }
    assert!(restarted(&catalog).to_chunks().len() > 20);
}

#[test]
fn validation_covers_the_foreign_part() {
    let check = |change: &dyn Fn(&mut Foreign), expected: &str| {
        let mut spec =
            consul("web", "a", vec![new_check("c", http(("Authorization", "secret")), Health::Passing)]);
        spec.url = "".into();
        change(foreign_mut(&mut spec));
        let found =
            spec.validate(&SpecLimits::default()).map_or_else(|it| it.to_string(), |()| "valid".into());
        assert!(found.starts_with(expected), "{found}");
        assert!(!format!("{found} {spec:?}").contains("secret"));
    };
    let numbered =
        |count| (0..count).map(|at: usize| new_check(&at.to_string(), tcp(), Health::Passing)).collect();
    check(&|_| (), "valid");
    check(&|it| it.checks = numbered(CHECKS_MAX), "valid");
    check(&|it| it.checks = numbered(CHECKS_MAX + 1), "checks has 9 entries; at most 8 are allowed");
    check(&|it| it.checks.push(it.checks[0].clone()), "check id \"c\" is repeated");
    check(&|it| it.node = "".into(), "node is empty");
    check(&|it| it.client_id = "a\n".into(), "id contains a control character");
    check(&|it| it.checks[0].id = "".into(), "check id is empty");
    check(&|it| it.checks[0].name = "x".repeat(513).into(), "check name has 513 bytes");
    check(&|it| it.checks[0].output = "x".repeat(257).into(), "check output has 257 bytes");
    check(&|it| it.checks[0].kind = CheckKind::Ttl { ttl_ms: 0 }, "check TTL is 0");
    check(&|it| it.checks[0].kind = http(("a b", "secret")), "check header name contains a character");
    check(&|it| it.checks[0].kind = http(("a", "secret\r\nb: c")), "check header value contains a control");
    check(&|it| it.checks[0].kind = http(("a", &"x".repeat(16 << 10))), "instance has 1");
    check(&|it| it.checks[0].notes = "x".repeat(16 << 10).into(), "instance has 1");
    check(&|it| it.attributes = [("k", "x".repeat(16 << 10))].into_iter().collect(), "instance has 1");
    check(
        &|it| it.attributes = (0..65).map(|key| (key.to_string(), "")).collect(),
        "attributes has 65 entries",
    );
}

/// A record at the size limit must stay restorable when its checks report.
#[test]
fn output_does_not_change_the_record_size() {
    let mut spec = consul("web", "a", vec![new_check("c", TTL, Health::Passing)]);
    let before = spec.bytes();
    foreign_mut(&mut spec).checks[0].output = "x".repeat(CHECK_OUTPUT_BYTES_MAX).into();
    assert_eq!(spec.bytes(), before);
}

fn every_kind() -> Spec {
    let checks = vec![
        new_check("reported", CheckKind::Reported, Health::Passing),
        Check {
            remove_after_ms: Some(60_000),
            output: "out".into(),
            ..new_check("ttl", TTL, Health::Warning)
        },
        new_check("http", http(("h", "v")), Health::Critical),
        new_check("tcp", tcp(), Health::Passing),
    ];
    consul("Web", "a", checks)
}

#[test]
fn stored_bytes_of_level_3_are_read() {
    let mut eureka = consul("api", "b", Vec::new());
    (foreign_mut(&mut eureka).protocol, foreign_mut(&mut eureka).persistent) = (Protocol::Eureka, false);
    let cause = Provenance { identity: "ci".into(), ..Provenance::default() }.into();
    let (origin, guard) =
        (Some(Origin { client: "c".into(), seq: 1 }), Some([Scope::All].into_iter().collect()));
    let proposals = [
        register(every_kind()),
        set_health("a", 1, "http", Health::Passing, "200"),
        Proposal { cause, origin, guard, ..register(eureka) },
        parse("status b maintenance"),
        parse("expire 7 b@3"),
        parse("register db/native"),
    ];
    let (mut catalog, mut frozen) = (at_level_3(), Vec::new());
    for proposal in proposals {
        let outcome = catalog.apply(7, &proposal).outcome;
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome)));
        frozen.extend([hex(&command), hex(&result)]);
    }
    let foreign = every_kind().foreign.expect("foreign");
    assert_eq!(decode_foreign(&encode_foreign(&foreign)).as_ref(), Ok(&foreign));
    frozen.push(hex(&encode_foreign(&foreign)));
    frozen.extend(restarted(&catalog).to_chunks().iter().map(|chunk| hex(chunk)));
    assert_same_as_stored(include_str!("../golden_level_3.txt"), &frozen);
}

proptest! {
    #[test]
    fn decoding_level_3_never_panics(flip in any::<prop::sample::Index>(), bit in 0u8..8) {
        let mut damaged = encode_proposal(&register(every_kind()))[envelope::HEADER_BYTES..].to_vec();
        let at = flip.index(damaged.len());
        damaged[at] ^= 1 << bit;
        let _ = decode_proposal(&envelope::seal_bytes(Kind::COMMAND, 4, &damaged));
    }
}
