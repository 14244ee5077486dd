//! Tests of resolving unknown writes from the Raft logs when no watcher covers them.

use expect_test::{Expect, expect};

use super::nodes::log;
use super::script::Script;
use crate::checker::log::Log;
use crate::checker::{Findings, linear};

/// The value 20 is read after 30, and its write has an unknown outcome.
const SCRIPT: &str = "
    1..3 register cas-1 10 = 1
    4..? register cas-1 20
    5..8 register cas-1 30 = 3
    9..10 read cas-1 = 30@3/3 at 3
    11..12 read cas-1 = 20@4/4 at 4
";

#[track_caller]
fn check(node: &str, expected: Expect) {
    check_within(linear::STEPS_MAX, SCRIPT, node, expected);
}

#[track_caller]
fn check_within(steps_max: u64, story: &str, node: &str, expected: Expect) {
    let calls = Script::parse(story).history.calls().expect("well-formed");
    let mut findings = Findings::default();
    linear::check(&calls, &Log::default(), &[log("node-1", node)], steps_max, &mut findings);
    let lines: Vec<String> = findings.list().iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn unresolved_write_may_apply_at_any_time() {
    check("", expect![[""]]);
    check("7 1 1 cas-1 10 1\n 8 1 2 cas-1 30 2", expect![[""]]);
}

#[test]
fn write_absent_from_complete_logs_never_applied() {
    check(
        "0 1 0 blank\n 1 1 1 cas-1 10 1\n 2 1 2 cas-1 30 2",
        expect!["S2: the 4 calls of cas-1 are not linearizable"],
    );
}

#[test]
fn log_order_bounds_time_of_unknown_write() {
    check(
        "0 1 0 blank\n 1 1 1 cas-1 10 1\n 2 1 2 cas-1 20 2\n 3 1 3 cas-1 30 3",
        expect!["S2: the 5 calls of cas-1 are not linearizable"],
    );
    check("0 1 0 blank\n 1 1 1 cas-1 10 1\n 2 1 2 cas-1 30 2\n 3 1 3 cas-1 20 3", expect![[""]]);
    // The write of 30 was acknowledged before its duplicate was logged.
    check(
        "0 1 0 blank\n 1 1 1 cas-1 10 1\n 2 1 2 cas-1 30 2\n 3 1 3 cas-1 20 3\n 4 1 3 cas-1 30 2 again",
        expect![[""]],
    );
}

/// Any of the writes may be the last and none explains the read, so there are too many orders to try.
#[test]
fn exhausted_search_budget_is_a_violation() {
    let unknown: String = (1..=20).map(|value| format!("0..? register cas-1 {value}\n")).collect();
    let story = format!("{unknown}1..2 read cas-1 = 99@1/1 at 1");
    check_within(
        1_000,
        &story,
        "",
        expect!["S2: the linearizability search over the 21 calls of cas-1 exceeded 1000 steps"],
    );
}
