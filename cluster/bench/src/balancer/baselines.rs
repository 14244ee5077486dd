//! Starts the proxies under test: the balancer, and Debian's HAProxy and nginx as baselines.
//!
//! Each has two worker threads, keep-alive connections to three backends, no access log and, except in
//! [`Setup::Downloads`], its default buffer sizes. The baselines only add `X-Forwarded-For`. The balancer also adds a
//! request id and all `X-Forwarded-*` headers, updates its metrics and runs outlier detection.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use cluster::{Cluster, Kind, Options, Ports, ProcessSpec};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use proto::registry::v1 as pb;
use proto::registry::v1::registry_client::RegistryClient;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::{
    certificate::Certificate,
    flood,
    load::{self, Callers, Workload},
};
use crate::{
    external::spawn,
    net::{connect, free_port},
    report::Baseline,
    servers,
};

/// Time for a proxy to start serving requests.
const READY_WITHIN: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// HAProxy's `maxconn`. Each connection needs two file descriptors, which must fit in the usual limit of a process.
const CONNECTIONS_MAX: usize = 9_500;
/// A lease TTL that is longer than any run.
const TTL_MS: u32 = 3_600_000;
/// nginx's directives for large responses. By default it reads 32 KiB at a time and may write to a temporary file.
const NGINX_DOWNLOADS: &str = "proxy_buffering off; proxy_buffer_size 256k; proxy_buffers 4 256k;";

/// The number of other services in a large catalog.
pub(super) const SERVICES: usize = 1_000;

/// Returns the version in the first line that `program flag` prints, or `None` if the program is not installed.
pub(super) fn version(program: &str, flag: &str) -> Option<String> {
    let output = Command::new(program).arg(flag).stdin(Stdio::null()).output().ok()?;
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    let version = text
        .lines()
        .next()?
        .split_whitespace()
        .find(|w| *w != program && w.contains(|c: char| c.is_ascii_digit()))?;
    Some(version.trim_start_matches("nginx/").to_owned())
}

/// Returns the last line of a log, for an error message.
pub(super) fn last_log_line(log: &Path) -> String {
    let text = std::fs::read_to_string(log).unwrap_or_default();
    format!("last log line: {:?}", text.lines().last().unwrap_or_default())
}

/// Returns HAProxy and nginx, with their versions if they are installed.
pub(crate) fn detect() -> Vec<Baseline> {
    vec![
        Baseline { name: "haproxy", version: version("haproxy", "-v"), package: "haproxy" },
        Baseline { name: "nginx", version: version("nginx", "-v"), package: "nginx-light" },
    ]
}

/// A client of a single-node registry.
#[derive(Clone, Debug)]
pub(super) struct Registry(RegistryClient<tonic::transport::Channel>);

/// Launches a single-node registry and the given number of balancers, after `adjust` has seen each process.
async fn launch(
    dir: PathBuf,
    balancers: usize,
    adjust: impl FnMut(&mut ProcessSpec) -> Result<()>,
) -> Result<(Box<Cluster>, Registry)> {
    let options = Options {
        nodes: 1,
        balancers,
        backends: 0,
        dir: Some(dir.clone()),
        ports: Ports::Free,
        ..Options::default()
    };
    let mut specs = Cluster::plan(&options, &dir)?;
    specs.iter_mut().try_for_each(adjust)?;
    let cluster = Box::new(Box::pin(Cluster::launch_specs(options, specs)).await?);
    cluster.wait_ready().await?;
    let grpc = cluster.specs()?.into_iter().find_map(|spec| match spec.kind {
        Kind::Node { grpc, .. } => Some(grpc),
        _ => None,
    });
    let registry = Registry(RegistryClient::new(connect(&grpc.context("no node is running")?).await?));
    Ok((cluster, registry))
}

impl Registry {
    /// Launches a registry without balancers. It runs until the returned cluster is dropped.
    pub async fn standalone(dir: &Path) -> Result<(Box<Cluster>, Registry)> {
        launch(dir.join("unfollowed"), 0, |_| Ok(())).await
    }

    /// Registers an instance.
    pub async fn register(&self, service: &str, id: &str, address: impl std::fmt::Display) -> Result<()> {
        let instance = pb::Instance {
            id: id.into(),
            service: service.into(),
            url: format!("http://{address}"),
            health_path: "/health".into(),
            ttl_ms: TTL_MS,
            ..pb::Instance::default()
        };
        let request = pb::RegisterRequest { instance: Some(instance), ..pb::RegisterRequest::default() };
        self.0.clone().register(request).await.context("cannot register a backend")?;
        Ok(())
    }

