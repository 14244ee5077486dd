//! The course of a deploy.

use registry_catalog::{Refusal, SettingsChange};

use super::*;
use crate::barriers::{DrainKind, DrainPlan};

const SECOND: Duration = Duration::from_secs(1);

fn deploying(hosts: &[&'static str], plan: DeployPlan) -> World {
    let mut world = World::new(hosts);
    assert_eq!(world.deploy("v2", plan), Ok((1, true)));
    world
}

#[test]
fn a_good_release_passes_each_stage_and_the_old_version_stops_last() {
    let mut world = deploying(&["a", "b"], plan());
    let stages = [
        (Phase::Starting, 0, 0),
        (Phase::Trial, 10, 0),
        (Phase::Steps, 10, 10),
        (Phase::Steps, 50, 50),
        (Phase::Steps, 100, 100),
    ];
    for (phase, share, of_all) in stages {
        world.reach(phase, share);
        assert_eq!(world.shares(), shares(&[("v1", 100 - of_all), ("v2", of_all)]));
        assert_eq!(world.catalog.versions(&web()).current, "v1");
        assert!(world.instances().contains(&"a-v1"));
        if phase != Phase::Starting {
            world.count("a-v2", tally(0, 5));
        }
    }
    world.reach(Phase::Done, 100);
    let (deploy, versions) = (world.latest(), world.catalog.versions(&web()));
    assert_eq!((deploy.outcome, deploy.is_judged()), (Some(DeployOutcome::Promoted), true));
    assert_eq!((&*versions.current, &*versions.previous, world.shares()), ("v2", "v1", Traffic::new()));
    assert_eq!(world.instances(), ["a-v2", "b-v2"]);
}

#[test]
fn a_quiet_service_has_one_hold_unless_it_may_have_requests_or_the_user_has_set_the_times() {
    let holds = |has_default_holds: bool, event: fn(&mut World)| {
        let plan = DeployPlan { has_default_holds, ..DeployPlan::default() };
        let (hold_ms, mut world) = (plan.hold_ms, deploying(&["a", "b"], plan));
        let began = world.now;
        world.is_quiet = true;
        event(&mut world);
        while world.latest().stage().phase != Phase::Done {
            world.tick();
            assert!(world.now < began + 200 * SECOND, "{:?}", world.latest());
        }
        assert_eq!(world.latest().outcome, Some(DeployOutcome::Promoted));
        let is_noted = world.latest().notes.iter().any(|note| note.contains("no hold"));
        ((world.now - began).as_millis() / u128::from(hold_ms), is_noted)
    };
    let request = |world: &mut World| {
        world.reach(Phase::Steps, 50);
        world.is_quiet = false;
    };
    let tcp_port = |world: &mut World| world.notices.push(Notice::TcpDeploy { service: "web".into() });
    assert_eq!(holds(true, |_| ()), (1, true));
    assert_eq!(holds(true, request), (3, true));
    assert_eq!(holds(true, tcp_port), (4, false));
    assert_eq!(holds(false, |_| ()), (4, false));
}

#[test]
fn no_copy_starts_before_the_balancers_have_the_shares() {
    let mut world = deploying(&["a"], plan());
    world.applies_settings = false;
    world.pass(10 * SECOND);
    assert_eq!(world.instances(), ["a-v1"]);
    assert!(world.engine.progress(&web()).unwrap().waiting_for.contains("lb"));
    world.applies_settings = true;
    world.reach(Phase::Done, 100);
    assert!(!world.latest().is_judged());
}

#[test]
fn failures_roll_back_and_the_new_copies_stop_after_the_barrier() {
    let mut world = deploying(&["a", "b"], plan());
    world.reach(Phase::Trial, 10);
    world.count("a-v1", tally(0, 340));
    world.count("a-v2", tally(12, 12));
    world.reach(Phase::RollingBack, 0);
    assert_eq!(world.latest().reason, "v2 failed 12 of 12 requests, v1 0 of 340");
    assert_eq!(world.shares(), shares(&[("v1", 100), ("v2", 0)]));
    world.applies_settings = false;
    world.pass(5 * SECOND);
    assert_eq!(world.instances().len(), 4);
    world.applies_settings = true;
    world.reach(Phase::Done, 0);
    assert_eq!((world.instances(), world.shares()), (vec!["a-v1", "b-v1"], Traffic::new()));
}

#[test]
fn a_copy_that_fails_or_never_becomes_ready_rolls_back() {
    for (stuck, reason) in
        [(CopyState::Failed, "b: exited with 3"), (CopyState::Starting, "waited 5 s for v2 on b")]
    {
        let mut world = deploying(&["a", "b"], DeployPlan { start_timeout_ms: 5_000, ..plan() });
        world.hosts.get_mut("b").unwrap().stuck = Some(stuck);
        world.reach(Phase::Done, 0);
        assert_eq!((&*world.latest().reason, world.instances()), (reason, vec!["a-v1", "b-v1"]));
    }
}

#[test]
fn a_host_that_dies_is_named_and_its_counts_are_discarded() {
    for stage in [(Phase::Starting, 0), (Phase::Steps, 50), (Phase::Steps, 100), (Phase::Finishing, 100)] {
        let mut world = deploying(&["a", "b"], plan());
        world.reach(stage.0, stage.1);
        world.hosts.get_mut("b").unwrap().is_silent = true;
        world.not_ready.insert("b-v2".to_owned(), "connection refused");
        world.count("a-v1", tally(0, 500));
        world.count("a-v2", tally(0, 5));
        world.count("b-v2", tally(50, 50));
        world.reach(Phase::Done, 100);
        assert_eq!(world.latest().notes, ["b vanished, and was not waited for"], "{stage:?}");
        // Its instances are registered until their leases expire.
        assert_eq!(world.shares(), shares(&[("v1", 0), ("v2", 100)]));
        world.deregister("b-v1");
        world.tick();
        assert_eq!(world.shares(), Traffic::new());
    }
}

#[test]
fn an_unhealthy_copy_beside_a_healthy_one_is_a_failure_but_an_ejected_one_is_not() {
    let cases: [(&[&str], _, _); 3] = [
        (&["b-v2"], "health check got 503", "b: v2 stopped being ready: health check got 503"),
        (&["b-v2"], "5 failed requests in a row; ejected for 30 s", ""),
        (&["b-v1", "b-v2"], "health check got 503", ""),
    ];
    for (instances, obstacle, reason) in cases {
        let mut world = deploying(&["a", "b"], plan());
        world.reach(Phase::Steps, 50);
        world.not_ready.extend(instances.iter().map(|id| ((*id).to_owned(), obstacle)));
        world.reach(Phase::Done, if reason.is_empty() { 100 } else { 0 });
        assert_eq!(world.latest().reason, reason);
    }
}

#[test]
fn a_new_leader_restarts_the_hold_and_waits_for_the_supervisors_that_it_has_not_heard() {
    let mut world = deploying(&["a", "b"], DeployPlan { hold_ms: 3_000, ..plan() });
    world.reach(Phase::Steps, 10);
    world.pass(2 * SECOND);
    world.change_leader();
    world.pass(2 * SECOND);
    assert_eq!(world.latest().stage().share, 10);
    world.reach(Phase::Finishing, 100);
    world.change_leader();
    world.hosts.get_mut("b").unwrap().is_silent = true;
    world.pass(5 * SECOND);
    assert_eq!(world.latest().stage().phase, Phase::Finishing);
    world.hosts.get_mut("b").unwrap().is_silent = false;
    world.reach(Phase::Done, 100);
    assert_eq!(world.instances(), ["a-v2", "b-v2"]);
}

#[test]
fn doubt_extends_a_hold_and_then_waits_until_the_evidence_decides() {
    for (later, share) in [(tally(0, 500), 100), (tally(250, 500), 0)] {
        let mut world = deploying(&["a"], plan());
        world.reach(Phase::Steps, 10);
        world.count("a-v1", tally(0, 12));
        world.count("a-v2", tally(6, 12));
        world.pass(295 * SECOND);
        assert_eq!((world.latest().stage().share, world.latest().awaits_promotion), (10, false));
        world.pass(10 * SECOND);
        assert_eq!(world.latest().reason, "it may be worse: v2 failed 6 of 12 requests, v1 0 of 12");
        world.count("a-v1", tally(0, 500));
        world.count("a-v2", later);
        world.reach(Phase::Done, share);
    }
}

#[test]
fn it_never_advances_while_every_attempt_has_failed_even_with_a_new_leader() {
    let mut world = deploying(&["a"], plan());
    world.reach(Phase::Trial, 10);
    world.count("a-v2", tally(1, 1));
    world.pass(60 * SECOND);
    world.change_leader();
    world.pass(310 * SECOND);
    let deploy = world.latest();
    assert_eq!((deploy.stage().phase, deploy.awaits_promotion), (Phase::Trial, true));
    world.count("a-v2", tally(0, 3));
    world.reach(Phase::Done, 100);
}

#[test]
fn a_deploy_goes_on_once_it_has_had_its_requests() {
    let mut world = deploying(&["a"], DeployPlan { min_requests: 20, ..plan() });
    world.pass(60 * SECOND);
    world.count("a-v2", tally(0, 19));
    world.pass(10 * SECOND);
    assert_eq!(world.latest().reason, "v2 has had 19 of the 20 requests that it needs");
    world.count("a-v2", tally(0, 1));
    world.reach(Phase::Done, 100);
}

/// Returns the observations of the last count.
fn observations(world: &mut World) -> &mut flux_records::observations::Observations {
    world.samples.last_mut().unwrap().counts.observations.get_or_insert_default()
}

#[test]
fn timeouts_are_blamed_only_after_the_warm_up_and_cut_calls_are_named() {
    let hung = "v2 failed 5 of 5 requests, v1 0 of 1550; v2 did not respond in time to 5";
    for (slow_seconds, share, reason) in [(7, 100, ""), (31, 0, hung)] {
        let mut world = deploying(&["a"], plan());
        world.reach(Phase::Trial, 10);
        for second in 0..31 {
            let timeouts = if second < slow_seconds { 5 } else { 0 };
            world.count("a-v1", tally(0, 50));
            observations(&mut world).cut = u64::from(second == 0);
            world.count("a-v2", tally(timeouts, 5));
            let responses = &mut observations(&mut world).responses[0];
            (responses.timed_out, responses.succeeded) = (timeouts, 5 - timeouts);
            world.pass(SECOND);
        }
        world.reach(Phase::Done, share);
        assert_eq!(world.latest().reason, reason);
        assert_eq!(
            world.latest().notes,
            [
                "the balancers cut 1 call or busy TCP connection; for more time, raise --deadline of `run` or `install`"
            ]
        );
    }
}

#[test]
fn a_waiting_deploy_is_still_judged_and_can_be_promoted() {
    for (plan, reason) in [
        (DeployPlan { manual: true, ..plan() }, "the deploy is manual"),
        (DeployPlan { min_requests: 200, ..plan() }, "v2 has had 0 of the 200 requests that it needs"),
    ] {
        let mut world = deploying(&["a"], plan.clone());
        world.pass(60 * SECOND);
        let deploy = world.latest();
        assert_eq!((deploy.stage().share, deploy.awaits_promotion, &*deploy.reason), (50, true, reason));
        assert_eq!(world.request(Request::Promote { id: 0 }), Ok((1, true)));
        world.reach(Phase::Done, 100);

        // A long good start does not hide later failures.
        let plan = DeployPlan { min_requests: plan.min_requests * 10_000, ..plan };
        assert_eq!(world.deploy("v3", plan), Ok((2, true)));
        world.pass(10 * SECOND);
        ["a-v2", "a-v3"].into_iter().for_each(|instance| world.count(instance, tally(0, 1_000_000)));
        world.pass(60 * SECOND);
        world.count("a-v2", tally(0, 30));
        world.count("a-v3", tally(30, 30));
        world.reach(Phase::Done, 0);
    }
}

#[test]
fn the_wait_for_a_promotion_does_not_count_against_a_host_that_joins_late() {
    let plan = DeployPlan { steps: vec![100], manual: true, start_timeout_ms: 5_000, ..plan() };
    for (joins_after, share) in [(3, 100), (6, 0)] {
        let mut world = deploying(&["a"], plan.clone());
        world.pass(60 * SECOND);
        world.hosts.insert("b", Host { stuck: Some(CopyState::Starting), ..Host::default() });
        world.tick();
        assert_eq!(world.request(Request::Promote { id: 0 }), Ok((1, true)));
        world.pass(joins_after * SECOND);
        let host = world.hosts.get_mut("b").unwrap();
        host.copies.retain(|copy| copy.version == "v1");
        host.stuck = None;
        world.reach(Phase::Done, share);
    }
}

#[test]
fn the_end_waits_for_a_third_version_to_stop_and_names_a_host_that_cannot_run_the_winner() {
    let mut world = deploying(&["a"], plan());
    world.reach(Phase::Steps, 10);
    world.request(Request::RollBack { id: 1, to: None }).unwrap();
    let report = |world: &mut World, copies: &[(&str, CopyState)]| {
        for _ in 0..20 {
            let Assignment { revision, deploy_id, .. } = world.ask("b");
            let copy = |&(version, state): &(&str, CopyState)| {
                CopyReport::new(version, state).detail("exited with 3")
            };
            let (id, host, copies) = ("b".to_owned(), "b".to_owned(), copies.iter().map(copy).collect());
            let report = SupervisorReport {
                id,
                host,
                seq: world.seq,
                revision,
                deploy_id,
                copies,
                ..Default::default()
            };
            world.hear(&report);
            world.tick();
        }
        world.latest()
    };
    let deploy = report(&mut world, &[("v0", CopyState::Ready), ("v1", CopyState::Starting)]);
    assert_eq!(deploy.stage().phase, Phase::RollingBack);
    let deploy = report(&mut world, &[("v0", CopyState::Ready), ("v1", CopyState::Failed)]);
    assert_eq!(deploy.stage().phase, Phase::Done);
    assert_eq!(deploy.notes, ["b cannot run v1: exited with 3"]);
}

#[test]
fn the_result_names_a_host_that_appears_after_the_promotion_and_is_not_ready() {
    let mut world = deploying(&["a"], plan());
    world.reach(Phase::Finishing, 100);
    let (id, host, copies) =
        ("b".to_owned(), "b".to_owned(), vec![CopyReport::new("v2", CopyState::Starting)]);
    let Assignment { revision, deploy_id, .. } = world.ask("b");
    let seq = world.seq;
    world.hear(&SupervisorReport { id, host, seq, revision, deploy_id, copies, ..Default::default() });
    world.reach(Phase::Done, 100);
    assert_eq!(world.latest().notes, ["no copy is ready yet on b"]);
}

#[test]
fn the_result_names_the_channels_of_the_sdk() {
    let mut world = deploying(&["a"], plan());
    world.apply(Command::Join { id: "sdk".into(), name: "checkout".into(), service: Some(web()) });
    while world.latest().stage().phase != Phase::Done {
        let ack = Acknowledgement {
            id: "sdk".into(),
            revision: world.catalog.revision(),
            settings_revision: world.catalog.settings().revision(),
            seq: world.seq,
            ..Acknowledgement::default()
        };
        world.tracker.acknowledge(&world.catalog, &ack, world.now).expect("valid");
        world.tick();
        assert!(world.seq < 1_000, "{:?}", world.engine.progress(&web()));
    }
    assert_eq!(world.latest().notes, ["the requests of SDK callers were not judged: checkout"]);
}

#[test]
fn instances_of_other_tools_are_awaited_hidden_and_named() {
    let mut world = World::new(&[]);
    world.register("x", "v1");
    world.deploy("v2", plan()).unwrap();
    world.pass(10 * SECOND);
    assert_eq!(
        world.engine.progress(&web()).unwrap().waiting_for,
        "an instance of v2 to register: no host runs `registryctl run --follow`"
    );
    world.register("x", "v2");
    let released = |world: &World| {
        let mut is_released = world.catalog.released();
        world.catalog.records().filter(|record| is_released(record)).count()
    };
    world.reach(Phase::Steps, 100);
    let index = world.catalog.service_revision("web");
    assert_eq!(released(&world), 1);
    world.reach(Phase::Done, 100);
    assert_eq!((released(&world), world.latest().to_stop), (2, vec!["x-v1".to_owned()]));
    assert!(world.catalog.service_revision("web") > index);

    let change = SettingsChange { traffic: Some(Traffic::new()), ..SettingsChange::default() };
    let clear = Command::SetSettings { service: web(), change };
    assert_eq!(world.apply(clear.clone()), Outcome::Refused(Refusal::Forbidden));
    assert_eq!(world.deploy("v3", plan()), Ok((2, true)));
    assert_eq!(world.shares(), shares(&[("v1", 0), ("v2", 100), ("v3", 0)]));
    world.request(Request::RollBack { id: 2, to: None }).unwrap();
    world.deregister("x-v1");
    world.reach(Phase::Done, 0);
    assert!(matches!(world.apply(clear), Outcome::SettingsSet { .. }));
}

#[test]
fn route_to_a_version_is_named() {
    let (mut world, message) = (deploying(&["a"], plan()), "a route of balancer lb names version v1");
    world.selectors.push(("web".into(), "v1".into()));
    world.reach(Phase::Done, 0);
    assert!(world.latest().reason.starts_with(message), "{}", world.latest().reason);
    assert!(world.deploy("v2", plan()).unwrap_err().starts_with(message));
}

#[test]
fn balancer_of_the_previous_release_delays_only_new_deploys() {
    let mut world = deploying(&["a"], plan());
    world.features.clear();
    world.reach(Phase::Done, 100);
    assert!(world.deploy("v3", plan()).unwrap_err().starts_with("balancer lb is too old"));
    world.request(Request::RollBack { id: 0, to: None }).expect("a rollback goes ahead");
}

#[test]
fn min_ready_counts_only_versions_with_a_share() {
    let mut world = deploying(&["a"], plan());
    let change = SettingsChange { min_ready: Some(1), ..SettingsChange::default() };
    world.apply(Command::SetSettings { service: web(), change });
    let may_drain = |world: &mut World, instance: &str| {
        let plan = world.tracker.plan_drain(
            &world.catalog,
            (&id(instance), None),
            DrainKind::Operator,
            false,
            world.now,
        );
        matches!(plan, Ok(DrainPlan::Propose(..)))
    };
    for (phase, share, expected) in [
        (Phase::Trial, 10, [false, true]),
        (Phase::Steps, 50, [true, true]),
        (Phase::Steps, 100, [true, false]),
    ] {
        world.reach(phase, share);
        assert_eq!(["a-v1", "a-v2"].map(|instance| may_drain(&mut world, instance)), expected, "{share}");
    }
    // The leader saw the old copy as ready, but it has lost its share since.
    let [old, new] = ["a-v1", "a-v2"].map(|instance| world.catalog.get(&id(instance)).unwrap().clone());
    let drain =
        Command::Drain { term: 7, id: id("a-v2"), reg_rev: new.reg_rev, ready: Some(vec![old.mod_rev]) };
    assert_eq!(world.apply(drain), Outcome::Refused(Refusal::BudgetNotMet));
}
