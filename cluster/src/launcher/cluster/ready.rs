//! Waits for processes to become ready, and reports why a process did not.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;

use super::{Cluster, find};
use crate::launcher::{files::log_tail, http, security::BALANCER_ADMIN, state::Process, status};
use crate::{Error, Kind, ProcessSpec};

/// Interval between readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
/// Timeout of one readiness check.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    /// Waits until all running processes are ready and every balancer has every backend in rotation. Fails if a process
    /// has exited unexpectedly.
    pub async fn wait_ready(&self) -> Result<(), Error> {
        let state = self.state()?;
        let wanted = state.processes.iter().filter(|process| process.is_wanted());
        let names: Vec<&str> = wanted.map(|process| process.spec.name.as_str()).collect();
        self.wait_ready_of(&names).await?;
        self.wait_in_rotation().await
    }

    /// Waits until each of `names` reports that it is ready. Fails as soon as one of them exits.
    pub async fn wait_ready_of(&self, names: &[&str]) -> Result<(), Error> {
        let deadline = Instant::now() + self.ready_within;
        try_join_all(names.iter().map(|name| self.wait_one(name, deadline))).await.map(drop)
    }

    async fn wait_one(&self, name: &str, deadline: Instant) -> Result<(), Error> {
        let process = find(&mut self.state()?, name)?.clone();
        let (url, access) = (process.spec.kind.ready_url(), self.security().root()?.anonymous());
        loop {
            let running = process.running();
            let said = match http::get_with(&access, &url, REQUEST_TIMEOUT).await {
                Ok(answer) if answer.is_ok() && running.is_some() => return Ok(()),
                Ok(answer) => format!("{url} returned {} {}", answer.status, first_line(&answer.body)),
                Err(error) => format!("{url}: {error}"),
            };
            if running.is_none() {
                return Err(self.died(name).await);
            }
            if Instant::now() >= deadline {
                let (log, tail) = (self.logs(name), log_tail(&self.logs(name)));
                return Err(Error::NotReady {
                    name: name.into(),
                    within: self.ready_within,
                    said,
                    log,
                    tail,
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn died(&self, name: &str) -> Error {
        let status = self.exit_status(name).await.ok().flatten();
        let how = status.map_or("exit status unknown".into(), |status| status.to_string());
        Error::Died { name: name.into(), how, log: self.logs(name), tail: log_tail(&self.logs(name)) }
    }

    /// Waits until every running balancer has every running backend in rotation.
    pub(crate) async fn wait_in_rotation(&self) -> Result<(), Error> {
        let state = self.state()?;
        let up = || state.processes.iter().filter(|process| process.running().is_some());
        let backends: BTreeSet<String> = up().filter_map(|process| backend_id(&process.spec)).collect();
        let balancers: Vec<&Process> =
            up().filter(|one| matches!(one.spec.kind, Kind::Balancer { .. })).collect();
        if backends.is_empty() || balancers.is_empty() {
            return Ok(());
        }
        (self.progress)("waiting for every balancer to have every backend in rotation");
        let deadline = Instant::now() + self.ready_within;
        let flows = balancers.iter().map(|balancer| self.wait_in_rotation_of(balancer, &backends, deadline));
        try_join_all(flows).await.map(drop)
    }

    /// Queries the admin API. Test requests would not do: the backends that they reach depend on the strategy and the
    /// client.
    async fn wait_in_rotation_of(
        &self,
        balancer: &Process,
        backends: &BTreeSet<String>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let Kind::Balancer { admin, .. } = &balancer.spec.kind else { return Ok(()) };
        let (name, url) = (&balancer.spec.name, format!("{admin}/v1/endpoints"));
        let access = self.security().access(BALANCER_ADMIN)?;
        loop {
            let said = match http::get_with(&access, &url, REQUEST_TIMEOUT).await {
                Ok(answer) => match status::not_in_rotation(&answer.json().unwrap_or_default(), backends) {
                    missing if missing.is_empty() => return Ok(()),
                    missing => missing.join(", "),
                },
                Err(error) => format!("{url}: {error}"),
            };
            if balancer.running().is_none() {
                return Err(self.died(name).await);
            }
            if Instant::now() >= deadline {
                return Err(Error::NotFlowing { name: name.clone(), within: self.ready_within, said });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

fn backend_id(spec: &ProcessSpec) -> Option<String> {
    match &spec.kind {
        Kind::Backend { id, .. } => Some(id.clone()),
        _ => None,
    }
}

fn first_line(body: &[u8]) -> String {
    String::from_utf8_lossy(body).lines().next().unwrap_or_default().chars().take(200).collect()
}