    /// Deregisters an instance.
    pub async fn deregister(&self, id: &str) -> Result<()> {
        let request = pb::DeregisterRequest { id: id.into(), ..pb::DeregisterRequest::default() };
        self.0.clone().deregister(request).await.context("cannot deregister a backend")?;
        Ok(())
    }
}

/// A running proxy.
#[derive(Debug)]
pub(super) struct Proxy {
    pub name: &'static str,
    pub address: SocketAddr,
    /// The address for HTTP/2 and for TLS.
    pub http2: SocketAddr,
    /// Present if that address uses TLS.
    pub tls: Option<Arc<flux_tls::Client>>,
    pub pid: i32,
    process: Process,
}

/// The configuration of a proxy. The baselines use `Bare`, `Downloads`, `Uploads`, `H2c`, `Tls`, `Gzip` and `Tcp`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Setup<'a> {
    /// The defaults: one pool, metrics, retries and outlier detection.
    Bare,
    /// The defaults, for the balancer that the slow clients connect to.
    SlowClients,
    /// The defaults, plus routes and an access log.
    Full,
    /// A route to one service among many.
    ManyServices,
    /// The defaults for the balancer. HAProxy splices responses, and nginx has [`NGINX_DOWNLOADS`].
    Downloads,
    /// Request buffering, with room for all uploads.
    Uploads,
    /// HTTP/2 to the backends.
    H2c,
    /// TLS for HTTP/2 clients.
    Tls(&'a Certificate),
    /// Compression, at this level for nginx.
    Gzip(u8),
    /// A TCP listener.
    Tcp,
    /// Basic authentication below `/private`.
    Passwords,
    /// The defaults, with ordinary writes in place of io_uring.
    NoIoUring,
    /// A route to one service, with the default health checks.
    OneRouted,
    /// A route to each of many services.
    AllRouted,
    /// Common settings that are not the defaults, for training.
    Alternatives,
}

impl Setup<'_> {
    /// Creates and returns the directory of the proxy `name` with this setup.
    fn dir(self, parent: &Path, name: &str) -> Result<PathBuf> {
        let setup = match self {
            Setup::Bare => "bare",
            Setup::SlowClients => "slow-clients",
            Setup::Full => "full",
            Setup::ManyServices => "many-services",
            Setup::Downloads => "downloads",
            Setup::Uploads => "uploads",
            Setup::H2c => "h2c",
            Setup::Tls(_) => "tls",
            Setup::Gzip(_) => "gzip",
            Setup::Tcp => "tcp",
            Setup::Passwords => "passwords",
            Setup::NoIoUring => "no-io-uring",
            Setup::OneRouted => "one-routed",
            Setup::AllRouted => "all-routed",
            Setup::Alternatives => "alternatives",
        };
        let dir = parent.join(format!("{name}-{setup}"));
        std::fs::create_dir_all(&dir)?;
        Ok(dir)
    }

    fn tls_client(self) -> Option<Arc<flux_tls::Client>> {
        if let Setup::Tls(certificate) = self { Some(certificate.client.clone()) } else { None }
    }

    /// Returns the balancer's configuration file. Only `Tls` and `Tcp` use the addresses.
    fn config(self, dir: &Path, plain: &str, tls: SocketAddr) -> Option<String> {
        match self {
            Setup::H2c => Some("protocols: {bench: h2c}\n".to_owned()),
            Setup::Tls(Certificate { files, .. }) => Some(format!(
                "listeners:\n- {{address: '{plain}'}}\n\
                 - {{address: '{tls}', tls: {{certificates: [{{cert: '{}', key: '{}'}}]}}}}\n",
                files.cert.display(),
                files.key.display()
            )),
            Setup::Gzip(_) => Some("compress: {encodings: [gzip]}\n".to_owned()),
            Setup::Tcp => Some(format!("listeners:\n- {{address: '{plain}', tcp: {{service: bench}}}}\n")),
            Setup::Passwords => Some(format!(
                "policies: {{staff: {{basicAuth: {{usersFile: '{}'}}}}}}\nroutes:\n\
                 - {{match: {{path: /private}}, service: bench, policy: staff}}\n- {{service: bench}}\n",
                dir.join("users").display()
            )),
            Setup::Uploads => Some(format!(
                "requestBuffering: {{dir: '{}', maxTotalBytes: 4GiB}}\n\
                 routes:\n- {{service: bench, bufferRequests: true}}\n",
                dir.display()
            )),
            Setup::NoIoUring => Some("ioUring: false\n".to_owned()),
            Setup::Alternatives => Some("strategy: adaptive\ncompress: true\nioUring: false\n".to_owned()),
            Setup::OneRouted => Some("routes:\n- {service: bench}\n".to_owned()),
            Setup::AllRouted => {
                let route = |n| format!("- {{match: {{host: s{n}.example}}, service: other-{n}}}\n");
                let others: String = (0..SERVICES).map(route).collect();
                Some(format!("healthCheckInterval: 1h\nroutes:\n{others}- {{service: bench}}\n"))
            }
            Setup::Bare | Setup::SlowClients | Setup::Downloads => None,
            Setup::Full => {
                let elsewhere: String = (0..20)
                    .map(|n| format!("- {{match: {{host: s{n}.example}}, service: other-{n}}}\n"))
                    .collect();
                Some(format!(
                    "accessLog: {}\nroutes:\n{elsewhere}\
                     - {{match: {{path: /other}}, service: other, rewrite: {{stripPrefix: true}}}}\n\
                     - {{service: bench, requestHeaders: {{set: {{x-bench: 'yes'}}}}}}\n",
                    dir.join("access.log").display()
                ))
            }
            // Check each instance only once, when it appears. Checking 10,000 instances every 5 s would open 2,000
            // connections per second to this process, on the CPUs that it shares with the balancer.
            Setup::ManyServices => Some("healthCheckInterval: 1h\nroutes:\n- {service: bench}\n".to_owned()),
        }
    }
}

