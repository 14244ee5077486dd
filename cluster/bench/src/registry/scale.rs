//! Measures a large catalog: memory, snapshots, restarts, reads compared with etcd, and writes compared with a small one.

use std::time::Duration;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use proto::registry::v1 as pb;
use proto::registry::v1::registry_client::RegistryClient;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::{Status, transport::Channel};

use super::{
    Run,
    nodes::{Nodes, PER_SERVICE, Unary, VALUE_BYTES, fill, key, service},
};
use crate::{
    etcd::{self, Puts},
    load::{Caller, Window, closed_loop},
    report::{Bound, Line, median, with_unit},
};

pub(super) const NAME: &str = "scale";

/// The number of instances in the small catalog.
const FEW: u64 = 1_000;
/// Concurrent callers for filling the catalogs and for writing.
const CALLERS: usize = 64;
/// A new node has returned the memory of its start by then. jemalloc takes 10 s.
const SETTLED_AFTER: Duration = Duration::from_secs(12);

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    // Assumes 2,500 writes per second to fill the large catalog, the small one, etcd and the event history.
    Duration::from_secs(run.instances() * 4 / 2_500)
        + run.window().mul_f64(1.15) * run.rounds() * 6
        + SETTLED_AFTER
        + Duration::from_secs(20)
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let many = run.nodes("scale-many").await?;
    let few = run.nodes("scale-few").await?;
    let etcd = run.etcd("scale-etcd").await?;
    let begun = Instant::now();
    fill(Unary::callers(&many.clients(run.connections()).await?, CALLERS), 0..run.instances()).await?;
    let rate = run.instances() as f64 / begun.elapsed().as_secs_f64();
    run.line(Line::info(NAME, format!("{} instances registered", run.instances()), vec![rate], "/s"));
    sleep_until(begun + SETTLED_AFTER).await;
    idle_memory(run, &few, etcd.as_ref())?;
    // Give the small catalog as many writes, so that its event history and log are equally full.
    for _ in 0..run.instances() / FEW {
        fill(Unary::callers(&few.clients(run.connections()).await?, CALLERS), 0..FEW).await?;
    }
    let etcds = match &etcd {
        Some(etcd) => etcd.clients(run.connections()).await?,
        None => Vec::new(),
    };
    if !etcds.is_empty() {
        let caller = |client| Puts { client, key, value_bytes: VALUE_BYTES };
        fill(etcds.iter().cloned().map(caller).cycle().take(CALLERS).collect(), 0..run.instances()).await?;
    }
    run.progress("scale: filled");
    lists(run, &many, etcds).await?;
    writes(run, &many, &few).await?;
    few.shutdown().await?;
    memory(run, &many, etcd.as_ref()).await?;
    drop(etcd);
    snapshot_pause(run, &many).await?;
    restarts(run, &many).await?;
    many.shutdown().await
}

/// A caller that lists one service. `Ranges` reads as many keys with one prefix from etcd.
struct Lists {
    client: RegistryClient<Channel>,
}

impl Caller for Lists {
    async fn call(&mut self, nth: u64) -> Result<(), Status> {
        let list = pb::ListRequest { service: service(nth), ..pb::ListRequest::default() };
        check_count(self.client.list(list).await?.into_inner().instances.len())
    }
}

struct Ranges {
    client: etcd::Client,
}

impl Caller for Ranges {
    async fn call(&mut self, nth: u64) -> Result<(), Status> {
        check_count(self.client.range(format!("{}/", service(nth)).into_bytes()).await?)
    }
}

fn check_count(found: usize) -> Result<(), Status> {
    match found as u64 {
        PER_SERVICE => Ok(()),
        found => {
            Err(Status::data_loss(format!("found {found} instances of a service, expected {PER_SERVICE}")))
        }
    }
}

