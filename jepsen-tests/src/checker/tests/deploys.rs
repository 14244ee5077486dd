//! Valid and invalid records of a deploy test.

use crate::checker::Findings;
use crate::checker::deploys::{check, missed};
use crate::deploy_log::{Change, Drain, Event, Request, State};

const MS: u64 = 1_000_000;

fn strings(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Three ready instances with `reg_rev` 1 to 3 and a `minReady` of 2, followed by `events`.
fn run(events: Vec<Event>) -> Vec<Event> {
    let mut all = vec![
        Event::Setup { min_ready: 2, balancers: strings(&["lb-1", "lb-2"]) },
        snapshot(&["a", "b", "c"]),
    ];
    all.extend((1..=3).map(|reg_rev| Event::Ready { reg_rev }));
    all.extend(events);
    all
}

fn snapshot(up: &[&str]) -> Event {
    Event::Snapshot { up: strings(up) }
}

fn request(instance: &str, balancer: &str, arrived_ms: u64, ended_ms: u64) -> Event {
    let (instance, balancer) = (instance.to_owned(), balancer.to_owned());
    Event::Request(Request { instance, balancer, arrived: arrived_ms * MS, ended: ended_ms * MS })
}

/// A drain of `a` that is confirmed at 100 ms and followed by a restart at 200 ms.
fn drain(lost: &[&str], waited_for_budget: bool) -> Event {
    let (instance, lost) = ("a".to_owned(), strings(lost));
    Event::Drain(Drain { instance, waited_for_budget, lost, confirmed: 100 * MS, restarted: 200 * MS })
}

fn change(revision: u64, instance: &str, reg_rev: u64, state: State) -> Event {
    Event::Change(Change { revision, instance: instance.to_owned(), reg_rev, state })
}

fn violations(events: Vec<Event>) -> String {
    let mut findings = Findings::default();
    check(&run(events), &mut findings);
    let lines: Vec<String> = findings.list().iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    lines.join("\n")
}

fn missed_coverage(events: Vec<Event>) -> Vec<String> {
    let events = run(events);
    missed(&events, check(&events, &mut Findings::default()))
}

#[test]
fn requests_outside_a_drain_or_to_other_instances_are_valid() {
    let events = vec![
        request("a", "lb-1", 10, 99),
        request("b", "lb-1", 150, 160),
        drain(&[], false),
        request("a", "lb-1", 201, 210),
    ];
    assert_eq!(violations(events), "");
}

#[test]
fn a_request_that_overlaps_a_confirmed_drain_violates_p1() {
    for (arrived, ended) in [(150, 160), (90, 110), (190, 210), (90, 210)] {
        let expected = format!(
            "P1: a served a request from lb-1 between {arrived} ms and {ended} ms, \
             but its drain was confirmed at 100 ms"
        );
        assert_eq!(violations(vec![request("a", "lb-1", arrived, ended), drain(&[], false)]), expected);
    }
}

#[test]
fn only_a_lost_balancer_may_send_requests_after_a_drain() {
    assert_eq!(violations(vec![drain(&["lb-1"], false), request("a", "lb-1", 150, 160)]), "");
    assert!(violations(vec![drain(&["lb-1"], false), request("a", "lb-2", 150, 160)]).starts_with("P1"));
}

#[test]
fn a_rolling_restart_is_valid() {
    let events = vec![
        change(4, "a", 1, State::Draining),
        change(5, "a", 5, State::Up),
        change(6, "b", 2, State::Draining),
    ];
    assert_eq!(violations(events), "");
}

#[test]
fn a_drain_below_min_ready_violates_p2() {
    let events = vec![change(4, "a", 1, State::Draining), change(5, "b", 2, State::Draining)];
    assert_eq!(violations(events), "P2: the drain of b at revision 5 left 1 up, but minReady is 2");
}

#[test]
fn removals_and_drains_of_instances_that_are_not_ready_are_not_guarded() {
    let events = vec![
        change(4, "a", 4, State::Up),
        change(5, "b", 2, State::Draining),
        change(6, "a", 4, State::Draining),
        change(7, "c", 3, State::Other),
    ];
    assert_eq!(violations(events), "");
}

#[test]
fn a_snapshot_replaces_the_catalog() {
    let (first, second) = (change(4, "a", 1, State::Draining), change(9, "b", 2, State::Draining));
    assert_eq!(violations(vec![first, snapshot(&["a", "b", "c"]), second.clone()]), "");
    assert!(violations(vec![snapshot(&["b", "c"]), second]).starts_with("P2"));
}

#[test]
fn a_run_needs_drains_requests_and_a_budget_wait() {
    let expected = [
        "0 confirmed drains, under 5",
        "0 drains of ready instances in the watch, under 5",
        "0 drains waited for minReady, under 1",
        "0 requests from lb-1, under 50",
        "0 requests from lb-2, under 50",
    ];
    assert_eq!(missed_coverage(Vec::new()), expected);

    let mut events = Vec::new();
    for reg_rev in [10, 20, 30, 40, 50] {
        events.push(change(reg_rev, "a", reg_rev, State::Up));
        events.push(Event::Ready { reg_rev });
        events.push(change(reg_rev + 1, "a", reg_rev, State::Draining));
        events.push(drain(&[], false));
    }
    events.extend((0..50).flat_map(|_| [request("b", "lb-1", 1, 2), request("b", "lb-2", 1, 2)]));
    assert_eq!(missed_coverage(events.clone()), ["0 drains waited for minReady, under 1"]);
    events.push(drain(&[], true));
    assert!(missed_coverage(events).is_empty());
}
