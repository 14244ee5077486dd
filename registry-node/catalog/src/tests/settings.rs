//! Tests of lasting maintenance, the roster and service settings.

use expect_test::expect;

use super::*;

fn propose(command: Command) -> Proposal {
    Proposal { command, cause: Arc::default(), origin: None, guard: None }
}

fn at_level_1() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(7, &parse("level 1"));
    catalog
}

fn join(id: &str) -> Proposal {
    propose(Command::Join { id: id.into(), name: "edge".into(), service: ServiceName::new("web").ok() })
}

fn set(service: &str, min_ready: u32) -> Proposal {
    let change = SettingsChange {
        min_ready: Some(min_ready),
        traffic: Some([("v1".into(), 100)].into()),
        ..SettingsChange::default()
    };
    propose(Command::SetSettings { service: ServiceName::new(service).expect("valid"), change })
}

fn assert_survives_a_snapshot(catalog: &Catalog) {
    assert_eq!(&Catalog::from_chunks(catalog.to_chunks()).expect("the snapshot decodes"), catalog);
}

#[test]
fn maintenance_lasts_from_level_1() {
    check(
        "
        register web/a
        status a maintenance
        expire 7 a@1
        register web/a
        level 1
        status a maintenance
        status a draining
        register web/a
        expire 7 a@6
        status a up 1
        deregister a 1
        register web/a if 0
        expire 7 a@8
        status a up
        status a up
        register web/a
        ",
        expect![[r#"
            register web/a                   rev=1 registered 1..1, put web/a@1
            status a maintenance             rev=2 Maintenance 1..2, put web/a@1
            expire 7 a@1                     rev=3 Expired { ids: ["a"] }, expire web/a@1
            register web/a                   rev=4 registered 4..4, put web/a@4
            level 1                          rev=4 FeatureLevel(1)
            status a maintenance             rev=5 Maintenance 4..5, put web/a@4
            status a draining                rev=5 Maintenance 4..5
            register web/a                   rev=6 registered 6..6, put web/a@6
            expire 7 a@6                     rev=7 Expired { ids: ["a"] }, expire web/a@6
            status a up 1                    rev=7 Refused(NotFound)
            deregister a 1                   rev=7 Deregistered { found: false }
            register web/a if 0              rev=8 registered 8..8, put web/a@8
            expire 7 a@8                     rev=9 Expired { ids: ["a"] }, expire web/a@8
            status a up                      rev=9 Up 8..8
            status a up                      rev=9 Refused(NotFound)
            register web/a                   rev=10 registered 10..10, put web/a@10
        "#]],
    );
}

#[test]
fn expired_records_are_bounded_by_count_and_size() {
    let large = 16 << 10;
    for (tag_bytes, limit) in [(0, expired::RECORDS_MAX), (large, expired::BYTES_MAX / large)] {
        let mut catalog = at_level_1();
        for number in 0..=limit {
            let spec = spec("web", &number.to_string());
            let (id, tags) = (spec.id.clone(), vec!["t".repeat(tag_bytes)]);
            let spec = Spec { status: Status::Maintenance, tags, ..spec }.into();
            let reg_rev = catalog.apply(7, &propose(Command::Register { spec, expected: None })).revision;
            catalog.apply(7, &propose(Command::Expire { term: 7, victims: vec![(id, reg_rev)] }));
        }
        assert!((limit * 99 / 100..=limit).contains(&catalog.expired_in_maintenance().count()));
        assert_survives_a_snapshot(&catalog);
        for (name, status) in [(0, Status::Up), (limit, Status::Maintenance)] {
            catalog.apply(7, &parse(&format!("register web/{name}")));
            assert_eq!(catalog.get(&id(&name.to_string())).expect("registered").spec.status, status);
        }
    }
}

#[test]
fn roster_and_settings_are_bounded() {
    let mut catalog = at_level_1();
    (0..PARTICIPANTS_MAX).for_each(|number| drop(catalog.apply(7, &join(&number.to_string()))));
    assert_eq!(catalog.apply(7, &join("more")).outcome, Outcome::Refused(Refusal::Full));
    assert_eq!(catalog.apply(7, &join("0")).outcome, Outcome::Joined);
    let name = |number: usize| format!("{number:0222}");
    let fitting = SETTINGS_BYTES_MAX / 256;
    (0..fitting).for_each(|number| drop(catalog.apply(7, &set(&name(number), 1))));
    assert_eq!(catalog.apply(7, &set("more", 1)).outcome, Outcome::Refused(Refusal::Full));
    catalog.apply(7, &set(&name(0), 2));
    catalog.apply(7, &set(&name(0), 2));
    assert_eq!((catalog.revision(), catalog.settings().revision()), (0, fitting as u64 + 1));
    assert_survives_a_snapshot(&catalog);
}

/// Also checks that every step changes the hash.
#[test]
fn stored_bytes_of_level_1_are_read() {
    let drain = Command::Drain { term: 7, id: id("a"), reg_rev: 1, ready: Some(vec![2]) };
    let proposals = [
        parse("register web/a"),
        join("p"),
        join("q"),
        propose(Command::Leave { id: "q".into() }),
        set("web", 2),
        Proposal { origin: Some(Origin { client: "c".into(), seq: 1 }), ..propose(drain) },
        parse("status a maintenance"),
        parse("register web/a #c.2"),
        parse("expire 7 a@3"),
    ];
    let (mut catalog, mut frozen, mut hashes) = (at_level_1(), Vec::new(), BTreeSet::new());
    for proposal in proposals {
        let outcome = catalog.apply(7, &proposal).outcome;
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome)));
        assert!(hashes.insert(catalog.hash()));
        assert_survives_a_snapshot(&catalog);
        frozen.extend([hex(&command), hex(&result)]);
    }
    frozen.extend(catalog.to_chunks().iter().map(|chunk| hex(chunk)));
    assert_same_as_stored(include_str!("../golden_level_1.txt"), &frozen);
    catalog.apply(7, &parse("deregister a"));
    assert!(hashes.insert(catalog.hash()));
}
