use expect_test::expect;

use super::super::workers::{join_workers, spawn_worker};
use super::*;

/// Returns the report of an empty run with these task results.
fn check(outcomes: Vec<anyhow::Result<()>>) -> Report {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let header = r#"{"format":"flux-history/1","seed":1,"nodes":["node-1"],"git":"unknown","argv":[],"start":"2026-11-22T10:00:00Z"}"#;
    std::fs::write(dir.path().join(HISTORY), format!("{header}\n")).expect("write");
    let stall = 1_000_000..701_000_000;
    let report = verdict(dir.path(), vec![stall], outcomes).expect("the history can be read");
    assert!(dir.path().join(PAGE).exists());
    let results = std::fs::read_to_string(dir.path().join("results.json")).expect("the path exists");
    let results: serde_json::Value = serde_json::from_str(&results).expect("JSON");
    assert_eq!(results["verdict"], report.verdict());
    // The files alone must give the same report.
    let again = Artifacts::read(&dir.path().join(HISTORY)).and_then(|artifacts| artifacts.analyze());
    assert_eq!(again.expect("the history is well-formed"), report);
    report
}

#[test]
fn observations_survive_recheck() {
    let gone = cluster::Error::NotRunning { name: "node-1".into() };
    let report = check(vec![
        Ok(()),
        Err(anyhow::Error::new(gone).context("kill of node-1")),
        Err(anyhow::anyhow!("no answer").context(RuleViolation::new("C4", "not granted within 60s"))),
        Err(CorruptStore { node: "node-1".into(), what: "a page is missing".into() }.into()),
        Err(anyhow::anyhow!("cannot run ip")),
    ]);
    let violations = report.violations.iter().map(|it| format!("{}: {}", it.rule, it.what));
    let gates = report.gates.iter().map(|gate| format!("gate: {gate}"));
    expect![[r#"
        C3: kill of node-1: node-1 is not running; start it with `start node-1`
        C4: not granted within 60s: no answer
        D3: node-1 has corrupt or unreadable data: a page is missing
        gate: cannot run ip"#]]
    .assert_eq(&violations.chain(gates).collect::<Vec<_>>().join("\n"));
    assert_eq!(report.stall_ms(), 700);
    assert_eq!(report.verdict(), "failed");
}

#[test]
fn stall_explains_harness_timeout() {
    let verdict = |until| {
        let late = RuleViolation::late("C1", 0..until, "nothing was synced");
        check(vec![Err(anyhow::Error::new(late).context("bad-sync of node-1"))]).verdict()
    };
    // A stall of 10% of the wait, then slightly less.
    assert_eq!(verdict(7_000_000_000), "proves nothing");
    assert_eq!(verdict(7_000_000_001), "failed");
}

#[tokio::test]
async fn client_panic_is_a_violation() {
    async fn falls() {
        panic!("as planned");
    }
    let clients = vec![spawn_worker("client-1".into(), async {}), spawn_worker("client-2".into(), falls())];
    let report = check(vec![join_workers(clients).await]);
    let [found] = &report.violations[..] else { panic!("{:?}", report.violations) };
    assert!(found.rule == "R4" && found.what.starts_with("client-2 panicked: "), "{found:?}");
}
