//! Obtains and renews a certificate for each host of the routes, together with the other balancers.
//!
//! All shared state is in the registry's table `certificates`. One task on the control thread follows that table, passes
//! certificates and challenges to the listeners, and starts a job for each name that is due. A client cannot add a name: its
//! handshake only shortens the back-off of a routed one.

mod account;
mod context;
mod failure;
mod files;
mod hook;
mod jobs;
mod metrics;
mod names;
mod network;
mod order;
mod precheck;
mod rollover;
mod rows;
mod schedule;
mod seal;
mod served;
mod upkeep;
mod view;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwap;
use flux_client::certificates::Holder;
use flux_client::tables::{Table, TableUpdate, TableWatch};
use flux_input::watch::{Source, Watched};
use flux_routes::Host;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::context::Context;
pub use self::files::report_expired_files;
use self::jobs::Jobs;
use self::metrics::{AcmeMetrics, STATES};
use self::names::Names;
use self::network::Network;
use self::rows::now_ms;
use self::seal::{KeyFile, Keys, Sealer};
use self::served::{Cache, Served};
use self::view::View;
use crate::config::Config;
use crate::config::acme::Settings;
use crate::control::resolver::ResolverSettings;
use crate::control::store::state_file;
use crate::net::listeners::Listeners;
use crate::route::Routes;
use crate::telemetry::metrics::Metrics;

/// The longest time between two steps while there is work, and between two checks for new sealing keys.
const STEP_INTERVAL: Duration = Duration::from_millis(500);

/// A step examines every name. While all certificates are valid and nothing changes, the interval grows with their number.
const IDLE_INTERVAL_PER_NAME: Duration = Duration::from_millis(2);
const IDLE_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How often the file of sealing keys is checked for a change.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The pause after a step or a save, as a multiple of its duration. Both grow with the number of names.
const PAUSE_FACTOR: u32 = 20;

/// The delay after a failed save.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(10);

/// The dependencies of [`Acme`].
pub struct Parts<'a> {
    pub config: &'a Config,
    pub state_dir: Option<&'a Path>,
    pub participant: flux_client::Participant,
    /// The routes from all sources.
    pub routes: watch::Receiver<Arc<Routes>>,
    pub listeners: Arc<Listeners>,
    pub metrics: &'a Metrics,
    /// Cancelled when the balancer begins to stop. It then leaves new jobs to the others.
    pub stopping: CancellationToken,
}

/// The task. See [`Acme::run`].
pub struct Acme {
    context: Arc<Context>,
    feed: TableWatch,
    view: View,
    jobs: Jobs,
    routes: watch::Receiver<Arc<Routes>>,
    listeners: Arc<Listeners>,
    stopping: CancellationToken,
    key_file: Watched<KeyFile>,
    keys: Arc<Keys>,
    cache: Option<PathBuf>,
    /// The running save. It returns its duration, or `None` if it failed.
    saving: JoinSet<Option<Duration>>,
    next_save: Instant,
    next_names: Instant,
}

/// Returns the first reason why the files of `settings` are unusable.
pub fn check(settings: &Settings) -> Result<(), String> {
    KeyFile(settings.seal_key_file.clone()).load()?;
    context::load_tls(settings)?;
    settings.external_account.as_ref().map(context::load_binding).transpose()?;
    settings.dns_hook.as_ref().map_or(Ok(()), |command| hook::check(&command[0]))
}

