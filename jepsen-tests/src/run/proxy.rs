//! The proxy test: sends requests through the whole system while its parts are restarted, killed and partitioned.
//!
//! The system has three nodes, two balancers, five backends and a decoy service. Scenarios run in a seeded order until
//! each has run once and the time is up. As root, each process has its own host and partitions are injected. Otherwise
//! all processes share the loopback address.
//!
//! ```text
//! scenarios         executes the scenarios and waits for recovery
//! listener_config   writes the balancers' listeners, routes and certificate
//! load              sends requests and records their results
//! admin_poller      samples the balancers' pools and metrics
//! decoy_service     an instance that must receive no requests
//! ```

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use cluster::{Cluster, Kind, Options, ProcessSpec};
use nix::time::{ClockId, clock_gettime};
use nix::unistd::geteuid;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;

use super::net::Network;
use super::recorder::{HISTORY, Recorder};
use super::stall_detector::StallDetector;
use super::verdict::RuleViolation;
use super::workers::{WATCHERS_WITHIN, Worker, join_workers, spawn_worker};
use super::{READY_WITHIN, block_on, in_network, settle, shut_down, until_interrupted, verdict, watchers};
use crate::artifacts::CLUSTER;
use crate::checker::Report;
use crate::history::{self, Coverage};
use crate::plan::links;
use crate::plan::scenario::{Scenario, possible};
use crate::traffic::{FORMAT, Header, POOLS, RECEIVED};

mod admin_poller;
mod decoy_service;
mod listener_config;
mod load;
mod scenarios;
#[cfg(test)]
mod tests;

use admin_poller::{AdminPoller, poll_pools};
use listener_config::{Trusted, configure, install_certificate, use_config_file};

/// The parameters of a proxy test.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed of all random choices.
    pub seed: u64,
    /// No scenario starts after this time, once each has run.
    pub time_limit: Duration,
    /// Requests per second.
    pub rate: u32,
    /// Restricts the test to one scenario.
    pub scenario: Option<Scenario>,
    /// An empty or new directory for everything that the run writes.
    pub dir: PathBuf,
    /// The commit that is tested, for the header.
    pub git: String,
    /// The command line, for the header.
    pub argv: Vec<String>,
}

const SERVICE: &str = "hello";
/// The balancers' initial routes.
const ROUTES: &str = "- {service: hello}";
const NODES: usize = 3;
const BACKENDS: usize = 5;
const BALANCERS: usize = 2;
const CLIENTS: u32 = 32;
/// Every n-th client uses TLS. With an even n, they would all start on the same balancer.
const TLS_EVERY: u32 = 3;
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// The wait after the last scenario, within which every balancer must catch up.
const QUIET: Duration = Duration::from_millis(5_500);
/// The request log in each backend's directory.
const RECEIVED_FILE: &str = "received.jsonl";

/// Executes and checks a proxy test. The files are always kept.
pub async fn run(settings: &Settings) -> anyhow::Result<Report> {
    if !geteuid().is_root() {
        info!("skipping partition scenarios, which require root");
        return Box::pin(until_interrupted(run_on(settings, None))).await;
    }
    let (settings, hosts) = (settings.clone(), NODES + BALANCERS + BACKENDS);
    in_network(settings.seed, hosts, move |network| block_on(run_on(&settings, Some(network)))).await
}

async fn run_on(settings: &Settings, network: Option<&Network>) -> anyhow::Result<Report> {
    let dir = &settings.dir;
    anyhow::ensure!(
        !possible(network.is_some(), settings.scenario).is_empty(),
        "this scenario injects a partition and requires root"
    );
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    // The path must be absolute, because each process has its own working directory.
    let dir = &dir.canonicalize()?;
    let history = dir.join(HISTORY);
    anyhow::ensure!(!history.exists(), "{} exists already; choose another directory", history.display());
    let trusted = watch::Sender::new(Trusted::new());
    install_certificate(dir, &trusted)?;
    let cluster = launch(dir, settings.seed, network).await.context("the system did not start")?;
    let rig = Rig::of(&cluster, (network, trusted), dir, settings)?;

    let stall_detector = StallDetector::begin(dir, &rig.recorder)?;
    let disturbed = Box::pin(rig.drive(settings)).await;
    let stalls = stall_detector.end();
    rig.recorder.flush()?;
    for (name, id) in &rig.backends {
        let written = dir.join(CLUSTER).join(name).join(RECEIVED_FILE);
        std::fs::copy(&written, dir.join(format!("{RECEIVED}{id}.jsonl")))
            .with_context(|| format!("{name} received no requests: cannot copy {}", written.display()))?;
    }
    let stopped = shut_down(cluster).await;

    verdict(dir, stalls, vec![disturbed, stopped])
}

