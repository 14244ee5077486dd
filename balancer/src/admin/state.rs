//! The state that the admin API reads and acts on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use tokio_util::sync::CancellationToken;

use crate::admin_tokens::AdminTokens;
use crate::config;
use crate::control::DiscoveryStatus;
use crate::reload::{Outcome, Reloader};
use crate::table::Table;
use crate::telemetry::metrics::Metrics;

/// Handles to the parts of the balancer that the admin API exposes.
pub struct Admin {
    /// The name of this balancer.
    pub name: String,
    /// The tokens that the API requires, if any.
    pub(crate) tokens: Option<AdminTokens>,
    /// The latest routing table.
    pub table: Arc<ArcSwap<Table>>,
    /// The state of the registry watch.
    pub discovery: DiscoveryStatus,
    /// The metrics of the process.
    pub metrics: Arc<Metrics>,
    /// Cancelled when the workers start to accept connections.
    pub open: CancellationToken,
    /// The start time of the process.
    pub started: Instant,
    /// Reloads the configuration.
    pub reloader: Arc<Reloader>,
    /// Cancelling this token starts a graceful shutdown, as SIGTERM does.
    pub drain: CancellationToken,
    /// The time that requests in flight get to finish during a shutdown.
    pub drain_grace: Duration,
    /// Whether a shutdown has started.
    pub draining: AtomicBool,
    /// The state of the readiness URL.
    pub readiness: Arc<crate::readiness::Readiness>,
    /// Cancelled when a new process has taken over the admin socket.
    pub replaced: CancellationToken,
}

impl Admin {
    /// Reloads the configuration, and waits briefly until the workers have its routes. Newly routed endpoints are checked
    /// before that.
    pub async fn reload(&self) -> Result<Outcome, config::Error> {
        const WAIT_MAX: Duration = Duration::from_secs(1);
        const POLL_INTERVAL: Duration = Duration::from_millis(2);
        let (outcome, began) = (self.reloader.reload().await?, Instant::now());
        let is_published = || self.table.load().routes.has_same_file(&self.reloader.routes());
        while !is_published() && began.elapsed() < WAIT_MAX {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(outcome)
    }

    /// Renders all metrics in the Prometheus text format.
    pub fn exposition(&self) -> String {
        self.metrics.render(&self.table.load(), self.discovery.age())
    }

    pub(super) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::Relaxed)
    }

    /// Returns why the balancer is not ready, or `None` if it is ready.
    pub(super) fn not_ready_reason(&self) -> Option<String> {
        if self.is_draining() {
            return Some("draining".to_owned());
        }
        if self.readiness.is_out() {
            return Some("its host is drained; see `registryctl hosts resume`".to_owned());
        }
        if !self.discovery.is_known() {
            let cause = self.discovery.access_error().map(|error| format!(": {error}")).unwrap_or_default();
            return Some(format!(
                "no catalog yet; last tried registry {}{cause}",
                self.discovery.status().endpoint
            ));
        }
        (!self.open.is_cancelled()).then(|| "waiting for the first health checks".to_owned())
    }

    pub(super) fn age_ms(&self) -> Option<u64> {
        self.discovery.age().map(|age| age.as_millis() as u64)
    }
}
