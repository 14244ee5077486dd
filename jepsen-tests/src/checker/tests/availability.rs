use expect_test::{Expect, expect};

use super::script::Script;
use crate::checker::analyze;
use crate::history::Coverage;

/// Checks a script with a required success rate of 20%.
#[track_caller]
fn check(script: &str, expected: Expect) {
    let story = Script::with_coverage(script, Coverage { ok_percent_min: 20, ..Coverage::default() });
    let report = analyze(&story.history, &story.transcripts, &[]).expect("scripts are well-formed");
    let lines: Vec<String> = report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn c1_most_calls_succeed_while_a_majority_is_up() {
    let refused_by = |asked: &str, nodes: &str, from: u64| {
        let calls =
            (from..from + 600).map(|at| format!("{at}..{} register web-1 {at} {asked} = fail\n", at + 1));
        format!(
            "
            0..1 register web-1 1 = 1
            1000 cut some 1 {nodes} node-1>node-2 led node-1 installed
            {}
            4000 cut some 1 {nodes} node-1>node-2 led node-1 healed
            ",
            calls.collect::<String>()
        )
    };
    let refused = |nodes: &str, from: u64| refused_by("", nodes, from);
    check(
        &refused("node-1", 3100),
        expect!["C1: 0 of 600 calls succeeded while a majority was up, under 20 %"],
    );
    // Calls bound to the partitioned node do not count.
    check(&refused_by("on node-1", "node-1", 3100), expect![[""]]);
    check(
        &refused_by("on node-2", "node-1", 3100),
        expect!["C1: 0 of 600 calls succeeded while a majority was up, under 20 %"],
    );
    check(
        &refused("node-1", 3100).replace("cut", "jump"),
        expect!["C1: 0 of 600 calls succeeded while a majority was up, under 20 %"],
    );
    // Calls may fail without a majority, and during the election.
    check(&refused("node-1 node-2", 3100), expect![[""]]);
    check(&refused("node-1", 1100), expect![[""]]);
}

#[test]
fn c1_majority_keeps_writing() {
    let paused = |faults: &str, again: u64| {
        let tried = (0..12).map(|nth| format!("{}..? register web-1 {}\n", 1100 + 300 * nth, 10 + nth));
        format!(
            "
            0..1 register web-1 1 = 1
            1000 {faults} installed
            {}
            {again}..{} register web-2 2 = 2
            ",
            tried.collect::<String>(),
            again + 10
        )
    };
    check(&paused("kill leader 1 node-1 led node-1", 2300), expect![[""]]);
    check(
        &paused("kill leader 1 node-1 led node-1", 5100),
        expect!["C1: no write succeeded from 1 ms for 5109 ms"],
    );
    // Writes may pause without a majority or with a slow leader, and each lost leader extends the limit.
    check(&paused("kill majority 1 node-1 node-2 led node-1", 5100), expect![[""]]);
    check(&paused("narrow leader 1 node-1 led node-1", 5100), expect![[""]]);
    // Wall clock faults, duplicated packets and reordered packets do not extend the limit.
    for fault in ["jump", "duplicate", "reorder"] {
        check(
            &paused(&format!("{fault} all 1 node-1 node-2 node-3 led node-1"), 5100),
            expect!["C1: no write succeeded from 1 ms for 5109 ms"],
        );
    }
    check(&paused("lose all 1 node-1 node-2 node-3 led node-1", 5100), expect![[""]]);
    let twice = "kill leader 1 node-1 led node-1 installed
        2500 kill leader 1 node-1 led node-1 healed
        3000 kill leader 2 node-2 led node-2";
    check(&paused(twice, 5100), expect![[""]]);
    check(&paused(twice, 10_100), expect!["C1: no write succeeded from 1 ms for 10109 ms"]);
}

#[test]
fn c1_write_may_succeed_just_after_fault_is_recorded() {
    check(
        "
        0..1 register web-1 1 = 1
        1000 kill leader 1 node-1 led node-1 installed
        1100..1101 register web-1 2 = 2
        2500 kill leader 1 node-1 led node-1 healed
        3000 kill leader 2 node-2 led node-2 installed
        4000..? register web-1 10
        4500..? register web-1 11
        5000..? register web-1 12
        9000..9010 register web-2 3 = 3
        ",
        expect![[""]],
    );
}

#[test]
fn c1_machine_stall_is_not_an_outage() {
    check(
        "
        0..1 register web-1 1 = 1
        10..? register web-1 10
        11..? register web-1 11
        12..? register web-1 12
        9000..9010 register web-2 2 = 2
        ",
        expect![[""]],
    );
}

#[test]
fn c1_writes_resume_soon_after_outage() {
    let back = |again: u64| {
        let tried = (0..18).map(|nth| format!("{}..? register web-1 {}\n", 4100 + 500 * nth, 10 + nth));
        format!(
            "
            0..1 register web-1 1 = 1
            1000 kill all 1 node-1 node-2 node-3 led node-1 installed
            4000 kill all 1 node-1 node-2 node-3 led node-1 healed
            {}
            {again}..{} register web-2 2 = 2
            ",
            tried.collect::<String>(),
            again + 10
        )
    };
    check(&back(13_900), expect![[""]]);
    check(&back(14_100), expect!["C1: no write succeeded from 9000 ms for 5110 ms"]);
}

#[test]
fn c3_final_calls_must_succeed() {
    check(
        "
        1..2 register final-1 10 by c on node-1 final = 1
        3..4 list * by c on node-1 final = fail
        ",
        expect!["C3: the final call at line 2 failed: no outcome"],
    );
    // A successful retry is only a missed deadline.
    check(
        "
        1..2 register final-1 10 by c on node-1 final = fail
        3..4 register final-2 11 by c on node-1 final = 1
        5..6 list * by c on node-1 final = final-2:11@1/1 at 1
        ",
        expect!["C2: the final call at line 0 failed: no outcome"],
    );
}

#[test]
fn c2_nodes_are_ready_soon_after_last_fault() {
    let asked = |at: u64| {
        format!(
            "
            1000 kill all 1 node-1 node-2 node-3 led node-1 installed
            2000 kill all 1 node-1 node-2 node-3 led node-1 healed
            {at}..{} register final-1 10 by c on node-1 final = 1
            ",
            at + 1
        )
    };
    check(&asked(14_000), expect![[""]]);
    check(&asked(14_001), expect!["C2: all nodes were ready only 12001 ms after the last fault"]);
}

/// Builds a script in which a client that can fail over writes ten times per second. `served` selects the writes that
/// succeed.
fn lasting(fault: &str, served: impl Fn(u64) -> bool) -> String {
    let write = |nth: u64| {
        let (at, value) = (100 * nth, nth + 10);
        let outcome = if served(at) { (nth + 1).to_string() } else { "fail".into() };
        format!("{at}..{} register web-1 {value} = {outcome}\n", at + 1)
    };
    let writes: String = (0..130).map(write).collect();
    format!("{writes}\n1000 {fault} installed\n11000 {fault} healed\n")
}

#[test]
fn c2_majority_serves_during_long_fault() {
    // The leader is not replaced until the fault is healed.
    let never = |at: u64| !(1_000..11_000).contains(&at);
    for fault in ["cut leader 1 node-1 node-1>node-2 led node-1", "hang-sync leader 1 node-1 led node-1"] {
        check(&lasting(fault, |at| !(1_000..5_900).contains(&at)), expect![[""]]);
        check(
            &lasting(fault, never),
            expect![[r#"
                C1: no write succeeded from 901 ms for 10100 ms
                C2: no write succeeded from 1000 ms for 5 s
                C2: 0 of 50 calls succeeded more than 5 s into the fault at 1000 ms, although a majority was healthy"#]],
        );
    }
    // In a ring, every node reaches a majority.
    let ring = "ring all 1 node-1 node-2 node-3 node-1>node-3 led node-1";
    check(
        &lasting(ring, |at| !(6_500..11_000).contains(&at)),
        expect![
            "C2: 5 of 50 calls succeeded more than 5 s into the fault at 1000 ms, although a majority was healthy"
        ],
    );
    // Calls may fail without a majority, or with a slow leader.
    check(&lasting("cut half 1 node-1 node-2 node-1>node-3 led node-1", never), expect![[""]]);
    check(&lasting("narrow leader 1 node-1 node-1>node-2 led node-1", never), expect![[""]]);
}
