//! Reloads the listeners' certificates when their files change, and reports the reloads and expiry of all certificates.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use flux_input::watch::Poller;
use flux_tls::rustls::ClientConfig;
use tracing::{info, warn};

use crate::net::listeners::Listeners;
use crate::telemetry::metrics::Metrics;

/// How often certificate files are checked for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The TLS files for the registry or for instances, which reload themselves, with their state at the last check.
struct ClientFiles {
    client: Arc<flux_tls::Client>,
    config: Arc<ClientConfig>,
    failure: Option<flux_tls::Error>,
}

impl ClientFiles {
    /// Returns the result of a reload since the last call, if there was one.
    fn poll(&mut self) -> Option<&'static str> {
        let config = std::mem::replace(&mut self.config, self.client.config());
        let failure = std::mem::replace(&mut self.failure, self.client.failure());
        match self.failure.is_some() && self.failure != failure {
            true => Some("failed"),
            false => (!Arc::ptr_eq(&config, &self.config)).then_some("done"),
        }
    }
}

/// Follows the certificates of `listeners` and of `clients`. Never returns.
pub async fn watch(listeners: Arc<Listeners>, clients: Vec<Arc<flux_tls::Client>>, metrics: Arc<Metrics>) {
    let mut clients: Vec<ClientFiles> = clients
        .into_iter()
        .map(|client| ClientFiles { config: client.config(), failure: None, client })
        .collect();
    let warnings = |listeners: &Listeners| -> BTreeSet<String> {
        listeners.certificates().iter().flat_map(|set| set.warnings()).collect()
    };
    // Startup has logged the initial warnings.
    let (mut logged, mut exported) = (warnings(&listeners), BTreeMap::new());
    let poller = Poller::start(POLL_INTERVAL, move || {
        for result in reload(&listeners).into_iter().chain(clients.iter_mut().filter_map(ClientFiles::poll)) {
            metrics.tls_reloads.with_label_values(&[result]).inc();
        }
        let current = warnings(&listeners);
        current.difference(&logged).for_each(|warning| warn!("{warning}"));
        logged = current;
        let mut expiries: BTreeMap<PathBuf, SystemTime> =
            listeners.certificates().iter().flat_map(|set| set.expiries()).collect();
        for expiry in clients.iter().flat_map(|files| files.client.expiries()) {
            let earliest = expiries.entry(expiry.path).or_insert(expiry.not_after);
            *earliest = expiry.not_after.min(*earliest);
        }
        if expiries != exported {
            export(&expiries, &metrics);
            exported = expiries;
        }
    });
    poller.poll_then(|| ());
    std::future::pending().await
}

/// Reloads the listeners' certificates that have changed, and returns the result for each listener.
fn reload(listeners: &Listeners) -> Vec<&'static str> {
    let label = |result| match result {
        Ok(()) => {
            info!("certificates reloaded");
            "done"
        }
        Err::<(), flux_tls::Error>(error) => {
            warn!(%error, "cannot load the changed certificate; keeping the previous one");
            "failed"
        }
    };
    listeners.certificates().iter().filter_map(|set| set.reload_if_changed()).map(label).collect()
}

fn export(expiries: &BTreeMap<PathBuf, SystemTime>, metrics: &Metrics) {
    metrics.certificate_expiry.reset();
    for (path, expiry) in expiries {
        let seconds = expiry.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        metrics.certificate_expiry.with_label_values(&[path.to_string_lossy().as_ref()]).set(seconds as i64);
    }
}
