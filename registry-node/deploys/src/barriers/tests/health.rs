//! Barriers and drains of instances that have checks.

use registry_catalog::{Check, CheckKind, Foreign, Health, Protocol, Refusal};

use super::*;

impl Leader {
    /// Creates a leader with the participant `p` and a fourth instance, `d`, that has a passing check.
    fn with_check(min_ready: u32) -> Leader {
        let mut leader = Leader::new(min_ready, &["p"]);
        let check = Check {
            id: "ttl".into(),
            name: "".into(),
            notes: "".into(),
            kind: CheckKind::Ttl { ttl_ms: 1_000 },
            health: Health::Passing,
            output: "".into(),
            remove_after_ms: None,
        };
        let foreign = Foreign {
            protocol: Protocol::Consul,
            node: "n1".into(),
            client_id: "d".into(),
            persistent: true,
            checks: vec![check],
            attributes: Default::default(),
        };
        let spec = Spec { foreign: Some(foreign.into()), ..Spec::new(id("d"), web(), "http://h") };
        leader.apply(Command::Register { spec: spec.into(), expected: None });
        leader.ack("p", &[]);
        leader
    }

    fn set_health(&mut self, health: Health) {
        let (check, output) = ("ttl".into(), "".into());
        self.apply(Command::SetHealth { term: 7, id: id("d"), reg_rev: 4, check, health, output });
        self.ack("p", &[]);
    }
}

#[test]
fn critical_instance_is_neither_ready_nor_drained() {
    let mut leader = Leader::with_check(0);
    let ready = Barrier::Ready { id: id("d"), reg_rev: None, reachable_only: false };
    let drained = Barrier::Drained { id: id("d"), reg_rev: 4, service: web() };
    leader.set_health(Health::Warning);
    assert_eq!(leader.describe(&ready), "holds");
    leader.set_health(Health::Critical);
    assert_eq!(leader.describe(&ready), "waits, p: the instance is unhealthy: one of its checks is critical");
    assert!(matches!(drained.goal(&leader.catalog, &mut None), Err(Failure::UpAgain(_))));
    let listed = leader.tracker.list_rotation(&leader.catalog, None, leader.now).instances;
    let listed: Vec<_> =
        listed.iter().map(|it| (it.in_rotation, it.exception.as_ref().map(|at| at.state))).collect();
    assert_eq!(listed, [(0, Some(RotationState::NotReady))]);
}

#[test]
fn critical_instance_does_not_count_for_min_ready_and_drains_at_once() {
    let mut leader = Leader::with_check(3);
    assert_eq!(leader.decision("a"), "guarded");
    leader.set_health(Health::Critical);
    assert_eq!(leader.decision("a"), "wait");
    let drain = |name, reg_rev, ready| Command::Drain { term: 7, id: id(name), reg_rev, ready: Some(ready) };
    assert_eq!(leader.apply(drain("a", 1, vec![2, 3, 5])), Outcome::Refused(Refusal::BudgetNotMet));
    assert_eq!(leader.decision("d"), "at once");
    leader.apply(drain("d", 4, Vec::new()));
    leader.set_health(Health::Passing);
    assert_eq!(leader.decision("d"), "done", "the drain outlasts the failure of the check");
}
