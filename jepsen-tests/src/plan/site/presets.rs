//! The plans of the presets. Each has three hosts with three nodes, and one fault at a time, so that one fault cannot
//! excuse the failures of another.

use std::time::Duration;

use fastrand::Rng;

use super::Plan;
use super::commands::{Invocation, Step, releases, set_min_ready};
use super::faults::{CALM_MS, Planned, STARTUP};
use crate::plan::rng;
use crate::site_log::{Action, Damage, Effect, Host, Kind, Layout, Placement, Preset, Role, Service};

const HOSTS: Host = 3;
/// One host at a time can drain its copy of `web`, and the operators of all hosts try.
const MIN_READY: u32 = HOSTS as u32 - 1;
/// A killed process stays down for less than a lease, and for long enough that the others notice.
const DOWNTIME: Duration = Duration::from_secs(2);
/// Long enough for an election, and for a balancer to notice that the registry is silent.
const SILENCE: Duration = Duration::from_secs(6);
/// Long enough for the registry to take a balancer for lost.
const LOSS: Duration = Duration::from_secs(20);

/// The faults of one round, each with its duration.
type Round = Vec<(Effect, Duration)>;

pub(crate) fn preset_plan(preset: Preset, seed: u64, limit: Duration) -> Plan {
    let placement = |service, hosts| Placement { service, hosts, copies: 1, stops_first: false };
    let layout = Layout {
        preset: Some(preset),
        hosts: HOSTS,
        nodes: HOSTS,
        placements: vec![placement(Service::Web, HOSTS), placement(Service::Pay, 2)],
        deadline_s: 10,
        ..Layout::default()
    };
    let (faults, operators) = match preset {
        Preset::Proxy => {
            (schedule(seed, limit, proxy_round), vec![restarts(limit), drains(seed, HOSTS, limit)])
        }
        Preset::Deploys => {
            let mut operators = vec![releases(seed, Service::Pay, limit), transfers(limit)];
            operators.extend((1..=HOSTS).map(|host| drains(seed, host, limit)));
            (schedule(seed, limit, deploys_round), operators)
        }
    };
    Plan { layout, faults, operators, cautious: Vec::new(), unattended: None }
}

/// Returns one round after another, as far as the faults end within `limit`.
fn schedule(seed: u64, limit: Duration, round: fn(&mut Rng) -> Round) -> Vec<Planned> {
    let mut rng = rng(seed, "preset faults");
    let mut start = Duration::from_millis(CALM_MS);
    let mut faults = Vec::new();
    for (effect, length) in std::iter::repeat_with(|| round(&mut rng)).flatten() {
        let end = start + length;
        if end > limit {
            break;
        }
        faults.push(Planned { effect, during: start..end, aims_at_leader: true });
        // The next fault may send a signal to a balancer that this one has started.
        start = end + STARTUP;
    }
    faults
}

fn proxy_round(rng: &mut Rng) -> Round {
    let host = rng.u8(1..=HOSTS);
    let balancer = Role::Balancer(host);
    let mut round = vec![
        (Effect::KillCopies(Service::Web, host), DOWNTIME),
        (Effect::Crash(vec![Role::Services(host)]), DOWNTIME),
        (Effect::Crash(vec![balancer]), DOWNTIME),
        (Effect::Restart(host), DOWNTIME),
        (Effect::Upgrade(host), DOWNTIME),
        (Effect::Crash(vec![Role::Node(1)]), DOWNTIME),
        (Effect::Freeze(Role::Node(1)), SILENCE),
        (Effect::Crash(nodes().collect()), SILENCE),
        (cut(balancer, nodes()), SILENCE),
        (cut(balancer, [Role::Services(rng.u8(1..=HOSTS))]), DOWNTIME),
    ];
    rng.shuffle(&mut round);
    // Even the shortest run has a request that must not be repeated.
    round.insert(0, (Effect::FatalRequest(host, Kind::FatalPost), DOWNTIME));
    round
}

fn deploys_round(rng: &mut Rng) -> Round {
    let balancer = Role::Balancer(rng.u8(1..=HOSTS));
    let mut round = vec![
        (cut(Role::Node(1), nodes().skip(1)), SILENCE),
        (Effect::Freeze(Role::Node(1)), SILENCE),
        (Effect::Crash(vec![Role::Node(1)]), DOWNTIME),
        (cut(balancer, nodes()), SILENCE),
        (cut(balancer, nodes()), LOSS),
    ];
    rng.shuffle(&mut round);
    round
}

fn nodes() -> impl Iterator<Item = Role> {
    (1..=HOSTS).map(Role::Node)
}

/// Cuts both directions.
fn cut(one: Role, others: impl IntoIterator<Item = Role>) -> Effect {
    Effect::Links(Damage::Cut, others.into_iter().flat_map(|other| [(one, other), (other, one)]).collect())
}

/// The steps of an operator who runs `command` again after each `pause`.
fn repeatedly(command: &Invocation, pause: Duration, limit: Duration) -> Vec<Step> {
    let rounds = 0..=limit.as_secs() / pause.as_secs();
    rounds.flat_map(|_| [Step::Wait(pause), Step::Run(command.clone())]).collect()
}

fn restarts(limit: Duration) -> Vec<Step> {
    let restart = Invocation::new(Action::Restart(Service::Web), "restart", &[Service::Web.name()]);
    repeatedly(&restart.with("--hold=1s"), Duration::from_secs(15), limit)
}

fn transfers(limit: Duration) -> Vec<Step> {
    repeatedly(&Invocation::new(Action::Other, "cluster transfer", &[]), Duration::from_secs(12), limit)
}

/// The steps of an operator who takes the copy of `web` on `host` out of rotation whenever `minReady` allows it.
fn drains(seed: u64, host: Host, limit: Duration) -> Vec<Step> {
    let mut rng = rng(seed, &format!("drains of host {host}"));
    let mut steps = vec![Step::Insist(set_min_ready(Service::Web, MIN_READY))];
    let drain = Invocation::new(Action::Other, "drain", &[]).with("--wait").with("--deadline=8s");
    let drain = drain.with("--ignore-lost-balancers");
    // Each round takes more than a second.
    for _ in 0..limit.as_secs() {
        steps.extend([
            Step::Drain(Service::Web, host, drain.clone()),
            Step::Wait(Duration::from_millis(rng.u64(1_000..2_000))),
            Step::Up(Service::Web, host),
            Step::Wait(Duration::from_millis(rng.u64(1_000..2_000))),
        ]);
    }
    steps
}
