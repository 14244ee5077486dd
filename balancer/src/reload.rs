//! Reloads the configuration on SIGHUP, when the file changes, or through the admin API.
//!
//! A reload is all or nothing. The whole file is validated as at startup, new addresses are bound, and then the routes are
//! swapped atomically. An invalid or incomplete file or an address that cannot be bound changes nothing. Changed keys that need a
//! restart are reported. The work is done off the control thread, so that health checks and barriers do not wait for it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use flux_input::watch::{Files, Poller};
use serde::Serialize;
use tokio::sync::watch;
use tracing::{info, warn};

use crate::config::listeners::Listener;
use crate::config::{Config, Error, Limits, Loaded, Sections, Source};
use crate::input_file::Streams;
use crate::picker::Strategy;
use crate::preflight;
use crate::route::Routes;
use crate::telemetry::metrics::Metrics;

mod truncation;

use truncation::Version;

/// How to apply a key that a reload cannot. A plain restart makes new requests wait for the open ones, and then cuts those.
pub const RESTART_REMEDY: &str = "the balancer restarts gracefully on SIGUSR2: run `systemctl kill --kill-whom=main \
                                  --signal=USR2 flux-balancer`";

/// How often the file is checked for changes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The cause of a reload.
#[derive(Clone, Copy)]
enum Trigger {
    /// The file changed. It may still be incomplete.
    Poll,
    /// SIGHUP or the admin API.
    Explicit,
}

/// The result of a successful reload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, schemars::JsonSchema)]
#[schemars(rename = "Reloaded")]
pub struct Outcome {
    /// Whether the file differs from the one loaded before.
    pub changed: bool,
    /// The number of configurations loaded so far, including this one.
    pub generation: u64,
    /// Changed keys that keep their old values until a restart.
    pub needs_restart: Vec<&'static str>,
    /// Settings that are valid but probably unintended.
    pub warnings: Vec<String>,
}

/// Replaces the set of listeners. If it fails, the listeners are unchanged.
pub type ApplyListeners = Box<dyn Fn(&[Listener]) -> Result<(), Error> + Send + Sync>;

/// Reads the configuration file again and applies the settings that can change at run time.
pub struct Reloader {
    source: Source,
    routes: watch::Sender<Arc<Routes>>,
    apply_listeners: ApplyListeners,
    metrics: Arc<Metrics>,
    /// The startup values of the settings that need a restart.
    startup_settings: Vec<(&'static str, String)>,
    /// The state of the file at startup.
    files: Files,
    /// Kept apart from `state`, which is locked during a reload.
    strategy: Mutex<Strategy>,
    latest: watch::Sender<Arc<Config>>,
    state: Mutex<State>,
}

struct State {
    text: String,
    sections: Sections,
    /// The inode of the file when `text` was last read.
    inode: Option<u64>,
    config: Config,
    outcome: Outcome,
}

impl Reloader {
    /// Starts from `loaded`. Each reload passes its listeners to `apply_listeners` and sends its routes to `routes`.
    pub fn new(
        loaded: &Loaded,
        routes: watch::Sender<Arc<Routes>>,
        apply_listeners: ApplyListeners,
        metrics: Arc<Metrics>,
    ) -> Reloader {
        let (config, source, text) = (&loaded.config, loaded.source.clone(), loaded.text.clone());
        metrics.config_generation.set(1);
        let outcome =
            Outcome { changed: false, generation: 1, needs_restart: Vec::new(), warnings: Vec::new() };
        let (sections, inode) = (loaded.sections, loaded.inode);
        let state = Mutex::new(State { text, sections, inode, config: config.clone(), outcome });
        let startup_settings = restart_only_settings(config);
        let (files, strategy) = (loaded.files.clone(), Mutex::new(config.load_balancing.strategy));
        let latest = watch::Sender::new(Arc::new(config.clone()));
        Reloader {
            source,
            routes,
            apply_listeners,
            metrics,
            startup_settings,
            files,
            strategy,
            latest,
            state,
        }
    }

