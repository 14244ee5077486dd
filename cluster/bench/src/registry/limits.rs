//! Measures what many balancers and a large catalog cost one cluster, at a tenth of the size and at full size. See
//! `docs/internals/limits.md`.
//!
//! One real balancer runs first and alone. The simulated balancers follow. Every step has a time limit, and each result
//! is recorded at once, so an overloaded cluster gives a partial report that names the step which failed.

mod backends;
mod real;
mod simulated;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use proto::registry::v1 as pb;
use proto::registry::v1::pipeline_request::Call;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use self::{backends::Backends, simulated::Balancers};
use super::{
    Run,
    nodes::{Nodes, fill, id, instance},
    pipeline::Pipeline,
};
use crate::{
    drains::drain_times,
    load::Caller,
    machine,
    report::{Line, quantile, with_unit},
};

pub(super) const NAME: &str = "limits";

/// The full size is this many times the small one.
const FACTOR: u16 = 10;
/// Concurrent callers for filling the catalog.
const CALLERS: usize = 256;
/// Timed changes and timed drains, for each of `--rounds`.
const CHANGES_PER_ROUND: u32 = 8;
const DRAINS_PER_ROUND: u32 = 3;
/// The interval between timed changes. A change waits longer if the previous one has not reached every balancer.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);
/// The pause before a failed write is sent again.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// The time for all simulated balancers to receive the catalog.
const LOAD_WITHIN: Duration = Duration::from_secs(90);
/// The time limit of every other step.
const STEP_WITHIN: Duration = Duration::from_secs(30);
/// The instance that is drained, and the one that is changed.
const DRAINED: u64 = 0;
const CHANGED: u64 = 1;

/// The size of one cluster.
#[derive(Clone, Copy)]
struct Size {
    balancers: u16,
    instances: u64,
}

impl Size {
    /// Returns the sizes to measure, smallest first.
    fn all(run: &Run<'_>) -> Vec<Size> {
        let (balancers, instances) = (run.args.balancers, run.instances());
        let tenth = Size { balancers: balancers / FACTOR, instances: instances / u64::from(FACTOR) };
        let full = Size { balancers, instances };
        if run.args.quick { vec![full] } else { vec![tenth, full] }
    }

    /// Adds a result for this size to the report.
    fn record(self, run: &mut Run<'_>, what: &str, samples: Vec<f64>, unit: &'static str, detail: String) {
        run.line(Line::info(NAME, format!("{self}: {what}"), samples, unit).with_detail(detail));
    }

    /// Adds the median of `millis` to the report, with the maximum in the details.
    fn record_times(self, run: &mut Run<'_>, what: &str, millis: Vec<f64>) {
        let detail = format!("max {} of {}", with_unit(quantile(&millis, 1.0), "ms"), millis.len());
        self.record(run, &format!("{what}, p50"), millis, "ms", detail);
    }
}

impl std::fmt::Display for Size {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} balancers, {} instances", self.balancers, self.instances)
    }
}

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    // Assumes that 2,500 instances a second are registered and checked twice, and 2.5 million are sent in snapshots.
    let of = |Size { balancers, instances }| {
        Duration::from_secs(instances / 2_500 + instances * u64::from(balancers) / 2_500_000 + 6)
            + run.window() * 4
            + Duration::from_secs(2) * run.rounds()
    };
    Size::all(run).into_iter().map(of).sum()
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    flux_runtime::raise_open_files();
    for size in Size::all(run) {
        Box::pin(measure_size(run, size)).await.with_context(|| size.to_string())?;
    }
    Ok(())
}

