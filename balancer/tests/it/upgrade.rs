//! Replacing a running balancer on SIGUSR2.

use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::Method;
use http_body_util::{BodyExt, Full};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::net::{TcpListener, TcpStream, UnixDatagram};
use tokio::task::JoinSet;

use crate::backend::{Backend, unique_address};
use crate::balancer::{Balancer, eventually};
use crate::client::{self, Client, TIMEOUT, request};
use crate::http2;
use crate::registry::Registry;

const BINARY: &str = env!("CARGO_BIN_EXE_balancer");
const ONE_LISTENER: &str = "listeners: [{ address: '127.0.0.1:0' }]\n";

/// A balancer that was started through the symbolic link `program`, and the processes that replace it.
struct Setup {
    /// The first process. Its log includes that of its successors.
    lb: Balancer,
    dir: PathBuf,
    backend: Backend,
    registry: Option<Registry>,
    registry_url: String,
    notifications: UnixDatagram,
}

impl Setup {
    async fn start(settings: &str) -> Setup {
        let (registry, backend) = (Registry::start().await, Backend::start("b0"));
        registry.register("b0", &backend.url());
        let temporary = tempfile::tempdir().unwrap();
        let (dir, registry_url) = (temporary.path().to_owned(), registry.url());
        symlink(BINARY, dir.join("program")).unwrap();
        let notifications = UnixDatagram::bind(dir.join("notify")).unwrap();
        let mut command = Command::new(dir.join("program"));
        command.current_dir(&dir).env_clear().env("NOTIFY_SOCKET", dir.join("notify"));
        let config = format!("serviceRegistryURL: {registry_url}\n{settings}");
        let lb =
            Balancer::spawn_as(command, temporary, &["--pid-file", "pid", "--state-dir", "state"], &config)
                .await;
        lb.wait_for_rotation(&["b0"]).await;
        let setup = Setup { lb, dir, backend, registry: Some(registry), registry_url, notifications };
        assert_eq!(setup.notification().await, "READY=1");
        setup
    }

    async fn notification(&self) -> String {
        let mut message = [0; 64];
        let length = tokio::time::timeout(TIMEOUT, self.notifications.recv(&mut message)).await.unwrap();
        String::from_utf8_lossy(&message[..length.unwrap()]).into_owned()
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(std::fs::read_to_string(self.dir.join("pid")).unwrap().trim().parse().unwrap())
    }

    fn configure(&self, settings: &str) {
        let config = format!("serviceRegistryURL: {}\n{settings}", self.registry_url);
        std::fs::write(self.dir.join("config.new"), config).unwrap();
        std::fs::rename(self.dir.join("config.new"), self.dir.join("config.yaml")).unwrap();
    }

    /// Points the symbolic link at `target`.
    fn install(&self, target: impl AsRef<Path>) {
        symlink(target, self.dir.join("program.new")).unwrap();
        std::fs::rename(self.dir.join("program.new"), self.dir.join("program")).unwrap();
    }

    /// Installs a shell script. Another process writes it, because a descriptor that is open for writing could leak into
    /// the child of a concurrent test and make the file busy.
    fn install_script(&self, body: &str) {
        let path = self.dir.join(format!("script-{}", fastrand::u64(..)));
        let write = ["-c", "printf '#!/bin/sh\\n%s\\n' \"$1\" > \"$0\""];
        assert!(Command::new("sh").args(write).arg(&path).arg(body).status().unwrap().success());
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        self.install(path);
    }

    /// Upgrades the current process, and returns the new one.
    async fn upgrade(&self) -> Pid {
        let old = self.pid();
        kill(old, Signal::SIGUSR2).unwrap();
        self.wait_for_takeover(old).await
    }

    async fn wait_for_takeover(&self, old: Pid) -> Pid {
        let notification = self.notification().await;
        let new = self.pid();
        assert!(new != old && notification == format!("MAINPID={new}"), "{notification}");
        self.wait_for_log(&format!("has taken over; draining pid={new}")).await;
        new
    }

    async fn wait_for_log(&self, text: &str) {
        eventually(&format!("the log has {text:?}"), async || self.lb.log().contains(text)).await;
    }

    /// Returns the processes that were started for upgrades and still run.
    fn successors(&self) -> Vec<Pid> {
        let log = self.lb.log();
        let pids = log.lines().filter_map(|line| line.split_once("for an upgrade pid=")?.1.split(' ').next());
        let dir = self.dir.canonicalize().unwrap();
        let runs = |pid: &&str| std::fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd == dir);
        pids.filter(runs).map(|pid| Pid::from_raw(pid.parse().unwrap())).collect()
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        for pid in self.successors() {
            let _ = kill(pid, Signal::SIGKILL);
        }
    }
}

