//! The course of one run: the start, a time of commands and faults, and the calm in which the site must settle.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use flux_client::Status;
use serde::{Deserialize, Serialize};
use tokio::task::{JoinSet, spawn_local};
use tokio::time::{Instant, sleep};

use super::links::{LinkFault, Party};
use super::truth::{Disturbance, Order, Signals, Site};
use super::{absences, hangs, jobs, operator, orders, proxy, rules, scenes, states, unit};
use crate::world::{RunOptions, World};

/// How long commands and faults begin.
const BUSY_TIME: Duration = Duration::from_secs(60);

/// How long a command may continue after that. A deploy whose verdict is in doubt waits five minutes for more requests.
const COMMAND_TIME: Duration = Duration::from_mins(12);

/// How long the site may take to settle after the last fault and the last command.
const SETTLE_TIME: Duration = Duration::from_secs(60);

/// The interval of the rules that no event triggers.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// One in this many seeds has a scheduled job instead of services and balancers.
const JOB_EVERY: u64 = 16;

/// What to run.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Job {
    pub seed: u64,
    pub verbose: bool,
}

/// The result of a run.
#[derive(Default, Serialize, Deserialize)]
pub struct Report {
    pub violations: Vec<String>,
    pub hash: u64,
    pub simulated: Duration,
    pub counts: BTreeMap<String, u64>,
}

impl Report {
    pub fn of_failure(what: String) -> Report {
        Report { violations: vec![what], ..Report::default() }
    }
}

pub async fn play(Job { seed, verbose }: Job) -> Report {
    let mut world = World::new(seed, RunOptions { verbose, is_site: true, ..RunOptions::default() });
    world.found_cluster().await;
    let site = Site::draw(&mut world);
    if seed.is_multiple_of(JOB_EVERY) {
        play_job(&mut world, &site).await;
        return report(&world, &site);
    }
    spawn_local(start_programs(site.clone()));
    settle(&mut world, &site).await;
    let observer = spawn_local(states::observe(site.clone()));

    // A run has only some kinds of faults, so that they neither hide nor excuse each other.
    let mut actors = JoinSet::new();
    for service in &site.services {
        actors.spawn_local(operator::release(site.clone(), service.clone()));
    }
    if site.one_in(4) {
        actors.spawn_local(orders::drain_hosts(site.clone()));
    }
    if site.one_in(2) {
        actors.spawn_local(orders::give(site.clone()));
    }
    if site.one_in(2) {
        actors.spawn_local(end_processes(site.clone()));
    }
    if site.one_in(3) {
        actors.spawn_local(break_links_of_hosts(site.clone()));
    }
    if site.one_in(3) {
        actors.spawn_local(break_links_of_balancers(site.clone()));
    }
    let has_passing_hangs = site.one_in(6);
    if has_passing_hangs {
        actors.spawn_local(hangs::come_and_go(site.clone()));
    }
    let end = Instant::now() + BUSY_TIME;
    if site.one_in(3) {
        break_registry(&mut world, &site, end).await;
    }
    world.wait_until(end).await;

    site.note(Party::OPERATOR, "the calm begins");
    site.calm.cancel();
    finish(&mut world, actors).await;
    settle(&mut world, &site).await;
    let mut orders = JoinSet::new();
    for copy in site.copies.borrow().iter().filter(|copy| copy.place().order.get() != Order::Up) {
        let (site, copy) = (site.clone(), copy.clone());
        orders.spawn_local(async move { orders::order(&site, &copy, Status::Up).await });
    }
    finish(&mut world, orders).await;
    settle(&mut world, &site).await;
    play_scene(&mut world, orders::drain_only_host(site.clone())).await;
    if !has_passing_hangs && site.one_in(8) {
        play_scene(&mut world, hangs::judge_one(site.clone())).await;
        settle(&mut world, &site).await;
    }
    play_one_in(8, &mut world, &site, scenes::let_leases_expire(site.clone())).await;
    play_one_in(4, &mut world, &site, scenes::stop_during_short_cut(site.clone())).await;
    play_one_in(3, &mut world, &site, scenes::deny_during_stop_first(site.clone())).await;
    play_one_in(3, &mut world, &site, scenes::restart_after_start_without_registry(site.clone())).await;
    play_one_in(3, &mut world, &site, scenes::return_during_guarded_drain(site.clone())).await;
    play_one_in(4, &mut world, &site, scenes::crash_all_copies(site.clone())).await;
    play_one_in(4, &mut world, &site, scenes::stop_with_lapsed_lease(site.clone())).await;
    // Few sites have the balancers of hosts that these two need.
    play_one_in(1, &mut world, &site, absences::start_without_registry(site.clone())).await;
    play_one_in(1, &mut world, &site, scenes::upgrade_with_silent_successor(site.clone())).await;
    play_one_in(3, &mut world, &site, absences::deploy_while_lost(site.clone())).await;
    if site.one_in(6) && !world.has_failed() {
        observer.abort();
        absences::rewind_during_trial(&world.cluster, &site).await;
    } else if site.one_in(6) {
        play_scene(&mut world, states::lose_database(site.clone())).await;
    }
    report(&world, &site)
}

