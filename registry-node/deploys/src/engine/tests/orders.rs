//! Deploys, restarts and placements with hosts that take orders.

use flux_records::{calls::CallsChange, supervision::Profile};
use registry_catalog::SettingsChange;

use super::{supervisor::profile, *};
use crate::barriers::{Need, placement_shortages};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const ROLL_BACK: Request = Request::RollBack { id: 0, to: None };

pub(super) fn deploy(version: &str, plan: DeployPlan) -> Request {
    Request::Deploy { version: version.to_owned(), plan, request_id: String::new(), queued_ms: None }
}

pub(super) fn restart() -> Request {
    Request::Restart { plan: plan(), request_id: String::new(), queued_ms: None }
}

impl World {
    /// Runs a request to its end, and returns what the hosts have done.
    #[track_caller]
    pub(super) fn succeeds(&mut self, request: Request) -> String {
        self.events.clear();
        assert!(self.request(request).unwrap().1);
        self.reach(Phase::Done, 100);
        self.pass(SECOND);
        self.events.join(", ")
    }

    #[track_caller]
    pub(super) fn fails(&mut self, request: Request, reason: &str) -> String {
        self.events.clear();
        self.request(request).unwrap();
        self.reach(Phase::Done, 0);
        self.pass(SECOND);
        assert_eq!(self.latest().reason, reason);
        self.events.join(", ")
    }

    pub(super) fn placements(&self) -> Vec<String> {
        let all = self.engine.placements((&self.catalog, &self.tracker), None, "");
        all.map(|it| format!("{} {}/{} {}", it.host, it.ready, it.copies, it.problem).trim().to_owned())
            .collect()
    }

    fn placement_losses(&self, host: &str) -> Vec<Need> {
        let placements = Vec::from_iter(self.engine.placements((&self.catalog, &self.tracker), None, ""));
        let shortages =
            placement_shortages(&self.tracker, &self.catalog, &placements, &[host.to_owned()].into());
        shortages.iter().map(|shortage| shortage.need).collect()
    }

    pub(super) fn set_min_ready(&mut self, min_ready: u32) {
        let change = SettingsChange { min_ready: Some(min_ready), ..SettingsChange::default() };
        self.apply(Command::SetSettings { service: web(), change });
    }
}

#[test]
fn registry_that_returns_into_a_deploy_that_stops_first_stops_first_again() {
    let mut world = World::supervised(&["a"], &profile());
    world.request(deploy("v2", DeployPlan { stop_first: true, steps: vec![100], ..plan() })).unwrap();
    world.reach(Phase::Steps, 100);
    world.pass(3 * TICK);
    let snapshot = world.catalog.clone();
    world.reach(Phase::Done, 100);
    world.succeeds(deploy("v3", plan()));

    world.events.clear();
    world.catalog = snapshot;
    world.change_leader();
    world.pass(2 * SECOND);
    assert_eq!(world.events.join(", "), "a stop v3, a start v2");
}

