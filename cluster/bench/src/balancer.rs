//! `cluster bench balancer`: compares the balancer with HAProxy and nginx.
//!
//! The proxies, three backends and the load generator share the machine's CPUs. The proxies are measured
//! in short interleaved slices within one run. Each round yields one ratio, and the result is the median over the
//! rounds. CPU time comes from the kernel and covers only the proxy's processes, so on a busy machine it is more
//! reliable than throughput.

pub(crate) mod baselines;
mod catalogs;
mod certificate;
mod churn;
mod edge;
mod figures;
mod flood;
mod grpc;
mod http2;
mod load;
mod others;
mod reconnects;
mod rounds;
pub(crate) mod routes;
pub(crate) mod sick;
mod slow;
mod tools;
pub(crate) mod training;
mod uploads;

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::time::Instant;

use self::{
    baselines::{Proxy, Registry, Setup},
    churn::Services,
    figures::{Comparison, Figures},
    load::{Backend, GET, HUGE, LARGE, Tool, Workload},
    rounds::{Sample, Side},
};
use super::{
    machine,
    report::{Baseline, Bound, CHANGES, Line, Report, median, quantile, with_unit},
    servers,
};

/// Arguments of the balancer benchmark.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Run only these sections [default: all].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SECTION")]
    only: Vec<Section>,
    /// Number of rounds. The result is their median.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Measurement time per proxy and round, in milliseconds.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(100..=60_000))]
    window_ms: u64,
    /// Number of idle connections for the memory measurement.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(1..=9_000))]
    resting: u16,
    /// Also measure the balancer of this `cluster` executable, wherever HAProxy or nginx is measured.
    #[arg(long, value_name = "FILE", value_parser = servers::parse_executable)]
    versus: Option<PathBuf>,
    /// Fail if HAProxy, nginx, wrk or h2load is not installed, instead of skipping it.
    #[arg(long)]
    require_peers: bool,
    /// Fail if a result misses its required bound.
    #[arg(long)]
    pub check: bool,
}

/// A group of measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// CPU time and throughput of HTTP/1 GETs from wrk.
    Wrk,
    /// CPU time and throughput for several HTTP/1 workloads.
    Http1,
    /// CPU time of 1 MiB responses without TLS.
    Downloads,
    /// CPU time of HTTP/2 requests from h2load to HTTP/1 backends.
    Http2,
    /// CPU time of HTTP/2 requests from h2load over TLS to HTTP/1 backends.
    Http2Tls,
    /// CPU time of HTTP/2 requests from h2load to HTTP/2 backends: GETs, and gRPC calls with a body and trailers.
    H2c,
    /// CPU time of HTTP/1 requests over TLS, with keep-alive and with a new connection each.
    Reconnects,
    /// CPU time without io_uring, as in most containers.
    NoIoUring,
    /// CPU time against Traefik and Caddy, if they are in PATH.
    Others,
    /// CPU time of compressing a page with gzip.
    Gzip,
    /// CPU time of TCP listeners.
    Tcp,
    /// Latency while clients guess passwords on another route.
    Passwords,
    /// Latency at a fixed rate.
    Latency,
    /// Memory with idle connections.
    Memory,
    /// CPU time with routes and an access log.
    Full,
    /// Throughput while many other services keep changing.
    Changes,
    /// Idle CPU time and throughput with many instances that no route selects and that refuse connections.
    Unrouted,
    /// Latency with many routed endpoints, during a scrape and changes.
    Scrapes,
    /// Memory and latency while slow uploads are buffered. It needs 4 GB in the temporary directory.
    Uploads,
    /// Latency while slow clients never finish their request headers.
    // This section runs last, because closing thousands of connections keeps the machine busy for a while.
    Slow,
}

impl Section {
    fn tool(self) -> Option<Tool> {
        match self {
            Section::Wrk => Some(Tool::Wrk),
            Section::Http2 | Section::Http2Tls | Section::H2c => Some(Tool::H2load),
            _ => None,
        }
    }

