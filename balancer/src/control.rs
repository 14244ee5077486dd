//! The control task: follows the registry's feed, checks the health of endpoints and publishes an immutable [`Table`].
//!
//! One task owns all state. It receives an input, applies it to [`state`], publishes the result and acknowledges it to the
//! registry. Probes, name lookups and disk writes run in the background, and their results come back as inputs. The task runs on the control thread, so that
//! health decisions and the data path cannot delay each other.

pub mod discovery;
mod endpoint_set;
mod endpoint_state;
mod hosts;
mod inputs;
mod internal;
mod notes;
mod obstacles;
mod occupancy;
pub mod outlier;
mod pauses;
mod pending_report;
mod pools;
pub mod probe;
mod probing;
mod publishing;
pub mod record;
pub mod resolver;
mod route_history;
mod routes;
mod saving;
mod sessions;
pub mod state;
mod status;
pub mod store;
pub mod tcp_ports;
pub mod traffic;
mod updates;
mod withheld;

pub use saving::SaveRequests;
pub use status::DiscoveryStatus;

use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use flux_client::internal::{Feed, Position};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::pool::{AllowedNetworks, HealthStatus, PendingQueue, UpstreamTls};
use crate::refusals::Refusals;
use crate::report::Report;
use crate::route::Routes;
use crate::table::Table;
use crate::telemetry::metrics::Metrics;
use internal::InternalServices;
use notes::Notes;
use pauses::PauseTracker;
use pending_report::PendingReport;
use probe::Probes;
use resolver::Resolver;
use routes::RouteSources;
use state::{Policy, ProbeResult, ProbeTicket, State};
use store::Store;
use tcp_ports::{OpenPorts, PortFailures};

#[cfg(test)]
mod tests;

/// Maximum pending signals that a draining endpoint has become idle. A periodic recount covers the dropped ones.
const IDLE_SIGNALS_MAX: usize = 1024;

/// The minimum time between two checks of the TLS files and of the TCP ports. The task wakes at least once a second.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The idle connections of probes are closed after one to two times this long without use. Probes that run late must still
/// find theirs, or they would never catch up.
const PROBE_IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The control task. See [`Control::run`].
pub struct Control {
    state: State,
    client: flux_client::Client,
    participant: flux_client::Participant,
    feed: Feed,
    pending_report: PendingReport,
    sources: RouteSources,
    pauses: PauseTracker,
    notes: Notes,
    internal: InternalServices,
    /// The cluster of the state that was restored from disk.
    restored_cluster: Option<String>,
    open_ports: OpenPorts,
    port_failures: PortFailures,
    /// The position of the feed's last step. That of a restored state is never acknowledged, because it may belong to another
    /// cluster.
    position: Option<Position>,
    discovery: DiscoveryStatus,
    reports: mpsc::Receiver<Report>,
    /// The ids of closed endpoints whose last request has ended.
    idle: mpsc::Receiver<Arc<str>>,
    resolver: Resolver,
    prober: Arc<dyn Probes>,
    probes: JoinSet<(ProbeTicket, ProbeResult)>,
    /// Finds out which of the instances that a reset has removed were withdrawn, and must not be kept as expired.
    withdrawn: JoinSet<Vec<String>>,
    store: Option<Store>,
    /// The running save. It returns its duration, or `None` if it failed.
    saving: JoinSet<Option<Duration>>,
    unsaved: bool,
    /// The learned members of the registry at the last save.
    saved_members: Vec<Arc<str>>,
    /// Whether an unsaved change closes a service, so that the next save does not wait for `next_save`.
    is_save_urgent: bool,
    /// Until when acknowledgements wait for such a change to reach the disk.
    awaits_save_until: Option<Instant>,
    save_requests: (SaveRequests, mpsc::Receiver<oneshot::Sender<()>>),
    /// Notified if the next save succeeds.
    save_waiter: Option<oneshot::Sender<()>>,
    /// The earliest time for the next save.
    next_save: Instant,
    /// The earliest time for the next table.
    next_table: Instant,
    next_check: Instant,
    /// When the unused connections of probes are closed next.
    next_sweep: Instant,
    table: Arc<ArcSwap<Table>>,
    /// The earlier tables that a worker still has. This task frees them, so that no request waits for that.
    retired: Vec<Arc<Table>>,
    routes: watch::Receiver<Arc<Routes>>,
    /// The routes of the published table.
    published_routes: watch::Sender<Arc<Routes>>,
    metrics: Arc<Metrics>,
    rng: fastrand::Rng,
    pending_queue: Arc<PendingQueue>,
}

/// The dependencies of [`Control`].
pub struct Parts {
    /// The name of this balancer.
    pub name: String,
    /// Takes the drain of its host.
    pub readiness: Arc<crate::readiness::Readiness>,
    /// The health check settings.
    pub policy: Policy,
    /// This balancer on the roster of deploy barriers. It provides the feed.
    pub participant: flux_client::Participant,
    /// The client of the participant.
    pub client: flux_client::Client,
    /// Failure reports from the workers.
    pub reports: mpsc::Receiver<Report>,
    /// Resolves the host names of instances.
    pub resolver: Resolver,
    /// The addresses that instances may have.
    pub networks: AllowedNetworks,
    /// The TLS settings for `https` instances.
    pub tls: UpstreamTls,
    /// Sends the probes.
    pub prober: Arc<dyn Probes>,
    /// The on-disk cache of the catalog, if configured.
    pub store: Option<Store>,
    /// The slot in which tables are published.
    pub table: Arc<ArcSwap<Table>>,
    /// The current routes, updated on each reload.
    pub routes: watch::Receiver<Arc<Routes>>,
    /// The queue of waiting requests, which is notified of each new table.
    pub pending_queue: Arc<PendingQueue>,
    /// Opens the TCP ports of internal services.
    pub open_ports: OpenPorts,
    /// The metrics of the process.
    pub metrics: Arc<Metrics>,
}

