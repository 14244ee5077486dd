use super::*;
use crate::consensus::test_support::{check, persistent};

const ELECTION: Duration = Duration::from_millis(600);
const TTL: CheckKind = CheckKind::Ttl { ttl_ms: 3_000 };

/// Deadlines, and a clock in milliseconds.
struct Leader {
    deadlines: Deadlines,
    start: Instant,
}

impl Leader {
    fn with(record: &Arc<Record>) -> Leader {
        let mut leader = Leader { deadlines: Deadlines::default(), start: Instant::now() };
        leader.put(record, 0);
        leader
    }

    fn at(&self, ms: u64) -> Instant {
        self.start + Duration::from_millis(ms)
    }

    fn put(&mut self, record: &Arc<Record>, ms: u64) {
        self.deadlines.put(record, self.at(ms));
    }

    fn report(&mut self, reg_rev: u64, check: &str, health: Health, ms: u64) -> Decision {
        self.deadlines.report(&id(), reg_rev, check, health, self.at(ms))
    }

    fn settle(&mut self, failed: bool, ms: u64) {
        self.deadlines.settle(&id(), failed, self.at(ms));
    }

    /// Asserts that the check at position `check` comes due at exactly `ms`.
    #[track_caller]
    fn due_at(&mut self, ms: u64, check: usize) {
        assert!(self.deadlines.take_due(self.at(ms - 1)).is_empty(), "due before {ms}");
        let due: Vec<_> = self.deadlines.take_due(self.at(ms)).into_iter().map(|(_, check)| check).collect();
        assert_eq!(due, [check]);
    }

    #[track_caller]
    fn never_due(&mut self) {
        assert!(self.deadlines.take_due(self.at(u32::MAX.into())).is_empty());
    }
}

fn id() -> InstanceId {
    InstanceId::new("a").expect("valid")
}

fn record(reg_rev: u64, checks: Vec<Check>) -> Arc<Record> {
    let spec = Arc::new(persistent("a", "web", checks));
    Arc::new(Record { spec, reg_rev, mod_rev: reg_rev, changed: Arc::default() })
}

/// Incarnation 1 with the TTL check `c`, which removes it after 10 s.
fn ttl(health: Health) -> Arc<Record> {
    record(1, vec![check("c", TTL, health, Some(10_000))])
}

#[test]
fn a_miss_follows_the_last_report_and_a_removal_follows_the_miss() {
    let mut leader = Leader::with(&ttl(Health::Passing));
    assert_eq!(leader.report(1, "c", Health::Passing, 2_000), Decision::Accepted);
    leader.put(&ttl(Health::Passing), 4_000); // a change of status
    leader.due_at(5_000, 0);
    leader.put(&ttl(Health::Critical), 5_100);
    leader.settle(false, 5_100);
    assert_eq!(leader.report(1, "c", Health::Critical, 9_000), Decision::Accepted);
    leader.due_at(15_100, 0);
}

#[test]
fn nothing_is_accepted_or_due_while_a_change_is_pending() {
    let mut leader = Leader::with(&ttl(Health::Passing));
    leader.due_at(3_000, 0);
    assert_eq!(leader.report(1, "c", Health::Passing, 3_001), Decision::Wait);
    assert_eq!(leader.deadlines.restart(&id(), 1, leader.at(3_001)), Decision::Wait);
    leader.never_due();
    leader.put(&ttl(Health::Critical), 3_100);
    leader.settle(false, 3_100);

    assert_eq!(leader.report(1, "c", Health::Warning, 13_000), Decision::Propose);
    leader.never_due();
    leader.put(&ttl(Health::Warning), 14_000);
    leader.settle(false, 14_000);
    leader.due_at(17_000, 0);
}

#[test]
fn a_pending_change_outlasts_its_incarnation() {
    let mut leader = Leader::with(&ttl(Health::Passing));
    leader.due_at(3_000, 0);
    leader.deadlines.remove(&id());
    assert_eq!(leader.report(1, "c", Health::Passing, 3_000), Decision::Gone);
    leader.put(&record(2, vec![check("c", TTL, Health::Passing, None)]), 3_000);
    assert_eq!(leader.report(1, "c", Health::Passing, 3_000), Decision::Gone);
    assert_eq!(leader.report(2, "other", Health::Passing, 3_000), Decision::Gone);
    assert_eq!(leader.report(2, "c", Health::Passing, 3_000), Decision::Wait);
    leader.settle(false, 4_000);
    leader.due_at(6_000, 0);
}

#[test]
fn each_check_has_its_own_deadline() {
    let checks = vec![check("a", TTL, Health::Passing, None), check("b", TTL, Health::Passing, None)];
    let mut leader = Leader::with(&record(1, checks));
    assert_eq!(leader.report(1, "a", Health::Passing, 2_000), Decision::Accepted);
    leader.due_at(3_000, 1);
}

#[test]
fn a_critical_check_without_a_delay_never_removes() {
    for delay in [None, Some(u64::MAX)] {
        Leader::with(&record(1, vec![check("c", TTL, Health::Critical, delay)])).never_due();
    }
}

#[test]
fn restarts_and_failures_give_a_full_period() {
    let mut leader = Leader::with(&ttl(Health::Critical));
    assert_eq!(leader.deadlines.restart(&id(), 2, leader.at(9_500)), Decision::Gone);
    assert_eq!(leader.deadlines.restart(&id(), 1, leader.at(9_000)), Decision::Accepted);
    leader.due_at(19_000, 0);
    leader.settle(true, 20_000);
    leader.due_at(30_000, 0);
}

#[test]
fn a_new_leader_adds_a_grace_period_that_reports_do_not_shorten() {
    for (health, due) in [(Health::Passing, 4_600), (Health::Critical, 10_600)] {
        let mut leader = Leader { deadlines: Deadlines::default(), start: Instant::now() };
        leader.deadlines.inherit(&ttl(health), leader.start, ELECTION);
        assert_eq!(leader.report(1, "c", health, 100), Decision::Accepted);
        leader.due_at(due, 0);
    }
}

#[test]
fn a_stall_does_not_count() {
    for (stall, due) in [(500, 3_500), (2_000, 7_600)] {
        let mut leader = Leader::with(&ttl(Health::Passing));
        leader.deadlines.discount(Duration::from_millis(stall), leader.at(1_000 + stall), ELECTION);
        leader.due_at(due, 0);
    }
}

#[test]
fn pending_changes_are_bounded() {
    let mut leader = Leader::with(&ttl(Health::Critical));
    for number in 0..=PENDING_MAX {
        let spec = persistent(&number.to_string(), "web", vec![check("c", TTL, Health::Passing, None)]);
        leader.put(&Arc::new(Record { spec: spec.into(), ..Record::clone(&ttl(Health::Passing)) }), 0);
    }
    let now = leader.at(3_000);
    let due = leader.deadlines.take_due(now);
    assert_eq!(due.len(), PENDING_MAX);
    assert_eq!(leader.report(1, "c", Health::Passing, 3_000), Decision::Wait);
    leader.deadlines.settle(&due[0].0.spec.id, true, now);
    assert_eq!(leader.deadlines.take_due(now).len(), 1);
}
