use super::*;

fn at(revision: u64) -> Report {
    let mut report = Report::default();
    report.set_position(&Position { cluster_id: "c1".to_owned(), revision, ..Position::default() });
    report
}

#[test]
fn only_changes_are_sent() {
    let mut report = at(5);
    report.not_ready("a", Cause::Unchecked, "starting");
    report.in_use("b", "1 request in flight");
    assert_eq!(report.take_acknowledgement().obstacles.len(), 2);
    report.not_ready("a", Cause::Unchecked, "starting");
    assert!(!report.has_changes());
    report.clear("b");
    let call = report.take_acknowledgement();
    assert_eq!((call.obstacles.len(), call.cleared, call.revision), (0, vec!["b".to_owned()], 5));
    report.resend_all();
    assert_eq!(report.take_acknowledgement().obstacles[0].instance_id, "a");
}

/// A revision that arrived before its obstacles would confirm barriers that do not hold.
#[test]
fn revision_follows_the_last_obstacle() {
    let mut report = at(9);
    (0..=INSTANCES_PER_CALL).for_each(|n| report.in_use(n.to_string(), "é".repeat(200)));
    let (first, second) = (report.take_acknowledgement(), report.take_acknowledgement());
    assert_eq!((first.obstacles.len(), first.revision), (INSTANCES_PER_CALL, 0));
    assert_eq!((second.obstacles.len(), second.revision), (1, 9));
    assert_eq!(second.obstacles[0].reason.len(), REASON_BYTES_MAX);
}

#[test]
fn retired_process_reports_only_its_requests() {
    let problem = || Some(Problem { kind: tables::ProblemKind::Pending, reason: "busy".to_owned() });
    let fill = |report: &mut Report, id: &str| {
        report.not_ready(format!("sick-{id}"), Cause::FailedCheck, "fails");
        report.in_use(id, "1 request in flight");
        report.set_selectors([(None, None)]);
        report.set_problem(Table::Certificates, id, problem());
        report.set_problem(Table::Pauses, id, problem());
    };
    let mut report = Report::default();
    fill(&mut report, "a");
    report.retire();
    fill(&mut report, "b");
    report.resend_all();
    let sent = report.take_acknowledgement();
    assert_eq!(Vec::from_iter(sent.obstacles.iter().map(|it| &*it.instance_id)), ["a", "b"]);
    assert_eq!(sent.selectors, Some(wire::Selectors::default()));
    let problems = report.tables.take().problems;
    assert_eq!(Vec::from_iter(problems.iter().map(|it| &*it.table)), ["pauses"; 2]);
}