/// Starts the system. In a simulated network, the n-th planned process runs on host n.
async fn launch(dir: &Path, seed: u64, network: Option<&Network>) -> anyhow::Result<Cluster> {
    let options = settle(options(dir), network);
    let mut specs = Cluster::plan(&options, &dir.join(CLUSTER))?;
    super::choose_log_stores(seed, &mut specs);
    if let Some(network) = network {
        let others = specs.iter_mut().zip(1..).skip(NODES);
        others.for_each(|(spec, host)| relocate(spec, network.host(host)));
    }
    for spec in &mut specs {
        if let Kind::Balancer { http, .. } = &spec.kind {
            configure(dir, &spec.name, address_of(http)?, ROUTES)?;
            use_config_file(spec, dir)?;
        }
    }
    let cluster = Cluster::launch_specs(options, specs).await?;
    cluster.wait_ready().await?;
    Ok(cluster)
}

/// Moves a balancer or backend from the loopback address to `host`.
fn relocate(spec: &mut ProcessSpec, host: cluster::Host) {
    let (from, to) = (LOOPBACK.to_string(), host.address.to_string());
    let correct = |text: &mut String| *text = text.replace(&from, &to);
    spec.argv.iter_mut().for_each(correct);
    match &mut spec.kind {
        Kind::Node { rest, grpc, peer, .. } => [rest, grpc, peer].into_iter().for_each(correct),
        Kind::Balancer { http, admin } => [http, admin].into_iter().for_each(correct),
        Kind::Backend { id, url, metrics, .. } => [id, url, metrics].into_iter().for_each(correct),
    }
    spec.netns = host.netns;
}

fn address_of(url: &str) -> anyhow::Result<SocketAddr> {
    let address = url.trim_start_matches("http://").parse::<SocketAddr>();
    address.with_context(|| format!("invalid address: {url}"))
}

fn options(dir: &Path) -> Options {
    Options {
        nodes: NODES,
        balancers: BALANCERS,
        backends: BACKENDS,
        service: SERVICE.into(),
        dir: Some(dir.join(CLUSTER)),
        // The checker expects a pool to equal its revision, and only broken connections to repeat a request.
        strategy: Some("round_robin".into()),
        balancer_args: vec!["--keep-expired".into(), "0s".into()],
        backend_args: vec!["--received".into(), RECEIVED_FILE.into()],
        ready_within: READY_WITHIN,
        exe: Some(cluster::internal::executable::path()),
        ..Options::default()
    }
}

/// The system under test and the handles needed to inject faults.
struct Rig<'a> {
    cluster: &'a Cluster,
    network: Option<&'a Network>,
    /// The process names in host order, starting at host 1.
    hosts: Vec<String>,
    dir: &'a Path,
    recorder: Recorder,
    ledger: load::Ledger,
    /// The nodes' names and REST addresses.
    nodes: Vec<(String, String)>,
    balancers: Vec<Balancer>,
    /// The backends' process names and instance ids.
    backends: Vec<(String, String)>,
    /// The certificates that clients trust.
    trusted: watch::Sender<Trusted>,
}

struct Balancer {
    name: String,
    http: SocketAddr,
    admin: String,
}

