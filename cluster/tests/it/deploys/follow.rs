//! Deploys to hosts that run `registryctl run --follow`, and the site that these tests share.

mod callers;
mod checks;
mod deadlines;
mod expired;
mod hosts;
mod kills;
mod lost;
mod migrations;
mod mixed_versions;
mod operators;
mod programs;
mod releases;
mod snapshots;

use std::{
    fs::{self, File},
    path::PathBuf,
    process::Stdio,
    time::{Duration, Instant},
};

use cluster::{
    Cluster, Options,
    internal::load::{Client, open_loop},
};
use flux::{Deploy, DeployPhase};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use testkit::http::request;
use tokio::{process::Child, task::JoinHandle, time::timeout};
use tokio_util::sync::CancellationToken;

use super::{client, registryctl_of};
use crate::support::{EXE, TIMEOUT, balancers, eventually, options, rest_urls};

const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/follow/release.py");

/// How long a deploy may take.
const DEPLOY_TIMEOUT: Duration = TIMEOUT.saturating_mul(4);

/// A load that is never stopped ends after this time.
const LOAD_MAX: Duration = Duration::from_mins(5);

/// Three nodes and two balancers.
fn full_size(name: &str) -> Options {
    Options { backends: 0, ..options(name) }
}

fn one_node(name: &str) -> Options {
    Options { nodes: 1, balancers: 1, ..full_size(name) }
}

/// A cluster with the hosts of the service `web`.
struct Site<'a> {
    cluster: &'a Cluster,
    registry: flux::Client,
    /// The `cluster` executable that further hosts and commands use.
    exe: PathBuf,
    /// The flags of each host.
    flags: Vec<String>,
    /// Whether each host has an address of its own, instead of the cluster's.
    are_apart: bool,
    hosts: Vec<Child>,
}

impl<'a> Site<'a> {
    /// Starts `count` hosts with `flags`, and waits until they serve.
    async fn start(cluster: &'a Cluster, count: usize, flags: &str) -> Site<'a> {
        let flags = flags.split(' ').map(str::to_owned).collect();
        let mut site = Site {
            cluster,
            registry: client(cluster),
            exe: EXE.into(),
            flags,
            are_apart: false,
            hosts: Vec::new(),
        };
        site.start_hosts(count).await;
        site
    }

    async fn start_hosts(&mut self, count: usize) {
        self.hosts = (0..count).map(|nth| self.spawn(nth)).collect();
        for nth in 0..count {
            self.logged(nth, "ready: confirmed").await;
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.dir().join(name)
    }

    /// Starts the host `nth` with an empty log.
    fn spawn(&self, nth: usize) -> Child {
        let rest = &rest_urls(self.cluster)["node-1"];
        let (host, _) = rest.trim_start_matches("http://").split_once(':').expect("the URL has a port");
        let own = format!("127.0.1.{}", nth + 1);
        let host = if self.are_apart { &own } else { host };
        let mut command =
            registryctl_of(&self.exe, self.cluster, &["run", "web", "--follow", "--host", host]);
        command.args(&self.flags).args(["--", "python3", RELEASE, "{version}"]);
        command.env("HOST", host).env("MARKS", self.cluster.dir());
        command.env("STATE_DIRECTORY", self.path(&format!("host-{nth}")));
        let log = File::create(self.path(&format!("host-{nth}.log"))).expect("the directory is writable");
        command.stderr(log).spawn().expect("the binary runs")
    }

    async fn restart(&mut self, nth: usize) {
        self.hosts[nth] = self.spawn(nth);
        self.logged(nth, "ready: confirmed").await;
    }

    fn signal(&self, nth: usize, signal: Signal) {
        let pid = self.hosts[nth].id().expect("the host is running");
        kill(Pid::from_raw(pid.cast_signed()), signal).expect("the process exists");
    }

    /// Returns the processes that the host `nth` has started, in order.
    fn programs(&self, nth: usize) -> Vec<Pid> {
        let pid = |rest: &str| rest.split_once(' ')?.0.parse().ok().map(Pid::from_raw);
        self.log(nth).split("started process ").skip(1).filter_map(pid).collect()
    }

    fn kill_last_program(&self, nth: usize) {
        let pid = self.programs(nth).pop().expect("a program was started");
        kill(pid, Signal::SIGKILL).expect("the process exists");
    }

    fn log(&self, nth: usize) -> String {
        fs::read_to_string(self.path(&format!("host-{nth}.log"))).expect("the log exists")
    }

    async fn logged(&self, nth: usize, text: &str) {
        let check = async || Some(self.log(nth)).filter(|log| !log.contains(text)).map_or(Ok(()), Err);
        eventually(&format!("host {nth} logs {text:?}"), TIMEOUT * 2, check).await;
    }

    /// Starts `registryctl` with the words of `line`.
    fn command(&self, line: &str) -> Child {
        let mut command = registryctl_of(&self.exe, self.cluster, &line.split(' ').collect::<Vec<_>>());
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs")
    }

    /// Runs `registryctl`, checks its exit code, and returns its standard output.
    async fn expect(&self, code: i32, line: &str) -> String {
        result(self.command(line), code).await
    }

    /// Runs a short deploy with `arguments`, as [`Site::expect`] does.
    async fn deploy(&self, code: i32, arguments: &str) -> String {
        self.expect(code, &format!("deploy web {arguments} --steps 100 --hold 1s")).await
    }

    /// Waits until the latest deploy is one of `version`, and is in `phase`.
    async fn reach(&self, version: &str, phase: DeployPhase) -> Deploy {
        eventually(&format!("the deploy of {version} is in {phase:?}"), DEPLOY_TIMEOUT, async || {
            tokio::time::sleep(Duration::from_millis(40)).await;
            let services = self.registry.deploys(Some("web")).await.map_err(|error| error.to_string())?.value;
            let latest = services.into_iter().flat_map(|service| service.deploys).next();
            let latest = latest.filter(|deploy| deploy.to_version == version).ok_or("it has not begun")?;
            assert!(latest.phase == phase || latest.phase != DeployPhase::Done, "it has ended: {latest:?}");
            if latest.phase == phase { Ok(latest) } else { Err(format!("{latest:?}")) }
        })
        .await
    }

    /// Returns the version of each registered instance, in order.
    async fn versions(&self) -> Vec<String> {
        let list =
            eventually("the registry responds", TIMEOUT, async || self.registry.list(Some("web")).await);
        let mut versions: Vec<_> = list.await.value.into_iter().map(|instance| instance.version).collect();
        versions.sort();
        versions
    }

    /// Waits until each of `count` hosts runs `version` and nothing else.
    async fn settle(&self, version: &str, count: usize) {
        eventually(&format!("{count} hosts run {version}"), TIMEOUT, async || {
            let versions = self.versions().await;
            if versions == vec![version; count] { Ok(()) } else { Err(versions.join(" ")) }
        })
        .await;
    }
}

/// Waits for a command, checks its exit code, and returns its standard output.
async fn result(command: Child, code: i32) -> String {
    let output = timeout(DEPLOY_TIMEOUT, command.wait_with_output()).await.expect("the command ends");
    let output = output.expect("it is our child");
    let [out, err] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text).into_owned());
    println!("{err}{out}");
    assert_eq!(output.status.code(), Some(code));
    out
}

