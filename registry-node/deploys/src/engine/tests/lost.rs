//! Deploys while balancers are lost, or serve expired instances.

use flux_records::{ExpiredInstance, supervision::Profile};

use super::{
    orders::{ROLL_BACK, deploy, restart},
    supervisor::profile,
    *,
};

fn ignoring(plan: DeployPlan) -> DeployPlan {
    DeployPlan { ignores_lost: true, ..plan }
}

impl World {
    #[track_caller]
    fn refuses(&mut self, request: Request, text: &str) {
        let before = self.catalog.hash();
        let why = self.request(request).unwrap_err();
        assert!(why.contains(text), "{why}");
        assert_eq!(self.catalog.hash(), before);
    }

    fn has_note(&self, text: &str) -> bool {
        self.latest().notes.iter().any(|note| note.starts_with(text))
    }
}

#[test]
fn lost_balancer_holds_up_no_replacement() {
    let stop_first = DeployPlan { stop_first: true, ..plan() };
    for request in [deploy("v2", plan()), deploy("v2", stop_first), restart()] {
        let mut world = World::supervised(&["a"], &profile());
        world.join_balancer("edge");
        world.pass(LOST_AFTER);
        assert!(world.succeeds(request).contains("a stop v1"));
    }
}

#[test]
fn only_a_rollback_or_the_flag_goes_ahead_without_any_balancer() {
    let mut world = World::supervised(&["a"], &profile());
    world.succeeds(deploy("v2", plan()));
    world.is_connected = false;
    world.pass(LOST_AFTER);
    world.refuses(deploy("v3", plan()), "no balancer is connected, and lb may");
    world.refuses(restart(), "no balancer is connected, and lb may");
    assert_eq!(world.succeeds(ROLL_BACK), "a start v1, a stop v2");
    assert_eq!(world.succeeds(deploy("v3", ignoring(plan()))), "a start v3, a stop v1");
}

#[test]
fn deploy_ends_unchanged_if_every_balancer_was_cut_off_just_before() {
    for stop_first in [true, false] {
        let mut world = World::supervised(&["a"], &profile());
        world.is_connected = false;
        world.deploy("v2", DeployPlan { stop_first, ..plan() }).unwrap();
        world.reach(Phase::Done, 0);
        assert!(world.latest().reason.contains("no balancer is connected"), "{}", world.latest().reason);
        assert_eq!(world.events, [""; 0]);
    }
}

#[test]
fn lost_balancer_does_not_concern_workers_or_unrouted_services() {
    let mut unrouted = World::supervised(&["a"], &profile());
    unrouted.selectors = vec![("other".to_owned(), String::new())];
    let workers = World::supervised(&["a"], &Profile { worker: true, ..profile() });
    for mut world in [unrouted, workers] {
        world.tick();
        world.is_connected = false;
        world.pass(LOST_AFTER);
        world.succeeds(deploy("v2", plan()));
    }
}

#[test]
fn result_names_the_expired_instances_of_the_old_version() {
    let mut world = World::supervised(&["a"], &profile());
    let (id, service, url, version) = ("b-1".into(), "web".into(), "http://b:80".into(), "v1".into());
    let expired = ExpiredInstance { id, service, reg_rev: 1, weight: 100, url, version };
    world.notices.push(Notice::Expired(expired.clone()));
    world.succeeds(deploy("v2", plan()));
    assert!(
        world.has_note("balancers still serve expired instances that were not replaced (keepExpired): b-1")
    );
    assert_eq!(world.tracker.expired_instance(&super::id("b-1")), Some(expired));
}
