//! Applies changes of the listener configuration and of certificate files while the balancer runs.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::config::Error;
use crate::net::listeners::Listeners;
use crate::reload::{ApplyListeners, Reloader};
use crate::telemetry::metrics::Metrics;

/// How often certificate files are checked for changes.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Holds back reloads during an upgrade, because closing a shared listener would block it for the other process too.
#[derive(Default)]
pub struct ReloadGate(Mutex<GateState>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum GateState {
    #[default]
    Open,
    Paused,
    /// Paused, and a reload has been refused.
    Pending,
}

impl ReloadGate {
    /// Refuses reloads from now on. Waits for a change of listeners that is in progress.
    pub fn pause(&self) {
        *self.state() = GateState::Paused;
    }

    /// Allows reloads again, and repeats one that was refused.
    pub fn resume(&self, reloader: &Reloader) {
        let before = std::mem::take(&mut *self.state());
        if before == GateState::Pending {
            // `reload` logs its own errors.
            let _ = reloader.reload();
        }
    }

    fn state(&self) -> MutexGuard<'_, GateState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the callback that opens and closes listeners on reload. It fails once `stop_accepting` is cancelled.
pub fn updater(
    listeners: Arc<Listeners>,
    gate: Arc<ReloadGate>,
    stop_accepting: CancellationToken,
) -> ApplyListeners {
    Box::new(move |wanted| {
        if stop_accepting.is_cancelled() {
            // The workers would not accept on a new address, and the replacement process could not bind it.
            return Err(Error::Value("cannot reload while the balancer is draining".into()));
        }
        let mut gate = gate.state();
        if *gate != GateState::Open {
            *gate = GateState::Pending;
            return Err(Error::Value("cannot reload during an upgrade; try again when it has ended".into()));
        }
        let changed = listeners.change(wanted);
        let changed = changed.map_err(|e| Error::Value(format!("{:#}", anyhow::Error::from(e))))?;
        changed.opened.iter().for_each(|url| info!(%url, "listener opened"));
        changed.closed.iter().for_each(|url| info!(%url, "listener closed"));
        Ok(())
    })
}

/// Reloads certificates when their files change, and reports their expiry. Never returns.
pub async fn reload_certificates(listeners: Arc<Listeners>, metrics: Arc<Metrics>) {
    let mut ticks = tokio::time::interval(CERTIFICATE_POLL_INTERVAL);
    let warnings =
        || -> BTreeSet<String> { listeners.certificates().iter().flat_map(|set| set.warnings()).collect() };
    // Startup has logged the initial warnings.
    let (mut logged, mut exported) = (warnings(), Vec::new());
    loop {
        ticks.tick().await;
        for certificates in listeners.certificates() {
            let result = match certificates.reload_if_changed() {
                None => continue,
                Some(Ok(())) => {
                    info!("certificates reloaded");
                    "done"
                }
                Some(Err(error)) => {
                    warn!(%error, "cannot load the changed certificate; keeping the previous one");
                    "failed"
                }
            };
            metrics.tls_reloads.with_label_values(&[result]).inc();
        }
        let current = warnings();
        current.difference(&logged).for_each(|warning| warn!("{warning}"));
        logged = current;
        let expiries: Vec<_> = listeners.certificates().iter().flat_map(|set| set.expiries()).collect();
        if expiries != exported {
            metrics.certificate_expiry.reset();
            for (path, expiry) in &expiries {
                let seconds = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
                metrics
                    .certificate_expiry
                    .with_label_values(&[path.to_string_lossy().as_ref()])
                    .set(seconds as i64);
            }
            exported = expiries;
        }
    }
}
