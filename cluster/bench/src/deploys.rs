//! `cluster bench deploys`: counts failed requests while backends and balancers are killed, restarted and reconfigured.
//!
//! The cluster has three nodes, two balancers and three backends that register through `flux`. Each client uses one
//! balancer while its connection lasts, then switches to the other. Every response must be a 200 that carries the id of
//! its request. A request is retried only while balancers are being restarted, and only if its connection closed before
//! the response began, as any reconnecting client would do.
//!
//! Afterwards, `barriers` measures how long a drain takes.

mod barriers;

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use cluster::{
    Cluster, Kind, Options, Ports,
    internal::{
        http,
        load::{self, Failure},
    },
};
use http_body_util::Empty;
use hyper::{Request, body::Bytes, client::conn::http1};
use hyper_util::rt::TokioIo;
use proto::registry::v1 as pb;
use proto::registry::v1::registry_client::RegistryClient;
use tokio::{net::TcpStream, task::JoinSet, time::Instant};
use tonic::transport::Channel;

use super::{
    machine,
    net::connect,
    report::{Bound, CHANGES, Line, Report},
};

/// Arguments of the deploy benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Requests per second, over both balancers.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(100..=20_000))]
    rate: u32,
    /// Duration in seconds of the phase with instance churn and config reloads.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3_600))]
    seconds: u64,
    /// Number of requests in the last phase, which runs at full speed.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=100_000_000))]
    answers: u64,
    /// Number of drains in each measurement of the drain barrier.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    drains: u32,
    /// Fail if any request fails, or if the request rate or churn rate is too low.
    #[arg(long)]
    pub check: bool,
}

const CLIENTS: u32 = 64;

/// The timeout of a request, and the time limit for reconnecting.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Time for the balancers to put a restarted backend in rotation.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Interval between registrations and deregistrations, for 100 per second.
const CHANGE_EVERY: Duration = Duration::from_millis(10);

/// The number of instances that register and deregister concurrently, so that no change waits for the previous one's
/// fsync.
const CHURN_INSTANCES: u32 = 32;

/// The required and the target share of `--rate` in each rate-limited phase. At a much lower rate, the absence of
/// failures would mean little.
const RATE_MUST: f64 = 0.9;
const RATE_GOAL: f64 = 0.98;

/// Interval between config reloads.
const RELOAD_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of errors shown per phase.
const SHOWN_MAX: usize = 3;

/// The header that carries the request id.
const REQUEST_ID: &str = "x-request-id";

/// A lower bound on the request rate, far below a balancer's capacity. It sets the timeout of the last phase.
const ANSWERS_PER_SECOND_MIN: u64 = 1_000;

const SECTION: &str = "failed requests";
const ACHIEVED_LOAD: &str = "achieved load";

/// The request outcomes and rules of one phase.
#[derive(Debug, Default)]
struct PhaseStats {
    succeeded: AtomicU64,
    /// The number of truncated responses.
    truncated: AtomicU64,
    failed: AtomicU64,
    first: Mutex<Vec<String>>,
    /// Whether connections may close between responses, because balancers are being restarted.
    reconnects: bool,
    /// Whether responses may be truncated, because backends are being killed.
    allow_truncated: bool,
    /// Whether clients send at full speed instead of at `--rate`.
    full_speed: bool,
}

impl PhaseStats {
    fn fail(&self, why: String) {
        self.failed.fetch_add(1, Relaxed);
        let mut first = self.first.lock().unwrap_or_else(PoisonError::into_inner);
        if first.len() < SHOWN_MAX {
            first.push(why);
        }
    }
}

/// What a phase allows besides successful requests at `--rate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Allowed {
    Nothing,
    Reconnecting,
    Truncation,
    /// No failures are allowed, and clients send at full speed.
    FullSpeed,
}

type Sender = http1::SendRequest<Empty<Bytes>>;

async fn open(address: &str) -> Result<Sender> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Sends one request with this id, reusing the connection in `kept` if there is one.
async fn send_request(kept: &mut Option<Sender>, address: &str, id: &str) -> Result<(), Failure> {
    let mut sender = match kept.take() {
        Some(sender) => sender,
        None => open(address).await.map_err(|error| Failure::Lost(format!("{error:#}")))?,
    };
    let request = Request::get("/").header("host", "hello").header(REQUEST_ID, id).body(Empty::new());
    let response = sender.send_request(request.expect("a valid request")).await;
    let response = load::read(response.map_err(|error| Failure::Lost(error.to_string()))?).await?;
    let response_id = response.headers().get(REQUEST_ID);
    if response_id.is_none_or(|response_id| response_id != id) {
        return Err(Failure::Other(format!("request {id} got the response to {response_id:?}")));
    }
    if sender.ready().await.is_ok() {
        *kept = Some(sender);
    }
    Ok(())
}

