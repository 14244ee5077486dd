//! Runs the balancer as a child process.

use std::io::{BufRead, BufReader, PipeWriter};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
pub use testkit::ports::free_address;
use testkit::wait::{self, Outcome};

use crate::backend::Backend;
use crate::client;
use crate::registry::Registry;

/// A route that also streams the bodies of unknown length.
pub const STREAMING_ROUTE: &str = "routes: [{ service: web, bufferRequests: false }]";

/// Deadline for [`eventually`]. Conditions usually hold within milliseconds; this allows for a loaded machine.
const DEADLINE: Duration = Duration::from_secs(15);

pub struct Balancer {
    /// The first listener.
    pub http: SocketAddr,
    /// All listeners.
    pub listeners: Vec<SocketAddr>,
    pub admin: SocketAddr,
    child: Child,
    log: Arc<Mutex<Vec<String>>>,
    output: Arc<Mutex<Vec<String>>>,
    _dir: tempfile::TempDir,
}

impl Balancer {
    /// Starts a balancer that watches `registry`, and waits until it is ready.
    pub async fn start(registry: &Registry, args: &[&str]) -> Balancer {
        let url = registry.url();
        let mut all = vec!["--registry", &url];
        all.extend(args);
        let balancer = Balancer::spawn(&all, "").await;
        eventually("the balancer is ready", async || balancer.ready().await).await;
        balancer
    }

    /// Starts a balancer with `config`, unless empty, as its config.yaml. Waits until it listens, not until it is
    /// ready.
    pub async fn spawn(args: &[&str], config: &str) -> Balancer {
        Balancer::spawn_in(tempfile::tempdir().unwrap(), args, config).await
    }

    /// Like [`Balancer::spawn`], with `dir` as the working directory.
    pub async fn spawn_in(dir: tempfile::TempDir, args: &[&str], config: &str) -> Balancer {
        Balancer::spawn_as(command(dir.path()), dir, args, config).await
    }

    /// Like [`Balancer::spawn_in`], with a custom command. See [`wrapped_command`].
    pub async fn spawn_as(
        mut command: Command,
        dir: tempfile::TempDir,
        args: &[&str],
        config: &str,
    ) -> Balancer {
        if !config.is_empty() {
            std::fs::write(dir.path().join("config.yaml"), config).unwrap();
        }
        let defaults: &[&str] = if config.is_empty() { &["--port", "0", "--host", "127.0.0.1"] } else { &[] };
        let mut child = command
            .args(defaults)
            .args(["--admin", "127.0.0.1:0"])
            .args(args)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the balancer starts");
        let (log, output) =
            (collected(child.stderr.take().unwrap()), collected(child.stdout.take().unwrap()));
        let (listeners, admin) = eventually("the balancer logs its addresses", async || {
            log.lock().unwrap().iter().find_map(|l| Some((fields(l, "http=")?, fields(l, "admin=")?)))
        })
        .await;
        Balancer { http: listeners[0], listeners, admin: admin[0], child, log, output, _dir: dir }
    }

    /// Like [`Balancer::start`], but logs to `stderr` instead of [`Balancer::log`].
    pub async fn logging_to(stderr: PipeWriter, registry: &Registry) -> Balancer {
        // The bound addresses appear only in the log, which is not captured here, so choose them in advance.
        let (http, admin, dir) = (free_address(), free_address(), tempfile::tempdir().unwrap());
        let mut child = command(dir.path())
            .args(["--host", &http.ip().to_string(), "--port", &http.port().to_string()])
            .args(["--admin", &admin.to_string(), "--registry", &registry.url()])
            .stdout(Stdio::piped())
            .stderr(stderr)
            .spawn()
            .expect("the balancer starts");
        let output = collected(child.stdout.take().unwrap());
        let log = Arc::default();
        let balancer = Balancer { http, listeners: vec![http], admin, child, log, output, _dir: dir };
        eventually("the balancer is ready", async || balancer.ready().await).await;
        balancer
    }