impl<'a> Rig<'a> {
    fn of(
        cluster: &'a Cluster,
        (network, trusted): (Option<&'a Network>, watch::Sender<Trusted>),
        dir: &'a Path,
        settings: &Settings,
    ) -> anyhow::Result<Self> {
        let (mut nodes, mut balancers, mut backends) = (Vec::new(), Vec::new(), Vec::new());
        let specs = cluster.specs()?;
        let hosts = specs.iter().map(|spec| spec.name.clone()).collect();
        for spec in specs {
            match spec.kind {
                Kind::Node { rest, .. } => nodes.push((spec.name, rest)),
                Kind::Balancer { http, admin } => {
                    balancers.push(Balancer { name: spec.name, http: address_of(&http)?, admin });
                }
                Kind::Backend { id, .. } => backends.push((spec.name, id)),
            }
        }
        let header = history::Header {
            format: history::FORMAT.into(),
            seed: settings.seed,
            nodes: nodes.iter().map(|(name, _)| name.clone()).collect(),
            git: settings.git.clone(),
            argv: settings.argv.clone(),
            start: humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string(),
            gates: Coverage {
                faults: possible(network.is_some(), settings.scenario)
                    .iter()
                    .map(Scenario::to_string)
                    .collect(),
                ..Coverage::default()
            },
        };
        let recorder = Recorder::begin(dir, &header)?;
        let traffic = Header {
            format: FORMAT.into(),
            began_ns: monotonic_ns()? - recorder.now(),
            balancers: balancers.iter().map(|balancer| balancer.name.clone()).collect(),
            service: SERVICE.into(),
            rate: settings.rate.into(),
        };
        let ledger = load::Ledger::begin(dir, &traffic)?;
        Ok(Self { cluster, network, hosts, dir, recorder, ledger, nodes, balancers, backends, trusted })
    }

    async fn drive(&self, settings: &Settings) -> anyhow::Result<()> {
        let (tasks, stop, asking) = (TaskTracker::new(), CancellationToken::new(), CancellationToken::new());
        let watcher_tasks = self.watch(&tasks, &stop).await?;
        let here = self.network.map_or(LOOPBACK, |network| network.host(links::CLIENTS).address);
        let decoy = decoy_service::DecoyService::register(self.dir, &self.urls(), here).await?;
        let pools = tasks.spawn(poll_pools(
            self.poller()?,
            self.recorder.clone(),
            self.dir.join(POOLS),
            stop.clone(),
        ));
        let balancers = self.balancers.iter().map(|balancer| (balancer.name.clone(), balancer.http));
        let load = load::Load {
            balancers: balancers.collect(),
            trusted: None,
            service: SERVICE.into(),
            recorder: self.recorder.clone(),
            ledger: self.ledger.clone(),
            stop: asking.clone(),
        };
        let client = |nth| {
            let speaks_tls = nth % TLS_EVERY == 0;
            let load = load::Load { trusted: speaks_tls.then(|| self.trusted.subscribe()), ..load.clone() };
            let client = load::client(load, settings.seed, nth, CLIENTS, settings.rate);
            spawn_worker(format!("client-{nth}"), client)
        };
        let clients: Vec<Worker> = (0..CLIENTS).map(client).collect();
        let disturbed = self.disturb(settings).await;
        sleep(QUIET).await;
        asking.cancel();
        stop.cancel();
        let finished = join_workers(clients).await;
        tasks.close();
        tasks.wait().await;
        self.ledger.flush()?;
        decoy.leave().await?;
        let panicked = |who: &str| RuleViolation::new("R4", format!("{who} panicked"));
        watcher_tasks
            .await
            .context(panicked("the watcher"))?
            .context("cannot write the events that a watcher received")?;
        pools.await.context(panicked("the admin poller"))?.context("pools could not be written")?;
        finished.and(disturbed)
    }

    fn urls(&self) -> Vec<String> {
        self.nodes.iter().map(|(_, rest)| rest.clone()).collect()
    }

    /// Starts an unfiltered watcher that records the registry's log.
    async fn watch(
        &self,
        tasks: &TaskTracker,
        stop: &CancellationToken,
    ) -> anyhow::Result<tokio::task::JoinHandle<std::io::Result<()>>> {
        let transcript = self.recorder.transcript("flux-1", None, self.urls())?;
        let (position, mut seen) = watch::channel(None);
        let client = flux::Client::builder(self.urls()).name("flux-1").build()?;
        let watcher_tasks =
            tasks.spawn(watchers::through_flux(client.watch(None), transcript, position, stop.clone()));
        timeout(WATCHERS_WITHIN, seen.wait_for(Option::is_some))
            .await
            .context("the watcher received no snapshot")??;
        Ok(watcher_tasks)
    }

    fn poller(&self) -> Result<AdminPoller, cluster::Error> {
        let balancers = self.balancers.iter().map(|b| (b.name.clone(), b.admin.clone())).collect();
        AdminPoller::new(self.cluster.dir(), balancers)
    }
}

/// The machine's monotonic clock, which backends read as well.
fn monotonic_ns() -> nix::Result<u64> {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC)?;
    Ok((now.tv_sec() * 1_000_000_000 + now.tv_nsec()) as u64)
}
