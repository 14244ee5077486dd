//! Tests of the power-loss ledger.

use expect_test::{Expect, expect};

use crate::checker::ledger::Ledger;
use crate::history::Entry;

/// Plays a script and asserts the violations. Each line is one of:
///
/// - `a 7 ack@3`: a write of 7 to key `a`, acknowledged at revision 3
/// - `a - ack@4 was` or `a - ack@4 not`: a deregistration that did or did not find the key
/// - `a 7 lost` or `a 7 refused`: a write with an unknown or failed outcome
/// - `shows R: a=7@3 ...`: a read of the whole catalog at revision R
#[track_caller]
fn check(script: &str, expected: Expect) {
    let mut ledger = Ledger::default();
    let mut wrong = Vec::new();
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(shown) = line.strip_prefix("shows ") {
            let (revision, entries) = shown.split_once(':').expect("shows R:");
            let entries: Vec<Entry> = entries.split_whitespace().map(entry).collect();
            wrong.extend(ledger.verify("node-1", revision.parse().expect("a revision"), &entries));
            continue;
        }
        let words: Vec<&str> = line.split_whitespace().collect();
        ledger.ask(words[0], words[1].parse().ok());
        match words[2] {
            "lost" => ledger.lost_track(),
            "refused" => ledger.refused(words[0]),
            ack => {
                let revision = ack.strip_prefix("ack@").expect("ack@R").parse().expect("a revision");
                ledger.ack(words[0], Some(revision), words.get(3).map(|word| *word == "was"));
            }
        }
    }
    expected.assert_eq(&wrong.join("\n"));
}

fn entry(text: &str) -> Entry {
    let (key, rest) = text.split_once('=').expect("key=value@revision");
    let (value, revision) = rest.split_once('@').expect("value@revision");
    let revision = revision.parse().expect("a revision");
    Entry(key.into(), value.parse().ok(), revision, revision)
}

#[test]
fn retained_writes_pass() {
    check("a 1 ack@1\nb 2 ack@2\nb - ack@3 was\na 3 ack@4\nshows 4: a=3@4\nshows 9: a=3@4", expect![""]);
}

#[test]
fn a_lost_registration_is_found() {
    check(
        "a 1 ack@1\nb 2 ack@2\nshows 2: b=2@2",
        expect!["node-1 has a as Nothing; the acknowledged state is Value { value: 1, mod_rev: Some(1) }"],
    );
}

#[test]
fn a_lost_overwrite_is_found() {
    check(
        "a 1 ack@1\na 2 ack@2\nshows 2: a=1@1",
        expect![
            "node-1 has a as Value { value: 1, mod_rev: Some(1) }; the acknowledged state is Value { value: 2, mod_rev: Some(2) }"
        ],
    );
}

#[test]
fn a_lost_deregistration_is_found() {
    check(
        "a 1 ack@1\na - ack@2 was\nshows 2: a=1@1",
        expect!["node-1 has a as Value { value: 1, mod_rev: Some(1) }; the acknowledged state is Nothing"],
    );
}

#[test]
fn changed_revision_is_found() {
    check(
        "a 1 ack@1\nshows 3: a=1@3",
        expect![
            "node-1 has a as Value { value: 1, mod_rev: Some(3) }; the acknowledged state is Value { value: 1, mod_rev: Some(1) }"
        ],
    );
}

#[test]
fn revision_regression_is_found() {
    check("a 1 ack@7\na - ack@8 was\nshows 7:", expect!["node-1 is at revision 7, but 8 was seen earlier"]);
}

#[test]
fn reused_revision_is_found() {
    check(
        "a 1 ack@7\nb 2 ack@5\nshows 7: a=1@7 b=2@5",
        expect!["b was written at revision 5, but 7 was seen earlier"],
    );
    check("a 1 ack@7\nb - ack@7 not\nshows 7: a=1@7", expect![""]);
}

#[test]
fn unrequested_key_is_found() {
    check("a 1 ack@1\nshows 2: a=1@1 z=9@2", expect!["node-1 has z, which no client requested"]);
}

#[test]
fn applied_failed_write_is_found() {
    check(
        "a 1 ack@1\na 2 refused\nshows 2: a=2@2",
        expect![
            "node-1 has a as Value { value: 2, mod_rev: Some(2) }; the acknowledged state is Value { value: 1, mod_rev: Some(1) }"
        ],
    );
}

#[test]
fn unknown_write_is_optional_but_never_reverts() {
    check("a 1 ack@1\na 2 lost\nshows 1: a=1@1", expect![""]);
    check("a 1 ack@1\na - lost\nshows 2:", expect![""]);
    check(
        "a 1 ack@1\na 2 lost\nshows 2: a=2@2\nshows 3: a=1@1",
        expect![
            "node-1 has a as Value { value: 1, mod_rev: Some(1) }; the acknowledged state is Value { value: 2, mod_rev: Some(2) }"
        ],
    );
}

#[test]
fn deregistration_that_misses_existing_key_is_found() {
    check(
        "a 1 ack@1\na - ack@1 not\nshows 1:",
        expect![[
            "a was Value { value: 1, mod_rev: Some(1) } before it was deregistered, but the response disagrees"
        ]],
    );
}