    /// Returns the number of windows per round for this number of `proxies`.
    fn windows(self, proxies: u32) -> u32 {
        match self {
            Section::Http1 => workloads().len() as u32 * proxies,
            Section::Downloads | Section::Http2 | Section::Http2Tls | Section::Latency => proxies,
            Section::Wrk | Section::NoIoUring => proxies,
            Section::Reconnects => 2 * proxies,
            Section::Gzip => proxies.min(2),
            Section::H2c => 3 * proxies,
            Section::Tcp => 2 * proxies.min(2),
            Section::Passwords => 4,
            Section::Memory | Section::Uploads => 0,
            Section::Full | Section::Slow => 2,
            Section::Others | Section::Unrouted => 3,
            Section::Changes | Section::Scrapes => 5,
        }
    }
}

/// Returns the HTTP/1 workloads, each with the bounds on the balancer's CPU time relative to HAProxy's and nginx's.
fn workloads() -> [(Workload, Comparison); 5] {
    let post = Workload { what: "POST 1 KiB, 64 connections", posts: true, ..GET };
    let large = Workload { what: "GET 64 KiB, 64 connections", response_bytes: LARGE, ..GET };
    let many = Workload { what: "GET 1 KiB, 256 connections", connections: 256, ..GET };
    let close = Workload { what: "GET 1 KiB, one connection per request", closes: true, ..GET };
    [
        (GET, Comparison::Each { haproxy: at_most(0.8, 0.65), nginx: at_most(0.85, 0.75) }),
        (post, Comparison::Better(at_most(0.95, 0.65))),
        (large, Comparison::Better(at_most(0.95, 0.85))),
        (many, Comparison::Better(at_most(1.05, 0.95))),
        (close, Comparison::Better(at_most(1.2, 0.95))),
    ]
}

const fn at_most(must: f64, goal: f64) -> Bound {
    Bound::AtMost { must, goal }
}

const DOWNLOADS: Workload =
    Workload { what: "GET 1 MiB, 16 connections", connections: 16, response_bytes: HUGE, ..GET };

const WRK: Workload = Workload { what: "GET 1 KiB from wrk, 64 connections", tool: Some(Tool::Wrk), ..GET };

/// The request rate per second for latency measurements. `AT_RATE` sets the number of connections.
const RATE: u32 = 2_000;
const AT_RATE: Workload = Workload { what: "GET 1 KiB at 2 000/s", connections: 50, ..GET };

/// File descriptors needed besides the idle connections, for slow clients and for upstream connections.
const DESCRIPTORS: u64 = 4_000;

const CPU: &str = "CPU time";
const RATES: &str = "rate";
const LATENCY: &str = "latency";
const MEMORY: &str = "memory";

/// The state of one benchmark run.
struct Run<'a> {
    args: &'a Args,
    /// The sections to run, in order.
    sections: Vec<Section>,
    note: fn(&str),
    report: Report,
    begun: Instant,
}

