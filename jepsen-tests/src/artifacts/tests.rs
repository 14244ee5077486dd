use expect_test::{Expect, expect};
use serde_json::json;

use super::*;

/// Asserts the violations of a run with one fault in which node-1 wrote `log`.
#[track_caller]
fn check((fault, hit): (&str, &str), log: &str, expected: Expect) {
    let fault = json!({
        "index": 0, "time": 1, "process": "nemesis", "type": "info", "f": fault, "phase": "installed",
        "value": { "fault": 1, "scope": "one", "nodes": [hit] },
    });
    check_lines(&fault.to_string(), log, expected);
}

/// Asserts the violations of a run with these history lines in which node-1 wrote `log`.
#[track_caller]
fn check_lines(lines: &str, log: &str, expected: Expect) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let header = json!({
        "format": "flux-history/1", "seed": 1, "nodes": ["node-1"], "git": "unknown", "argv": [],
        "start": "2026-11-22T10:00:00Z",
    });
    let history = dir.path().join("history.jsonl");
    std::fs::write(&history, format!("{header}\n{lines}\n")).expect("write");
    std::fs::create_dir(dir.path().join(CLUSTER)).expect("makes a directory");
    std::fs::write(dir.path().join(CLUSTER).join("node-1.log"), log).expect("write");
    let report = Artifacts::read(&history)
        .expect("the files are readable")
        .analyze()
        .expect("the history is well-formed");
    let lines: Vec<String> = report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    expected.assert_eq(&lines.join("\n"));
}

#[test]
fn divergence_and_panic_in_log_are_violations() {
    check(
        ("flip", "node-1"),
        "INFO started\n\
         ERROR this node is entering quarantine why=\"a majority of the voters holds another catalog than this node\"\n\
         ERROR nodes disagree about the catalog: after log index 7\n\
         INFO nodes agree about the catalog again\n\
         thread 'main' panicked at src/main.rs:1:1:\n",
        expect![[r#"
            S7: node-1: ERROR this node is entering quarantine why="a majority of the voters holds another catalog than this node"
            S7: node-1: ERROR nodes disagree about the catalog: after log index 7
            R4: node-1: thread 'main' panicked at src/main.rs:1:1:"#]],
    );
}

#[test]
fn panic_in_sled_is_allowed_only_after_disk_fault() {
    let log = "ERROR panicked at /src/sled-0.34.7/src/serialization.rs:662:18: tried to serialize\n";
    check(("flip", "node-1"), log, expect![""]);
    check(
        ("flip", "node-2"),
        log,
        expect![
            "D3: node-1: ERROR panicked at /src/sled-0.34.7/src/serialization.rs:662:18: tried to serialize"
        ],
    );
    check(
        ("flip", "node-1"),
        "ERROR panicked at src/disk.rs:1:1: a bug backtrace=/src/sled-0.34.7/src/tree.rs\n",
        expect![
            "R4: node-1: ERROR panicked at src/disk.rs:1:1: a bug backtrace=/src/sled-0.34.7/src/tree.rs"
        ],
    );
}

#[test]
fn panic_response_is_violation_without_log() {
    check_lines(
        r#"{"index":0,"time":1,"process":0,"type":"invoke","f":"read","key":"web-1","consistency":"linearizable"}
{"index":1,"time":2,"process":0,"type":"fail","f":"read","key":"web-1","error":"500 INTERNAL: a bug on this node"}"#,
        "",
        expect!["R4: line 1: 500 INTERNAL: a bug on this node"],
    );
}

#[test]
fn unparsable_response_is_violation_but_truncated_is_not() {
    check_lines(
        r#"{"index":0,"time":1,"process":0,"type":"invoke","f":"read","key":"web-1","consistency":"linearizable"}
{"index":1,"time":2,"process":0,"type":"fail","f":"read","key":"web-1","error":"unreadable answer: it has no instance"}
{"index":2,"time":3,"process":0,"type":"invoke","f":"read","key":"web-1","consistency":"linearizable"}
{"index":3,"time":4,"process":0,"type":"fail","f":"read","key":"web-1","error":"error reading a body from connection"}"#,
        "",
        expect!["R4: line 1: unreadable answer: it has no instance"],
    );
}

#[test]
fn corruption_is_allowed_only_after_disk_fault() {
    let damaged = "ERROR the database is damaged and was set aside: this node is in quarantine\n";
    check(("flip", "node-1"), damaged, expect![[""]]);
    for fault in [("kill", "node-1"), ("flip", "node-2")] {
        check(
            fault,
            damaged,
            expect![
                "D3: node-1: ERROR the database is damaged and was set aside: this node is in quarantine"
            ],
        );
    }
}