/// Clients that send POSTs on new, kept-alive and HTTP/2 connections, and check the admin port. Any failure panics.
struct Load {
    clients: JoinSet<()>,
    rounds: Vec<Arc<AtomicUsize>>,
    stop: Arc<AtomicBool>,
}

impl Load {
    fn start(lb: &Balancer) -> Load {
        let mut load = Load { clients: JoinSet::new(), rounds: Vec::new(), stop: Arc::default() };
        let (http, admin) = (lb.http, lb.admin);
        for requests_per_connection in [1, 1, usize::MAX, usize::MAX] {
            load.spawn(|go_on| http1_client(http, Method::POST, "/", requests_per_connection, go_on));
        }
        for requests_per_connection in [1, usize::MAX] {
            load.spawn(|go_on| http1_client(admin, Method::GET, "/readyz", requests_per_connection, go_on));
        }
        load.spawn(|go_on| http2_client(http, go_on));
        load
    }

    fn spawn<F: Future<Output = ()> + Send + 'static>(&mut self, client: impl FnOnce(Pace) -> F) {
        let pace =
            Pace { rounds: Arc::default(), stop: self.stop.clone(), until: Instant::now() + 8 * TIMEOUT };
        self.rounds.push(pace.rounds.clone());
        self.clients.spawn(client(pace));
    }

    /// Waits until every client has completed several more requests.
    async fn continues(&mut self) {
        for rounds in &self.rounds {
            let target = rounds.load(Ordering::SeqCst) + 5;
            eventually("a client makes progress", async || {
                assert!(self.clients.try_join_next().is_none(), "a request failed");
                rounds.load(Ordering::SeqCst) >= target
            })
            .await;
        }
    }

    async fn finish(mut self) {
        self.continues().await;
        self.stop.store(true, Ordering::SeqCst);
        self.clients.join_all().await;
    }
}

/// Counts and limits the requests of one client.
struct Pace {
    rounds: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    until: Instant,
}

impl Pace {
    async fn next(&self) -> bool {
        self.rounds.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(2)).await;
        !self.stop.load(Ordering::SeqCst) && Instant::now() < self.until
    }
}

/// Reconnects only after `per_connection` requests or when a response says so.
async fn http1_client(address: SocketAddr, method: Method, path: &str, per_connection: usize, pace: Pace) {
    loop {
        let mut client = Client::connect(address).await.expect("the connection is accepted");
        for _ in 0..per_connection {
            let body = if method == Method::POST { "body" } else { "" };
            let response = client.send(request(method.clone(), path, &[], body)).await.expect("a response");
            assert_eq!(response.status, 200, "{}", response.text());
            if !pace.next().await {
                return;
            }
            if response.header("connection") == "close" {
                break;
            }
        }
    }
}

