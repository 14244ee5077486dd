//! The control task: watches the registry, checks the health of endpoints and publishes an immutable [`Table`].
//!
//! One task owns all state. It receives an input, applies it to [`state`], publishes the result and acknowledges it to the
//! registry. Probes, name lookups and disk writes run in the background, and their results come back as inputs. The task runs on the control thread, so that
//! health decisions and the data path cannot delay each other.

pub mod discovery;
mod endpoint_set;
mod endpoint_state;
mod hosts;
mod internal;
mod notes;
mod obstacles;
mod occupancy;
pub mod outlier;
mod pauses;
mod pools;
pub mod probe;
pub mod record;
pub mod resolver;
mod routes;
mod saving;
mod sessions;
pub mod state;
mod status;
pub mod store;
pub mod tables;
pub mod tcp_ports;
pub mod traffic;
mod withheld;

pub use saving::SaveRequests;
pub use status::DiscoveryStatus;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use flux_client::internal::Feed;
use futures_util::FutureExt;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::pool::{AllowedNetworks, Entry, HealthStatus, PendingQueue, UpstreamTls};
use crate::refusals::Refusals;
use crate::report::Report;
use crate::route::Routes;
use crate::table::Table;
use crate::telemetry::metrics::Metrics;
use internal::InternalServices;
use notes::Notes;
use obstacles::Obstacle;
use pauses::PauseTracker;
use probe::Prober;
use record::Change;
use resolver::{AddressChange, Resolver};
use routes::RouteSources;
use state::{Policy, ProbeResult, ProbeTicket, State};
use store::Store;
use tables::Tables;
use tcp_ports::{OpenPorts, PortFailures};

#[cfg(test)]
mod tests;

/// Maximum concurrent probes. Further probes wait until one of these finishes.
const PROBES_MAX: usize = 512;

/// The pause after building a table, as a multiple of the build time. Changes made meanwhile go into the next table.
const BUILD_PAUSE_FACTOR: u32 = 10;

/// The maximum of that pause, during which requests still reach an endpoint that has just failed.
const BUILD_PAUSE_MAX: Duration = Duration::from_millis(30);

/// Maximum reports handled before publishing, so that a burst of reports produces one table.
const REPORTS_PER_STEP: usize = 256;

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
    watch: flux_client::Watch,
    settings: flux_client::SettingsWatch,
    tables: Tables,
    sources: RouteSources,
    pauses: PauseTracker,
    notes: Notes,
    internal: InternalServices,
    open_ports: OpenPorts,
    port_failures: PortFailures,
    /// The last revision from the watch, until it is acknowledged. That of a restored catalog is never acknowledged,
    /// because it may belong to another cluster.
    unacknowledged: Option<u64>,
    discovery: DiscoveryStatus,
    reports: mpsc::Receiver<Report>,
    /// The ids of closed endpoints whose last request has ended.
    idle: mpsc::Receiver<Arc<str>>,
    resolver: Resolver,
    prober: Arc<Prober>,
    probes: JoinSet<(ProbeTicket, ProbeResult)>,
    /// Finds out which of the instances that a reset has removed were withdrawn, and must not be kept as expired.
    withdrawn: JoinSet<Vec<String>>,
    resets: Arc<Notify>,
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
    /// This balancer on the roster of deploy barriers. It provides the watch on the catalog.
    pub participant: flux_client::Participant,
    /// The client that follows the registry's tables.
    pub client: flux_client::Client,
    /// The watch on the service settings.
    pub settings: flux_client::SettingsWatch,
    /// Failure reports from the workers.
    pub reports: mpsc::Receiver<Report>,
    /// Resolves the host names of instances.
    pub resolver: Resolver,
    /// The addresses that instances may have.
    pub networks: AllowedNetworks,
    /// The TLS settings for `https` instances.
    pub tls: UpstreamTls,
    /// Sends the probes.
    pub prober: Prober,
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

enum Input {
    Update(flux_client::Update),
    Settings(flux_client::Settings),
    Table(flux_client::tables::TableUpdate),
    Report(Report),
    Routes(Arc<Routes>),
    Probed(ProbeTicket, ProbeResult),
    Resolved(AddressChange),
    Idle(Arc<str>),
    Withdrawn(Vec<String>),
    SaveRequest(oneshot::Sender<()>),
    Saved(Option<Duration>),
    Time,
}

