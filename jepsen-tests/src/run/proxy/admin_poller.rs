//! Polls the balancers' admin API.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use cluster::Cluster;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use serde::Deserialize;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::super::recorder::Recorder;
use crate::history;
use crate::traffic::Pool;

/// The polling interval.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of one admin request.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// A client of the balancers' admin API.
pub(super) struct AdminPoller {
    cluster: Cluster,
    /// The balancers' names and admin addresses.
    pub(super) balancers: Vec<(String, String)>,
    http: Client<HttpConnector, Empty<Bytes>>,
}

/// The response of `/v1/endpoints`.
#[derive(Deserialize)]
pub(super) struct AdminStatus {
    pub(super) name: String,
    revision: u64,
    pub(super) registry: Registry,
    pub(super) endpoints: Vec<Endpoint>,
}

#[derive(Deserialize)]
pub(super) struct Registry {
    pub(super) connected: bool,
}

#[derive(Deserialize)]
pub(super) struct Endpoint {
    pub(super) id: String,
    pub(super) service: String,
    pub(super) in_rotation: bool,
}

impl AdminPoller {
    /// Creates a poller for the cluster in `dir`. `balancers` holds names and admin addresses.
    pub(super) fn new(dir: &Path, balancers: Vec<(String, String)>) -> Result<Self, cluster::Error> {
        let http = Client::builder(TokioExecutor::new()).build_http();
        Ok(Self { cluster: Cluster::open(dir)?, balancers, http })
    }

    pub(super) async fn status(&self, (_, admin): &(String, String)) -> Option<AdminStatus> {
        serde_json::from_slice(&self.get(format!("{admin}/v1/endpoints")).await?).ok()
    }

    /// Returns the value of `series`, a metric name with its labels.
    pub(super) async fn count(&self, (_, admin): &(String, String), series: &str) -> Option<u64> {
        let metrics = self.get(format!("{admin}/metrics")).await?;
        let mut lines = std::str::from_utf8(&metrics).ok()?.lines();
        lines.find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
    }

    async fn get(&self, url: String) -> Option<Bytes> {
        let ask = async {
            let response = self.http.get(url.parse().ok()?).await.ok()?;
            Some(response.into_body().collect().await.ok()?.to_bytes())
        };
        timeout(POLL_TIMEOUT, ask).await.ok()?
    }

    /// The pid of `name`, if it runs.
    pub(super) fn pid(&self, name: &str) -> Option<i32> {
        let running = self.cluster.running().ok()?;
        running.into_iter().find(|(known, _)| known == name)?.1.map(|pid| pid.pid)
    }
}

/// Polls all balancers until `stop` and writes the pool samples to `path`.
pub(super) async fn poll_pools(
    poller: AdminPoller,
    recorder: Recorder,
    path: PathBuf,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let mut file = BufWriter::new(File::create(path)?);
    let mut turns = interval(POLL_INTERVAL);
    turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while stop.run_until_cancelled(turns.tick()).await.is_some() {
        for balancer in &poller.balancers {
            let (time, pid) = (recorder.now(), poller.pid(&balancer.0));
            let Some(status) = poller.status(balancer).await else { continue };
            // Discard the sample if the balancer restarted during the request.
            let Some(pid) = pid.filter(|pid| poller.pid(&balancer.0) == Some(*pid)) else { continue };
            let ids = |of: fn(&Endpoint) -> bool| {
                status.endpoints.iter().filter(|it| of(it)).map(|it| it.id.clone()).collect()
            };
            let pool = Pool {
                time,
                answered: recorder.now(),
                balancer: balancer.0.clone(),
                pid,
                revision: status.revision,
                known: ids(|_| true),
                in_rotation: ids(|it| it.in_rotation),
            };
            history::write_line(&mut file, &pool)?;
        }
    }
    file.flush()
}
