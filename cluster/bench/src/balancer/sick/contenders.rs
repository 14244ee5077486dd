//! Configures and starts the proxies. Each has one worker thread and keeps its connections to the backends open.

use std::{
    cell::RefCell,
    collections::HashSet,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;
use cluster::{Cluster, Kind, internal::http};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::{
    balancer::baselines::{KillOnDrop, Registry, last_log_line},
    external::spawn,
    net::free_port,
    servers,
};

const READY_WITHIN: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A proxy and its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(super) enum Contender {
    Adaptive,
    /// With a request limit and a queue.
    AdaptiveLimited,
    RoundRobin,
    LeastRequest,
    LeastConnections,
    PeakEwma,
    /// Least connections alone.
    Haproxy,
    /// With retries, error tracking and limits.
    HaproxyTuned,
    /// Least connections alone.
    Nginx,
    /// With retries, error tracking and limits.
    NginxTuned,
}

impl Contender {
    pub fn name(self) -> String {
        self.to_possible_value().expect("no variant is skipped").get_name().to_owned()
    }
}

/// A registered service.
pub(super) struct Service {
    name: String,
    /// The URL of each instance, without the scheme.
    instances: Vec<String>,
}

/// A running proxy.
pub(super) struct Running {
    pub address: SocketAddr,
    pub process: KillOnDrop,
    /// Present for the balancer.
    admin: Option<SocketAddr>,
}

impl Running {
    /// Returns the balancer's number of ejections, or `None` for another proxy.
    pub async fn ejections(&self) -> Result<Option<usize>> {
        let Some(admin) = self.admin else { return Ok(None) };
        metric(admin, "balancer_ejections_total").await.map(Some)
    }

    /// Whether this is a balancer that says that it has ejected an instance, or how one compares with the others.
    pub async fn explains(&self) -> Result<bool> {
        let Some(admin) = self.admin else { return Ok(false) };
        let endpoints = http::get(&format!("http://{admin}/v1/endpoints"), READY_WITHIN).await?;
        let text = String::from_utf8_lossy(&endpoints.body);
        Ok(text.contains(" elsewhere") || text.contains(": \"ejected\""))
    }

    async fn wait_ready(mut self, service: &Service, log: &Path) -> Result<Running> {
        let deadline = Instant::now() + READY_WITHIN;
        while Instant::now() < deadline && self.process.0.try_wait()?.is_none() {
            let is_ready = match self.admin {
                Some(admin) => metric(admin, "balancer_endpoints{state=\"up\"}")
                    .await
                    .is_ok_and(|up| up == service.instances.len()),
                None => http::get(&format!("http://{}/health", self.address), READY_WITHIN)
                    .await
                    .is_ok_and(|it| it.is_ok()),
            };
            if is_ready {
                return Ok(self);
            }
            sleep(POLL_INTERVAL).await;
        }
        bail!("the proxy did not start; {}", last_log_line(log))
    }
}

async fn metric(admin: SocketAddr, series: &str) -> Result<usize> {
    let response = http::get(&format!("http://{admin}/metrics"), READY_WITHIN).await?;
    let text = String::from_utf8_lossy(&response.body);
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok());
    value.with_context(|| format!("the balancer has no metric {series}"))
}

/// Starts proxies. All balancers follow one registry, and each routes to one service.
pub(super) struct Launcher {
    balancer: PathBuf,
    registry: Registry,
    registry_url: String,
    /// The ports given to proxies, which may not have bound them yet.
    ports: RefCell<HashSet<u16>>,
    _cluster: Box<Cluster>,
    dir: TempDir,
}

impl Launcher {
    pub async fn new(balancer: Option<PathBuf>) -> Result<Launcher> {
        let balancer = match balancer {
            Some(path) => std::path::absolute(path)?,
            None => servers::command("balancer")?.get_program().into(),
        };
        ensure!(
            balancer.is_file(),
            "cannot find {}; give --balancer the path of a program",
            balancer.display()
        );
        let dir = tempfile::Builder::new().prefix("flux-bench-").tempdir();
        let dir = dir.context("cannot create a temporary directory")?;
        let (cluster, registry) = Box::pin(Registry::standalone(dir.path())).await?;
        let url = cluster.specs()?.into_iter().find_map(|spec| match spec.kind {
            Kind::Node { rest, .. } => Some(rest),
            _ => None,
        });
        let registry_url = url.context("no node is running")?;
        Ok(Launcher { balancer, registry, registry_url, ports: RefCell::default(), _cluster: cluster, dir })
    }

    /// Registers `instances` as a new service.
    pub async fn register(&self, instances: Vec<String>) -> Result<Service> {
        let name = format!("bench-{:x}", fastrand::u64(..));
        let all = stream::iter(instances.iter().enumerate()).map(|(nth, address)| {
            let name = &name;
            async move { self.registry.register(name, &format!("{name}-{nth}"), address).await }
        });
        all.buffer_unordered(64).try_collect::<()>().await?;
        Ok(Service { name, instances })
    }

