//! Measures what many automatic certificates cost a balancer: the time to start, and the CPU time of a handshake.
//!
//! Two balancers have the same routes. Pebble issues one of them a certificate for every host, and the other only one.
//! HAProxy, the baseline, reads as many certificates from files.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    process::{Command, Stdio},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use cluster::{Cluster, Kind, Options, Ports};
use flux::{
    certificates::{STATUS_PREFIX, Status},
    tables::Table,
};
use flux_tls::{
    Client, ClientSettings,
    issue::{self, Authority, Request},
    rustls::client::Resumption,
    tokio_rustls::TlsConnector,
};
use serde_json::json;
use tokio::{io::AsyncReadExt as _, io::AsyncWriteExt as _, net::TcpStream};

use crate::{
    balancer::baselines,
    external::{self, Running},
    machine,
    net::free_addresses,
    report::{Bound, Line, Report},
};

const SECTION: &str = "certificates";
const PEBBLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testkit/scripts/pebble.sh");

/// The time for a proxy to serve all of its certificates, which includes ordering them.
const SERVED_WITHIN: Duration = Duration::from_mins(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const HANDSHAKES_PER_ROUND: usize = 200;
const STARTS: usize = 3;

/// The flags of `bench certificates`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The number of certificates. Pebble issues them, so run this from a source checkout.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u16).range(2..=10_000))]
    count: u16,
    /// Rounds of 200 handshakes with each proxy.
    #[arg(long, default_value_t = 41, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Exit with 1 if a result misses its required bound.
    #[arg(long)]
    pub check: bool,
}

/// A TLS listener, and the names that it has certificates for.
struct Target {
    address: SocketAddr,
    names: Vec<String>,
    connector: TlsConnector,
}

impl Target {
    fn new(address: SocketAddr, count: usize, ca: &Path) -> Result<Target> {
        let client = Client::load(ClientSettings { ca: Some(ca.to_owned()), ..ClientSettings::default() })?;
        let mut config = (*client.config()).clone();
        config.resumption = Resumption::disabled();
        Ok(Target { address, names: (0..count).map(name).collect(), connector: Arc::new(config).into() })
    }

    async fn handshake(&self, number: usize) -> Result<()> {
        let name = flux_tls::server_name(&self.names[number % self.names.len()])?;
        let tcp = TcpStream::connect(self.address).await?;
        tcp.set_nodelay(true)?;
        let mut stream = Box::pin(self.connector.connect(name, tcp)).await?;
        stream.shutdown().await?;
        // The proxy has finished with the connection once it closes its side, in whichever way.
        let _ = stream.read_to_end(&mut Vec::new()).await;
        Ok(())
    }

