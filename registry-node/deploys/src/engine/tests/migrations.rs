//! Deploys whose migration breaks the old version.

use super::{
    orders::{ROLL_BACK, SECOND, deploy},
    supervisor::profile,
    *,
};

fn slow_plan() -> DeployPlan {
    DeployPlan { hold_ms: 20_000, ..plan() }
}

/// Reaches the trial of v2, in which v1 fails most requests and v2 none.
fn broken_by_migration(plan: DeployPlan) -> World {
    let mut world = World::new(&["a", "b"]);
    world.deploy("v2", plan).unwrap();
    world.reach(Phase::Trial, 10);
    world.pass(SECOND);
    world.count("a-v1", tally(80, 90));
    world.count("a-v2", tally(0, 10));
    world.pass(SECOND);
    world
}

#[test]
fn all_traffic_moves_at_once_from_a_version_that_fails_and_one_hold_follows() {
    let mut world = broken_by_migration(slow_plan());
    assert_eq!(world.shares(), shares(&[("v1", 0), ("v2", 100)]));
    world.change_leader();
    world.pass(15 * SECOND);
    assert_eq!(world.latest().outcome, None);
    world.count("a-v2", tally(0, 100));
    world.reach(Phase::Done, 100);
    assert_eq!(
        world.latest().notes,
        ["only the last step has a hold, because v1 failed 80 of 90 requests, v2 0 of 10"]
    );
}

#[test]
fn a_manual_deploy_still_waits() {
    let mut world = broken_by_migration(DeployPlan { manual: true, ..slow_plan() });
    world.pass(60 * SECOND);
    assert_eq!((world.latest().awaits_promotion, world.latest().stage().share), (true, 50));
}

#[test]
fn nothing_rolls_back_by_itself_to_the_version_that_fails_more() {
    let mut world = broken_by_migration(slow_plan());
    let copies = &mut world.hosts.get_mut("b").unwrap().copies;
    copies.iter_mut().find(|copy| copy.version == "v2").unwrap().state = CopyState::Failed;
    world.deregister("b-v2");
    world.pass(60 * SECOND);
    let deploy = world.latest();
    assert_eq!((deploy.outcome, deploy.stage().share), (None, 100), "{deploy:?}");
    assert!(deploy.reason.starts_with("it is not rolled back, because v1 failed 80 of 90"), "{deploy:?}");
    world.request(Request::RollBack { id: 0, to: Some("v1".to_owned()) }).unwrap();
    world.reach(Phase::Done, 0);
}

#[test]
fn a_rollback_to_the_version_that_has_lost_must_name_it() {
    let mut world = broken_by_migration(slow_plan());
    world.count("a-v2", tally(0, 100));
    world.reach(Phase::Done, 100);
    let refusal = world.request(ROLL_BACK).unwrap_err();
    assert!(refusal.contains("v1 failed 80 of 90") && refusal.contains("rollback web --to v1"), "{refusal}");
    world.request(Request::RollBack { id: 0, to: Some("v1".to_owned()) }).unwrap();
    world.reach(Phase::Done, 100);
    assert_eq!(world.instances(), ["a-v1", "b-v1"]);
}

#[test]
fn the_command_of_a_deploy_that_stops_first_runs_while_no_copy_does() {
    let mut world = World::supervised(&["a", "b"], &Profile { before_deploy: true, ..profile() });
    let stop_first =
        |version| deploy(version, DeployPlan { stop_first: true, stops_before_command: true, ..plan() });
    assert_eq!(
        world.succeeds(stop_first("v2")),
        "a stop v1, b stop v1, a migrate v2, a start v2, b start v2"
    );
    assert!(world.request(ROLL_BACK).unwrap_err().contains("rollback web --to v1"));
    world.host("a").fails = vec!["migrate v3"];
    assert_eq!(
        world.fails(stop_first("v3"), "a: exited with 3"),
        "a stop v2, b stop v2, a migrate v3, a start v2, b start v2"
    );
    assert_eq!(
        world.latest().notes,
        ["what --before-deploy has changed is not undone, so check that v2 works"]
    );
}

#[test]
fn the_command_of_a_service_that_always_stops_first_runs_beside_its_copy() {
    let mut world =
        World::supervised(&["a"], &Profile { before_deploy: true, stop_first: true, ..profile() });
    assert_eq!(world.succeeds(deploy("v2", plan())), "a migrate v2, a stop v1, a start v2");
}
