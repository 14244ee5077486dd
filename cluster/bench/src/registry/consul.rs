//! Measures the Consul API and DNS beside three Consul servers. Both systems get the same requests.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::{
    Run,
    nodes::{self, Nodes},
};
use crate::{
    consul::{Consul, Http, Reader, Resolver, Server},
    load::{Window, closed_loop},
    report::{Bound, Line, median, with_unit},
};

pub(super) const NAME: &str = "consul";

/// The services, and the number of instances of each.
const SERVICES: [(&str, u16); 2] = [("web", 100), ("small", 3)];
/// Concurrent callers, each with its own connection or socket.
const CALLERS: usize = 16;
/// The registry's rate relative to Consul's.
const RATIO: Bound = Bound::AtLeast { must: 2.0, goal: 2.0 };
/// The CPU that the idle queries add to all three nodes, in percent of one core.
const IDLE_CPU: Bound = Bound::AtMost { must: 5.0, goal: 5.0 };
/// The number of registrations in another service while the idle queries wait.
const OTHER_CHANGES: u16 = 20;
/// Time for registrations to become visible, and for the idle queries to arrive.
const SETTLE_WITHIN: Duration = Duration::from_secs(30);
/// Interval between checks of those conditions.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const DNS_A: u16 = 1;
const DNS_SRV: u16 = 33;

