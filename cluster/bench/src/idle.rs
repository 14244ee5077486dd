//! `cluster bench idle`: measures what three hosts cost while their services get no requests.
//!
//! The hosts have the files of `init` and `join`, and so TLS, tokens and the default timers. Each has a loopback address,
//! and runs a node, a balancer and a supervisor for each service. The services' own programs are not counted.

use std::{
    array, fs,
    net::Ipv4Addr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tokio::{
    process::Command,
    time::{Instant, sleep},
};

use crate::{
    external::{self, Running},
    machine,
    report::{Bound, Line, Report, median},
    servers,
};

const SECTION: &str = "idle";
const HOSTS: u8 = 3;
/// The programs that are measured, and their names in the report.
const PROGRAMS: [(&str, &str); 3] =
    [("registry-node", "nodes"), ("balancer", "balancers"), ("registryctl", "supervisors")];
/// The time for a node to start, and for all copies to become ready.
const READY_WITHIN: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The time after the start in which the programs are not yet idle.
const SETTLING: Duration = Duration::from_secs(15);

/// The flags of `bench idle`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The number of services. Each has a copy on every host.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..=100))]
    services: u16,
    /// The number of windows. The result is their median.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    rounds: u16,
    /// The length of a window, in seconds.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Also measure a site of this `cluster` executable, at the same time.
    #[arg(long, value_name = "FILE", value_parser = servers::parse_executable)]
    versus: Option<PathBuf>,
    /// Exit with 1 if a result misses its required bound.
    #[arg(long)]
    pub check: bool,
}

/// Three hosts, whose processes are killed on drop.
struct Site {
    dir: PathBuf,
    /// The hosts have the addresses after this one.
    network: Ipv4Addr,
    processes: Vec<(&'static str, Running)>,
}

/// What the processes of a program have used, in total or per second.
#[derive(Clone, Copy)]
struct Used {
    cpu_seconds: f64,
    wake_ups: f64,
}

/// What each of [`PROGRAMS`] has used.
type Usage = [Used; 3];

impl Used {
    fn rate_since(self, before: Used, seconds: f64) -> Used {
        Used {
            cpu_seconds: (self.cpu_seconds - before.cpu_seconds) / seconds,
            wake_ups: (self.wake_ups - before.wake_ups) / seconds,
        }
    }
}

pub(crate) async fn run(args: &Args, note: fn(&str)) -> Result<Report> {
    let (dir, began) = (tempfile::tempdir()?, Instant::now());
    let mut report = Report { cores: machine::cores(), ..Report::default() };
    report.load.push(("before".into(), machine::load_average()));
    let own = PathBuf::from(servers::command("cluster")?.get_program());
    let mut sites = Vec::new();
    for (number, executable) in (0..).zip([&own].into_iter().chain(&args.versus)) {
        note(&format!("starting the hosts of {}", executable.display()));
        let network = Ipv4Addr::new(127, fastrand::u8(1..), fastrand::u8(..), 0);
        sites.push(
            Site::launch(executable, dir.path().join(format!("{number}")), network, args.services).await?,
        );
    }
    note("measuring");
    sleep(SETTLING).await;
    let mut windows: Vec<Vec<Usage>> = vec![Vec::new(); sites.len()];
    for _ in 0..args.rounds {
        let (before, start) = (sites.iter().map(Site::usage).collect::<Vec<_>>(), Instant::now());
        sleep(Duration::from_secs(args.seconds)).await;
        for ((site, before), windows) in sites.iter().zip(before).zip(&mut windows) {
            let (after, seconds) = (site.usage(), start.elapsed().as_secs_f64());
            windows.push(array::from_fn(|at| after[at].rate_since(before[at], seconds)));
        }
    }
    for site in &sites {
        ensure!(site.is_serving(args.services).await?, "a copy has stopped serving during the measurement");
    }
    report.lines = lines(&windows);
    report.load.push(("after".into(), machine::load_average()));
    report.method = vec![format!(
        "{HOSTS} hosts with {} services; median of {} windows of {} s; CPU time in percent of one core",
        args.services, args.rounds, args.seconds
    )];
    report.method.extend(args.versus.as_deref().map(servers::describe_other));
    report.seconds = began.elapsed().as_secs_f64();
    Ok(report)
}

/// Describes the usage of each site in each window.
fn lines(windows: &[Vec<Usage>]) -> Vec<Line> {
    type Figure = fn(&Used) -> f64;
    let (cpu, wake_ups): (Figure, Figure) = (|used| 100.0 * used.cpu_seconds, |used| used.wake_ups);
    let totals = |site: &[Usage], figure: Figure| -> Vec<f64> {
        site.iter().map(|usage| usage.iter().map(figure).sum()).collect()
    };
    let mut lines = Vec::new();
    for (site, build) in windows.iter().zip(["this build", servers::OTHER]) {
        for (figure, what, unit) in [(cpu, "CPU time", "%"), (wake_ups, "wake-ups", "/s")] {
            let share = |at: usize| median(&site.iter().map(|usage| figure(&usage[at])).collect::<Vec<_>>());
            let shares = [0, 1, 2].map(|at| format!("{} {:.1}", PROGRAMS[at].1, share(at)));
            let line = Line::info(SECTION, format!("{what}, {build}"), totals(site, figure), unit);
            lines.push(line.with_detail(shares.join("; ")));
        }
    }
    if let [own, other] = windows {
        let ratios =
            totals(own, cpu).iter().zip(totals(other, cpu)).map(|(own, other)| own / other).collect();
        let line = Line::info(SECTION, format!("CPU time against {}", servers::OTHER), ratios, "x");
        lines.push(line.with_bound(Bound::AtMost { must: 1.1, goal: 1.0 }));
    }
    lines
}

impl Site {
    async fn launch(executable: &Path, dir: PathBuf, network: Ipv4Addr, services: u16) -> Result<Site> {
        fs::create_dir(&dir)?;
        for program in PROGRAMS.map(|(program, _)| program).into_iter().chain(["cluster"]) {
            symlink(executable, dir.join(program))?;
        }
        let mut site = Site { dir, network, processes: Vec::new() };
        for host in 1..=HOSTS {
            site.add_host(host).await?;
        }
        for service in (0..services).map(|number| format!("service{number}")) {
            let (token, route) = (site.path(&format!("{service}.token")), format!("{service}.example.com"));
            let grants = format!("--grant register:{service} --grant route:{route}");
            site.registryctl(1, &format!("token create {service} {grants} --out {token}")).await?;
            for host in 1..=HOSTS {
                let (root, address, program) = (site.root(host), site.address(host), site.path("cluster"));
                let arguments = format!(
                    "--root {root} --token-file {token} run {service} --host {address} --follow --version v1 --route {route} \
                     --state-dir {root}/{service} -- {program} release --host {address} --version {{version}}"
                );
                site.start("registryctl", &arguments)?;
            }
        }
        until("the copies are not ready", async || site.is_serving(services).await).await?;
        Ok(site)
    }

