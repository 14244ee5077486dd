//! `deploy`: replaces every sample backend under load, and prints each step with its duration and failed requests.

mod broken;

use std::{
    sync::PoisonError,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use flux::{Barrier, Client, Code, DEADLINE_DEFAULT, Status};
use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::Method;
use tokio::time::{MissedTickBehavior, interval};

use super::{
    load::{SharedStats, outcome, record},
    site::Site,
};
use crate::launcher::output::{note, print_line};
use crate::{Cluster, Kind};

/// Requests per second, over all balancers.
const RATE: u32 = 200;
/// The rate falls while this many requests are open. On a busy machine, a backlog would starve the deploy's own calls.
const IN_FLIGHT_MAX: usize = 16;
/// Interval between checks whether a backend has registered.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long the load runs before the first step and after the last.
const MARGIN: Duration = Duration::from_millis(250);

/// A deploy in progress.
struct Deploy<'a> {
    cluster: &'a Cluster,
    registry: Client,
    /// The version that replaced backends get. Their steps are then only a preparation, and are not printed.
    version: Option<&'static str>,
    stats: &'a SharedStats,
    /// The numbers of requests and of failed ones in the steps so far.
    totals: (u64, u64),
    last_error: String,
}

pub(super) async fn deploy(cluster: &Cluster, is_broken: bool) -> Result<()> {
    let (mut nodes, mut balancers, mut backends) = (Vec::new(), Vec::new(), Vec::new());
    for (name, _) in cluster.running()?.into_iter().filter(|(_, pid)| pid.is_some()) {
        match cluster.spec(&name)?.kind {
            Kind::Node { rest, .. } => nodes.push(rest),
            Kind::Balancer { http, .. } => balancers.push(http),
            Kind::Backend { .. } => backends.push(name),
        }
    }
    ensure!(
        !nodes.is_empty() && !balancers.is_empty() && !backends.is_empty(),
        "a deploy needs a running node, balancer and backend; see `status`, and start them with `start`"
    );
    let registry = cluster.security().root()?.client(nodes).name("cluster deploy").build()?;
    let sample = cluster.spec(&backends[0])?;
    let site = &Site::of(&registry, sample.flag("--service").unwrap_or_default()).await.unwrap_or_default();
    // A balancer never retries a POST that it has sent, so no failure stays hidden. A trial needs GETs too.
    let request = |nth: u64| {
        let url = site.url(&balancers[nth as usize % balancers.len()], "/echo");
        let is_get = is_broken && (nth / balancers.len() as u64).is_multiple_of(2);
        let method = if is_get { Method::GET } else { Method::POST };
        async move { outcome(&url, site.send(method, &url).await) }
    };
    let stats = SharedStats::default();
    let version = is_broken.then_some(broken::GOOD);
    let mut deploy =
        Deploy { cluster, registry, version, stats: &stats, totals: (0, 0), last_error: String::new() };
    let steps = async {
        match is_broken {
            true => deploy.ship_broken(&backends).await,
            false => deploy.replace_all(&backends).await,
        }
    };
    let mut ticks = interval(Duration::from_secs(1) / RATE);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let ticks = stream::poll_fn(|cx| ticks.poll_tick(cx).map(Some));
    let load =
        ticks.enumerate().map(|(nth, due)| request(nth as u64).map(move |outcome| (due.elapsed(), outcome)));
    let load = load.buffer_unordered(IN_FLIGHT_MAX).map(|(took, outcome)| record(&stats, took, outcome));
    tokio::select! {
        () = load.collect::<()>() => {}
        done = Box::pin(steps) => done?,
    }
    deploy.count_failures();
    let (requests, failed) = deploy.totals;
    let replaced = if is_broken { String::new() } else { format!("backends replaced: {}, ", backends.len()) };
    print_line(&format!("{replaced}requests: {requests}, failed: {failed}"));
    if failed > 0 && deploy.registry.services().await.is_ok_and(|services| services.value.len() > 1) {
        note(
            "the default pool shares this load among the services without a route, so deregister the instances that do not serve /echo",
        );
    }
    ensure!(failed == 0, "requests failed during the deploy, the last with {}", deploy.last_error);
    Ok(())
}

