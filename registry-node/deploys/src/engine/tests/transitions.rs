//! Users' requests, and the stored rows.

use registry_catalog::{Refusal, SettingsChange, tables::RowWrite};

use super::*;

fn roll_back(id: u64, to: Option<&str>) -> Request {
    Request::RollBack { id, to: to.map(str::to_owned) }
}

fn promoted(world: &mut World, version: &str) {
    world.deploy(version, DeployPlan { hold_ms: 0, ..plan() }).unwrap();
    world.reach(Phase::Done, 100);
}

#[test]
fn a_deploy_is_refused_with_its_remedy() {
    let mut world = World::new(&["a"]);
    world.register("x", "v0");
    assert!(world.deploy("v2", plan()).unwrap_err().contains("different versions (v0, v1)"));
    world.deregister("x-v0");
    world.register("x", "");
    assert!(world.deploy("v2", plan()).unwrap_err().contains("instance x- of web has no version"));
    world.deregister("x-");

    let set = |traffic| Command::SetSettings {
        service: web(),
        change: SettingsChange { traffic, ..Default::default() },
    };
    let request =
        Request::Deploy { version: "v2".into(), plan: plan(), request_id: String::new(), queued_ms: None };
    let overtaken =
        world.engine.request((&world.catalog, &world.tracker), &web(), &request, &Provenance::default());
    world.apply(set(Some(shares(&[("v1", 100)]))));
    assert!(world.deploy("v2", plan()).unwrap_err().contains("--traffic none"));
    let outcome =
        world.apply(Command::WriteRows { table: Table::Deploys, writes: overtaken.unwrap().1.writes });
    assert!(matches!(outcome, Outcome::Refused(Refusal::RowChanged { .. })), "{outcome:?}");
    world.apply(set(Some(Traffic::new())));

    assert_eq!(world.deploy("v2", plan()), Ok((1, true)));
    assert_eq!(world.deploy("v2", plan()), Ok((1, false)));
    assert!(world.deploy("v3", plan()).unwrap_err().contains("has not ended"));
}

#[test]
fn without_instances_only_the_version_is_recorded() {
    let mut world = World::new(&[]);
    assert_eq!(world.deploy("v1", plan()), Ok((1, true)));
    assert_eq!(world.deploy("v1", plan()), Ok((0, false)));
    assert_eq!((world.latest().stage().phase, world.shares()), (Phase::Done, Traffic::new()));
    assert_eq!(world.ask("a").version, "v1");
    assert!(world.request(roll_back(0, None)).unwrap_err().contains("no version before v1"));
}

#[test]
fn a_supervisor_without_an_instance_gets_a_real_deploy() {
    let mut world = World::new(&["a"]);
    promoted(&mut world, "v2");
    world.deregister("a-v2");
    world.hosts.get_mut("a").unwrap().stuck = Some(CopyState::Failed);
    assert_eq!(world.deploy("v3", plan()), Ok((2, true)));
    world.reach(Phase::Done, 0);
    assert_eq!(world.catalog.versions(&web()).current, "v2");
}

#[test]
fn supervisors_are_not_given_a_version_that_is_no_label() {
    let mut world = World::new(&[]);
    world.register("x", "1.4.2+build5");
    world.deploy("v2", plan()).unwrap();
    world.hosts.insert("a", Host::default());
    world.pass(5 * TICK);
    let Assignment { version, candidate, .. } = world.ask("a");
    assert_eq!((&*version, candidate.as_deref()), ("", Some("v2")));
}

#[test]
fn a_repeated_rollback_changes_nothing() {
    let mut world = World::new(&["a"]);
    ["v2", "v3"].into_iter().for_each(|version| promoted(&mut world, version));
    assert_eq!(world.request(roll_back(2, None)), Ok((3, true)));
    for _ in 0..2 {
        [0, 2, 3].into_iter().for_each(|id| assert_eq!(world.request(roll_back(id, None)), Ok((3, false))));
        world.reach(Phase::Done, 100);
    }
    let phases: Vec<_> = world.latest().stages.iter().map(|stage| stage.phase).collect();
    assert_eq!(phases, [Phase::Starting, Phase::Steps, Phase::Finishing, Phase::Done]);
    assert_eq!(world.instances(), ["a-v2"]);
    assert!(world.request(roll_back(1, None)).unwrap_err().contains("deploy 3 followed it"));

    assert!(world.request(roll_back(0, Some("v9"))).unwrap_err().contains("not an earlier version"));
    assert_eq!(world.request(roll_back(0, Some("v1"))), Ok((4, true)));
    world.reach(Phase::Done, 100);
    assert_eq!((world.request(roll_back(3, Some("v1"))), world.instances()), (Ok((4, false)), vec!["a-v1"]));
}

