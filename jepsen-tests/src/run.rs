//! Executes a run: starts a cluster, drives clients, watchers and the nemesis, and checks the recorded files.
//!
//! A run has four phases: a warm-up, the faults (ending with a long, isolated one), a quiet period for recovery, and
//! final calls that must all succeed. The decisions are made in `plan` and `checker`.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use anyhow::Context as _;
use cluster::internal::{Access, Security};
use cluster::{Cluster, Kind, Options, Ports, ProcessSpec};
use futures_util::future::join_all;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;

use crate::artifacts::CLUSTER;
use crate::checker::Report;
use crate::checker::availability::TRIED_MIN;
use crate::history::{CheckedCounts, Coverage, F, FORMAT, Header};
use crate::nodelog::LOG;
use crate::plan;
use crate::plan::faults::{Action, Fault};
use crate::plan::links::CLIENTS;
use crate::plan::nemesis::{Profile, schedule};
use crate::plan::script::Script;

mod call;
mod client;
mod damage;
mod disk;
mod hosts;
mod keys;
mod memory_pressure;
mod nemesis;
mod net;
mod node_faults;
pub mod power;
mod recorder;
mod recording_client;
mod resource_leaks;
mod rest;
mod security;
pub mod site;
mod stall_detector;
mod stdout_pipe;
#[cfg(test)]
mod tests;
mod verdict;
mod watchers;
mod workers;

use hosts::Hosts;
use net::Network;
use recorder::{HISTORY, Recorder};
use resource_leaks::{check_leaks, resource_usage};
use stall_detector::StallDetector;
use verdict::{CorruptStore, RuleViolation, verdict};
use workers::{
    WATCHERS_WITHIN, check_alarms, final_calls, join_workers, start_lease_clients, start_mixed_clients,
    start_watchers, wait_for_revision,
};

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed of all random choices.
    pub seed: u64,
    /// The duration of the fault phase.
    pub time_limit: Duration,
    /// The number of nodes.
    pub nodes: usize,
    /// The set of faults.
    pub profile: Profile,
    /// Whether the cluster uses TLS and tokens.
    pub secure: bool,
    /// An empty or new directory for everything that the run writes.
    pub dir: PathBuf,
    /// The commit that is tested, for the header.
    pub git: String,
    /// The command line, for the header.
    pub argv: Vec<String>,
    /// The executable that runs the nodes. `None` means the `cluster` beside this program.
    pub exe: Option<PathBuf>,
}

/// The file name of the HTML report.
pub const PAGE: &str = "report.html";
/// The time before the first fault, during which the call rate is measured for coverage.
const WARM_UP: Duration = Duration::from_millis(2_500);
/// The wait after the last heal. It lets every abandoned lease reach its deadline: failover, a reset to TTL + TTL / 3 +
/// the election timeout, and the slack of E2.
const QUIET: Duration = Duration::from_millis(10_500);
/// A call that takes longer has an unknown outcome.
const CALL_TIMEOUT: Duration = Duration::from_millis(1_000);
/// The timeout for querying a healthy node's role.
const POLL_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for a started or healed node to become ready. It takes 1 to 2 s on an idle machine.
const READY_WITHIN: Duration = Duration::from_secs(60);
/// The exit code of `inspect` if the directory is in use or has no data.
const NO_DATA: i32 = 64;
/// The exit code of `inspect` if the data is corrupt.
const DAMAGED: i32 = 78;
/// Log entries between snapshots. The value is small so that snapshots are frequent.
const SNAPSHOT_EVERY: &str = "400";
/// The log retention for even and odd seeds. Even seeds keep the whole log, which resolves every write. Odd seeds purge
/// it, so that a lagging node receives a snapshot.
const LOG_KEEP: [&str; 2] = ["1000000", "200"];

