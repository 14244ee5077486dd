//! Measures the way of a write to its watchers, beside etcd: the delay, and the CPU time of the nodes.
//!
//! Both systems get the same records at the same rate. The writers and the watchers use the leader, and each watcher has a
//! gRPC stream of its own, from which it decodes the same field of each record.

use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::sleep;

use super::{
    Run,
    nodes::{Nodes, Unary, instance},
    watchers::{PER_CONNECTION, Received, Watch, follow},
};
use crate::{
    etcd::Etcd,
    net::connect,
    report::{Bound, Line, median, quantile, with_unit},
};

pub(super) const NAME: &str = "delivery";

/// The goal for both ratios to etcd.
const GOAL: f64 = 0.5;
/// The number of connections that the writes share.
const WRITERS: usize = 2;
/// The nodes are idle once they use less than a fifth of a core during this time.
const IDLE_SAMPLE: Duration = Duration::from_millis(200);
const IDLE_SAMPLES_MAX: u32 = 150;

/// A load, with the highest ratios to etcd that `--check` accepts.
struct Case {
    watchers: usize,
    events_per_second: u64,
    delay_max: f64,
    cpu_max: f64,
}

fn cases(run: &Run<'_>) -> [Case; 4] {
    let all = run.watchers();
    [
        Case { watchers: 1, events_per_second: 100, delay_max: 2.0, cpu_max: 1.25 },
        Case { watchers: all.div_ceil(10), events_per_second: 100, delay_max: 1.25, cpu_max: 1.1 },
        Case { watchers: all, events_per_second: 100, delay_max: 0.7, cpu_max: 0.7 },
        Case { watchers: all, events_per_second: 500, delay_max: GOAL, cpu_max: GOAL },
    ]
}

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    (run.window() + Duration::from_secs(2)) * run.rounds() * 2 * cases(run).len() as u32
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let nodes = run.nodes("delivery").await?;
    let etcd = run.etcd("delivery-etcd").await?;
    // A watch cannot resume from revision 0.
    Unary::callers(&nodes.clients(1).await?, 1)[0].put(instance(0)).await?;
    for case in cases(run) {
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for _ in 0..run.rounds() {
            ours.push(round_of_flux(&nodes, &case, run.window()).await?);
            if let Some(etcd) = &etcd {
                theirs.push(round_of_etcd(etcd, &case, run.window()).await?);
            }
        }
        report(run, &case, &ours, &theirs);
    }
    nodes.shutdown().await
}

/// The result of one window.
struct Round {
    p50_ms: f64,
    p99_ms: f64,
    /// The share of the events that arrived within a second.
    in_time: f64,
    /// The CPU time of all three nodes for one event at one watcher. It includes the write.
    cpu_us: f64,
}

impl Round {
    fn new(case: &Case, received: &Received, cpu: Duration) -> Round {
        // A failed write counts as an event that no watcher received.
        let offered = (received.acknowledged + received.failed) * case.watchers;
        Round {
            p50_ms: quantile(&received.since_sent, 0.5),
            p99_ms: quantile(&received.since_sent, 0.99),
            in_time: received.in_time as f64 / offered as f64,
            cpu_us: cpu.as_secs_f64() * 1e6 / received.events as f64,
        }
    }
}

async fn round_of_flux(nodes: &Nodes, case: &Case, window: Duration) -> Result<Round> {
    let leader = nodes.leader().await?;
    let head = leader.head().await?;
    let mut watches = Vec::new();
    while watches.len() < case.watchers {
        let channel = connect(&leader.grpc).await?;
        for _ in 0..PER_CONNECTION.min(case.watchers - watches.len()) {
            watches.push(Watch::resume(&channel, &head).await?);
        }
    }
    let writers = Unary::callers(&nodes.clients(WRITERS).await?, WRITERS);
    round(case, || nodes.cpu_time(), follow(watches, writers, case.events_per_second, window)).await
}

async fn round_of_etcd(etcd: &Etcd, case: &Case, window: Duration) -> Result<Round> {
    let mut watches = Vec::new();
    for mut client in etcd.clients(case.watchers.div_ceil(PER_CONNECTION)).await? {
        for _ in 0..PER_CONNECTION.min(case.watchers - watches.len()) {
            watches.push(client.watch_all().await?);
        }
    }
    let writers = etcd.clients(WRITERS).await?;
    round(case, || Ok(etcd.cpu_time()), follow(watches, writers, case.events_per_second, window)).await
}

/// Runs `load`, and then waits until the nodes are idle, so that a backlog does not slow the other system.
async fn round(
    case: &Case,
    cpu_time: impl Fn() -> Result<Duration>,
    load: impl Future<Output = Result<Received>>,
) -> Result<Round> {
    let before = cpu_time()?;
    let received = load.await?;
    let result = Round::new(case, &received, cpu_time()?.saturating_sub(before));
    for _ in 0..IDLE_SAMPLES_MAX {
        let before = cpu_time()?;
        sleep(IDLE_SAMPLE).await;
        if cpu_time()?.saturating_sub(before) < IDLE_SAMPLE / 5 {
            return Ok(result);
        }
    }
    bail!("the nodes are still busy {:?} after the load", IDLE_SAMPLE * IDLE_SAMPLES_MAX)
}

fn report(run: &mut Run<'_>, case: &Case, ours: &[Round], theirs: &[Round]) {
    type Figure = fn(&Round) -> f64;
    let plural = if case.watchers == 1 { "" } else { "s" };
    let load = format!("{} watcher{plural}, {} events/s", case.watchers, case.events_per_second);
    let line = |what: &str, figure: Figure, unit| {
        let line = Line::info(NAME, format!("{load}: {what}"), ours.iter().map(figure).collect(), unit);
        if theirs.is_empty() {
            return line;
        }
        let of_etcd: Vec<f64> = theirs.iter().map(figure).collect();
        line.with_detail(format!("etcd {}", with_unit(median(&of_etcd), unit)))
    };
    let ratio = |what: &str, figure: Figure, must| {
        let ratios = ours.iter().zip(theirs).map(|(ours, etcd)| figure(ours) / figure(etcd)).collect();
        Line::info(NAME, format!("{load}: {what} vs etcd"), ratios, "x")
            .with_bound(Bound::AtMost { must, goal: GOAL })
    };
    let all = Bound::AtLeast { must: 0.999, goal: 0.999 };
    run.line(line("delivered within a second", |round| round.in_time, "of all").with_bound(all));
    run.line(line("delay p50", |round| round.p50_ms, "ms"));
    run.line(line("delay p99", |round| round.p99_ms, "ms"));
    run.line(line("CPU time of an event", |round| round.cpu_us, "µs"));
    if !theirs.is_empty() {
        run.line(ratio("delay p99", |round| round.p99_ms, case.delay_max));
        run.line(ratio("CPU time", |round| round.cpu_us, case.cpu_max));
    }
    run.progress(&format!("delivery, {load}: done"));
}