async fn play_job(world: &mut World, site: &Rc<Site>) {
    let (mut job, end) = (JoinSet::new(), Instant::now() + jobs::BUSY_TIME);
    job.spawn_local(jobs::play(site.clone(), end));
    // The job's token is created first.
    world.wait_until(Instant::now() + Duration::from_secs(10)).await;
    break_registry(world, site, end).await;
    finish(world, job).await;
}

fn report(world: &World, site: &Site) -> Report {
    Report {
        violations: site.checker.violations(),
        hash: world.trace.hash(),
        simulated: world.trace.now(),
        counts: site.counts.take(),
    }
}

async fn start_programs(site: Rc<Site>) {
    for service in &site.services {
        let token = operator::set_up(&site, service).await;
        for own in site.units.iter().filter(|unit| Rc::ptr_eq(&unit.service, service)) {
            spawn_local(unit::run(site.clone(), own.clone(), token.clone()));
        }
    }
    operator::list_hosts(&site).await;
    // With the root token, a balancer that stops would remove its entry as an operator does.
    let token = operator::create_token(&site, "balancers", "balance").await;
    for balancer in &site.proxies {
        spawn_local(proxy::run(site.clone(), balancer.clone(), token.clone()));
    }
    loop {
        rules::check_orders(&site);
        site.proxies.iter().for_each(|proxy| rules::check_view(&site, proxy));
        sleep(CHECK_INTERVAL).await;
    }
}

async fn play_scene(world: &mut World, scene: impl Future<Output = ()> + 'static) {
    if !world.has_failed() {
        let mut tasks = JoinSet::new();
        tasks.spawn_local(scene);
        finish(world, tasks).await;
    }
}

async fn finish(world: &mut World, mut tasks: JoinSet<()>) {
    let have_ended = |_: &mut World| {
        while tasks.try_join_next().is_some() {}
        tasks.is_empty()
    };
    if !world.wait(COMMAND_TIME, have_ended).await && !world.has_failed() {
        world.cluster.checker().violated(format!("Settled: a command still runs after {COMMAND_TIME:?}"));
    }
}

/// Plays `scene` in one of `odds` runs, and then lets the site settle.
async fn play_one_in(odds: u32, world: &mut World, site: &Site, scene: impl Future<Output = ()> + 'static) {
    if site.one_in(odds) {
        play_scene(world, scene).await;
        settle(world, site).await;
    }
}