impl Control {
    /// Creates the task, and publishes the cached catalog if there is one.
    pub fn new(parts: Parts) -> Control {
        let now = Instant::now();
        let watch = parts.participant.watch();
        let mut tables = Tables::new(parts.client.clone(), parts.participant.clone());
        tables.follow(flux_client::tables::Table::Pauses);
        let discovery = DiscoveryStatus {
            pauses_known: tables.refusal(flux_client::tables::Table::Pauses),
            received: Arc::default(),
            restored: Arc::default(),
            probed: Arc::default(),
            status: watch.status(),
            access_error: watch.access_error(),
            other_clusters: parts.participant.other_clusters(),
        };
        let (idle_sender, idle) = mpsc::channel(IDLE_SIGNALS_MAX);
        let (save_sender, save_receiver) = mpsc::channel(1);
        let mut control = Control {
            sources: RouteSources::new(parts.store.clone(), parts.policy.hold),
            state: State::new(parts.policy)
                .with_queue(parts.pending_queue.clone())
                .with_upstream_security(parts.networks, parts.tls)
                .with_idle_channel(idle_sender),
            client: parts.client,
            idle,
            resolver: parts.resolver,
            pending_queue: parts.pending_queue,
            tables,
            pauses: PauseTracker::new(&parts.name, parts.readiness),
            notes: Notes::default(),
            internal: InternalServices::default(),
            open_ports: parts.open_ports,
            port_failures: PortFailures::new(),
            participant: parts.participant,
            watch,
            settings: parts.settings,
            unacknowledged: None,
            discovery,
            reports: parts.reports,
            prober: Arc::new(parts.prober),
            probes: JoinSet::new(),
            withdrawn: JoinSet::new(),
            resets: Arc::default(),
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
        control.restore_routes(now);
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

    /// Returns a signal for one task, which is notified at each reset of the catalog.
    pub fn resets(&self) -> Arc<Notify> {
        self.resets.clone()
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
        self.sources.finish().await;
    }

    async fn next(&mut self) -> Input {
        let publish_at = match self.state.has_changes() {
            true => Some(self.table_due()),
            false => self.state.next_recount().into_iter().chain(self.pauses.next_recount()).min(),
        };
        // At the probe limit, a finishing probe wakes the loop, so the deadline is not needed.
        let due = self.state.next_deadline().filter(|_| self.probes.len() < PROBES_MAX);
        let until = publish_at.into_iter().chain(due).min();
        tokio::select! {
            update = self.watch.next() => Input::Update(update),
            settings = self.settings.next() => Input::Settings(settings),
            update = self.tables.next() => Input::Table(update),
            Some(report) = self.reports.recv() => Input::Report(report),
            Ok(()) = self.routes.changed() => Input::Routes(self.routes.borrow_and_update().clone()),
            Some(Ok((ticket, result))) = self.probes.join_next() => Input::Probed(ticket, result),
            change = self.resolver.next() => Input::Resolved(change),
            Some(id) = self.idle.recv() => Input::Idle(id),
            Some(ids) = self.withdrawn.join_next() => Input::Withdrawn(ids.unwrap_or_default()),
            Some(waiter) = self.save_requests.1.recv() => Input::SaveRequest(waiter),
            Some(took) = self.saving.join_next() => Input::Saved(took.ok().flatten()),
            () = sleep_until(until) => Input::Time,
        }
    }

    fn handle(&mut self, input: Input) {
        let now = Instant::now();
        match input {
            Input::Update(update) => self.apply_update(update, now),
            Input::Settings(settings) => self.apply_settings(settings),
            Input::Table(update) => self.apply_table(update, now),
            Input::Report(report) => {
                self.state.report(report, now);
                for _ in 1..REPORTS_PER_STEP {
                    let Ok(report) = self.reports.try_recv() else { break };
                    self.state.report(report, now);
                }
            }
            Input::Routes(routes) => self.set_routes(routes, now),
            Input::Probed(ticket, result) => {
                self.state.probed(&ticket, result, now, &mut self.rng);
                while let Some(Ok((ticket, result))) = self.probes.try_join_next() {
                    self.state.probed(&ticket, result, now, &mut self.rng);
                }
            }
            Input::Resolved(change) => {
                self.unsaved = true;
                self.state.addresses_changed(&change.name, change.is_move, now);
            }
            Input::Idle(id) => self.state.became_idle(&id),
            Input::Withdrawn(ids) => {
                ids.iter().for_each(|id| self.state.drop_expired(id, "it was drained or deregistered", now));
            }
            Input::SaveRequest(waiter) if self.can_save() => {
                (self.unsaved, self.is_save_urgent, self.save_waiter) = (true, true, Some(waiter));
            }
            Input::SaveRequest(waiter) => _ = waiter.send(()),
            Input::Saved(took) => self.saved(took, now),
            Input::Time => {}
        }
    }

    fn apply_update(&mut self, update: flux_client::Update, now: Instant) {
        self.internal.note_update(&update, |service| !self.state.records_of(&service.into()).is_empty());
        let change = discovery::change(update);
        match &change {
            Change::Reset { revision, records } => {
                info!(revision, instances = records.len(), "catalog replaced");
            }
            Change::Events { revision, events } => info!(revision, events = events.len(), "catalog changed"),
            Change::Progress { .. } => {}
        }
        self.unsaved |= !matches!(change, Change::Progress { .. });
        let is_reset = matches!(change, Change::Reset { .. });
        self.apply_change(change, now);
        if is_reset {
            self.resets.notify_one();
            let ids =
                self.state.expired().take(notes::NOTES_MAX).map(|(it, _)| (it.id.clone(), it.incarnation));
            self.withdrawn.abort_all();
            self.withdrawn
                .spawn(Box::pin(flux_client::internal::withdrawn(self.client.clone(), ids.collect())));
        }
        self.unacknowledged = Some(self.state.revision());
        self.announce_catalog(now);
    }

    fn apply_change(&mut self, mut change: Change, now: Instant) {
        self.sources.prepare(&mut change);
        self.state.apply(change, now);
        self.merge_routes(now);
    }

    /// Publishes the first catalog from the registry, once the stored routes are there too.
    fn announce_catalog(&mut self, now: Instant) {
        let is_first = self.unacknowledged.is_some() && !self.discovery.received.initialized();
        if is_first && !self.sources.is_awaited(&self.tables, now) {
            self.publish();
            let _ = self.discovery.received.set(());
            self.update_probed();
        }
    }

    fn apply_settings(&mut self, settings: flux_client::Settings) {
        if self.participant.has_lost_history(Feed::Settings) {
            self.internal.note_rollback(self.settings.cluster_id());
        }
        self.internal.note_settings(self.settings.cluster_id(), &settings);
        self.report_kept_internal();
        self.merge_routes(Instant::now());
        let (revision, deploys) = (settings.revision, discovery::deploys(&settings));
        if deploys != *self.state.deploys() {
            info!(revision, running = deploys.len(), "deploys changed");
            self.unsaved = true;
            self.state.set_deploys(deploys);
            self.report_tcp_deploys();
        }
        let limits = discovery::request_limits(&settings);
        self.unsaved |= limits != *self.state.request_limits();
        self.state.set_request_limits(limits);
        let (previous, traffic) = (discovery::previous_traffic(&settings), discovery::traffic(settings));
        if traffic != *self.state.traffic() || previous != *self.state.previous_traffic() {
            info!(revision, services = traffic.len(), "traffic shares changed");
            self.unsaved = true;
        }
        self.state.set_traffic(traffic, revision);
        self.state.set_previous_traffic(previous);
    }

    /// Passes the changes of a table of the registry to the feature that follows it.
    fn apply_table(&mut self, update: flux_client::tables::TableUpdate, now: Instant) {
        use flux_client::tables::Table::{Certificates, Claims, Deploys, Hosts, Pauses, Placements, Routes};
        match update.position.table {
            Routes => self.apply_routes(update, now),
            Pauses => {
                let history_lost = self.participant.has_lost_history(Feed::Table(Pauses));
                if self.pauses.apply(update, history_lost, &mut self.state, &mut self.tables) {
                    self.save_before_acknowledging(now);
                }
            }
            Certificates | Claims | Deploys | Hosts | Placements => {}
        }
    }

    /// Reports the published table and its obstacles to the registry. Does nothing while a newer table is pending.
    fn acknowledge(&mut self, now: Instant) {
        if self.awaits_save_until.is_some_and(|until| now < until) {
            return;
        }
        let Some(obstacles) = self.state.take_obstacles(now) else { return };
        // An idle connection could delay the shutdown of a drained instance.
        self.state.take_closed().iter().for_each(|address| self.prober.idle.close(address));
        self.pauses.count(&self.state, &mut self.tables);
        // A service in the cache may have become internal since.
        if self.pauses.has_arrived && (self.internal.has_settings() || self.discovery.received.initialized())
        {
            self.discovery.pauses_known.cancel();
        }
        // Without the stored routes, their instances would count as ready.
        let revision = self.unacknowledged.take_if(|_| self.discovery.received.initialized());
        let has_findings =
            self.state.take_findings().map(|it| self.notes.update(it, &self.table.load(), now)).is_some();
        let has_expiries = self.state.take_expired_changed();
        self.unsaved |= has_expiries;
        let notes =
            (has_findings || has_expiries).then(|| self.notes.notices(self.state.expired().map(|it| it.0)));
        let settings_revision = self.table.load().settings_revision;
        self.participant.report(|report| {
            for (id, obstacle) in obstacles {
                match obstacle {
                    Some(Obstacle::NotReady(reason)) => report.not_ready(id, reason),
                    Some(Obstacle::InUse(reason)) => report.in_use(id, reason),
                    None => report.clear(id),
                }
            }
            if let Some(revision) = revision {
                report.set_revision(revision);
            }
            report.set_settings_revision(settings_revision);
            if let Some(notes) = notes {
                report.set_notices(flux_records::Topic::Traffic, notes);
            }
            self.tables.acknowledge(report);
        });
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
            self.prober.idle.close_unused(PROBE_IDLE_TIMEOUT);
        }
        self.check_route_timers(now);
        self.announce_catalog(now);
        self.state.tick(now);
        self.pauses.review_lost(&mut self.state, now);
        // The tick may have removed instances with tags.
        self.merge_routes(now);
        let orders = self.state.due(now, PROBES_MAX.saturating_sub(self.probes.len()));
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
        for order in orders {
            let prober = self.prober.clone();
            self.probes.spawn(async move {
                let result = catch_panic(prober.probe(&order)).await;
                (order.ticket, result)
            });
        }
        self.save();
    }

    /// Returns the earliest time at which to publish the changes.
    fn table_due(&self) -> Instant {
        self.state.awaits_probes_until().map_or(self.next_table, |until| until.max(self.next_table))
    }

    /// Sets the `probed` flag once no endpoint of the table awaits a check. It may scan all endpoints, so it runs
    /// once per table and counts as part of the build time.
    fn update_probed(&self) {
        let is_first = self.discovery.is_known() && !self.discovery.probed.initialized();
        if is_first && !self.table.load().entries().any(Entry::awaits_check) {
            let _ = self.discovery.probed.set(());
        }
    }

    fn free_retired(&mut self) {
        self.retired.retain(|table| Arc::strong_count(table) > 1);
    }

    fn publish(&mut self) {
        let begun = Instant::now();
        let Some(table) = self.state.take_table() else { return };
        // Update the metrics first, so that a worker that sees a new endpoint finds its series.
        self.metrics.follow(&table);
        self.metrics.paused_services.set(table.pauses.len() as i64);
        self.metrics.expired_endpoints.set(self.state.expired().count() as i64);
        let routes = table.routes.clone();
        self.retired.push(self.table.swap(Arc::new(table)));
        self.free_retired();
        if !Arc::ptr_eq(&routes, &self.published_routes.borrow()) {
            self.published_routes.send_replace(routes);
            self.update_tcp_ports();
            if !self.published_routes.is_closed() {
                self.tables.await_certificates();
            }
        }
        self.pending_queue.changed();
        self.update_probed();
        self.next_table = Instant::now() + (begun.elapsed() * BUILD_PAUSE_FACTOR).min(BUILD_PAUSE_MAX);
    }
}

/// Turns a panic in `probe` into a failed probe. Without a result, the endpoint would never be probed again.
async fn catch_panic(probe: impl Future<Output = ProbeResult>) -> ProbeResult {
    let result = AssertUnwindSafe(probe).catch_unwind().await;
    result.unwrap_or_else(|_| ProbeResult::Unhealthy("the probe panicked".into()))
}

/// Sleeps until `time`, or forever if it is `None`.
async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}