#[derive(Debug)]
enum Process {
    Ours(Box<Cluster>),
    Theirs(KillOnDrop),
}

/// A child process from [`spawn`], which is killed on drop together with its process group.
#[derive(Debug)]
pub(super) struct KillOnDrop(pub Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // Kill the whole group at once. nginx's workers outlive a killed master, and a master replaces killed workers.
        // This fails only if all of them have already exited.
        let _ = killpg(Pid::from_raw(self.0.id() as i32), Signal::SIGKILL);
        drop(self.0.wait());
    }
}

impl Proxy {
    /// Starts the balancer and a single-node registry in which the backends are registered.
    pub async fn ours(dir: &Path, setup: Setup<'_>, backends: &[SocketAddr]) -> Result<(Proxy, Registry)> {
        Self::of_build(None, dir, setup, backends).await
    }

    /// Like [`Proxy::ours`], but runs the balancer of the `other` executable if there is one.
    pub async fn of_build(
        other: Option<&Path>,
        dir: &Path,
        setup: Setup<'_>,
        backends: &[SocketAddr],
    ) -> Result<(Proxy, Registry)> {
        let name = if other.is_some() { servers::OTHER } else { "balancer" };
        let (dir, tls) = (setup.dir(dir, name)?, setup.tls_client());
        let tls_address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
        if matches!(setup, Setup::Passwords) {
            std::fs::write(dir.join("users"), flood::USERS)?;
        }
        let adjust = |spec: &mut ProcessSpec| {
            let Kind::Balancer { http, .. } = &spec.kind else { return Ok(()) };
            if let Some(config) = setup.config(&dir, http.trim_start_matches("http://"), tls_address) {
                let file = dir.join("balancer.yaml");
                std::fs::write(&file, config)?;
                spec.set_flag("--config", &file.display().to_string());
            }
            if matches!(setup, Setup::Tls(_) | Setup::Tcp) {
                // These flags cannot be combined with `listeners`.
                spec.unset_flag("--host");
                spec.unset_flag("--port");
            }
            if !matches!(setup, Setup::Alternatives) {
                // The baselines use this strategy. `sick::cost` measures what the default adds.
                spec.set_flag("--strategy", "round_robin");
            }
            spec.set_flag("--workers", "2");
            spec.env.extend(other.map(servers::variable));
            Ok(())
        };
        let (cluster, registry) = launch(dir.join("cluster"), 1, adjust).await?;
        let mut running = cluster.specs()?.into_iter().zip(cluster.running()?);
        let balancer = running.find_map(|(spec, (_, running))| match spec.kind {
            Kind::Balancer { http, .. } => Some((http, running?.pid)),
            _ => None,
        });
        let (http, pid) = balancer.context("no balancer is running")?;
        for (nth, backend) in backends.iter().enumerate() {
            registry.register("bench", &format!("bench-{nth}"), *backend).await?;
        }
        let address = http.trim_start_matches("http://").parse().context("invalid balancer address")?;
        let http2 = if tls.is_some() { tls_address } else { address };
        let proxy = Proxy { name, address, http2, tls, pid, process: Process::Ours(cluster) };
        Ok((proxy.ready(backends.len()).await?, registry))
    }

