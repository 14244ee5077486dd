//! Guarded drains during a deploy.

use flux_records::slot::CLAIM_KEY;

use super::*;
use crate::barriers::{DrainKind, DrainPlan, Need};

impl World {
    /// Returns a world with a `min_ready` of 1, in which the slot of each of two hosts has v1, and v2 on trial.
    fn with_trial() -> World {
        let mut world = World::new(&["a", "b"]);
        world.set_min_ready(1);
        world.deploy("v2", plan()).unwrap();
        world.reach(Phase::Steps, 10);
        assert_eq!(world.instances(), ["a-v1", "a-v2", "b-v1", "b-v2"]);
        for record in world.catalog.list(None) {
            world.deregister(record.spec.id.as_str());
            let mut spec = Spec::clone(&record.spec);
            let host = spec.address().to_owned();
            spec.metadata = [(SUPERVISOR_ID_KEY, &*host), (CLAIM_KEY, "1/0/1/up/100")].into_iter().collect();
            world.apply(Command::Register { spec: spec.into(), expected: None });
        }
        world.tick();
        world
    }

    fn order(&mut self, instance: &str, status: Status) {
        self.apply(Command::SetStatus { id: id(instance), status, reg_rev: None });
        self.tick();
    }

    fn may_drain(&mut self, instance: &str) -> bool {
        let (catalog, kind) = (&self.catalog, DrainKind::Operator);
        let plan = self.tracker.plan_drain(catalog, (&id(instance), None), kind, false, self.now);
        matches!(plan.expect("it is registered"), DrainPlan::Propose(..))
    }
}

#[test]
fn drain_of_a_copy_on_trial_does_not_count_the_copy_that_it_replaces() {
    let mut world = World::with_trial();
    assert!(world.may_drain("a-v2"));
    world.order("b-v1", Status::Draining);
    assert!(!world.may_drain("a-v2"));
}

#[test]
fn copy_does_not_count_as_ready_once_its_successor_is_drained() {
    let mut world = World::with_trial();
    let successor = world.catalog.get(&id("a-v2")).expect("it is registered").mod_rev;
    world.tracker.begin_proposal(successor);
    assert!(!world.may_drain("b-v1"));
    world.tracker.end_proposal(successor);

    for (status, is_needed) in [(Status::Draining, true), (Status::Up, false)] {
        world.order("a-v2", status);
        assert_eq!(world.may_drain("b-v1"), !is_needed);
        let shortages = world.tracker.shortages(&world.catalog, None, &["b".to_owned()].into());
        assert_eq!(shortages.iter().any(|shortage| shortage.need == Need::Service), is_needed);
    }
}
