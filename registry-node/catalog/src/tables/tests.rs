use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use proptest::{prelude::*, test_runner::RngSeed};

use super::*;
use crate::{
    Command, Guard, Origin, Outcome, Proposal, ServiceName, decode_outcome, decode_proposal, encode_outcome,
    encode_proposal,
};

fn catalog() -> Catalog {
    let mut catalog = Catalog::default();
    catalog.apply(1, &Proposal::new(Command::SetFeatureLevel { level: 4 }, Arc::default()));
    catalog
}

fn proposal(table: Table, writes: Vec<RowWrite>) -> Proposal {
    Proposal::new(Command::WriteRows { table, writes }, Arc::default())
}

/// Applies a proposal, and checks that it and its outcome survive their encodings.
fn apply(catalog: &mut Catalog, proposal: &Proposal) -> Outcome {
    assert_eq!(decode_proposal(&encode_proposal(proposal)).unwrap(), *proposal);
    let outcome = catalog.apply(1, proposal).outcome;
    assert_eq!(decode_outcome(&encode_outcome(&outcome)).unwrap(), outcome);
    outcome
}

fn put(key: &str, value: &str) -> RowWrite {
    RowWrite::put(key, value.as_bytes())
}

fn written(revision: u64, mod_revs: &[u64]) -> Outcome {
    Outcome::RowsWritten(Written { revision, mod_revs: mod_revs.to_vec() })
}

#[test]
fn writes_apply_together_or_not_at_all() {
    let mut catalog = catalog();
    let changed = |write, current| Outcome::Refused(Refusal::RowChanged { write, current });
    for (writes, outcome) in [
        (vec![put("a", "1").expecting(0), put("b", "1")], written(2, &[1, 2])),
        (vec![put("c", "1"), put("a", "2").expecting(0)], changed(1, 1)),
        (vec![put("c", "1"), RowWrite::check("b", 1)], changed(1, 2)),
        (vec![put("a", "1"), RowWrite::delete("c")], written(2, &[1, 0])),
        (vec![RowWrite::delete("a").expecting(1), RowWrite::check("b", 2)], written(3, &[0, 2])),
        (vec![put("a", "1").expecting(1)], changed(0, 0)),
    ] {
        assert_eq!(apply(&mut catalog, &proposal(Table::Hosts, writes.clone())), outcome, "{writes:?}");
    }
    let keys: Vec<&str> = catalog.table(Table::Hosts).with_prefix("").map(|(key, _)| &**key).collect();
    assert_eq!(keys, ["b"]);
    assert_eq!((catalog.revision(), catalog.table(Table::Routes).revision()), (0, 0));
}

#[test]
fn retry_gets_the_first_outcome() {
    let mut catalog = catalog();
    let origin = Some(Origin { client: "c".into(), seq: 1 });
    let create = Proposal { origin, ..proposal(Table::Certificates, vec![put("a", "1").expecting(0)]) };
    assert_eq!(apply(&mut catalog, &create), written(1, &[1]));
    let mut restored = Catalog::from_chunks(catalog.to_chunks()).unwrap();
    assert_eq!(apply(&mut restored, &create), written(1, &[1]));
}

#[test]
fn guard_allows_only_the_rows_of_its_services() {
    for (table, key, allowed) in [
        (Table::Pauses, "web", true),
        (Table::Deploys, "web\t1", true),
        (Table::Deploys, "web2\t1", false),
        (Table::Hosts, "web", false),
    ] {
        let guard = Some(Guard::only(ServiceName::new("web").unwrap()));
        let outcome = apply(&mut catalog(), &Proposal { guard, ..proposal(table, vec![put(key, "")]) });
        assert_eq!(outcome != Outcome::Refused(Refusal::Forbidden), allowed, "{table} {key}");
    }
}