impl Acme {
    /// Creates the task if `acme` is set, and serves the cached certificates.
    pub fn new(parts: Parts<'_>) -> anyhow::Result<Option<Acme>> {
        let Parts { config, state_dir, participant, routes, listeners, metrics, stopping } = parts;
        let metrics = AcmeMetrics::register(metrics);
        let Some(settings) = config.acme.clone() else { return Ok(None) };
        participant.report(|report| report.follow_table(Table::Certificates));
        let key_file = Watched::load(KeyFile(settings.seal_key_file.clone()), KEY_POLL_INTERVAL)
            .map_err(anyhow::Error::msg)?;
        let tls = context::load_tls(&settings).map_err(anyhow::Error::msg)?;
        let context = Arc::new(Context {
            authority: rows::authority_id(&settings.directory),
            settings,
            client: config.registry_client().build()?,
            holder: Holder { id: participant.id().to_owned(), name: config.name.clone() },
            participant,
            network: Arc::new(Network::new(tls, ResolverSettings::system(config.name_servers.clone()))),
            automatic: listeners.automatic().clone(),
            metrics,
            shared_rows: tokio::sync::Mutex::default(),
            sealer: ArcSwap::from_pointee(Sealer::new(key_file.get(), &[])),
        });
        let now = Instant::now();
        let mut acme = Acme {
            feed: context.client.watch_table(Table::Certificates, ""),
            view: View::new(Served::new(context.automatic.clone(), context.authority.clone())),
            jobs: Jobs::new(context.clone(), now),
            context,
            routes,
            listeners,
            stopping,
            keys: key_file.get(),
            key_file,
            cache: state_dir.map(|directory| state_file(directory, "certificates", &config.name)),
            saving: JoinSet::new(),
            next_save: now,
            next_names: now,
        };
        acme.context.automatic.tickets.share(acme.keys.ticket_secrets());
        acme.restore();
        acme.step();
        Ok(Some(acme))
    }

    fn restore(&mut self) {
        match self.cache.as_deref().map(Cache::load) {
            Some(Ok(cache)) if !cache.certificates.is_empty() => {
                let (count, now_ms) = (cache.certificates.len(), now_ms());
                for (id, record) in cache.certificates {
                    self.view.served.install(&id, record, &self.keys, now_ms);
                }
                self.view.served.is_unsaved = false;
                info!(count, "certificates restored from disk");
            }
            Some(Err(error)) => warn!(%error, "cannot read the saved certificates; starting without them"),
            Some(Ok(_)) | None => {}
        }
    }

    /// Waits up to `limit` for the registry's certificates, unless some were cached. Every handshake would fail meanwhile.
    pub async fn load(&mut self, limit: Duration) {
        if self.view.served.is_empty() {
            match tokio::time::timeout(limit, self.feed.next()).await {
                Ok(update) => self.apply(update),
                Err(_) => {
                    warn!(waited = ?limit, "the registry has not sent the certificates; handshakes fail until it does")
                }
            }
        }
    }

    /// Follows the table and the routes. Never returns.
    pub async fn run(mut self) {
        loop {
            let began = Instant::now();
            let interval = self.step();
            let earliest = Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(STEP_INTERVAL);
            let mut next_step = Instant::now() + interval;
            while Instant::now() < next_step {
                let wake_at = next_step.min(Instant::now() + STEP_INTERVAL);
                tokio::select! {
                    update = self.feed.next() => self.apply(update),
                    Ok(()) = self.routes.changed() => self.next_names = began,
                    () = self.jobs.progress() => {}
                    Some(took) = self.saving.join_next() => self.saved(took.ok().flatten()),
                    () = tokio::time::sleep_until(wake_at.into()) => {
                        if Arc::ptr_eq(&self.key_file.get(), &self.keys) {
                            continue;
                        }
                    }
                }
                next_step = earliest;
            }
        }
    }

    /// Serves the changed certificates and challenges, and confirms that to the registry.
    fn apply(&mut self, update: TableUpdate) {
        let position = update.position.clone();
        self.view.apply(update, &self.keys, Instant::now(), now_ms());
        self.context.automatic.set_answers(self.view.answers());
        self.context.participant.report(|report| report.set_table_position(&position));
        self.save();
    }

