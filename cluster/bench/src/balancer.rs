//! `cluster bench balancer`: our balancer beside HAProxy and nginx.
//!
//! Everything runs on this machine and shares its processors: the proxies, three backends and the load, which this
//! process makes. What is compared is measured in short turns within one run, and each round gives one
//! ratio; the figure is the median of the rounds. Processor time is that of the proxy's processes alone, from the
//! kernel, and so says more on a busy machine than any rate.

mod baselines;
mod churn;
mod load;
mod rounds;
mod slow;

use std::{net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::time::Instant;

use self::{
    baselines::{Proxy, Registry, Setup},
    churn::Many,
    load::{Backend, GET, LARGE, Work},
    rounds::{Sample, Side},
};
use super::{
    machine,
    report::{Bound, CHANGES, Line, Peer, Report, median, quantile, with_unit},
};

/// What to measure, and how.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Measure these alone [default: all].
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SECTION")]
    only: Vec<Section>,
    /// Rounds; the figure is their median.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// How long each is measured in one round, in milliseconds.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(100..=60_000))]
    window_ms: u64,
    /// Connections that rest while memory is weighed.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(1..=9_000))]
    resting: u16,
    /// Fail if HAProxy or nginx is not installed, instead of leaving it out.
    #[arg(long)]
    require_peers: bool,
    /// Fail if a figure misses what must be.
    #[arg(long)]
    pub check: bool,
}

/// A group of figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Processor time and rate of HTTP/1 requests of each kind.
    Http1,
    /// Processor time of HTTP/2 requests.
    Http2,
    /// Latency at a fixed rate.
    Latency,
    /// Memory with resting connections.
    Memory,
    /// Processor time with routes and an access log.
    Full,
    /// Rate among many services that change all the time.
    Changes,
    /// Latency beside clients that never get to the end of a head.
    // Last: thousands of connections that end at once are still being closed a while later.
    Slow,
}

impl Section {
    /// How many windows it takes in each round, with so many `proxies`.
    fn windows(self, proxies: u32) -> u32 {
        match self {
            Section::Http1 => works().len() as u32 * proxies,
            Section::Http2 | Section::Latency => proxies,
            Section::Memory => 0,
            Section::Full | Section::Slow => 2,
            Section::Changes => 5,
        }
    }
}

/// What is asked for, and what our processor time may be of HAProxy's and of nginx's.
fn works() -> [(Work, Held); 5] {
    let post = Work { what: "POST 1 KiB, 64 connections", posts: true, ..GET };
    let large = Work { what: "GET 64 KiB, 64 connections", answer_bytes: LARGE, ..GET };
    let many = Work { what: "GET 1 KiB, 256 connections", connections: 256, ..GET };
    let close = Work { what: "GET 1 KiB, a connection each", closes: true, ..GET };
    [
        (GET, Held::Each { haproxy: at_most(0.75, 0.65), nginx: at_most(0.85, 0.75) }),
        (post, Held::Better(at_most(0.95, 0.65))),
        (large, Held::Better(at_most(0.95, 0.85))),
        (many, Held::Better(at_most(1.05, 0.95))),
        (close, Held::Better(at_most(1.05, 0.95))),
    ]
}

fn at_most(must: f64, goal: f64) -> Bound {
    Bound::AtMost { must, goal }
}

/// Whose figure ours is divided by, and what the ratio is held to.
#[derive(Clone, Copy, Debug)]
enum Held {
    /// Each of the two.
    Each { haproxy: Bound, nginx: Bound },
    /// The better of the two.
    Better(Bound),
    /// HAProxy's alone.
    Haproxy(Bound),
}

/// As many requests at once as with 64 connections and more, over HTTP/2.
const HTTP2: Work = Work {
    what: "HTTP/2 GET 1 KiB, 16 connections of 8 streams",
    connections: 16,
    http2_streams: Some(8),
    ..GET
};