/// The limits for [`Coverage`]. A healthy run stays well within them, even on two busy cores.
const CALLS_PER_SECOND_MIN: u64 = 100;
const UNKNOWN_PERCENT_MAX: u64 = 5;
/// Network and disk faults cause more unknown outcomes.
const UNKNOWN_PERCENT_MAX_LOSSY: u64 = 15;
const OK_PERCENT_MIN: u64 = 20;
const UNCOVERED_PERCENT_MAX: u64 = 20;
/// The minimum input for each checker. Every profile runs all clients, and the shortest run produces several times as
/// much.
const CHECKED_MIN: CheckedCounts = CheckedCounts {
    expiries: 3,
    handovers: 3,
    lists: 3,
    keys: 6,
    entries: 100,
    resumes: 20,
    resets: 3,
    pasts: 20,
};
/// A resume receives a snapshot if its node restarted from one. Resets are required only with at least this many
/// planned kills, because fewer may produce none.
const KILLS_MANY: usize = 6;

/// Executes and checks a run. The files are always kept. A profile with network faults gets its own runtime and
/// network, which are removed before this returns.
pub async fn run(settings: &Settings) -> anyhow::Result<Report> {
    run_with(settings, None, Workload::Instances).await
}

/// Like [`run`], with the script's fault in place of the profile and the time limit.
pub async fn run_script(settings: &Settings, script: Script) -> anyhow::Result<Report> {
    run_with(settings, Some(script), Workload::Instances).await
}

/// Like [`run`] or [`run_script`], with clients of keys and locks.
pub async fn run_keys(settings: &Settings, script: Option<Script>) -> anyhow::Result<Report> {
    run_with(settings, script, Workload::Keys).await
}

/// What the clients of a run use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Workload {
    Instances,
    Keys,
}

async fn run_with(settings: &Settings, script: Option<Script>, workload: Workload) -> anyhow::Result<Report> {
    let mut settings = settings.clone();
    if let Some(script) = script {
        (settings.profile, settings.time_limit) = (script.profile(), Duration::ZERO);
    }
    if settings.secure {
        security::check_profile(settings.profile)?;
    }
    if !settings.profile.needs_network() {
        return Box::pin(until_interrupted(run_on(&settings, script, workload, None))).await;
    }
    in_network(settings.seed, settings.nodes, move |network| {
        block_on(run_on(&settings, script, workload, Some(network)))
    })
    .await
}

/// Calls `run` on the clients' host of a temporary network with `hosts` other hosts.
async fn in_network(
    seed: u64,
    hosts: usize,
    run: impl FnOnce(&Network) -> anyhow::Result<Report> + Send + 'static,
) -> anyhow::Result<Report> {
    let run = tokio::task::spawn_blocking(move || {
        let network = Network::make(seed, "run", hosts)?;
        network.on(CLIENTS, || run(&network))?
    });
    run.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))
}

/// Runs `run` on a new runtime, whose threads inherit the caller's network namespace.
fn block_on(run: impl Future<Output = anyhow::Result<Report>>) -> anyhow::Result<Report> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(until_interrupted(run))
}

/// The run was stopped by SIGINT or SIGTERM.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub struct Interrupted;

/// Awaits `run`, but drops it and its resources on SIGINT or SIGTERM.
async fn until_interrupted<T>(run: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        done = run => done,
        _ = tokio::signal::ctrl_c() => Err(Interrupted.into()),
        _ = terminated.recv() => Err(Interrupted.into()),
    }
}