#[test]
fn full_table_accepts_only_writes_that_fit() {
    let Limits { rows, value_bytes, total_bytes } = Table::Pauses.limits();
    for (value_bytes, fitting) in [(0, rows), (value_bytes, total_bytes / (value_bytes + 5))] {
        let (mut catalog, value) = (catalog(), vec![0; value_bytes]);
        let row = |number: usize| RowWrite::put(format!("{number:05}"), value.clone());
        catalog.write_rows(Table::Pauses, &(0..fitting).map(row).collect::<Vec<_>>()).unwrap();
        assert_eq!(catalog.write_rows(Table::Pauses, &[row(fitting)]), Err(Refusal::Full));
        catalog.write_rows(Table::Pauses, &[row(fitting), RowWrite::delete("00000")]).unwrap();
    }
    let long = RowWrite::put("web", vec![0; value_bytes + 1]);
    assert_eq!(catalog().write_rows(Table::Pauses, &[long]), Err(Refusal::Full));
}

#[test]
fn invalid_writes_name_their_problem() {
    let large = |key: &str| RowWrite::put(key, vec![0; 20 << 10]);
    for (table, writes, problem) in [
        (Table::Hosts, vec![put("", "")], "key has 0 bytes"),
        (Table::Routes, vec![put("\tx", "")], "the name of a service"),
        (Table::Hosts, vec![put("a", ""), RowWrite::delete("a")], "in two writes"),
        (Table::Pauses, vec![large("a")], "at most 8192"),
        (Table::Certificates, vec![large("a"), large("b")], "split them"),
    ] {
        let error = validate(table, &writes).unwrap_err().to_string();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn hash_covers_values_and_deletions() {
    let after = |writes: &[RowWrite]| {
        let mut catalog = catalog();
        writes.iter().for_each(|write| drop(catalog.write_rows(Table::Hosts, std::slice::from_ref(write))));
        catalog.hash()
    };
    let [a, b] = ["a", "b"].map(|key| after(&[put(key, "1"), RowWrite::delete(key)]));
    let hashes = BTreeSet::from([after(&[]), after(&[put("a", "1")]), after(&[put("a", "2")]), a, b]);
    assert_eq!(hashes.len(), 5);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 64, ..ProptestConfig::default() })]

    /// The follower reads small pages from nodes that lag by different amounts, while the table changes.
    #[test]
    fn follower_has_exactly_the_table_after_a_last_page(
        steps in prop::collection::vec((0..12_u8, prop::option::of(0..3_u8), 0..4_usize, 0..6_u8), 1..150),
    ) {
        let mut states = vec![catalog()];
        let (mut rows, mut cursor) = (BTreeMap::new(), None::<Cursor>);
        for (key, value, lag, reads) in steps {
            let (mut next, key) = (states[states.len() - 1].clone(), format!("k{key}"));
            let write = value.map_or(RowWrite::delete(&*key), |value| RowWrite::put(&*key, [value]));
            next.write_rows(Table::Hosts, &[write]).unwrap();
            states.push(next);
            let table = states[states.len().saturating_sub(1 + lag)].table(Table::Hosts);
            if reads > 1 || cursor.is_some_and(|at| at.seen > table.revision()) {
                continue;
            }
            let page = table.page(cursor, |key| !key.starts_with("k1"), 100);
            if page.reset {
                rows.clear();
            }
            for Change { key, value, .. } in page.changes {
                match value {
                    Some(value) => rows.insert(key, value),
                    None => rows.remove(&key),
                };
            }
            cursor = Some(page.cursor);
            if !page.more {
                let visible = table.with_prefix("").filter(|(key, _)| !key.starts_with("k1"));
                let expected: BTreeMap<_, _> = visible.map(|(key, row)| (key.clone(), row.value.clone())).collect();
                prop_assert_eq!(&rows, &expected);
            }
        }
        let last = states.pop().unwrap();
        prop_assert_eq!(Catalog::from_chunks(last.to_chunks()).unwrap(), last);
    }
}

#[test]
fn follower_starts_again_only_after_a_forgotten_deletion() {
    let mut catalog = catalog();
    let cursor = Some(catalog.table(Table::Hosts).page(None, |_| true, 100).cursor);
    for deletions in 1..=DELETIONS_MAX + 1 {
        catalog.write_rows(Table::Hosts, &[put("a", "")]).unwrap();
        catalog.write_rows(Table::Hosts, &[RowWrite::delete("a")]).unwrap();
        assert_eq!(catalog.table(Table::Hosts).page(cursor, |_| true, 100).reset, deletions > DELETIONS_MAX);
    }
}