/// Requests a second at which latency is looked at, and over how many connections.
const RATE: u32 = 2_000;
const AT_RATE: Work = Work { what: "GET 1 KiB at 2 000/s", connections: 50, ..GET };

/// Descriptors beyond the resting connections: for slow heads, and for what each proxy keeps to the backends.
const DESCRIPTORS: u64 = 4_000;

const CPU: &str = "processor time";
const RATES: &str = "rate";
const LATENCY: &str = "latency";
const MEMORY: &str = "memory";

/// One run.
struct Run<'a> {
    args: &'a Args,
    note: fn(&str),
    report: Report,
    begun: Instant,
}

/// What was measured of each proxy, round by round.
struct Figures<'a> {
    section: &'static str,
    what: String,
    unit: &'static str,
    /// Ours first.
    proxies: &'a [Proxy],
    rounds: Vec<Vec<f64>>,
}

impl Figures<'_> {
    /// Ours beside theirs; if nobody takes part, as it is.
    fn lines(&self, held: Held) -> Vec<Line> {
        let beside = |name, bound| self.beside(name, &[name], bound);
        let lines = match held {
            Held::Each { haproxy, nginx } => [beside("haproxy", haproxy), beside("nginx", nginx)],
            Held::Better(bound) => [self.beside("the better", &["haproxy", "nginx"], bound), None],
            Held::Haproxy(bound) => [beside("haproxy", bound), None],
        };
        let mut lines: Vec<Line> = lines.into_iter().flatten().collect();
        if lines.is_empty() {
            let ours = self.rounds.iter().map(|round| round[0]).collect();
            lines.push(Line::info(self.section, self.what.clone(), ours, self.unit).with(self.shown()));
        }
        lines
    }

    /// Ours as a multiple of the better of `names`, which are `called` so; none if none of them takes part.
    fn beside(&self, called: &str, names: &[&str], bound: Bound) -> Option<Line> {
        let better: fn(f64, f64) -> f64 = match bound {
            Bound::AtLeast { .. } => f64::max,
            Bound::AtMost { .. } => f64::min,
        };
        let ratio = |round: &Vec<f64>| {
            let theirs = self.proxies.iter().zip(round).filter(|(proxy, _)| names.contains(&proxy.name));
            Some(round[0] / theirs.map(|(_, figure)| *figure).reduce(better)?)
        };
        let ratios = self.rounds.iter().map(ratio).collect::<Option<Vec<f64>>>()?;
        let line = Line::info(self.section, format!("{}: of {called}", self.what), ratios, "x");
        Some(line.held_to(bound).with(self.shown()))
    }

    /// What each of them has, for people.
    fn shown(&self) -> String {
        let each = self.proxies.iter().enumerate().map(|(nth, proxy)| {
            let figures: Vec<f64> = self.rounds.iter().map(|round| round[nth]).collect();
            format!("{} {}", proxy.name, with_unit(median(&figures), self.unit))
        });
        each.collect::<Vec<_>>().join(", ")
    }
}

