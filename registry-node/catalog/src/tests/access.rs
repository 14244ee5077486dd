//! Tests of grants, tokens, identities and guards.

use super::*;

const FORBIDDEN: Outcome = Outcome::Refused(Refusal::Forbidden);

fn at_level_2() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(7, &parse("level 2"));
    catalog
}

fn service(name: &str) -> ServiceName {
    ServiceName::new(name).expect("valid")
}

fn propose(command: Command) -> Proposal {
    Proposal::new(command, Arc::default())
}

/// Sends `proposal` as `identity`, with a guard for `scopes` unless there are none.
fn sent_by(identity: &str, scopes: &[&str], proposal: Proposal) -> Proposal {
    let scope = |scope: &&str| format!("register:{scope}").parse::<Grant>().expect("valid").scope;
    let cause = Provenance { identity: identity.into(), ..Provenance::clone(&proposal.cause) }.into();
    Proposal { cause, guard: (!scopes.is_empty()).then(|| scopes.iter().map(scope).collect()), ..proposal }
}

fn token(name: &str, secret: &str, created_at_ms: u64) -> Arc<Token> {
    let grants =
        Grants::parse(["read", "register:web", "balance:shop-*", "operate:a", "admin:b"]).expect("valid");
    let (name, hash) = (name.into(), TokenHash::of(secret));
    Arc::new(Token { name, hash, grants, created_at_ms, expires_at_ms: Some(9), created_by: ROOT.into() })
}

fn create(token: &Arc<Token>, restored: bool) -> Proposal {
    propose(Command::CreateToken { token: token.clone(), restored })
}

fn revoke(name: &str) -> Proposal {
    propose(Command::RevokeToken { name: name.into() })
}

fn join(id: &str, service: Option<&str>) -> Proposal {
    propose(Command::Join { id: id.into(), name: "edge".into(), service: service.map(self::service) })
}

fn restarted(catalog: &Catalog) -> Catalog {
    let restored = Catalog::from_chunks(catalog.to_chunks()).expect("the snapshot decodes");
    assert_eq!(&restored, catalog);
    restored
}

#[test]
fn grants_parse_or_name_the_fix() {
    for (text, shown) in
        [("read", "read"), ("admin:*", "admin"), ("read:a:b c", "read:a:b c"), ("operate:a*", "operate:a*")]
    {
        assert_eq!(text.parse::<Grant>().expect("valid").to_string(), shown);
    }
    let long = format!("read:{}", "a".repeat(257));
    for (text, problem) in [
        ("", "unknown role"),
        ("write:web", "unknown role"),
        ("read:", "no service"),
        ("read:*-prod", "a * before its end"),
        ("read:a**", "a * before its end"),
        ("read:a,b", "a comma"),
        ("read: web", "surrounding spaces"),
        ("read:a\nb", "control character"),
        (long.as_str(), "257 bytes"),
    ] {
        let error = text.parse::<Grant>().expect_err("invalid").to_string();
        assert!(error.starts_with("grants has") && error.contains(problem), "{error}");
    }
    let many = |count: usize| Grants::parse((0..count).map(|number| format!("read:{number}")));
    assert_eq!(
        [0, 1, GRANTS_MAX, GRANTS_MAX + 1].map(|count| many(count).is_ok()),
        [false, true, true, false]
    );
    assert_eq!(Grants::parse(["admin", "read", "admin:*"]).expect("valid").to_strings(), ["read", "admin"]);
}

#[test]
fn scopes_match_a_name_or_a_prefix() {
    let names = ["web", "web-1", "we", "Web"].map(service);
    for (grant, expected) in [
        ("read", [true; 4]),
        ("read:web", [true, false, false, false]),
        ("read:web*", [true, true, false, false]),
    ] {
        let scope = grant.parse::<Grant>().expect("valid").scope;
        assert_eq!(names.each_ref().map(|name| scope.matches(name)), expected, "{grant}");
    }
}

#[test]
fn token_names_and_hashes_are_checked() {
    assert_eq!(check_token_name("CI.deploy_2-a"), Ok(()));
    for name in ["", "root", "Anonymous", "registry", "-a", "a b", "a\0b", "é", &"a".repeat(65)] {
        check_token_name(name).expect_err(name);
    }
    let hex = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
    assert_eq!(TokenHash::of("abc").to_hex(), hex, "the example of FIPS 180-4");
    assert_eq!(TokenHash::from_hex(&hex.to_uppercase()), Ok(TokenHash::of("abc")));
    for text in [&hex[1..], &hex.replace('a', "g")] {
        TokenHash::from_hex(text).expect_err(text);
    }
}

