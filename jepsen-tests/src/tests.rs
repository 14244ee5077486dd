//! Tests of how run results determine retries and the exit status.

use jepsen_tests::checker::site::Tally;
use jepsen_tests::checker::{Report, Violation, analyze};
use jepsen_tests::history::History;
use jepsen_tests::run::{PAGE, history_of};

use super::{SoakTotals, conclude_tries};

/// A history with one fault.
const HISTORY: &str = r#"{"format":"flux-history/1","seed":1,"nodes":["node-1"],"git":"unknown","argv":[],"start":"2026-11-22T10:00:00Z"}
{"index":0,"time":1,"process":"nemesis","type":"info","f":"kill","value":{"fault":1,"scope":"leader","nodes":["node-1"]},"phase":"installed"}
"#;

/// Builds a report. `what` is `passed`, `idle` or the id of a violated rule.
fn report(what: &str) -> Report {
    let history = History::read(HISTORY.as_bytes()).expect("well-formed");
    let report = analyze(&history, &[], &[]).expect("well-formed");
    match what {
        "passed" => report,
        "idle" => Report { gates: vec!["too little happened".into()], ..report },
        rule => Report { violations: vec![Violation::new(rule.to_owned(), "as planned")], ..report },
    }
}

/// Returns the directories used and the final status, given each attempt's outcome and the expected violations.
fn concluded(rules: &[&str], tries: u8, outcomes: &[&str]) -> String {
    let home = tempfile::tempdir().expect("a temporary directory");
    let rules: Vec<String> = rules.iter().map(|&rule| rule.to_owned()).collect();
    let (mut made, mut outcomes) = (Vec::new(), outcomes.iter());
    let passed = conclude_tries(1, Some(&home.path().join("run")), tries, &rules, |dir| {
        made.push(dir.file_name().expect("the name exists").to_string_lossy().into_owned());
        Ok(report(outcomes.next().expect("more attempts than expected")))
    });
    format!("{}: {}", made.join(" "), passed.expect("every attempt has a verdict"))
}

#[test]
fn only_inconclusive_runs_are_retried() {
    assert_eq!(concluded(&[], 3, &["passed"]), "run: true");
    assert_eq!(concluded(&[], 3, &["S2"]), "run: false");
    assert_eq!(concluded(&[], 3, &["idle", "passed"]), "run run.2: true");
    assert_eq!(concluded(&[], 3, &["idle", "S2"]), "run run.2: false");
    assert_eq!(concluded(&[], 3, &["idle", "idle", "idle"]), "run run.2 run.3: false");
    assert_eq!(concluded(&[], 1, &["idle"]), "run: false");
}

#[test]
fn expected_violation_is_required_to_pass() {
    assert_eq!(concluded(&["Once"], 1, &["Once"]), "run: true");
    assert_eq!(concluded(&["S5", "S8"], 1, &["S8"]), "run: true");
    for other in ["passed", "idle", "S2"] {
        assert_eq!(concluded(&["Once"], 1, &[other]), "run: false", "{other}");
    }
    // Only a run that would be repeated for a real bug is repeated for an injected one.
    assert_eq!(concluded(&["Once"], 3, &["passed", "Once"]), "run: false");
    assert_eq!(concluded(&["Once"], 3, &["S2", "Once"]), "run: false");
    assert_eq!(concluded(&["Once"], 3, &["idle", "Once"]), "run run.2: true");
}

#[test]
fn soak_continues_after_failure_and_then_fails() {
    let soaked = |outcomes: &[&str]| {
        let home = tempfile::tempdir().expect("a temporary directory");
        let runs = outcomes.iter().map(|what| (home.path().join(what), vec![(*what).to_owned()]));
        let mut soaked = SoakTotals::default();
        let passed = soaked.soak(runs, |dir, argv| {
            std::fs::create_dir(dir)?;
            std::fs::write(dir.join(PAGE), "")?;
            std::fs::write(history_of(dir), HISTORY)?;
            let site = Some(Tally { requests: 50, ..Tally::default() });
            match argv[0].as_str() {
                "error" => anyhow::bail!("as planned"),
                what => Ok(Report { operations: 7, site, ..report(what) }),
            }
        });
        format!("{}; {soaked}", passed.expect("the soak is not interrupted"))
    };
    assert_eq!(
        soaked(&["S2", "error", "passed"]),
        "false; FAILED: 3 runs, 2 failed; 14 operations, 100 requests, 3 faults (kill-leader 3), 1 violations"
    );
    assert_eq!(
        soaked(&["passed"]),
        "true; passed: 1 runs, 0 failed; 7 operations, 50 requests, 1 faults (kill-leader 1), 0 violations"
    );
}
