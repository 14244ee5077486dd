//! Follows the registry, probes endpoints, judges them, and publishes one immutable [`Table`].
//!
//! A single task owns everything. It takes an `Input`, lets [`state`] decide, and publishes; what is slow
//! (probes, the disk) runs beside it and comes back as an input. Runs on the control thread, so that a busy
//! data path never delays a health decision, nor the other way round.

pub mod discovery;
mod endpoint_set;
mod endpoint_state;
pub mod outlier;
mod pools;
pub mod probe;
pub mod record;
pub mod state;
pub mod store;

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use futures_util::FutureExt;
use tokio::sync::{SetOnce, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::metrics::Metrics;
use crate::pool::{HealthStatus, PendingQueue};
use crate::report::Report;
use crate::route::Routes;
use crate::table::Table;
use probe::Prober;
use record::Change;
use state::{Policy, ProbeResult, ProbeTicket, State};
use store::{Saved, Store};

#[cfg(test)]
mod tests;

/// Probes under way at once; of the others none is late by more than these take.
const PROBES_MAX: usize = 512;

/// Before saving is tried again after it failed: a disk that is full stays so for a while.
const SAVING_AGAIN: Duration = Duration::from_secs(10);

/// Time that is not spent saving, for each time that it took: a large catalog that changes all the time would keep the
/// disk busy for nothing.
const SAVING_REST: u32 = 100;

/// The same for building tables; what changes meanwhile comes with the next one.
const BUILDING_REST: u32 = 10;

/// The longest such rest: meanwhile requests still go to whoever has just failed.
const BUILDING_REST_MAX: Duration = Duration::from_millis(30);

/// Reports taken at once before publishing, so that a burst of them makes one pool.
const REPORTS_PER_STEP: usize = 256;

/// What others may know of the catalog behind the pool.
#[derive(Clone)]
pub struct DiscoveryStatus {
    /// Set once what the registry said is published.
    heard: Arc<SetOnce<()>>,
    restored: Arc<OnceLock<(Instant, Duration)>>,
    /// Set once everybody in it has been probed.
    probed: Arc<SetOnce<()>>,
    status: watch::Receiver<flux::WatchStatus>,
}

impl DiscoveryStatus {
    /// Whether there is one at all, from the registry or from disk. Before that a pool says nothing.
    pub fn is_known(&self) -> bool {
        self.heard.initialized() || self.restored.get().is_some()
    }

    /// Returns once there is one.
    pub async fn known(&self) {
        if !self.is_known() {
            self.heard.wait().await;
        }
    }

    /// Returns once everybody in it has been probed, whoever came or went meanwhile.
    pub async fn probed(&self) {
        self.probed.wait().await;
    }

    /// How old it may be: the time since the registry was last heard of, or since what was found on disk was
    /// saved.
    pub fn age(&self) -> Option<Duration> {
        if self.heard.initialized() {
            return Some(self.status.borrow().last_heard.elapsed());
        }
        self.restored.get().map(|(loaded, age)| *age + loaded.elapsed())
    }

    /// How the registry is being followed.
    pub fn status(&self) -> flux::WatchStatus {
        self.status.borrow().clone()
    }
}

/// The control side, ready to run.
pub struct Control {
    state: State,
    watch: flux::Watch,
    catalog: DiscoveryStatus,
    reports: mpsc::Receiver<Report>,
    prober: Arc<Prober>,
    probes: JoinSet<(ProbeTicket, ProbeResult)>,
    store: Option<Store>,
    /// Each returns how long it took, if it did not fail.
    saving: JoinSet<Option<Duration>>,
    unsaved: bool,
    /// No further save before.
    save_floor: Instant,
    /// No further table before.
    table_floor: Instant,
    table: Arc<ArcSwap<Table>>,
    routes: watch::Receiver<Arc<Routes>>,
    metrics: Arc<Metrics>,
    rng: fastrand::Rng,
    pending_queue: Arc<PendingQueue>,
}

/// What a control side is made of.
pub struct Parts {
    /// Knobs.
    pub policy: Policy,
    /// The registry's changes.
    pub watch: flux::Watch,
    /// What the workers saw.
    pub reports: mpsc::Receiver<Report>,
    /// How to probe.
    pub prober: Prober,
    /// Where records outlive the process.
    pub store: Option<Store>,
    /// Where tables are published.
    pub table: Arc<ArcSwap<Table>>,
    /// The routes in force, and those that replace them.
    pub routes: watch::Receiver<Arc<Routes>>,
    /// Where requests wait for a slot.
    pub pending_queue: Arc<PendingQueue>,
    /// Counts.
    pub metrics: Arc<Metrics>,
}

enum Input {
    Update(flux::Update),
    Report(Report),
    Routes(Arc<Routes>),
    Probed(ProbeTicket, ProbeResult),
    Saved(Option<Duration>),
    Time,
}

impl Control {
    /// Restores what the store holds and publishes it.
    pub fn new(parts: Parts) -> Control {
        let now = Instant::now();
        let catalog = DiscoveryStatus {
            heard: Arc::default(),
            restored: Arc::default(),
            probed: Arc::default(),
            status: parts.watch.status(),
        };
        let mut control = Control {
            state: State::new(parts.policy).with_queue(parts.pending_queue.clone()),
            pending_queue: parts.pending_queue,
            watch: parts.watch,
            catalog,
            reports: parts.reports,
            prober: Arc::new(parts.prober),
            probes: JoinSet::new(),
            store: parts.store,
            saving: JoinSet::new(),
            unsaved: false,
            save_floor: now,
            table_floor: now,
            table: parts.table,
            routes: parts.routes,
            metrics: parts.metrics,
            rng: fastrand::Rng::new(),
        };
        let routes = control.routes.borrow_and_update().clone();
        control.state.set_routes(routes, now);
        control.restore();
        control
    }

    /// A handle to what is known of the catalog.
    pub fn catalog(&self) -> DiscoveryStatus {
        self.catalog.clone()
    }

    /// Runs until `stop`, and then saves what has changed since the last time.
    pub async fn run(mut self, stop: CancellationToken) {
        loop {
            self.act();
            let input = tokio::select! {
                () = stop.cancelled() => break,
                input = self.next() => input,
            };
            self.take(input);
        }
        if let Some(took) = self.saving.join_next().await {
            self.saved(took.ok().flatten(), Instant::now());
        }
        self.save_floor = Instant::now();
        self.save();
        self.saving.join_next().await;
    }

    async fn next(&mut self) -> Input {
        let news = self.state.has_news().then_some(self.table_floor);
        // While as many probes run as may, whatever is due waits for the end of one.
        let due = self.state.next_deadline().filter(|_| self.probes.len() < PROBES_MAX);
        let until = news.into_iter().chain(due).min();
        tokio::select! {
            update = self.watch.next() => Input::Update(update),
            Some(report) = self.reports.recv() => Input::Report(report),
            Ok(()) = self.routes.changed() => Input::Routes(self.routes.borrow_and_update().clone()),
            Some(Ok((ticket, result))) = self.probes.join_next() => Input::Probed(ticket, result),
            Some(took) = self.saving.join_next() => Input::Saved(took.ok().flatten()),
            () = sleep_until(until) => Input::Time,
        }
    }

    fn take(&mut self, input: Input) {
        let now = Instant::now();
        match input {
            Input::Update(update) => self.learn(update, now),
            Input::Report(report) => {
                self.state.report(report, now);
                for _ in 1..REPORTS_PER_STEP {
                    let Ok(report) = self.reports.try_recv() else { break };
                    self.state.report(report, now);
                }
            }
            Input::Routes(routes) => self.state.set_routes(routes, now),
            Input::Probed(ticket, result) => self.state.probed(&ticket, result, now, &mut self.rng),
            Input::Saved(took) => self.saved(took, now),
            Input::Time => {}
        }
    }

    fn learn(&mut self, update: flux::Update, now: Instant) {
        let change = discovery::change(update);
        match &change {
            Change::Reset { revision, records } => {
                info!(revision, instances = records.len(), "catalog replaced");
            }
            Change::Events { revision, events } => info!(revision, events = events.len(), "catalog changed"),
            Change::Progress { .. } => {}
        }
        self.unsaved |= !matches!(change, Change::Progress { .. });
        self.state.apply(change, now);
        if !self.catalog.heard.initialized() {
            self.publish();
            let _ = self.catalog.heard.set(());
        }
    }

    /// Carries out what the state wants: tells, publishes, probes, saves.
    fn act(&mut self) {
        let now = Instant::now();
        self.state.tick(now);
        let orders = self.state.due(now, PROBES_MAX.saturating_sub(self.probes.len()));
        for notice in self.state.take_notices() {
            let (instance, upstream, why) = (&notice.id, &notice.authority, &notice.why);
            match notice.health {
                HealthStatus::Up => info!(instance, %upstream, why, "in rotation"),
                health => warn!(instance, %upstream, why, standing = health.name(), "out of rotation"),
            }
        }
        self.metrics.ejections.inc_by(self.state.ejections().saturating_sub(self.metrics.ejections.get()));
        if self.table_floor <= now {
            self.publish();
        }
        self.note_probed();
        for order in orders {
            let prober = self.prober.clone();
            self.probes.spawn(async move {
                let result = survived(prober.probe(&order)).await;
                (order.ticket, result)
            });
        }
        self.save();
    }

    /// Notes, once, that what is published has nobody any more who was not probed.
    fn note_probed(&self) {
        let is_first = self.catalog.is_known() && !self.catalog.probed.initialized();
        if is_first && self.table.load().entries().all(|e| e.health != HealthStatus::Unproven) {
            let _ = self.catalog.probed.set(());
        }
    }

    fn publish(&mut self) {
        let begun = Instant::now();
        let Some(table) = self.state.take_table() else { return };
        // In this order: a worker that sees a new endpoint finds its series.
        self.metrics.follow(&table);
        self.table.store(Arc::new(table));
        self.pending_queue.changed();
        self.table_floor = Instant::now() + (begun.elapsed() * BUILDING_REST).min(BUILDING_REST_MAX);
    }

    fn save(&mut self) {
        let may = self.unsaved && self.saving.is_empty() && self.save_floor <= Instant::now();
        let Some(store) = self.store.as_ref().filter(|_| may) else { return };
        self.unsaved = false;
        let saved = Saved::new(self.state.revision(), self.state.records().cloned().collect());
        let store = store.clone();
        self.saving.spawn_blocking(move || {
            let begun = Instant::now();
            if let Err(error) = store.save(&saved) {
                warn!(%error, "cannot save the endpoints; a restart without a registry will know none");
                return None;
            }
            Some(begun.elapsed())
        });
    }

    /// A save has ended; nothing says how long it `took` if it failed.
    fn saved(&mut self, took: Option<Duration>, now: Instant) {
        self.unsaved |= took.is_none();
        self.save_floor = now + took.map_or(SAVING_AGAIN, |took| took * SAVING_REST);
    }

    fn restore(&mut self) {
        let loaded = self.store.as_ref().map(Store::load);
        match loaded {
            Some(Ok(Some(saved))) if !saved.records.is_empty() => {
                info!(
                    revision = saved.revision,
                    instances = saved.records.len(),
                    "catalog restored from disk"
                );
                let age = saved.age();
                let reset = Change::Reset { revision: saved.revision, records: saved.records };
                self.state.apply(reset, Instant::now());
                self.publish();
                let _ = self.catalog.restored.set((Instant::now(), age));
            }
            Some(Err(error)) => warn!(%error, "cannot read the saved endpoints, going on without"),
            Some(Ok(_)) | None => {}
        }
    }
}

/// What `probe` finds. One that panics is a mistake of ours, but has to end: its endpoint would never be probed again.
async fn survived(probe: impl Future<Output = ProbeResult>) -> ProbeResult {
    let result = AssertUnwindSafe(probe).catch_unwind().await;
    result.unwrap_or_else(|_| ProbeResult::Unhealthy("the probe panicked".into()))
}

/// For ever if there is no such time.
async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}
