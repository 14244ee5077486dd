//! `load`: sends requests through the balancers and writes to the registry, and prints the results every second.

use std::{
    future::pending,
    io,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Result, ensure};
use flux::{Instance, WriteOptions};
use hyper::Method;
use tokio::{
    sync::watch,
    time::{Instant, interval, sleep},
};

use super::site::{CALL_TIMEOUT, Site};
use crate::launcher::{
    http,
    load::{Failure, open_loop},
    output::print_line,
    signals::Signals,
    stats::quantile,
};
use crate::{Cluster, Kind};

/// Arguments of `load`.
#[derive(Debug, clap::Args)]
pub(super) struct Load {
    /// Requests per second, spread over the balancers.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    rate: u32,
    /// Registry writes per second.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    writes: u32,
    /// Duration in seconds [default: until Ctrl-C].
    #[arg(long, value_parser = seconds)]
    seconds: Option<u64>,
}

fn seconds(text: &str) -> Result<u64, String> {
    match flux_input::duration::parse_in(text, Duration::from_secs(1)) {
        Ok(seconds @ 1..=86_400) => Ok(seconds),
        Ok(_) => Err("expected 1 to 86400 seconds".to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

/// Maximum number of requests, and of writes, in flight. Further calls count as failed.
const IN_FLIGHT_MAX: usize = 1_000;
/// Interval between reads of the sample service's routes.
const ROUTES_INTERVAL: Duration = Duration::from_millis(250);
/// Number of instances that are written repeatedly.
const RECORDS: u64 = 16;

/// The results of the requests, or of the writes, during one second.
#[derive(Debug, Default)]
pub(super) struct Stats {
    pub millis: Vec<f64>,
    pub failed: u64,
    /// The most recent error.
    pub error: String,
}

pub(super) type SharedStats = Mutex<Stats>;

pub(super) async fn load(cluster: &Cluster, load: &Load) -> Result<()> {
    let specs = cluster.specs()?;
    let balancers: Vec<&String> = specs
        .iter()
        .filter_map(|spec| if let Kind::Balancer { http, .. } = &spec.kind { Some(http) } else { None })
        .collect();
    ensure!(!balancers.is_empty(), "this cluster has no balancer; start a cluster with `up --balancers 1`");
    let registry = cluster.client_builder()?.call_timeout(CALL_TIMEOUT).name("load").build()?;

    let service = specs.iter().find_map(|spec| spec.flag("--service")).unwrap_or_default();
    let site = watch::Sender::new(Site::of(&registry, service).await.unwrap_or_default());
    let follow_routes = async {
        loop {
            sleep(ROUTES_INTERVAL).await;
            if let Some(latest) = Site::of(&registry, service).await {
                site.send_replace(latest);
            }
        }
    };

    let [requests, writes] = [SharedStats::default(), SharedStats::default()];
    let request = |nth: u64| {
        let site = site.borrow().clone();
        let url = site.url(balancers[nth as usize % balancers.len()], "/");
        async move { outcome(&url, site.send(Method::GET, &url).await) }
    };
    let write = |nth: u64| {
        let instance = Instance::new("load", "127.0.0.1", 1).id(format!("load-{}", nth % RECORDS));
        let registry = registry.clone();
        async move {
            let written = registry.put(&instance, WriteOptions::default()).await;
            written.map(drop).map_err(|error| Failure::Other(error.to_string()))
        }
    };
    let end = load.seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut signals = Signals::new()?;
    tokio::select! {
        () = generate(load.rate, &requests, request) => {}
        () = generate(load.writes, &writes, write) => {}
        () = print_stats(end, &requests, &writes) => {}
        () = follow_routes => {}
        () = signals.recv() => {}
    }
    Ok(())
}

/// Makes `per_second` calls per second until it is dropped, and adds their results to `shared`.
async fn generate<F>(per_second: u32, shared: &SharedStats, call: impl Fn(u64) -> F)
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    open_loop(per_second, IN_FLIGHT_MAX, pending(), call, |sample| {
        record(shared, sample.took, sample.outcome);
    })
    .await;
}

pub(super) fn record(shared: &SharedStats, took: Duration, outcome: Result<(), Failure>) {
    let mut stats = shared.lock().unwrap_or_else(PoisonError::into_inner);
    match outcome {
        Ok(()) => stats.millis.push(took.as_secs_f64() * 1e3),
        Err(failure) => (stats.failed, stats.error) = (stats.failed + 1, failure.to_string()),
    }
}

/// Counts anything but a 200 from `url` as a failure.
pub(super) fn outcome(url: &str, response: io::Result<http::Response>) -> Result<(), Failure> {
    let response = response.map_err(|error| Failure::Other(format!("{url}: {error}")))?;
    if response.is_ok() { Ok(()) } else { Err(Failure::Other(format!("{url}: {}", response.status))) }
}

async fn print_stats(end: Option<Instant>, requests: &SharedStats, writes: &SharedStats) {
    let mut seconds = interval(Duration::from_secs(1));
    seconds.tick().await;
    for second in 1.. {
        seconds.tick().await;
        let line = [("requests", requests), ("writes", writes)].map(|(what, shared)| {
            let stats = std::mem::take(&mut *shared.lock().unwrap_or_else(PoisonError::into_inner));
            stats.line(what)
        });
        print_line(&format!("{second:4} s  {}", line.join("   ")));
        if end.is_some_and(|end| Instant::now() >= end) {
            return;
        }
    }
}

impl Stats {
    fn line(&self, what: &str) -> String {
        let (p50, p99) = match self.millis.is_empty() {
            true => (0.0, 0.0),
            false => (quantile(&self.millis, 0.5), quantile(&self.millis, 0.99)),
        };
        let answered = self.millis.len();
        let error = if self.failed > 0 { format!(" ({})", self.error) } else { String::new() };
        format!("{answered:5} {what}, p50 {p50:6.1} ms, p99 {p99:6.1} ms, {} failed{error}", self.failed)
    }
}