async fn run_on(
    settings: &Settings,
    script: Option<Script>,
    workload: Workload,
    network: Option<&Network>,
) -> anyhow::Result<Report> {
    let Settings { profile, nodes, .. } = settings;
    anyhow::ensure!(
        !profile.kinds(*nodes).is_empty(),
        "profile {profile} has no faults for {nodes} nodes; use 3 or more"
    );
    std::fs::create_dir_all(&settings.dir)
        .with_context(|| format!("cannot create {}", settings.dir.display()))?;
    let history = settings.dir.join(HISTORY);
    anyhow::ensure!(!history.exists(), "{} exists already; choose another directory", history.display());
    let (cluster, mut hosts) = launch(settings, network).await.context("the cluster did not start")?;
    let nodes = node_urls(&cluster)?;
    let access = match settings.secure {
        true => security::client_access(&cluster, &nodes).await?,
        false => Access::default(),
    };
    let faults = match script {
        Some(script) => vec![script.fault(settings.seed)],
        None => schedule(settings.profile, settings.seed, settings.nodes, settings.time_limit),
    };
    let mut header = header(settings, &nodes, &faults);
    if workload == Workload::Keys {
        // The other requirements concern the calls of instances.
        let Coverage { faults, lasting, .. } = header.gates;
        header.gates = Coverage { faults, lasting, ..Coverage::default() };
    }
    let recorder = Recorder::begin(&settings.dir, &header)?;

    let stall_detector = StallDetector::begin(&settings.dir, &recorder)?;
    let (machines, registry) = ((network, &hosts), (&nodes[..], &access));
    let driven = match workload {
        Workload::Instances => {
            drive(settings, &cluster, machines, registry, (&faults, script), &recorder).await
        }
        Workload::Keys => {
            Box::pin(keys::drive(settings, &cluster, machines, registry, &faults, &recorder)).await
        }
    };
    let stalls = stall_detector.end();
    recorder.flush()?;
    let specs = cluster.specs()?;
    let mut outcomes = driven.unwrap_or_else(|error| vec![Err(error)]);
    outcomes.push(shut_down(cluster).await);
    let nodes = specs.iter().filter(|spec| matches!(spec.kind, Kind::Node { .. }));
    outcomes.extend(join_all(nodes.map(|node| dump(node, &settings.dir))).await);
    outcomes.push(hosts.drain_output().await);

    verdict(&settings.dir, stalls, outcomes)
}

/// Stops all processes. Fails if one hung and had to be killed.
async fn shut_down(cluster: Cluster) -> anyhow::Result<()> {
    let killed = cluster.stop_all().await?;
    cluster.shutdown().await?;
    let killed = killed.join(", ");
    let what = format!("{killed} did not shut down in time and had to be killed");
    anyhow::ensure!(killed.is_empty(), RuleViolation::new("C3", what));
    Ok(())
}

/// Dumps a node's Raft log into `dir` using `inspect`. Fails with [`CorruptStore`] if the data is corrupt or
/// unreadable.
async fn dump(spec: &ProcessSpec, dir: &Path) -> anyhow::Result<()> {
    let corrupt = |what: String| CorruptStore { node: spec.name.clone(), what };
    let deadline = Instant::now() + READY_WITHIN;
    let output = loop {
        // The executable and its role argument.
        let mut inspect = tokio::process::Command::new(&spec.argv[0]);
        inspect.arg(&spec.argv[1]).arg("inspect").arg(node_faults::data_of(spec)?).arg("--log");
        let output = timeout(READY_WITHIN, inspect.kill_on_drop(true).output()).await;
        let output = output.map_err(|_| corrupt("inspect timed out".into()))??;
        if matches!(output.status.code(), Some(0 | DAMAGED)) {
            break output;
        }
        // An exited node may hold its directory lock until its last thread is gone.
        let error = String::from_utf8_lossy(&output.stderr);
        let again = output.status.code() == Some(NO_DATA) && Instant::now() < deadline;
        anyhow::ensure!(again, corrupt(format!("inspect failed: {}", error.trim())));
        tokio::time::sleep(POLL_TIMEOUT).await;
    };
    std::fs::write(dir.join(format!("{LOG}{}.jsonl", spec.name)), &output.stdout)?;
    if output.status.success() {
        return Ok(());
    }
    Err(corrupt(String::from_utf8_lossy(&output.stderr).trim().to_owned()).into())
}

