//! `cluster bench registry`: measures a three-node registry, beside three nodes of etcd or Consul if they are installed.
//!
//! The nodes, the baselines and the load generator (this process) share the machine's CPUs. The systems are measured in short
//! alternating windows within one run. Each round yields one ratio, and the result is the median over the rounds. Each
//! section starts new nodes, so it inherits no state from another.

mod consul;
mod delay;
mod delivery;
mod fanout;
mod heartbeats;
mod keys;
mod kills;
mod latency;
mod limits;
mod nodes;
mod pipeline;
mod scale;
mod security;
mod store;
pub(crate) mod training;
mod watchers;
mod writes;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use proto::registry::v1 as pb;
use tokio::time::Instant;

use self::nodes::Nodes;
use super::{
    etcd::{self, Etcd},
    machine,
    report::{Baseline, Line, Report},
    servers,
};

/// Arguments of the registry benchmark.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Args {
    /// Run only these sections [default: all].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SECTION")]
    only: Vec<Section>,
    /// The nodes' log store. With `sled,journal`, the writes section measures both in alternating windows, and the other
    /// sections use the first.
    #[arg(long, value_delimiter = ',', value_name = "STORE", default_value = "sled", value_parser = ["sled", "journal"])]
    log_store: Vec<String>,
    /// Run the writes section only with these numbers of callers [default: 1,16,64,256].
    #[arg(long, value_delimiter = ',', value_name = "N", value_parser = writes::parse_callers)]
    callers: Vec<usize>,
    /// In the writes and delay sections, also measure the nodes of this `cluster` executable, with the first log store.
    #[arg(long, value_name = "FILE", value_parser = servers::parse_executable)]
    versus: Option<PathBuf>,
    /// Number of rounds of each comparison. The result is their median.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Length of a measurement window, in milliseconds.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(100..=60_000))]
    window_ms: u64,
    /// Number of HTTP/2 connections to the system under test. A pipeline uses one stream on each.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=64))]
    connections: u16,
    /// Number of watchers on one node in the delivery and fanout sections.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..=9_000))]
    watchers: u16,
    /// Number of times the leader is sent each of SIGKILL, SIGSTOP and SIGTERM.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    kills: u32,
    /// Number of instances in the scale and limits sections.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1_000..=1_000_000))]
    instances: u64,
    /// Number of simulated balancers in the limits section.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(10..=4_000))]
    balancers: u16,
    /// Number of instances that are kept alive by heartbeats.
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(1_000..=1_000_000))]
    live: u64,
    /// Run a smoke test of about a minute, with tiny windows and counts. The results are not meaningful.
    #[arg(long, conflicts_with = "check")]
    quick: bool,
    /// Fail if a current etcd is not installed, instead of skipping the comparison.
    #[arg(long)]
    require_etcd: bool,
    /// Fail if Consul is not installed, instead of skipping the comparison.
    #[arg(long)]
    require_consul: bool,
    /// Fail if a result misses its required bound.
    #[arg(long)]
    pub check: bool,
}

/// A group of measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Committed writes per second compared with etcd, by number of callers and by API.
    Writes,
    /// Heartbeat throughput, and keeping many instances alive.
    Heartbeats,
    /// The delay and the CPU time of events compared with etcd, by number of watchers.
    Delivery,
    /// Memory with many watchers on one node.
    Fanout,
    /// Latency from a commit to the event at a watcher.
    Latency,
    /// Write unavailability when the leader is killed, frozen or stopped.
    Kills,
    /// Memory, restart time, reads and writes with a large catalog.
    Scale,
    /// Committed writes per second with TLS and tokens, compared with the rate without them.
    Security,
    /// Health reads and DNS answers per second compared with Consul, and the CPU of idle blocking queries.
    Consul,
    /// CPU, memory and delays with many balancers and a large catalog, at a tenth of the size and at full size.
    Limits,
    /// Writes, reads and lock handovers compared with etcd and Consul, and writes beside idle watches of keys.
    Keys,
    /// Memory, a new node, a restore and continuous large writes, with the key store full.
    Store,
    /// Writes of keys compared with etcd, with round trips of 0, 2 and 10 ms between the nodes.
    Delay,
}