/// Requests through all balancers, by default 200 a second, half of them POSTs.
struct Traffic {
    stop: CancellationToken,
    task: JoinHandle<Vec<Sent>>,
}

#[derive(Debug)]
struct Sent {
    at: Instant,
    method: &'static str,
    /// The version that responded, or the failure.
    outcome: Result<String, String>,
}

impl Traffic {
    fn start(cluster: &Cluster) -> Traffic {
        Traffic::at_rate(cluster, 200)
    }

    fn at_rate(cluster: &Cluster, rate: u32) -> Traffic {
        let (urls, stop, client) = (balancers(cluster), CancellationToken::new(), Client::default());
        let call = move |nth: u64| {
            let (method, body) = if nth.is_multiple_of(2) { ("GET", "") } else { ("POST", "order") };
            let request = request(method, &format!("{}/", urls[nth as usize / 2 % urls.len()]), &[], body);
            let client = client.clone();
            async move { Ok((method, client.send(request, TIMEOUT).await)) }
        };
        let stopped = stop.clone().cancelled_owned();
        let task = tokio::spawn(async move {
            let mut all = Vec::new();
            // The request timeout bounds the number in flight.
            open_loop(rate, usize::MAX, async { _ = timeout(LOAD_MAX, stopped).await }, call, |sample| {
                let (method, response) = sample.outcome.expect("the call itself does not fail");
                let version = response.map(|response| String::from_utf8_lossy(response.body()).into_owned());
                all.push(Sent { at: sample.at, method, outcome: version.map_err(|error| error.to_string()) });
            })
            .await;
            all
        });
        Traffic { stop, task }
    }

    /// Stops the load, checks that each of `versions` has served a request, and returns the failed requests.
    async fn finish(self, versions: &[&str]) -> Vec<Sent> {
        self.stop.cancel();
        let all = self.task.await.expect("the load does not panic");
        for version in versions {
            assert!(
                all.iter().any(|sent| sent.outcome.as_deref() == Ok(*version)),
                "{version} served nothing"
            );
        }
        let total = all.len();
        let failed: Vec<_> = all.into_iter().filter(|sent| sent.outcome.is_err()).collect();
        println!("{} of {total} requests failed", failed.len());
        failed
    }

    /// Like [`Traffic::finish`], and checks that no request failed.
    async fn finish_without_failures(self, versions: &[&str]) {
        let failed = self.finish(versions).await;
        assert!(failed.is_empty(), "{failed:#?}");
    }
}
