//! Restarts and deploys of a moved tag.

use flux_plan::Cause;
use flux_records::{Notice, PinnedImage, supervision::Profile};
use registry_catalog::{SettingsChange, tables::RowWrite};

use super::{
    orders::{ROLL_BACK, SECOND, deploy, restart},
    supervisor::profile,
    *,
};

fn image(digit: &str) -> Option<PinnedImage> {
    PinnedImage::parse(&format!("shop:v1@sha256:{}", digit.repeat(64)))
}

fn containers() -> Profile {
    Profile { image: true, before_deploy: true, ..profile() }
}

impl World {
    fn move_tag(&mut self, digit: &str) {
        self.supervisors.values_mut().for_each(|host| (host.has_new_image, host.tag) = (true, image(digit)));
    }

    /// Starts a restart, and waits for its trial.
    fn begin_trial(&mut self) {
        self.events.clear();
        self.request(Request::Restart {
            plan: DeployPlan::default(),
            request_id: String::new(),
            queued_ms: None,
        })
        .unwrap();
        self.reach(Phase::Trial, 0);
    }
}

#[test]
fn one_host_goes_first_and_the_old_copies_stop_last() {
    for fixed in [false, true] {
        let mut world = World::supervised(&["a", "b", "c"], &Profile { fixed, ..profile() });
        let change = SettingsChange { traffic: Some(shares(&[("v1", 100)])), ..SettingsChange::default() };
        world.apply(Command::SetSettings { service: web(), change });
        assert_eq!(
            world.succeeds(restart()),
            "a start v1, b start v1, c start v1, a stop v1, b stop v1, c stop v1"
        );
        assert_eq!(world.shares(), shares(&[("v1", 100)]));
        let before = world.instances().join(" ");
        world.host("b").fails = vec!["start v1"];
        assert_eq!(
            world.fails(restart(), "b: exited with 3"),
            "a start v1, b start v1, c start v1, a stop v1, c stop v1"
        );
        assert_eq!(world.instances().join(" "), before);
    }
}

#[test]
fn a_crash_during_the_trial_reaches_no_other_host_whoever_leads() {
    for changes_leader in [false, true] {
        let mut world = World::supervised(&["a", "b"], &profile());
        world.begin_trial();
        world.pass(4 * SECOND);
        world.crash_newest("a");
        if changes_leader {
            world.change_leader();
        }
        world.reach(Phase::Done, 0);
        assert_eq!(
            (&*world.latest().reason, world.events.join(", ")),
            ("a: exited with 3", "a start v1".to_owned())
        );
    }
}

#[test]
fn a_trial_whose_supervisor_restarts_has_no_verdict() {
    let mut world = World::supervised(&["a", "b"], &profile());
    world.begin_trial();
    world.shut_down("a", false);
    world.boot("a", &profile());
    world.reach(Phase::Done, 0);
    assert!(world.latest().reason.starts_with("the supervisor on a stopped or vanished during the trial"));
}

#[test]
fn new_copies_that_fail_requests_are_judged() {
    let mut world = World::supervised(&["a"], &profile());
    world.begin_trial();
    let [old, new] = [world.instances()[0], world.instances()[1]].map(id);
    for (instance, safe) in [(old, tally(0, 20)), (new, tally(20, 20))] {
        let counts = Counts { safe, ..Counts::default() };
        world.samples.push(Sample { service: web(), version: "v1".to_owned(), instance, counts });
    }
    world.reach(Phase::Done, 0);
    assert_eq!(world.latest().reason, "the new release failed 20 of 20 requests, the old release 0 of 20");
}

#[test]
fn other_hosts_do_not_outweigh_the_one_whose_new_copy_fails() {
    // A balancer soon avoids that copy, so it has few requests.
    let serve = |world: &mut World, failures: u64| {
        let counts = [tally(0, 500), tally(0, 5_000), tally(0, 50), tally(failures, failures)];
        for (instance, safe) in
            world.instances().into_iter().map(id).collect::<Vec<_>>().into_iter().zip(counts)
        {
            let counts = Counts { safe, ..Counts::default() };
            world.samples.push(Sample { service: web(), version: "v1".to_owned(), instance, counts });
        }
    };
    let [mut proven, mut doubted] = [8, 1].map(|failures| {
        let mut world = World::supervised(&["a", "b"], &profile());
        world.begin_trial();
        world.reach(Phase::Steps, 100);
        world.pass(2 * SECOND);
        serve(&mut world, failures);
        world.pass(4 * SECOND);
        world
    });
    proven.reach(Phase::Done, 0);
    assert_eq!(proven.latest().reason, "b: the new release failed 8 of 8 requests, the old release 0 of 50");
    doubted.change_leader();
    doubted.pass(SECOND);
    serve(&mut doubted, 0);
    doubted.pass(60 * SECOND);
    assert!(doubted.engine.progress(&web()).unwrap().waiting_for.starts_with("more requests, because on b"));
}

