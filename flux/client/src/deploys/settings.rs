//! Service settings: their types, and a watch that follows them.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use flux_records::calls::{CallSettings, CallsChange};
use futures_util::{Stream, StreamExt};
use proto::registry::v1 as wire;
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::wrappers::WatchStream;
use tokio_util::task::AbortOnDropHandle;

use crate::Answer;
use crate::deploys::deploy_routing::DeployRouting;
use crate::log::debug;
use crate::nodes::access_failures::AccessFailures;
use crate::nodes::backoff::retry_pause;
use crate::nodes::failover::Dispatcher;

/// How long a poll waits for a change. It also bounds the time spent on a node that is cut off from the leader.
const POLL_WAIT_MS: u32 = 2_000;

/// The minimum interval between polls.
const POLL_GAP: Duration = Duration::from_millis(20);

/// How often a registry that denies access is polled, to notice a change.
const DENIED_PAUSE: Duration = Duration::from_secs(2);

/// The settings of one service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ServiceSettings {
    /// A guarded drain waits while it would leave fewer instances ready.
    pub min_ready: u32,
    /// Percentages of traffic by version. Empty means that versions make no difference.
    pub traffic: BTreeMap<String, u32>,
    /// The least duration of a drain, for clients that cache the instances and take no part in barriers.
    #[serde(rename = "min_drain_ms", serialize_with = "crate::values::instance::as_millis")]
    pub min_drain: Duration,
    /// Earlier values of `traffic`, newest first. While no version with a share is healthy, balancers follow the first
    /// of them that gives a share to a healthy version.
    pub previous_traffic: Vec<BTreeMap<String, u32>>,
    /// The running deploy, which owns `traffic`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deploy: Option<DeployRouting>,
    /// A replaced version that keeps running with share 0, only for the assets that the recorded version lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standby_version: Option<String>,
    /// Whether internal listeners serve the service, and routes to all services omit it.
    pub internal: bool,
    /// The most requests that one balancer has in flight at one instance. 0 leaves that to the balancer.
    pub max_requests: u32,
    /// Whether the heartbeat and the alerts ignore the problems of the service.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub alerts_off: bool,
    #[doc(hidden)]
    #[serde(skip_serializing_if = "CallSettings::is_default")]
    pub calls: CallSettings,
}

/// The settings of services at one settings revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Settings {
    /// Increases with every change to the settings of any service. It is independent of the catalog revision. It may
    /// decrease if the registry was rolled back.
    pub revision: u64,
    /// The settings by service name. A service that is absent has the defaults.
    pub services: BTreeMap<String, ServiceSettings>,
}

/// A change for [`Client::set_service_settings`](crate::Client::set_service_settings). Settings that it does not
/// mention are kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingsChange {
    #[doc(hidden)]
    pub min_ready: Option<u32>,
    #[doc(hidden)]
    pub traffic: Option<BTreeMap<String, u32>>,
    #[doc(hidden)]
    pub min_drain: Option<Duration>,
    /// Only a restore sets them.
    #[doc(hidden)]
    pub previous_traffic: Option<Vec<BTreeMap<String, u32>>>,
    #[doc(hidden)]
    pub internal: Option<bool>,
    #[doc(hidden)]
    pub max_requests: Option<u32>,
    #[doc(hidden)]
    pub alerts_off: Option<bool>,
    #[doc(hidden)]
    pub calls: CallsChange,
}

impl SettingsChange {
    /// Makes internal listeners serve the service, and routes to all services omit it. Set it before the first
    /// registration. The grant `register` allows a change of only this setting.
    pub fn internal(mut self, internal: bool) -> SettingsChange {
        self.internal = Some(internal);
        self
    }

    /// Limits the requests that one balancer has in flight at one instance. 0 turns the limit off.
    pub fn max_requests(mut self, max_requests: u32) -> SettingsChange {
        self.max_requests = Some(max_requests);
        self
    }

    /// Sets the number of instances that guarded drains leave ready. 0 turns the guard off.
    pub fn min_ready(mut self, min_ready: u32) -> SettingsChange {
        self.min_ready = Some(min_ready);
        self
    }

    /// Makes every drain last at least this long, even beyond its deadline. The maximum is 1 h, and zero turns it off.
    pub fn min_drain(mut self, min_drain: Duration) -> SettingsChange {
        self.min_drain = Some(min_drain);
        self
    }

