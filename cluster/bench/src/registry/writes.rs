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
};

pub(super) const NAME: &str = "writes";

/// The number of distinct instances, and of etcd keys, that are written at random.
const KEYS: u64 = 10_000;

/// The numbers of callers, each with (required, target) ratios to etcd for pipeline throughput, unary throughput and
/// p99 latency.
const STEPS: [Step; 4] = [
    Step { callers: 1, pipeline: (0.9, 1.0), unary: (0.9, 1.0), p99: (1.25, 0.5) },
    Step { callers: 16, pipeline: (1.8, 2.3), unary: (1.4, 1.8), p99: (1.0, 0.5) },
    Step { callers: 64, pipeline: (2.8, 3.5), unary: (1.8, 2.4), p99: (1.0, 0.5) },
    Step { callers: 256, pipeline: (5.0, 7.0), unary: (2.3, 3.0), p99: (1.0, 0.5) },
];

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

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    let ways = 2 * run.args.log_store.len() as u32 + u32::from(run.has_etcd);
    run.window().mul_f64(1.15) * ways * run.rounds() * STEPS.len() as u32 + Duration::from_secs(6)
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let mut registries = Vec::new();
    for (number, store) in run.args.log_store.iter().enumerate() {
        let nodes = Nodes::launch(&run.dir.join(format!("writes-{number}")), store).await?;
        let clients = nodes.clients(run.connections()).await?;
        let pipelines = Pipeline::open(&clients).await?;
        let label = if run.args.log_store.len() > 1 { format!("{store}, ") } else { String::new() };
        registries.push((label, nodes, clients, pipelines));
    }
    let etcd = run.etcd("writes-etcd").await?;
    let puts = match &etcd {
        Some(etcd) => etcd.clients(run.connections()).await?,
        None => Vec::new(),
    };
    // The methods are the pipeline and the unary calls of each registry, and then etcd.
    let methods = 2 * registries.len() + 1;
    for step in &STEPS {
        let mut measured: Vec<Measurements> = (0..methods).map(|_| Measurements::default()).collect();
        for round in 0..run.rounds() as usize {
            // Rotate the order in each round, so that no method always runs first.
            for method in (round..round + methods).map(|turn| turn % methods) {
                let measured = &mut measured[method];
                if let Some((_, nodes, clients, pipelines)) = registries.get(method / 2) {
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
        for ((label, ..), ours) in registries.iter().zip(measured.chunks(2)) {
            for (way, ours, rate) in [("pipeline", &ours[0], step.pipeline), ("unary", &ours[1], step.unary)]
            {
                let what = format!("{label}{way}, {} callers", step.callers);
                lines(&what, ours, baseline, rate, step.p99).into_iter().for_each(|line| run.line(line));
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
    for (_, nodes, ..) in registries {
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
