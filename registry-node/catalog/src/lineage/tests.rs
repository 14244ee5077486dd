use super::{Relation::*, *};
use crate::{
    Proposal, decode_outcome, decode_proposal, encode_outcome, encode_proposal,
    keys::{KeyCommand, SessionSpec},
    tables::Table,
};

fn apply(catalog: &mut Catalog, term: u64, at_ms: u64, command: Command) -> Outcome {
    let proposal = Proposal::new(command, Arc::new(Provenance { at_ms, ..Provenance::default() }));
    assert_eq!(decode_proposal(&encode_proposal(&proposal)).unwrap(), proposal);
    let outcome = catalog.apply(term, &proposal).outcome;
    assert_eq!(decode_outcome(&encode_outcome(&outcome)).unwrap(), outcome);
    assert_eq!(Catalog::from_chunks(catalog.chunks()).unwrap(), *catalog);
    outcome
}

/// Applies a proposal that changes nothing else, and returns the position after it.
fn write(catalog: &mut Catalog, term: u64, at_ms: u64) -> Position {
    apply(catalog, term, at_ms, Command::Leave { id: "absent".into() });
    catalog.lineage().position().unwrap()
}

fn change(catalog: &mut Catalog, command: LineageCommand) -> bool {
    apply(catalog, 2, 0, Command::Lineage(command)) == Outcome::Lineage { changed: true }
}

fn at_level(level: u32) -> Catalog {
    let mut catalog = Catalog::default();
    apply(&mut catalog, 1, 0, Command::SetFeatureLevel { level });
    catalog
}

fn evidence(leadership: Option<u64>) -> LineageCommand {
    LineageCommand::RecordRollback { leadership, witness: "node 3".into(), now_us: 5 * REVISION_GAP }
}

#[test]
fn copy_from_the_middle_of_a_leadership_loses_the_later_positions() {
    let mut original = at_level(8);
    let shared = write(&mut original, 1, 1);
    let mut copy = original.clone();
    let same_leadership = write(&mut original, 1, 2);
    let next_term = write(&mut original, 2, 3);
    let later_term = write(&mut original, 3, 4);
    let relations = |copy: &Catalog| {
        [shared, same_leadership, next_term, later_term].map(|it| copy.lineage().relation(it))
    };
    assert_eq!(relations(&original), [Included; 4]);
    assert_eq!(relations(&copy), [Included, Ahead, Ahead, Ahead]);
    // The copy uses term 2 again, and a client's write precedes the leader's random id.
    let own = write(&mut copy, 2, 5);
    assert_eq!(relations(&copy), [Included, Lost, Lost, Ahead]);
    assert_eq!(original.lineage().relation(own), Lost);
    (6..9).for_each(|at_ms| _ = write(&mut copy, 2, at_ms));
    assert_eq!(relations(&copy), [Included, Lost, Lost, Lost]);
}

#[test]
fn random_id_separates_histories_with_the_same_term_and_time() {
    let [one, other] = [1, 2].map(|random| {
        let mut catalog = at_level(8);
        assert!(change(&mut catalog, LineageCommand::Begin { random }));
        catalog
    });
    assert_eq!(one.lineage().relation(other.lineage().position().unwrap()), Lost);
    assert_ne!(one.hash(), other.hash());
}

#[test]
fn old_leaderships_are_forgotten() {
    let mut catalog = at_level(8);
    let (first, second) = (write(&mut catalog, 1, 0), write(&mut catalog, 2, 0));
    for term in 3..=LEADERSHIPS_MAX as u64 + 1 {
        catalog.apply(term, &Proposal::new(Command::Leave { id: "absent".into() }, Arc::default()));
    }
    assert_eq!([first, second].map(|it| catalog.lineage().relation(it)), [Forgotten, Included]);
}

#[test]
fn rollback_is_recorded_once_and_skips_the_lost_numbers() {
    let mut catalog = at_level(8);
    let spec = SessionSpec { ttl_ms: 10_000, native: true, ..SessionSpec::default() };
    apply(&mut catalog, 1, 0, KeyCommand::CreateSession { id: "s".into(), spec }.into());
    let before = catalog.lineage().position().unwrap();
    assert!(!change(&mut catalog, evidence(Some(u64::MAX))), "no history has got that far");
    assert!(change(&mut catalog, evidence(Some(7))));
    let revisions =
        [catalog.revision(), catalog.settings().revision(), catalog.table(Table::Routes).revision()];
    assert_eq!(revisions, [REVISION_GAP; 3]);
    assert!(catalog.keys().revision() > 5 * REVISION_GAP);
    assert_eq!(catalog.keys().session_count(), 0);
    assert!(catalog.keys().recovery_wait().is_some());
    assert_eq!(catalog.lineage().relation(before), Included);

    assert!(!change(&mut catalog, evidence(None)));
    assert!(change(&mut catalog, LineageCommand::ClearAlarm));
    assert!(!change(&mut catalog, LineageCommand::ClearAlarm));
    assert!(!change(&mut catalog, evidence(Some(9))), "a late witness saw the same rollback");
    assert_eq!((catalog.lineage().alarm(), catalog.revision()), (None, REVISION_GAP));

    let current = catalog.lineage().position().unwrap().leadership;
    assert!(change(&mut catalog, evidence(Some(current))));
    assert!(catalog.lineage().alarm().is_some());
}

#[test]
fn lower_level_has_no_position_but_remembers_a_recovery() {
    let mut catalog = at_level(7);
    assert_eq!((catalog.lineage().position(), catalog.lineage().hash()), (None, 0));
    catalog.descend_from("first");
    catalog.descend_from("second");
    let catalog = Catalog::from_chunks(catalog.chunks()).unwrap();
    let found = ["first", "second", "other"].map(|id| catalog.lineage().descends_from(id));
    assert_eq!(found, [true, true, false]);
}

#[test]
fn position_is_read_from_its_text() {
    let position = write(&mut at_level(8), 1, 0);
    assert_eq!(Position::parse(&position.to_string()), Some(position));
    assert_eq!(["", "1-2", "1-x-3", "1-2-3-4"].map(Position::parse), [None; 4]);
}

/// The encodings and the hash are frozen.
#[test]
fn encoding_is_unchanged() {
    let mut catalog = at_level(8);
    catalog.descend_from("old");
    change(&mut catalog, LineageCommand::Begin { random: 7 });
    change(&mut catalog, evidence(Some(1)));
    let commands = [LineageCommand::Begin { random: 7 }, evidence(Some(1)), LineageCommand::ClearAlarm];
    let digests = commands.map(|command| command_digest(&Command::Lineage(command), None));
    let shown = format!("{digests:016x?} {:016x}", catalog.lineage().hash());
    expect_test::expect!["[9830bd53e3698404, a60ebd92ad624d7b, f9b69c38911cd5d2] fff840cf4289d157"]
        .assert_eq(&shown);
}