#[test]
fn requests_after_an_automatic_rollback_change_nothing() {
    let mut world = World::new(&["a"]);
    promoted(&mut world, "v2");
    world.hosts.get_mut("a").unwrap().stuck = Some(CopyState::Failed);
    let deploy =
        Request::Deploy { version: "v3".into(), plan: plan(), request_id: "key".into(), queued_ms: None };
    world.request(deploy.clone()).unwrap();
    world.reach(Phase::Done, 0);
    assert_eq!([roll_back(0, None), deploy].map(|it| world.request(it)), [Ok((2, false)), Ok((2, false))]);
    assert!(world.request(Request::Promote { id: 0 }).unwrap_err().contains("exited with 3"));
    assert_eq!(world.instances(), ["a-v2"]);
}

#[test]
fn a_service_keeps_twenty_deploys() {
    let mut world = World::new(&[]);
    (1..=25).for_each(|number| drop(world.deploy(&format!("v{number}"), plan())));
    let ids: Vec<_> =
        ServiceDeploys::read(&world.catalog, &web(), 100).deploys.iter().map(|it| it.id).collect();
    assert_eq!((ids, world.catalog.table(Table::Deploys).len()), ((6..=25).rev().collect(), 21));
}

#[test]
fn a_deploy_that_is_restored_from_a_backup_rolls_back() {
    let mut world = World::new(&["a"]);
    world.deploy("v2", plan()).unwrap();
    world.reach(Phase::Steps, 50);
    let mut restored = World::new(&["a"]);
    for (key, row) in world.catalog.table(Table::Deploys).with_prefix("") {
        let writes = vec![RowWrite::put(key.clone(), for_backup(key, &row.value))];
        restored.apply(Command::WriteRows { table: Table::Deploys, writes });
        restored.tick();
        assert!(restored.shares().get("v2").is_none_or(|share| *share == 0));
    }
    restored.reach(Phase::Done, 0);
    assert_eq!((restored.instances(), restored.shares()), (vec!["a-v1"], Traffic::new()));
}

#[test]
fn plans_and_labels_are_checked() {
    let steps = |steps: &[u32]| {
        DeployPlan { steps: steps.to_vec(), ..plan() }.validated().map(|plan| plan.steps).ok()
    };
    assert_eq!(steps(&[5, 25]), Some(vec![5, 25, 100]));
    for invalid in [&[0, 100][..], &[50, 50], &[50, 10], &[101], &[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]] {
        assert_eq!(steps(invalid), None, "{invalid:?}");
    }
    assert_eq!(check_version("version", "1.2.0-rc_1"), Ok(()));
    for label in ["", ".v", "-v", "a..b", "a/b", "a b"] {
        assert!(check_version("version", label).is_err(), "{label}");
    }
}

#[test]
fn the_rows_in_bincode_are_read() {
    let byte = |line: &str, at: usize| u8::from_str_radix(&line[at..at + 2], 16).unwrap();
    let rows = include_str!("golden_rows.txt").lines();
    let rows = rows.map(|line| Vec::from_iter((0..line.len()).step_by(2).map(|at| byte(line, at))));
    let writes = ["web", "web\t1"].into_iter().zip(rows).map(|(key, row)| RowWrite::put(key, row)).collect();
    let mut world = World::new(&[]);
    world.apply(Command::WriteRows { table: Table::Deploys, writes });

    let Versions { current, previous, running, .. } = world.catalog.versions(&web());
    assert_eq!([current, previous, running.unwrap().new], ["v2", "v1", "v3"]);
    let row = world.catalog.table(Table::Deploys).get("web\t1").unwrap();
    let deploy = migrate::decode_deploy(&row.value).unwrap();
    assert_eq!((&*deploy.to, deploy.outcome), ("v2", Some(DeployOutcome::Promoted)));
    assert_eq!(deploy.plan, DeployPlan { hold_ms: 0, ..plan() });
    assert_eq!((deploy.stage().phase, &*deploy.hosts[0].name), (Phase::Done, "a"));
}

#[test]
fn the_rows_fit_their_limit() {
    let mut world = World::new(&["a"]);
    promoted(&mut world, "v2");
    let (mut deploy, long) = (world.latest(), "x".repeat(256));
    let host =
        HostStatus { name: long.clone(), follows: true, state: HostState::Failed, detail: long.clone() };
    (deploy.hosts, deploy.notes, deploy.to_stop) =
        (vec![host; 16], vec![long.clone(); 16], vec![long.clone(); 16]);
    (deploy.stages, deploy.reason) = (vec![deploy.stage(); 15], long.repeat(5));
    [&mut deploy.from, &mut deploy.to, &mut deploy.request_id, &mut deploy.by, &mut deploy.why]
        .into_iter()
        .for_each(|text| text.clone_from(&long));
    // JSON needs six bytes for a control character.
    (deploy.workers, deploy.notes) = (true, vec!["\u{1}".repeat(256); 16]);
    assert!(record::encode_deploy(deploy).len() <= Table::Deploys.limits().value_bytes);
}
