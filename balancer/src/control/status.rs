//! The state of discovery, as readiness checks and the admin API see it.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::sync::{SetOnce, watch};
use tokio::time::timeout;

/// How long a start from the saved state waits to reach the registry, whose instances and pauses may have changed since.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A cloneable view of the registry watch: whether a catalog is available, and how old it is.
#[derive(Clone)]
pub struct DiscoveryStatus {
    /// Set once the first catalog from the registry is published.
    pub(super) received: Arc<SetOnce<()>>,
    /// When the cached catalog was loaded, and its age at that time.
    pub(super) restored: Arc<OnceLock<(Instant, Duration)>>,
    /// Set once every endpoint of the registry's catalog has been probed.
    pub(super) probed: Arc<SetOnce<()>>,
    pub(super) status: watch::Receiver<flux_client::WatchStatus>,
    pub(super) access_error: watch::Receiver<Option<flux_client::Error>>,
    pub(super) other_clusters: flux_client::internal::OtherClusters,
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

    /// Like [`DiscoveryStatus::received`], but returns `false` if the registry is unreachable and a saved catalog can serve.
    pub async fn received_unless_down(&self) -> bool {
        let mut status = self.status.clone();
        let connected = async { status.wait_for(|status| status.connected).await.is_ok() };
        let can_do_without = self.restored.get().is_some() && !self.received.initialized();
        if can_do_without && timeout(CONNECT_TIMEOUT, connected).await != Ok(true) {
            return false;
        }
        self.received().await;
        true
    }

    /// Waits until the published table first has the registry's catalog, and no endpoint that awaits its first probe.
    pub async fn probed(&self) {
        self.probed.wait().await;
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

    /// Returns the registry addresses that belong to another cluster, with that cluster's id.
    pub fn other_clusters(&self) -> BTreeMap<String, String> {
        self.other_clusters.list()
    }

    /// Returns the state of the connection to the registry.
    pub fn status(&self) -> flux_client::WatchStatus {
        self.status.borrow().clone()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn start_from_the_saved_state_waits_for_the_catalog_of_a_reachable_registry() {
        const NEVER: u64 = 60_000;
        for (connects_ms, catalog_ms, opens_ms) in
            [(100, 200, 200), (600, 2_000, 2_000), (NEVER, NEVER, 1_000)]
        {
            let (connection, status) = watch::channel(flux_client::WatchStatus::default());
            let (received, restored, probed, other_clusters) = Default::default();
            let access_error = watch::channel(None).1;
            let discovery =
                DiscoveryStatus { received, restored, probed, status, access_error, other_clusters };
            discovery.restored.set((Instant::now(), Duration::ZERO)).expect("it is unset");
            let (registry, began) = (discovery.clone(), tokio::time::Instant::now());
            tokio::spawn(async move {
                sleep(Duration::from_millis(connects_ms)).await;
                connection.send_modify(|status| status.connected = true);
                sleep(Duration::from_millis(catalog_ms - connects_ms)).await;
                registry.received.set(()).expect("it is unset");
            });
            assert_eq!(discovery.received_unless_down().await, catalog_ms < NEVER);
            assert_eq!(began.elapsed(), Duration::from_millis(opens_ms));
        }
    }
}
