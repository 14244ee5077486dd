//! Builds the parts of the balancer, connects them and starts them.

use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::Context;
use arc_swap::ArcSwap;
use flux_probe::IdleConnections;
use futures_util::FutureExt;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::listeners::{self, ReloadGate};
use super::pid_file::PidFile;
use super::shutdown::Running;
use super::signals::on_hangup;
use super::telemetry::Exporters;
use super::upgrade::{self, Upgrader};
use super::workers::Workers;
use super::{certificates, sockets, state_dir, systemd};
use crate::acme::{self, Acme};
use crate::admin::{self, Admin};
use crate::admin_tokens::AdminTokens;
use crate::config::{Config, Limits, Loaded};
use crate::control::probe::{Prober, Probes};
use crate::control::resolver::{Resolver, ResolverSettings};
use crate::control::store::Store;
use crate::control::tcp_ports::OpenPorts;
use crate::control::{Control, DiscoveryStatus, Parts, traffic};
use crate::digests;
use crate::floating_address;
use crate::http::Shared;
use crate::http::body_store::BodyStore;
use crate::net::listeners::ListenerSockets;
use crate::net::tls::automatic::Automatic;
use crate::policy::PasswordChecker;
use crate::pool::{InternalAddresses, PendingQueue, UpstreamTls};
use crate::priority;
use crate::readiness::Readiness;
use crate::reload::{ApplyListeners, Reloader};
use crate::report::{self, Reporter};
use crate::route::Routes;
use crate::server;
use crate::table::Table;
use crate::tasks::Tasks;
use crate::telemetry::exposition::Exposition;
use crate::telemetry::metrics::Metrics;

/// File descriptors reserved for listeners, health checks, the registry client and the admin server.
const FILES_RESERVED: usize = 256;

/// How long new connections wait for the first catalog. Without a catalog every request would fail, although this
/// balancer could serve it a moment later. After this time, requests are rejected until a catalog arrives.
const FIRST_CATALOG_TIMEOUT: Duration = Duration::from_secs(5);

/// How long new connections then wait for the first health checks, so that the first healthy endpoint does not receive
/// all traffic. Healthy endpoints respond within milliseconds; the limit keeps a dead host from delaying startup.
const FIRST_PROBES_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a start waits for the automatic certificates if none is cached. An upgrade waits for `upgradeTimeout`, because
/// the old process serves meanwhile.
const FIRST_CERTIFICATES_TIMEOUT: Duration = Duration::from_secs(2);

/// The state that the control task and the workers both use.
pub(super) struct Common {
    pub table: Arc<ArcSwap<Table>>,
    pub pending_queue: Arc<PendingQueue>,
    pub metrics: Arc<Metrics>,
    pub automatic: Arc<Automatic>,
    pub internal: InternalAddresses,
    pub readiness: Arc<Readiness>,
    pub stop_saving: CancellationToken,
}

impl Common {
    pub fn new(config: &Config, automatic: Arc<Automatic>, internal: InternalAddresses) -> Common {
        Common {
            table: Arc::new(ArcSwap::from_pointee(Table::empty(config.routes.clone()))),
            pending_queue: Arc::default(),
            metrics: Arc::new(Metrics::new()),
            automatic,
            internal,
            readiness: Arc::default(),
            stop_saving: CancellationToken::new(),
        }
    }
}

/// How the control task reaches the registry, the instances and the listeners.
pub(super) struct Edges {
    pub client: flux_client::Builder,
    pub prober: Arc<dyn Probes>,
    pub tls: UpstreamTls,
    pub open_ports: OpenPorts,
}

