//! Runs an installed Prometheus that scrapes the cluster and evaluates the alert rules.
//!
//! `DIR/prometheus/` holds its configuration and data. It reads the nodes and balancers from files, which follow
//! `cluster.json`, and asks the registry for the backends.

use std::{
    ffi::OsString,
    fs::{self, File},
    net::Ipv4Addr,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail};
use nix::{
    sys::{prctl, signal::Signal},
    unistd,
};

use crate::launcher::{
    adapters::reserved_ports,
    files::log_tail,
    http,
    ports::{self, PortRequest},
    prometheus_targets::{JOBS, NAME},
    security::{BALANCER_ADMIN, MONITORING},
    spec::node_urls,
    state::Prometheus,
};
use crate::{Cluster, Options, Pid, program};

const ALERTS: &str = include_str!("../../deploy/prometheus/alerts.yml");
/// Keeps the instances that say where their metrics are.
const RELABEL: &str =
    "    relabel_configs: [{source_labels: [__meta_flux_metadata_metrics_port], regex: .+, action: keep}]\n";
const DEFAULT_PORT: u16 = 9090;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns the installed executable.
pub(crate) fn find() -> Result<PathBuf> {
    program::find(NAME).context(
        "--prometheus needs the program `prometheus`, which is not in PATH; install it with `apt-get install \
         prometheus` (its service is not needed), or omit the flag",
    )
}

/// Starts `program` on a loopback address, and waits until it is ready.
pub(crate) async fn start(cluster: &Cluster, program: &Path, options: &Options) -> Result<()> {
    let (dir, log, specs) = (cluster.dir().join(NAME), cluster.logs(NAME), cluster.specs()?);
    let write_files = || {
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("alerts.yml"), ALERTS)?;
        fs::write(
            dir.join("prometheus.yml"),
            configuration(&node_urls(&specs), cluster.security().covers(&specs)),
        )
    };
    write_files().with_context(|| format!("cannot write to {}", dir.display()))?;

    let host = if options.host.is_loopback() { options.host } else { Ipv4Addr::LOCALHOST };
    let reserved = reserved_ports(&specs);
    let want = [PortRequest { owner: NAME.into(), port: DEFAULT_PORT }];
    let is_free = |port| ports::is_free(host, port);
    let port =
        ports::assign(&want, options.ports, &reserved, ports::ephemeral_range_start(), is_free)?[0].port;
    let url = format!("http://{host}:{port}");

    let output = File::options().create(true).append(true).open(&log);
    let output = output.with_context(|| format!("cannot open {}", log.display()))?;
    let mut command = tokio::process::Command::new(std::env::current_exe()?);
    command.arg("exec");
    if let Some(owner) = cluster.owner()? {
        // In its own process group, it does not receive Ctrl-C before the cluster stops.
        command.arg(format!("--owner={}", owner.pid)).process_group(0);
    }
    command.arg("--").arg(program).arg(format!("--web.listen-address={host}:{port}"));
    command.arg(format!("--web.external-url={url}"));
    command.args(["--config.file=prometheus.yml", "--storage.tsdb.path=data"]).current_dir(&dir);
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
    let mut child = command.spawn().context("cannot start Prometheus")?;
    let pid = child.id().and_then(|pid| Pid::of(pid.cast_signed()));
    let recorded = cluster.change(|state| {
        state.prometheus = pid.map(|pid| Prometheus { pid, url: url.clone() });
        Ok(())
    });
    if let Err(error) = recorded {
        drop(child.kill().await); // no later command could find it
        return Err(error.into());
    }

    let (ready, deadline) = (format!("{url}/-/ready"), Instant::now() + options.ready_within);
    loop {
        let is_ready = http::get(&ready, REQUEST_TIMEOUT).await.is_ok_and(|response| response.is_ok());
        let failure = match child.try_wait()? {
            Some(status) => format!("exited ({status})"),
            None if is_ready => break,
            None if Instant::now() >= deadline => format!("is not ready after {:?}", options.ready_within),
            None => {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        bail!("Prometheus {failure}; last lines of {}:\n{}", log.display(), log_tail(&log));
    }
    tokio::spawn(async move { child.wait().await });
    Ok(())
}

/// Replaces this process with `argv`, which receives SIGTERM when its parent `owner` dies. Without an owner, it
/// outlives the terminal. Prometheus cannot watch the lifeline as the other processes do. Returns only on failure.
pub(crate) fn exec(owner: Option<i32>, argv: &[OsString]) -> anyhow::Error {
    let tied = match owner {
        Some(_) => prctl::set_pdeathsig(Signal::SIGTERM),
        None => unistd::setsid().map(drop),
    };
    match (tied, argv) {
        (Err(error), _) => anyhow!("cannot set the lifetime of the process: {error}"),
        _ if owner.is_some_and(|owner| owner != unistd::getppid().as_raw()) => anyhow!("`up` has exited"),
        (_, []) => anyhow!("no program was given"),
        (_, [program, args @ ..]) => {
            let error = std::process::Command::new(program).args(args).exec();
            anyhow!("cannot run {}: {error}", program.display())
        }
    }
}

/// Paths are relative to the configuration file.
fn configuration(nodes: &[String], is_secure: bool) -> String {
    let mut text = String::from("global:\n  scrape_interval: 5s\n  evaluation_interval: 5s\n");
    text += "rule_files: [alerts.yml]\nscrape_configs:\n";
    // Prometheus 2.42 has no default type in `http_sd_configs`.
    let token = |name: &str| {
        format!("    authorization: {{type: Bearer, credentials_file: ../security/{name}.token}}\n")
    };
    for job in JOBS {
        text += &format!("  - job_name: {job}\n    file_sd_configs: [{{files: [{job}.json]}}]\n");
        if is_secure && job == "registry" {
            text += "    scheme: https\n    tls_config: {ca_file: ../security/ca.pem}\n";
            text += &token(MONITORING);
        } else if is_secure && job == "balancer" {
            text += &token(BALANCER_ADMIN);
        }
    }
    // Every node is asked, so that any may fail. Prometheus merges equal targets.
    text += "  - job_name: backend\n    http_sd_configs:\n";
    for node in nodes {
        text += &format!("      - url: {node}/v1/discovery/prometheus\n        refresh_interval: 2s\n");
        if is_secure {
            text +=
                &format!("        tls_config: {{ca_file: ../security/ca.pem}}\n    {}", token(MONITORING));
        }
    }
    text + RELABEL
}