    /// Returns the current default strategy, which applies to routes that set none.
    pub fn strategy(&self) -> Strategy {
        *self.strategy.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Follows the configuration as it was last read, including the keys that need a restart.
    pub fn latest(&self) -> watch::Receiver<Arc<Config>> {
        self.latest.subscribe()
    }

    /// Returns the routes of the latest configuration.
    pub fn routes(&self) -> Arc<Routes> {
        self.routes.borrow().clone()
    }

    /// Reloads the configuration on request. On failure, logs the error and keeps the current configuration.
    pub async fn reload(self: &Arc<Self>) -> Result<Outcome, Error> {
        let reloader = self.clone();
        let reload = tokio::task::spawn_blocking(move || reloader.reload_for(Trigger::Explicit));
        reload.await.unwrap_or_else(|error| Err(Error::Value(format!("the reload did not finish: {error}"))))
    }

    fn reload_for(&self, trigger: Trigger) -> Result<Outcome, Error> {
        let result = self.try_reload(trigger);
        let label = match &result {
            Ok(outcome) if outcome.changed => "done",
            Ok(_) => "unchanged",
            Err(error) => {
                warn!(%error, "cannot reload the configuration; keeping the previous one");
                "failed"
            }
        };
        self.metrics.config_reloads.with_label_values(&[label]).inc();
        result
    }

    fn try_reload(&self, trigger: Trigger) -> Result<Outcome, Error> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let inode = self.source.inode();
        let text = self.source.read(Streams::Refuse)?;
        if text == state.text {
            state.inode = inode;
            return Ok(Outcome {
                changed: false,
                warnings: warnings(&state.config),
                ..state.outcome.clone()
            });
        }
        let (mut config, sections) = self.source.resolve(&text)?;
        let (old, new) =
            (Version { text: &state.text, sections: state.sections }, Version { text: &text, sections });
        let doubt = truncation::check(&old, &new, inode == state.inode, trigger)
            .map_err(|reason| Error::Value(format!("{}: {reason}", self.source.name())))?;
        (self.apply_listeners)(&config.listeners)?;
        if let Some(routes) = Arc::get_mut(&mut config.routes) {
            routes.inherit(&self.routes.borrow());
        }
        let settings = restart_only_settings(&config);
        let changed = self.startup_settings.iter().zip(&settings).filter(|(old, new)| old != new);
        let needs_restart: Vec<&'static str> = changed.map(|(old, _)| old.0).collect();
        let generation = state.outcome.generation + 1;
        self.routes.send_replace(config.routes.clone());
        self.latest.send_replace(Arc::new(config.clone()));
        *self.strategy.lock().unwrap_or_else(PoisonError::into_inner) = config.load_balancing.strategy;
        self.metrics.config_generation.set(generation as i64);
        info!(generation, routes = config.route_lines.len(), "configuration reloaded");
        if !needs_restart.is_empty() {
            warn!(keys = needs_restart.join(", "), "these changes need a restart; {RESTART_REMEDY}");
        }
        let mut warnings = warnings(&config);
        warnings.extend(doubt.map(str::to_owned));
        for warning in &warnings {
            warn!("{warning}");
        }
        let outcome = Outcome { changed: true, generation, needs_restart, warnings };
        *state = State { text, sections, inode, config, outcome: outcome.clone() };
        Ok(outcome)
    }

    /// Polls the file, and reloads once it has changed and then stayed the same for one interval. Never returns.
    pub async fn watch(self: Arc<Self>) {
        let (mut files, mut is_pending) = (self.files.clone(), false);
        let _poller = Poller::start(POLL_INTERVAL, move || {
            let was_pending = std::mem::replace(&mut is_pending, files.have_changed());
            // The file can be missing briefly while it is replaced.
            if was_pending && !is_pending && self.source.inode().is_some() {
                // `reload_for` logs its own errors.
                let _ = self.reload_for(Trigger::Poll);
            }
        });
        std::future::pending().await
    }
}

/// Returns the warnings of `config` and of the files that it names. The running balancer already has its log and its
/// certificates open, so what would prevent a start does not prevent a reload.
fn warnings(config: &Config) -> Vec<String> {
    let report = preflight::check(config);
    let errors = report.errors.iter().map(|error| format!("a restart would fail: {error}"));
    config.warnings.iter().cloned().chain(report.warnings).chain(errors).collect()
}

/// Returns the settings that cannot change at run time, as pairs of name and value. The names appear in the admin API.
fn restart_only_settings(config: &Config) -> Vec<(&'static str, String)> {
    // This field is configured under `outlierDetection`, so it is reported with that key.
    let gateway_failures = config.limits.gateway_failures;
    let limits = Limits { gateway_failures: false, ..config.limits.clone() };
    let tracing_secrets: Vec<&[u8]> =
        config.tracing.iter().flat_map(|it| it.headers.values()).map(|value| value.as_bytes()).collect();
    vec![
        ("name", config.name.clone()),
        ("admin", config.admin.to_string()),
        ("serviceRegistryURL", config.registry.join(",")),
        ("adminTokenFile", format!("{:?}", config.admin_token_file)),
        // The values are only compared.
        ("registryToken", config.credentials.token.as_ref().map(|token| token.0.clone()).unwrap_or_default()),
        ("registryTokenFile", format!("{:?}", config.credentials.token_file)),
        ("registryCaFile", format!("{:?}", config.credentials.ca)),
        ("registryCertFile or registryKeyFile", format!("{:?}", config.credentials.identity)),
        ("acme", format!("{:?}", config.acme)),
        ("upstreamNetworks", format!("{:?}", config.upstream_networks)),
        ("upstreamTls", format!("{:?}", config.upstream_tls)),
        ("logFormat", format!("{:?}", config.log_format)),
        ("workers", config.workers.to_string()),
        ("ioUring", config.io_uring.to_string()),
        ("nameServers", format!("{:?}", config.name_servers)),
        ("stateDir", format!("{:?}", config.state_dir.configured())),
        ("requestBuffering", format!("{:?}", config.request_buffering)),
        (
            "health checks, outlierDetection, zones or slowStart",
            format!(
                "{:?}{:?}{:?}{:?}{gateway_failures}",
                config.health, config.probe_timeout, config.probe_method, config.probe_statuses
            ),
        ),
        ("connection limits and time-outs, maxConnections or drainGrace", format!("{limits:?}")),
        ("upgradeTimeout", format!("{:?}", config.upgrade_timeout)),
        ("accessLog", format!("{:?}", config.access_log)),
        ("debugHeaders or serverTiming", format!("{:?}", config.debug_config)),
        ("tracing", format!("{:?}{tracing_secrets:?}", config.tracing)),
    ]
}