#[test]
fn hosts_that_stop_first_take_turns() {
    let profile = Profile { stop_first: true, fixed: true, ..profile() };
    let mut world = World::supervised(&["a"], &profile);
    assert_eq!(world.succeeds(restart()), "a stop v1, a start v1");
    world.begin_trial();
    world.crash_newest("a");
    world.reach(Phase::Done, 0);
    assert_eq!(world.placements(), ["a 1/1"]);
    assert!(world.latest().notes[0].contains("from the program's present files"));
    assert_eq!(
        World::supervised(&["a", "b", "c"], &profile).succeeds(restart()),
        "a stop v1, a start v1, b stop v1, b start v1, c stop v1, c start v1"
    );
}

#[test]
fn a_restart_stops_first_although_no_host_has_reported_to_the_new_leader() {
    let mut world = World::supervised(&["a", "b", "c"], &Profile { stop_first: true, ..profile() });
    world.change_leader();
    assert_eq!(
        world.succeeds(restart()),
        "a stop v1, a start v1, b stop v1, b start v1, c stop v1, c start v1"
    );
}

#[test]
fn a_host_that_joins_late_in_a_long_hold_gets_the_whole_start_timeout() {
    let mut world = World::supervised(&["a", "b"], &profile());
    let plan = DeployPlan { hold_ms: 30_000, start_timeout_ms: 10_000, ..plan() };
    world.request(Request::Restart { plan, request_id: String::new(), queued_ms: None }).unwrap();
    world.reach(Phase::Steps, 100);
    world.pass(20 * SECOND);
    world.boot("c", &profile());
    world.host("c").hangs = vec!["start v1"];
    world.pass(5 * SECOND);
    assert!(world.engine.progress(&web()).unwrap().waiting_for.starts_with("the new release on c"));
    world.host("c").hangs.clear();
    world.reach(Phase::Done, 100);
    assert_eq!(world.latest().outcome, Some(DeployOutcome::Promoted));
}

#[test]
fn a_restart_ends_the_standby_and_a_rollback_looks_past_it() {
    let mut world = World::supervised(&["a"], &profile());
    world.tick();
    world.succeeds(deploy("v2", DeployPlan { standby_ms: 600_000, ..plan() }));
    assert_eq!(world.succeeds(restart()), "a stop v1, a start v2, a stop v2");
    assert_eq!(world.succeeds(ROLL_BACK), "a start v1, a stop v2");
}

#[test]
fn a_rollback_looks_past_a_cancelled_restart_once_another_has_followed() {
    let mut world = World::supervised(&["a"], &profile());
    world.succeeds(deploy("v2", plan()));
    world.begin_trial();
    world.fails(ROLL_BACK, "requested by ops");
    assert_eq!(world.request(ROLL_BACK), Ok((2, false)));
    world.succeeds(restart());
    assert_eq!(world.succeeds(ROLL_BACK), "a start v1, a stop v2");
}

#[test]
fn a_moved_tag_runs_the_command_however_it_is_found_and_can_be_rolled_back() {
    for request in [deploy("v1", plan()), restart()] {
        let mut world = World::supervised(&["a", "b"], &containers());
        assert_eq!(world.succeeds(deploy("v1", DeployPlan { standby_ms: 1, ..plan() })), "");
        world.move_tag("a");
        world.succeeds(request.clone());
        world.move_tag("b");
        // The tag moves again between the hosts' pulls.
        world.host("b").tag = image("c");
        assert_eq!(world.succeeds(request), "a migrate v1, a start v1, b start v1, a stop v1, b stop v1");
        assert_eq!(world.host("b").last_pin, image("b"));
        assert_eq!(world.succeeds(ROLL_BACK), "a start v1, b start v1, a stop v1, b stop v1");
        assert_eq!(
            (world.host("b").last_load, world.host("b").last_pin.clone()),
            (Some(Cause::Revert(3)), image("a"))
        );
        assert_eq!(world.request(ROLL_BACK), Ok((4, false)));
    }
}

#[test]
fn a_moved_tag_honours_a_flag_or_fails_before_its_command() {
    let mut world = World::supervised(&["a", "b"], &containers());
    world.move_tag("a");
    for plan in [DeployPlan { standby_ms: 1, ..plan() }, DeployPlan { steps: vec![5, 100], ..plan() }] {
        world.request(deploy("v1", plan)).unwrap();
        world.reach(Phase::Done, 0);
        assert!(world.latest().reason.contains("needs a new version") && world.events.is_empty());
    }
    world.request(deploy("v1", DeployPlan { manual: true, ..plan() })).unwrap();
    world.pass(60 * SECOND);
    assert!(world.latest().awaits_promotion);
    assert_eq!(world.events.join(", "), "a migrate v1, a start v1");
    assert_eq!(world.succeeds(Request::Promote { id: 0 }), "b start v1, a stop v1, b stop v1");
    assert_eq!(
        world.succeeds(deploy("v1", DeployPlan { stop_first: true, ..plan() })),
        "a migrate v1, a stop v1, b stop v1, a start v1, b start v1"
    );
}

