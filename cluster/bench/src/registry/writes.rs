//! Measures durable writes through `Pipeline`, through unary calls and as etcd puts, in alternating windows.

use std::time::Duration;

use anyhow::Result;

use super::{
    Run,
    nodes::{Nodes, Unary, VALUE_BYTES, key},
    pipeline::{Pipeline, Writes},
};
use crate::{
    etcd::Puts,
    load::{Window, closed_loop},
    machine,
    report::{Bound, Line, median, with_unit},
    servers::OTHER,
};

pub(super) const NAME: &str = "writes";

/// The number of distinct instances, and of etcd keys, that are written at random.
const KEYS: u64 = 10_000;

/// The numbers of callers, each with (required, target) ratios to etcd for pipeline throughput, unary throughput and
/// p99 latency.
const STEPS: [Step; 4] = [
    Step { callers: 1, pipeline: (0.9, 1.0), unary: (0.8, 1.0), p99: (1.25, 0.5) },
    Step { callers: 16, pipeline: (1.6, 2.3), unary: (1.15, 1.8), p99: (1.0, 0.5) },
    Step { callers: 64, pipeline: (1.9, 3.5), unary: (1.0, 2.4), p99: (1.0, 0.5) },
    Step { callers: 256, pipeline: (3.0, 7.0), unary: (1.5, 3.0), p99: (1.0, 0.5) },
];

/// With this many callers, the throughput ratios in [`STEPS`] are the journal's, and those of sled are [`SLED_SHARE`] of
/// them.
const SLED_SHARE_CALLERS: usize = 256;
const SLED_SHARE: f64 = 0.8;
/// The least share of the journal's throughput that `--check` accepts of sled.
const SLED_SHARE_MIN: f64 = 0.6;

struct Step {
    callers: usize,
    pipeline: (f64, f64),
    unary: (f64, f64),
    p99: (f64, f64),
}

/// The windows of one write method in round order, with the CPU time per write in microseconds.
#[derive(Default)]
struct Measurements {
    windows: Vec<Window>,
    server_micros: Vec<f64>,
    client_micros: Vec<f64>,
}

/// Parses a value of `--callers`.
pub(super) fn parse_callers(text: &str) -> Result<usize, String> {
    let counts = STEPS.map(|step| step.callers);
    text.parse().ok().filter(|count| counts.contains(count)).ok_or_else(|| format!("use one of {counts:?}"))
}

/// Returns the steps that `--callers` selects.
fn steps(run: &Run<'_>) -> Vec<Step> {
    let chosen = &run.args.callers;
    STEPS.into_iter().filter(|step| chosen.is_empty() || chosen.contains(&step.callers)).collect()
}

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    let registries = run.args.log_store.len() as u32 + u32::from(run.args.versus.is_some());
    let ways = 2 * registries + u32::from(run.etcd_version.is_some());
    run.window().mul_f64(1.15) * ways * run.rounds() * steps(run).len() as u32 + Duration::from_secs(6)
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let mut registries = Vec::new();
    let stores = &run.args.log_store;
    let other = run.args.versus.as_deref().map(|other| (&stores[0], Some(other)));
    for (number, (store, build)) in stores.iter().map(|store| (store, None)).chain(other).enumerate() {
        let dir = run.dir.join(format!("writes-{number}"));
        let nodes = Nodes::launch_build(build, &dir, store, Duration::ZERO).await?;
        let clients = nodes.clients(run.connections()).await?;
        let pipelines = Pipeline::open(&clients).await?;
        registries.push((nodes, clients, pipelines));
    }
    let etcd = run.etcd("writes-etcd").await?;
    let puts = match &etcd {
        Some(etcd) => etcd.clients(run.connections()).await?,
        None => Vec::new(),
    };
    // The methods are the pipeline and the unary calls of each registry, and then etcd.
    let methods = 2 * registries.len() + 1;
    for step in steps(run) {
        let mut measured: Vec<Measurements> = (0..methods).map(|_| Measurements::default()).collect();
        for round in 0..run.rounds() as usize {
            // Rotate the order in each round, so that no method always runs first.
            for method in (round..round + methods).map(|turn| turn % methods) {
                let measured = &mut measured[method];
                if let Some((nodes, clients, pipelines)) = registries.get(method / 2) {
                    let cpu = || nodes.cpu_time().unwrap_or_default();
                    if method % 2 == 0 {
                        let callers = Writes::callers(pipelines, step.callers);
                        measured.add(closed_loop(callers, KEYS, run.window()), cpu, "pipeline").await?;
                    } else {
                        let callers = Unary::callers(clients, step.callers);
                        measured.add(closed_loop(callers, KEYS, run.window()), cpu, "unary").await?;
                    }
                } else if let Some(etcd) = &etcd {
                    let caller = |client| Puts { client, key, value_bytes: VALUE_BYTES };
                    let callers = puts.iter().cloned().map(caller).cycle().take(step.callers).collect();
                    let cpu = || etcd.cpu_time();
                    measured.add(closed_loop(callers, KEYS, run.window()), cpu, "etcd").await?;
                }
            }
        }
        run.progress(&format!("writes, {} callers: done", step.callers));
        let baseline = &measured[methods - 1];
        let journal = stores.iter().position(|store| store == "journal");
        for (store, ours) in stores.iter().zip(measured.chunks(2)) {
            let label = if stores.len() > 1 { format!("{store}, ") } else { String::new() };
            let has_share = store == "sled" && step.callers == SLED_SHARE_CALLERS;
            let share = if has_share { SLED_SHARE } else { 1.0 };
            for (nth, way, (must, goal)) in [(0, "pipeline", step.pipeline), (1, "unary", step.unary)] {
                let what = format!("{label}{way}, {} callers", step.callers);
                for line in lines(&what, &ours[nth], baseline, (must * share, goal * share), step.p99) {
                    run.line(line);
                }
                if other.is_some() && *store == stores[0] {
                    run.report.lines.extend(versus_other(
                        &what,
                        &ours[nth],
                        &measured[2 * stores.len() + nth],
                    ));
                }
                if let Some(journal) = journal.filter(|_| store == "sled") {
                    let line = versus_journal(&what, &ours[nth], &measured[2 * journal + nth]);
                    let bound = Bound::AtLeast { must: SLED_SHARE_MIN, goal: share };
                    run.line(if has_share { line.with_bound(bound) } else { line });
                }
            }
        }
    }
    if let Some(etcd) = &etcd
        && !etcd.leader_unchanged().await
    {
        anyhow::bail!(
            "etcd's leader changed during the measurement, which skews its results; run the benchmark again"
        );
    }
    for (nodes, ..) in registries {
        nodes.shutdown().await?;
    }
    Ok(())
}