#[test]
fn the_command_runs_once_and_one_host_starts_first() {
    let (mut world, profile) = (World::new(&[]), Profile { before_deploy: true, ..profile() });
    ["a", "b"].into_iter().for_each(|name| world.boot(name, &profile));
    world.pass(3 * SECOND);
    assert_eq!(world.events.join(", "), "a migrate v1, a start v1, b start v1");

    world.events.clear();
    world.host("a").hangs = vec!["migrate v2", "start v2"];
    world.deploy("v2", plan()).unwrap();
    for expected in ["", "a migrate v2"] {
        world.pass(3 * SECOND);
        world.change_leader();
        world.pass(3 * SECOND);
        assert_eq!(world.events.join(", "), expected);
        world.host("a").hangs.remove(0);
    }
    world.reach(Phase::Done, 100);
    assert_eq!(world.events.join(", "), "a migrate v2, a start v2, b start v2, a stop v1, b stop v1");
    assert_eq!(world.succeeds(ROLL_BACK), "a start v1, b start v1, a stop v2, b stop v2");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn a_deploy_waits_for_a_stopped_copy_that_is_still_registered() {
    for expires in [true, false] {
        let mut world = World::new(&["a"]);
        world.deploy("v2", plan()).unwrap();
        world.reach(Phase::Trial, 10);
        world.request(ROLL_BACK).unwrap();
        for _ in 0..100 {
            world.tick();
            // The copy ends without its deregistration.
            world.hosts.get_mut("a").unwrap().copies.retain(|copy| copy.state != CopyState::Stopping);
        }
        assert_eq!(world.instances(), ["a-v1", "a-v2"]);
        assert_eq!(world.latest().stage().phase, Phase::RollingBack);
        if expires {
            world.deregister("a-v2");
        } else {
            world.pass(plan().start_timeout() + 120 * SECOND);
        }
        world.pass(SECOND);
        assert_eq!(world.latest().stage().phase, Phase::Done);
    }
}

#[test]
fn a_command_that_fails_vanishes_or_outlasts_its_deploy() {
    let mut world = World::supervised(&["a", "b"], &Profile { before_deploy: true, ..profile() });
    world.host("a").fails = vec!["migrate v2"];
    assert_eq!(world.fails(deploy("v2", plan()), "a: exited with 3"), "a migrate v2");
    assert_eq!(world.engine.output(&web()).unwrap().text, "KeyError");
    assert!(!world.catalog.to_chunks().concat().windows(8).any(|bytes| bytes == b"KeyError"));

    world.host("a").hangs = vec!["migrate v3"];
    world.deploy("v3", plan()).unwrap();
    world.pass(2 * SECOND);
    world.fails(ROLL_BACK, "requested by ops");
    assert!(world.deploy("v4", plan()).unwrap_err().starts_with("--before-deploy on a has not ended"));
    world.host("a").hangs = vec!["migrate v4"];
    world.pass(SECOND);
    world.deploy("v4", plan()).unwrap();
    world.pass(2 * SECOND);
    world.host("a").is_silent = true;
    world.reach(Phase::Done, 0);
    assert_eq!(world.latest().reason, "a vanished during --before-deploy, whose outcome is unknown");
    assert_eq!(world.events, ["a migrate v3"]);
}

#[test]
fn a_host_does_not_begin_the_command_of_a_deploy_that_was_rolled_back() {
    let mut world = World::supervised(&["a"], &Profile { before_deploy: true, ..profile() });
    world.deploy("v2", plan()).unwrap();
    world.tick();
    assert!(world.catalog.versions(&web()).orders.assigned.is_some());
    assert_eq!(world.fails(ROLL_BACK, "requested by ops"), "");
    world.succeeds(deploy("v3", plan()));
}

#[test]
fn with_placements_a_deploy_succeeds_only_if_the_version_serves() {
    let mut world = World::supervised(&["a"], &Profile { installed: true, ..profile() });
    world.crash("a", "start v1");
    world.host("a").fails.push("start v2");
    world.pass(SECOND);
    for version in ["v2", "v1"] {
        world.fails(deploy(version, plan()), "a: exited with 3");
    }
    world.succeeds(deploy("v3", plan()));
    assert_eq!(world.deploy("v3", plan()), Ok((0, false)));

    world.shut_down("a", false);
    world.fails(deploy("v3", plan()), "no supervisor reports from a");
    let brief = DeployPlan { start_timeout_ms: 5_000, ..plan() };
    world.fails(deploy("v4", brief), "waited 5 s for a host to run v4: no supervisor reports from a");
    world.boot("b", &profile());
    world.pass(15 * SECOND);
    world.succeeds(deploy("v4", plan()));
    assert_eq!(world.latest().notes, ["missed a, whose supervisor is stopped or unreachable"]);
}

#[test]
fn a_first_version_is_recorded_only_if_it_starts() {
    let mut world = World::supervised(&["a"], &Profile { version: String::new(), ..profile() });
    world.host("a").fails = vec!["start typo"];
    world.fails(deploy("typo", plan()), "a: exited with 3");
    assert_eq!((&*world.catalog.versions(&web()).current, world.shares()), ("", Traffic::new()));
    assert_eq!(world.succeeds(deploy("v1", plan())), "a start v1");
}

#[test]
fn a_service_that_an_operator_has_taken_out_is_deployed_with_the_same_care() {
    for status in [Status::Draining, Status::Maintenance] {
        let mut world = World { status, ..World::new(&[]) };
        world.boot("a", &profile());
        world.host("a").fails = vec!["start typo"];
        world.pass(SECOND);
        world.fails(deploy("typo", plan()), "a: exited with 3");
        assert_eq!(world.succeeds(deploy("v2", plan())), "a start v2, a stop v1");
        assert_eq!(world.latest().notes, ["v2 stays drained or in maintenance on a"]);
    }
}

#[test]
fn a_rollback_goes_ahead_without_a_host_if_min_ready_allows_it() {
    let mut world = World::supervised(&["a", "b", "c"], &profile());
    world.succeeds(deploy("v2", plan()));
    world.host("a").fails = vec!["start v1"];
    world.set_min_ready(3);
    world.fails(
        ROLL_BACK,
        "a: exited with 3; it needs 3 ready instances of v1 (minReady), of which there are 2",
    );
    world.set_min_ready(2);
    world.succeeds(ROLL_BACK);
    assert_eq!(world.latest().notes, ["a cannot run v1: exited with 3"]);
    assert_eq!(world.shares(), shares(&[("v1", 100), ("v2", 0)]));
    assert_eq!(world.placements(), ["a 0/1 exited with 3", "b 1/1", "c 1/1"]);
    world.succeeds(deploy("v3", plan()));
    assert_eq!(world.placements(), ["a 1/1", "b 1/1", "c 1/1"]);
}

#[test]
fn a_rollback_takes_back_the_copies_that_drain_or_stand_by() {
    let mut world = World::supervised(&["a"], &profile());
    world.host("a").hangs = vec!["stop v1"];
    world.deploy("v2", plan()).unwrap();
    world.reach(Phase::Finishing, 100);
    world.pass(SECOND);
    assert_eq!(world.succeeds(ROLL_BACK), "a keep v1, a stop v2");
    assert_eq!(ServiceDeploys::read(&world.catalog, &web(), 2).deploys[1].stage().phase, Phase::Done);

    world.host("a").hangs.clear();
    let standby = deploy("v2", DeployPlan { standby_ms: 10_000, ..plan() });
    assert_eq!(world.succeeds(standby.clone()), "a start v2");
    assert_eq!(world.succeeds(ROLL_BACK), "a stop v2");
    world.succeeds(standby);
    assert_eq!(world.shares(), shares(&[("v1", 0), ("v2", 100)]));
    assert_eq!(world.catalog.records().filter(|record| world.catalog.released()(record)).count(), 1);
    world.pass(10 * SECOND);
    assert_eq!((&*world.events.join(", "), world.shares()), ("a start v2, a stop v1", Traffic::new()));
}

#[test]
fn version_on_standby_does_not_count_as_serving() {
    let mut world = World::supervised(&["a"], &profile());
    world.tick();
    world.succeeds(deploy("v2", DeployPlan { standby_ms: 600_000, ..plan() }));
    for (elsewhere, is_short) in [("v1", true), ("v2", false)] {
        world.register("b", elsewhere);
        world.pass(SECOND);
        let shortages = world.tracker.shortages(&world.catalog, None, &["a".to_owned()].into());
        assert_eq!(shortages.iter().any(|shortage| shortage.need == Need::Service), is_short, "{elsewhere}");
    }
}

#[test]
fn host_that_returns_while_a_deploy_finishes_also_stops_first() {
    let mut world = World::supervised(&["a", "b", "c"], &profile());
    (world.host("b").is_silent, world.host("c").is_silent) = (true, true);
    world.pass(10 * SECOND);
    world.request(deploy("v2", DeployPlan { stop_first: true, ..plan() })).unwrap();
    world.reach(Phase::Finishing, 100);
    // The new leader waits for the report of c.
    world.change_leader();
    world.events.clear();
    world.host("b").is_silent = false;
    world.pass(2 * SECOND);
    assert_eq!(world.latest().stage().phase, Phase::Finishing);
    world.events.retain(|event| event.starts_with("b "));
    assert_eq!(world.events, ["b stop v1", "b start v2"]);
}

#[test]
fn host_that_has_missed_a_stop_catches_up_before_it_joins_the_next_deploy() {
    let mut world = World::supervised(&["a", "b"], &profile());
    world.host("b").is_silent = true;
    world.pass(10 * SECOND);
    world.request(deploy("v2", DeployPlan { stop_first: true, ..plan() })).unwrap();
    world.reach(Phase::Done, 100);
    world.request(deploy("v3", plan())).unwrap();
    world.events.clear();
    world.host("b").is_silent = false;
    world.pass(3 * SECOND);
    world.events.retain(|event| event.starts_with("b "));
    assert_eq!(world.events[..3], ["b stop v1", "b start v2", "b start v3"]);
}

#[test]
fn host_that_has_missed_a_stop_does_not_overlap_during_the_rollback() {
    let mut world = World::supervised(&["a", "b"], &profile());
    world.host("b").is_silent = true;
    world.pass(10 * SECOND);
    world.request(deploy("v2", DeployPlan { stop_first: true, ..plan() })).unwrap();
    world.reach(Phase::Done, 100);
    // The rollback waits for the balancers, so it has not ordered its own stop when the host returns.
    world.applies_settings = false;
    world.request(ROLL_BACK).unwrap();
    world.events.clear();
    world.host("b").is_silent = false;
    world.pass(3 * SECOND);
    assert_eq!(world.events[..2], ["b stop v1", "b start v2"]);
}

#[test]
fn stop_first_stops_every_copy_before_it_starts_one() {
    let mut world = World::supervised(&["a", "b"], &profile());
    let stop_first = |version| deploy(version, DeployPlan { stop_first: true, ..plan() });
    assert_eq!(world.succeeds(stop_first("v2")), "a stop v1, b stop v1, a start v2, b start v2");
    assert_eq!(world.succeeds(ROLL_BACK), "a stop v2, b stop v2, a start v1, b start v1");
    world.host("b").fails = vec!["start v3"];
    assert_eq!(
        world.fails(stop_first("v3"), "b: exited with 3"),
        "a stop v1, b stop v1, a start v3, b start v3, a stop v3, a start v1, b start v1"
    );

    world.request(stop_first("v4")).unwrap();
    world.reach(Phase::Steps, 100);
    world.pass(5 * TICK);
    world.events.clear();
    world.crash("a", "start v4");
    world.reach(Phase::Done, 0);
    world.tick();
    assert_eq!(world.events.join(", "), "b stop v4, a start v1, b start v1");
}

#[test]
fn a_rollback_before_the_new_version_has_started_brings_the_old_copies_back_without_a_barrier() {
    let mut world = World::supervised(&["a", "b"], &profile());
    world.host("b").hangs = vec!["stop v1"];
    world.deploy("v2", DeployPlan { stop_first: true, ..plan() }).unwrap();
    world.pass(3 * SECOND);
    assert_eq!(world.events.join(", "), "a stop v1");

    (world.applies_settings, world.host("b").hangs) = (false, Vec::new());
    world.request(ROLL_BACK).unwrap();
    world.pass(2 * SECOND);
    assert!(world.events.contains(&"a start v1".to_owned()), "{:?}", world.events);
    assert_eq!(world.latest().stage().phase, Phase::RollingBack);
    world.applies_settings = true;
    world.reach(Phase::Done, 0);
}

#[test]
fn deploy_that_stops_first_writes_no_pause_and_ends_one_that_an_earlier_release_has_left() {
    let mut world = World::supervised(&["a"], &Profile { stop_first: true, ..profile() });
    world.succeeds(deploy("v2", plan()));
    assert_eq!(world.catalog.table(Table::Pauses).revision(), 0);

    let mut rows = ServiceDeploys::read(&world.catalog, &web(), 1);
    let mut orders = serde_json::to_value(&rows.versions.orders).unwrap();
    orders["paused"] = true.into();
    rows.versions.orders = serde_json::from_value(orders).unwrap();
    world.apply(Command::WriteRows { table: Table::Deploys, writes: rows.writes(&world.catalog) });
    assert!(world.catalog.table(Table::Pauses).get("web").is_some());
    world.change_leader();
    world.pass(2 * SECOND);
    assert!(world.catalog.table(Table::Pauses).get("web").is_none());
}

#[test]
fn a_host_cannot_be_spared_while_a_deploy_has_stopped_its_copy() {
    for (worker, expected) in [(false, Need::HeldRequests), (true, Need::Jobs)] {
        let mut world = World::supervised(&["a"], &Profile { worker, stop_first: true, ..profile() });
        world.host("a").hangs = vec!["start v2"];
        world.deploy("v2", plan()).unwrap();
        world.pass(5 * SECOND);
        assert!(world.events.join(", ").ends_with("a stop v1"), "{:?}", world.events);

        assert_eq!(world.placement_losses("a"), [expected]);
    }
}

#[test]
fn a_host_whose_next_copy_may_be_the_primary_cannot_be_spared() {
    let mut world = World::supervised(&["a", "b"], &Profile { stop_first: true, ..profile() });
    world.host("b").hangs = vec!["start v2"];
    world.deploy("v2", plan()).unwrap();
    world.pass(5 * SECOND);
    assert_eq!(world.instances().len(), 1, "{:?}", world.events);
    assert_eq!(world.placement_losses("b"), [], "the copy on a can take every request");

    let calls =
        CallsChange { tcp_port: Some(5432), tcp_tag: Some("primary".into()), ..CallsChange::default() };
    let change = SettingsChange { internal: Some(true), calls, ..SettingsChange::default() };
    world.apply(Command::SetSettings { service: web(), change });
    assert_eq!(world.placement_losses("b"), [Need::HeldRequests]);
}

#[test]
fn workers_are_deployed_from_their_reports() {
    let mut world = World::supervised(&["a"], &Profile { worker: true, copies: 2, ..profile() });
    assert!(
        world.deploy("v2", DeployPlan { standby_ms: 1, ..plan() }).unwrap_err().contains("keep taking jobs")
    );
    assert_eq!(world.succeeds(deploy("v2", plan())), "a start v2, a start v2, a stop v1, a stop v1");
    world.deploy("v3", plan()).unwrap();
    world.reach(Phase::Steps, 100);
    world.crash("a", "start v3");
    world.reach(Phase::Done, 0);
    assert_eq!(world.placements(), ["a 2/2"]);
}

#[test]
fn a_supervisor_that_restarts_twice_rolls_the_deploy_back() {
    for (hosts, gave_up, reason) in [
        (&["a"][..], true, ""),
        (&["a", "b"], false, ""),
        (&["a", "a"], false, "a: the supervisor restarted twice during the deploy"),
        (&["a", "b"], true, "a and b: the supervisor restarted during the deploy"),
    ] {
        let mut world = World::supervised(&["a", "b"], &profile());
        world.deploy("v2", plan()).unwrap();
        world.reach(Phase::Trial, 10);
        for name in hosts {
            world.shut_down(name, gave_up);
            world.boot(name, &profile());
            world.pass(SECOND);
        }
        world.reach(Phase::Done, if reason.is_empty() { 100 } else { 0 });
        let deploy = world.latest();
        assert_eq!(deploy.reason, reason);
        assert_eq!(deploy.notes.iter().any(|note| note.contains("restarted")), reason.is_empty());
    }
}

#[test]
fn a_placement_ends_on_request_or_after_an_hour_unless_it_is_installed() {
    let mut world = World::supervised(&["crashed", "hung", "stopped"], &profile());
    world.boot("installed", &Profile { installed: true, ..profile() });
    world.pass(SECOND);
    for (name, gave_up) in [("crashed", true), ("installed", false), ("stopped", false)] {
        world.shut_down(name, gave_up);
    }
    let hung = world.instances()[0].to_owned();
    world.not_ready.insert(hung, "health check timed out");
    world.pass(3_500 * SECOND);
    let expected = [
        "crashed 0/1 its supervisor is stopped or unreachable",
        "hung 0/1 health check timed out",
        "installed 0/1 its supervisor is stopped or unreachable",
    ];
    assert_eq!(world.placements(), expected);
    let restored = Catalog::from_chunks(world.catalog.to_chunks()).unwrap();
    assert_eq!(restored.placements(&web()).count(), 3);
    world.pass(200 * SECOND);
    assert_eq!(world.placements(), expected[1..]);
    let rest = world.engine.placements((&world.catalog, &world.tracker), None, "web\thung");
    assert_eq!(rest.map(|it| it.host).collect::<Vec<_>>(), ["installed"]);
}

#[test]
fn queued_deploys_start_in_the_order_in_which_they_began_to_wait() {
    let mut world = World::supervised(&["a"], &profile());
    let waits = |world: &mut World, version: &str, waited_ms| {
        let (version, request_id) = (version.to_owned(), version.to_owned());
        let request = Request::Deploy { version, plan: plan(), request_id, queued_ms: Some(waited_ms) };
        world.engine.queue((&world.catalog, &world.tracker), &web(), &request).unwrap().is_some()
    };
    world.deploy("v2", DeployPlan { hold_ms: 0, ..plan() }).unwrap();
    assert!(waits(&mut world, "v4", 0) && waits(&mut world, "v3", 60_000) && !waits(&mut world, "v2", 0));
    world.reach(Phase::Done, 100);
    assert!(waits(&mut world, "v4", 0) && !waits(&mut world, "v3", 0));
    world.pass(11 * SECOND);
    assert!(!waits(&mut world, "v4", 0), "the client of v3 has gone");
}

#[test]
fn the_rows_in_json_keep_their_format() {
    let mut world =
        World::supervised(&["a"], &Profile { before_deploy: true, stop_first: true, ..profile() });
    world.host("a").hangs = vec!["migrate v2"];
    world.deploy("v2", plan()).unwrap();
    world.pass(SECOND);
    let rows = [Table::Deploys, Table::Placements]
        .into_iter()
        .flat_map(|it| world.catalog.table(it).with_prefix(""));
    let rows: Vec<_> =
        rows.map(|(_, row)| String::from_utf8_lossy(&row.value).replace('\u{2}', "2 ")).collect();
    expect_test::expect_file!["golden_json_rows.txt"].assert_eq(&(rows.join("\n") + "\n"));
    let row = world.catalog.table(Table::Deploys).get("web").unwrap();
    assert_eq!(flux_records::recorded_version(&row.value), Some("v1"));
}

#[test]
fn start_timeout_does_not_cover_the_job_of_a_worker_that_stops_first() {
    for stop_first in [true, false] {
        let mut world = World::supervised(&["a"], &Profile { worker: true, stop_first, ..profile() });
        world.host("a").hangs = vec!["stop v1"];
        world.request(deploy("v2", DeployPlan { start_timeout_ms: 2_000, ..plan() })).unwrap();
        // That is longer than the wait for the end of a server's old copies.
        world.pass(if stop_first { 10 } else { 130 } * SECOND);
        assert_ne!(world.latest().stage().phase, Phase::Done);
        world.host("a").hangs.clear();
        world.reach(Phase::Done, 100);
        assert_eq!(world.latest().outcome, Some(DeployOutcome::Promoted));
    }
}
