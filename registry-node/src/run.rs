//! Node startup and shutdown: opens the store, joins the cluster, serves clients and stops in order.

mod listeners;
mod members;
mod mounts;
mod reload;

use std::{
    io::{self, Write},
    process::ExitCode,
    sync::{Arc, OnceLock},
    time::Duration,
};

use anyhow::Context;
use flux_runtime::{Lines, LogFormat, log_to_stderr, systemd};
use registry_core::{
    access::Access,
    config::{Config, Origin},
    consensus::{BootstrapError, Consensus, Parts, PeerServer, StartError, identity_in, over_tcp, verify},
    lease::LeaseKeeper,
    metrics::Metrics,
    registry::{Gate, Registry},
    watch::WatchableStore,
};
use registry_storage::{self as storage, Recovered, Space, Store};
use tokio::{runtime, task::block_in_place};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{error, info, warn};

use self::{
    listeners::{Listeners, apply_file_limit, listen},
    reload::{Reloader, Signals, watch_certificates},
};
use crate::{
    adapters, checks,
    cli::{self, Args, Command},
    config::{self, Setup},
    exit_code::{EX_CONFIG, EX_IOERR, EX_USAGE},
    hosts, offline, renewal,
};

/// Interval between checks of free disk space. A released ballast file is recreated at the next check that allows it.
const FREE_SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Time allowed for in-flight calls to finish at shutdown.
const GRACE: Duration = Duration::from_secs(5);

/// The longest shutdown: the leadership transfer, client calls, Raft and the runtime may each take [`GRACE`].
const STOP_TIME_MAX: Duration = Duration::from_secs(25);

/// Runs a node or an offline command. A node runs until SIGTERM or SIGINT, and a second signal terminates it
/// immediately.
pub fn main(args: Args) -> ExitCode {
    match &args.command {
        Some(Command::Check(check)) => return config::check(check),
        Some(Command::Inspect(inspect)) => return offline::inspect(inspect),
        Some(Command::Recover(recover)) => return offline::recover(recover),
        None => {}
    }
    let injected = match failpoints::from_environment() {
        Ok(injected) => injected,
        Err(error) => {
            eprintln!("registry-node: {error}");
            return ExitCode::from(EX_USAGE);
        }
    };
    let setup = match Setup::load_for_start(&args) {
        Ok(setup) => setup,
        Err(error) => {
            report(args.log_format, &error.to_string());
            return if error.is_passing { ExitCode::FAILURE } else { ExitCode::from(error.exit_code) };
        }
    };
    let (threads, log_format) = (setup.args.worker_threads(), setup.args.log_format);
    log_to_stderr(log_format);
    for warning in setup.warnings() {
        warn!("{warning}");
    }
    for variable in cli::ignored_variables() {
        warn!(
            variable,
            "ignoring a variable that looks like a Kubernetes service link: remove its scheme to use it"
        );
    }
    if let Some(bug) = injected {
        error!(%bug, "A BUG IS INJECTED INTO THIS PROCESS: it is for tests only and will lose or corrupt data");
    }
    let mut runtime = runtime::Builder::new_multi_thread();
    let runtime = match runtime.worker_threads(threads).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            error!(%error, "failed to start the async runtime");
            return ExitCode::FAILURE;
        }
    };
    let host = hosts::is_host(&setup.args.security).then(|| setup.config.name.clone());
    // Run on a worker thread, so that waking this task does not have to wake another thread.
    let outcome = runtime.block_on(runtime.spawn(run(args, setup))).unwrap_or_else(|panic| Err(panic.into()));
    runtime.shutdown_timeout(GRACE);
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report(log_format, &format!("{error:#}"));
            if let Some(name) = host.filter(|_| needs_replacement(&error)) {
                report(log_format, &hosts::replacement_steps(&name));
            }
            ExitCode::from(exit_code(&error))
        }
    }
}

/// Reports the error that ends the process, without blocking on stderr.
fn report(format: LogFormat, error: &str) {
    match format {
        // A plain line, for interactive users.
        LogFormat::Text => {
            drop(Lines::new(io::stderr()).write_all(format!("registry-node: {error}\n").as_bytes()))
        }
        LogFormat::Json => {
            log_to_stderr(format);
            error!("{error}");
        }
    }
}

