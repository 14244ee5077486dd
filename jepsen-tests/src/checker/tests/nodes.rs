//! Tests of the Raft log checker.

use expect_test::{Expect, expect};
use serde_json::json;

use super::script::Script;
use crate::checker::analyze;
use crate::nodelog::NodeLog;

/// One acknowledged write, one failed write and one with an unknown outcome.
const SCRIPT: &str = "
    watch a @0 reset 0
    0..5 register web-1 10 = 1
    watch a @5 events 1 | 1 put web-1:10@1/1
    6..? register web-2 20
    8..9 register web-3 30 = fail
    watch a @9 events 2 | 2 put web-2:20@2/2
";

/// Parses a log. A line is `INDEX TERM REVISION ID VALUE SEQ` (followed by `again` for a duplicate without effect),
/// `INDEX TERM REVISION blank` or `INDEX TERM REVISION expire ID REG_REV TERM`.
pub(super) fn log(node: &str, script: &str) -> NodeLog {
    let line = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let number = |at: usize| words[at].parse::<u64>().expect("a number");
        let mut said = json!({
            "index": number(0), "term": number(1), "leader": 1, "committed": true, "revision": number(2),
            "command": { "do": "blank" },
        });
        if words[3] == "expire" {
            let gone = json!({ "id": words[4], "reg_rev": number(5) });
            said["command"] = json!({ "do": "expire", "term": number(6), "instances": [gone] });
            said["changed"] = true.into();
        } else if words[3] != "blank" {
            said["command"] = json!({
                "do": "register", "id": words[3], "instance": { "metadata": { "value": words[4] } },
            });
            let changed = words.get(6) != Some(&"again");
            (said["changed"], said["client"], said["seq"]) = (changed.into(), "c".into(), number(5).into());
        }
        said.to_string()
    };
    let text: Vec<String> = script.lines().map(str::trim).filter(|text| !text.is_empty()).map(line).collect();
    NodeLog::read(node, text.join("\n").as_bytes()).expect("well-formed")
}

#[track_caller]
fn check(logs: &[NodeLog], expected: Expect) {
    check_of(SCRIPT, logs, expected);
}

#[track_caller]
fn check_of(story: &str, logs: &[NodeLog], expected: Expect) {
    let story = Script::parse(story);
    let report = analyze(&story.history, &story.transcripts, logs).expect("well-formed");
    let found: Vec<String> = report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    let found: String = found.iter().map(|it| format!("{it}\n")).collect();
    expected.assert_eq(&format!("{found}{} done", report.resolved.done));
}

const WHOLE: &str = "1 1 0 blank\n 2 1 1 web-1 10 1\n 3 2 1 blank\n 4 2 2 web-2 20 2";

#[test]
fn logs_resolve_unknown_writes() {
    check(&[log("node-1", WHOLE), log("node-2", "3 2 1 blank\n 4 2 2 web-2 20 2")], expect!["1 done"]);
}

/// `inspect` omits the effect of entries that a snapshot covers.
#[test]
fn entry_without_effect_is_accepted() {
    let line = r#"{"index":2,"term":1,"leader":1,"committed":true,"position":0,"revision":null,"changed":null,
        "outcome":null,"command":{"do":"register","id":"web-1","instance":{"metadata":{"value":"10"}}}}"#;
    let vague = NodeLog::read("node-2", line.replace('\n', "").as_bytes()).expect("well-formed");
    check(
        &[vague.clone(), log("node-1", "2 1 1 web-1 10 1")],
        expect!["S1: node-2 and node-1 differ at index 2, command 0\n0 done"],
    );
    check(&[vague], expect!["0 done"]);
}