    async fn add_host(&mut self, host: u8) -> Result<()> {
        let verb = match host {
            1 => "init".to_owned(),
            _ => {
                let invited = self.json("invite").await?;
                format!("join {}", invited["invitation"].as_str().context("no invitation was printed")?)
            }
        };
        let (root, address) = (self.root(host), self.address(host));
        self.registryctl(host, &format!("{verb} --name host{host} --address {address} --http-port 8080"))
            .await?;
        self.start("registry-node", &format!("--config {root}/etc/flux/registry-node.yaml --ballast-mib 0"))?;
        let has_joined = async || {
            let status = self.json("hosts").await.unwrap_or_default();
            Ok(status.to_string().contains(&format!("host{host}")))
        };
        until("a node has not started", has_joined).await?;
        self.start("balancer", &format!("--config {root}/etc/flux/balancer.yaml"))
    }

    /// Returns whether every copy is up.
    async fn is_serving(&self, services: u16) -> Result<bool> {
        let listed = self.json("instances").await?;
        let instances = listed["instances"].as_array().context("no instances were printed")?;
        let up = instances.iter().filter(|instance| instance["status"] == "up").count();
        Ok(up == usize::from(services) * usize::from(HOSTS))
    }

    fn usage(&self) -> Usage {
        PROGRAMS.map(|(wanted, _)| {
            let processes = self.processes.iter().filter(|(program, _)| *program == wanted);
            let pids: Vec<i32> = processes.map(|(_, process)| process.0.id().cast_signed()).collect();
            let cpu: Duration = pids.iter().map(|pid| machine::cpu_time(*pid)).sum();
            Used { cpu_seconds: cpu.as_secs_f64(), wake_ups: pids.into_iter().map(machine::wake_ups).sum() }
        })
    }

    fn start(&mut self, program: &'static str, arguments: &str) -> Result<()> {
        let log = self.dir.join(format!("{}-{program}.log", self.processes.len()));
        let child =
            external::spawn(&self.path(program), arguments.split(' ').map(String::from).collect(), &log)?;
        self.processes.push((program, Running(child)));
        Ok(())
    }

    async fn registryctl(&self, host: u8, arguments: &str) -> Result<String> {
        let mut command = Command::from(external::command(self.path("registryctl")));
        command.arg("--root").arg(self.root(host)).args(arguments.split(' ')).kill_on_drop(true);
        let output = command.output().await?;
        ensure!(output.status.success(), "registryctl failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }

    async fn json(&self, arguments: &str) -> Result<Value> {
        Ok(serde_json::from_str(&self.registryctl(1, &format!("-o json {arguments}")).await?)?)
    }

    fn address(&self, host: u8) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.network.to_bits() + u32::from(host))
    }

    fn root(&self, host: u8) -> String {
        self.path(&format!("host{host}"))
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }
}

async fn until(failure: &str, holds: impl AsyncFn() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + READY_WITHIN;
    while !holds().await? {
        ensure!(Instant::now() < deadline, "{failure} after {READY_WITHIN:?}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
