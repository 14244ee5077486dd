//! Tests of the coverage requirements in a run's header, without which an idle run would pass.

use std::path::PathBuf;
use std::time::Duration;

use expect_test::expect;
use serde_json::json;

use super::{Settings, header};
use crate::checker::{Report, analyze};
use crate::history::History;
use crate::plan::nemesis::{Profile, schedule};

/// Returns the report of a one-minute run whose history has only these lines.
fn report(lines: &str) -> Report {
    let settings = Settings {
        seed: 1,
        time_limit: Duration::from_secs(60),
        nodes: 3,
        profile: Profile::Processes,
        secure: false,
        dir: PathBuf::new(),
        git: "unknown".into(),
        argv: Vec::new(),
        exe: None,
    };
    let faults = schedule(settings.profile, settings.seed, settings.nodes, settings.time_limit);
    let nodes = ["node-1", "node-2", "node-3"].map(|name| (name.to_owned(), String::new()));
    let header = serde_json::to_string(&header(&settings, &nodes, &faults)).expect("JSON");
    let history = History::read(format!("{header}\n{lines}").as_bytes()).expect("well-formed");
    analyze(&history, &[], &[]).expect("well-formed")
}

const ASKED: &str =
    r#"{"index":0,"time":0,"process":0,"type":"invoke","f":"register","key":"web-1","value":10}"#;

#[test]
fn idle_run_misses_coverage() {
    let report = report(ASKED);
    expect![[r#"
        kill-all was not installed and healed
        kill-follower was not installed and healed
        kill-leader was not installed and healed
        kill-majority was not installed and healed
        pause-leader was not installed and healed
        pause-majority was not installed and healed
        pause-one was not installed and healed
        term-one was not installed and healed
        the long final fault was not installed and healed
        no register succeeded
        no cas succeeded
        no deregister succeeded
        no renew succeeded
        no read succeeded
        no list succeeded
        0 acknowledged calls per second before the first fault, under 100
        0 calls were made while only a minority was faulty, under 500
        1 of 1 outcomes are unknown, over 5 %
        0 leases expired, under 3
        0 lock handovers, under 3
        0 reads of the append-only service, under 3
        0 keys were checked for linearizability, under 6
        0 entries are in the nodes' logs, under 100
        0 resumed watches received a response, under 20
        0 resumed watches received a snapshot, under 3
        0 changes were returned by history queries, under 20
        node-1 served no final read of the whole catalog
        node-2 served no final read of the whole catalog
        node-3 served no final read of the whole catalog"#]]
    .assert_eq(&report.gates.join("\n"));
    assert_eq!(report.verdict(), "proves nothing");
}

#[test]
fn run_without_watchers_misses_coverage() {
    let answered = r#"{"index":1,"time":1,"process":0,"type":"ok","f":"register","value":10,"revision":1}"#;
    let report = report(&format!("{ASKED}\n{answered}"));
    let gate = "no watcher saw the revisions of 1 of 1 acknowledged calls, over 20 %".to_owned();
    assert!(report.gates.contains(&gate), "{report:?}");
}

#[test]
fn unavailable_majority_fails_the_run() {
    let killed = json!({
        "index": 0, "time": 0, "process": "nemesis", "type": "info", "f": "kill", "phase": "installed",
        "value": { "fault": 1, "scope": "leader", "nodes": ["node-1"] },
    });
    let refused = |nth: u64| {
        let line = |index: u64, kind: &str| {
            let time = 3_000_000_000 + nth;
            json!({ "index": index, "time": time, "process": nth, "type": kind, "f": "list" })
        };
        format!("\n{}\n{}", line(2 * nth + 1, "invoke"), line(2 * nth + 2, "fail"))
    };
    let report = report(&format!("{killed}{}", (0..500).map(refused).collect::<String>()));
    let found: Vec<String> = report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what)).collect();
    assert_eq!(found, ["C1: 0 of 500 calls succeeded while a majority was up, under 20 %"]);
}
