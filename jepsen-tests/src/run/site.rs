//! The site test: operators run random commands on a few hosts while parts of them fail, and clients send requests.
//!
//! The hosts come from `init --root` and `join --root` of any `cluster` executable. Each role of each host has its own
//! address in the simulated network, so that any link between two roles can fail.
//!
//! ```text
//! hosts       sets the hosts up
//! processes   starts, kills and restarts their processes, in place of systemd
//! app         the program of the services, and the record of its copies
//! caller      the program that calls services with the SDK
//! load        the clients
//! exchange    one request of a client
//! wire        the messages between the clients and the copies
//! ctl         runs `registryctl`, and reads its results
//! operator    executes the planned commands, and probes the registry
//! monitor     receives the heartbeats
//! faults      injects the planned faults
//! changes     the steps of the lasting changes among them
//! survey      waits for the site to settle
//! context     what all of these share
//! ```

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::Context as _;
use futures_util::future::{join_all, try_join_all};
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::net::Network;
use super::recorder::{HISTORY, Recorder};
use super::stall_detector::StallDetector;
use super::verdict::verdict;
use super::workers::{join_workers, spawn_worker};
use super::{block_on, in_network};
use crate::checker::Report;
use crate::history::{Coverage, FORMAT, Header};
use crate::plan::site::{Plan, closing, opening, plan, preset_plan};
pub use crate::site_log::Preset;
use crate::site_log::{Role, Service, SiteLog};

pub mod app;
pub mod caller;
mod changes;
mod context;
mod ctl;
mod exchange;
mod faults;
mod hosts;
mod load;
mod monitor;
mod operator;
mod processes;
mod survey;
mod wire;

use context::{Log, Site, network_host};

/// The parameters of a site test.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed of all random choices.
    pub seed: u64,
    /// Without one, the seed also chooses the site and the kinds of faults and commands.
    pub preset: Option<Preset>,
    /// The duration of the faults and the random commands.
    pub time_limit: Duration,
    /// The `cluster` executable that is tested.
    pub exe: PathBuf,
    /// An empty or new directory for everything that the run writes.
    pub dir: PathBuf,
    /// The commit of the test itself, for the header.
    pub git: String,
    /// The command line, for the header.
    pub argv: Vec<String>,
}

/// Executes and checks a site test. The files are always kept.
pub async fn run(settings: &Settings) -> anyhow::Result<Report> {
    let settings = settings.clone();
    let plan = match settings.preset {
        Some(preset) => preset_plan(preset, settings.seed, settings.time_limit),
        None => plan(settings.seed, settings.time_limit),
    };
    let hosts = network_host(Role::Caller);
    in_network(settings.seed, hosts, move |network| block_on(Box::pin(run_on(&settings, &plan, network))))
        .await
}

async fn run_on(settings: &Settings, plan: &Plan, network: &Network) -> anyhow::Result<Report> {
    let dir = &settings.dir;
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let dir = dir.canonicalize()?;
    let history = dir.join(HISTORY);
    anyhow::ensure!(!history.exists(), "{} exists already; choose another directory", history.display());
    let recorder = Recorder::begin(&dir, &header(settings, plan))?;
    let empty = SiteLog { layout: plan.layout.clone(), ..SiteLog::default() };
    let log = Log::new(recorder, empty);
    let stall_detector = StallDetector::begin(&dir, &log.recorder)?;
    let site = Site::new(&dir, &settings.exe, plan, network, log.clone()).await?;
    let outcome = tokio::select! {
        outcome = Box::pin(drive(&site, plan, settings)) => outcome,
        error = site.processes.keep_running() => Err(error),
    };
    // The copies that end with the run are not part of it.
    log.save(&dir)?;
    drop(site);
    verdict(&dir, stall_detector.end(), vec![outcome])
}

fn header(settings: &Settings, plan: &Plan) -> Header {
    let mut required: Vec<String> =
        plan.faults.iter().map(|fault| faults::coverage_name(&fault.effect)).collect();
    required.sort();
    required.dedup();
    Header {
        format: FORMAT.into(),
        seed: settings.seed,
        nodes: plan.layout.node_roles().iter().map(Role::to_string).collect(),
        git: settings.git.clone(),
        argv: settings.argv.clone(),
        start: humantime::format_rfc3339_seconds(SystemTime::now()).to_string(),
        gates: Coverage { faults: required, ..Coverage::default() },
    }
}

async fn drive(site: &Site<'_>, plan: &Plan, settings: &Settings) -> anyhow::Result<()> {
    let limit = settings.time_limit;
    Box::pin(hosts::set_up(site)).await.context("the site did not start")?;
    // This error is returned last, so that the rules can still judge `doctor` on such a site.
    let monitor = Box::pin(monitor::Monitor::start(site)).await.context("the site sends no heartbeat");
    info!("the site is up: {}", plan.layout);
    let (stop_commands, stop_load) = (CancellationToken::new(), CancellationToken::new());
    // The last long requests end while the site settles.
    let long_clients = load::long_clients(site, settings.seed, &stop_commands);
    let busy_clients = load::busy_clients(site, settings.seed, &stop_commands);
    let clients = load::short_clients(site, &stop_load).into_iter().chain(long_clients).chain(busy_clients);
    let clients = clients.map(|(name, client)| spawn_worker(name, client)).collect();
    let loaded = site.log.now();
    if plan.layout.sdk.has_early_exit {
        hosts::run_exiting_caller(site).await?;
    }
    try_join_all(Service::SUPERVISED.map(async |service| ctl::invoke(site, &opening(service)).await)).await?;
    let (began, deploys) = (site.log.now(), RwLock::new(()));
    site.log.with(|log| log.turmoil = loaded..began + limit.as_nanos() as u64);
    let nemesis = faults::Nemesis::new(site);
    let faults = async {
        let injected =
            try_join_all(plan.faults.iter().map(|fault| Box::pin(nemesis.inject(began, fault)))).await;
        if injected.is_ok() {
            site.log.sleep_until(began + limit.as_nanos() as u64).await;
        }
        stop_commands.cancel();
        injected.context("the nemesis failed")
    };
    let is_cautious =
        || plan.cautious.iter().any(|period| period.contains(&Duration::from_nanos(site.log.now() - began)));
    let operators = plan
        .operators
        .iter()
        .map(|steps| Box::pin(operator::work(site, steps, &deploys, is_cautious, &stop_commands)));
    let (injected, worked, watched, ..) = tokio::join!(
        faults,
        join_all(operators),
        try_join_all(monitor.iter().flatten().map(|monitor| Box::pin(monitor.watch(site, &stop_commands)))),
        Box::pin(operator::write(site, &stop_commands)),
        Box::pin(operator::watch_doctor(site, &stop_commands))
    );
    injected?;
    watched?;
    worked.into_iter().collect::<anyhow::Result<()>>()?;
    info!("all faults have ended; waiting for the site to settle");
    if Box::pin(survey::settle(site)).await? {
        let now = site.log.now();
        site.log.with(|log| log.settled = Some(now));
        try_join_all(Service::SUPERVISED.map(async |service| ctl::invoke(site, &closing(service)).await))
            .await?;
        if Box::pin(survey::settle(site)).await?
            && let Some(fault) = &plan.unattended
        {
            Box::pin(nemesis.inject(site.log.now(), fault)).await?;
            Box::pin(survey::settle(site)).await?;
        }
    }
    stop_load.cancel();
    join_workers(clients).await?;
    monitor.map(drop)
}