#[test]
fn nodes_that_differ_are_found() {
    check(
        &[log("node-1", WHOLE), log("node-2", "2 1 1 web-1 11 1")],
        expect![[r#"
            S1: node-1 and node-2 differ at index 2, command 0
            1 done"#]],
    );
}

#[test]
fn a_call_that_took_effect_twice_is_found() {
    check(
        &[log("node-1", "2 1 1 web-1 10 1\n 3 1 2 web-2 20 2\n 4 1 3 web-2 20 2")],
        expect![[r#"
            S5: c's call 2 took effect at index 3 and at 4
            2 done"#]],
    );
}

#[test]
fn failed_or_unrequested_write_in_log_is_found() {
    check(
        &[log("node-1", "2 1 1 web-1 10 1\n 3 1 2 web-2 20 2\n 4 1 3 web-3 30 3\n 5 1 4 web-4 40 4")],
        expect![[r#"
            S8: the log has web-3=30 at index 4, though line 3 was refused
            S8: the log has web-4=40 at index 5, which no client wrote
            1 done"#]],
    );
}

#[test]
fn an_acknowledged_write_that_is_not_in_the_logs_is_found() {
    check(
        &[log("node-1", "1 1 0 blank\n 2 1 1 web-2 20 2\n 3 1 3 web-1 10 1")],
        expect![[r#"
            S1: node-1: revision 3 follows 1 at index 3
            D1: line 0 was acknowledged at 1, but the Raft logs have a different write there
            W3: watchers did not receive revision 1's put of web-2=20
            1 done"#]],
    );
}

/// The removed node lacks the later entries, and the remaining node has purged the earlier ones.
#[test]
fn revision_covered_by_no_log_is_skipped() {
    let story = "
        watch a @0 reset 0
        0..1 register web-1 10 = 1
        2..3 register web-2 20 = 2
        4..5 register web-3 30 = 3
        watch a @5 events 3 | 1 put web-1:10@1/1 | 2 put web-2:20@2/2 | 3 put web-3:30@3/3
    ";
    let (left, stayed) = (log("node-4", "1 1 1 web-1 10 1"), log("node-1", "3 1 3 web-3 30 3"));
    check_of(story, &[left, stayed], expect!["0 done"]);
}

#[test]
fn e4_expiry_matches_its_term_and_incarnations() {
    let expired = |entry: &str| {
        let story = "
            watch a @0 reset 0
            0..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            watch a @4000 events 2 | 2 expire lease-1:10@1/1
        ";
        (story, [log("node-1", &format!("1 1 1 lease-1 10 1\n 2 2 2 expire {entry}"))])
    };
    let (story, logs) = expired("lease-1 1 2");
    check_of(story, &logs, expect!["0 done"]);
    let (story, logs) = expired("lease-1 1 1");
    check_of(
        story,
        &logs,
        expect![[r#"
            E4: an expiry proposed in term 1 took effect at index 2, in term 2
            0 done"#]],
    );
    let (story, logs) = expired("lease-1 7 2");
    check_of(
        story,
        &logs,
        expect![[r#"
            E4: revision 2 expired lease-1 (reg_rev 1), which log entry 2 does not list
            0 done"#]],
    );
}

#[test]
fn e5_new_leader_grants_full_ttl() {
    let expired = |fault: &str, at: u64| {
        format!(
            "
            watch a @0 reset 0
            0..5 register lease-1 10 ttl 3000 = 1
            watch a @5 events 1 | 1 put lease-1:10@1/1
            3500 {fault} led node-1 installed
            4000..4005 register web-1 20 = 2
            watch a @4005 events 2 | 2 put web-1:20@2/2
            4500 {fault} led node-1 healed
            watch a @{at} events 3 | 3 expire lease-1:10@1/1
            "
        )
    };
    let logs = [log("node-1", "1 1 1 lease-1 10 1\n 2 1 2 web-1 20 2\n 3 2 3 expire lease-1 1 2")];
    check_of(&expired("kill leader 1 node-1", 7000), &logs, expect!["0 done"]);
    check_of(
        &expired("kill leader 1 node-1", 6900),
        &logs,
        expect![[r#"
            E5: lease-1 (reg_rev 1) expired 2900 ms after term 2 began
            0 done"#]],
    );
    // The TTL had passed on the new leader's fast clock.
    check_of(&expired("fast follower 1 node-2 200%", 6900), &logs, expect!["0 done"]);
    // Without a leader change, the lease may expire after its original TTL.
    let same = [log("node-1", "1 1 1 lease-1 10 1\n 2 1 2 web-1 20 2\n 3 1 3 expire lease-1 1 1")];
    check_of(&expired("kill leader 1 node-1", 6900), &same, expect!["0 done"]);
}