/// Binds the listeners and starts the workers and all background tasks.
pub async fn start(loaded: &Loaded) -> anyhow::Result<Running> {
    let config = &loaded.config;
    let signals = flux_runtime::shutdown_signals()?;
    let upgrade_requests = upgrade::requests()?;
    flux_runtime::survive_signals()?;
    let limits = fit_open_file_limit(config.limits.clone());
    let (listeners, admin_listener, predecessor) = sockets::open(config).await?;
    let admin_address = admin_listener.local_addr()?;
    let admin_socket = ListenerSockets {
        configured: config.admin,
        address: admin_address,
        ipv6_only: false,
        is_activated: false,
        port_of: None,
        fds: vec![admin_listener.as_fd().try_clone_to_owned()?],
    };
    let (pid_file, reloads) = (config.pid_file.clone().map(PidFile), Arc::<ReloadGate>::default());
    let is_upgrade = predecessor.is_some();
    match &pid_file {
        // The old process writes the file when it hands over.
        _ if is_upgrade => reloads.pause(),
        Some(file) => file.write(std::process::id())?,
        None => {}
    }

    let tasks = Tasks::default();
    let (stop, stop_control) = (server::Stop::default(), CancellationToken::new());
    let common = Common::new(config, listeners.automatic().clone(), listeners.internal_addresses());
    let apply_listeners = listeners::updater(listeners.clone(), reloads.clone(), stop.accepting.clone());
    let (reloader, routes) = start_reloader(loaded, apply_listeners, &common, &tasks);
    let upstream_tls = UpstreamTls::load(&config.upstream_tls).context("upstreamTls")?;
    let tls_clients = upstream_tls.clients().chain(registry_tls(config)?).collect();
    let open_ports = listeners::port_opener(listeners.clone(), reloads.clone(), stop.accepting.clone());
    let prober = Prober {
        timeout: config.probe_timeout,
        method: config.probe_method,
        statuses: config.probe_statuses.clone(),
        idle: Arc::new(IdleConnections::new(idle_probes_max(&config.limits))),
    };
    let edges =
        Edges { client: config.registry_client(), prober: Arc::new(prober), tls: upstream_tls, open_ports };
    let state_dir = state_dir::create(&config.state_dir)?;
    let (control, reporter) = build_control(config, state_dir.as_deref(), routes, edges, &common)?;
    let acme = Acme::new(acme::Parts {
        config,
        state_dir: state_dir.as_deref(),
        participant: control.participant(),
        routes: control.routes(),
        listeners: listeners.clone(),
        metrics: &common.metrics,
        stopping: stop.accepting.clone(),
    })?;
    tasks.spawn(digests::report(common.table.clone(), reloader.latest(), control.participant()));
    let admin = build_admin(config, control.discovery_status(), reloader, &common)?;
    let for_signal = admin.clone();
    tasks.spawn(on_hangup(move || systemd::reload(for_signal.clone()))?);
    tasks.spawn(systemd::report_reloads(admin.clone()));
    let exporters = Exporters::start(config, &common.metrics, &tasks)?;
    tasks.spawn(floating_address::report(
        common.table.clone(),
        common.readiness.clone(),
        common.metrics.floating_address_held.clone(),
        common.metrics.floating_address_broken.clone(),
        control.participant(),
    ));
    if let Some(mut acme) = acme.map(Box::new) {
        acme.load(if is_upgrade { config.upgrade_timeout } else { FIRST_CERTIFICATES_TIMEOUT }).await;
        tasks.spawn(Box::pin(acme.run()));
    } else {
        tasks.spawn(acme::report_expired_files(listeners.clone(), control.participant()));
    }
    if !is_upgrade {
        let opened = open_when_ready(admin.discovery.clone(), admin.open.clone());
        tasks.spawn(opened.map(|()| flux_runtime::systemd::ready()));
    }

    tasks.spawn(traffic::report(reporter.attempts.clone(), control.participant()));
    let shared = worker_state(config, limits, reporter, &admin, &exporters, &common);
    let (threads, liveness) = server::spawn(&listeners, config.workers, &shared, &stop)?;
    let workers = Workers::new(threads);
    priority::yield_to_workers();
    let participant = control.participant();
    report_listeners(&participant, &listeners.urls());
    let saves = control.save_requests();
    let control = tasks.spawn(control.run(stop_control.clone()));
    tasks.spawn(serve_admin(admin.clone(), admin_listener, is_upgrade, tasks.clone()));
    tasks.spawn(admin::metrics_port::run(admin.clone(), shared.exposition.clone(), tasks.clone()));
    tasks.spawn(certificates::watch(listeners.clone(), tls_clients, common.metrics));
    tasks.spawn(systemd::feed_watchdog(admin.clone(), liveness));
    info!(
        name = config.name,
        http = %listeners.urls().join(","),
        admin = %format_args!("http://{admin_address}"),
        strategy = config.load_balancing.strategy.name(),
        workers = config.workers,
        registry = config.registry.join(","),
        "listening"
    );
    let upgrader = Upgrader::new(upgrade::Parts {
        requests: upgrade_requests,
        listeners,
        admin_socket,
        admin: admin.clone(),
        reloads,
        saves,
        pid_file,
        timeout: config.upgrade_timeout,
        predecessor,
    });
    Ok(Running {
        signals,
        upgrader,
        keep_alive: config.limits.keep_alive,
        admin,
        workers,
        control,
        participant,
        exporters,
        tasks,
        stop,
        stop_saving: common.stop_saving,
        stop_control,
    })
}