/// Returns whether the node's data is lost or unusable, or its id was removed.
fn needs_replacement(error: &anyhow::Error) -> bool {
    use storage::Error::{Damaged, Foreign};
    matches!(error.downcast_ref(), Some(Damaged { .. } | Foreign { .. }))
        || matches!(
            error.downcast_ref(),
            Some(
                StartError::Damaged { .. }
                    | StartError::Bootstrap(BootstrapError::Wiped { .. } | BootstrapError::Removed { .. })
            )
        )
}

/// Maps an error to an exit code: 78 if a restart would fail again, 74 for a disk error, and 1 otherwise.
fn exit_code(error: &anyhow::Error) -> u8 {
    let start = error.downcast_ref::<StartError>();
    match (error.downcast_ref::<storage::Error>(), start) {
        (Some(storage::Error::Io { .. }), _) | (_, Some(StartError::Bootstrap(BootstrapError::Io(_)))) => {
            EX_IOERR
        }
        // The `--join` peer may be temporarily unreachable or have no leader.
        (_, Some(StartError::Bootstrap(BootstrapError::Join { .. }))) => 1,
        (Some(_), _) | (_, Some(StartError::Bootstrap(_) | StartError::Damaged { .. })) => EX_CONFIG,
        _ => 1,
    }
}

async fn run(given: Args, setup: Setup) -> anyhow::Result<()> {
    let signals = Signals::install().context("cannot handle signals")?;
    let (config, metrics) = (setup.config.clone(), Arc::new(Metrics::new()));
    block_in_place(|| mounts::check_mounted(&config.dir))?;
    let access = block_in_place(|| Access::open(&setup.args.security.access(), metrics.clone()))?;
    let reloader = Reloader { given, started: setup, access: access.clone() };
    let outcome = Box::pin(serve(config, metrics, reloader, signals)).await;
    block_in_place(|| access.flush());
    outcome
}

async fn serve(
    config: Config,
    metrics: Arc<Metrics>,
    reloader: Reloader,
    signals: Signals,
) -> anyhow::Result<()> {
    let (stop, tracker) = (CancellationToken::new(), TaskTracker::new());
    tokio::spawn(stop_on_signal(stop.clone()));
    let running = Arc::new(OnceLock::new());
    tokio::spawn(run_watchdog(running.clone()));
    if let Some(tls) = &config.tls {
        tracker.spawn(watch_certificates(tls.clone(), metrics.clone(), stop.clone()));
    }
    if let Some(renewal) = renewal::of(&reloader.started.args) {
        tracker.spawn(renewal::run(renewal, stop.clone()));
    }
    let security = reloader.started.args.security.clone();
    let peer = listen("peers", config.peer).await?;

    let settings = Arc::new(adapters::Settings::new(&reloader.started.args.adapters, &config));
    let limits = Arc::new(apply_file_limit(config.limits.clone(), &settings));
    let clients = Listeners::open(&config, &settings, &limits, &metrics, &stop).await?;

    // Opening the store and loading the snapshot can take many seconds. Both leave the worker threads to the probes.
    let (space, store, recovered) = block_in_place(|| {
        let space = Space::of(&config.dir, config.disk_free_min, config.ballast)
            .map_err(|source| storage::Error::Io { dir: config.dir.clone(), source })?;
        let (store, recovered) =
            Store::open_as(&config.dir, config.log_store, &verify, metrics.clone(), exit_on_storage_error)?;
        Ok::<_, storage::Error>((space, store, recovered))
    })?;
    info!(dir = %config.dir.display(), log_store = %store.kind(), "opened the data directory");
    let store = store.within(space.clone());
    tracker.spawn(check_free_space(space, stop.clone()));
    let server = peer_server(&config, &store, &recovered)?;
    clients.startup.store_opened(server.clone());
    let peers_stop = CancellationToken::new();
    server.serve(peer, &tracker, peers_stop.clone())?;
    let access = reloader.access.clone();
    tracker.spawn(reloader.run(signals, stop.clone()));
    // A new cluster waits for all of its members, which an operator may start one after the other.
    if !is_initialised(&recovered)
        && matches!(&config.origin, Origin::Bootstrap(members) if members.len() > 1)
    {
        systemd::ready();
    }

    let watchable = WatchableStore::new(config.limits.watchers_max);
    let parts = Parts {
        config: &config,
        store,
        recovered,
        watchable: watchable.clone(),
        dial: over_tcp(),
        server: &server,
        tracker: &tracker,
    };
    let starting = Box::pin(stop.run_until_cancelled(Consensus::start(parts)));
    let Some(started) = block_in_place(|| runtime::Handle::current().block_on(starting)) else {
        return Ok(());
    };
    let consensus = started?;
    running.get_or_init(|| consensus.clone());
    let (keeper, queue) = LeaseKeeper::new(consensus.clone(), watchable.clone(), metrics.clone());
    tracker.spawn(keeper.clone().run(queue, peers_stop.clone(), tracker.clone()));
    let forwarded = keeper.clone();
    server.open_leases(Box::new(move |beats| {
        let keeper = forwarded.clone();
        Box::pin(async move { keeper.renew_here(&beats, tokio::time::Instant::now() + GRACE).await })
    }));

    let registry = Registry::new(consensus.clone(), watchable, keeper, limits.clone());
    registry.start_deploys(&server, &tracker, peers_stop.clone());
    let probes = registry.start_checks(&tracker, peers_stop.clone());
    if settings.run_checks {
        tracker.spawn(checks::run(probes, settings.check_policy.clone(), stop.clone()));
    }
    if hosts::is_host(&security) {
        tracker.spawn(
            stop.clone().run_until_cancelled_owned(members::mark_changes(consensus.clone(), config.id)),
        );
    }
    let gate = Gate::start(registry, access);
    Box::pin(hosts::start(&gate, &security, &tracker, &stop)).await;
    clients.finish(adapters::Context { gate, limits, metrics, settings, stop: stop.clone() });
    systemd::ready();
    info!(node = config.id, rest = %config.rest, grpc = %config.grpc, peer = %config.peer, cluster = %consensus.cluster_id(), version = flux_runtime::version(), "started");

    tokio::select! {
        () = stop.cancelled() => {}
        () = consensus.failed() => anyhow::bail!("consensus failed: see the log"),
    }
    info!("stopping");
    // Transfer leadership while forwarded calls can still be served, then let client calls finish.
    let _ = tokio::time::timeout(GRACE, consensus.try_transfer_leadership()).await; // a hung disk must not block shutdown
    clients.tasks.close();
    let _ = tokio::time::timeout(GRACE, clients.tasks.wait()).await; // streams end with their connections
    consensus.stop().await;
    peers_stop.cancel();
    Ok(())
}