impl Args {
    /// Returns these arguments with the small values of `--quick`.
    fn quick(&self) -> Self {
        let few = Self { rounds: 1, window_ms: 200, watchers: 50, kills: 1, ..self.clone() };
        Self { instances: 1_000, live: 1_000, balancers: 20, ..few }
    }
}

impl Section {
    fn name(self) -> &'static str {
        match self {
            Self::Writes => writes::NAME,
            Self::Heartbeats => heartbeats::NAME,
            Self::Delivery => delivery::NAME,
            Self::Fanout => fanout::NAME,
            Self::Latency => latency::NAME,
            Self::Kills => kills::NAME,
            Self::Scale => scale::NAME,
            Self::Security => security::NAME,
            Self::Consul => consul::NAME,
            Self::Limits => limits::NAME,
            Self::Keys => keys::NAME,
            Self::Store => store::NAME,
            Self::Delay => delay::NAME,
        }
    }

    fn estimate(self, run: &Run<'_>) -> Duration {
        match self {
            Self::Writes => writes::estimate(run),
            Self::Heartbeats => heartbeats::estimate(run),
            Self::Delivery => delivery::estimate(run),
            Self::Fanout => fanout::estimate(run),
            Self::Latency => latency::estimate(run),
            Self::Kills => kills::estimate(run),
            Self::Scale => scale::estimate(run),
            Self::Security => security::estimate(run),
            Self::Consul => consul::estimate(run),
            Self::Limits => limits::estimate(run),
            Self::Keys => keys::estimate(run),
            Self::Store => store::estimate(run),
            Self::Delay => delay::estimate(run),
        }
    }

    async fn measure(self, run: &mut Run<'_>) -> Result<()> {
        match self {
            Self::Writes => writes::measure(run).await,
            Self::Heartbeats => heartbeats::measure(run).await,
            Self::Delivery => delivery::measure(run).await,
            Self::Fanout => fanout::measure(run).await,
            Self::Latency => latency::measure(run).await,
            Self::Kills => kills::measure(run).await,
            Self::Scale => scale::measure(run).await,
            Self::Security => security::measure(run).await,
            Self::Consul => consul::measure(run).await,
            Self::Limits => limits::measure(run).await,
            Self::Keys => keys::measure(run).await,
            Self::Store => store::measure(run).await,
            Self::Delay => delay::measure(run).await,
        }
    }
}

/// The state of one benchmark run.
struct Run<'a> {
    args: &'a Args,
    dir: PathBuf,
    /// `None` if etcd is not installed.
    etcd_version: Option<String>,
    has_consul: bool,
    note: fn(&str),
    report: Report,
    begun: Instant,
}

const INSTALL_PEERS: &str = "run `PATH=$(cluster/bench/peers registry):$PATH`";

/// A run times out after this multiple of its estimated duration, plus one minute.
const TIMEOUT_FACTOR: u32 = 2;

