//! Measures keys and locks beside etcd and Consul, in alternating windows.

pub(super) mod callers;
mod handover;

use std::time::Duration;

use anyhow::{Result, ensure};
use flux::KeySelector;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use self::callers::{Operation, System};
use super::{
    Run,
    nodes::{Nodes, fill},
};
use crate::{
    consul::Consul,
    load::closed_loop,
    report::{Bound, Line, median, with_unit},
};

pub(super) const NAME: &str = "keys";

const CALLERS: usize = 64;
/// The other numbers of callers, for unary calls beside etcd alone, each with the required and the target ratio.
const UNARY: [(Operation, usize, f64, f64); 4] = [
    (Operation::Put, 1, 0.85, 1.3),
    (Operation::Put, 16, 1.1, 2.0),
    (Operation::Put, 256, 1.2, 2.0),
    (Operation::Get, 1, 1.25, 1.8),
];
/// The number of keys that are read and written at random.
pub(super) const KEYS: u64 = 1_000;
const IDLE_WATCHES: usize = 10_000;
/// The watches that are opened at a time.
const WATCHES_STEP: usize = 100;
/// Time for the nodes to notice that watches were opened or closed.
const WATCHES_WITHIN: Duration = Duration::from_secs(30);

/// A system's name and its figure in each round.
pub(super) type Samples = (&'static str, Vec<f64>);

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    (run.window().mul_f64(1.15) * 21 + Duration::from_secs(5)) * run.rounds() + Duration::from_secs(15)
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let nodes = run.nodes(NAME).await?;
    let sdk = System::Sdk(nodes.sdk().await?);
    Box::pin(compare(run, &nodes, &sdk)).await?;
    Box::pin(idle_watches(run, &nodes, &sdk)).await?;
    nodes.shutdown().await
}

async fn compare(run: &mut Run<'_>, nodes: &Nodes, sdk: &System) -> Result<()> {
    let mut systems = vec![System::unary(nodes, run.connections()).await?, sdk.clone()];
    let etcd = run.etcd("keys-etcd").await?;
    if let Some(etcd) = &etcd {
        systems.push(System::Etcd(etcd.clients(run.connections()).await?));
    }
    let consul =
        if run.has_consul { Some(Consul::launch(&run.dir.join("keys-consul")).await?) } else { None };
    systems.extend(consul.as_ref().map(|consul| System::Consul(consul.servers[0].http)));
    for system in &systems {
        fill(system.callers(Operation::Put, CALLERS).await?, 0..KEYS).await?;
    }
    let window = run.window();
    let is_unary = |system: &&System| matches!(system, System::Unary(_) | System::Etcd(_));
    let unary: Vec<System> = systems.iter().filter(is_unary).cloned().collect();
    for (operation, callers, must, goal) in UNARY {
        let rates =
            in_turns(run.rounds(), &unary, async |system| rate(system, operation, callers, window).await)
                .await?;
        let (what, bound) =
            (format!("{}, {callers} callers, unary", operation.name()), Bound::AtLeast { must, goal });
        run.line(versus(&what, &rates[0], &rates[1..], "/s", f64::max, Some(bound)));
    }
    for operation in [Operation::Put, Operation::Get] {
        let rates =
            in_turns(run.rounds(), &systems, async |system| rate(system, operation, CALLERS, window).await)
                .await?;
        let (what, peers) = (format!("{}, {CALLERS} callers", operation.name()), &rates[2..]);
        let bound = Bound::AtLeast { must: 1.25, goal: 1.25 };
        run.line(versus(&format!("{what}, SDK"), &rates[1], peers, "/s", f64::max, Some(bound)));
        run.line(versus(&format!("{what}, unary"), &rates[0], peers, "/s", f64::max, None));
    }
    let times =
        in_turns(run.rounds(), &systems[1..], async |system| handover::median_ms(system, window).await)
            .await?;
    let bound = Bound::AtMost { must: 1.0, goal: 1.0 };
    run.line(versus("lock handover, p50", &times[0], &times[1..], "ms", f64::min, Some(bound)));
    if let Some(etcd) = &etcd {
        ensure!(
            etcd.leader_unchanged().await,
            "etcd's leader changed, which skews its results; run the benchmark again"
        );
    }
    Ok(())
}