/// Checks free disk space periodically until the node stops.
async fn check_free_space(space: Space, stop: CancellationToken) {
    while !stop.is_cancelled() {
        let space = space.clone();
        let _ = tokio::task::spawn_blocking(move || space.check_free_space()).await; // a slow disk must not block a worker
        let _ = tokio::time::timeout(FREE_SPACE_CHECK_INTERVAL, stop.cancelled()).await;
    }
}

fn peer_server(config: &Config, store: &Store, recovered: &Recovered) -> Result<PeerServer, StartError> {
    let identity =
        identity_in(recovered).map_err(|what| StartError::Damaged { dir: config.dir.clone(), what })?;
    Ok(PeerServer::new(config, store.clone(), identity, is_initialised(recovered)))
}

fn is_initialised(recovered: &Recovered) -> bool {
    recovered.vote.is_some() || !recovered.log.is_empty() || recovered.quarantine.is_some()
}

/// Feeds systemd's watchdog while the runtime runs tasks and the locks of Raft and the catalog can be taken. A lost
/// quorum does not count, because a restart would not help.
async fn run_watchdog(running: Arc<OnceLock<Consensus>>) {
    systemd::run_watchdog(|| {
        drop(running.get().map(Consensus::status));
        std::future::ready(())
    })
    .await;
}

/// Exits after a storage error. A failed fsync cannot be retried, because the kernel reports dropped writes only once.
/// Only a restart can determine what is on disk.
fn exit_on_storage_error(error: &io::Error) {
    error!(%error, "failed to write to the store; exiting");
    std::process::exit(EX_IOERR.into());
}

async fn stop_on_signal(stop: CancellationToken) {
    let Ok(mut signals) = flux_runtime::shutdown_signals() else {
        return error!("failed to install signal handlers; graceful shutdown is unavailable");
    };
    signals.next().await;
    systemd::stopping(STOP_TIME_MAX);
    stop.cancel();
    signals.next().await;
    std::process::exit(130);
}