    /// Starts a proxy for `service`. One that has limits sends an instance at most `slots` requests at once.
    pub async fn start(&self, contender: Contender, service: &Service, slots: u32) -> Result<Running> {
        let limit = matches!(contender, Contender::HaproxyTuned | Contender::NginxTuned).then_some(slots);
        match contender {
            Contender::Haproxy | Contender::HaproxyTuned => self.haproxy(service, limit).await,
            Contender::Nginx | Contender::NginxTuned => self.nginx(service, limit).await,
            Contender::AdaptiveLimited => {
                let limits = format!("maxRequestsPerEndpoint: {slots}\nqueue: {{size: 5000, timeout: 1s}}");
                self.balancer(service, &format!("strategy: adaptive\n{limits}")).await
            }
            strategy => self.balancer(service, &format!("strategy: {}", strategy.name())).await,
        }
    }

    /// Starts a balancer with these lines in its configuration.
    pub async fn balancer(&self, service: &Service, settings: &str) -> Result<Running> {
        let (address, admin) = (self.address()?, self.address()?);
        let (port, dir) = (address.port(), self.dir_of(address)?);
        let config = format!(
            "name: lb-{port}\nhost: 127.0.0.1\nport: {port}\nadmin: {admin}\nworkers: 1\nstateDir: '{dir}'\n\
             serviceRegistryURL: {}\nroutes: [{{service: {}}}]\n{settings}\n",
            self.registry_url, service.name
        );
        // The package installs `cluster` as `flux-cluster`.
        let has_roles =
            self.balancer.file_name().is_some_and(|name| name.to_string_lossy().contains("cluster"));
        let args: &[&str] = if has_roles { &["balancer", "--config"] } else { &["--config"] };
        let (process, log) = launch(&self.balancer.display().to_string(), args, &dir, &config)?;
        Running { address, process, admin: Some(admin) }.wait_ready(service, &log).await
    }

    async fn haproxy(&self, service: &Service, limit: Option<u32>) -> Result<Running> {
        let address = self.address()?;
        let tuning = limit.map(|limit| {
            format!(
                "timeout server 2s\ntimeout queue 1s\nretries 2\noption redispatch 1\nretry-on all-retryable-errors\n\
                 http-request disable-l7-retry if METH_POST\n\
                 default-server maxconn {limit} observe layer7 error-limit 3 on-error mark-down rise 6\n"
            )
        });
        let server = |(nth, address)| format!("server s{nth} {address} check inter 5s\n");
        let servers: String = service.instances.iter().enumerate().map(server).collect();
        let config = format!(
            "global\nnbthread 1\nmaxconn 9000\n\
             defaults\nmode http\nhttp-reuse always\ntimeout connect 2s\ntimeout client 60s\ntimeout server 30s\n\
             listen bench\nbind {address}\nbalance leastconn\noption httpchk GET /health\n{}{servers}",
            tuning.unwrap_or_default()
        );
        let (process, log) = launch("haproxy", &["-db", "-f"], &self.dir_of(address)?, &config)?;
        Running { address, process, admin: None }.wait_ready(service, &log).await
    }

    async fn nginx(&self, service: &Service, limit: Option<u32>) -> Result<Running> {
        let address = self.address()?;
        let dir = self.dir_of(address)?;
        let (tracking, retries) = match limit {
            Some(limit) => (
                format!(" max_conns={limit} max_fails=3 fail_timeout=10s"),
                "proxy_read_timeout 2s; proxy_next_upstream error timeout http_500; proxy_next_upstream_tries 3;",
            ),
            None => (String::new(), ""),
        };
        let servers: String =
            service.instances.iter().map(|it| format!("server {it}{tracking};\n")).collect();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};\n"))
            .concat();
        let config = format!(
            "daemon off;\nuser nobody nogroup;\nmaster_process off;\npid pid;\nerror_log stderr crit;\n\
             events {{ worker_connections 18000; }}\n\
             http {{\naccess_log off;\nkeepalive_requests 1000000;\n{temporary}\
             upstream bench {{\nleast_conn;\n{servers}keepalive 1024;\n}}\n\
             server {{\nlisten {address} backlog=4096;\nlocation / {{\nproxy_pass http://bench;\nproxy_http_version 1.1;\n\
             proxy_set_header Connection \"\";\n{retries}\n}}\n}}\n}}\n"
        );
        let (process, log) = launch("nginx", &["-p", &dir, "-c"], &dir, &config)?;
        Running { address, process, admin: None }.wait_ready(service, &log).await
    }

    fn address(&self) -> Result<SocketAddr> {
        loop {
            let port = free_port()?;
            if self.ports.borrow_mut().insert(port) {
                return Ok(([127, 0, 0, 1], port).into());
            }
        }
    }

    /// Creates the directory of the proxy at `address`.
    fn dir_of(&self, address: SocketAddr) -> Result<String> {
        let dir = self.dir.path().join(address.port().to_string());
        std::fs::create_dir(&dir)?;
        Ok(dir.display().to_string())
    }
}

/// Starts `program` with the path of `config` as its last argument. Also returns the path of its log.
fn launch(program: &str, args: &[&str], dir: &str, config: &str) -> Result<(KillOnDrop, PathBuf)> {
    let (file, log) = (format!("{dir}/config"), Path::new(dir).join("log"));
    std::fs::write(&file, config)?;
    let args = args.iter().map(|arg| (*arg).to_owned()).chain([file]).collect();
    Ok((KillOnDrop(spawn(program, args, &log)?), log))
}