/// Runs the benchmark. `note` receives progress messages.
pub(super) async fn run(args: &Args, note: fn(&str)) -> Result<Report> {
    let found = baselines::detect();
    let mut sections = Section::value_variants().to_vec();
    sections.retain(|section| args.only.is_empty() || args.only.contains(section));
    let mut programs = found.clone();
    for tool in [Tool::Wrk, Tool::H2load] {
        if sections.iter().any(|section| section.tool() == Some(tool)) {
            let program = tool.detect();
            sections.retain(|section| program.version.is_some() || section.tool() != Some(tool));
            programs.push(program);
        }
    }
    for baseline in programs.iter().filter(|baseline| baseline.version.is_none()) {
        let how = format!("{} is not installed: `apt-get install {}`", baseline.name, baseline.package);
        if args.require_peers || (sections.is_empty() && !found.contains(baseline)) {
            bail!("{how}");
        }
        note(&format!("{how}; measuring without it"));
    }
    if cfg!(debug_assertions) {
        note("warning: results from a debug build are not meaningful; use `cargo cluster bench`");
    }
    let dir = tempfile::Builder::new()
        .prefix("flux-bench-")
        .tempdir()
        .context("cannot create a temporary directory")?;
    let limit = u64::from(args.resting) + DESCRIPTORS;
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, limit.min(hard), hard).context("cannot raise the open file limit")?;
    let report = Report { cores: machine::cores(), peers: programs, ..Report::default() };
    let mut run = Run { args, sections, note, report, begun: Instant::now() };
    let peers = found.iter().filter(|baseline| baseline.version.is_some()).count() as u32;
    let proxies = 1 + peers + u32::from(args.versus.is_some());
    let window = |section: &Section| match section.tool() {
        Some(_) => run.window().max(rounds::TOOL_SLICE_MAX),
        // The balancer settles before each window.
        None if *section == Section::Scrapes => run.window() + catalogs::SETTLE,
        None => run.window(),
    };
    let round: Duration = run.sections.iter().map(|section| window(section) * section.windows(proxies)).sum();
    let large =
        run.sections.iter().filter(|section| matches!(section, Section::Unrouted | Section::Scrapes)).count();
    let setup = Duration::from_secs(45) + catalogs::SETUP_TIME * large as u32;
    let mut total = round * args.rounds + setup;
    if run.sections.contains(&Section::Uploads) {
        total += uploads::DURATION;
    }
    note(&format!("estimated duration: {} s", total.as_secs()));
    run.report.load.push(("before".into(), machine::load_average()));
    let measured = tokio::time::timeout(2 * total + Duration::from_secs(60), run.measure(dir.path(), &found));
    match measured.await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => run.report.failed.push(format!("{error:#}")),
        Err(_) => run.report.failed.push("timed out: the machine is too busy to measure".into()),
    }
    run.report.load.push(("after".into(), machine::load_average()));
    run.report.method.extend([
        format!(
            "median of {} rounds with {} s windows in interleaved slices; each proxy has two worker threads, \
             keep-alive connections to three backends and no access log",
            args.rounds,
            Duration::from_millis(args.window_ms).as_secs_f64()
        ),
        "haproxy and nginx only add X-Forwarded-For; the balancer has request ids, metrics and outlier detection enabled"
            .into(),
        "for 1 MiB responses, haproxy splices and nginx has a 256 KiB buffer and no temporary files".into(),
        "proxies, backends and load generator share the machine; CPU time covers only the proxy".into(),
    ]);
    run.report.method.extend(args.versus.as_deref().map(servers::describe_other));
    run.report.seconds = run.begun.elapsed().as_secs_f64();
    Ok(run.report)
}

