//! Measures heartbeat throughput through `Pipeline`, and checks that many instances stay alive.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use proto::registry::v1 as pb;
use proto::registry::v1::{
    admin_client::AdminClient, pipeline_request::Call, pipeline_response::Result as Response,
};
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, MissedTickBehavior},
};
use tonic::Status;

use super::{
    Run,
    nodes::{Nodes, id, instance, name},
    pipeline::Pipeline,
};
use crate::{
    load::{Caller, closed_loop, explain},
    net::connect,
    report::{Bound, Line, median, with_unit},
};

pub(super) const NAME: &str = "heartbeats";

/// The lease TTL and the heartbeat interval that `flux` uses.
const TTL: Duration = Duration::from_secs(10);
const BEAT_EVERY: Duration = Duration::from_millis(3_333);
/// Heartbeats per message, as sent by a process or agent that keeps many instances alive.
const PER_MESSAGE: u64 = 100;
/// Concurrent messages when heartbeats are batched. `IN_FLIGHT` is the limit in all other cases.
const CALLERS: usize = 16;
const IN_FLIGHT: usize = 256;
/// Concurrent registrations during setup.
const REGISTRARS: usize = 256;
/// Attempts per registration. All in-flight calls fail when the leader changes.
const TRIES_MAX: u32 = 3;
/// Three lease TTLs. A lease that is not being renewed becomes visible only after its TTL.
const LIVE: Duration = Duration::from_secs(30);
/// The number of checks for mass-expiry protection. It stays active for one TTL, so these checks cannot miss it.
const PROTECTION_CHECKS: u32 = 4;
/// Heartbeats are sent in batches at this interval.
const SLICE: Duration = Duration::from_millis(20);

/// Returns how long the instances are kept alive after all are registered.
fn live(run: &Run<'_>) -> Duration {
    if run.args.quick { BEAT_EVERY } else { LIVE }
}

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    // Assumes 6,000 registrations per second.
    Duration::from_secs(run.live() / 6_000) + live(run) + run.window().mul_f64(1.15) * run.rounds() * 2 + TTL
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    let nodes = run.nodes("heartbeats").await?;
    let pipelines = Pipeline::open(&nodes.clients(run.connections()).await?).await?;
    let population = Arc::new(Population::new(run.live()));
    let stop = Arc::new(AtomicBool::new(false));
    let keeper = tokio::spawn(keep_alive(pipelines.clone(), population.clone(), stop.clone()));
    let begun = Instant::now();
    register_all(&pipelines, &population).await?;
    let rate = run.live() as f64 / begun.elapsed().as_secs_f64();
    run.line(Line::info(
        NAME,
        format!("registration of {} instances during heartbeats", run.live()),
        vec![rate],
        "/s",
    ));
    run.progress("heartbeats: registered");
    let (before, since) = (population.renewed.load(Ordering::Relaxed), Instant::now());
    let mut protected = 0_u32;
    for _ in 0..PROTECTION_CHECKS {
        tokio::time::sleep(live(run) / PROTECTION_CHECKS).await;
        for node in nodes.running()? {
            protected += u32::from(node.metric("registry_expiry_brake").await? > 0.0);
        }
    }
    let renewed = population.renewed.load(Ordering::Relaxed) - before;
    let rate = renewed as f64 / since.elapsed().as_secs_f64();
    let alive = alive(&nodes).await?;
    let lost = population.lost.load(Ordering::Relaxed);
    run.line(
        Line::info(NAME, format!("instances alive after {} s", live(run).as_secs()), vec![alive], "")
            .with_bound(Bound::AtLeast { must: run.live() as f64, goal: run.live() as f64 })
            .with_detail(format!(
                "{lost} leases lost, TTL {} s, {} heartbeats/s, {PER_MESSAGE} per message, {} messages failed",
                TTL.as_secs(),
                with_unit(rate, ""),
                population.failed.load(Ordering::Relaxed),
            )),
    );
    run.line(
        Line::info(NAME, "checks that found mass-expiry protection active", vec![f64::from(protected)], "")
            .with_bound(Bound::AtMost { must: 0.0, goal: 0.0 })
            .with_detail(format!(
                "of {PROTECTION_CHECKS}; while it is active, late heartbeats still renew expired leases"
            )),
    );
    max_rate(run, &nodes, pipelines, &population).await?;
    stop.store(true, Ordering::Relaxed);
    keeper.await.context("the keep-alive task panicked")??;
    nodes.shutdown().await
}

