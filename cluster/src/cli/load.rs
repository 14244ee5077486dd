//! `load`: requests through the balancers and writes to the registry, with a line a second that says what became of them.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Result, ensure};
use flux::{Client, Instance, WriteOptions};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval},
};

use crate::{Cluster, Kind, http, output::print_line, signals::Signals, stats::quantile};

/// What to offer, and for how long.
#[derive(Debug, clap::Args)]
pub(super) struct Load {
    /// Requests a second, by turns to each balancer.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    rate: u32,
    /// Writes a second to the registry.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=2_000))]
    writes: u32,
    /// How long, in seconds [default: until Ctrl-C].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: Option<u64>,
}

/// A call that takes longer has failed.
const PATIENCE: Duration = Duration::from_secs(5);
/// Calls of a kind that wait for an answer at once; what comes beyond them fails.
const WAITING_MAX: usize = 1_000;
/// The records that are written, over and over.
const RECORDS: u64 = 16;

/// What became of calls of one kind within a second.
#[derive(Debug, Default)]
struct Seen {
    millis: Vec<f64>,
    failed: u64,
    /// What the last failure said.
    why: String,
}

type Tally = Arc<Mutex<Seen>>;

pub(super) async fn load(cluster: &Cluster, load: &Load) -> Result<()> {
    let specs = cluster.specs()?;
    let urls = |of: fn(&Kind) -> Option<&String>| -> Vec<String> {
        specs.iter().filter_map(|spec| of(&spec.kind).cloned()).collect()
    };
    let balancers = urls(|kind| if let Kind::Balancer { http, .. } = kind { Some(http) } else { None });
    let nodes = urls(|kind| if let Kind::Node { rest, .. } = kind { Some(rest) } else { None });
    ensure!(
        !balancers.is_empty(),
        "this cluster has no balancer to ask; `up --balancers 1` starts one that has"
    );
    let registry = Client::builder(nodes).call_timeout(PATIENCE).name("load").build()?;

    let [requests, writes] = [Tally::default(), Tally::default()];
    let ask = |nth: u64| {
        let url = format!("{}/", balancers[nth as usize % balancers.len()]);
        async move {
            let answer = http::get(&url, PATIENCE).await.map_err(|error| format!("{url}: {error}"))?;
            if answer.is_ok() { Ok(()) } else { Err(format!("{url}: {}", answer.status)) }
        }
    };
    let write = |nth: u64| {
        let instance = Instance::new("load", "127.0.0.1", 1).id(format!("load-{}", nth % RECORDS));
        let registry = registry.clone();
        async move {
            let written = registry.put(&instance, WriteOptions::default()).await;
            written.map(drop).map_err(|error| error.to_string())
        }
    };
    let end = load.seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds));
    let mut signals = Signals::new()?;
    tokio::select! {
        () = offer(load.rate, &requests, ask) => {}
        () = offer(load.writes, &writes, write) => {}
        () = tell(end, &requests, &writes) => {}
        () = signals.recv() => {}
    }
    Ok(())
}

/// Begins so many calls a second, whatever becomes of those before.
async fn offer<F>(per_second: u32, tally: &Tally, call: impl Fn(u64) -> F)
where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    let mut turns = interval(Duration::from_secs(1) / per_second);
    turns.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut calls = JoinSet::new();
    for nth in 0.. {
        turns.tick().await;
        while calls.try_join_next().is_some() {}
        if calls.len() >= WAITING_MAX {
            tally.lock().unwrap_or_else(PoisonError::into_inner).fail("too many wait for an answer".into());
            continue;
        }
        let (call, tally) = (call(nth), tally.clone());
        calls.spawn(async move {
            let began = Instant::now();
            let done = call.await;
            let mut seen = tally.lock().unwrap_or_else(PoisonError::into_inner);
            match done {
                Ok(()) => seen.millis.push(began.elapsed().as_secs_f64() * 1e3),
                Err(why) => seen.fail(why),
            }
        });
    }
}

async fn tell(end: Option<Instant>, requests: &Tally, writes: &Tally) {
    let mut seconds = interval(Duration::from_secs(1));
    seconds.tick().await;
    for second in 1.. {
        seconds.tick().await;
        let line = [("requests", requests), ("writes", writes)].map(|(what, tally)| {
            let seen = std::mem::take(&mut *tally.lock().unwrap_or_else(PoisonError::into_inner));
            seen.line(what)
        });
        print_line(&format!("{second:4} s  {}", line.join("   ")));
        if end.is_some_and(|end| Instant::now() >= end) {
            return;
        }
    }
}

impl Seen {
    fn fail(&mut self, why: String) {
        self.failed += 1;
        self.why = why;
    }

    fn line(&self, what: &str) -> String {
        let (p50, p99) = match self.millis.is_empty() {
            true => (0.0, 0.0),
            false => (quantile(&self.millis, 0.5), quantile(&self.millis, 0.99)),
        };
        let answered = self.millis.len();
        let why = if self.failed > 0 { format!(" ({})", self.why) } else { String::new() };
        format!("{answered:5} {what}, p50 {p50:6.1} ms, p99 {p99:6.1} ms, {} failed{why}", self.failed)
    }
}