    /// Starts the balancer and then each installed baseline that supports `setup`.
    pub async fn all(
        dir: &Path,
        setup: Setup<'_>,
        backends: &[SocketAddr],
        found: &[Baseline],
    ) -> Result<Vec<Proxy>> {
        let mut proxies = vec![Box::pin(Proxy::ours(dir, setup, backends)).await?.0];
        for baseline in found.iter().filter(|baseline| baseline.version.is_some()) {
            match (baseline.name, setup) {
                ("haproxy", _) => proxies.push(Proxy::haproxy(dir, setup, backends).await?),
                // nginx uses HTTP/2 only for gRPC backends.
                (_, Setup::H2c) => {}
                // Its stream module is a separate package.
                (_, Setup::Tcp) => {}
                _ => proxies.push(Proxy::nginx(dir, setup, backends).await?),
            }
        }
        Ok(proxies)
    }

    async fn haproxy(dir: &Path, setup: Setup<'_>, backends: &[SocketAddr]) -> Result<Proxy> {
        let name = "haproxy";
        let dir = setup.dir(dir, name)?;
        let upstream = if matches!(setup, Setup::H2c) { " proto h2" } else { "" };
        let (pipes, splice) = match setup {
            // The default of `maxconn / 4` pipes would exceed the open file limit. A connection needs at most one.
            Setup::Downloads => ("    maxpipes 64\n", "    option splice-response\n"),
            Setup::Tcp => ("    maxpipes 128\n", "    option splice-auto\n"),
            _ => ("", ""),
        };
        let downstream = match setup {
            Setup::Tls(certificate) => format!("ssl crt {} alpn h2", certificate.bundle.display()),
            Setup::Tcp => String::new(),
            _ => "proto h2".to_owned(),
        };
        let mode = match setup {
            Setup::Tcp => "mode tcp",
            _ => "mode http\n    option http-keep-alive\n    http-reuse always\n    option forwardfor",
        };
        let (port, http2) = (free_port()?, free_port()?);
        let servers: String = backends
            .iter()
            .enumerate()
            .map(|(n, b)| format!("    server s{n} {b} pool-max-conn 256{upstream}\n"))
            .collect();
        let config = format!(
            "global\n    nbthread 2\n    maxconn {CONNECTIONS_MAX}\n{pipes}\
             defaults\n    {mode}\n\
             \x20   timeout connect 2s\n    timeout client 60s\n    timeout server 60s\n\
             frontend f\n    bind 127.0.0.1:{port}\n    bind 127.0.0.1:{http2} {downstream}\n    default_backend b\n\
             backend b\n    balance roundrobin\n{splice}{servers}",
        );
        let file = dir.join(name).with_extension("cfg");
        std::fs::write(&file, config)?;
        let log = dir.join(name).with_extension("log");
        let args = vec!["-db".into(), "-f".into(), file.display().to_string()];
        Self::theirs(name, setup, [port, http2], spawn("haproxy", args, &log)?, backends.len())
            .await
            .with_context(|| last_log_line(&log))
    }

    pub async fn nginx(dir: &Path, setup: Setup<'_>, backends: &[SocketAddr]) -> Result<Proxy> {
        let name = "nginx";
        let (port, http2) = (free_port()?, free_port()?);
        let dir = setup.dir(dir, name)?;
        let (ssl, directives) = match setup {
            Setup::Tls(Certificate { files, .. }) => {
                let (cert, key) = (files.cert.display(), files.key.display());
                (" ssl", format!("ssl_protocols TLSv1.3; ssl_certificate {cert}; ssl_certificate_key {key};"))
            }
            Setup::Downloads => ("", NGINX_DOWNLOADS.to_owned()),
            Setup::Uploads => ("", "client_max_body_size 100m;".to_owned()),
            Setup::Gzip(level) => {
                ("", format!("gzip on; gzip_comp_level {level}; proxy_buffer_size 64k; proxy_buffers 4 64k;"))
            }
            _ => ("", String::new()),
        };
        std::fs::create_dir_all(dir.join("tmp"))?;
        let servers: String = backends.iter().map(|b| format!("        server {b};\n")).collect();
        let temporary: String = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .iter()
            .map(|kind| format!("    {kind}_temp_path {}/tmp/{kind};\n", dir.display()))
            .collect();
        let config = format!(
            "daemon off;\nuser nobody nogroup;\nworker_processes 2;\npid {dir}/pid;\nerror_log {dir}/error.log;\n\
             events {{ worker_connections 12000; }}\n\
             http {{\n    access_log off;\n    keepalive_requests 1000000000;\n    tcp_nodelay on;\n{temporary}\
             \x20   upstream b {{\n{servers}        keepalive 256;\n        keepalive_requests 1000000000;\n    }}\n\
             \x20   server {{\n        listen 127.0.0.1:{port} backlog=4096 reuseport;\n\
             \x20       listen 127.0.0.1:{http2}{ssl} http2 backlog=4096 reuseport;\n\
             \x20       {directives}\n        http2_max_requests 1000000000;\n\
             \x20       location / {{\n            proxy_pass http://b;\n            proxy_http_version 1.1;\n\
             \x20           proxy_set_header Connection \"\";\n            proxy_set_header Host $host;\n\
             \x20           proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;\n        }}\n    }}\n}}\n",
            dir = dir.display(),
        );
        let file = dir.join("nginx.conf");
        std::fs::write(&file, config)?;
        let log = dir.join("log");
        let args = vec!["-c".into(), file.display().to_string(), "-p".into(), dir.display().to_string()];
        Self::theirs(name, setup, [port, http2], spawn("nginx", args, &log)?, backends.len())
            .await
            .with_context(|| last_log_line(&log))
    }