impl Run<'_> {
    /// Starts the balancer, the baselines and the balancer of `--versus`.
    async fn proxies(
        &self,
        dir: &Path,
        setup: Setup<'_>,
        backends: &[SocketAddr],
        found: &[Baseline],
    ) -> Result<Vec<Proxy>> {
        let mut proxies = Box::pin(Proxy::all(dir, setup, backends, found)).await?;
        proxies.extend(self.other_build(dir, setup, backends).await?);
        Ok(proxies)
    }

    async fn other_build(
        &self,
        dir: &Path,
        setup: Setup<'_>,
        backends: &[SocketAddr],
    ) -> Result<Option<Proxy>> {
        let Some(other) = &self.args.versus else { return Ok(None) };
        Ok(Some(Box::pin(Proxy::of_build(Some(other), dir, setup, backends)).await?.0))
    }

    async fn measure(&mut self, dir: &Path, found: &[Baseline]) -> Result<()> {
        let backends = [Backend::start().await?, Backend::start().await?, Backend::start().await?];
        let addresses = backends.each_ref().map(|backend| backend.address);
        let proxies = self.proxies(dir, Setup::Bare, &addresses, found).await?;
        let has = if machine::uses_io_uring(proxies[0].pid) { "uses" } else { "cannot use" };
        self.report.method.push(format!("the balancer {has} io_uring here"));
        for section in self.sections.clone() {
            match section {
                Section::Wrk => self.compare(&proxies, &WRK, Comparison::Nginx(at_most(0.85, 0.65))).await?,
                Section::Http1 => {
                    for (work, comparison) in workloads() {
                        self.compare(&proxies, &work, comparison).await?;
                    }
                }
                Section::Downloads => self.downloads(dir, &addresses, found).await?,
                Section::Http2 => self.http2(&proxies).await?,
                Section::Http2Tls => self.http2_tls(dir, &addresses, found).await?,
                Section::H2c => Box::pin(self.h2c(dir, found)).await?,
                Section::Reconnects => Box::pin(self.reconnects(dir, &addresses, found)).await?,
                Section::NoIoUring => Box::pin(self.no_io_uring(dir, &addresses, found)).await?,
                Section::Others => Box::pin(self.others(dir, &addresses)).await?,
                Section::Gzip => self.gzip(dir, &addresses, found).await?,
                Section::Tcp => self.tcp(dir, &addresses, found).await?,
                Section::Passwords => self.passwords(dir, &addresses).await?,
                Section::Latency => self.latency(&proxies).await?,
                Section::Memory => self.memory(&proxies).await?,
                Section::Full => self.full(dir, &addresses, &proxies[0]).await?,
                Section::Changes => self.with_churn(dir, &addresses, &proxies[0]).await?,
                Section::Unrouted => Box::pin(self.unrouted(dir, &addresses, &proxies[0])).await?,
                Section::Scrapes => Box::pin(self.scrapes(dir, &addresses)).await?,
                Section::Uploads => Box::pin(self.uploads(dir, found)).await?,
                Section::Slow => self.with_slow_clients(dir, &addresses, &proxies[0]).await?,
            }
        }
        shut_down(proxies).await
    }

    async fn downloads(&mut self, dir: &Path, addresses: &[SocketAddr], found: &[Baseline]) -> Result<()> {
        let proxies = self.proxies(dir, Setup::Downloads, addresses, found).await?;
        self.compare(&proxies, &DOWNLOADS, Comparison::Nginx(at_most(0.8, 0.6))).await?;
        shut_down(proxies).await
    }

    async fn no_io_uring(&mut self, dir: &Path, addresses: &[SocketAddr], found: &[Baseline]) -> Result<()> {
        let proxies = self.proxies(dir, Setup::NoIoUring, addresses, found).await?;
        let work = Workload { what: "GET 1 KiB without io_uring", ..GET };
        self.compare_cpu(&proxies, &work, Comparison::Nginx(at_most(1.1, 0.85))).await?;
        shut_down(proxies).await
    }

    /// Compares the CPU time per request with routes and an access log to that of the default configuration.
    async fn full(&mut self, dir: &Path, addresses: &[SocketAddr], bare: &Proxy) -> Result<()> {
        let (full, _) = Box::pin(Proxy::ours(dir, Setup::Full, addresses)).await?;
        let rounds = self.rounds(&[bare.into(), Side::from(&full)], &GET).await?;
        let micros = [0, 1].map(|side| of_side(&rounds, side, Sample::micros));
        let ratios = ratios(&micros[1], &micros[0]);
        let shown = format!("with {:.1} µs, without {:.1} µs", median(&micros[1]), median(&micros[0]));
        let line = Line::info(CPU, "GET 1 KiB with routes and access log: vs default config", ratios, "x");
        self.line(line.with_bound(Bound::AtMost { must: 1.3, goal: 1.15 }).with_detail(shown));
        self.progress("with routes and access log");
        full.shutdown().await
    }

    /// Measures the cost to a balancer of many other services that keep changing. The control is a balancer without
    /// them, while a separate registry on the same machine processes the same changes. This excludes the registry's own
    /// work, which has separate CPUs in production.
    async fn with_churn(&mut self, dir: &Path, addresses: &[SocketAddr], alone: &Proxy) -> Result<()> {
        let (with_churn, registry) = Box::pin(Proxy::ours(dir, Setup::ManyServices, addresses)).await?;
        let (elsewhere, standalone) = Box::pin(Registry::standalone(dir)).await?;
        let own = Services::register(registry, addresses[0], 10_000).await?;
        let others = Services::register(standalone, addresses[0], 10_000).await?;
        let sides = [
            Side { proxy: &with_churn, changing: Some(&own) },
            Side { proxy: alone, changing: Some(&others) },
            alone.into(),
        ];
        let rounds = self.rounds(&sides, &GET).await?;
        let rates = [0, 1, 2].map(|side| of_side(&rounds, side, Sample::rate));
        let of = |whole| ratios(&rates[0], whole);
        let [versus, without, quiet] = rates.each_ref().map(|rates| with_unit(median(rates), "/s"));
        let what = "GET 1 KiB with 1 000 changing services of 10 instances: vs";
        let line = Line::info(RATES, format!("{what} no other services"), of(&rates[1]), "x");
        let shown =
            format!("{versus}; without them {without}, while a separate registry processes as many changes");
        self.line(line.with_bound(Bound::AtLeast { must: 0.9, goal: 0.97 }).with_detail(shown));
        let line = Line::info(RATES, format!("{what} an idle registry"), of(&rates[2]), "x");
        self.line(line.with_detail(format!("with an idle registry {quiet}; the registry shares the CPUs")));
        let [changes, elsewhere_changes] = [0, 1].map(|side| of_side(&rounds, side, Sample::change_rate));
        let shown = format!("in the separate registry {}", with_unit(median(&elsewhere_changes), "/s"));
        let line = Line::info(RATES, "service changes during the measurement", changes, "/s");
        self.line(line.with_bound(CHANGES).with_detail(shown));
        self.progress("with many changing services");
        elsewhere.shutdown().await?;
        with_churn.shutdown().await
    }

    /// Returns one sample per side for each round.
    async fn rounds(&self, sides: &[Side<'_>], work: &Workload) -> Result<Vec<Vec<Sample>>> {
        let mut rounds = Vec::new();
        for _ in 0..self.args.rounds {
            rounds.push(rounds::round(sides, work, self.window()).await?);
        }
        Ok(rounds)
    }

    /// Returns the request latencies in milliseconds, by round and proxy.
    async fn rounds_at_rate(&self, proxies: &[&Proxy], begins: impl Fn(usize)) -> Result<Vec<Vec<Vec<f64>>>> {
        let mut rounds = Vec::new();
        for _ in 0..self.args.rounds {
            rounds.push(rounds::round_at_rate(proxies, &AT_RATE, RATE, self.window(), &begins).await?);
        }
        Ok(rounds)
    }

    /// Measures the CPU time and throughput of one workload.
    async fn compare(&mut self, proxies: &[Proxy], work: &Workload, comparison: Comparison) -> Result<()> {
        let sides: Vec<Side<'_>> = proxies.iter().map(Side::from).collect();
        let rounds = self.rounds(&sides, work).await?;
        let figures = |section, unit, of: fn(&Sample) -> f64| {
            let rounds = rounds.iter().map(|round| round.iter().map(of).collect()).collect();
            Figures { section, what: work.what.into(), unit, proxies, rounds }
        };
        self.report.lines.extend(figures(CPU, "µs", Sample::micros).lines(comparison));
        let goal = if work.connections > 64 { 0.95 } else { 1.0 };
        let comparison = Comparison::Better(Bound::AtLeast { must: 0.85, goal });
        self.report.lines.extend(figures(RATES, "/s", Sample::rate).lines(comparison));
        self.progress(work.what);
        Ok(())
    }

    /// Measures latency at a fixed rate that is far below the capacity of every proxy.
    async fn latency(&mut self, proxies: &[Proxy]) -> Result<()> {
        let work = AT_RATE;
        let rounds = self.rounds_at_rate(&Vec::from_iter(proxies), |_| ()).await?;
        for (share, name) in [(0.5, "p50"), (0.99, "p99")] {
            let of = |millis: &Vec<f64>| quantile(millis, share);
            let rounds = rounds.iter().map(|round| round.iter().map(of).collect()).collect();
            let what = format!("{}, {name}", work.what);
            let figures = Figures { section: LATENCY, what, unit: "ms", proxies, rounds };
            self.report.lines.extend(figures.lines(Comparison::Better(at_most(1.25, 1.0))));
        }
        self.progress(work.what);
        Ok(())
    }

    /// Compares the latency of normal requests at a balancer with slow clients to that at a balancer without them. The
    /// slow clients send only during their balancer's slices, because the two balancers share the CPUs.
    async fn with_slow_clients(&mut self, dir: &Path, addresses: &[SocketAddr], alone: &Proxy) -> Result<()> {
        let (loaded, _) = Box::pin(Proxy::ours(dir, Setup::SlowClients, addresses)).await?;
        let slow = slow::Slow::begin(loaded.address).await?;
        let rounds = self.rounds_at_rate(&[&loaded, alone], |index| slow.send(index == 0)).await?;
        drop(slow);
        let tails = |side: usize| Vec::from_iter(rounds.iter().map(|round| quantile(&round[side], 0.99)));
        let (versus, without) = (tails(0), tails(1));
        let ratios = ratios(&versus, &without);
        let (usual, worst, alone) = (median(&versus), quantile(&versus, 1.0), median(&without));
        let shown =
            format!("with slow clients {usual:.2} ms, worst round {worst:.2} ms, without them {alone:.2} ms");
        let what =
            format!("{}, with {} slow clients: p99 vs no slow clients", AT_RATE.what, slow::CONNECTIONS);
        let line = Line::info(LATENCY, what, ratios, "x").with_bound(Bound::AtMost { must: 2.0, goal: 1.25 });
        self.line(line.with_detail(shown));
        self.progress("with slow clients");
        loaded.shutdown().await
    }

    /// Measures the total resident memory of each proxy with idle connections open.
    async fn memory(&mut self, proxies: &[Proxy]) -> Result<()> {
        let count = usize::from(self.args.resting);
        let mut rss_mib = Vec::new();
        for proxy in proxies {
            let idle = proxy
                .open_idle(count)
                .await
                .with_context(|| format!("{count} connections to {}", proxy.name))?;
            rss_mib.push(machine::tree_rss_mib(proxy.pid));
            drop(idle);
        }
        let what = format!("with {count} idle connections");
        let figures = Figures { section: MEMORY, what, unit: "MiB", proxies, rounds: vec![rss_mib] };
        self.report.lines.extend(figures.lines(Comparison::Haproxy(at_most(1.5, 1.0))));
        Ok(())
    }

    fn window(&self) -> Duration {
        Duration::from_millis(self.args.window_ms)
    }

    fn line(&mut self, line: Line) {
        self.report.lines.push(line);
    }

    fn progress(&self, what: &str) {
        (self.note)(&format!("{:5.1} s  {what}", self.begun.elapsed().as_secs_f64()));
    }
}

async fn shut_down(proxies: Vec<Proxy>) -> Result<()> {
    for proxy in proxies {
        proxy.shutdown().await?;
    }
    Ok(())
}

/// Returns one `figure` of one `side` for each round.
fn of_side(rounds: &[Vec<Sample>], side: usize, figure: fn(&Sample) -> f64) -> Vec<f64> {
    rounds.iter().map(|round| figure(&round[side])).collect()
}

/// Divides each of `parts` by the corresponding element of `wholes`.
fn ratios(parts: &[f64], wholes: &[f64]) -> Vec<f64> {
    parts.iter().zip(wholes).map(|(part, whole)| part / whole).collect()
}