#[derive(Clone, Copy)]
enum Load {
    Http { path: &'static str, gzip: bool },
    Dns { name: &'static str, kind: u16, records: u16 },
}

const STEPS: [(&str, Load); 5] = [
    ("health, 100 instances", Load::Http { path: "/v1/health/service/web", gzip: false }),
    ("health, 100 instances, stale", Load::Http { path: "/v1/health/service/web?stale", gzip: false }),
    ("health, 100 instances, gzip", Load::Http { path: "/v1/health/service/web", gzip: true }),
    ("DNS A, 100 instances", Load::Dns { name: "web.service.consul", kind: DNS_A, records: 100 }),
    ("DNS SRV, 3 instances", Load::Dns { name: "small.service.consul", kind: DNS_SRV, records: 3 }),
];

/// Returns the number of idle queries and the time for which they are measured. A minute includes one renewal of each
/// query, because the registry responds after at most 59 s.
fn idle(run: &Run<'_>) -> (usize, Duration) {
    if run.args.quick { (60, run.window()) } else { (5_000, Duration::from_secs(60)) }
}

/// Describes how the section measures.
pub(super) fn method() -> String {
    format!(
        "{NAME}: {CALLERS} callers at the leader, each with its own HTTP/1.1 connection or UDP socket; idle queries are \
         spread over the three servers"
    )
}

pub(super) fn estimate(run: &Run<'_>) -> Duration {
    let systems = 1 + u32::from(run.has_consul);
    let rates = run.window().mul_f64(1.15) * systems * run.rounds() * STEPS.len() as u32;
    rates + run.window() * 5 + idle(run).1 + Duration::from_secs(15)
}

pub(super) async fn measure(run: &mut Run<'_>) -> Result<()> {
    // The idle queries need one descriptor each, here and in the servers, which inherit the limit.
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard).context("cannot raise the open file limit")?;
    let (nodes, ours) =
        Nodes::launch_with_consul(&run.dir.join("consul-api"), &run.args.log_store[0]).await?;
    let consul = if run.has_consul { Some(Consul::launch(&run.dir.join("consul")).await?) } else { None };
    let systems: Vec<&[Server]> =
        [&ours].into_iter().chain(consul.iter().map(|c| &c.servers)).map(|s| &s[..]).collect();
    for servers in &systems {
        fill(servers).await?;
    }
    for (what, load) in STEPS {
        let mut rates = [Vec::new(), Vec::new()];
        for round in 0..run.rounds() as usize {
            // Each system goes first in every other round.
            for which in (0..systems.len()).map(|turn| (turn + round) % systems.len()) {
                let window = apply(load, systems[which][0], run.window()).await?;
                rates[which].push(window.require_success(["registry", "Consul"][which])?.rate());
            }
        }
        run.line(rate_line(what, rates));
    }
    measure_idle(run, &nodes, consul.as_ref(), &systems).await?;
    drop(consul);
    nodes.shutdown().await
}

fn service(name: &str, nth: u16) -> Value {
    json!({
        "ID": format!("{name}-{nth}"),
        "Name": name,
        "Address": format!("10.20.30.{}", nth + 1),
        "Port": 8_080,
        "Tags": ["v1", "primary"],
        "Meta": { "zone": "zone-a", "version": "1.2.3" },
        "Check": { "TTL": "1h", "Status": "passing" },
    })
}

/// Registers the services with the leader, and waits until every server lists them.
async fn fill(servers: &[Server]) -> Result<()> {
    let mut leader = Http::connect(servers[0].http).await?;
    let deadline = Instant::now() + SETTLE_WITHIN;
    for (name, instances) in SERVICES {
        for nth in 0..instances {
            leader.register(&service(name, nth)).await?;
        }
        for server in servers {
            let (mut http, path) =
                (Http::connect(server.http).await?, format!("/v1/health/service/{name}?passing&stale"));
            while http.json(&path).await?.1.as_array().map(Vec::len) != Some(instances.into()) {
                ensure!(Instant::now() < deadline, "{} does not list all instances of {name}", server.http);
                sleep(POLL_INTERVAL).await;
            }
        }
    }
    Ok(())
}

/// Returns the callers of `load`. One of the two lists is empty.
async fn callers(load: Load, server: Server) -> Result<(Vec<Reader>, Vec<Resolver>)> {
    let (mut readers, mut resolvers) = (Vec::new(), Vec::new());
    for _ in 0..CALLERS {
        match load {
            Load::Http { path, gzip } => {
                let mut http = Http::connect(server.http).await?;
                http.gzip = gzip;
                readers.push(Reader { http, path });
            }
            Load::Dns { name, kind, records } => {
                resolvers.push(Resolver::connect(server.dns, name, kind, records).await?);
            }
        }
    }
    Ok((readers, resolvers))
}

/// Sends a fixed number of each request, for [`crate::training`].
pub(super) async fn train(servers: &[Server]) -> Result<()> {
    fill(servers).await?;
    for (_, load) in STEPS {
        let (readers, resolvers) = callers(load, servers[0]).await?;
        nodes::fill(readers, 0..200).await?;
        nodes::fill(resolvers, 0..2_000).await?;
    }
    Ok(())
}

async fn apply(load: Load, server: Server, window: Duration) -> Result<Window> {
    let (readers, resolvers) = callers(load, server).await?;
    Ok(match load {
        Load::Http { .. } => closed_loop(readers, 1, window).await,
        Load::Dns { .. } => closed_loop(resolvers, 1, window).await,
    })
}

fn rate_line(what: &str, [ours, theirs]: [Vec<f64>; 2]) -> Line {
    if theirs.is_empty() {
        return Line::info(NAME, what, ours, "/s");
    }
    let ratios = ours.iter().zip(&theirs).map(|(ours, theirs)| ours / theirs).collect();
    let detail = format!("{}; Consul {}", with_unit(median(&ours), "/s"), with_unit(median(&theirs), "/s"));
    Line::info(NAME, what, ratios, "x").with_bound(RATIO).with_detail(detail)
}

/// Measures the CPU of both systems at the same time, without and with blocking queries. Then counts the queries that
/// changes of another service wake.
async fn measure_idle(
    run: &mut Run<'_>,
    nodes: &Nodes,
    consul: Option<&Consul>,
    systems: &[&[Server]],
) -> Result<()> {
    let (count, duration) = idle(run);
    let cpu_percent = async |duration: Duration| {
        let used =
            || Ok::<_, anyhow::Error>([nodes.cpu_time()?, consul.map(Consul::cpu_time).unwrap_or_default()]);
        let (before, begun) = (used()?, Instant::now());
        sleep(duration).await;
        let (after, seconds) = (used()?, begun.elapsed().as_secs_f64());
        Ok::<_, anyhow::Error>(
            [0, 1].map(|n| after[n].saturating_sub(before[n]).as_secs_f64() / seconds * 100.0),
        )
    };
    let without = cpu_percent(run.window() * 4).await?;

    let mut queries = JoinSet::new();
    // The registry goes last, so that Consul has received its queries once the registry reports all of its own.
    for servers in systems.iter().rev() {
        let index = Http::connect(servers[0].http).await?.get("/v1/health/service/web").await?;
        for server in servers.iter().cycle().take(count) {
            queries.spawn(watch(Http::connect(server.http).await?, index));
        }
    }
    let deadline = Instant::now() + SETTLE_WITHIN;
    while total(nodes, "registry_watchers").await? < count as f64 {
        require_running(&mut queries)?;
        ensure!(Instant::now() < deadline, "the nodes hold fewer than {count} blocking queries");
        sleep(POLL_INTERVAL).await;
    }
    sleep(run.window()).await;
    let with = cpu_percent(duration).await?;
    require_running(&mut queries)?;
    let [ours, theirs] =
        [0, 1].map(|n| format!("{:.1} % with the queries, {:.1} % without", with[n], without[n]));
    let detail = if consul.is_some() { format!("{ours}; Consul {theirs}") } else { ours };
    let added = vec![(with[0] - without[0]).max(0.0)];
    let what = format!("CPU of {count} idle blocking queries");
    run.line(Line::info(NAME, what, added, "%").with_bound(IDLE_CPU).with_detail(detail));

    let before = total(nodes, "registry_watch_wakeups_total").await?;
    let mut leader = Http::connect(systems[0][0].http).await?;
    for nth in 0..OTHER_CHANGES {
        leader.register(&service("other", nth)).await?;
    }
    let woken = total(nodes, "registry_watch_wakeups_total").await? - before;
    let line =
        Line::info(NAME, format!("queries woken by {OTHER_CHANGES} changes elsewhere"), vec![woken], "");
    run.line(line.with_bound(Bound::AtMost { must: 0.0, goal: 0.0 }));
    require_running(&mut queries)
}

/// Repeats a blocking query as Consul's Go client does, until it fails.
async fn watch(mut http: Http, mut index: u64) -> anyhow::Error {
    http.gzip = true;
    loop {
        match http.get(&format!("/v1/health/service/web?index={index}&wait=5m")).await {
            Ok(next) => index = next,
            Err(error) => return error,
        }
    }
}

fn require_running(queries: &mut JoinSet<anyhow::Error>) -> Result<()> {
    match queries.try_join_next() {
        Some(ended) => bail!("a blocking query failed: {:#}", ended?),
        None => Ok(()),
    }
}

/// Returns the sum of a metric over the nodes.
async fn total(nodes: &Nodes, metric: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in nodes.running()? {
        sum += node.metric(metric).await?;
    }
    Ok(sum)
}
