//! The state of discovery, as readiness checks and the admin API see it.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::sync::{SetOnce, watch};

/// A cloneable view of the registry watch: whether a catalog is available, and how old it is.
#[derive(Clone)]
pub struct DiscoveryStatus {
    /// Set once the first catalog from the registry is published.
    pub(super) received: Arc<SetOnce<()>>,
    /// When the cached catalog was loaded, and its age at that time.
    pub(super) restored: Arc<OnceLock<(Instant, Duration)>>,
    /// Set once every endpoint of the catalog has been probed.
    pub(super) probed: Arc<SetOnce<()>>,
    /// Cancelled once the workers have the registry's pauses, or the registry has refused to send them.
    pub(super) pauses_known: tokio_util::sync::CancellationToken,
    pub(super) status: watch::Receiver<flux::WatchStatus>,
    pub(super) access_error: watch::Receiver<Option<flux::Error>>,
}

impl DiscoveryStatus {
    /// Whether a catalog has been received from the registry or restored from disk. Until then, all pools are empty.
    pub fn is_known(&self) -> bool {
        self.received.initialized() || self.restored.get().is_some()
    }

    /// Waits until a catalog is available.
    pub async fn known(&self) {
        if !self.is_known() {
            self.received.wait().await;
        }
    }

    /// Waits until a catalog has been received from the registry.
    pub async fn received(&self) {
        self.received.wait().await;
    }

    /// Waits until the published table first contains no endpoint that awaits its first probe.
    pub async fn probed(&self) {
        self.probed.wait().await;
    }

    /// Waits until the published table has the registry's pauses, for at most a second. Without a registry, the
    /// saved ones apply at once.
    pub async fn pauses(&self) {
        let is_connected = self.status.borrow().connected;
        if is_connected || self.received.initialized() {
            let _ = tokio::time::timeout(Duration::from_secs(1), self.pauses_known.cancelled()).await;
        }
    }

    /// Returns the time since the last contact with the registry or, for a restored catalog, since it was saved.
    pub fn age(&self) -> Option<Duration> {
        if self.received.initialized() {
            return Some(self.status.borrow().last_heard.elapsed());
        }
        self.restored.get().map(|(loaded, age)| *age + loaded.elapsed())
    }

    /// Describes why the registry's certificate or this balancer's credentials were refused, until the watch connects.
    pub fn access_error(&self) -> Option<String> {
        self.access_error.borrow().as_ref().map(ToString::to_string)
    }

    /// Returns the state of the connection to the registry.
    pub fn status(&self) -> flux::WatchStatus {
        self.status.borrow().clone()
    }
}