async fn measure_size(run: &mut Run<'_>, size: Size) -> Result<()> {
    let nodes = run.nodes(&format!("limits-{}", size.balancers)).await?;
    let urls: Vec<String> = nodes.running()?.into_iter().map(|node| node.grpc).collect();
    let backends = Backends::start(size.instances)?;
    let pipelines = Pipeline::open(&nodes.clients(run.connections()).await?).await?;
    let writer = |pipeline| Writer { pipeline, addresses: backends.addresses.clone() };
    let writers = pipelines.into_iter().map(writer).cycle().take(CALLERS).collect();
    step("filling the catalog", fill(writers, 0..size.instances)).await?;
    let memory_before = largest_mib(&nodes)?;

    run.progress(&format!("limits, {size}: starting the real balancer"));
    if let Err(error) = Box::pin(real::measure(run, size, &urls, &backends)).await {
        // The remaining steps do not depend on this one.
        run.report.failed.push(format!("{NAME}: {size}: {error:#}"));
    }

    run.progress(&format!("limits, {size}: starting the simulated balancers"));
    let cpu = CpuMeter::start(&nodes).await?;
    let balancers = Balancers::start(&urls, size.balancers.into())?;
    balancers.wait_for(1, LOAD_WITHIN).await?;
    let (seconds, used) = (cpu.begun.elapsed().as_secs_f64(), cpu.used(&nodes)?.0.as_secs_f64());
    size.record_times(run, "time to the first catalog", balancers.first_catalog_millis());
    let detail = format!("{} at a time; CPU of all nodes {used:.1} s", simulated::STARTING_MAX);
    size.record(run, "time to start all balancers", vec![seconds], "s", detail);

    run.progress(&format!("limits, {size}: changes, drains and a leader change"));
    let cpu = CpuMeter::start(&nodes).await?;
    sleep(2 * run.window()).await;
    cpu.record(run, size, &nodes, "without changes")?;

    let client = flux::Client::connect(&urls)?;
    step("sending the changes", changes(run, size, &nodes, &client, &balancers)).await?;
    let (drained, drains) = (id(DRAINED), run.rounds() * DRAINS_PER_ROUND);
    let millis = step("draining", drain_times(&client, &drained, drains, size.balancers.into())).await?;
    size.record_times(run, "drain barrier", millis);
    let detail = format!("{memory_before:.0} MiB before the balancers started");
    size.record(run, "memory of the largest node", vec![largest_mib(&nodes)?], "MiB", detail);

    step("recovering from a leader change", recover(run, size, &nodes, &client, &balancers)).await?;
    drop(balancers);
    nodes.shutdown().await
}

/// Runs `work` for at most [`STEP_WITHIN`].
async fn step<T>(what: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
    let done = timeout(STEP_WITHIN, Box::pin(work)).await;
    done.with_context(|| format!("{what} took more than {STEP_WITHIN:?}"))?
        .with_context(|| format!("{what} failed"))
}

fn largest_mib(nodes: &Nodes) -> Result<f64> {
    Ok(nodes.rss_mib()?.into_iter().fold(0.0, f64::max))
}