async fn launch(settings: &Settings, network: Option<&Network>) -> anyhow::Result<(Cluster, Hosts)> {
    let dir = settings.dir.canonicalize()?;
    let mut node_args =
        vec!["--snapshot-every", SNAPSHOT_EVERY, "--log-keep", LOG_KEEP[settings.seed as usize % 2]];
    if settings.profile == Profile::Damage {
        // Without this, the fault could damage the ballast file instead of real data.
        node_args.extend(["--ballast-mib", "0"]);
    }
    let options = Options {
        nodes: settings.nodes,
        balancers: 0,
        backends: 0,
        dir: Some(dir.join(CLUSTER)),
        node_args: node_args.into_iter().map(str::to_owned).collect(),
        exe: Some(settings.exe.clone().unwrap_or_else(cluster::internal::executable::path)),
        ready_within: READY_WITHIN,
        ..Options::default()
    };
    let options = settle(options, network);
    let mut specs = Cluster::plan(&options, &dir.join(CLUSTER))?;
    choose_log_stores(settings.seed, &mut specs);
    let security = settings.secure.then(|| Security::of(&dir.join(CLUSTER)));
    if let Some(security) = &security {
        security.secure(&mut specs)?;
    }
    let mut hosts = Hosts::make(&dir, &mut specs, settings.profile.needs_disks()).await?;
    let one_more = Options { nodes: settings.nodes + 1, ..options.clone() };
    let cluster = Cluster::launch_specs(options, specs).await?;
    cluster.wait_ready().await?;
    hosts.self_test()?;
    if settings.profile.kinds(settings.nodes).iter().any(|(action, _)| *action == Action::Grow) {
        // Plan the extra node only now that the others have bound their ports.
        let mut specs = Cluster::plan(&one_more, cluster.dir())?;
        choose_log_stores(settings.seed, &mut specs);
        hosts.extra_node = specs.pop();
        if let Some((security, node)) = security.zip(hosts.extra_node.as_mut()) {
            security.apply(node)?;
        }
    }
    Ok((cluster, hosts))
}

/// Gives each node the log store that `seed` chooses for it.
fn choose_log_stores(seed: u64, specs: &mut [ProcessSpec]) {
    let nodes = specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Node { .. }));
    for (node, spec) in nodes.enumerate() {
        let store = plan::log_stores::log_store(seed, node);
        tracing::info!(node = %spec.name, store, "log store");
        spec.argv.extend(["--log-store", store].map(str::to_owned));
    }
}

/// Places the nodes on the first hosts of `network`, or on free local ports if there is no network.
fn settle(mut options: Options, network: Option<&Network>) -> Options {
    let Some(network) = network else { return Options { ports: Ports::Free, ..options } };
    let hosts = (1..=options.nodes).map(|node| network.host(node)).collect();
    options.node_args.extend(["--open-to".to_owned(), net::range()]);
    // All ports are free on a dedicated host.
    Options { ports: Ports::Default, hosts, ..options }
}

/// The nodes' names and REST addresses.
fn node_urls(cluster: &Cluster) -> Result<Vec<(String, String)>, cluster::Error> {
    Ok(node_urls_of(&cluster.specs()?))
}

fn node_urls_of(specs: &[ProcessSpec]) -> Vec<(String, String)> {
    let url = |spec: &ProcessSpec| match &spec.kind {
        Kind::Node { rest, .. } => Some((spec.name.clone(), rest.clone())),
        _ => None,
    };
    specs.iter().filter_map(url).collect()
}

fn header(settings: &Settings, nodes: &[(String, String)], faults: &[Fault]) -> Header {
    let mut required: Vec<String> = faults.iter().map(Fault::name).collect();
    required.sort();
    required.dedup();
    let lasting = faults.iter().find(|fault| fault.alone).map(|fault| fault.id);
    let kills = faults.iter().filter(|fault| fault.action == Action::Kill).count();
    let resets = if kills >= KILLS_MANY { CHECKED_MIN.resets } else { 0 };
    Header {
        format: FORMAT.into(),
        seed: settings.seed,
        nodes: nodes.iter().map(|(name, _)| name.clone()).collect(),
        git: settings.git.clone(),
        argv: settings.argv.clone(),
        start: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        gates: Coverage {
            faults: required,
            lasting,
            calls_per_second_min: CALLS_PER_SECOND_MIN,
            unknown_percent_max: match settings.profile {
                Profile::Processes | Profile::Clocks => UNKNOWN_PERCENT_MAX,
                _ => UNKNOWN_PERCENT_MAX_LOSSY,
            },
            ok_percent_min: OK_PERCENT_MIN,
            majority_calls_min: if lasting.is_some() { TRIED_MIN } else { 0 },
            calls: vec![F::Register, F::Cas, F::Deregister, F::Renew, F::Read, F::List],
            uncovered_percent_max: UNCOVERED_PERCENT_MAX,
            judged_min: CheckedCounts { resets, ..CHECKED_MIN },
            final_reads: true,
        },
    }
}