/// The instances, indexed by number, and their heartbeat counters.
struct Population {
    /// The fencing token of each instance, or zero until it is registered.
    reg_revs: Vec<AtomicU64>,
    renewed: AtomicU64,
    lost: AtomicU64,
    /// The number of failed keep-alive messages. The next message still arrives within the TTL.
    failed: AtomicU64,
}

impl Population {
    fn new(count: u64) -> Self {
        let reg_revs = (0..count).map(|_| AtomicU64::new(0)).collect();
        let none = || AtomicU64::new(0);
        Self { reg_revs, renewed: none(), lost: none(), failed: none() }
    }

    /// Returns a heartbeat request for the registered instances in `range`.
    fn beats(&self, range: std::ops::Range<u64>) -> pb::HeartbeatRequest {
        let beat = |nth: u64| {
            let reg_rev = self.reg_revs.get(nth as usize)?.load(Ordering::Relaxed);
            (reg_rev > 0).then(|| pb::Beat { id: id(nth), reg_rev })
        };
        pb::HeartbeatRequest { beats: range.filter_map(beat).collect() }
    }

    fn note(&self, response: &pb::HeartbeatResponse) {
        let renewed =
            response.results.iter().filter(|result| **result == pb::BeatResult::Renewed as i32).count()
                as u64;
        self.renewed.fetch_add(renewed, Ordering::Relaxed);
        self.lost.fetch_add(response.results.len() as u64 - renewed, Ordering::Relaxed);
    }
}

async fn beat(
    pipeline: &Pipeline,
    population: &Population,
    range: std::ops::Range<u64>,
) -> Result<(), Status> {
    let beats = population.beats(range);
    if beats.beats.is_empty() {
        return Ok(());
    }
    match pipeline.request(Call::Heartbeat(beats)).await? {
        Response::Heartbeat(response) => {
            population.note(&response);
            Ok(())
        }
        _ => Err(Status::internal("unexpected response type for a heartbeat")),
    }
}

/// Sends the heartbeats of all instances, spread evenly over the interval, until `stop` is set.
async fn keep_alive(
    pipelines: Vec<Pipeline>,
    population: Arc<Population>,
    stop: Arc<AtomicBool>,
) -> Result<()> {
    let messages = (population.reg_revs.len() as u64).div_ceil(PER_MESSAGE);
    let permits = Arc::new(Semaphore::new(IN_FLIGHT));
    let mut slices = tokio::time::interval(SLICE);
    slices.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut calls: JoinSet<Result<(), Status>> = JoinSet::new();
    let (begun, mut sent) = (Instant::now(), 0_u64);
    while !stop.load(Ordering::Relaxed) {
        slices.tick().await;
        let due = (begun.elapsed().as_secs_f64() / BEAT_EVERY.as_secs_f64() * messages as f64) as u64;
        while sent < due {
            let permit = permits.clone().acquire_owned().await.context("the semaphore is never closed")?;
            let nth = sent % messages;
            let pipeline = pipelines[sent as usize % pipelines.len()].clone();
            let population = population.clone();
            sent += 1;
            calls.spawn(async move {
                let done = beat(&pipeline, &population, nth * PER_MESSAGE..(nth + 1) * PER_MESSAGE).await;
                drop(permit);
                done
            });
        }
        while let Some(done) = calls.try_join_next() {
            population.failed.fetch_add(u64::from(done?.is_err()), Ordering::Relaxed);
        }
    }
    Ok(())
}