/// Measures what `args` ask for.
pub(super) async fn run(args: &Args, note: fn(&str)) -> Result<Report> {
    let found = baselines::peers();
    for peer in found.iter().filter(|peer| peer.version.is_none()) {
        let how = format!("{} is not installed: `apt-get install {}`", peer.name, peer.package);
        if args.require_peers {
            bail!("{how}");
        }
        note(&format!("{how}; measuring without it"));
    }
    if cfg!(debug_assertions) {
        note("this is no release build: the figures say little; use `cargo cluster bench`");
    }
    let dir = tempfile::Builder::new().prefix("flux-bench-").tempdir().context("no temporary directory")?;
    let limit = u64::from(args.resting) + DESCRIPTORS;
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, limit.min(hard), hard)
        .context("cannot raise the limit of open files")?;
    let report = Report { cores: machine::cores(), peers: found.clone(), ..Report::default() };
    let mut run = Run { args, note, report, begun: Instant::now() };
    let peers = found.iter().filter(|peer| peer.version.is_some()).count() as u32;
    let windows: u32 = run.sections().map(|section| section.windows(1 + peers)).sum();
    let total = Duration::from_millis(args.window_ms) * args.rounds * windows + Duration::from_secs(45);
    note(&format!("this takes about {} s", total.as_secs()));
    run.report.load.push(("before".into(), machine::load_average()));
    let measured = tokio::time::timeout(2 * total + Duration::from_secs(60), run.measure(dir.path(), &found));
    match measured.await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => run.report.failed.push(format!("{error:#}")),
        Err(_) => run.report.failed.push("the machine is too busy to measure".into()),
    }
    run.report.load.push(("after".into(), machine::load_average()));
    run.report.method.extend([
        format!(
            "median of {} rounds in windows of {} s, in short turns; two worker threads each, kept connections to three \
             backends, no access log",
            args.rounds,
            Duration::from_millis(args.window_ms).as_secs_f64()
        ),
        "haproxy and nginx only add X-Forwarded-For; the balancer has ids, metrics and outlier detection on"
            .into(),
        "proxies, backends and load share the machine; processor time is the proxy's alone".into(),
    ]);
    run.report.seconds = run.begun.elapsed().as_secs_f64();
    Ok(run.report)
}

