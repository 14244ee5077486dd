//! The deploy test: restarts instances through the deploy barriers, under load and while faults are injected.
//!
//! ```text
//! deployer      restarts one instance repeatedly
//! faults        plans and injects the faults
//! requests      the instances' HTTP servers, and the clients of the balancers
//! ```

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use cluster::{Cluster, Kind, Options, Ports};
use flux::{Client, EventKind, Instance, SettingsChange, Status, Update};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::recorder::{HISTORY, Recorder};
use super::stall_detector::StallDetector;
use super::verdict::verdict;
use super::workers::{join_workers, spawn_worker};
use super::{READY_WITHIN, node_urls, shut_down, until_interrupted};
use crate::artifacts::CLUSTER;
use crate::checker::Report;
use crate::deploy_log::{Change, Event, FILE, State};
use crate::history::{Coverage, FORMAT, Header, write_line};
use crate::plan;

mod deployer;
mod faults;
mod requests;

use faults::Fault;

/// The parameters of a deploy test.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed of all random choices.
    pub seed: u64,
    /// The planned duration of the fault phase.
    pub time_limit: Duration,
    /// An empty or new directory for everything that the run writes.
    pub dir: PathBuf,
    /// The commit that is tested, for the header.
    pub git: String,
    /// The command line, for the header.
    pub argv: Vec<String>,
}

const SERVICE: &str = "web";
const BALANCERS: usize = 2;
const CLIENTS_PER_BALANCER: usize = 4;
/// Five deployers compete for two slots, so most drains wait for the budget.
const INSTANCES: usize = 5;
const MIN_READY: u32 = 3;
/// The instances send no heartbeats. Each restart begins a new lease.
const TTL: Duration = Duration::from_secs(3_600);
/// The nodes' `--participant-lost-ms`. It is short, so that a paused balancer can become lost.
const LOST_MS: u64 = 4_000;
/// The time without faults at the start of a run.
const WARM_UP: Duration = Duration::from_secs(2);
/// The delay before a failed call is repeated.
const RETRY: Duration = Duration::from_millis(50);

/// Collects the events of a run. Clones share them.
#[derive(Clone)]
struct Log {
    recorder: Recorder,
    events: Arc<Mutex<Vec<Event>>>,
}

impl Log {
    fn now(&self) -> u64 {
        self.recorder.now()
    }

    fn add(&self, event: Event) {
        self.events.lock().unwrap_or_else(PoisonError::into_inner).push(event);
    }

    /// Counts the served requests that arrived after `time`.
    fn requests_since(&self, time: u64) -> usize {
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        events
            .iter()
            .filter(|event| matches!(event, Event::Request(request) if request.arrived > time))
            .count()
    }

    fn save(&self, dir: &Path) -> std::io::Result<()> {
        let mut file = BufWriter::new(File::create(dir.join(FILE))?);
        let events = self.events.lock().unwrap_or_else(PoisonError::into_inner);
        for event in events.iter() {
            write_line(&mut file, event)?;
        }
        file.flush()?;
        self.recorder.flush()
    }
}

/// Executes and checks a deploy test. The files are always kept.
pub async fn run(settings: &Settings) -> anyhow::Result<Report> {
    until_interrupted(Box::pin(run_and_check(settings))).await
}

async fn run_and_check(settings: &Settings) -> anyhow::Result<Report> {
    let dir = &settings.dir;
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let history = dir.join(HISTORY);
    anyhow::ensure!(!history.exists(), "{} exists already; choose another directory", history.display());
    let config = std::path::absolute(dir.join("balancer.yaml"))?;
    std::fs::write(&config, format!("routes: [{{ service: {SERVICE} }}]\n"))?;
    let options = Options {
        nodes: 3,
        balancers: BALANCERS,
        backends: 0,
        dir: Some(dir.join(CLUSTER)),
        ports: Ports::Free,
        wires: true,
        node_args: vec!["--participant-lost-ms".into(), LOST_MS.to_string()],
        balancer_args: vec!["--config".into(), config.display().to_string()],
        ready_within: READY_WITHIN,
        exe: Some(cluster::internal::executable::path()),
        ..Options::default()
    };
    let cluster = Box::pin(Cluster::launch(options)).await.context("the system did not start")?;
    let (nodes, urls): (Vec<String>, Vec<String>) = node_urls(&cluster)?.into_iter().unzip();
    let client = Client::builder(urls).name("deployer").build()?;
    let schedule = faults::schedule(settings.seed, settings.time_limit);
    let recorder = Recorder::begin(dir, &header(settings, nodes, &schedule))?;
    let log = Log { recorder, events: Arc::default() };

    let stall_detector = StallDetector::begin(dir, &log.recorder)?;
    let driven = Box::pin(drive(settings.seed, &cluster, &client, &schedule, &log)).await;
    let stalls = stall_detector.end();
    log.save(dir)?;
    let mut outcomes = driven.unwrap_or_else(|error| vec![Err(error)]);
    outcomes.push(shut_down(cluster).await);
    verdict(dir, stalls, outcomes)
}