/// Serves the admin API while this process is the balancer. In an upgrade, the old process responds until the new one is
/// ready.
async fn serve_admin(admin: Arc<Admin>, listener: TcpListener, is_upgrade: bool, tasks: Tasks) {
    if is_upgrade {
        admin.open.cancelled().await;
    }
    admin.replaced.run_until_cancelled(admin::serve(admin.clone(), listener, tasks)).await;
}

/// Reloads the configuration when its file changes. The receiver yields the routes of each reload.
fn start_reloader(
    loaded: &Loaded,
    apply_listeners: ApplyListeners,
    common: &Common,
    tasks: &Tasks,
) -> (Arc<Reloader>, watch::Receiver<Arc<Routes>>) {
    let (sender, routes) = watch::channel(loaded.config.routes.clone());
    let reloader = Arc::new(Reloader::new(loaded, sender, apply_listeners, common.metrics.clone()));
    tasks.spawn(reloader.clone().watch());
    (reloader, routes)
}

/// Loads the TLS files for the registry, if any are set, in order to report on them. The registry client has its own copy.
fn registry_tls(config: &Config) -> Result<Option<Arc<flux_tls::Client>>, flux_tls::Error> {
    let credentials = &config.credentials;
    let (ca, identity) = (credentials.ca.clone(), credentials.identity.clone());
    let load =
        || flux_tls::Client::load(flux_tls::ClientSettings { ca, identity, alpn: Vec::new() }).map(Arc::new);
    credentials.has_tls_files().then(load).transpose()
}

pub(super) fn build_control(
    config: &Config,
    state_dir: Option<&Path>,
    routes: watch::Receiver<Arc<Routes>>,
    Edges { client, prober, tls, open_ports }: Edges,
    common: &Common,
) -> anyhow::Result<(Control, Reporter)> {
    let (mut reporter, reports) = report::channel(common.metrics.reports_dropped.clone());
    let client =
        client.metrics(common.metrics.registry()).build().context("cannot set up the registry client")?;
    let store = state_dir.map(|dir| Store::open(dir, &config.name));
    // Machines that share a home directory have the same default, and must not pass for one balancer.
    let identity = store.as_ref().filter(|_| config.state_dir.configured().is_some()).map(Store::identity);
    let control = Control::new(Parts {
        name: config.name.clone(),
        readiness: common.readiness.clone(),
        policy: config.health.clone(),
        participant: flux_client::internal::participate(&client, &config.name, identity),
        client,
        reports,
        resolver: Resolver::new(ResolverSettings::system(config.name_servers.clone())),
        networks: config.upstream_networks.clone().without(common.internal.clone()),
        tls,
        prober,
        store: store.map(|it| it.until(common.stop_saving.clone())),
        table: common.table.clone(),
        routes,
        pending_queue: common.pending_queue.clone(),
        open_ports,
        metrics: common.metrics.clone(),
    });
    reporter.refusals = control.refusals();
    Ok((control, reporter))
}

/// Tells the registry where clients connect, so that it can show the addresses of services.
fn report_listeners(participant: &flux_client::Participant, urls: &[String]) {
    let urls = urls.iter().filter(|url| url.starts_with("http"));
    let listeners =
        urls.filter_map(|url| Some((url.split_once(':')?.0, url.rsplit_once(':')?.1.parse().ok()?)));
    participant.report(|report| report.set_listeners(listeners));
}