impl Deploy<'_> {
    async fn ship_broken(&mut self, backends: &[String]) -> Result<()> {
        // A deploy starts from the one version that all instances have.
        let has_version = |name: &String| {
            self.cluster.spec(name).is_ok_and(|spec| spec.flag("--version") == Some(broken::GOOD))
        };
        let others: Vec<String> = backends.iter().filter(|name| !has_version(name)).cloned().collect();
        if !others.is_empty() {
            note(&format!("restarting {} as version {}", others.join(", "), broken::GOOD));
            Box::pin(self.replace_all(&others)).await?;
        }
        let (service, _) = self.instance(&backends[0])?;
        Box::pin(broken::ship(self.cluster, &self.registry, &service)).await
    }

    async fn replace_all(&mut self, backends: &[String]) -> Result<()> {
        let cluster = self.cluster;
        tokio::time::sleep(MARGIN).await;
        let spare = match self.needs_spare(&backends[0]).await? {
            true => Some(cluster.add_backend().await?),
            false => None,
        };
        if let Some(spare) = &spare {
            note(&format!("{spare} stands in during the deploy, because too few backends would remain"));
            self.bring_up(spare).await?;
        }
        for name in backends {
            self.take_down(name).await?;
            if let Some(version) = self.version {
                let mut spec = cluster.spec(name)?;
                spec.set_flag("--version", version);
                cluster.respecify(spec)?;
            }
            cluster.start(name).await?;
            self.bring_up(name).await?;
        }
        if let Some(spare) = &spare {
            self.take_down(spare).await?;
            cluster.change(|state| {
                state.processes.retain(|process| process.spec.name != *spare);
                Ok(())
            })?;
        }
        tokio::time::sleep(MARGIN).await;
        Ok(())
    }

    /// Returns whether draining one backend would leave none, or fewer than the service's `minReady`.
    async fn needs_spare(&self, backend: &str) -> Result<bool> {
        let (service, _) = self.instance(backend)?;
        let settings = self.registry.service_settings(&service).await?.value;
        let min_ready = settings.services.get(&service).map_or(0, |settings| settings.min_ready);
        let running = self.cluster.running()?.into_iter().filter(|(_, pid)| pid.is_some());
        let running: Vec<String> =
            running.filter_map(|(name, _)| Some(self.instance(&name).ok()?.1)).collect();
        let instances = self.registry.list(Some(&service)).await?.value;
        let up = instances.iter().filter(|one| one.status == Status::Up && running.contains(&one.id)).count();
        Ok(up <= min_ready.max(1) as usize)
    }

    async fn take_down(&mut self, name: &str) -> Result<()> {
        let (cluster, (_, id)) = (self.cluster, self.instance(name)?);
        self.step(name, "drain", confirm(self.registry.because("deploy").drain(&id))).await?;
        self.step(name, "stop", async { Ok(cluster.stop(name).await?) }).await
    }

    async fn bring_up(&mut self, name: &str) -> Result<()> {
        let (registry, (_, id)) = (self.registry.clone(), self.instance(name)?);
        let registered = async {
            let end = Instant::now() + DEADLINE_DEFAULT;
            loop {
                match registry.get(&id).await {
                    Ok(answer) if answer.value.status != Status::Draining => return Ok(answer.value.status),
                    Err(error) if error.code() != Code::NotFound => return Err(error.into()),
                    _ if Instant::now() >= end => bail!("it has not registered; see `logs {name}`"),
                    _ => tokio::time::sleep(POLL_INTERVAL).await,
                }
            }
        };
        // A backend in maintenance stays out of rotation.
        if self.step(name, "start", registered).await? == Status::Up {
            self.step(name, "ready", confirm(registry.ready_barrier(&id))).await?;
        }
        Ok(())
    }

    async fn step<T>(
        &mut self,
        name: &str,
        step: &str,
        action: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let begun = Instant::now();
        let value = action.await.with_context(|| format!("the step \"{step}\" of {name} failed"))?;
        let (millis, failed) = (begun.elapsed().as_millis(), self.count_failures());
        if self.version.is_none() {
            print_line(&format!("{name:<10} {step:<5} {millis:>6} ms  {failed} failed"));
        }
        Ok(value)
    }

    /// Adds the requests since the last call to the totals, and returns how many of them failed.
    fn count_failures(&mut self) -> u64 {
        let stats = std::mem::take(&mut *self.stats.lock().unwrap_or_else(PoisonError::into_inner));
        self.totals =
            (self.totals.0 + stats.millis.len() as u64 + stats.failed, self.totals.1 + stats.failed);
        if stats.failed > 0 {
            self.last_error = stats.error;
        }
        stats.failed
    }

    /// Returns the service and the instance id of a backend.
    fn instance(&self, name: &str) -> Result<(String, String)> {
        match self.cluster.spec(name)?.kind {
            Kind::Backend { service, id, .. } => Ok((service, id)),
            _ => bail!("{name} is not a backend"),
        }
    }
}

async fn confirm(barrier: Barrier) -> Result<()> {
    let report = barrier.wait().await?;
    ensure!(report.is_confirmed(), "timed out {report}");
    Ok(())
}