/// Runs one client, which sends a request at the interval `every`.
async fn client(nth: u32, balancers: Vec<String>, every: Duration, stats: Arc<Mutex<Arc<PhaseStats>>>) {
    let mut at = nth as usize % balancers.len();
    let mut kept = None;
    let mut ticks = load::pace(every * nth / CLIENTS, every);
    for sequence in 0..u64::MAX {
        let current = || stats.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if !current().full_speed {
            ticks.tick().await;
        }
        let (stats, id) = (current(), format!("{nth}-{sequence}"));
        let begun = Instant::now();
        loop {
            let outcome = tokio::time::timeout(TIMEOUT, send_request(&mut kept, &balancers[at], &id)).await;
            match outcome.unwrap_or_else(|_| Err(Failure::Other("timed out".into()))) {
                Ok(()) => {
                    stats.succeeded.fetch_add(1, Relaxed);
                }
                Err(Failure::Truncated(_)) if stats.allow_truncated => {
                    stats.truncated.fetch_add(1, Relaxed);
                }
                Err(Failure::Lost(_)) if stats.reconnects && begun.elapsed() < TIMEOUT => {
                    at = (at + 1) % balancers.len();
                    continue;
                }
                Err(failure) => stats.fail(format!("{}: {failure}", balancers[at])),
            }
            break;
        }
    }
}

/// Registers and deregisters one instance until `end`. Returns the number of changes.
async fn churn_instance(
    nth: u32,
    mut registry: RegistryClient<Channel>,
    url: String,
    end: Instant,
) -> Result<u32> {
    let mut ticks =
        tokio::time::interval_at(Instant::now() + CHANGE_EVERY * nth, CHANGE_EVERY * CHURN_INSTANCES);
    let mut changes = 0;
    while Instant::now() < end {
        // The instance belongs to the service under load and points at one of its real backends.
        let instance = pb::Instance {
            id: format!("guest-{nth}"),
            service: "hello".into(),
            url: url.clone(),
            ttl_ms: 60_000,
            ..pb::Instance::default()
        };
        let id = instance.id.clone();
        ticks.tick().await;
        let request = pb::RegisterRequest { instance: Some(instance), ..pb::RegisterRequest::default() };
        registry.register(request).await.context("cannot register an instance")?;
        ticks.tick().await;
        let request = pb::DeregisterRequest { id, ..pb::DeregisterRequest::default() };
        registry.deregister(request).await.context("cannot deregister an instance")?;
        changes += 2;
    }
    Ok(changes)
}

/// The state of one benchmark run.
struct Run<'a> {
    args: &'a Args,
    note: fn(&str),
    cluster: Box<Cluster>,
    config: PathBuf,
    /// The outcomes of the current phase.
    stats: Arc<Mutex<Arc<PhaseStats>>>,
    /// The lowest rate of successful requests per second in any rate-limited phase.
    slowest: f64,
    report: Report,
    begun: Instant,
}

/// Runs the benchmark. `note` receives progress messages.
pub(super) async fn run(args: &Args, note: fn(&str)) -> Result<Report> {
    if cfg!(debug_assertions) {
        note("warning: a debug build may not sustain the request rate; use `cargo cluster bench`");
    }
    let dir = tempfile::Builder::new()
        .prefix("flux-bench-")
        .tempdir()
        .context("cannot create a temporary directory")?;
    let config = dir.path().join("balancer.yaml");
    write_config(&config, 0)?;
    let options = Options {
        dir: Some(dir.path().join("cluster")),
        ports: Ports::Free,
        balancer_args: vec!["--config".into(), config.display().to_string()],
        ..Options::default()
    };
    let load = machine::load_average();
    let cluster = Box::new(Box::pin(Cluster::launch(options)).await?);
    let report = Report { cores: machine::cores(), ..Report::default() };
    let (stats, slowest, begun) = (Arc::default(), f64::INFINITY, Instant::now());
    let mut run = Run { args, note, cluster, config, stats, slowest, report, begun };
    run.report.load.push(("before".into(), load));
    if let Err(error) = run.phases().await {
        run.report.failed.push(format!("{error:#}"));
    }
    match Box::pin(barriers::measure(&run.cluster, args.drains, note)).await {
        Ok(lines) => run.report.lines.extend(lines),
        Err(error) => run.report.failed.push(format!("{error:#}")),
    }
    run.report.load.push(("after".into(), machine::load_average()));
    run.report.method = vec![format!(
        "three nodes, two balancers, three backends and {CLIENTS} clients share the machine; {} requests per second",
        args.rate
    )];
    run.report.seconds = run.begun.elapsed().as_secs_f64();
    Box::pin(run.cluster.shutdown()).await?;
    Ok(run.report)
}

