//! Measures one real balancer that loads the whole catalog and checks the health of every instance.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result, ensure};
use cluster::{Cluster, Kind, Options, Ports};
use tokio::time::{Instant, sleep};

use super::{NAME, STEP_WITHIN, Size, backends::Backends};
use crate::{
    machine,
    registry::{Run, nodes::service},
    report::{Bound, Line, with_unit},
};

/// The memory of a balancer with 100,000 instances.
const MEMORY_MIB: Bound = Bound::AtMost { must: 370.0, goal: 310.0 };

/// How often the number of health checks is read.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Starts the balancer, measures two rounds of health checks, and stops it.
pub(super) async fn measure(
    run: &mut Run<'_>,
    size: Size,
    nodes: &[String],
    backends: &Backends,
) -> Result<()> {
    let dir = run.dir.join(format!("limits-{}-balancer", size.balancers));
    std::fs::create_dir_all(&dir)?;
    let config = dir.join("balancer.yaml");
    let interval = if run.args.quick { "healthCheckInterval: 500ms\n" } else { "" };
    // Only routed services are checked.
    let services: BTreeSet<String> = (0..size.instances).map(service).collect();
    let routes: Vec<String> =
        services.iter().map(|name| format!("- {{match: {{path: /{name}}}, service: {name}}}\n")).collect();
    // Health checks keep connections open only with the descriptors that clients cannot need.
    std::fs::write(&config, format!("{interval}maxConnections: 1000\nroutes:\n{}", routes.concat()))?;
    let dir = dir.join("cluster");
    let options = Options {
        nodes: 1,
        balancers: 1,
        backends: 0,
        dir: Some(dir.clone()),
        ports: Ports::Free,
        ready_within: STEP_WITHIN,
        ..Options::default()
    };
    let is_balancer = |spec: &cluster::ProcessSpec| matches!(spec.kind, Kind::Balancer { .. });
    let mut spec =
        Cluster::plan(&options, &dir)?.into_iter().find(is_balancer).context("no balancer was planned")?;
    spec.set_flag("--registry", &nodes.join(","));
    spec.set_flag("--config", &config.display().to_string());
    spec.set_flag("--workers", "2");
    let begun = Instant::now();
    let cluster = Cluster::launch_specs(options, vec![spec]).await?;
    let measured = observe(run, size, &cluster, backends, begun).await;
    // A graceful stop leaves the roster, so that later barriers do not wait for this balancer.
    cluster.shutdown().await?;
    measured
}

async fn observe(
    run: &mut Run<'_>,
    size: Size,
    cluster: &Cluster,
    backends: &Backends,
    begun: Instant,
) -> Result<()> {
    let (name, pid) = cluster.running()?.pop().context("the cluster has no balancer")?;
    let pid = pid.context("the balancer has exited")?.pid;
    cluster.wait_ready_of(&[&name]).await?;
    let seconds = |since: Instant| vec![since.elapsed().as_secs_f64()];
    size.record(run, "real balancer: time to ready", seconds(begun), "s", String::new());

    // The most overdue check runs first, so every instance is checked once before any is checked twice.
    wait_for_checks(backends, size.instances).await?;
    let before = machine::cpu_time(pid);
    let detail = format!("since its start; CPU {:.1} s", before.as_secs_f64());
    size.record(run, "real balancer: time to check every instance", seconds(begun), "s", detail);

    let second = Instant::now();
    wait_for_checks(backends, 2 * size.instances).await?;
    let (used, took) = (machine::cpu_time(pid).saturating_sub(before), second.elapsed());
    size.record(
        run,
        "real balancer: time between two checks of an instance",
        seconds(second),
        "s",
        String::new(),
    );
    let each = with_unit(used.as_secs_f64() * 1e6 / size.instances as f64, "µs");
    let rate = with_unit(size.instances as f64 / took.as_secs_f64(), "checks/s");
    let percent = 100.0 * used.div_duration_f64(took);
    size.record(
        run,
        "real balancer: CPU",
        vec![percent],
        "%",
        format!("of one core; {rate}, {each} each, at {} addresses", backends.addresses.len()),
    );
    let memory =
        Line::info(NAME, format!("{size}: real balancer: memory"), vec![machine::rss_mib(pid)], "MiB");
    run.line(if size.instances == 100_000 { memory.with_bound(MEMORY_MIB) } else { memory });
    Ok(())
}

async fn wait_for_checks(backends: &Backends, count: u64) -> Result<()> {
    let deadline = Instant::now() + STEP_WITHIN;
    while backends.checks() < count {
        let done = backends.checks();
        ensure!(
            Instant::now() < deadline,
            "the real balancer made only {done} of {count} health checks; waited {STEP_WITHIN:?}"
        );
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