    /// Takes over a started program, and waits until it serves requests.
    pub async fn theirs(
        name: &'static str,
        setup: Setup<'_>,
        ports: [u16; 2],
        child: Child,
        backends: usize,
    ) -> Result<Proxy> {
        Self::adopt(name, setup, ports, KillOnDrop(child))?.ready(backends).await
    }

    /// Takes over a started program.
    pub fn adopt(name: &'static str, setup: Setup<'_>, ports: [u16; 2], child: KillOnDrop) -> Result<Proxy> {
        let pid = i32::try_from(child.0.id()).context("invalid process id")?;
        let [address, http2] = ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let (tls, process) = (setup.tls_client(), Process::Theirs(child));
        Ok(Proxy { name, address, http2, tls, pid, process })
    }

    /// Waits until the proxy has served as many requests as there are backends.
    async fn ready(self, backends: usize) -> Result<Proxy> {
        let deadline = Instant::now() + READY_WITHIN;
        let mut completed = 0;
        while completed < backends {
            if Instant::now() >= deadline {
                bail!("{} did not serve requests within {READY_WITHIN:?}", self.name);
            }
            match load::once(self.address).await {
                Ok(()) => completed += 1,
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
        Ok(self)
    }

    /// Returns clients that send `work` to this proxy.
    pub fn callers(&self, work: &Workload) -> Callers {
        Callers::new(self.address_for(work), self.tls.clone(), work)
    }

    /// Returns the URL that `work` requests.
    pub fn url(&self, work: &Workload) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{}{}", self.address_for(work), work.path())
    }

    fn address_for(&self, work: &Workload) -> SocketAddr {
        if work.http2_streams.is_some() || self.tls.is_some() { self.http2 } else { self.address }
    }

    /// Opens `count` idle connections, each of which has served one request.
    pub async fn open_idle(&self, count: usize) -> Result<Vec<TcpStream>> {
        let mut idle = Vec::with_capacity(count);
        for _ in 0..count {
            idle.push(load::idle(self.address).await?);
        }
        Ok(idle)
    }

    /// Returns the address of the balancer's admin API.
    pub fn admin(&self) -> Result<SocketAddr> {
        let Process::Ours(cluster) = &self.process else { bail!("{} has no admin API", self.name) };
        let admin = cluster.specs()?.into_iter().find_map(|spec| match spec.kind {
            Kind::Balancer { admin, .. } => admin.trim_start_matches("http://").parse().ok(),
            _ => None,
        });
        admin.context("no balancer is running")
    }

    /// Stops the proxy.
    pub async fn shutdown(self) -> Result<()> {
        match self.process {
            Process::Ours(cluster) => Ok(cluster.shutdown().await?),
            Process::Theirs(_killed) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The process is not among the program's children, like a worker that nginx starts just before it is killed.
    #[tokio::test]
    async fn drop_kills_every_process_of_a_baseline() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let log = dir.path().join("log");
        let script = "echo $(sleep 90 >/dev/null & echo $!); exec sleep 90";
        let baseline = KillOnDrop(spawn("sh", vec!["-c".into(), script.into()], &log)?);
        let deadline = Instant::now() + READY_WITHIN;
        let worker: i32 = loop {
            match std::fs::read_to_string(&log)?.trim().parse() {
                Ok(pid) => break pid,
                Err(_) if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                Err(error) => bail!("the script printed no process id: {error}"),
            }
        };
        let process = cluster::Pid::of(worker).context("the process exited before the drop")?;
        drop(baseline);
        assert!(process.wait_exit(READY_WITHIN).await, "process {worker} is still running");
        Ok(())
    }
}
