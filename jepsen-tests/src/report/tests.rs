//! Tests of the HTML reports.

use super::timeline::when;
use super::{page, power_loss};
use crate::artifacts::Artifacts;

const HISTORY: &str = r#"{"format":"flux-history/1","seed":7,"nodes":["node-1"],"git":"abc<d","argv":["jepsen","run"],"start":"2026-11-22T10:00:00Z"}
{"index":0,"time":1000000000,"process":0,"type":"invoke","f":"register","key":"web-1","value":10,"ttl_ms":3600000}
{"index":1,"time":1200000000,"process":0,"type":"ok","f":"register","key":"web-1","value":10,"revision":1}
{"index":2,"time":2000000000,"process":"nemesis","type":"info","f":"kill","value":{"fault":1,"scope":"leader","nodes":["node-1"],"leader":"node-1"},"phase":"installed"}
{"index":3,"time":4000000000,"process":"nemesis","type":"info","f":"kill","value":{"fault":1,"scope":"leader","nodes":["node-1"],"leader":"node-1"},"phase":"healed"}
{"index":4,"time":5000000000,"process":1,"type":"invoke","f":"read","key":"web-1","consistency":"linearizable"}
{"index":5,"time":5100000000,"process":1,"type":"ok","f":"read","key":"web-1"}
"#;

const TRANSCRIPT: &str = r#"{"time":10,"kind":"open","service":null,"endpoints":["http://127.0.0.1:1"]}
{"time":20,"kind":"reset","revision":0,"instances":[]}
{"time":1900000000,"kind":"events","revision":1,"events":[{"revision":1,"change":"put","entry":["web-1",10,1,1]}]}
"#;

/// The report of a failed run shows the result, the violation and its position, the fault and the calls.
#[test]
fn report_shows_violation_and_timeline() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("history.jsonl");
    std::fs::write(&file, HISTORY).expect("write");
    std::fs::write(dir.path().join("watch-w1.jsonl"), TRANSCRIPT).expect("write");
    let artifacts = Artifacts::read(&file).expect("the files are readable");
    let report = artifacts.analyze().expect("the history is well-formed");
    let page = page(&artifacts, &report);
    for shown in [
        "<title>failed: seed 7</title>",
        "abc&lt;d",
        "<li id=\"v1\" class=\"violation\"><b>S3</b>",
        "kill-leader, 2.00 s to 4.00 s",
        "<a href=\"#v1\">",
        "<tr><td>register<td>1<td>0<td>0<td>200.0 ms",
        "<tr><td>w1<td>everything<td>1<td>1<td>0",
        "<tr><td>1<td>kill-leader<td>node-1<td>node-1<td>2.00 s<td>4.00 s",
    ] {
        assert!(page.contains(shown), "{shown} is not in {page}");
    }
    assert!(!page.contains("http") && !page.contains("<script"), "the report must be self-contained");
}

/// A delay in a violation's message must not be mistaken for a timestamp.
#[test]
fn duration_in_message_is_not_a_timestamp() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("history.jsonl");
    std::fs::write(&file, HISTORY).expect("write");
    let artifacts = Artifacts::read(&file).expect("the files are readable");
    let seconds = |what| when(&artifacts, what).map(|time| time / 1_000_000_000);
    assert_eq!(seconds("it expired 100 ms before its lease ran out (line 3)"), Some(4));
    assert_eq!(seconds("it was there 3495 ms after it had to be gone, at 5000 ms"), Some(5));
    assert_eq!(seconds("600 ms after revision 7"), None);
}

const LEDGER: &str = r#"{"ask":"a-1","value":1,"ms":100.0}
{"ack":"a-1","revision":1,"ms":200.0}
{"cut":1,"mode":"minority","dark":[1],"ms":1000.0}
{"killed":[1],"ms":1100.0}
{"started":true,"ms":2500.0}
{"violations":["node-2 lacks a-1"],"ms":3000.0}
{"ask":"a-2","val"#;

/// Each cluster gets a timeline, even if its ledger ends in a truncated line.
#[test]
fn power_loss_report_shows_outages_and_losses() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(dir.path().join("ledger-rig-1-ext4-3.jsonl"), LEDGER).expect("write");
    let page = power_loss::page(dir.path(), 7, false, "FAILED: rig 1: 1 violations")
        .expect("the files are readable");
    for shown in [
        "<title>failed: seed 7</title>",
        "<p>rig 1: 1 violations</p>",
        "<li id=\"v1\" class=\"violation\"><b>D1</b> node-2 lacks a-1",
        "<h2>rig-1-ext4-3</h2>",
        "<text x=\"0\" y=\"41.0\">node-2</text>",
        "cut 1: minority, 1.00 s to 2.50 s",
        "<rect class=\"ok\"",
        "<a href=\"#v1\">",
    ] {
        assert!(page.contains(shown), "{shown} is not in {page}");
    }
}