impl Control {
    /// Creates the task, and publishes the cached catalog if there is one.
    pub fn new(parts: Parts) -> Control {
        let now = Instant::now();
        let feed = parts.participant.feed(parts.routes.borrow().may_get_default_pool());
        // This precedes the first acknowledgement, or a barrier could pass without this balancer.
        parts.participant.report(|report| report.follow_table(flux_client::tables::Table::Pauses));
        let discovery = DiscoveryStatus {
            received: Arc::default(),
            restored: Arc::default(),
            probed: Arc::default(),
            status: feed.status(),
            access_error: feed.access_error(),
            other_clusters: parts.participant.other_clusters(),
        };
        let (idle_sender, idle) = mpsc::channel(IDLE_SIGNALS_MAX);
        let (save_sender, save_receiver) = mpsc::channel(1);
        let mut control = Control {
            sources: RouteSources::new(parts.policy.hold),
            state: State::new(parts.policy)
                .with_queue(parts.pending_queue.clone())
                .with_upstream_security(parts.networks, parts.tls)
                .with_idle_channel(idle_sender),
            client: parts.client,
            idle,
            resolver: parts.resolver,
            pending_queue: parts.pending_queue,
            pending_report: PendingReport::default(),
            pauses: PauseTracker::new(&parts.name, parts.readiness),
            notes: Notes::default(),
            internal: InternalServices::default(),
            restored_cluster: None,
            open_ports: parts.open_ports,
            port_failures: PortFailures::new(),
            participant: parts.participant,
            feed,
            position: None,
            discovery,
            reports: parts.reports,
            prober: parts.prober,
            probes: JoinSet::new(),
            withdrawn: JoinSet::new(),
            store: parts.store,
            saving: JoinSet::new(),
            unsaved: false,
            saved_members: Vec::new(),
            is_save_urgent: false,
            awaits_save_until: None,
            save_requests: (SaveRequests(save_sender), save_receiver),
            save_waiter: None,
            next_save: now,
            next_table: now,
            next_check: now,
            next_sweep: now,
            published_routes: watch::Sender::new(parts.table.load().routes.clone()),
            table: parts.table,
            retired: Vec::new(),
            routes: parts.routes,
            metrics: parts.metrics,
            rng: fastrand::Rng::new(),
        };
        let routes = control.routes.borrow_and_update().clone();
        control.set_routes(routes, now);
        control.restore();
        control
    }

    /// Returns a view of the discovery state.
    pub fn discovery_status(&self) -> DiscoveryStatus {
        self.discovery.clone()
    }

    /// Returns the handle with which an upgrade saves the catalog.
    pub fn save_requests(&self) -> SaveRequests {
        self.save_requests.0.clone()
    }

    /// Returns where the workers count the requests that they refuse.
    pub fn refusals(&self) -> Arc<Refusals> {
        self.notes.refusals.clone()
    }

    /// Returns this balancer's handle on the roster, with which it leaves.
    pub fn participant(&self) -> flux_client::Participant {
        self.participant.clone()
    }

    /// Returns the routes that the workers have, from all sources. A change arrives before it is acknowledged.
    pub fn routes(&self) -> watch::Receiver<Arc<Routes>> {
        self.published_routes.subscribe()
    }

    /// Runs until `stop` is cancelled, then saves any unsaved changes.
    pub async fn run(mut self, stop: CancellationToken) {
        loop {
            self.step();
            let input = tokio::select! {
                () = stop.cancelled() => break,
                input = self.next() => input,
            };
            self.handle(input);
        }
        if let Some(took) = self.saving.join_next().await {
            self.saved(took.ok().flatten(), Instant::now());
        }
        self.next_save = Instant::now();
        self.save();
        self.saving.join_next().await;
    }

    /// Performs the work that is due: logs health changes, publishes and acknowledges a table, starts lookups and probes,
    /// and saves the catalog.
    fn step(&mut self) {
        let now = Instant::now();
        if self.next_check <= now {
            self.next_check = now + CHECK_INTERVAL;
            self.free_retired();
            self.state.reload_tls(now);
            self.update_tcp_ports();
        }
        if self.next_sweep <= now {
            self.next_sweep = now + PROBE_IDLE_TIMEOUT;
            self.prober.idle().close_unused(PROBE_IDLE_TIMEOUT);
        }
        self.end_route_hold(now);
        self.state.tick(now);
        self.pauses.review(&mut self.state);
        // The tick may have removed instances with tags.
        self.merge_routes(now);
        let orders = self.state.due(now, self.room_for_probes());
        for health_change in self.state.take_health_changes() {
            let (instance, upstream, why) = (&health_change.id, &health_change.authority, &health_change.why);
            match health_change.health {
                HealthStatus::Up => info!(instance, %upstream, why, "in rotation"),
                health => warn!(instance, %upstream, why, standing = health.name(), "out of rotation"),
            }
        }
        self.metrics.ejections.inc_by(self.state.ejections().saturating_sub(self.metrics.ejections.get()));
        if self.table_due() <= now {
            self.publish();
        }
        self.acknowledge(now);
        self.resolver.add(self.state.hosts().take_added());
        self.start_probes(orders);
        self.save();
    }
}