    pub async fn ready(&self) -> bool {
        client::get(self.admin, "/readyz").await.is_ok_and(|r| r.status == 200)
    }

    /// Fetches `/v1/endpoints`.
    pub async fn endpoints(&self) -> Value {
        let response =
            client::get(self.admin, "/v1/endpoints").await.expect("the admin server should respond");
        serde_json::from_str(&response.text()).expect("JSON")
    }

    /// Returns one field of an endpoint, or null if there is no such endpoint.
    pub async fn endpoint(&self, id: &str, field: &str) -> Value {
        let all = self.endpoints().await;
        let found = all["endpoints"].as_array().and_then(|l| l.iter().find(|e| e["id"] == id).cloned());
        found.map_or(Value::Null, |e| e[field].clone())
    }

    /// Waits until exactly the endpoints `ids` are up and in rotation.
    pub async fn wait_for_rotation(&self, ids: &[&str]) {
        eventually(&format!("{ids:?} are in rotation"), async || {
            let all = self.endpoints().await;
            let list = all["endpoints"].as_array().cloned().unwrap_or_default();
            let up = |e: &&Value| e["in_rotation"] == true && e["state"] == "up";
            let now: Vec<&str> = list.iter().filter(up).filter_map(|e| e["id"].as_str()).collect();
            now == ids
        })
        .await;
    }

    /// Waits until the endpoint `id` is up, or is listed without a check because no route uses it.
    pub async fn wait_for_check(&self, id: &str) {
        eventually(&format!("{id} is up or not routed"), async || {
            self.endpoint(id, "state").await == "up" || self.endpoint(id, "why").await == "not routed"
        })
        .await;
    }

    /// Fetches `/metrics` from the admin port.
    pub async fn metrics(&self) -> String {
        client::get(self.admin, "/metrics").await.expect("the admin server should respond").text()
    }

    /// Returns the value of one metric series.
    pub async fn metric(&self, series: &str) -> f64 {
        testkit::http::metric(&self.metrics().await, series).expect("the series should exist")
    }

    /// Waits until the catalog is watched over `transport`, which is `grpc` or `rest`.
    pub async fn wait_for_transport(&self, transport: &str) {
        let series = format!("flux_watch_connected{{transport=\"{transport}\"}}");
        eventually(&series, async || testkit::http::metric(&self.metrics().await, &series) == Some(1)).await;
    }

    /// Returns the age of the catalog according to the metrics.
    pub async fn pool_age_seconds(&self) -> f64 {
        self.metric("balancer_pool_age_seconds").await
    }

    pub fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.child.id() as i32), signal).expect("the process should exist");
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether all of its threads are being traced.
    pub fn is_traced(&self) -> bool {
        let is_traced = |l: &str| l.starts_with("TracerPid:") && !l.ends_with("\t0");
        self.threads("status").iter().all(|status| status.lines().any(is_traced))
    }

    /// Returns the CPU time of each worker thread, in clock ticks.
    pub fn worker_ticks(&self) -> Vec<u64> {
        let ticks = |stat: &String| {
            // The format is `ID (NAME) STATE ...`. Fields 14 and 15 are user time and system time.
            let (name, fields) = stat.rsplit_once(") ")?;
            let times = fields.split(' ').skip(11).take(2);
            name.contains("(worker-").then(|| times.map(|t| t.parse::<u64>().unwrap()).sum::<u64>())
        };
        self.threads("stat").iter().filter_map(ticks).collect()
    }

    /// Reads `/proc/PID/task/*/FILE` for every thread.
    fn threads(&self, file: &str) -> Vec<String> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.pid())).unwrap();
        threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join(file)).ok()).collect()
    }

    /// Waits for the process to exit.
    pub async fn exited(&mut self) -> ExitStatus {
        eventually("the balancer exits", async || self.child.try_wait().unwrap()).await
    }

    /// Returns the lines written to stdout so far.
    pub fn output(&self) -> Vec<String> {
        self.output.lock().unwrap().clone()
    }

    pub fn log(&self) -> String {
        self.log.lock().unwrap().join("\n")
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let log = self.log();
        if std::thread::panicking() {
            eprintln!("--- the balancer's log\n{log}");
        }
        assert!(std::thread::panicking() || !log.contains("panicked"), "the balancer panicked:\n{log}");
    }
}