    /// Replaces the percentages of traffic by version. They must add up to 100. An empty list removes them.
    pub fn traffic(mut self, shares: impl IntoIterator<Item = (impl Into<String>, u32)>) -> SettingsChange {
        self.traffic = Some(shares.into_iter().map(|(version, share)| (version.into(), share)).collect());
        self
    }
}

impl Settings {
    #[doc(hidden)]
    pub fn new(revision: u64, services: impl IntoIterator<Item = wire::SettingsEntry>) -> Settings {
        let convert = |entry: wire::SettingsEntry| {
            let settings = ServiceSettings {
                min_ready: entry.min_ready,
                traffic: entry.traffic,
                min_drain: Duration::from_millis(entry.min_drain_ms.into()),
                previous_traffic: entry.previous_traffic.into_iter().map(|earlier| earlier.shares).collect(),
                deploy: entry.deploy.map(DeployRouting::from_wire),
                standby_version: Some(entry.standby_version).filter(|version| !version.is_empty()),
                internal: entry.internal,
                max_requests: entry.max_requests,
                alerts_off: entry.alerts_off,
                calls: CallSettings {
                    response_timeout_ms: entry.response_timeout_ms,
                    retry: entry.retry.parse().unwrap_or_default(),
                    add_prefix: entry.add_prefix,
                    tcp_port: u16::try_from(entry.tcp_port).unwrap_or_default(),
                    tcp_tag: entry.tcp_tag,
                },
            };
            (entry.service, settings)
        };
        Settings { revision, services: services.into_iter().map(convert).collect() }
    }
}

/// Follows the settings of all services. Created by [`Client::watch_settings`](crate::Client::watch_settings).
///
/// It delivers nothing while the registry is unavailable. Drop it to stop it.
#[derive(Debug)]
pub struct SettingsWatch {
    latest: WatchStream<Settings>,
    _task: AbortOnDropHandle<()>,
}

impl SettingsWatch {
    /// Waits for the first or the next settings. Changes in quick succession may be merged. This method is cancel-safe.
    pub async fn next(&mut self) -> Settings {
        match self.latest.next().await {
            Some(settings) => settings,
            // The task ends only when its runtime shuts down.
            None => std::future::pending().await,
        }
    }

    pub(crate) fn begin(dispatcher: Arc<Dispatcher>) -> SettingsWatch {
        let (sender, latest) = watch::channel(Settings::default());
        SettingsWatch {
            latest: WatchStream::from_changes(latest),
            _task: AbortOnDropHandle::new(tokio::spawn(follow(dispatcher, sender))),
        }
    }
}

impl Stream for SettingsWatch {
    type Item = Settings;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Settings>> {
        self.latest.poll_next_unpin(context)
    }
}

async fn follow(dispatcher: Arc<Dispatcher>, latest: watch::Sender<Settings>) {
    // The cluster and revision of the last delivery.
    let mut held: Option<(String, u64)> = None;
    let mut history = String::new();
    let (mut access_failures, mut failures) = (AccessFailures::default(), 0u32);
    loop {
        let next = Instant::now() + POLL_GAP;
        let mut request = wire::ListSettingsRequest {
            after_revision: held.as_ref().map_or(0, |(_, revision)| *revision),
            ..Default::default()
        };
        // The shortest wait reads the node's local state, which needs no leader.
        request.wait_ms = if held.is_some() { POLL_WAIT_MS } else { 1 };
        request.history.clone_from(&history);
        match dispatcher.call(request).await {
            Ok(Answer { cluster_id, value, .. }) => {
                failures = 0;
                access_failures.clear("settings");
                let revision = value.settings_revision;
                let is_other_cluster = held.as_ref().is_some_and(|(cluster, _)| *cluster != cluster_id);
                history = value.history;
                if value.history_lost
                    || is_other_cluster
                    || held.as_ref().is_none_or(|(_, held)| *held < revision)
                {
                    held = Some((cluster_id, revision));
                    latest.send_replace(Settings::new(revision, value.settings));
                }
                sleep_until(next).await;
            }
            Err(error) if error.is_access_error() => {
                access_failures.log("settings", &error);
                sleep(DENIED_PAUSE).await;
            }
            Err(error) => {
                debug!(%error, "failed to read the service settings");
                failures = failures.saturating_add(1);
                sleep(retry_pause(failures)).await;
            }
        }
    }
}