#[test]
fn guard_needs_the_old_and_the_new_service() {
    let mut catalog = at_level_2();
    let script = ["register db/a", "register web/b", "register db/c", "status c maintenance", "expire 7 c@3"];
    script.into_iter().for_each(|line| drop(catalog.apply(7, &parse(line))));
    let drain = propose(Command::Drain { term: 7, id: id("a"), reg_rev: 1, ready: None });
    let settings =
        propose(Command::SetSettings { service: service("db"), change: SettingsChange::default() });
    let lines = [
        "register web/a",
        "register web/a if 0",
        "register db/b",
        "register db/new",
        "deregister a",
        "deregister a 9",
        "status a draining",
        // An instance that expired in maintenance keeps its id.
        "register web/c",
        "status c up",
        "deregister c",
        "expire 7 b@2",
        "level 3",
    ];
    let others = [
        drain,
        settings,
        join("p", Some("db")),
        join("p", None),
        create(&token("t", "s", 1), false),
        revoke("t"),
    ];
    let before = catalog.clone();
    for proposal in lines.map(parse).into_iter().chain(others) {
        let proposal = sent_by("web", &["web", "shop-*"], proposal);
        assert_eq!(catalog.apply(7, &proposal).outcome, FORBIDDEN, "{:?}", proposal.command);
        assert_eq!(catalog, before);
    }
    for line in
        ["register web/new", "register shop-1/b", "status b draining", "deregister b", "deregister zz"]
    {
        let applied = catalog.apply(7, &sent_by("web", &["web", "shop-*"], parse(line)));
        assert!(!matches!(applied.outcome, Outcome::Refused(_)), "{line}: {applied:?}");
        assert!(applied.events.iter().all(|event| event.cause.identity == "web"));
    }
}

#[test]
fn participant_belongs_to_the_identity_that_joined() {
    let mut catalog = at_level_2();
    let leave = || propose(Command::Leave { id: "p".into() });
    for (proposal, expected) in [
        (join("p", None), Outcome::Joined),
        (sent_by("one", &["*"], join("p", None)), Outcome::Joined),
        (sent_by("two", &["*"], join("p", None)), FORBIDDEN),
        (sent_by("two", &["*"], leave()), FORBIDDEN),
        (sent_by("one", &["*"], leave()), Outcome::Left { found: true }),
        (sent_by("two", &["web"], join("p", Some("web"))), Outcome::Joined),
        (sent_by("operator", &[], leave()), Outcome::Left { found: true }),
    ] {
        assert_eq!(catalog.apply(7, &proposal).outcome, expected, "{proposal:?}");
        catalog = restarted(&catalog);
    }
}

#[test]
fn retries_are_deduplicated_per_identity() {
    let mut catalog = at_level_2();
    let mut send = |identity: &str, line: &str| {
        catalog = restarted(&catalog);
        describe(&catalog.apply(7, &sent_by(identity, &[], parse(line))).outcome)
    };
    assert_eq!(send("one", "register web/a #c.1"), "registered 1..1");
    assert_eq!(send("two", "register web/a #c.1"), "registered 2..2");
    assert_eq!(send("", "register web/b #c.1"), "registered 3..3");
    // In a shared session, these would evict the first outcome.
    (2..40).for_each(|seq| drop(send("two", &format!("deregister zz #c.{seq}"))));
    assert_eq!(send("one", "register web/a #c.1"), "registered 1..1");
    assert_eq!(send("one", "register web/b #c.1"), "Refused(SequenceReused)");
}

#[test]
fn revoked_token_cannot_return() {
    let (old, new) = (token("ci", "old", 1), token("ci", "new", 2));
    let mut catalog = at_level_2();
    for (proposal, expected) in [
        (create(&old, false), Outcome::TokenCreated),
        (create(&old, true), Outcome::TokenCreated),
        (create(&new, true), Outcome::Refused(Refusal::TokenExists)),
        (create(&token("other", "old", 1), true), Outcome::Refused(Refusal::TokenExists)),
        (revoke("ci"), Outcome::TokenRevoked { found: true }),
        (revoke("ci"), Outcome::TokenRevoked { found: false }),
        (create(&old, false), Outcome::Refused(Refusal::Revoked)),
        (create(&token("renamed", "old", 5), true), Outcome::Refused(Refusal::Revoked)),
        (create(&new, false), Outcome::TokenCreated),
        (create(&old, true), Outcome::Refused(Refusal::Revoked)),
    ] {
        assert_eq!(catalog.apply(7, &proposal).outcome, expected, "{proposal:?}");
        catalog = restarted(&catalog);
    }
    let tokens = catalog.tokens();
    assert_eq!((tokens.find(&old.hash), tokens.find(&new.hash)), (None, Some(&new)));
    assert_eq!((catalog.revision(), tokens.version()), (0, 3));
}

