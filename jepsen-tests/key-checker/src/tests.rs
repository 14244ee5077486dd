use crate::Outcome::{Failed, Found, Missing, Unknown, Wrote};
use crate::Request::{Get, Put, Swap};
use crate::workload::{decode, encode};
use crate::{Call, Change, Event, Hold, Outcome, Request, Update, check};

const DELETE: Request = Swap { expected: 2, from: Some(7), to: None };

fn call(invoked: u64, request: Request, outcome: Outcome) -> Event {
    Event::Call(Call { key: "k".into(), request, invoked, returned: invoked + 1, outcome })
}

fn changes(pairs: &[(u64, Option<u64>)]) -> Vec<Change> {
    pairs.iter().map(|&(revision, value)| Change { revision, key: "k".into(), value }).collect()
}

fn list(revision: u64, entries: &[(u64, Option<u64>)]) -> Event {
    Event::List { invoked: 100, revision, entries: changes(entries) }
}

fn update(revision: u64, reset: bool, pairs: &[(u64, Option<u64>)]) -> Event {
    Event::Update(Update { watcher: 1, revision, reset, changes: changes(pairs) })
}

fn hold(fence: u64, [invoked, acquired, until]: [u64; 3]) -> Event {
    Event::Hold(Hold { lock: "l".into(), fence, invoked, acquired, until, lost: false })
}

/// Returns the rules that `events` violate after the value 7 was written at revision 2.
fn rules(events: &[Event]) -> String {
    let events = [&[call(1, Put(7), Wrote(2))], events].concat();
    let mut rules: Vec<_> = check(&events).into_iter().map(|(rule, _)| rule).collect();
    rules.dedup();
    rules.join(" ")
}

#[test]
fn registers_must_be_linearizable() {
    let (old, new) = (Found { value: 7, revision: 2 }, Found { value: 8, revision: 3 });
    assert_eq!(rules(&[call(10, Get, Missing)]), "V1");
    assert_eq!(rules(&[call(10, Put(8), Wrote(3)), call(10, Get, old)]), "");
    assert_eq!(rules(&[call(10, Put(8), Wrote(3)), call(20, Get, old)]), "V1");
    assert_eq!(rules(&[call(10, Put(8), Unknown), call(20, Get, old), call(30, Get, new)]), "");
    assert_eq!(rules(&[call(10, Put(8), Unknown), call(20, Get, new), call(30, Get, old)]), "V1");
    assert_eq!(rules(&[call(10, DELETE, Unknown), call(20, Get, old), call(30, Get, Missing)]), "");
    let swap = |to| Swap { expected: 2, from: Some(7), to: Some(to) };
    assert_eq!(rules(&[call(10, swap(8), Wrote(3)), call(10, swap(9), Wrote(4))]), "V1");
}

#[test]
fn each_change_needs_one_call() {
    assert_eq!(rules(&[call(10, Put(8), Failed), list(3, &[(3, Some(8))])]), "V1");
    assert_eq!(rules(&[list(3, &[(3, Some(7))])]), "V1");
    assert_eq!(rules(&[update(3, false, &[(2, Some(7)), (3, None)])]), "V1");
}

#[test]
fn acknowledged_writes_must_be_listed() {
    assert_eq!(rules(&[list(5, &[(2, Some(7))])]), "");
    assert_eq!(rules(&[list(5, &[])]), "V2");
    assert_eq!(rules(&[list(1, &[])]), "V2");
    assert_eq!(rules(&[call(10, DELETE, Unknown), list(5, &[])]), "");
    assert_eq!(rules(&[call(10, DELETE, Wrote(3)), list(5, &[(2, Some(7))])]), "V2");
    assert_eq!(rules(&[call(10, Put(8), Wrote(2))]), "V2");
}

#[test]
fn watches_must_have_each_change_once_and_in_order() {
    let (put, delete) = ((2, Some(7)), (3, None));
    let watch = |updates: &[Event]| rules(&[&[call(10, DELETE, Wrote(3))], updates].concat());
    assert_eq!(watch(&[update(2, true, &[put]), update(4, false, &[delete])]), "");
    assert_eq!(watch(&[update(1, true, &[]), update(4, true, &[])]), "");
    assert_eq!(watch(&[update(4, false, &[put])]), "V3");
    assert_eq!(watch(&[update(4, false, &[delete, put])]), "V3");
    assert_eq!(watch(&[update(2, false, &[put]), update(4, false, &[put, delete])]), "V3");
    assert_eq!(watch(&[update(4, true, &[]), update(2, true, &[put])]), "V3");
    assert_eq!(watch(&[update(4, true, &[put])]), "V3");
}

#[test]
fn locks_must_be_exclusive_and_fenced() {
    let after_first = |events: &[Event]| rules(&[&[hold(5, [1, 10, 20])], events].concat());
    assert_eq!(after_first(&[hold(6, [1, 20, 30])]), "");
    assert_eq!(after_first(&[hold(6, [1, 15, 30])]), "V5");
    assert_eq!(after_first(&[hold(6, [1, 15, 30]), Event::WrongClockSpeed(5..12)]), "");
    assert_eq!(after_first(&[hold(5, [1, 25, 30])]), "V4");
    assert_eq!(after_first(&[hold(4, [1, 25, 30])]), "V4");
    // The grant arrived after the session's deadline.
    assert_eq!(after_first(&[hold(4, [1, 15, 8])]), "");
    assert_eq!(after_first(&[hold(4, [12, 15, 8])]), "V4");
    let write = |invoked| Event::FencedWrite { lock: "l".into(), fence: 4, invoked };
    assert_eq!(after_first(&[write(9)]), "");
    assert_eq!(after_first(&[write(11)]), "V4");
}

#[test]
fn damaged_values_do_not_decode() {
    let mut large = encode(23);
    assert_eq!((decode(&encode(1)), decode(&large)), (1, 23));
    large[8..].rotate_left(24 << 10);
    assert_eq!((decode(&large), decode(&[])), (u64::MAX, u64::MAX));
}