impl<'a> Run<'a> {
    /// What is measured, in this order.
    fn sections(&self) -> impl Iterator<Item = Section> + use<'a> {
        let only = &self.args.only;
        let all = Section::value_variants().iter().copied();
        all.filter(move |section| only.is_empty() || only.contains(section))
    }

    async fn measure(&mut self, dir: &Path, found: &[Peer]) -> Result<()> {
        let backends = [Backend::start().await?, Backend::start().await?, Backend::start().await?];
        let addresses = backends.each_ref().map(|backend| backend.address);
        let (ours, _) = Box::pin(Proxy::ours(dir, Setup::Bare, &addresses)).await?;
        let has = if machine::uses_io_uring(ours.pid) { "uses" } else { "cannot use" };
        self.report.method.push(format!("the balancer {has} io_uring here"));
        let mut proxies = vec![ours];
        for peer in found.iter().filter(|peer| peer.version.is_some()) {
            proxies.push(match peer.name {
                "haproxy" => Proxy::haproxy(dir, &addresses).await?,
                _ => Proxy::nginx(dir, &addresses).await?,
            });
        }
        for section in self.sections() {
            match section {
                Section::Http1 => {
                    for (work, held) in works() {
                        self.compare(&proxies, &work, held).await?;
                        self.progress(work.what);
                    }
                }
                Section::Http2 => {
                    let held = Held::Each { haproxy: at_most(1.15, 1.0), nginx: at_most(0.95, 0.95) };
                    self.compare(&proxies, &HTTP2, held).await?;
                    self.progress(HTTP2.what);
                }
                Section::Latency => self.latency(&proxies).await?,
                Section::Memory => self.memory(&proxies).await?,
                Section::Full => self.full(dir, &addresses, &proxies[0]).await?,
                Section::Changes => self.among(dir, &addresses, &proxies[0]).await?,
                Section::Slow => self.beside_slow_heads(dir, &addresses, &proxies[0]).await?,
            }
        }
        for proxy in proxies {
            proxy.shutdown().await?;
        }
        Ok(())
    }

    /// Processor time of a request with everything on, beside that of the balancer as it comes.
    async fn full(&mut self, dir: &Path, addresses: &[SocketAddr], bare: &Proxy) -> Result<()> {
        let (full, _) = Box::pin(Proxy::ours(dir, Setup::Full, addresses)).await?;
        let rounds = self.rounds(&[bare.into(), Side::from(&full)], &GET).await?;
        let micros = [0, 1].map(|side| of_side(&rounds, side, Sample::micros));
        let ratios = ratios(&micros[1], &micros[0]);
        let shown = format!("with {:.1} µs, without {:.1} µs", median(&micros[1]), median(&micros[0]));
        let line = Line::info(CPU, "GET 1 KiB with routes and access log: of without", ratios, "x");
        self.line(line.held_to(Bound::AtMost { must: 1.3, goal: 1.15 }).with(shown));
        self.progress("with routes and access log");
        full.shutdown().await
    }

    /// What it costs a balancer that there are many other services, which change all the time: beside one that has none, on a
    /// machine where a registry takes the same changes. Its work is none of a balancer's, and elsewhere has its own processors.
    async fn among(&mut self, dir: &Path, addresses: &[SocketAddr], alone: &Proxy) -> Result<()> {
        let (among, registry) = Box::pin(Proxy::ours(dir, Setup::Among, addresses)).await?;
        let (elsewhere, unfollowed) = Box::pin(Registry::unfollowed(dir)).await?;
        let own = Many::register(registry, addresses[0]).await?;
        let others = Many::register(unfollowed, addresses[0]).await?;
        let sides = [
            Side { proxy: &among, changing: Some(&own) },
            Side { proxy: alone, changing: Some(&others) },
            alone.into(),
        ];
        let rounds = self.rounds(&sides, &GET).await?;
        let rates = [0, 1, 2].map(|side| of_side(&rounds, side, Sample::rate));
        let of = |whole| ratios(&rates[0], whole);
        let [beside, without, quiet] = rates.each_ref().map(|rates| with_unit(median(rates), "/s"));
        let what = "GET 1 KiB among 1 000 services of 10 that change: of";
        let line = Line::info(RATES, format!("{what} without them"), of(&rates[1]), "x");
        let shown = format!("{beside}, without them {without}, while a registry takes as many changes");
        self.line(line.held_to(Bound::AtLeast { must: 0.9, goal: 0.97 }).with(shown));
        let line = Line::info(RATES, format!("{what} where nothing changes"), of(&rates[2]), "x");
        self.line(line.with(format!("there {quiet}; the registry works on the same processors")));
        let [changes, elsewhere_changes] = [0, 1].map(|side| of_side(&rounds, side, Sample::change_rate));
        let shown = format!("elsewhere {}", with_unit(median(&elsewhere_changes), "/s"));
        let line = Line::info(RATES, "changes of those services meanwhile", changes, "/s");
        self.line(line.held_to(CHANGES).with(shown));
        self.progress("among many services");
        elsewhere.shutdown().await?;
        among.shutdown().await
    }

    /// A sample of each of `sides`, round by round.
    async fn rounds(&self, sides: &[Side<'_>], work: &Work) -> Result<Vec<Vec<Sample>>> {
        let mut rounds = Vec::new();
        for _ in 0..self.args.rounds {
            rounds.push(rounds::round(sides, work, self.window()).await?);
        }
        Ok(rounds)
    }

    /// How many milliseconds each request to each of `proxies` took, round by round.
    async fn rounds_at_rate(&self, proxies: &[&Proxy], begins: impl Fn(usize)) -> Result<Vec<Vec<Vec<f64>>>> {
        let mut rounds = Vec::new();
        for _ in 0..self.args.rounds {
            rounds.push(rounds::round_at_rate(proxies, &AT_RATE, RATE, self.window(), &begins).await?);
        }
        Ok(rounds)
    }

    /// Processor time and rate of one kind of work.
    async fn compare(&mut self, proxies: &[Proxy], work: &Work, held: Held) -> Result<()> {
        let sides: Vec<Side<'_>> = proxies.iter().map(Side::from).collect();
        let rounds = self.rounds(&sides, work).await?;
        let figures = |section, unit, of: fn(&Sample) -> f64| {
            let rounds = rounds.iter().map(|round| round.iter().map(of).collect()).collect();
            Figures { section, what: work.what.into(), unit, proxies, rounds }
        };
        self.report.lines.extend(figures(CPU, "µs", Sample::micros).lines(held));
        if work.http2_streams.is_none() {
            let must = if work.connections > 64 { 0.95 } else { 1.0 };
            let held = Held::Better(Bound::AtLeast { must, goal: must });
            self.report.lines.extend(figures(RATES, "/s", Sample::rate).lines(held));
        }
        Ok(())
    }

    /// Latency at a fixed rate, far below what any of them can do.
    async fn latency(&mut self, proxies: &[Proxy]) -> Result<()> {
        let work = AT_RATE;
        let rounds = self.rounds_at_rate(&Vec::from_iter(proxies), |_| ()).await?;
        for (share, name) in [(0.5, "p50"), (0.99, "p99")] {
            let of = |millis: &Vec<f64>| quantile(millis, share);
            let rounds = rounds.iter().map(|round| round.iter().map(of).collect()).collect();
            let what = format!("{}, {name}", work.what);
            let figures = Figures { section: LATENCY, what, unit: "ms", proxies, rounds };
            self.report.lines.extend(figures.lines(Held::Better(at_most(1.25, 1.0))));
        }
        self.progress(work.what);
        Ok(())
    }

    /// Latency of others beside clients that never get to the end of a head, of that at a balancer without them. They send only
    /// during the turns of their own: the two share their processors.
    async fn beside_slow_heads(&mut self, dir: &Path, addresses: &[SocketAddr], alone: &Proxy) -> Result<()> {
        let (beset, _) = Box::pin(Proxy::ours(dir, Setup::Beset, addresses)).await?;
        let slow = slow::Slow::begin(beset.address).await?;
        let rounds = self.rounds_at_rate(&[&beset, alone], |whose| slow.send(whose == 0)).await?;
        drop(slow);
        let tails = |side: usize| Vec::from_iter(rounds.iter().map(|round| quantile(&round[side], 0.99)));
        let (beside, without) = (tails(0), tails(1));
        let ratios = ratios(&beside, &without);
        let (usual, worst, alone) = (median(&beside), quantile(&beside, 1.0), median(&without));
        let shown =
            format!("beside them {usual:.2} ms, in the worst round {worst:.2} ms, without {alone:.2} ms");
        let what = format!("{}, beside {} slow heads: p99, of without", AT_RATE.what, slow::CONNECTIONS);
        let line = Line::info(LATENCY, what, ratios, "x").held_to(Bound::AtMost { must: 2.0, goal: 1.25 });
        self.line(line.with(shown));
        self.progress("beside slow heads");
        beset.shutdown().await
    }

    /// What resting connections weigh, all else included.
    async fn memory(&mut self, proxies: &[Proxy]) -> Result<()> {
        let count = usize::from(self.args.resting);
        let mut weights = Vec::new();
        for proxy in proxies {
            let resting =
                proxy.rest(count).await.with_context(|| format!("{count} connections to {}", proxy.name))?;
            weights.push(machine::tree_rss_mib(proxy.pid));
            drop(resting);
        }
        let what = format!("with {count} resting connections");
        let figures = Figures { section: MEMORY, what, unit: "MiB", proxies, rounds: vec![weights] };
        self.report.lines.extend(figures.lines(Held::Haproxy(at_most(1.5, 1.0))));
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

/// One `figure` of one `side`, round by round.
fn of_side(rounds: &[Vec<Sample>], side: usize, figure: fn(&Sample) -> f64) -> Vec<f64> {
    rounds.iter().map(|round| figure(&round[side])).collect()
}

/// Each of `parts` as a multiple of its whole.
fn ratios(parts: &[f64], wholes: &[f64]) -> Vec<f64> {
    parts.iter().zip(wholes).map(|(part, whole)| part / whole).collect()
}