/// Measures the time from sending a write until the last balancer has its event, and the nodes' CPU time meanwhile.
async fn changes(
    run: &mut Run<'_>,
    size: Size,
    nodes: &Nodes,
    client: &flux::Client,
    balancers: &Balancers,
) -> Result<()> {
    let cpu = CpuMeter::start(nodes).await?;
    let mut ticks = interval(CHANGE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.tick().await;
    let mut millis = Vec::new();
    for status in [flux::Status::Maintenance, flux::Status::Up]
        .into_iter()
        .cycle()
        .take((run.rounds() * CHANGES_PER_ROUND) as usize)
    {
        let begun = Instant::now();
        change(client, status, balancers).await?;
        millis.push(begun.elapsed().as_secs_f64() * 1e3);
        ticks.tick().await;
    }
    let rate = millis.len() as f64 / cpu.begun.elapsed().as_secs_f64();
    cpu.record(run, size, nodes, &format!("at {rate:.1} changes/s"))?;
    size.record_times(run, "a change reaches the last balancer", millis);
    Ok(())
}

/// Sets the status of an instance, and waits until every balancer has the event.
async fn change(client: &flux::Client, status: flux::Status, balancers: &Balancers) -> Result<()> {
    let revision = loop {
        match client.set_status(&id(CHANGED), status, None).await {
            Ok(answer) => break answer.value.mod_rev,
            // The SDK does not repeat a write whose connection was reset, because it may have taken effect.
            Err(error) if error.is_retryable() => sleep(RETRY_PAUSE).await,
            Err(error) => return Err(error).context("cannot set a status"),
        }
    };
    // A shorter limit than the step's, because this error tells how many balancers are behind.
    balancers.wait_for(revision, STEP_WITHIN / 2).await
}

/// Kills the leader, and then makes a change and a drain at the same time.
async fn recover(
    run: &mut Run<'_>,
    size: Size,
    nodes: &Nodes,
    client: &flux::Client,
    balancers: &Balancers,
) -> Result<()> {
    let drained = id(DRAINED);
    client.set_status(&drained, flux::Status::Up, None).await?;
    change(client, flux::Status::Maintenance, balancers).await?;
    let (leader, snapshots) = (nodes.leader().await?, balancers.snapshots());
    nodes.signal(&leader, Signal::SIGKILL)?;
    let killed = Instant::now();
    let elapsed = || anyhow::Ok(killed.elapsed().as_secs_f64() * 1e3);
    let changed = async {
        change(client, flux::Status::Up, balancers).await?;
        elapsed()
    };
    let confirmed = async {
        let report = client.drain(&drained).wait().await?;
        ensure!(
            report.confirmed == u32::from(size.balancers),
            "expected {} confirmations: {report}",
            size.balancers
        );
        elapsed()
    };
    let (changed, confirmed) = tokio::try_join!(changed, confirmed)?;
    let detail = format!("{} balancers loaded the catalog again", balancers.snapshots() - snapshots);
    size.record(
        run,
        "kill -9 of the leader: a change reaches the last balancer",
        vec![changed],
        "ms",
        detail,
    );
    size.record(run, "kill -9 of the leader: a drain is confirmed", vec![confirmed], "ms", String::new());
    Ok(())
}

/// Measures the CPU time of all nodes and of the leader.
struct CpuMeter {
    begun: Instant,
    leader: i32,
    before: (Duration, Duration),
}

impl CpuMeter {
    async fn start(nodes: &Nodes) -> Result<CpuMeter> {
        let leader = nodes.leader().await?.pid.pid;
        Ok(CpuMeter { begun: Instant::now(), leader, before: (nodes.cpu_time()?, machine::cpu_time(leader)) })
    }

    /// Returns the CPU time of all nodes and of the leader since the start.
    fn used(&self, nodes: &Nodes) -> Result<(Duration, Duration)> {
        Ok((
            nodes.cpu_time()?.saturating_sub(self.before.0),
            machine::cpu_time(self.leader).saturating_sub(self.before.1),
        ))
    }

    fn record(&self, run: &mut Run<'_>, size: Size, nodes: &Nodes, when: &str) -> Result<()> {
        let (all, leader) = self.used(nodes)?;
        let percent = |used: Duration| 100.0 * used.div_duration_f64(self.begun.elapsed());
        let detail = format!("of one core; all nodes {}", with_unit(percent(all), "%"));
        size.record(run, &format!("CPU of the leader {when}"), vec![percent(leader)], "%", detail);
        Ok(())
    }
}

/// A caller that registers instances at the addresses of the [`Backends`].
#[derive(Clone)]
struct Writer {
    pipeline: Pipeline,
    addresses: Arc<[SocketAddr]>,
}

impl Caller for Writer {
    async fn call(&mut self, nth: u64) -> Result<(), tonic::Status> {
        let address = self.addresses[nth as usize % self.addresses.len()];
        let instance = pb::Instance {
            host: address.ip().to_string(),
            port: address.port().into(),
            // A balancer checks only one record of a service per URL, so each has its own base path.
            url: format!("http://{address}/{nth}"),
            ..instance(nth)
        };
        let request = pb::RegisterRequest { instance: Some(instance), ..pb::RegisterRequest::default() };
        self.pipeline.request(Call::Register(request)).await.map(drop)
    }
}
