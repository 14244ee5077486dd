use std::{
    io::{BufRead, BufReader},
    os::fd::OwnedFd,
};

use super::*;

fn dropped(metrics: &Metrics) -> u64 {
    let families = metrics.gather();
    let family = families.iter().find(|family| family.name() == "registry_audit_dropped_lines_total");
    family.expect("the metric exists").get_metric()[0].get_counter().get_value() as u64
}

/// Sends later lines to a pipe, which blocks the writing thread until the test reads them.
fn pipe_to(log: &AuditLog) -> impl Iterator<Item = Value> + use<> {
    let (reader, writer) = io::pipe().expect("a pipe");
    log.set_file(Some(OwnedFd::from(writer).into())).expect("the thread starts");
    BufReader::new(reader).lines().map(|line| serde_json::from_str(&line.expect("a line")).expect("JSON"))
}

#[test]
fn a_blocked_file_drops_denials_first_and_reports_their_number() {
    let metrics = Arc::new(Metrics::new());
    let log = AuditLog::new(metrics.clone());
    let lines = pipe_to(&log);
    for _ in 0..100 {
        log.denial(|| json!({ "grant": "x".repeat(100_000) }));
    }
    log.change(|| json!({ "why": "x".repeat(200_000) })).finish_as("ok");
    drop(log.change(|| json!({})));
    drop(log);
    let lines: Vec<Value> = lines.collect();
    let of = |event: &'static str| lines.iter().filter(move |line| line["event"] == event);
    let reported: u64 = of("dropped").filter_map(|line| line["lines"].as_u64()).sum();
    assert!(reported > 0 && reported == dropped(&metrics));
    assert_eq!(of("denial").count() as u64 + reported, 100);
    assert_eq!(of("change").map(|line| &line["result"]).collect::<Vec<_>>(), ["ok", "UNKNOWN_OUTCOME"]);
}

#[test]
fn lines_lost_to_a_full_disk_are_reported_once_it_has_room() {
    let metrics = Arc::new(Metrics::new());
    let log = AuditLog::new(metrics.clone());
    log.set_file(Some(File::options().write(true).open("/dev/full").expect("Linux")))
        .expect("the thread starts");
    for _ in 0..3 {
        log.change(|| json!({})).finish_as("ok");
        log.flush();
    }
    let lines = pipe_to(&log);
    log.change(|| json!({})).finish_as("ok");
    let lines: Vec<Value> = lines.take(2).collect();
    assert_eq!((&lines[0]["result"], &lines[1]["lines"], dropped(&metrics)), (&json!("ok"), &json!(3), 3));
}