/// Runs the benchmark. `note` receives progress messages.
pub(super) async fn run(args: &Args, note: fn(&str)) -> Result<Report> {
    let args = &if args.quick { args.quick() } else { args.clone() };
    let etcd = etcd::version().filter(|version| etcd::is_current(version));
    if etcd.is_none() {
        let (major, minor) = etcd::OLDEST;
        let how = format!("etcd {major}.{minor} or later is not in PATH: {INSTALL_PEERS}");
        if args.require_etcd {
            bail!("{how}");
        }
        note(&format!("{how}; measuring without it"));
    }
    if cfg!(debug_assertions) {
        note("warning: results from a debug build are not meaningful; use `cargo cluster bench`");
    }
    let dir = tempfile::Builder::new()
        .prefix("flux-bench-")
        .tempdir()
        .context("cannot create a temporary directory")?;
    let sections = match args.only.as_slice() {
        [] => Section::value_variants(),
        only => only,
    };
    let installed = |_| Baseline { name: "etcd", version: etcd.clone(), package: "etcd-server" };
    let mut peers = Vec::from_iter(etcd.as_ref().map(installed));
    let consul = crate::consul::version();
    let how = format!("Consul is not in PATH: {INSTALL_PEERS}");
    match &consul {
        Some(_) => peers.push(Baseline { name: "Consul", version: consul.clone(), package: "consul" }),
        None if args.require_consul => bail!("{how}"),
        None if sections.contains(&Section::Consul) || sections.contains(&Section::Keys) => {
            note(&format!("{how}; measuring without it"))
        }
        None => {}
    }
    let report = Report { cores: machine::cores(), peers, ..Report::default() };
    let mut run = Run {
        args,
        dir: dir.path().to_owned(),
        etcd_version: etcd,
        has_consul: consul.is_some(),
        note,
        report,
        begun: Instant::now(),
    };
    let estimates: Vec<Duration> = sections.iter().map(|section| section.estimate(&run)).collect();
    let total: Duration = estimates.iter().sum();
    let names: Vec<String> = sections
        .iter()
        .zip(&estimates)
        .map(|(section, estimate)| format!("{} {:.0} s", section.name(), estimate.as_secs_f64()))
        .collect();
    note(&format!("estimated duration: {:.0} s ({})", total.as_secs_f64(), names.join(", ")));
    run.report.load.push(("before".into(), machine::load_average()));
    let limit = TIMEOUT_FACTOR * total + Duration::from_secs(60);
    let measured = tokio::time::timeout(limit, async {
        for section in sections {
            run.progress(section.name());
            if let Err(error) = Box::pin(section.measure(&mut run)).await {
                let failed = format!("{}: {error:#}", section.name());
                run.progress(&failed);
                run.report.failed.push(failed);
            }
            run.report.load.push((section.name().into(), machine::load_average()));
        }
    });
    if measured.await.is_err() {
        let failed = format!("timed out after {limit:?}: the machine is too busy to measure");
        run.report.failed.push(failed);
    }
    run.report.method = run.method();
    run.report.method.extend(sections.contains(&Section::Consul).then(consul::method));
    run.report.method.extend(args.versus.as_deref().map(servers::describe_other));
    run.report.seconds = run.begun.elapsed().as_secs_f64();
    Ok(run.report)
}

impl Run<'_> {
    fn window(&self) -> Duration {
        Duration::from_millis(self.args.window_ms)
    }

    fn rounds(&self) -> u32 {
        self.args.rounds
    }

    fn connections(&self) -> usize {
        self.args.connections.into()
    }

    fn watchers(&self) -> usize {
        self.args.watchers.into()
    }

    fn kills(&self) -> u32 {
        self.args.kills
    }

    fn instances(&self) -> u64 {
        self.args.instances
    }

    fn live(&self) -> u64 {
        self.args.live
    }

    /// Returns the function that creates the instances with which the event history is filled.
    fn filler(&self) -> fn(u64) -> pb::Instance {
        if self.args.quick { nodes::large } else { nodes::instance }
    }

    fn line(&mut self, line: Line) {
        self.report.lines.push(line);
    }

    fn progress(&self, what: &str) {
        (self.note)(&format!("{:5.1} s  {what}", self.begun.elapsed().as_secs_f64()));
    }

    /// Launches a new three-node registry.
    async fn nodes(&self, name: &str) -> Result<Nodes> {
        Nodes::launch(&self.dir.join(name), &self.args.log_store[0]).await
    }

    /// Launches a new three-node etcd cluster, if etcd is installed.
    async fn etcd(&self, name: &str) -> Result<Option<Etcd>> {
        match self.etcd_version.is_some() {
            true => Etcd::launch(&self.dir.join(name), Duration::ZERO).await.map(Some),
            false => Ok(None),
        }
    }

    fn method(&self) -> Vec<String> {
        vec![
            format!(
                "median of {} rounds with alternating {} s windows; records and values of {} bytes; callers share {} \
                 HTTP/2 connections to the leader, with one pipeline stream on each; registry writes carry \
                 sequence numbers, as those of flux do",
                self.rounds(),
                self.window().as_secs_f64(),
                nodes::VALUE_BYTES,
                self.connections(),
            ),
            match self.args.log_store.as_slice() {
                [store] => format!("log store: {store}"),
                stores => format!("log store: {}; in the writes section {}", stores[0], stores.join(" and ")),
            },
            format!("nodes, baselines and load generator share the machine; data in {}", parent(&self.dir)),
        ]
    }
}

fn parent(dir: &Path) -> String {
    dir.parent().unwrap_or(dir).display().to_string()
}