async fn lists(run: &mut Run<'_>, many: &Nodes, etcds: Vec<etcd::Client>) -> Result<()> {
    let client = many.clients(1).await?.remove(0);
    let (mut ours, mut theirs): (Vec<Window>, Vec<Window>) = (Vec::new(), Vec::new());
    let below = run.instances() / PER_SERVICE * PER_SERVICE;
    for _ in 0..run.rounds() {
        let callers = vec![Lists { client: client.clone() }];
        ours.push(closed_loop(callers, below, run.window()).await.require_success("List")?);
        if let Some(client) = etcds.first() {
            let callers = vec![Ranges { client: client.clone() }];
            theirs.push(closed_loop(callers, below, run.window()).await.require_success("etcd's range")?);
        }
    }
    let each = |windows: &[Window], share| windows.iter().map(|w| w.quantile(share)).collect::<Vec<_>>();
    let described = |windows: &[Window]| {
        format!(
            "p50 {} p99 {}",
            with_unit(median(&each(windows, 0.5)), "ms"),
            with_unit(median(&each(windows, 0.99)), "ms")
        )
    };
    run.line(
        Line::info(
            NAME,
            format!("linearizable List of {PER_SERVICE} instances: p50"),
            each(&ours, 0.5),
            "ms",
        )
        .with_bound(Bound::AtMost { must: 2.0, goal: 2.0 })
        .with_detail(format!("{}, one caller", described(&ours))),
    );
    if !theirs.is_empty() {
        let ratios =
            each(&ours, 0.99).iter().zip(each(&theirs, 0.99)).map(|(ours, etcd)| ours / etcd).collect();
        run.line(
            Line::info(NAME, "linearizable List: p99 vs etcd's range", ratios, "x")
                .with_bound(Bound::AtMost { must: 1.0, goal: 1.0 })
                .with_detail(format!("{}; etcd {}", described(&ours), described(&theirs))),
        );
    }
    Ok(())
}

/// Sends the same writes to the large and the small catalog, in alternating windows.
async fn writes(run: &mut Run<'_>, many: &Nodes, few: &Nodes) -> Result<()> {
    let (to_many, to_few) = (many.clients(run.connections()).await?, few.clients(run.connections()).await?);
    let (mut ratios, mut rates) = (Vec::new(), Vec::new());
    for round in 0..run.rounds() {
        let mut rate = [0.0; 2];
        for turn in 0..2 {
            let (which, clients, below) = match (round + turn) % 2 {
                0 => (0, &to_many, run.instances()),
                _ => (1, &to_few, FEW),
            };
            let window = closed_loop(Unary::callers(clients, CALLERS), below, run.window()).await;
            rate[which] = window.require_success("writes")?.rate();
        }
        ratios.push(rate[0] / rate[1]);
        rates.push(rate);
    }
    let of =
        |which: usize| with_unit(median(&rates.iter().map(|rate| rate[which]).collect::<Vec<_>>()), "/s");
    run.line(
        Line::info(NAME, format!("writes at {} instances vs {FEW}", run.instances()), ratios, "x")
            .with_bound(Bound::AtLeast { must: 0.75, goal: 0.97 })
            .with_detail(format!("{} vs {}, unary, {CALLERS} callers", of(0), of(1))),
    );
    Ok(())
}

/// Measures the memory of nodes that have had no requests.
fn idle_memory(run: &mut Run<'_>, nodes: &Nodes, etcd: Option<&etcd::Etcd>) -> Result<()> {
    let largest = |rss: Vec<f64>| rss.into_iter().fold(0.0, f64::max);
    let beside = etcd.map_or(String::new(), |etcd| format!("; etcd {:.0} MiB", largest(etcd.rss_mib())));
    let line = Line::info(NAME, "memory of an idle node", vec![largest(nodes.rss_mib()?)], "MiB")
        .with_bound(Bound::AtMost { must: 35.0, goal: 35.0 });
    run.line(line.with_detail(format!("the largest of three{beside}")));
    Ok(())
}