    /// Takes in new keys and routes, reports the state of each name, and starts the jobs that are due. Returns the longest
    /// time until the next step.
    fn step(&mut self) -> Duration {
        let (now, now_ms, keys) = (Instant::now(), now_ms(), self.key_file.get());
        if !Arc::ptr_eq(&keys, &self.keys) {
            self.context.automatic.tickets.share(keys.ticket_secrets());
            self.view.served.retry(&keys, now_ms);
            self.keys = keys;
        }
        // The report below ends the problem `NEW_ROUTES`, so it must cover the latest routes.
        if self.next_names <= now || self.routes.has_changed().unwrap_or(false) {
            self.next_names = now + files::INTERVAL;
            self.collect_names();
        }
        self.view.is_denied = self.feed.is_denied();
        if self.view.is_loaded {
            let View { served, statuses, .. } = &mut self.view;
            served.prune(|id| statuses.contains_key(id), now_ms);
            if !self.stopping.is_cancelled() {
                self.jobs.start(&self.view, &self.keys, now, now_ms);
            }
        }
        let Context { metrics, participant, .. } = &*self.context;
        let (account, budget) = (self.context.account_key(), self.context.budget_key());
        let state = self.view.report(&account, budget.as_deref(), &self.keys, now_ms);
        for (label, count) in STATES.into_iter().zip(state.counts) {
            metrics.certificates.with_label_values(&[label]).set(count);
        }
        metrics.expiry.set((state.earliest_expiry_ms.unwrap_or(0) / 1_000) as i64);
        participant.report(|report| {
            report.set_problems(Table::Certificates, state.problems);
            report.set_notices(flux_records::Topic::Certificates, state.notices);
        });
        self.save();
        let is_leased = self.view.statuses.values().any(|entry| entry.status.holder.is_some());
        match state.counts {
            [valid, 0, 0] if !is_leased && !self.view.served.is_unsaved && self.keys.ids().len() == 1 => {
                (IDLE_INTERVAL_PER_NAME * valid as u32).clamp(STEP_INTERVAL, IDLE_INTERVAL_MAX)
            }
            _ => STEP_INTERVAL,
        }
    }

    fn collect_names(&mut self) {
        let (routes, files) = (self.routes.borrow_and_update().clone(), self.listeners.certificates());
        let exact = routes.exact_hosts().map(|name| Host::Exact(name.to_owned()));
        let hosts = exact.chain(routes.wildcard_hosts().map(|name| Host::Wildcard(name.to_owned())));
        let now = SystemTime::now();
        let names = Names::of(hosts, &self.context.settings, |name| {
            files.iter().any(|set| set.needs_automatic(name, now))
        });
        let file_expiry = |name: &String| {
            let lacking = files.iter().filter(|set| set.needs_automatic(name, now));
            let earliest = lacking.map(|set| set.expiry_of(name, now)).min().flatten()?;
            Some((name.clone(), rows::unix_ms(earliest)))
        };
        self.view.files = names.needed.iter().chain(names.excluded.keys()).filter_map(file_expiry).collect();
        self.view.expired_files = files::expired(&self.listeners);
        self.context.automatic.set_needed(&names.needed);
        self.view.needed = names.needed.iter().map(|name| self.context.id_of(name)).collect();
        self.view.excluded = names.excluded;
    }

    fn save(&mut self) {
        let is_due =
            self.view.served.is_unsaved && self.saving.is_empty() && self.next_save <= Instant::now();
        let Some(path) = self.cache.clone().filter(|_| is_due) else { return };
        let cache = self.view.served.take_cache();
        self.saving.spawn_blocking(move || {
            let began = Instant::now();
            if let Err(error) = cache.save(&path) {
                warn!(%error, "cannot save the certificates; they will be missing after a restart without a registry");
                return None;
            }
            Some(began.elapsed())
        });
    }

    /// Schedules the next save after one has finished. `took` is `None` if it failed.
    fn saved(&mut self, took: Option<Duration>) {
        self.view.served.is_unsaved |= took.is_none();
        let pause = took.map_or(SAVE_RETRY_DELAY, |took| (took * PAUSE_FACTOR).min(STEP_INTERVAL));
        self.next_save = Instant::now() + pause;
    }
}
