use expect_test::{Expect, expect};

use super::script::Script;
use crate::checker::Report;
use crate::history::{CheckedCounts, Coverage, F};

#[track_caller]
fn check(script: &str, expected: Expect) {
    let gates = Coverage {
        faults: vec!["kill-leader".into(), "pause-one".into()],
        lasting: None,
        calls_per_second_min: 2,
        unknown_percent_max: 10,
        ok_percent_min: 50,
        majority_calls_min: 0,
        calls: vec![F::Register, F::Renew],
        uncovered_percent_max: 100,
        judged_min: CheckedCounts::default(),
        final_reads: true,
    };
    let story = Script::with_coverage(script, gates);
    let report =
        crate::checker::analyze(&story.history, &story.transcripts, &[]).expect("scripts are well-formed");
    expected.assert_eq(&report.gates.join("\n"));
}

#[test]
fn idle_run_misses_coverage() {
    check(
        "0..1 register web-1 10 = fail",
        expect![[r#"
        kill-leader was not installed and healed
        pause-one was not installed and healed
        no register succeeded
        no renew succeeded
        0 acknowledged calls per second before the first fault, under 2
        node-1 served no final read of the whole catalog
        node-2 served no final read of the whole catalog
        node-3 served no final read of the whole catalog"#]],
    );
}

#[test]
fn active_run_meets_coverage() {
    check(
        "
        0..1 register web-1 10 = 1
        2..3 register lease-1 11 ttl 3000 = 2
        900..901 renew lease-1 2 = true
        1000 kill leader 1 node-1 led node-1 installed
        1100..1200 register web-1 12 = 3
        2000 kill leader 1 node-1 led node-1 healed
        2000 pause one 2 node-1 led node-2 installed
        3000 pause one 2 node-1 led node-2 healed
        4000..4001 list * final on node-1 = web-1:12@3/3 lease-1:11@2/2 at 3
        4000..4001 list * final on node-2 = web-1:12@3/3 lease-1:11@2/2 at 3
        4000..4001 list * final on node-3 = web-1:12@3/3 lease-1:11@2/2 at 3
        ",
        expect![[""]],
    );
}

#[test]
fn run_with_mostly_failures_misses_coverage() {
    check(
        "
        0..1 register web-1 10 = 1
        1000 kill leader 1 node-1 led node-1 installed
        1100..1200 register web-1 12 = fail
        1300..? register web-1 13
        2000 kill leader 1 node-1 led node-1 healed
        2000 pause one 2 led node-2 skipped
        4000..4001 list * final on node-1 = fail
        4000..4001 list * final on node-2 = web-1:10@1/1 at 1
        ",
        expect![[r#"
            pause-one was not installed and healed
            no renew succeeded
            1 acknowledged calls per second before the first fault, under 2
            1 of 5 outcomes are unknown, over 10 %
            node-1 served no final read of the whole catalog
            node-3 served no final read of the whole catalog"#]],
    );
}

#[test]
fn long_final_fault_is_required() {
    let missed = |last: &str| {
        let script = format!(
            "
            1000 pause leader 1 node-1 led node-1 installed
            2000 pause leader 1 node-1 led node-1 healed
            {last}
            "
        );
        let gates = Coverage { faults: vec!["pause-leader".into()], lasting: Some(2), ..Coverage::default() };
        let story = Script::with_coverage(&script, gates);
        let report = crate::checker::analyze(&story.history, &story.transcripts, &[]);
        report.expect("scripts are well-formed").gates.join("\n")
    };
    let comes =
        "3000 pause leader 2 node-1 led node-1 installed\n 13000 pause leader 2 node-1 led node-1 healed";
    assert_eq!(missed(comes), "");
    for skipped in ["23000 pause leader 2 skipped", ""] {
        assert_eq!(missed(skipped), "the long final fault was not installed and healed");
    }
}

#[test]
fn calls_to_healthy_majority_are_required() {
    let missed = |cut_off: &str| {
        let script = format!(
            "
            1000 cut minority 1 {cut_off} led node-3 installed
            2999..3000 register web-1 10 = 1
            3000..3001 register web-1 11 = 2
            3100..3101 register web-1 12 on node-3 = 3
            3200..3201 register web-1 13 on node-1 = fail
            5000 cut minority 1 {cut_off} led node-3 healed
            "
        );
        let story = Script::with_coverage(&script, Coverage { majority_calls_min: 3, ..Coverage::default() });
        let report = crate::checker::analyze(&story.history, &story.transcripts, &[]);
        report.expect("scripts are well-formed").gates.join("\n")
    };
    let under = |calls: u64| format!("{calls} calls were made while only a minority was faulty, under 3");
    assert_eq!(missed("node-1"), under(2));
    assert_eq!(missed("node-2"), "");
    assert_eq!(missed("node-1 node-2"), under(0));
}

#[test]
fn uncovered_revisions_are_limited() {
    let missed = |uncovered_percent_max| {
        let script = "
            watch a @0 reset 0
            0..1 register web-1 10 = 1
            2..3 register web-2 11 = 2
            watch a @4 events 2 | 1 put web-1:10@1/1 | 2 put web-2:11@2/2
            5..6 register web-3 12 = 3
        ";
        let story = Script::with_coverage(script, Coverage { uncovered_percent_max, ..Coverage::default() });
        let report = crate::checker::analyze(&story.history, &story.transcripts, &[]);
        report.expect("scripts are well-formed").gates.join("\n")
    };
    assert_eq!(missed(34), "");
    assert_eq!(missed(33), "no watcher saw the revisions of 1 of 3 acknowledged calls, over 33 %");
}

#[test]
fn each_checker_needs_input() {
    let judged_min = CheckedCounts {
        expiries: 1,
        handovers: 1,
        lists: 2,
        keys: 1,
        entries: 1,
        resumes: 2,
        resets: 1,
        pasts: 1,
    };
    let missed = |script: &str| {
        let story = Script::with_coverage(script, Coverage { judged_min, ..Coverage::default() });
        let logs = [super::nodes::log("node-1", "0 1 0 blank")];
        let report = crate::checker::analyze(&story.history, &story.transcripts, &logs);
        report.expect("scripts are well-formed").gates.join("\n")
    };
    let idle = expect![[r#"
        0 leases expired, under 1
        0 lock handovers, under 1
        0 reads of the append-only service, under 2
        0 keys were checked for linearizability, under 1
        0 resumed watches received a response, under 2
        0 resumed watches received a snapshot, under 1
        0 changes were returned by history queries, under 1"#]];
    // A rejected resume is followed by another resume, and does not count.
    idle.assert_eq(&missed("0..1 register web-1 10 = 1\n watch b @2 resume 0\n watch b @3 resume 0"));
    let busy = "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        watch a @5 events 1 | 1 put lease-1:10@1/1
        6..7 cas lock-1 _>11@0 ttl 3000 = 2
        watch a @7 events 2 | 2 put lock-1:11@2/2
        8..9 cas cas-1 _>12@0 = 3
        watch a @9 events 3 | 3 put cas-1:12@3/3
        10..11 list append = at 3
        12..13 list append = at 3
        watch a @3100 events 5 | 4 expire lease-1:10@1/1 | 5 expire lock-1:11@2/2
        3200..3201 cas lock-1 _>13@0 ttl 3000 = 6
        watch a @3201 events 6 | 6 put lock-1:13@6/6
        watch b @6 reset 1 lease-1:10@1/1
        watch b @7 resume 0
        watch b @8 events 2 | 1 put lease-1:10@1/1 | 2 put lock-1:11@2/2
        watch b @9 past | 1 put lease-1:10@1/1
        watch b @10 resume 1
        watch b @11 reset 3 lease-1:10@1/1 lock-1:11@2/2 cas-1:12@3/3
    ";
    assert_eq!(missed(busy), "");
}

/// A run in which no write succeeded from 1 ms to 9,010 ms.
const LATE: &str = "
    0..1 register web-1 10 = 1
    1000 kill leader 1 node-1 led node-1 installed
    3500..? register web-1 11
    4000..? register web-1 12
    4500..? register web-1 13
    9000..9010 register web-2 14 = 2
";

/// Returns the report with one machine stall, given in milliseconds.
fn report(script: &str, (from, until): (u64, u64)) -> Report {
    let story = Script::parse(script);
    let report = crate::checker::analyze(&story.history, &story.transcripts, &[]);
    let stall = from * 1_000_000..until * 1_000_000;
    Report { stalls: vec![stall], ..report.expect("scripts are well-formed") }
}

#[test]
fn only_overlapping_stall_explains_missed_deadline() {
    let verdict = |script: &str, stall| report(script, stall).verdict();
    // A stall of 10% of the pause, then slightly less.
    assert_eq!(verdict(LATE, (2_000, 2_901)), "proves nothing");
    assert_eq!(verdict(LATE, (2_000, 2_900)), "failed");
    // A longer stall that lies mostly after the pause.
    assert_eq!(verdict(LATE, (8_900, 12_000)), "failed");
    let wrong = format!("{LATE}9020..9030 register web-3 15 = 2");
    assert_eq!(verdict(&wrong, (2_000, 2_901)), "failed");

    // The expiry deadline is 4,505 ms.
    let abandoned = "
        watch a @0 reset 0
        1..5 register lease-1 10 ttl 3000 = 1
        watch a @5 events 1 | 1 put lease-1:10@1/1
        watch a @8000 events 2 | 2 expire lease-1:10@1/1
    ";
    assert_eq!(verdict(abandoned, (2_000, 2_450)), "proves nothing");
    assert_eq!(verdict(abandoned, (2_000, 2_100)), "failed");
    assert_eq!(verdict(abandoned, (5_000, 6_000)), "failed");
    // The new leader resets the lease, so the deadline is 12,100 ms. Only stalls in its last 4,500 ms count.
    let armed_anew = abandoned.replace(
        "watch a @8000",
        "2000 kill leader 1 node-1 led node-1 installed
         3000 kill leader 1 node-1 led node-1 healed
         watch a @13000",
    );
    assert_eq!(verdict(&armed_anew, (8_000, 8_450)), "proves nothing");
    assert_eq!(verdict(&armed_anew, (1_000, 7_600)), "failed");
}

#[test]
fn only_expected_rule_satisfies_expectation() {
    let wrong = report(&format!("{LATE}9020..9030 register web-3 15 = 2"), (0, 0));
    let proof = |rules: &[&str]| {
        let rules: Vec<String> = rules.iter().map(|&rule| rule.to_owned()).collect();
        wrong.proof(&rules).map(|violation| violation.rule.to_string())
    };
    assert_eq!(proof(&["S2"]).as_deref(), Some("S2"));
    assert_eq!(proof(&["D1", "S2"]).as_deref(), Some("S2"));
    assert_eq!(proof(&["D1"]), None);
}