    /// Waits until the certificate with this number is served.
    async fn served(&self, number: usize) -> Result<()> {
        let began = Instant::now();
        while let Err(error) = self.handshake(number).await {
            ensure!(began.elapsed() < SERVED_WITHIN, "{} is not served: {error}", self.names[number]);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

fn name(number: usize) -> String {
    format!("site{number}.example.com")
}

pub(crate) async fn run(args: &Args, note: fn(&str)) -> Result<Report> {
    let (dir, began, count) = (tempfile::tempdir()?, Instant::now(), usize::from(args.count));
    let mut report = Report { cores: machine::cores(), ..Report::default() };
    report.peers = baselines::detect().into_iter().filter(|peer| peer.name == "haproxy").collect();
    report.load.push(("before".into(), machine::load_average()));
    note(&format!("ordering {count} certificates"));
    report.lines = Box::pin(balancer(dir.path(), args)).await?;
    if report.peers.iter().any(|peer| peer.version.is_some()) {
        note("measuring HAProxy");
        report.lines.extend(Box::pin(haproxy(&dir.path().join("haproxy"), args)).await?);
    }
    report.load.push(("after".into(), machine::load_average()));
    report.method = vec![
        "a start lasts until a handshake succeeds".into(),
        "full TLS 1.3 handshakes with ECDSA P-256, one at a time, for each name in turn; the proxies take turns".into(),
    ];
    report.seconds = began.elapsed().as_secs_f64();
    Ok(report)
}

async fn balancer(dir: &Path, args: &Args) -> Result<Vec<Line>> {
    let (count, host) =
        (usize::from(args.count), Ipv4Addr::new(127, 63, fastrand::u8(..), fastrand::u8(1..255)));
    let mut command = Command::new(PEBBLE);
    command.arg(dir).arg(host.to_string()).env("PEBBLE_VA_ALWAYS_VALID", "1");
    let mut pebble = Running(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context(PEBBLE)?);
    let ready = BufReader::new(pebble.0.stdout.take().context("no pipe")?).lines().next();
    ensure!(ready.is_some(), "Pebble did not start");
    fs::write(dir.join("seal.key"), "0".repeat(32))?;

    let (one, one_target) = Box::pin(launch(dir, host, count, 1)).await?;
    let (many, target) = Box::pin(launch(dir, host, count, count)).await?;
    one_target.served(0).await?;
    for number in 0..count {
        target.served(number).await?;
    }
    Box::pin(await_renewal_windows(&many)).await?;
    let mut lines = Vec::new();
    for (source, is_cached) in [("its cache", true), ("the registry", false)] {
        let mut seconds = Vec::new();
        for _ in 0..STARTS {
            many.stop("lb-1").await?;
            if !is_cached {
                fs::remove_dir_all(many.spec("lb-1")?.dir.join("data"))?;
            }
            let began = Instant::now();
            many.start("lb-1").await?;
            target.served(count - 1).await?;
            seconds.push(began.elapsed().as_secs_f64());
        }
        let line = Line::info(SECTION, format!("balancer: start with {count} from {source}"), seconds, "s");
        lines.push(line.with_bound(Bound::AtMost { must: 2.0, goal: 1.0 }));
    }
    let pid = |cluster: &Cluster| -> Result<i32> {
        let found = cluster.running()?.into_iter().find_map(|(name, pid)| pid.filter(|_| name == "lb-1"));
        Ok(found.context("the balancer has exited")?.pid)
    };
    let line = compare("balancer", [(&one_target, pid(&one)?), (&target, pid(&many)?)], args.rounds).await?;
    lines.push(line.with_bound(Bound::AtMost { must: 105.0, goal: 102.0 }));
    Box::pin(one.shutdown()).await?;
    Box::pin(many.shutdown()).await?;
    Ok(lines)
}

/// Waits until the balancer has asked for the renewal window of every certificate. Those requests follow the orders, and
/// their CPU time would count as that of the handshakes.
async fn await_renewal_windows(cluster: &Cluster) -> Result<()> {
    let (client, began) = (cluster.client_builder()?.build()?, Instant::now());
    loop {
        let rows = Box::pin(client.read_table(Table::Certificates, STATUS_PREFIX)).await?.rows;
        let mut certificates =
            rows.values().flatten().filter_map(|row| Status::decode(&row.value).certificate);
        if certificates.all(|certificate| certificate.next_check_ms > 0) {
            return Ok(());
        }
        ensure!(began.elapsed() < SERVED_WITHIN, "the balancer has not asked for all renewal windows");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Starts a node, and a balancer with `routes` hosts of which `count` get certificates from the Pebble at `host`.
async fn launch(dir: &Path, host: Ipv4Addr, routes: usize, count: usize) -> Result<(Cluster, Target)> {
    let (own, addresses) = (dir.join(count.to_string()), free_addresses(2)?);
    let route = |number| json!({"match": {"host": name(number)}, "respond": {"status": 200}});
    let config = json!({
        "workers": 1,
        "nameServers": [format!("{host}:8053")],
        "listeners": [{"address": addresses[0]}, {"address": addresses[1], "tls": {"auto": true}}],
        "routes": Vec::from_iter((0..routes).map(route)),
        "acme": {
            "agreeToTerms": true,
            "directory": format!("https://{host}:14000/dir"),
            "caFile": dir.join("ca.pem"),
            "sealKeyFile": dir.join("seal.key"),
            "hosts": [if count == 1 { name(0) } else { "*.example.com".into() }],
            "precheck": false,
        },
    });
    let file = own.with_extension("json");
    fs::write(&file, format!("{config:#}"))?;
    let options = Options {
        nodes: 1,
        balancers: 1,
        backends: 0,
        dir: Some(own.clone()),
        ports: Ports::Free,
        ..Options::default()
    };
    let mut specs = Cluster::plan(&options, &own)?;
    for spec in specs.iter_mut().filter(|spec| matches!(spec.kind, Kind::Balancer { .. })) {
        spec.unset_flag("--host");
        spec.unset_flag("--port");
        spec.set_flag("--config", &file.to_string_lossy());
    }
    let cluster = Box::pin(Cluster::launch_specs(options, specs)).await?;
    Ok((cluster, Target::new(addresses[1], count, &dir.join("root.pem"))?))
}

async fn haproxy(dir: &Path, args: &Args) -> Result<Vec<Line>> {
    fs::create_dir_all(dir)?;
    let (authority, mut proxies, mut lines) =
        (Authority::create(dir, issue::CA_LIFETIME)?, Vec::new(), Vec::new());
    for count in [1, usize::from(args.count)] {
        let (own, address) = (dir.join(count.to_string()), free_addresses(1)?[0]);
        fs::create_dir(&own)?;
        for name in (0..count).map(name) {
            let issued = authority.issue(&Request { hosts: vec![name.clone()], ..Request::new("site") })?;
            fs::write(own.join(name + ".pem"), issued.cert_pem + &issued.key_pem)?;
        }
        let (file, target) =
            (own.with_extension("cfg"), Target::new(address, count, &issue::files(dir, "ca").cert)?);
        let global = "global\n  nbthread 1\n  maxconn 100\nfrontend f\n  mode http\n  timeout client 10s";
        fs::write(&file, format!("{global}\n  bind {address} ssl crt {}\n", own.display()))?;
        let (began, flags) = (Instant::now(), ["-db", "-f", &file.to_string_lossy()].map(String::from));
        let process = Running(external::spawn("haproxy", flags.to_vec(), &own.with_extension("log"))?);
        target.served(count - 1).await?;
        if count > 1 {
            let seconds = vec![began.elapsed().as_secs_f64()];
            lines.push(Line::info(SECTION, format!("haproxy: start with {count} from files"), seconds, "s"));
        }
        proxies.push((target, process));
    }
    let pair = [0, 1].map(|n: usize| (&proxies[n].0, proxies[n].1.0.id().cast_signed()));
    lines.push(compare("haproxy", pair, args.rounds).await?);
    Ok(lines)
}

/// Returns the CPU time of a handshake with the second proxy, as a percentage of that with the first.
async fn compare(proxy: &str, pair: [(&Target, i32); 2], rounds: u16) -> Result<Line> {
    let (mut percentages, mut totals) = (Vec::new(), [Duration::ZERO; 2]);
    for round in 0..usize::from(rounds) {
        // Alternating exposes both to the same noise, and to the same time of background work.
        let before = pair.map(|(_, pid)| machine::cpu_time(pid));
        for number in (round * HANDSHAKES_PER_ROUND..).take(HANDSHAKES_PER_ROUND) {
            for (target, _) in pair {
                target.handshake(number).await?;
            }
        }
        let used = [0, 1].map(|n: usize| machine::cpu_time(pair[n].1).saturating_sub(before[n]));
        percentages.push(100.0 * used[1].div_duration_f64(used[0]));
        totals = [totals[0] + used[0], totals[1] + used[1]];
    }
    let [one, many] =
        totals.map(|total| total.as_micros() / (u128::from(rounds) * HANDSHAKES_PER_ROUND as u128));
    let what = format!("{proxy}: CPU time of a handshake with {}, against one", pair[1].0.names.len());
    Ok(Line::info(SECTION, what, percentages, "%").with_detail(format!("{many} µs against {one} µs")))
}