/// Waits until the site has been at rest for a second.
async fn settle(world: &mut World, site: &Site) {
    let mut last = (Instant::now(), String::new());
    let is_at_rest = |_: &mut World| {
        if let Some(what) = rules::unrest(site) {
            last = (Instant::now(), what);
        }
        last.0.elapsed() > Duration::from_secs(1)
    };
    if !world.wait(SETTLE_TIME, is_at_rest).await && !world.has_failed() {
        site.checker.violated(format!("{}, after {SETTLE_TIME:?} without faults", last.1));
    }
}

/// Crashes copies, and stops and kills supervisors and balancers.
async fn end_processes(site: Rc<Site>) {
    let signal = |party, program: &str, signals: &Signals| {
        let (verb, signal) = site.pick(&[("stopped", &signals.stop), ("killed", &signals.kill)]);
        site.note(party, &format!("the {program} is {verb}"));
        site.count(&format!("{program}s {verb}"));
        signal.cancel();
    };
    while site.pause(500..20_000).await {
        let (unit, balancer) = (site.pick(&site.units), site.pick(&site.proxies));
        let copies = site.copies_of(&unit);
        let faults: &Disturbance = if site.one_in(3) {
            balancer
                .process
                .borrow()
                .iter()
                .for_each(|(_, signals)| signal(balancer.party, "balancer", signals));
            &balancer.faults
        } else if site.one_in(2) || copies.is_empty() {
            unit.process
                .borrow()
                .iter()
                .for_each(|process| signal(unit.party, "supervisor", &process.signals));
            unit.slots.iter().for_each(|slot| drop(slot.serves.take()));
            &unit.faults
        } else {
            let copy = site.pick(&copies);
            site.note(unit.party, &format!("{} crashes", copy.id));
            site.count("copies crashed");
            site.end(&copy);
            &unit.faults
        };
        faults.during(async {}).await;
    }
}

async fn break_links_of_hosts(site: Rc<Site>) {
    while site.pause(500..25_000).await {
        let unit = site.pick(&site.units);
        unit.faults.during(break_link(&site, unit.party, draw_fault(&site))).await;
    }
}

async fn break_links_of_balancers(site: Rc<Site>) {
    while site.pause(500..25_000).await {
        let (balancer, fault) = (site.pick(&site.proxies), draw_fault(&site));
        balancer.is_cut_off.set(fault != LinkFault::Slow && balancer.serving().is_some());
        balancer.faults.during(break_link(&site, balancer.party, fault)).await;
        balancer.is_cut_off.set(false);
    }
}

fn draw_fault(site: &Site) -> LinkFault {
    site.pick(&[LinkFault::Cut, LinkFault::Cut, LinkFault::Slow, LinkFault::Denied])
}

async fn break_link(site: &Site, party: Party, fault: LinkFault) {
    site.note(party, &format!("its link is {fault:?}"));
    site.count("faults of links");
    site.links.set_fault(party, Some(fault));
    site.pause(if site.one_in(2) { 200..8_000 } else { 8_000..50_000 }).await;
    site.note(party, "its link is healed");
    site.links.set_fault(party, None);
}

/// Gives the nodes their usual faults in bursts, some of which end in a long outage.
async fn break_registry(world: &mut World, site: &Site, end: Instant) {
    loop {
        world.wait_until(end.min(Instant::now() + site.millis(500..30_000))).await;
        if Instant::now() >= end || world.has_failed() {
            return;
        }
        site.note(Party::OPERATOR, "the registry's faults begin");
        site.count("faults of the registry");
        let faults = async {
            world.chaos(site.millis(100..2_000)).await;
            world.wait_until(Instant::now() + site.millis(0..3_000)).await;
            if site.one_in(3) {
                world.cluster.ids().into_iter().for_each(|id| world.cluster.crash(id, true));
                world.wait_until(Instant::now() + site.millis(1_000..25_000)).await;
            }
            world.end_all_faults();
        };
        site.registry_faults.during(faults).await;
        site.note(Party::OPERATOR, "the registry's faults end");
    }
}