fn header(settings: &Settings, nodes: Vec<String>, schedule: &[Fault]) -> Header {
    let mut required: Vec<String> = schedule.iter().map(|fault| fault.name()).collect();
    required.sort();
    required.dedup();
    Header {
        format: FORMAT.into(),
        seed: settings.seed,
        nodes,
        git: settings.git.clone(),
        argv: settings.argv.clone(),
        start: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        gates: Coverage { faults: required, ..Coverage::default() },
    }
}

/// Runs the workload and the faults, and returns the result of each part. An error means that the setup failed.
async fn drive(
    seed: u64,
    cluster: &Cluster,
    client: &Client,
    schedule: &[Fault],
    log: &Log,
) -> anyhow::Result<Vec<anyhow::Result<()>>> {
    let (stop_deploying, stop) = (CancellationToken::new(), CancellationToken::new());
    let (mut balancers, mut deployers, mut workers) = (Vec::new(), Vec::new(), Vec::new());
    let prepared = timeout(READY_WITHIN, Box::pin(prepare(client))).await;
    prepared.context("the balancers did not join the roster, or minReady could not be set")?;
    for spec in cluster.specs()? {
        let Kind::Balancer { http, .. } = &spec.kind else { continue };
        for number in 1..=CLIENTS_PER_BALANCER {
            let name = format!("client-{number} of {}", spec.name);
            let load = requests::send(spec.name.clone(), http.clone(), plan::rng(seed, &name), stop.clone());
            workers.push(spawn_worker(name, load));
        }
        balancers.push(spec.name.clone());
    }
    log.add(Event::Setup { min_ready: MIN_READY, balancers: balancers.clone() });
    let watcher = record_catalog(client.watch(Some(SERVICE)), log.clone(), stop.clone());
    workers.push(spawn_worker("the watcher".into(), watcher));
    let mut instances = Vec::new();
    for number in 1..=INSTANCES {
        let id = format!("{SERVICE}-{number}");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        instances.push(Instance::new(SERVICE, "127.0.0.1", listener.local_addr()?.port()).id(&id).ttl(TTL));
        workers.push(spawn_worker(id.clone(), requests::serve(listener, id, log.clone(), stop.clone())));
    }
    let opened = timeout(READY_WITHIN, Box::pin(deployer::open(client, &instances, log))).await;
    opened.context("the scripted drains before the first fault did not end")?;
    for instance in instances {
        let (name, rng) = (format!("the deployer of {}", instance.id), plan::rng(seed, &instance.id));
        let deploy = deployer::run(client.clone(), instance, rng, log.clone(), stop_deploying.clone());
        deployers.push(spawn_worker(name, deploy));
    }

    sleep(WARM_UP).await;
    let rng = plan::rng(seed, "targets");
    let injected = Box::pin(faults::inject(cluster, client, &balancers, schedule, rng, &log.recorder)).await;
    // Each deployer finishes its restart under load. One that cannot is reported as C3.
    stop_deploying.cancel();
    let deployed = join_workers(deployers).await;
    stop.cancel();
    let finished = join_workers(workers).await;
    Ok(match injected.context("the nemesis failed") {
        Ok(()) => vec![deployed, finished, cluster.wait_ready().await.context("not all processes recovered")],
        // A fault may still be active, which would explain a worker that hangs.
        failed => vec![failed],
    })
}

/// Sets `minReady` and waits until all balancers are on the roster. An empty roster would confirm every barrier.
async fn prepare(client: &Client) {
    let change = SettingsChange::default().min_ready(MIN_READY);
    while let Err(error) = Box::pin(client.set_service_settings(SERVICE, change.clone())).await {
        info!(%error, "cannot set minReady");
        sleep(RETRY).await;
    }
    while !Box::pin(client.participants()).await.is_ok_and(|roster| roster.value.len() == BALANCERS) {
        sleep(RETRY).await;
    }
}

/// Records the snapshots and changes of `watch` until `stop`.
async fn record_catalog(mut watch: flux::Watch, log: Log, stop: CancellationToken) {
    while let Some(update) = stop.run_until_cancelled(watch.next()).await {
        match update {
            Update::Reset { instances, .. } => {
                let up = instances.iter().filter(|instance| instance.status == Status::Up);
                log.add(Event::Snapshot { up: up.map(|instance| instance.id.clone()).collect() });
            }
            Update::Events { events, .. } => {
                for flux::Event { revision, kind, instance, .. } in events {
                    let state = match (kind, instance.status) {
                        (EventKind::Put, Status::Up) => State::Up,
                        (EventKind::Put, Status::Draining) => State::Draining,
                        _ => State::Other,
                    };
                    let (instance, reg_rev) = (instance.id.clone(), instance.reg_rev);
                    log.add(Event::Change(Change { revision, instance, reg_rev, state }));
                }
            }
            _ => {}
        }
    }
}
