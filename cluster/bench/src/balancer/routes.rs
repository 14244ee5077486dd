//! `cluster bench routes`: measures what many stored routes, and changes to them, cost the balancers.
//!
//! nginx, the baseline, has the same hosts in its file and reloads it.

use std::{
    fmt::Write as _,
    fs,
    net::SocketAddr,
    ops::Range,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use cluster::{Cluster, Kind, Options, Ports};
use flux::{Client, Instance, RoutesChange, WriteOptions};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{interval, sleep, timeout},
};

use super::{
    baselines::{self, KillOnDrop},
    load::{Backend, Callers, GET},
};
use crate::{
    external, machine,
    net::free_addresses,
    report::{Bound, Line, Report, median, quantile, with_unit},
};

const SECTION: &str = "stored routes";

/// The service that gets the requests and whose routes change. The load generator uses its name as the host.
const SERVICE: &str = "bench";
const ROUTES_PER_SERVICE: usize = 10;
/// The number of concurrent calls while the table is filled.
const WRITERS: usize = 16;
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);
const SERVED_WITHIN: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(2);
const STARTS: usize = 3;
const RELOADS: usize = 5;

/// The flags of `bench routes`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The number of stored routes. Memory and startup time are also measured with ten times as many.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u16).range(10..=5_000))]
    count: u16,
    /// The number of changes that are timed.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u16).range(1..))]
    changes: u16,
    /// Rounds of requests for one second with changes, and for one second without.
    #[arg(long, default_value_t = 31, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Exit with 1 if a result misses its required bound.
    #[arg(long)]
    pub check: bool,
}

/// Three nodes, and two balancers that take stored routes.
struct System {
    cluster: Cluster,
    client: Client,
    balancers: Vec<SocketAddr>,
}

/// The cost of a number of routes to one balancer.
struct Footprint {
    memory_mib: f64,
    start_from_cache_s: f64,
    start_from_registry_s: f64,
}

fn host(number: usize) -> String {
    format!("site{number}.example.com")
}

/// Returns whether a request for `host` gets 200.
async fn is_served(address: SocketAddr, host: &str) -> bool {
    let ask = async {
        let (mut stream, mut response) = (TcpStream::connect(address).await?, Vec::new());
        let request = format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_end(&mut response).await.map(|_| response)
    };
    ask.await.is_ok_and(|response| response.starts_with(b"HTTP/1.1 200 "))
}

