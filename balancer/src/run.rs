//! The composition root: builds every part once, starts the threads, and owns shutdown.
//!
//! Threads: one per worker, and this one, which becomes the control thread (discovery, probes, admin, signals).
//! Shutdown in this order: not ready → accept no more → finish what is in flight until the grace ends → exit.

use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use arc_swap::ArcSwap;
use flux_runtime::Lines;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use crate::access::AccessLog;
use crate::admin::Admin;
use crate::config::listeners::Listener;
use crate::config::{self, Args, Limits, Loaded, Reloader, Task};
use crate::control::probe::Prober;
use crate::control::store::Store;
use crate::control::{Control, Parts};
use crate::http::Shared;
use crate::metrics::Metrics;
use crate::net::listeners::{self, Listeners};
use crate::pool::PendingQueue;
use crate::table::Table;
use crate::telemetry::exposition::Exposition;
use crate::trace::export::Exporter;
use crate::{report, server, trace};

/// A configuration that cannot be used, as sysexits(3) has it.
const EXIT_CONFIG: u8 = 78;

/// Open files for everything but requests: listeners, probes, the registry, the admin API.
const FILES_RESERVED: usize = 256;

/// For the endpoints to be saved, for the last spans, and for the last lines of the access log, once everything else is done.
const LAST_WORDS: Duration = Duration::from_secs(2);

/// For the first catalog. Without one every request would be refused, although another balancer, or this one in a
/// moment, can serve it; beyond it clients have waited long enough to be told.
const CATALOG_WITHIN: Duration = Duration::from_secs(5);

/// For the first probes after that: until then whoever has passed gets everything. Healthy endpoints take some milliseconds, and
/// for a host that is gone nobody has to wait longer.
const PROBED_WITHIN: Duration = Duration::from_secs(1);

/// Between looks at the files of certificates.
const CERTIFICATES_LOOKED_AT: Duration = Duration::from_secs(1);