impl Measurements {
    /// Runs a window and records its results and CPU time.
    async fn add(
        &mut self,
        window: impl Future<Output = Window>,
        cpu: impl Fn() -> Duration,
        what: &str,
    ) -> Result<()> {
        let me = || machine::cpu_time(std::process::id().cast_signed());
        let before = (cpu(), me());
        let window = window.await.require_success(what)?;
        // CPU time includes the warm-up but the call count does not. The warm-up is the same 15% for every method.
        let micros = |spent: Duration| spent.as_secs_f64() * 1e6 / (window.millis.len() as f64 * 1.15);
        self.server_micros.push(micros(cpu().saturating_sub(before.0)));
        self.client_micros.push(micros(me().saturating_sub(before.1)));
        self.windows.push(window);
        Ok(())
    }

    fn each(&self, figure: impl Fn(&Window) -> f64) -> Vec<f64> {
        self.windows.iter().map(figure).collect()
    }

    fn describe(&self) -> String {
        let of = |figure: fn(&Window) -> f64| median(&self.each(figure));
        format!(
            "{}, p50 {} p99 {}",
            with_unit(of(Window::rate), "/s"),
            with_unit(of(|w| w.quantile(0.5)), "ms"),
            with_unit(of(|w| w.quantile(0.99)), "ms")
        )
    }
}

/// Returns the throughput and the CPU time as ratios of the other executable's in the same round.
fn versus_other(what: &str, ours: &Measurements, other: &Measurements) -> [Line; 2] {
    let line = |figure: &str, unit: &str, ours: &[f64], other: &[f64]| {
        let ratios = ours.iter().zip(other).map(|(ours, other)| ours / other).collect();
        let detail = format!("{}; {OTHER} {}", with_unit(median(ours), unit), with_unit(median(other), unit));
        Line::info(NAME, format!("{what}: {figure} vs {OTHER}"), ratios, "x").with_detail(detail)
    };
    [
        line("rate", "/s", &ours.each(Window::rate), &other.each(Window::rate)),
        line("CPU time", "µs", &ours.server_micros, &other.server_micros),
    ]
}

/// Returns sled's throughput as a ratio of the journal's in the same round.
fn versus_journal(what: &str, sled: &Measurements, journal: &Measurements) -> Line {
    let ratios =
        sled.windows.iter().zip(&journal.windows).map(|(sled, journal)| sled.rate() / journal.rate());
    Line::info(NAME, format!("{what}: vs journal"), ratios.collect(), "x").with_detail(format!(
        "{}; journal {}",
        sled.describe(),
        journal.describe()
    ))
}

/// Returns the throughput, p99 latency and CPU time. If etcd was measured, the first two are ratios to etcd's in the
/// same round.
fn lines(
    what: &str,
    ours: &Measurements,
    etcd: &Measurements,
    rate: (f64, f64),
    p99: (f64, f64),
) -> [Line; 3] {
    let cpu = format!(
        "nodes {}, client {}; etcd nodes {}, client {}",
        with_unit(median(&ours.server_micros), "µs"),
        with_unit(median(&ours.client_micros), "µs"),
        with_unit(median(&etcd.server_micros), "µs"),
        with_unit(median(&etcd.client_micros), "µs"),
    );
    let cpu =
        Line::info(NAME, format!("{what}: CPU time"), ours.server_micros.clone(), "µs").with_detail(cpu);
    let tail = |window: &Window| window.quantile(0.99);
    if etcd.windows.is_empty() {
        let rates = Line::info(NAME, what, ours.each(Window::rate), "/s").with_detail(ours.describe());
        return [rates, Line::info(NAME, format!("{what}: p99"), ours.each(tail), "ms"), cpu];
    }
    let ratio = |figure: fn(&Window) -> f64| -> Vec<f64> {
        ours.each(figure).iter().zip(etcd.each(figure)).map(|(ours, etcd)| ours / etcd).collect()
    };
    let from = format!("{}; etcd {}", ours.describe(), etcd.describe());
    [
        Line::info(NAME, what, ratio(Window::rate), "x")
            .with_bound(Bound::AtLeast { must: rate.0, goal: rate.1 })
            .with_detail(from),
        Line::info(NAME, format!("{what}: p99"), ratio(|window| window.quantile(0.99)), "x")
            .with_bound(Bound::AtMost { must: p99.0, goal: p99.1 }),
        cpu,
    ]
}
