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
    /// Adds a second balancer, which never reports.
    fn add_silent_edge(&mut self) {
        self.join_balancer("edge");
        self.supervisors.values_mut().for_each(|host| host.keeps = true);
    }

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
fn result_and_placement_name_the_kept_copies() {
    for (request, version) in [(deploy("v2", plan()), "v2"), (restart(), "v1")] {
        let mut world = World::supervised(&["a"], &profile());
        world.add_silent_edge();
        assert_eq!(world.succeeds(request), format!("a start {version}"));
        assert!(world.has_note("a keeps 1 old copy of v1 running for edge"), "{:?}", world.latest().notes);
        world.change_leader();
        world.pass(LOST_AFTER);
        let placement = world.engine.placements((&world.catalog, &world.tracker), None, "").next().unwrap();
        assert_eq!((&*placement.kept, &*placement.problem), ("1 old copy of v1 running for edge", ""));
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
fn copies_that_cannot_be_kept_are_not_replaced() {
    let stop_first = || DeployPlan { stop_first: true, ..plan() };
    let mut world = World::supervised(&["a"], &profile());
    world.add_silent_edge();
    world.pass(LOST_AFTER);
    world.refuses(
        deploy("v2", stop_first()),
        "lost edge, which may still use the old copies, and --stop-first",
    );
    assert!(world.succeeds(deploy("v2", ignoring(stop_first()))).contains("a stop v1"));

    let mut world = World::supervised(&["a"], &Profile { stop_first: true, ..profile() });
    world.add_silent_edge();
    world.pass(LOST_AFTER);
    world.refuses(restart(), "--stop-first");

    let mut world = World::new(&["a"]);
    world.add_silent_edge();
    world.pass(LOST_AFTER);
    world.refuses(deploy("v2", plan()), "the supervisor on a has a fixed port");
}

#[test]
fn deploy_ends_unchanged_if_the_balancer_was_cut_off_just_before() {
    for (plan, is_connected) in [(DeployPlan { stop_first: true, ..plan() }, true), (plan(), false)] {
        let mut world = World::supervised(&["a"], &profile());
        world.add_silent_edge();
        world.is_connected = is_connected;
        world.deploy("v2", plan).unwrap();
        world.reach(Phase::Done, 0);
        assert!(world.latest().reason.contains("may still use the old copies"));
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