/// Runs the balancer until a signal ends it. Returns 0 after a clean stop, 78 for a configuration that cannot
/// be used, 1 for anything else.
pub fn main(args: Args) -> ExitCode {
    let loaded = match args.task() {
        Ok(Task::Run(loaded)) => loaded,
        Ok(Task::Checked(file, config)) => {
            if let Err(error) = config.listeners.iter().try_for_each(listeners::check) {
                eprintln!("error: {:#}", anyhow::Error::from(error));
                return ExitCode::from(EXIT_CONFIG);
            }
            println!("{} is good\n{config}", file.display());
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    let planted = match failpoints::from_environment() {
        Ok(planted) => planted,
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    let _ = tracing_subscriber::fmt()
        .with_writer(Mutex::new(Lines::new(std::io::stderr())))
        .with_ansi(std::io::stderr().is_terminal())
        .with_max_level(tracing::Level::INFO)
        .try_init();
    flux_runtime::log_panics();
    if let Some(bug) = planted {
        error!(%bug, "A BUG IS PLANTED IN THIS PROCESS: it is for tests alone, and will fail requests");
    }
    for warning in &loaded.config.warnings {
        warn!("{warning}");
    }
    match run(&loaded) {
        Ok(code) => code,
        Err(cause) => {
            error!("{cause:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(loaded: &Loaded) -> anyhow::Result<ExitCode> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let code = runtime.block_on(control_thread(loaded));
    // Probes and the disk may still be at it; nothing depends on them.
    runtime.shutdown_background();
    code
}

async fn control_thread(loaded: &Loaded) -> anyhow::Result<ExitCode> {
    let config = &loaded.config;
    let mut signals = Signals::new()?;
    let limits = within_descriptors(config.limits.clone());
    let listeners = Arc::new(Listeners::new(config.workers));
    listeners.change(&config.listeners)?;
    let admin_listener = tokio::net::TcpListener::bind(config.admin)
        .await
        .with_context(|| format!("cannot listen on {} for admin", config.admin))?;
    let admin_address = admin_listener.local_addr()?;

    let metrics = Arc::new(Metrics::new());
    let routes = config.routes.clone();
    let table = Arc::new(ArcSwap::from_pointee(Table::empty(routes.clone())));
    let (to_routes, routes) = tokio::sync::watch::channel(routes);
    let (stop, cut) = (CancellationToken::new(), CancellationToken::new());
    let (changing, stopping) = (listeners.clone(), stop.clone());
    let listen = move |wanted: &[Listener]| match stopping.is_cancelled() {
        false => listen(&changing, wanted),
        // Its workers take no more, and whoever is started in its place could not have the addresses.
        true => Err(config::Error::Value("the balancer is draining and begins nothing new".into())),
    };
    let reloader = Arc::new(Reloader::new(loaded, to_routes, Box::new(listen), metrics.clone()));
    reload_on_hangup(reloader.clone())?;
    let (reporter, reports) = report::channel(metrics.reports_dropped.clone());
    let client = flux::Client::builder(config.registry.clone())
        .name(config.name.clone())
        .metrics(metrics.registry())
        .build()
        .context("cannot use the registry's URLs")?;
    let pending_queue = Arc::new(PendingQueue::default());
    let store = config.state_dir.as_ref().map(|dir| Store::open(dir, &config.name)).transpose();
    let control = Control::new(Parts {
        policy: config.health.clone(),
        watch: client.watch(None),
        reports,
        prober: Prober {
            timeout: config.probe_timeout,
            method: config.probe_method,
            statuses: config.probe_statuses.clone(),
        },
        store: store.context("cannot use the state directory")?,
        table: table.clone(),
        routes,
        pending_queue: pending_queue.clone(),
        metrics: metrics.clone(),
    });
    let open = CancellationToken::new();
    let admin = Arc::new(Admin {
        open: open.clone(),
        name: config.name.clone(),
        table: table.clone(),
        catalog: control.catalog(),
        metrics: metrics.clone(),
        started: Instant::now(),
        reloader: reloader.clone(),
        drain: CancellationToken::new(),
        drain_grace: config.limits.drain_grace,
        draining: AtomicBool::new(false),
    });
    let log =
        config.access_log.as_ref().map(|sink| AccessLog::start(sink, metrics.access_log_dropped.clone()));
    let log = log.transpose().context("cannot open the access log")?;
    let reopening = log.as_ref().map(reopen_on_hangup).transpose()?;
    let exported = CancellationToken::new();
    let (tracer, exporter) = match &config.tracing {
        None => (None, None),
        Some(settings) => {
            let (tracer, spans) = trace::channel(settings, metrics.spans_dropped.clone());
            let exporter = Exporter::new(settings, &config.name, spans, metrics.spans_dropped.clone());
            (Some(tracer), Some(tokio::spawn(exporter.run(exported.clone()))))
        }
    };
    let (exposition, catalog) = (admin.clone(), admin.catalog.clone());
    let (first, opening) = (admin.catalog.clone(), open.clone().drop_guard());
    tokio::spawn(async move {
        let _opening = opening;
        if tokio::time::timeout(CATALOG_WITHIN, first.known()).await.is_err() {
            return warn!(waited = ?CATALOG_WITHIN, "no catalog yet; requests are refused until there is one");
        }
        let _ = tokio::time::timeout(PROBED_WITHIN, first.probed()).await;
    });
    let shared = Shared {
        open,
        table,
        pending_queue,
        limits,
        reporter,
        metrics: metrics.clone(),
        exposition: Exposition::new(move || exposition.exposition()),
        debug_config: config.debug_config,
        age: Arc::new(move || catalog.age()),
        access: log.as_ref().map(AccessLog::handle),
        tracer,
        io_uring: config.io_uring,
    };
    let workers = Workers::new(server::spawn(&listeners, config.workers, &shared, &stop, &cut)?);
    let done = CancellationToken::new();
    let mut control = tokio::spawn(control.run(done.clone()));
    tokio::spawn(admin.clone().serve(admin_listener));
    tokio::spawn(keep_up(listeners.clone(), metrics));
    tokio::spawn(async move { reloader.watch().await });
    info!(
        name = config.name,
        http = %listeners.urls().join(","),
        admin = %format_args!("http://{admin_address}"),
        strategy = config.load_balancing.strategy.name(),
        workers = config.workers,
        registry = config.registry.join(","),
        "listening"
    );

    let mut may_ask_again = false;
    tokio::select! {
        name = signals.next() => info!(signal = name, grace = ?config.limits.drain_grace, "draining"),
        () = admin.drain.cancelled() => may_ask_again = true,
        () = stop.cancelled() => anyhow::bail!("a worker ended unasked"),
        // Requests would go on to whoever was there, and to nobody who comes.
        _ = &mut control => anyhow::bail!("the control side ended unasked"),
    }
    admin.draining.store(true, Ordering::Relaxed);
    stop.cancel();
    let insists = async {
        // An orchestrator's hook asks by the API, and then comes the signal that would have come anyway.
        if may_ask_again {
            info!(signal = signals.next().await, "draining already");
        }
        signals.next().await
    };
    tokio::select! {
        () = workers.ended() => {}
        () = tokio::time::sleep(config.limits.drain_grace) => {
            cut.cancel();
            workers.ended().await;
        }
        name = insists => {
            warn!(signal = name, "stopping at once");
            return Ok(ExitCode::FAILURE);
        }
    }
    done.cancel();
    if tokio::time::timeout(LAST_WORDS, control).await.is_err() {
        warn!("cannot save the endpoints in time; a restart without a registry may know older ones");
    }
    drop(shared);
    exported.cancel();
    if let Some(exporter) = exporter
        && tokio::time::timeout(LAST_WORDS, exporter).await.is_err()
    {
        warn!("the collector takes no spans; the last ones are lost");
    }
    if let (Some(log), Some(reopening)) = (log, reopening) {
        reopening.abort();
        let _ = reopening.await;
        log.close(LAST_WORDS).await;
    }
    info!("stopped");
    Ok(ExitCode::SUCCESS)
}

/// Raises the process's limit of open files as far as it may, and keeps clients from taking all of them: a request may
/// need a connection to an endpoint as well. That is enough for HTTP/1. A client of HTTP/2 may have 128 requests under way, each
/// with a connection of its own; where many do, files run out before this bound, and requests fail until some are closed.
fn within_descriptors(limits: Limits) -> Limits {
    let files = flux_runtime::raise_open_files();
    let connections = (files.saturating_sub(FILES_RESERVED) / 2).max(1);
    if connections < limits.connections_max {
        warn!(files, connections, "the limit of open files bounds the connections of clients");
    }
    Limits { connections_max: limits.connections_max.min(connections), ..limits }
}

/// SIGHUP: the configuration may have changed.
fn reload_on_hangup(reloader: Arc<Reloader>) -> std::io::Result<()> {
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            // What is wrong has been told.
            let _ = reloader.reload();
        }
    });
    Ok(())
}

/// SIGHUP: somebody may have moved the access log away.
fn reopen_on_hangup(log: &AccessLog) -> std::io::Result<tokio::task::JoinHandle<()>> {
    let (mut hangup, reopen) = (signal(SignalKind::hangup())?, log.reopener());
    Ok(tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            reopen();
        }
    }))
}