/// Writes until the event history is full and takes a snapshot, then measures the memory of every node.
async fn memory(run: &mut Run<'_>, many: &Nodes, etcd: Option<&etcd::Etcd>) -> Result<()> {
    let leader = many.leader().await?;
    let full = async || -> Result<bool> { Ok(leader.head().await?.compact_revision > 0) };
    many.write_until(run.filler(), run.instances(), full).await?;
    // A snapshot raises the resident memory, and the writes alone cause one only in some runs.
    for node in many.running()? {
        node.snapshot().await?;
    }
    let rss = many.rss_mib()?;
    let worst = rss.iter().copied().fold(0.0, f64::max);
    let shown = |rss: &[f64]| rss.iter().map(|mib| format!("{mib:.0}")).collect::<Vec<_>>().join(", ");
    let beside = etcd.map_or(String::new(), |etcd| format!("; etcd {} MiB", shown(&etcd.rss_mib())));
    let mut line = Line::info(NAME, "memory of a node with a full event history", vec![worst], "MiB")
        .with_bound(Bound::AtMost { must: 200.0, goal: 200.0 })
        .with_detail(format!("{} MiB{beside}", shown(&rss)));
    line.samples = rss;
    run.line(line);
    if let (Some(etcd), Some(version)) = (etcd, &run.etcd_version) {
        let theirs = etcd.rss_mib().into_iter().fold(0.0, f64::max);
        let what = format!("memory of the largest node: vs etcd {version}");
        run.line(
            Line::info(NAME, what, vec![worst / theirs], "x")
                .with_bound(Bound::AtMost { must: 1.75, goal: 1.0 })
                .with_detail(format!("{worst:.0} MiB vs {theirs:.0} MiB")),
        );
    }
    Ok(())
}

/// Measures the slowest write of one caller, in windows with and without a snapshot on the leader.
async fn snapshot_pause(run: &mut Run<'_>, many: &Nodes) -> Result<()> {
    let (leader, clients) = (many.leader().await?, many.clients(1).await?);
    let (below, window) = (run.instances(), run.window());
    let slowest_write = async || -> Result<f64> {
        let writes = closed_loop(Unary::callers(&clients, 1), below, window).await;
        Ok(writes.require_success("writes")?.quantile(1.0))
    };
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for _ in 0..run.rounds() {
        without.push(slowest_write().await?);
        let snapshot = async {
            // The start of a window is a warm-up, which is not measured.
            sleep(window / 4).await;
            leader.snapshot().await
        };
        with.push(tokio::try_join!(slowest_write(), snapshot)?.0);
    }
    let detail = format!("{} without a snapshot, one caller", with_unit(median(&without), "ms"));
    run.line(
        Line::info(NAME, "slowest write while the leader takes a snapshot", with, "ms").with_detail(detail),
    );
    Ok(())
}

/// Kills and restarts each node in turn, and measures the time until it is ready.
async fn restarts(run: &mut Run<'_>, many: &Nodes) -> Result<()> {
    let mut seconds = Vec::new();
    for node in many.running()? {
        many.signal(&node, Signal::SIGKILL)?;
        ensure!(node.pid.wait_exit(Duration::from_secs(5)).await, "{} did not exit after SIGKILL", node.name);
        many.leader().await?;
        let begun = Instant::now();
        many.start(&node.name).await?;
        many.ready(&node.name).await?;
        seconds.push(begun.elapsed().as_secs_f64());
    }
    let worst = seconds.iter().copied().fold(0.0, f64::max);
    let all = seconds.iter().map(|s| format!("{s:.2}")).collect::<Vec<_>>().join(", ");
    let mut line = Line::info(NAME, "time to ready after kill -9, slowest node", vec![worst], "s")
        .with_bound(Bound::AtMost { must: 3.0, goal: 2.0 })
        .with_detail(format!("{all} s"));
    line.samples = seconds;
    run.line(line);
    Ok(())
}
