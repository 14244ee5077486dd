//! Barriers on a table's revision.

use registry_catalog::tables::{RowWrite, Table};

use super::*;

/// Returns a leader whose routes are at revision 2.
fn leader(participants: &[&str]) -> Leader {
    let mut leader = Leader::new(0, participants);
    let writes = ["web\ta", "api\ta"].map(|key| RowWrite::put(key, *b"{}")).into();
    leader.apply(Command::WriteRows { table: Table::Routes, writes });
    leader
}

fn serving(revision: Option<u64>, problems: &[(&str, Option<ProblemKind>)]) -> Extension {
    let problem = |(key, kind): &(&str, Option<ProblemKind>)| {
        (Table::Routes, (*key).to_owned(), kind.map(|kind| Problem { kind, reason: format!("{kind:?}") }))
    };
    Extension {
        traffic: None,
        features: vec!["routes".to_owned()],
        tables: revision.map(|revision| (Table::Routes, revision)).into_iter().collect(),
        problems: problems.iter().map(problem).collect(),
        ..Extension::default()
    }
}

impl Leader {
    fn extend(&mut self, is_update: bool, extension: Option<&Extension>) -> Result<Receipt, Failure> {
        let base_seq = if is_update { self.seq } else { 0 };
        self.seq += 1;
        let ack = Acknowledgement { id: "lb".to_owned(), seq: self.seq, base_seq, ..Default::default() };
        let (catalog, now) = (&self.catalog, self.now);
        let record = |tracker: &mut Tracker| tracker.acknowledge(catalog, &ack, now);
        self.tracker.acknowledge_with(catalog, &ack, extension, record).map(|(receipt, _)| receipt)
    }

    /// Describes the barrier for the routes of `web` at revision 2.
    fn routes_barrier(&self, strict: bool) -> String {
        let (feature, keys) = ("routes".to_owned(), vec!["web".to_owned()]);
        let barrier = TableBarrier { table: Table::Routes, revision: 2, feature, keys, strict };
        let TableVerdict { verdict, failed } = self.tracker.table_verdict(&barrier, self.now);
        assert_eq!(verdict.holds, failed.is_empty() && verdict.unconfirmed.is_empty());
        match (failed.first(), verdict.unconfirmed.first()) {
            (Some(first), _) => format!("failed: {}", first.reason),
            (_, Some(first)) => format!("waiting: {}", first.reason),
            _ => format!("confirmed by {}: {}", verdict.confirmed, verdict.warnings.concat()),
        }
    }
}

#[test]
fn barrier_follows_the_revision_and_the_problems_of_its_keys() {
    use ProblemKind::{Failed, Pending};
    let mut leader = leader(&["lb"]);
    let unused = "confirmed by 0: no balancer takes routes from the registry, so none has confirmed";
    for (is_update, extension, expected) in [
        (false, serving(None, &[]), unused),
        (true, serving(Some(1), &[]), "waiting: serves revision 1 of the routes, not yet 2"),
        (true, serving(Some(2), &[("web2\ta", Some(Failed))]), "confirmed by 1: "),
        (true, serving(Some(2), &[("web", Some(Pending))]), "waiting: Pending"),
        (true, serving(Some(2), &[("web\ta", Some(Failed))]), "failed: Failed"),
        (true, serving(Some(2), &[("web\ta", None)]), "waiting: Pending"),
        (false, serving(Some(2), &[("api\ta", Some(Failed))]), "confirmed by 1: "),
    ] {
        let version = leader.tracker.version();
        assert_eq!(leader.extend(is_update, Some(&extension)), Ok(Receipt::Accepted));
        assert_eq!(leader.routes_barrier(false), expected);
        assert!(leader.tracker.version() > version, "waiting calls must look again");
    }
    let listed =
        |prefix| leader.tracker.reports(Some(Table::Routes), prefix, None, leader.now)[0].problems.len();
    assert_eq!([listed(""), listed("api"), listed("web")], [1, 1, 0]);
}

#[test]
fn extension_needs_a_known_revision_and_a_complete_base() {
    let mut leader = leader(&["lb"]);
    let future = Failure::FutureRevision { named: 3, current: 2 };
    assert_eq!(leader.extend(false, Some(&serving(Some(3), &[]))), Err(future));
    assert_eq!(leader.extend(false, Some(&serving(Some(2), &[]))), Ok(Receipt::Accepted));
    assert_eq!(leader.extend(true, None), Ok(Receipt::Accepted));
    assert_eq!(leader.extend(true, Some(&serving(Some(2), &[]))), Ok(Receipt::SendAll));
}

#[test]
fn lost_balancer_fails_only_a_strict_barrier() {
    let mut leader = leader(&["lb"]);
    leader.extend(false, Some(&serving(Some(1), &[]))).unwrap();
    for _ in 0..LOST_AFTER.as_secs() {
        assert!(leader.routes_barrier(true).starts_with("waiting"));
        leader.now += Duration::from_secs(1);
        leader.tracker.tick(leader.now);
    }
    assert_eq!(leader.routes_barrier(true), "failed: unreachable for 15 s");
    assert_eq!(
        leader.routes_barrier(false),
        "confirmed by 0: no balancer is reachable, so none has confirmed"
    );
}