fn build_admin(
    config: &Config,
    discovery: DiscoveryStatus,
    reloader: Arc<Reloader>,
    common: &Common,
) -> anyhow::Result<Arc<Admin>> {
    let tokens =
        config.admin_token_file.as_deref().map(AdminTokens::load).transpose().map_err(anyhow::Error::msg)?;
    Ok(Arc::new(Admin {
        tokens,
        open: CancellationToken::new(),
        name: config.name.clone(),
        table: common.table.clone(),
        discovery,
        metrics: common.metrics.clone(),
        started: Instant::now(),
        reloader,
        drain: CancellationToken::new(),
        drain_grace: config.limits.drain_grace,
        draining: AtomicBool::new(false),
        readiness: common.readiness.clone(),
        replaced: CancellationToken::new(),
    }))
}

fn worker_state(
    config: &Config,
    limits: Limits,
    reporter: Reporter,
    admin: &Arc<Admin>,
    exporters: &Exporters,
    common: &Common,
) -> Shared {
    let for_metrics = admin.clone();
    Shared {
        open: admin.open.clone(),
        limits,
        exposition: Exposition::new(move || for_metrics.exposition()).with_data_port(admin.tokens.is_none()),
        access: exporters.access_log(),
        tracer: exporters.tracer(),
        ..routing_state(config, reporter, admin.discovery.clone(), common)
    }
}

/// Returns the part of the workers' state that needs neither the admin port nor the exporters.
pub(super) fn routing_state(
    config: &Config,
    reporter: Reporter,
    discovery: DiscoveryStatus,
    common: &Common,
) -> Shared {
    Shared {
        open: CancellationToken::new(),
        bodies: BodyStore::new(config.request_buffering.clone(), common.metrics.buffered_bytes.clone()),
        table: common.table.clone(),
        pending_queue: common.pending_queue.clone(),
        suspensions: Arc::default(),
        readiness: common.readiness.clone(),
        passwords: Arc::new(PasswordChecker::new(config.workers)),
        limits: config.limits.clone(),
        reporter,
        metrics: common.metrics.clone(),
        exposition: Exposition::new(String::new),
        debug_config: config.debug_config,
        age: Arc::new(move || discovery.age()),
        automatic: common.automatic.clone(),
        access: None,
        tracer: None,
        io_uring: config.io_uring,
    }
}

/// Cancels `open`, which lets the workers accept connections, once the registry's catalog has been health-checked or the
/// startup timeouts have passed. A saved catalog may list only copies that a deploy has stopped since.
pub(super) async fn open_when_ready(discovery: DiscoveryStatus, open: CancellationToken) {
    let _open_on_return = open.drop_guard();
    if tokio::time::timeout(FIRST_CATALOG_TIMEOUT, discovery.received_unless_down()).await != Ok(true) {
        if !discovery.is_known() {
            warn!(waited = ?FIRST_CATALOG_TIMEOUT, "no catalog yet; requests are rejected until one arrives");
        }
        return;
    }
    let _ = tokio::time::timeout(FIRST_PROBES_TIMEOUT, discovery.probed()).await;
}

/// Raises the open file limit to its maximum, and caps client connections at half of the available descriptors, because
/// each request may also need an upstream connection.
///
/// That is sufficient for HTTP/1. An HTTP/2 client can have 128 concurrent requests, each with its own upstream
/// connection. With many such clients, descriptors run out before the cap is reached, and requests fail until some are
/// closed.
fn fit_open_file_limit(limits: Limits) -> Limits {
    let files = flux_runtime::raise_open_files();
    let connections = (files.saturating_sub(FILES_RESERVED) / 2).max(1);
    if connections < limits.connections_max {
        warn!(files, connections, "the open file limit lowers the maximum number of client connections");
    }
    Limits { connections_max: limits.connections_max.min(connections), ..limits }
}

/// Returns how many connections health checks may keep open: half of the descriptors that the client connections leave.
fn idle_probes_max(limits: &Limits) -> usize {
    flux_runtime::raise_open_files().saturating_sub(2 * limits.connections_max).max(FILES_RESERVED) / 2
}