#[test]
fn a_host_that_was_away_takes_the_recorded_image_or_is_a_problem() {
    let mut world = World::supervised(&["a", "b"], &containers());
    world.move_tag("a");
    world.host("b").is_silent = true;
    world.pass(10 * SECOND);
    world.succeeds(deploy("v1", plan()));
    world.move_tag("b");
    (world.host("b").is_silent, world.host("b").fails) = (false, vec!["start v1"]);
    world.pass(SECOND);
    assert_eq!(world.host("b").last_pin, image("a"));
    assert_eq!(world.placements(), ["a 1/1", "b 1/1 runs an earlier release of v1: exited with 3"]);
    world.host("b").fails.clear();
    world.pass(10 * SECOND);
    assert_eq!((world.placements().join(", "), world.instances().len()), ("a 1/1, b 1/1".to_owned(), 2));
}

#[test]
fn the_rollback_of_a_moved_tag_passes_a_failing_host_and_fails() {
    let mut world = World::supervised(&["a", "b"], &containers());
    world.move_tag("a");
    world.succeeds(deploy("v1", plan()));
    world.host("a").fails = vec!["start v1"];
    assert!(world.succeeds(ROLL_BACK).contains("b stop v1"));
    let deploy = world.latest();
    assert_eq!(
        (deploy.outcome, &*deploy.reason),
        (Some(DeployOutcome::RolledBack), "a has not returned (exited with 3)")
    );
}

#[test]
fn a_stored_restart_without_a_trial_is_rolled_back() {
    let mut world = World::supervised(&["a"], &profile());
    world.request(restart()).unwrap();
    let mut rows = ServiceDeploys::read(&world.catalog, &web(), 1);
    rows.deploys[0].release.generation = 0;
    world.apply(Command::WriteRows { table: Table::Deploys, writes: rows.writes(&world.catalog) });
    world.reach(Phase::Done, 0);
    assert_eq!(world.latest().reason, migrate::WITHOUT_TRIAL);
    assert_eq!(world.succeeds(restart()), "a start v1, a stop v1");
}

#[test]
fn a_hung_command_is_a_problem_until_it_is_aborted() {
    let mut world = World::supervised(&["a"], &Profile { before_deploy: true, ..profile() });
    let is_blocked = |world: &World| {
        world.engine.placements((&world.catalog, &world.tracker), None, "").any(|it| it.blocks_deploys)
    };
    assert_eq!(world.request(Request::AbortCommand { task: 0 }), Ok((0, false)));
    world.host("a").hangs = vec!["migrate v2"];
    world.deploy("v2", plan()).unwrap();
    world.pass(2 * SECOND);
    world.fails(ROLL_BACK, "requested by ops");
    assert!(is_blocked(&world) && world.request(restart()).unwrap_err().contains("--abort-command"));
    world.request(Request::AbortCommand { task: 0 }).unwrap();
    world.pass(SECOND);
    assert!(!is_blocked(&world));
    world.succeeds(restart());
}

#[test]
fn the_result_counts_the_requests_that_were_refused_during_the_deploy() {
    let mut world = World::supervised(&["a"], &profile());
    let notice = |count| vec![Notice::Refused { service: "web".into(), count }];
    world.notices = notice(100);
    world.tick();
    world.begin_trial();
    world.notices = notice(107);
    world.reach(Phase::Done, 100);
    assert_eq!(world.latest().notes, ["the balancers refused 7 requests with 503 during the deploy"]);
}

#[test]
fn a_row_that_cannot_be_decoded_is_never_taken_for_an_empty_one() {
    let write = || Command::WriteRows {
        table: Table::Deploys,
        writes: vec![RowWrite::put("web", b"\x03new".to_vec())],
    };
    assert!(matches!(World::new(&[]).apply(write()), Outcome::Refused(_)));
    // Below feature level 8, the catalog stored such a row.
    let mut world = World::new(&[]);
    world.catalog = Catalog::default();
    world.change_leader();
    world.apply(Command::SetFeatureLevel { level: 7 });
    world.apply(write());
    world.apply(Command::SetFeatureLevel { level: registry_catalog::FEATURE_LEVEL });
    assert!(world.deploy("v2", plan()).unwrap_err().contains("cannot be decoded"));
}

#[test]
fn a_rollback_ends_the_restart_whose_old_copies_still_drain() {
    let mut world = World::supervised(&["a"], &profile());
    world.deploy("v2", plan()).unwrap();
    world.reach(Phase::Done, 100);
    world.request(restart()).unwrap();
    world.reach(Phase::Finishing, 100);
    world.request(ROLL_BACK).unwrap();
    let deploys = ServiceDeploys::read(&world.catalog, &web(), 2).deploys;
    assert_eq!(deploys[0].to, "v1");
    assert_eq!(deploys[1].stage().phase, Phase::Done);
}