/// Reconnects only after a graceful GOAWAY, which guarantees that the request was not processed.
async fn http2_client(address: SocketAddr, pace: Pace) {
    let mut sender = http2::connect::<Full<Bytes>>(address).await;
    while pace.next().await {
        match sender.try_send_request(request(Method::POST, "http://shop.example/", &[], "body")).await {
            Ok(response) => {
                assert_eq!(response.status(), 200);
                response.into_body().collect().await.expect("the whole body");
            }
            Err(error) => {
                let cause =
                    std::error::Error::source(error.error()).and_then(|e| e.downcast_ref::<h2::Error>());
                let is_refused =
                    cause.is_some_and(|e| e.is_go_away() && e.reason() == Some(h2::Reason::NO_ERROR));
                assert!(error.message().is_some() || is_refused, "{error:?}");
                sender = http2::connect(address).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_the_number_of_workers_changes() {
    let mut setup = Setup::start(&format!("{ONE_LISTENER}workers: 2\n")).await;
    let mut load = Load::start(&setup.lb);
    for workers in [4, 1, 3] {
        load.continues().await;
        setup.configure(&format!("{ONE_LISTENER}workers: {workers}\n"));
        setup.upgrade().await;
    }
    assert!(setup.lb.exited().await.success());
    eventually("only the last process remains", async || setup.successors() == [setup.pid()]).await;
    load.finish().await;

    kill(setup.pid(), Signal::SIGTERM).unwrap();
    eventually("the last process exits", async || setup.successors().is_empty()).await;
    assert!(!setup.dir.join("pid").exists());
    assert!(TcpStream::connect(setup.lb.http).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_and_busy_connections_outlast_the_drain_grace() {
    let mut setup = Setup::start(&format!("{ONE_LISTENER}drainGrace: 1ms\n")).await;
    let address = setup.lb.http;
    let (mut idle, mut forgotten) =
        (Client::connect(address).await.unwrap(), Client::connect(address).await.unwrap());
    for client in [&mut idle, &mut forgotten] {
        assert_eq!(client.get("/").await.unwrap().status, 200);
    }
    let busy = tokio::spawn(async move { client::post(address, "/held", "body").await.unwrap().status });
    let busy_http2 = tokio::spawn(async move {
        http2::send(&mut http2::connect(address).await, Method::POST, "/held", "body").await.status
    });
    eventually("both requests are held", async || setup.backend.seen.open.load(Ordering::SeqCst) == 2).await;
    // The second process waits longer before it exits than a shutdown keeps an idle connection.
    setup.upgrade().await;
    let last = setup.upgrade().await;
    eventually("the second process exits", async || setup.successors() == [last]).await;

    let response = idle.send(request(Method::POST, "/", &[], "body")).await.unwrap();
    assert_eq!((response.status, response.header("connection").as_str()), (200, "close"));
    setup.backend.release();
    assert_eq!((busy.await.unwrap(), busy_http2.await.unwrap()), (200, 200));
    // SIGTERM ends the wait for the remaining connection, and does not affect the new process.
    setup.lb.signal(Signal::SIGTERM);
    assert!(setup.lb.exited().await.success());
    assert_eq!((setup.pid(), client::get(address, "/").await.unwrap().status), (last, 200));
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_upgrades_leave_the_old_process_serving() {
    let setup = Setup::start(&format!("{ONE_LISTENER}upgradeTimeout: 2s\n")).await;
    let (old, load) = (setup.pid(), Load::start(&setup.lb));
    let fails_with = async |cause: &str| {
        kill(old, Signal::SIGUSR2).unwrap();
        setup.wait_for_log(&format!("this process keeps serving: {cause}")).await;
        assert_eq!((setup.pid(), setup.successors()), (old, Vec::new()));
    };
    setup.install("missing");
    fails_with("cannot start").await;
    setup.install_script("exit 3");
    fails_with("the new process ended with exit status: 3").await;
    setup.install(BINARY);
    setup.configure("listeners: 7\n");
    fails_with("the new process rejected the configuration").await;
    let taken = TcpListener::bind(unique_address()).await.unwrap();
    setup.configure(&format!("listeners: [{{ address: '{}' }}]\n", taken.local_addr().unwrap()));
    fails_with("the new process ended with exit status: 1").await;
    // The saved catalog is not enough, and the additional workers' sockets must not take connections.
    let config =
        format!("serviceRegistryURL: http://{}\nworkers: 8\n{ONE_LISTENER}", taken.local_addr().unwrap());
    std::fs::write(setup.dir.join("config.yaml"), config).unwrap();
    fails_with("the new process was not ready within upgradeTimeout (2s)").await;
    load.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_adds_and_removes_listeners_while_the_registry_is_down() {
    let free = async || TcpListener::bind(unique_address()).await.unwrap().local_addr().unwrap();
    let (removed, added) = (free().await, free().await);
    let listeners = |other| format!("listeners: [{{ address: '127.0.0.1:0' }}, {{ address: '{other}' }}]\n");
    let mut setup = Setup::start(&listeners(removed)).await;
    eventually("the catalog is saved", async || setup.dir.join("state/endpoints-balancer.json").exists())
        .await;
    let _stopped = setup.registry.take().unwrap().stop().await;
    eventually("the balancer misses the registry", async || setup.lb.pool_age_seconds().await > 2.0).await;
    setup.configure(&listeners(added));
    setup.upgrade().await;
    assert!(setup.lb.exited().await.success());
    for address in [setup.lb.http, added] {
        assert_eq!(client::get(address, "/").await.unwrap().status, 200);
    }
    assert!(TcpStream::connect(removed).await.is_err());
}

/// Replaces `b0` with a new backend, while the balancer cannot save its catalog. It then waits 10 s before the next save.
async fn outdate_the_saved_catalog(setup: &Setup) -> Backend {
    let lock = setup.dir.join("state/endpoints-balancer.lock");
    eventually("the catalog is saved", async || lock.with_extension("json").exists()).await;
    eventually("saves fail", async || std::fs::remove_file(&lock).and(std::fs::create_dir(&lock)).is_ok())
        .await;
    let (registry, backend) = (setup.registry.as_ref().unwrap(), Backend::start("b1"));
    registry.register("b1", &backend.url());
    registry.deregister("b0");
    setup.lb.wait_for_rotation(&["b1"]).await;
    setup.wait_for_log("cannot save the endpoints").await;
    backend
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_without_a_registry_hands_over_the_newest_catalog() {
    let mut setup = Setup::start(&format!("{ONE_LISTENER}upgradeTimeout: 6s\n")).await;
    let _backend = outdate_the_saved_catalog(&setup).await;
    let _stopped = setup.registry.take().unwrap().stop().await;
    eventually("the balancer misses the registry", async || setup.lb.pool_age_seconds().await > 1.0).await;

    // A catalog that cannot be saved would be lost.
    kill(setup.pid(), Signal::SIGUSR2).unwrap();
    setup.wait_for_log("this process keeps serving: the new process was not ready").await;

    std::fs::remove_dir(setup.dir.join("state/endpoints-balancer.lock")).unwrap();
    let began = Instant::now();
    setup.upgrade().await;
    assert!(began.elapsed() >= Duration::from_secs(2), "the new process must first wait for the registry");
    assert!(setup.lb.exited().await.success());
    setup.lb.wait_for_rotation(&["b1"]).await;
}

/// Starts an upgrade whose new process waits for a file named `proceed`, for at most 30 s.
async fn stalled_upgrade() -> Setup {
    let setup = Setup::start(ONE_LISTENER).await;
    let wait = "n=0; while [ ! -e proceed ] && [ $n -lt 600 ]; do /bin/sleep 0.05; n=$((n + 1)); done";
    setup.install_script(&format!("{wait}; exec '{BINARY}' \"$@\""));
    setup.lb.signal(Signal::SIGUSR2);
    eventually("the new process runs", async || setup.successors().len() == 1).await;
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_in_progress_ignores_sigusr2_and_refuses_reloads() {
    let mut setup = stalled_upgrade().await;
    let old = setup.pid();
    setup.lb.signal(Signal::SIGUSR2);
    setup.wait_for_log("ignoring SIGUSR2").await;
    setup.configure(&format!("{ONE_LISTENER}via: true\n"));
    let reload = client::post(setup.lb.admin, "/v1/reload", "").await.unwrap().text();
    assert!(reload.contains("cannot reload during an upgrade"), "{reload}");
    std::fs::write(setup.dir.join("proceed"), "").unwrap();
    let new = setup.wait_for_takeover(old).await;
    assert!(setup.lb.exited().await.success());
    assert_eq!(setup.successors(), [new]);
    assert_eq!(client::get(setup.lb.http, "/").await.unwrap().header("via"), "1.1 balancer");
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_the_old_process_during_an_upgrade_stops_both() {
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        let mut setup = stalled_upgrade().await;
        setup.lb.signal(signal);
        assert_eq!(setup.lb.exited().await.success(), signal == Signal::SIGTERM);
        std::fs::write(setup.dir.join("proceed"), "").unwrap();
        eventually("the new process exits", async || setup.successors().is_empty()).await;
        eventually("the port is closed", async || TcpStream::connect(setup.lb.http).await.is_err()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn tcp_connection_and_request_stay_with_the_old_process_until_they_end() {
    let settings = "keepAliveTimeout: 100ms
drainGrace: 1ms
reconnectAfter: 0s
routes: [{ service: web }]
listeners: [{ address: '127.0.0.1:0' }, { address: '127.0.0.1:0', tcp: { service: web } }]
";
    let mut setup = Setup::start(settings).await;
    let mut pooled = Client::connect(setup.lb.listeners[1]).await.unwrap();
    assert_eq!(pooled.get("/").await.unwrap().status, 200);
    let slow = tokio::spawn(client::post(setup.lb.http, "/held", "body"));
    eventually("the request is held", async || setup.backend.seen.open.load(Ordering::SeqCst) == 1).await;
    setup.upgrade().await;
    assert_eq!(pooled.get("/slow?ms=1500").await.unwrap().status, 200);
    setup.backend.release();
    assert_eq!(slow.await.unwrap().unwrap().status, 200);
    // A drain still reaches the connection.
    setup.registry.as_ref().unwrap().put("b0", &setup.backend.url(), "DRAINING");
    assert!(setup.lb.exited().await.success());
}