async fn until_served(address: SocketAddr, host: &str) -> Result<()> {
    let poll = async {
        while !is_served(address, host).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(SERVED_WITHIN, poll).await.with_context(|| format!("{address} does not serve {host}"))
}

pub(crate) async fn run(args: &Args, note: fn(&str)) -> Result<Report> {
    let (dir, began, count) = (tempfile::tempdir()?, Instant::now(), usize::from(args.count));
    let mut report = Report { cores: machine::cores(), ..Report::default() };
    report.peers = baselines::detect().into_iter().filter(|peer| peer.name == "nginx").collect();
    report.load.push(("before".into(), machine::load_average()));
    let backend = Backend::start().await?;
    let system = Box::pin(System::launch(dir.path(), backend.address)).await?;
    note(&format!("storing {count} routes"));
    // The service with the requests has the first two.
    Box::pin(system.fill(2..count)).await?;
    note("timing changes");
    report.lines.push(Box::pin(system.time_changes(args)).await?);
    note("sending requests with and without changes");
    report.lines.extend(Box::pin(system.compare_rates(args)).await?);
    let small = Box::pin(system.footprint()).await?;
    note(&format!("storing {} routes", count * 10));
    Box::pin(system.fill(count..count * 10)).await?;
    let large = Box::pin(system.footprint()).await?;
    Box::pin(system.cluster.shutdown()).await?;
    for (what, small, large, unit) in [
        ("memory", small.memory_mib, large.memory_mib, "MiB"),
        ("start from the cache", small.start_from_cache_s, large.start_from_cache_s, "s"),
        ("start from the registry", small.start_from_registry_s, large.start_from_registry_s, "s"),
    ] {
        let line = Line::info(SECTION, format!("{what} with ten times the routes"), vec![large / small], "x");
        let detail = format!("{} against {}", with_unit(large, unit), with_unit(small, unit));
        report.lines.push(line.with_bound(Bound::AtMost { must: 10.0, goal: 10.0 }).with_detail(detail));
    }
    if report.peers.iter().any(|peer| peer.version.is_some()) {
        note("measuring nginx");
        report.lines.push(Box::pin(time_nginx_reloads(dir.path(), count)).await?);
    }
    report.load.push(("after".into(), machine::load_average()));
    report.method = vec![
        format!(
            "three nodes and two balancers; each service has {ROUTES_PER_SERVICE} routes with a host each"
        ),
        "a change replaces one route, and lasts from the call until both balancers have confirmed it".into(),
        "a failed request ends the benchmark; a start lasts until a stored route responds with 200".into(),
    ];
    report.seconds = began.elapsed().as_secs_f64();
    Ok(report)
}

impl System {
    async fn launch(dir: &Path, backend: SocketAddr) -> Result<System> {
        let file = dir.join("balancer.yaml");
        fs::write(&file, "registryRoutes: true\nworkers: 2\n")?;
        let options = Options {
            nodes: 3,
            balancers: 2,
            backends: 0,
            dir: Some(dir.join("cluster")),
            ports: Ports::Free,
            balancer_args: vec!["--config".into(), file.display().to_string()],
            ..Options::default()
        };
        let cluster = Box::pin(Cluster::launch(options)).await?;
        let mut balancers = Vec::new();
        for spec in cluster.specs()? {
            if let Kind::Balancer { http, .. } = spec.kind {
                balancers.push(http.trim_start_matches("http://").parse()?);
            }
        }
        let client = cluster.client_builder()?.call_timeout(SERVED_WITHIN).build()?;
        let instance = Instance::new(SERVICE, backend.ip().to_string(), backend.port()).id(SERVICE);
        client.put(&instance.ttl(Duration::from_secs(3_600)), WriteOptions::default()).await?;
        let system = System { cluster, client, balancers };
        let (host, _) = system.change().await?;
        for address in &system.balancers {
            until_served(*address, &host).await?;
        }
        Ok(system)
    }

    /// Stores a route for each of `numbers`, and waits until the balancers have them.
    async fn fill(&self, numbers: Range<usize>) -> Result<()> {
        let store = async |first: usize| {
            let hosts = (first..numbers.end).take(ROUTES_PER_SERVICE).map(host);
            self.client.set_routes(&format!("s{first}"), RoutesChange::replace(hosts)).await.map(drop)
        };
        let firsts = stream::iter(numbers.clone().step_by(ROUTES_PER_SERVICE));
        firsts.map(store).buffer_unordered(WRITERS).try_collect::<()>().await?;
        self.confirm(self.change().await?.1).await
    }

    /// Gives the service a new host in place of the previous one. Returns it, and the revision.
    async fn change(&self) -> Result<(String, u64)> {
        let host = format!("{:x}.example.org", fastrand::u64(..));
        let answer = self.client.set_routes(SERVICE, RoutesChange::replace([SERVICE, host.as_str()])).await?;
        Ok((host, answer.value.revision))
    }

    async fn confirm(&self, revision: u64) -> Result<()> {
        let report = self.client.wait_for_routes(SERVICE, revision, SERVED_WITHIN).await?;
        ensure!(report.is_confirmed(), "a change is not served: {report}");
        Ok(())
    }

    async fn time_changes(&self, args: &Args) -> Result<Line> {
        let (mut ticks, mut millis) = (interval(CHANGE_INTERVAL), Vec::new());
        for _ in 0..args.changes {
            ticks.tick().await;
            let began = Instant::now();
            let (host, revision) = self.change().await?;
            self.confirm(revision).await?;
            millis.push(began.elapsed().as_secs_f64() * 1e3);
            for address in &self.balancers {
                ensure!(is_served(*address, &host).await, "{address} confirmed {host} but does not serve it");
            }
        }
        let what = format!("a change among {} is served by two balancers, p99", args.count);
        Ok(Line::info(SECTION, what, vec![quantile(&millis, 0.99)], "ms")
            .with_bound(Bound::AtMost { must: 50.0, goal: 25.0 })
            .with_detail(format!("median {:.1} ms of {} changes", median(&millis), millis.len())))
    }

    async fn compare_rates(&self, args: &Args) -> Result<[Line; 2]> {
        let (mut callers, window) = (Callers::new(self.balancers[0], None, &GET), Duration::from_secs(1));
        callers.closed_loop(window).await?;
        let (mut percentages, mut quiet_rates, mut change_rates) = (Vec::new(), Vec::new(), Vec::new());
        for round in 0..args.rounds {
            let mut rates = [0.0; 2];
            // Alternating the order cancels a drift in the machine's speed.
            for has_changes in [round % 2 == 0, round % 2 == 1] {
                let began = Instant::now();
                let requests = async {
                    anyhow::Ok(callers.closed_loop(window).await? as f64 / began.elapsed().as_secs_f64())
                };
                let changes = async {
                    let (mut ticks, mut changes) = (interval(CHANGE_INTERVAL), 0.0);
                    while has_changes && began.elapsed() + CHANGE_INTERVAL < window {
                        ticks.tick().await;
                        self.change().await?;
                        changes += 1.0;
                    }
                    anyhow::Ok(changes / window.as_secs_f64())
                };
                let (rate, change_rate) = tokio::try_join!(requests, changes)?;
                rates[usize::from(has_changes)] = rate;
                change_rates.extend(has_changes.then_some(change_rate));
            }
            percentages.push(100.0 * rates[1] / rates[0]);
            quiet_rates.push(rates[0]);
        }
        Ok([
            Line::info(SECTION, "request rate with changes, against none", percentages, "%")
                .with_bound(Bound::AtLeast { must: 95.0, goal: 97.0 })
                .with_detail(format!("{} without; none failed", with_unit(median(&quiet_rates), "a second"))),
            Line::info(SECTION, "changes a second meanwhile", change_rates, "")
                .with_bound(Bound::AtLeast { must: 9.0, goal: 10.0 }),
        ])
    }

    async fn footprint(&self) -> Result<Footprint> {
        let start_from_cache_s = self.time_starts(true).await?;
        let start_from_registry_s = self.time_starts(false).await?;
        let running = self.cluster.running()?.into_iter().find(|(name, _)| name == "lb-1");
        let Some((_, Some(process))) = running else { bail!("the balancer has exited") };
        Ok(Footprint { memory_mib: machine::rss_mib(process.pid), start_from_cache_s, start_from_registry_s })
    }

    /// Restarts the first balancer several times, and returns the median time in seconds.
    async fn time_starts(&self, keeps_cache: bool) -> Result<f64> {
        let mut seconds = Vec::new();
        for _ in 0..STARTS {
            self.cluster.stop("lb-1").await?;
            if !keeps_cache {
                fs::remove_dir_all(self.cluster.spec("lb-1")?.dir.join("data"))?;
            }
            let began = Instant::now();
            self.cluster.start("lb-1").await?;
            until_served(self.balancers[0], SERVICE).await?;
            seconds.push(began.elapsed().as_secs_f64());
        }
        Ok(median(&seconds))
    }
}

async fn time_nginx_reloads(dir: &Path, count: usize) -> Result<Line> {
    let (address, file) = (free_addresses(1)?[0], dir.join("nginx.conf"));
    // Has the hosts from `first` on, and returns the last of them.
    let write = |first: usize| {
        let mut text = "daemon off; user nobody nogroup; pid nginx.pid; error_log stderr; events {}\n\
                        http { access_log off; server_names_hash_max_size 65536; server_names_hash_bucket_size 128;\n"
            .to_owned();
        for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"] {
            writeln!(text, "{kind}_temp_path nginx-temp;")?;
        }
        writeln!(text, "server {{ listen {address} default_server; return 404; }}")?;
        for host in (first..first + count).map(host) {
            writeln!(text, "server {{ listen {address}; server_name {host}; return 200; }}")?;
        }
        fs::write(&file, text + "}\n")?;
        anyhow::Ok(host(first + count - 1))
    };
    let last = write(0)?;
    let flags =
        ["-e", "stderr", "-p", &dir.to_string_lossy(), "-c", &file.to_string_lossy()].map(String::from);
    let nginx = KillOnDrop(external::spawn("nginx", flags.to_vec(), &dir.join("nginx.log"))?);
    until_served(address, &last).await?;
    let mut millis = Vec::new();
    for first in 1..=RELOADS {
        let (last, began) = (write(first)?, Instant::now());
        kill(Pid::from_raw(nginx.0.id().cast_signed()), Signal::SIGHUP)?;
        until_served(address, &last).await?;
        millis.push(began.elapsed().as_secs_f64() * 1e3);
        // nginx handles no signal for 100 ms after it has started new workers.
        sleep(2 * CHANGE_INTERVAL).await;
    }
    Ok(Line::info(SECTION, format!("nginx: a reload with {count} hosts is served, median"), millis, "ms"))
}
