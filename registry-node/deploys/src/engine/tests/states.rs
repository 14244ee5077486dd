//! The state of a service whose copies or requests fail.

use flux_records::supervision::RESTARTS_PERIOD;

use super::{
    orders::{SECOND, deploy},
    supervisor::profile,
    *,
};
use crate::service_states::{Knowledge, ServiceState};

impl World {
    fn service_state(&self) -> ServiceState {
        let World { catalog, tracker, engine, traffic, now, seq, .. } = self;
        Knowledge { catalog, tracker, engine, traffic, now: *now, now_ms: *seq }
            .states(Some(&web()), "")
            .next()
            .unwrap()
    }

    /// Returns the state and its first problem, such as `failing crash: MESSAGE`.
    fn state(&self) -> String {
        let ServiceState { state, problems, .. } = self.service_state();
        let first = problems.first().map(|first| format!(" {}: {}", first.cause.name(), first.message));
        format!("{}{}", state.name(), first.unwrap_or_default())
    }
}

#[test]
fn a_crash_degrades_the_service_and_is_a_warning_for_ten_minutes_afterwards() {
    let mut world = World::supervised(&["a", "b"], &profile());
    assert_eq!(world.state(), "ok");
    world.crash_newest("a");
    world.tick();
    assert_eq!(world.state(), "degraded crash: no ready copy on a: exited with 3");
    world.pass(2 * SECOND);
    assert_eq!(
        world.state(),
        "warning crash: a copy on a has crashed once in the last ten minutes: exited with 3"
    );
    world.pass(RESTARTS_PERIOD);
    assert_eq!(world.state(), "ok");

    ["a", "b"].into_iter().for_each(|host| world.crash(host, "start v1"));
    world.tick();
    assert_eq!(world.state(), "failing crash: no ready copy on a: exited with 3");
}

#[test]
fn requests_that_find_no_instance_count_as_failed() {
    let mut world = World::new(&["a"]);
    world.count("a-v1", tally(0, 3));
    world.notices = vec![Notice::Refused { service: "web".into(), count: 61 }];
    world.tick();
    assert_eq!(
        world.state(),
        "failing failed_requests: 61 of 64 requests failed in the last minute; 61 found no instance"
    );
    world.pass(70 * SECOND);
    assert_eq!(world.state(), "ok");
}

#[test]
fn a_quiet_service_whose_requests_all_fail_is_not_well() {
    let mut world = World::new(&["a"]);
    for _ in 0..3 {
        world.count("a-v1", tally(1, 1));
        world.pass(25 * SECOND);
        assert_ne!(world.state(), "ok");
    }
    world.count("a-v1", tally(0, 100));
    world.pass(70 * SECOND);
    assert_eq!(world.state(), "ok");
}

#[test]
fn a_new_leader_does_not_know_the_state() {
    let mut world = World::supervised(&["a"], &profile());
    world.change_leader();
    assert_eq!(
        world.state(),
        "unknown new_leader: the new leader is waiting for the supervisor on a to report"
    );
    world.pass(10 * SECOND);
    assert_eq!(world.state(), "ok");
}

#[test]
fn a_silent_balancer_fails_the_service() {
    let mut world = World::new(&["a"]);
    world.is_connected = false;
    world.pass(LOST_AFTER);
    assert_eq!(
        world.state(),
        "failing no_balancer: no balancer is connected: the registry does not hear from lb"
    );
}

#[test]
fn the_remedy_for_a_rollback_that_fails_goes_forward() {
    let mut world = World::new(&["a"]);
    let remedy = |world: &mut World, instance| {
        world.count(instance, tally(50, 100));
        world.tick();
        world.service_state().problems.remove(0).remedy
    };
    world.succeeds(deploy("v2", plan()));
    assert!(remedy(&mut world, "a-v2").ends_with("run `registryctl rollback web`"));
    world.samples.clear();
    world.recorded = 0;
    world.succeeds(orders::ROLL_BACK);
    assert!(remedy(&mut world, "a-v1").ends_with("run `registryctl rollback web --to v2`"));
}