/// Writes the `nth` balancer configuration. Each differs from the previous one.
fn write_config(path: &Path, nth: u64) -> Result<()> {
    let routes = format!(
        "routes:\n- {{match: {{path: /number-{nth}}}, service: unused}}\n\
         - {{service: hello, responseHeaders: {{set: {{x-number: '{nth}'}}}}}}\n"
    );
    // Replace the file atomically, so that a balancer never reads part of it.
    let fresh = path.with_extension("new");
    std::fs::write(&fresh, routes)?;
    Ok(std::fs::rename(&fresh, path)?)
}

impl Run<'_> {
    async fn phases(&mut self) -> Result<()> {
        let specs = self.cluster.specs()?;
        let named = |is: fn(&Kind) -> bool| -> Vec<String> {
            specs.iter().filter(|spec| is(&spec.kind)).map(|spec| spec.name.clone()).collect()
        };
        let backends = named(|kind| matches!(kind, Kind::Backend { .. }));
        let balancers = named(|kind| matches!(kind, Kind::Balancer { .. }));
        let addresses: Vec<String> = specs
            .iter()
            .filter_map(|spec| match &spec.kind {
                Kind::Balancer { http, .. } => Some(http.trim_start_matches("http://").to_owned()),
                _ => None,
            })
            .collect();
        let mut clients = JoinSet::new();
        let every = Duration::from_secs(1) * CLIENTS / self.args.rate;
        for nth in 0..CLIENTS {
            clients.spawn(client(nth, addresses.clone(), every, self.stats.clone()));
        }
        self.phase("no faults", Allowed::Nothing, async |me| me.sleep(3).await).await?;
        self.phase("each backend is killed and restarted", Allowed::Truncation, async |me| {
            for name in &backends {
                me.cluster.kill(name).await?;
                me.sleep(2).await?;
                me.restart(name).await?;
            }
            Ok(())
        })
        .await?;
        self.phase("each backend is restarted", Allowed::Nothing, async |me| {
            for name in &backends {
                me.cluster.stop(name).await?;
                me.restart(name).await?;
            }
            Ok(())
        })
        .await?;
        self.phase("each balancer is restarted", Allowed::Reconnecting, async |me| {
            for name in &balancers {
                me.cluster.stop(name).await?;
                me.restart(name).await?;
            }
            me.sleep(1).await
        })
        .await?;
        let mut changes = 0.0;
        self.phase("instance churn and config reloads", Allowed::Nothing, async |me| {
            changes = me.churn().await?;
            Ok(())
        })
        .await?;
        let answers = self.args.answers;
        self.phase("full speed", Allowed::FullSpeed, async |me| me.answers(answers).await).await?;
        clients.abort_all();
        let line = Line::info(ACHIEVED_LOAD, "registrations and deregistrations", vec![changes], "/s");
        self.report.lines.push(line.with_bound(CHANGES));
        let rate = f64::from(self.args.rate);
        let what = "successful requests in the slowest rate-limited phase";
        let line = Line::info(ACHIEVED_LOAD, what, vec![self.slowest], "/s");
        let bound = Bound::AtLeast { must: RATE_MUST * rate, goal: RATE_GOAL * rate };
        self.report.lines.push(line.with_bound(bound));
        Ok(())
    }

    /// Runs the phase `action` under load, and adds its result to the report with the name `what`.
    async fn phase(
        &mut self,
        what: &str,
        allowed: Allowed,
        action: impl AsyncFnOnce(&mut Self) -> Result<()>,
    ) -> Result<()> {
        let stats = Arc::new(PhaseStats {
            reconnects: allowed == Allowed::Reconnecting,
            allow_truncated: allowed == Allowed::Truncation,
            full_speed: allowed == Allowed::FullSpeed,
            ..PhaseStats::default()
        });
        *self.stats.lock().unwrap_or_else(PoisonError::into_inner) = stats.clone();
        let begun = Instant::now();
        let longest = READY_WITHIN * 4
            + Duration::from_secs(self.args.seconds.max(self.args.answers / ANSWERS_PER_SECOND_MIN));
        let done = tokio::time::timeout(longest, action(self));
        done.await.with_context(|| format!("{what}: timed out"))?.with_context(|| what.to_owned())?;
        let (failed, succeeded) = (stats.failed.load(Relaxed), stats.succeeded.load(Relaxed));
        let rate = succeeded as f64 / begun.elapsed().as_secs_f64();
        if allowed != Allowed::FullSpeed {
            self.slowest = self.slowest.min(rate);
        }
        let mut shown = format!("{succeeded} succeeded at {rate:.0} /s");
        if stats.truncated.load(Relaxed) > 0 {
            shown += &format!(", {} responses truncated", stats.truncated.load(Relaxed));
        }
        for why in stats.first.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            shown += &format!("; {why}");
        }
        if succeeded == 0 {
            bail!("{what}: no request succeeded: {shown}");
        }
        let line = Line::info(SECTION, what, vec![failed as f64], "");
        self.report.lines.push(line.with_bound(Bound::AtMost { must: 0.0, goal: 0.0 }).with_detail(shown));
        (self.note)(&format!("{:5.1} s  {what}", self.begun.elapsed().as_secs_f64()));
        Ok(())
    }

    async fn sleep(&mut self, seconds: u64) -> Result<()> {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        Ok(())
    }

    /// Waits until `count` requests have succeeded in this phase.
    async fn answers(&mut self, count: u64) -> Result<()> {
        let stats = self.stats.lock().unwrap_or_else(PoisonError::into_inner).clone();
        while stats.succeeded.load(Relaxed) < count {
            self.sleep(1).await?;
        }
        Ok(())
    }

    /// Starts `name` and waits until every balancer has all backends in rotation again.
    async fn restart(&mut self, name: &str) -> Result<()> {
        self.cluster.start(name).await?;
        self.cluster.wait_ready_of(&[name]).await?;
        let end = Instant::now() + READY_WITHIN;
        while Instant::now() < end {
            let status = self.cluster.status().await?;
            let full = |b: &cluster::BalancerStatus| b.ready_endpoints == status.backends.len() as u64;
            if status.balancers.iter().all(full) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        bail!("{name} was not in rotation within {READY_WITHIN:?}")
    }

    /// Keeps changing instances and replacing the configuration. Returns the number of instance changes per second.
    async fn churn(&mut self) -> Result<f64> {
        let specs = self.cluster.specs()?;
        let grpc = specs.iter().find_map(|spec| match &spec.kind {
            Kind::Node { grpc, .. } => Some(grpc.clone()),
            _ => None,
        });
        let backend = specs.iter().find_map(|spec| match &spec.kind {
            Kind::Backend { url, .. } => Some(url.clone()),
            _ => None,
        });
        let registry = RegistryClient::new(connect(&grpc.context("no node is running")?).await?);
        let url = backend.context("no backend is running")?;
        let (begun, mut churners, mut reloads) = (Instant::now(), JoinSet::new(), 0_u32);
        let end = begun + Duration::from_secs(self.args.seconds);
        for nth in 0..CHURN_INSTANCES {
            churners.spawn(churn_instance(nth, registry.clone(), url.clone(), end));
        }
        while Instant::now() < end {
            tokio::time::sleep(RELOAD_EVERY).await;
            reloads += 1;
            write_config(&self.config, reloads.into())?;
        }
        let changes = churners.join_all().await.into_iter().sum::<Result<u32>>()?;
        let changes = f64::from(changes) / begun.elapsed().as_secs_f64();
        // The phase proves nothing unless the balancers actually reloaded.
        for spec in specs.iter().filter(|spec| matches!(spec.kind, Kind::Balancer { .. })) {
            let answer = http::get(&spec.kind.metrics_url(), TIMEOUT).await?;
            let text = String::from_utf8_lossy(&answer.body).into_owned();
            let name = "balancer_config_generation ";
            let generation = text.lines().find_map(|line| line.strip_prefix(name)?.parse::<f64>().ok());
            if generation.is_none_or(|generation| generation < f64::from(reloads / 2)) {
                bail!(
                    "{} reloaded too rarely: config generation {generation:?} after {reloads} changes",
                    spec.name
                );
            }
        }
        Ok(changes)
    }
}