async fn register_all(pipelines: &[Pipeline], population: &Arc<Population>) -> Result<()> {
    let next = Arc::new(AtomicU64::new(0));
    let mut registrars = JoinSet::new();
    for pipeline in pipelines.iter().cycle().take(REGISTRARS) {
        let pipeline = pipeline.clone();
        let (next, population) = (next.clone(), population.clone());
        registrars.spawn(async move {
            let (client, mut seq) = (name(), 0);
            loop {
                let nth = next.fetch_add(1, Ordering::Relaxed);
                let Some(reg_rev) = population.reg_revs.get(nth as usize) else { return Ok(()) };
                seq += 1;
                let mut instance = instance(nth);
                instance.ttl_ms = TTL.as_millis() as u32;
                let client = client.clone();
                let register =
                    pb::RegisterRequest { instance: Some(instance), client, seq, ..Default::default() };
                let mut tries = 1;
                let response = loop {
                    match pipeline.request(Call::Register(register.clone())).await {
                        Err(_) if tries < TRIES_MAX => tries += 1, // the sequence number makes the retry idempotent
                        response => break response?,
                    }
                };
                match response {
                    Response::Register(response) => {
                        reg_rev.store(response.instance.map_or(0, |made| made.reg_rev), Ordering::Relaxed);
                    }
                    _ => return Err(Status::internal("unexpected response type for a registration")),
                }
            }
        });
    }
    while let Some(done) = registrars.join_next().await {
        done?.map_err(|status| anyhow::anyhow!("a registration failed: {}", explain(&status)))?;
    }
    Ok(())
}

/// Returns the number of registered instances according to the leader.
async fn alive(nodes: &Nodes) -> Result<f64> {
    let mut leader = AdminClient::new(connect(&nodes.leader().await?.grpc).await?);
    Ok(leader.status(pb::StatusRequest {}).await?.into_inner().instances as f64)
}

/// Measures the maximum heartbeat rate in a closed loop. A window with failures, such as a leader change causes, is
/// repeated on the current leader.
async fn max_rate(
    run: &mut Run<'_>,
    nodes: &Nodes,
    mut pipelines: Vec<Pipeline>,
    population: &Arc<Population>,
) -> Result<()> {
    for (per_message, callers, bound) in [
        (PER_MESSAGE, CALLERS, Some(Bound::AtLeast { must: 100_000.0, goal: 200_000.0 })),
        (1, IN_FLIGHT, None),
    ] {
        let mut rates = Vec::new();
        let mut tails = Vec::new();
        let mut again = 0;
        while rates.len() < run.rounds() as usize {
            let caller = |pipeline: &Pipeline| Beats {
                pipeline: pipeline.clone(),
                population: population.clone(),
                per_message,
            };
            let callers: Vec<Beats> = pipelines.iter().cycle().take(callers).map(caller).collect();
            let window = closed_loop(callers, run.live() / per_message, run.window()).await;
            if window.failed > 0 && again < run.rounds() {
                again += 1;
                pipelines = Pipeline::open(&nodes.clients(run.connections()).await?).await?;
                continue;
            }
            let window = window.require_success("heartbeats")?;
            rates.push(window.rate() * per_message as f64);
            tails.push(window.quantile(0.99));
        }
        if population.lost.load(Ordering::Relaxed) > 0 {
            bail!("leases were lost under load, so the heartbeat rate is invalid");
        }
        let what = format!("heartbeats acknowledged, {per_message} per message, {callers} callers");
        let line = Line::info(NAME, what, rates, "/s").with_detail(format!(
            "message p99 {}; in addition to the {} heartbeats/s that keep {} instances alive; {again} windows repeated",
            with_unit(median(&tails), "ms"),
            with_unit(run.live() as f64 / BEAT_EVERY.as_secs_f64(), ""),
            run.live(),
        ));
        run.line(match bound {
            Some(bound) => line.with_bound(bound),
            None => line,
        });
    }
    Ok(())
}

/// A caller that sends heartbeats for a range of instances.
struct Beats {
    pipeline: Pipeline,
    population: Arc<Population>,
    per_message: u64,
}

impl Caller for Beats {
    async fn call(&mut self, nth: u64) -> Result<(), Status> {
        beat(&self.pipeline, &self.population, nth * self.per_message..(nth + 1) * self.per_message).await
    }
}