#[test]
fn tokens_and_revocations_are_bounded() {
    let mut catalog = at_level_2();
    let base = Token { grants: Grants::parse(["read"]).expect("valid"), ..Token::clone(&token("", "", 0)) };
    let nth = |number: usize| {
        let (name, created_at_ms) = (format!("{number:05}"), 100 + number as u64);
        Arc::new(Token { hash: TokenHash::of(&name), name: name.into(), created_at_ms, ..base.clone() })
    };
    let fitting = (0..)
        .take_while(|number| catalog.apply(7, &create(&nth(*number), false)).outcome == Outcome::TokenCreated)
        .count();
    assert!((10_000..REVOKED_MAX).contains(&fitting), "{fitting}");
    assert_eq!(catalog.apply(7, &create(&nth(fitting), false)).outcome, Outcome::Refused(Refusal::Full));
    for number in 0..=REVOKED_MAX {
        catalog.apply(7, &create(&nth(number), false));
        assert_eq!(
            catalog.apply(7, &revoke(&nth(number).name)).outcome,
            Outcome::TokenRevoked { found: true }
        );
    }
    let mut catalog = restarted(&catalog);
    assert_eq!(catalog.tokens.revoked().1.count(), REVOKED_MAX);
    assert_eq!(
        catalog.apply(7, &create(&nth(0), true)).outcome,
        Outcome::Refused(Refusal::Revoked),
        "it was evicted"
    );
    assert_eq!(catalog.apply(7, &create(&token("later", "later", 101), true)).outcome, Outcome::TokenCreated);
    let slow_clock = create(&token("new", "new", 1), false);
    assert_eq!(catalog.apply(7, &slow_clock).outcome, Outcome::TokenCreated);
}

/// The identity and the item that it belongs to can be in different chunks.
#[test]
fn identities_survive_a_snapshot_of_many_chunks() {
    let mut catalog = at_level_2();
    for number in 0..300 {
        let proposal = parse(&format!("register web/{number} #c{number}.1"));
        catalog.apply(7, &sent_by(["", "one", "other"][number % 3], &[], proposal));
    }
    assert!(restarted(&catalog).to_chunks().len() > 5);
}

#[test]
fn hash_covers_identities() {
    for proposal in [parse("register web/a"), join("p", None)] {
        let hashes = ["", "one", "two"].map(|identity| {
            let mut catalog = at_level_2();
            catalog.apply(7, &sent_by(identity, &[], proposal.clone()));
            catalog.hash()
        });
        assert_eq!(BTreeSet::from(hashes).len(), 3);
    }
}

/// Also checks that every step changes the hash, which the snapshot contains.
#[test]
fn stored_bytes_of_level_2_are_read() {
    let numbered = |seq, proposal| Proposal { origin: Some(Origin { client: "c".into(), seq }), ..proposal };
    let proposals = [
        sent_by(ROOT, &[], create(&token("ci", "one", 1), false)),
        create(&token("old", "two", 2), true),
        revoke("old"),
        numbered(1, create(&token("old", "two", 2), true)),
        numbered(2, create(&token("ci", "three", 3), false)),
        sent_by("ci", &["web", "shop-*", "*"], parse("register web/a #c.1")),
        sent_by("ci", &["db"], parse("deregister a #c.2")),
        sent_by("ci", &[], parse("status a maintenance")),
        parse("expire 7 a@1"),
        sent_by("ci", &[], parse("register web/b")),
        sent_by("lb", &["*"], join("p", None)),
    ];
    let (mut catalog, mut frozen, mut hashes) = (at_level_2(), Vec::new(), BTreeSet::new());
    for proposal in proposals {
        let outcome = catalog.apply(7, &proposal).outcome;
        let (command, result) = (encode_proposal(&proposal), encode_outcome(&outcome));
        assert_eq!((decode_proposal(&command), decode_outcome(&result)), (Ok(proposal), Ok(outcome)));
        assert!(hashes.insert(restarted(&catalog).hash()));
        frozen.extend([hex(&command), hex(&result)]);
    }
    frozen.extend(catalog.to_chunks().iter().map(|chunk| hex(chunk)));
    assert_same_as_stored(include_str!("../golden_level_2.txt"), &frozen);
}

proptest! {
    #[test]
    fn decoding_level_2_never_panics(flip in any::<prop::sample::Index>(), bit in 0u8..8) {
        let proposal = sent_by("ci", &["web", "shop-*"], create(&token("ci", "one", 1), false));
        let mut damaged = encode_proposal(&proposal)[envelope::HEADER_BYTES..].to_vec();
        let at = flip.index(damaged.len());
        damaged[at] ^= 1 << bit;
        let _ = decode_proposal(&envelope::seal_bytes(Kind::COMMAND, 11, &damaged));
    }
}