/// Measures each system once in each round. The order rotates, so that no system always runs first.
pub(super) async fn in_turns(
    rounds: u32,
    systems: &[System],
    measure: impl AsyncFn(&System) -> Result<f64>,
) -> Result<Vec<Samples>> {
    let mut samples: Vec<Samples> = systems.iter().map(|system| (system.name(), Vec::new())).collect();
    for round in 0..rounds as usize {
        for at in (round..round + systems.len()).map(|turn| turn % systems.len()) {
            samples[at].1.push(Box::pin(measure(&systems[at])).await?);
        }
    }
    Ok(samples)
}

pub(super) async fn rate(
    system: &System,
    operation: Operation,
    callers: usize,
    window: Duration,
) -> Result<f64> {
    let callers = system.callers(operation, callers).await?;
    Ok(closed_loop(callers, KEYS, window).await.require_success(system.name())?.rate())
}

/// Returns the ratio to the `better` baseline of each round, or the plain figure if there is no baseline.
pub(super) fn versus(
    what: &str,
    ours: &Samples,
    baselines: &[Samples],
    unit: &'static str,
    better: fn(f64, f64) -> f64,
    bound: Option<Bound>,
) -> Line {
    let best = |round: usize| baselines.iter().map(|(_, samples)| samples[round]).reduce(better);
    let ratios = ours.1.iter().enumerate().map(|(round, figure)| Some(figure / best(round)?));
    let Some(ratios) = ratios.collect() else { return Line::info(NAME, what, ours.1.clone(), unit) };
    let describe = |(name, samples): &Samples| format!("{name} {}", with_unit(median(samples), unit));
    let figures: Vec<String> = std::iter::once(ours).chain(baselines).map(describe).collect();
    let line = Line::info(NAME, what, ratios, "x").with_detail(figures.join("; "));
    match bound {
        Some(bound) => line.with_bound(bound),
        None => line,
    }
}

/// Measures writes without and with watches of other keys. Each round opens them again.
async fn idle_watches(run: &mut Run<'_>, nodes: &Nodes, sdk: &System) -> Result<()> {
    let count = if run.args.quick { WATCHES_STEP } else { IDLE_WATCHES };
    let (mut without, mut with) = (Vec::new(), Vec::new());
    for _ in 0..run.rounds() {
        wait_for_watchers(nodes, 0).await?;
        without.push(rate(sdk, Operation::Put, CALLERS, run.window()).await?);
        let (keys, mut watches) = (nodes.sdk().await?.keys(), Vec::new());
        for first in (0..count).step_by(WATCHES_STEP) {
            let selectors = (first..first + WATCHES_STEP).map(|nth| match nth % 2 {
                0 => KeySelector::key(format!("idle/{nth}")),
                _ => KeySelector::prefix(format!("idle/{nth}/")),
            });
            watches.extend(selectors.map(|selector| keys.watch(selector)));
            try_join_all(watches[first..].iter_mut().map(|watch| watch.next())).await?;
        }
        wait_for_watchers(nodes, count).await?;
        with.push(rate(sdk, Operation::Put, CALLERS, run.window()).await?);
    }
    let (what, bound) =
        (format!("writes beside {count} idle watches"), Bound::AtLeast { must: 0.8, goal: 0.9 });
    run.line(versus(&what, &("with", with), &[("without", without)], "/s", f64::max, Some(bound)));
    Ok(())
}

async fn wait_for_watchers(nodes: &Nodes, count: usize) -> Result<()> {
    let (nodes, deadline) = (nodes.running()?, Instant::now() + WATCHES_WITHIN);
    loop {
        let each = try_join_all(nodes.iter().map(|node| node.metric("registry_watchers"))).await?;
        let open = each.iter().sum::<f64>() as usize;
        if open == count {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "the nodes have {open} watches instead of {count}");
        sleep(Duration::from_millis(100)).await;
    }
}