/// The configuration was read anew: from now on requests arrive at `wanted`. If they cannot, nothing changes.
fn listen(listeners: &Listeners, wanted: &[Listener]) -> Result<(), config::Error> {
    let changed = listeners.change(wanted);
    let changed = changed.map_err(|e| config::Error::Value(format!("{:#}", anyhow::Error::from(e))))?;
    changed.opened.iter().for_each(|url| info!(%url, "listening there, too"));
    changed.closed.iter().for_each(|url| info!(%url, "not listening there any more"));
    Ok(())
}

/// Loads certificates anew when their files change. Never returns.
async fn keep_up(listeners: Arc<Listeners>, metrics: Arc<Metrics>) {
    let mut ticks = tokio::time::interval(CERTIFICATES_LOOKED_AT);
    loop {
        ticks.tick().await;
        for certificates in listeners.certificates() {
            let result = match certificates.reload_if_changed() {
                None => continue,
                Some(Ok(())) => {
                    info!("certificates loaded anew");
                    "done"
                }
                Some(Err(error)) => {
                    warn!(%error, "a changed certificate cannot be used; the one before stays in force");
                    "failed"
                }
            };
            metrics.tls_reloads.with_label_values(&[result]).inc();
        }
    }
}

/// The signals that end a process politely.
struct Signals {
    term: Signal,
    int: Signal,
}

impl Signals {
    fn new() -> std::io::Result<Signals> {
        Ok(Signals { term: signal(SignalKind::terminate())?, int: signal(SignalKind::interrupt())? })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.term.recv() => "SIGTERM",
            _ = self.int.recv() => "SIGINT",
        }
    }
}

/// The worker threads, joined by a thread of their own so that the control thread can wait without blocking.
struct Workers {
    ended: CancellationToken,
}

impl Workers {
    fn new(threads: Vec<JoinHandle<std::io::Result<()>>>) -> Workers {
        let ended = CancellationToken::new();
        let guard = ended.clone().drop_guard();
        std::thread::spawn(move || {
            let _guard = guard;
            for thread in threads {
                match thread.join() {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => error!(%error, "a worker failed"),
                    Err(_) => error!("a worker panicked"),
                }
            }
        });
        Workers { ended }
    }

    /// Returns once all have ended.
    async fn ended(&self) {
        self.ended.cancelled().await;
    }
}
