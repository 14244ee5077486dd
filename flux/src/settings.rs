//! Service settings: their types, and a watch that follows them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::registry::v1 as wire;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use crate::Code;
use crate::access_failures::AccessFailures;
use crate::failover::Dispatcher;

/// How long a poll waits for a change. It also bounds the time spent on a node that is cut off from the leader.
const POLL_WAIT_MS: u32 = 2_000;

/// The minimum interval between polls.
const POLL_GAP: Duration = Duration::from_millis(20);

/// The pause after a failed poll.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// How often a registry that has no settings or denies access is polled, to notice a change.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(2);

/// The settings of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ServiceSettings {
    /// A guarded drain waits while it would leave fewer instances ready.
    pub min_ready: u32,
    /// Percentages of traffic by version. Empty means that versions make no difference.
    pub traffic: BTreeMap<String, u32>,
}

/// The settings of services at one settings revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// Increases with every change to the settings of any service. It is independent of the catalog revision.
    pub revision: u64,
    /// The settings by service name. A service that is absent has the defaults.
    pub services: BTreeMap<String, ServiceSettings>,
}

/// A change for [`Client::set_service_settings`](crate::Client::set_service_settings). Settings that it does not
/// mention are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsChange {
    pub(crate) min_ready: Option<u32>,
    pub(crate) traffic: Option<BTreeMap<String, u32>>,
}

impl SettingsChange {
    /// Sets the number of instances that guarded drains leave ready. 0 turns the guard off.
    pub fn min_ready(mut self, min_ready: u32) -> SettingsChange {
        self.min_ready = Some(min_ready);
        self
    }

    /// Replaces the percentages of traffic by version. They must add up to 100. An empty list removes them.
    pub fn traffic(mut self, shares: impl IntoIterator<Item = (impl Into<String>, u32)>) -> SettingsChange {
        self.traffic = Some(shares.into_iter().map(|(version, share)| (version.into(), share)).collect());
        self
    }
}

impl Settings {
    pub(crate) fn new(revision: u64, services: impl IntoIterator<Item = wire::ServiceSettings>) -> Settings {
        let convert = |wire::ServiceSettings { service, min_ready, traffic }| {
            (service, ServiceSettings { min_ready, traffic })
        };
        Settings { revision, services: services.into_iter().map(convert).collect() }
    }
}

/// Follows the settings of all services. Created by [`Client::watch_settings`](crate::Client::watch_settings).
///
/// It delivers nothing while the registry is unavailable or too old to have settings. Drop it to stop it.
#[derive(Debug)]
pub struct SettingsWatch {
    latest: watch::Receiver<Settings>,
    _task: AbortOnDropHandle<()>,
}

impl SettingsWatch {
    /// Waits for the first or the next settings. Changes in quick succession may be merged. This method is cancel-safe.
    pub async fn next(&mut self) -> Settings {
        if self.latest.changed().await.is_err() {
            // The task ends only when its runtime shuts down.
            return std::future::pending().await;
        }
        self.latest.borrow_and_update().clone()
    }

    pub(crate) fn begin(dispatcher: Arc<Dispatcher>) -> SettingsWatch {
        let (sender, latest) = watch::channel(Settings::default());
        SettingsWatch { latest, _task: AbortOnDropHandle::new(tokio::spawn(follow(dispatcher, sender))) }
    }
}

async fn follow(dispatcher: Arc<Dispatcher>, latest: watch::Sender<Settings>) {
    // The cluster and revision of the last delivery.
    let mut held: Option<(String, u64)> = None;
    let mut access_failures = AccessFailures::default();
    loop {
        let next = Instant::now() + POLL_GAP;
        let request = match &held {
            Some((_, revision)) => {
                wire::ListServiceSettingsRequest { after_revision: *revision, wait_ms: POLL_WAIT_MS }
            }
            // The shortest wait reads the node's local state, which needs no leader.
            None => wire::ListServiceSettingsRequest { after_revision: 0, wait_ms: 1 },
        };
        match dispatcher.call(request).await {
            Ok(answer) => {
                access_failures.clear("settings");
                let revision = answer.value.settings_revision;
                if held
                    .as_ref()
                    .is_none_or(|(cluster, held)| *cluster != answer.cluster_id || *held < revision)
                {
                    latest.send_replace(Settings::new(revision, answer.value.settings));
                    held = Some((answer.cluster_id, revision));
                }
                sleep_until(next).await;
            }
            Err(error) if error.is_access_error() => {
                access_failures.log("settings", &error);
                sleep(UNSUPPORTED_PAUSE).await;
            }
            Err(error) => {
                debug!(%error, "failed to read the service settings");
                sleep(if error.code() == Code::Unimplemented { UNSUPPORTED_PAUSE } else { RETRY_PAUSE })
                    .await;
            }
        }
    }
}