/// Runs the four phases and returns the result of each task. An error means a failure before the first fault. The
/// recorded history is checked in either case.
async fn drive(
    settings: &Settings,
    cluster: &Cluster,
    (network, hosts): (Option<&Network>, &Hosts),
    (nodes, access): (&[(String, String)], &Access),
    (faults, script): (&[Fault], Option<Script>),
    recorder: &Recorder,
) -> anyhow::Result<Vec<anyhow::Result<()>>> {
    let watching = TaskTracker::new();
    let (stop_mixing, stop_acquiring, stop) =
        (CancellationToken::new(), CancellationToken::new(), CancellationToken::new());
    let (watcher_tasks, mut positions) =
        start_watchers(settings.seed, nodes, access, recorder, &watching, &stop).await?;
    let mut clients = start_mixed_clients(
        settings.seed,
        (settings.profile, script),
        nodes,
        access,
        recorder,
        &stop_mixing,
    )?;
    clients.extend(start_lease_clients(settings.seed, nodes, access, recorder, (&stop_acquiring, &stop))?);

    info!("warming up");
    tokio::time::sleep(WARM_UP).await;
    let had = resource_usage(cluster)?;
    let rng = plan::rng(settings.seed, "whom");
    let mut nemesis = nemesis::Nemesis::new(cluster, (network, hosts), recorder, nodes, rng);
    let broken = nemesis.run(faults, settings.time_limit).await;
    info!(packets_dropped = network.map_or(0, Network::dropped), "all faults healed; waiting for recovery");
    stop_mixing.cancel();
    stop_acquiring.cancel();
    let names: Vec<&str> = nodes.iter().map(|(name, _)| name.as_str()).collect();
    let settled = cluster.wait_ready_of(&names);
    let (settled, ()) = tokio::join!(settled, tokio::time::sleep(QUIET));
    let leaks = resource_usage(cluster).map(|has| check_leaks(&had, &has));

    // Skip the final calls if a fault is still active or a node has not recovered.
    let last = match broken.is_ok() && settled.is_ok() {
        true => final_calls(settings.seed, nodes, access, recorder).await,
        false => Ok(0),
    };
    if let Ok(revision) = last {
        // The checker reports any watcher that has not caught up by then.
        let all_hear = join_all(positions.iter_mut().map(|position| wait_for_revision(position, revision)));
        drop(timeout(WATCHERS_WITHIN, all_hear).await);
    }
    stop.cancel();
    let finished = join_workers(clients).await;
    watching.close();
    watching.wait().await;
    let mut outcomes = vec![finished, leaks?.map_err(Into::into)];
    match broken.context("the nemesis failed") {
        Ok(()) => {
            outcomes.extend([settled.context("not all nodes recovered"), last.map(drop)]);
            outcomes.push(check_alarms(nodes, access).await.map_err(Into::into));
        }
        // A node that does not serve may still have an active fault.
        broken => outcomes.push(broken),
    }
    outcomes.extend(join_all(watcher_tasks).await.into_iter().map(|tape| {
        tape.context(RuleViolation::new("R4", "a watcher panicked"))?
            .context("cannot write the events that a watcher received")
    }));
    Ok(outcomes)
}

/// Returns the default directory of a run, named by seed and pid, in the temporary directory.
pub fn temporary_dir(seed: u64) -> PathBuf {
    std::env::temp_dir().join(format!("jepsen-{seed}-{}", std::process::id()))
}

/// Returns the path of the history in `dir`.
pub fn history_of(dir: &Path) -> PathBuf {
    dir.join(HISTORY)
}