/// Collects the lines of `source` in a background thread.
fn collected(source: impl std::io::Read + Send + 'static) -> Arc<Mutex<Vec<String>>> {
    let lines = Arc::new(Mutex::new(Vec::new()));
    let all = lines.clone();
    std::thread::spawn(move || {
        BufReader::new(source).lines().map_while(Result::ok).for_each(|l| lines.lock().unwrap().push(l));
    });
    all
}

/// Returns a command that runs the balancer in `dir`, with its state there too, and without inherited `BALANCER_*` and `REGISTRY_*` variables.
pub fn command(dir: &Path) -> Command {
    wrapped_command(&[], dir)
}

/// Like [`command`], but runs the balancer under the wrapper command line `through`.
pub fn wrapped_command(through: &[&str], dir: &Path) -> Command {
    let words = [through, &[env!("CARGO_BIN_EXE_balancer")]].concat();
    let mut command = Command::new(words[0]);
    command.args(&words[1..]);
    let ours = std::env::vars()
        .map(|(name, _)| name)
        .filter(|name| name.starts_with("BALANCER_") || name.starts_with("REGISTRY_"));
    for name in ours {
        command.env_remove(name);
    }
    command.current_dir(dir).env("NO_COLOR", "1").env("XDG_STATE_HOME", dir);
    command
}

/// Starts a registry, `n` registered backends named `b0`, `b1` and so on, and a balancer that has them all in rotation.
pub async fn system(n: usize, args: &[&str]) -> (Registry, Vec<Backend>, Balancer) {
    let registry = Registry::start().await;
    let backends: Vec<Backend> = (0..n).map(|i| Backend::start(&format!("b{i}"))).collect();
    backends.iter().for_each(|b| registry.register(&b.id, &b.url()));
    let balancer = Balancer::start(&registry, args).await;
    let ids: Vec<&str> = backends.iter().map(|b| b.id.as_str()).collect();
    balancer.wait_for_rotation(&ids).await;
    (registry, backends, balancer)
}

/// Like [`system`], with `settings` appended to the config file.
pub async fn system_with(n: usize, settings: &str) -> (Registry, Vec<Backend>, Balancer) {
    let registry = Registry::start().await;
    let backends: Vec<Backend> = (0..n).map(|i| Backend::start(&format!("b{i}"))).collect();
    backends.iter().for_each(|b| registry.register(&b.id, &b.url()));
    let config = format!("port: 0\nhost: 127.0.0.1\nserviceRegistryURL: {}\n{settings}", registry.url());
    let balancer = Balancer::spawn(&[], &config).await;
    let ids: Vec<&str> = backends.iter().map(|b| b.id.as_str()).collect();
    balancer.wait_for_rotation(&ids).await;
    (registry, backends, balancer)
}

/// Polls until the condition holds. Panics with the description `what` after [`DEADLINE`].
pub async fn eventually<O: Outcome>(what: &str, check: impl AsyncFnMut() -> O) -> O::Value {
    wait::eventually(what, DEADLINE, check).await
}

/// Parses the addresses from the comma-separated URLs in the field `name` of a log line.
fn fields(line: &str, name: &str) -> Option<Vec<SocketAddr>> {
    let urls = line.split(name).nth(1)?.split_whitespace().next()?;
    urls.split(',').map(|url| url.split_once("://")?.1.parse().ok()).collect()
}
