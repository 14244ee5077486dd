use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use expect_test::expect;

use super::faults::{Action, Fault, Scope};
use super::links::{Link, Rule};
use super::machines::Machine;
use super::nemesis::{Profile, schedule};
use super::targets::Targets;
use super::workload::{Ending, LeaseGenerator, MixedGenerator};
use crate::history::F;

#[test]
fn seed_determines_schedule() {
    let lines: Vec<String> = schedule(Profile::Processes, 1, 3, Duration::from_secs(12))
        .iter()
        .map(|fault| format!("{} {:>6?} for {:?}: {}", fault.id, fault.at, fault.lasts, fault.name()))
        .collect();
    expect![[r#"
        1  500ms for 1.646s: kill-majority
        2  3.57s for 2.681s: pause-leader
        3 6.619s for 2.215s: kill-all
        4 9.225s for 739ms: term-one
        5 11.558s for 73ms: pause-one
        6    12s for 10s: pause-leader"#]]
    .assert_eq(&lines.join("\n"));
    let of = |seed| schedule(Profile::Everything, seed, 3, Duration::from_secs(30));
    assert_eq!(of(1), of(1));
    assert_ne!(of(1), of(2));
}

#[test]
fn schedule_covers_every_fault_kind_in_time() {
    let met = |profile: Profile, nodes, seed, seconds| {
        let faults = schedule(profile, seed, nodes, Duration::from_secs(seconds));
        assert!(faults.iter().map(|fault| fault.id).eq(1..=faults.len() as u64));
        assert!(faults.is_sorted_by_key(|fault| fault.at));
        let dealt = faults.iter().filter(|fault| !fault.alone);
        let met: HashSet<_> = dealt.map(|fault| (fault.action, fault.scope)).collect();
        assert_eq!(met, profile.kinds(nodes).into_iter().collect(), "{profile}, {nodes} nodes, seed {seed}");
    };
    for seed in 0..100 {
        met(Profile::Processes, 3, seed, 30);
        for profile in <Profile as clap::ValueEnum>::value_variants() {
            (1..=9).for_each(|nodes| met(*profile, nodes, seed, 60));
        }
    }
}

/// The final fault gives the availability checker a period in which a majority must serve.
#[test]
fn run_ends_with_long_isolated_fault() {
    let limit = Duration::from_secs(60);
    let ends = |profile: Profile, nodes| {
        let mut names = BTreeSet::new();
        for seed in 0..100 {
            let faults = schedule(profile, seed, nodes, limit);
            let (last, others) = faults.split_last().expect("a minute has faults");
            assert!(others.iter().all(|fault| !fault.alone && fault.at < limit));
            if last.alone {
                assert_eq!((last.at, last.lasts), (limit, Duration::from_secs(10)));
                names.insert(last.name());
            }
        }
        format!("{profile}, {nodes} nodes: {}", names.into_iter().collect::<Vec<_>>().join(" "))
    };
    let lines = [
        ends(Profile::Processes, 2),
        ends(Profile::Processes, 3),
        ends(Profile::Partition, 3),
        ends(Profile::Everything, 5),
    ];
    expect![[r#"
        processes, 2 nodes: 
        processes, 3 nodes: hang-sync-leader kill-leader pause-leader
        partition, 3 nodes: bridge-leader cut-in-leader cut-leader cut-out-leader hang-sync-leader pause-leader
        everything, 5 nodes: bridge-leader cut-in-leader cut-leader cut-out-leader hang-sync-leader pause-leader ring-all"#]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn every_profile_has_its_faults() {
    let of = |profile: Profile| {
        let kinds = profile.kinds(6).into_iter().map(|(action, scope)| format!("{action}-{scope}"));
        format!("{profile}: {}", kinds.collect::<Vec<_>>().join(" "))
    };
    let profiles = <Profile as clap::ValueEnum>::value_variants();
    let (everything, others) = profiles.split_last().expect("there is at least one profile");
    let lines: Vec<String> = others.iter().map(|profile| of(*profile)).collect();
    expect![[r#"
        processes: kill-leader kill-follower kill-majority kill-all term-one pause-leader pause-one pause-majority
        partition: cut-leader cut-minority cut-half cut-all cut-in-leader cut-in-follower cut-out-leader cut-out-follower bridge-minority ring-all swizzle-one unplug-leader unplug-follower
        clients: clients-leader clients-follower clients-all requests-one answers-leader
        links: delay-all delay-leader lose-all lose-one duplicate-all reorder-all corrupt-all reset-all narrow-leader narrow-follower silence-all silence-leader mess-all
        clocks: jump-leader jump-follower jump-all swing-all fast-leader fast-follower slow-leader slow-follower
        disks: late-sync-leader late-sync-all bad-sync-leader bad-sync-follower fill-leader fill-follower fill-all full-leader full-follower power-leader power-follower power-majority power-all
        damage: flip-leader flip-follower zero-leader zero-follower shorten-leader shorten-follower delete-leader delete-follower
        members: kill-leader kill-follower kill-majority kill-all term-one pause-leader pause-one pause-majority wipe-leader wipe-follower remove-leader remove-follower remove-minority grow-follower
        operations: transfer-leader snapshot-leader snapshot-all term-leader roll-all starve-leader starve-follower squeeze-leader squeeze-follower mute-leader mute-all pause-all"#]]
    .assert_eq(&lines.join("\n"));
    let parts = [
        Profile::Processes,
        Profile::Partition,
        Profile::Clients,
        Profile::Links,
        Profile::Clocks,
        Profile::Disks,
    ];
    assert_eq!(everything.kinds(6), parts.map(|profile| profile.kinds(6)).concat());
}

#[test]
fn fault_names_are_unique() {
    let mut kinds = Profile::Everything.kinds(6);
    kinds.extend(Profile::Operations.kinds(6));
    kinds.sort();
    kinds.dedup();
    let names: HashSet<String> = kinds.iter().map(|(action, scope)| format!("{action}-{scope}")).collect();
    assert_eq!(names.len(), kinds.len());
}

#[test]
fn single_node_gets_only_applicable_faults() {
    for fault in schedule(Profile::Everything, 3, 1, Duration::from_secs(60)) {
        assert_ne!(fault.scope, Scope::Follower);
        let harms = !fault.links(&[1], 1).is_empty() || fault.machine != Machine::default();
        assert!(fault.action.is_exclusive() || harms, "{}", fault.name());
    }
}

#[test]
fn faults_affect_expected_links() {
    let cut = |action, scope, hit: &[usize], nodes| {
        let (at, lasts) = (Duration::ZERO, Duration::ZERO);
        let (rule, machine) = (Rule::CUT, Machine::default());
        let fault = Fault { id: 1, at, lasts, action, scope, rule, machine, alone: false };
        let links = fault.links(hit, nodes);
        let format_link = |(from, to): &Link| format!("{from}>{to}");
        format!("{action}: {}", links.iter().map(format_link).collect::<Vec<_>>().join(" "))
    };
    let lines = [
        cut(Action::Pause, Scope::One, &[1], 3),
        cut(Action::Cut, Scope::Leader, &[1], 3),
        cut(Action::Cut, Scope::Minority, &[1, 2], 5),
        cut(Action::Cut, Scope::All, &[1, 2, 3], 3),
        cut(Action::CutIn, Scope::Leader, &[2], 3),
        cut(Action::CutOut, Scope::Leader, &[2], 3),
        cut(Action::Bridge, Scope::Minority, &[1], 3),
        cut(Action::Bridge, Scope::Minority, &[1, 2], 5),
        cut(Action::Ring, Scope::All, &[1, 2, 3, 4, 5], 5),
        cut(Action::Swizzle, Scope::One, &[2], 3),
        cut(Action::Unplug, Scope::One, &[3], 3),
        cut(Action::Clients, Scope::One, &[2], 3),
        cut(Action::Requests, Scope::One, &[2], 3),
        cut(Action::Answers, Scope::One, &[2], 3),
        cut(Action::Delay, Scope::One, &[1], 2),
    ];
    expect![[r#"
        pause: 
        cut: 1>2 1>3 2>1 3>1
        cut: 1>3 1>4 1>5 2>3 2>4 2>5 3>1 3>2 4>1 4>2 5>1 5>2
        cut: 1>2 1>3 2>1 2>3 3>1 3>2
        cut-in: 1>2 3>2
        cut-out: 2>1 2>3
        bridge: 1>2 2>1
        bridge: 1>3 1>5 2>3 2>5 3>1 3>2 5>1 5>2
        ring: 1>3 1>4 2>4 2>5 3>1 3>5 4>1 4>2 5>2 5>3
        swizzle: 1>2 2>1 2>3 3>2
        unplug: 0>3 1>3 2>3 3>0 3>1 3>2
        clients: 0>2 2>0
        requests: 0>2
        answers: 2>0
        delay: 0>1 1>0 1>2 2>1"#]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn a_bridge_leaves_two_halves_that_share_one_node() {
    let reached = |nodes: usize| {
        let faults = schedule(Profile::Partition, 1, nodes, Duration::from_secs(60));
        let bridge = faults.iter().find(|fault| fault.action == Action::Bridge && !fault.alone);
        let bridge = bridge.expect("a 60 s schedule has every fault kind");
        let board = Targets::new((1..=nodes).map(|node| node.to_string()).collect());
        let hit = board.choose((bridge.action, bridge.scope), None, &mut super::rng(1, "test"));
        let hit = hit.expect("all nodes are healthy");
        let hit: Vec<usize> = hit.iter().map(|node| node.parse().expect("a number")).collect();
        let cut = bridge.links(&hit, nodes);
        let lost = |node: usize| cut.iter().filter(|(from, _)| *from == node).count();
        let mut reached: Vec<usize> = (1..=nodes).map(|node| nodes - 1 - lost(node)).collect();
        reached.sort_unstable();
        reached
    };
    // Each node reaches its own half and the shared node, which reaches all nodes.
    assert_eq!(reached(3), [1, 1, 2]);
    assert_eq!(reached(5), [2, 2, 2, 2, 4]);
    assert_eq!(reached(7), [3, 3, 3, 3, 3, 3, 6]);
}

#[test]
fn swizzle_cuts_all_nodes_before_first_heal() {
    let mut in_order = HashSet::new();
    for seed in 0..20 {
        let faults = schedule(Profile::Partition, seed, 3, Duration::from_secs(60));
        let cuts: Vec<Fault> = faults.into_iter().filter(|fault| fault.action == Action::Swizzle).collect();
        for swizzle in cuts.as_chunks::<3>().0 {
            let heals: Vec<Duration> = swizzle.iter().map(|fault| fault.at + fault.lasts).collect();
            assert!(heals.iter().all(|heal| *heal > swizzle[2].at), "{swizzle:?}");
            in_order.insert(heals.is_sorted());
        }
    }
    assert_eq!(in_order, HashSet::from([true, false]), "the heal order must vary");
}

#[test]
fn link_rules_combine_to_worst_values() {
    let slow =
        Rule { delay: Duration::from_millis(40), loss: 3, bytes_per_s: Some(9_000), ..Rule::default() };
    let bad = Rule { jitter: Duration::from_millis(7), loss: 5, bytes_per_s: Some(8_000), ..Rule::default() };
    assert_eq!(slow.and(bad).to_string(), "delay 40ms, jitter 7ms, loss 5 %, 8000 bytes/s");
    assert_eq!(slow.and(Rule::default()), slow);
    assert!(slow.and(Rule::CUT).cut);
    assert_eq!(Rule::default().to_string(), "nothing");
}

#[test]
fn machine_faults_combine() {
    let ahead = Machine { wall_s: 86_400, swings: true, clock_percent: 50, ..Machine::default() };
    let behind = Machine { wall_s: -3_600, sync_late: Duration::from_millis(90), ..Machine::default() };
    let both = ahead.and(behind);
    assert_eq!(both.to_string(), "wall clock +82800 s (alternating), clock at 50 %, syncs 90ms late");
    assert_eq!(both, behind.and(ahead));
    assert_eq!(both.and(Machine::default()), both);
    assert_eq!(Machine { sync_late: Duration::MAX, ..Machine::default() }.to_string(), "syncs hang");
    assert_eq!(Machine::default().to_string(), "no faults");
}

#[test]
fn exclusive_faults_do_not_overlap_on_a_node() {
    let mut rng = super::rng(7, "test");
    let names = ["node-1", "node-2", "node-3"].map(str::to_owned);
    let mut board = Targets::new(names.to_vec());
    let mut log = Vec::new();
    let leader = Some("node-2");
    let mut hit = |board: &mut Targets, id, scope, leader| {
        let nodes = board.choose((Action::Kill, scope), leader, &mut rng);
        if let Some(nodes) = &nodes {
            board.install(id, Action::Kill, nodes);
        }
        log.push(format!("{scope}: {}", nodes.map_or("waits".into(), |nodes| nodes.join(" "))));
    };
    hit(&mut board, 1, Scope::Leader, None);
    hit(&mut board, 1, Scope::Leader, leader);
    hit(&mut board, 2, Scope::Leader, leader);
    hit(&mut board, 2, Scope::All, leader);
    hit(&mut board, 3, Scope::Majority, leader);
    board.heal(1);
    hit(&mut board, 3, Scope::Majority, leader);
    board.heal(2);
    hit(&mut board, 3, Scope::Majority, leader);
    // Link faults are not exclusive.
    let mut draw = super::rng(7, "test");
    let cut = board.choose((Action::Cut, Scope::Leader), leader, &mut draw);
    assert_eq!(cut, Some(vec!["node-2".to_owned()]));
    hit(&mut board, 4, Scope::One, leader);
    board.heal(3);
    board.heal(4);
    hit(&mut board, 5, Scope::All, None);
    expect![[r#"
        leader: waits
        leader: node-2
        leader: waits
        all: node-1 node-3
        majority: waits
        majority: waits
        majority: node-2 node-3
        one: node-1
        all: node-1 node-2 node-3"#]]
    .assert_eq(&log.join("\n"));
}

#[test]
fn values_are_unique_over_all_clients() {
    let mut seen = BTreeSet::new();
    for number in 1..=6 {
        let mut client = MixedGenerator::new(1, number, number < 4);
        for _ in 0..500 {
            let step = client.step();
            if step.f == F::Read {
                client.learn(step.key.as_deref().expect("reads have a key"), None);
            }
            assert!(step.value.is_none_or(|value| seen.insert(value)), "{step:?}");
        }
    }
    for number in 7..=9 {
        let mut keeper = LeaseGenerator::new(1, number);
        for _ in 0..50 {
            assert!(seen.insert(keeper.lease().value));
            assert!(seen.insert(keeper.again()));
        }
    }
}

#[test]
fn workload_covers_all_calls_and_reads_before_cas() {
    for seed in 0..20 {
        let mut client = MixedGenerator::new(seed, 1, true);
        let mut calls = BTreeSet::new();
        let mut seen: HashSet<String> = HashSet::new();
        for _ in 0..600 {
            let step = client.step();
            calls.insert(step.f);
            match (step.f, step.key) {
                (F::Read, Some(key)) => {
                    client.learn(&key, Some((1, 1)));
                    seen.insert(key);
                }
                (F::Cas, Some(key)) => assert!(seen.remove(&key), "cas of {key} without a preceding read"),
                _ => {}
            }
        }
        let wanted = BTreeSet::from([F::Register, F::Cas, F::Deregister, F::Read, F::List]);
        assert_eq!(calls, wanted, "seed {seed}");
    }
}

#[test]
fn even_lease_clients_keep_and_odd_ones_end_leases() {
    assert_eq!(LeaseGenerator::new(1, 10).lease().ending, Ending::Kept);
    let mut odd = LeaseGenerator::new(1, 11);
    let fates: HashSet<String> = (0..40).map(|_| format!("{:?}", odd.lease().ending)).collect();
    assert_eq!(fates, HashSet::from(["Abandoned", "Deregistered", "Replaced"].map(str::to_owned)));
}

#[test]
fn power_cuts_are_even_and_deterministic() {
    use super::power_loss::{CUTS_PER_RIG_MAX, Fs, Mode, plan};

    let both = [Fs::Ext4, Fs::Xfs];
    let rigs = plan(1, 120, &both, None);
    assert_eq!(rigs, plan(1, 120, &both, None));
    assert_ne!(rigs, plan(2, 120, &both, None));
    for fs in both {
        for mode in [Mode::Single, Mode::Minority, Mode::All, Mode::MinorityAndKill] {
            let of_mode = rigs
                .iter()
                .filter(|rig| rig.fs == fs)
                .flat_map(|rig| &rig.cuts)
                .filter(|cut| cut.mode == mode);
            assert_eq!(of_mode.count(), 15, "{fs} {mode}");
        }
    }
    for rig in &rigs {
        assert!(rig.cuts.len() <= CUTS_PER_RIG_MAX);
        assert!(rig.cuts.iter().all(|cut| cut.mode.nodes() == rig.nodes && cut.node < rig.nodes));
    }
    let single = plan(5, 7, &[Fs::Xfs], Some(1));
    assert_eq!(single.iter().map(|rig| rig.cuts.len()).sum::<usize>(), 7);
    assert!(single.iter().all(|rig| rig.nodes == 1 && rig.fs == Fs::Xfs));
}

#[test]
fn consecutive_seeds_cover_both_log_stores_and_a_mixed_cluster() {
    let cluster = |seed| [0, 1, 2].map(|node| super::log_stores::log_store(seed, node));
    assert_eq!([1, 2, 3].map(cluster), [["sled"; 3], ["journal"; 3], ["sled", "journal", "sled"]]);

    // The default power-loss test cuts both stores, alone and in clusters.
    let rigs =
        super::power_loss::plan(1, 30, &[super::power_loss::Fs::Ext4, super::power_loss::Fs::Xfs], None);
    let cut: BTreeSet<_> = rigs.iter().map(|rig| (rig.nodes, cluster(rig.store_seed)[0])).collect();
    assert_eq!(Vec::from_iter(cut), [(1, "journal"), (1, "sled"), (3, "journal"), (3, "sled")]);
}
