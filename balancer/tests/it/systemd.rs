//! The balancer under a service manager: notifications, the watchdog, socket activation and JSON logs. The tests play the
//! part of systemd.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use nix::libc;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tokio::net::UnixDatagram;
use tokio::time::timeout;

use crate::backend::{Backend, unique_address};
use crate::balancer::{command, eventually, free_address, wrapped_command};
use crate::client::{self, TIMEOUT};
use crate::registry::Registry;
use crate::tls_backend::replace;

/// Moves standard input and output to descriptors 3 and 4, sets the variables that name the process, and runs the balancer.
const LAUNCHER: &str =
    r#"export LISTEN_PID=$$ WATCHDOG_PID=$$; exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null"#;

/// `WatchdogSec`. The balancer reports three times in this period.
const WATCHDOG: Duration = Duration::from_millis(150);

/// Returns a command that passes `sockets` to the balancer.
fn activated(dir: &Path, sockets: &[&TcpListener]) -> Command {
    let mut command = wrapped_command(&["sh", "-c", LAUNCHER], dir);
    let stream =
        |n: usize| sockets.get(n).map_or(Stdio::null(), |s| OwnedFd::from(s.try_clone().unwrap()).into());
    command.stdin(stream(0)).stdout(stream(1)).env("LISTEN_FDS", sockets.len().to_string());
    command
}

/// A service unit with a socket unit for one listener and for the admin API.
struct Unit {
    dir: tempfile::TempDir,
    sockets: [TcpListener; 2],
    http: SocketAddr,
    admin: SocketAddr,
    notifications: UnixDatagram,
    /// The process that the unit started, and the process that is the balancer now.
    processes: Option<(Child, Pid)>,
    registry: Registry,
    _backend: Backend,
}

impl Unit {
    async fn new() -> Unit {
        let (registry, backend, dir) =
            (Registry::start().await, Backend::start("b0"), tempfile::tempdir().unwrap());
        registry.register("b0", &backend.url());
        let sockets = [(); 2].map(|()| TcpListener::bind(unique_address()).unwrap());
        let [http, admin] = sockets.each_ref().map(|socket| socket.local_addr().unwrap());
        let notifications = UnixDatagram::bind(dir.path().join("notify")).unwrap();
        let unit =
            Unit { dir, sockets, http, admin, notifications, processes: None, registry, _backend: backend };
        unit.configure(&[http], 2);
        unit
    }

    fn configure(&self, listeners: &[SocketAddr], workers: usize) {
        let listeners: Vec<String> =
            listeners.iter().map(|address| format!("{{ address: '{address}' }}")).collect();
        let (url, admin, listeners) = (self.registry.url(), self.admin, listeners.join(", "));
        let config = format!(
            "serviceRegistryURL: {url}\nadmin: {admin}\nworkers: {workers}\nlisteners: [{listeners}]\n"
        );
        replace(&self.dir.path().join("config.yaml"), config);
    }

    async fn start(&mut self, has_watchdog: bool) {
        let mut command = activated(self.dir.path(), &self.sockets.each_ref());
        let log = std::fs::File::options().create(true).append(true).open(self.dir.path().join("log"));
        command.env("NOTIFY_SOCKET", self.dir.path().join("notify")).stderr(log.unwrap());
        command.envs(has_watchdog.then(|| ("WATCHDOG_USEC", WATCHDOG.as_micros().to_string())));
        let child = command.spawn().unwrap();
        let pid = Pid::from_raw(child.id().cast_signed());
        self.processes = Some((child, pid));
        assert_eq!(self.state_change().await, "READY=1");
    }

    fn pid(&self) -> Pid {
        self.processes.as_ref().unwrap().1
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    async fn notification(&self, wait: Duration) -> Option<String> {
        let mut message = [0; 128];
        let length = timeout(wait, self.notifications.recv(&mut message)).await.ok()?.unwrap();
        Some(String::from_utf8_lossy(&message[..length]).into_owned())
    }

    /// Returns the next notification that is not for the watchdog.
    async fn state_change(&self) -> String {
        let next = async {
            loop {
                match self.notification(TIMEOUT).await {
                    Some(message) if message != "WATCHDOG=1" => return message,
                    _ => {}
                }
            }
        };
        timeout(TIMEOUT, next).await.expect("a notification")
    }

    /// Upgrades the balancer, and waits until the first process has exited.
    async fn upgrade(&mut self) {
        self.hand_over().await;
        self.await_first_exit().await;
    }

    async fn hand_over(&mut self) {
        kill(self.pid(), Signal::SIGUSR2).unwrap();
        let pid = self.state_change().await.strip_prefix("MAINPID=").expect("the new pid").parse().unwrap();
        self.processes.as_mut().unwrap().1 = Pid::from_raw(pid);
    }

    async fn await_first_exit(&mut self) {
        eventually("the first process exits", async || {
            // The queue of the socket is short.
            while let Some(message) = self.notification(Duration::ZERO).await {
                assert_eq!(message, "WATCHDOG=1", "the service is not stopping");
            }
            self.processes.as_mut().unwrap().0.try_wait().unwrap().is_some()
        })
        .await;
    }

    async fn stop(&mut self) {
        let pid = self.pid();
        kill(pid, Signal::SIGTERM).unwrap();
        assert!(self.state_change().await.starts_with("STOPPING=1\nEXTEND_TIMEOUT_USEC="));
        // A zombie has no working directory.
        eventually("the balancer exits", async || std::fs::read_link(format!("/proc/{pid}/cwd")).is_err())
            .await;
        self.processes.take().unwrap().0.wait().unwrap();
    }
}

impl Drop for Unit {
    fn drop(&mut self) {
        if let Some((mut child, pid)) = self.processes.take() {
            let _ = (kill(pid, Signal::SIGKILL), child.kill(), child.wait());
        }
        if std::thread::panicking() {
            eprintln!("--- the balancer's log\n{}", self.log());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn activated_sockets_refuse_no_connection_across_restart_reload_and_upgrade() {
    let mut unit = Unit::new().await;
    let (http, stop, responses) =
        (unit.http, Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let clients = [(); 3].map(|()| {
        let (stop, responses) = (stop.clone(), responses.clone());
        tokio::spawn(async move {
            while !stop.load(Ordering::SeqCst) {
                assert_eq!(client::post(http, "/", "body").await.expect("a response").status, 200);
                responses.fetch_add(1, Ordering::SeqCst);
                tokio::time::sleep(Duration::from_millis(3)).await;
            }
        })
    });
    let traffic_continues = async || {
        let target = responses.load(Ordering::SeqCst) + 10;
        eventually("requests succeed", async || responses.load(Ordering::SeqCst) >= target).await;
    };
    unit.start(false).await;
    traffic_continues().await;
    unit.stop().await;
    unit.start(false).await;
    traffic_continues().await;

    // A reload can add an ordinary listener, but cannot close one of systemd's.
    let added = free_address();
    unit.configure(&[added], 2);
    let refusal = client::post(unit.admin, "/v1/reload", "").await.unwrap();
    assert!(refusal.status == 422 && refusal.text().contains("systemd holds its socket"), "{refusal:?}");
    kill(unit.pid(), Signal::SIGUSR2).unwrap();
    eventually("the upgrade fails too", async || unit.log().contains("the upgrade failed")).await;
    unit.configure(&[added, http], 3);
    kill(unit.pid(), Signal::SIGHUP).unwrap();
    assert!(unit.state_change().await.starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(unit.state_change().await, "READY=1");
    assert_eq!(client::get(added, "/").await.unwrap().status, 200);

    // The new process knows that the socket is systemd's, so it leaves it open to connections when it stops.
    unit.upgrade().await;
    traffic_continues().await;
    unit.stop().await;
    assert!(client::get(added, "/").await.is_err());
    unit.start(false).await;
    traffic_continues().await;
    for address in [added, unit.admin] {
        assert_eq!(client::get(address, "/").await.unwrap().status, 200);
    }
    stop.store(true, Ordering::SeqCst);
    for client in clients {
        client.await.expect("no request fails");
    }
}

/// Stops one thread of a descendant process until the value is dropped, on the same thread.
struct StoppedThread(libc::pid_t);

#[expect(unsafe_code, reason = "only ptrace can stop a single thread")]
impl StoppedThread {
    fn new(pid: Pid, name: &str) -> StoppedThread {
        let mut threads =
            std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().map(|entry| entry.unwrap().path());
        let thread = threads
            .find(|path| std::fs::read_to_string(path.join("comm")).is_ok_and(|comm| comm.trim() == name));
        let id: libc::pid_t = thread.unwrap().file_name().unwrap().to_str().unwrap().parse().unwrap();
        // SAFETY: these requests use no memory of this process.
        let is_stopped = unsafe {
            libc::ptrace(libc::PTRACE_SEIZE, id, 0usize, 0usize) == 0
                && libc::ptrace(libc::PTRACE_INTERRUPT, id, 0usize, 0usize) == 0
                && libc::waitpid(id, std::ptr::null_mut(), libc::__WALL) == id
        };
        assert!(is_stopped, "cannot stop {name}: {}", std::io::Error::last_os_error());
        StoppedThread(id)
    }
}

#[expect(unsafe_code, reason = "only ptrace can stop a single thread")]
impl Drop for StoppedThread {
    fn drop(&mut self) {
        // SAFETY: the request uses no memory of this process.
        unsafe { libc::ptrace(libc::PTRACE_DETACH, self.0, 0usize, 0usize) };
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watchdog_stops_while_any_thread_hangs_and_survives_an_upgrade() {
    let mut unit = Unit::new().await;
    unit.start(true).await;
    for thread in ["balancer", "worker-0", "worker-1"] {
        assert_eq!(unit.notification(TIMEOUT).await.unwrap(), "WATCHDOG=1");
        let _stopped = StoppedThread::new(unit.pid(), thread);
        eventually(&format!("the watchdog expires without {thread}"), async || {
            unit.notification(2 * WATCHDOG).await.is_none()
        })
        .await;
    }
    unit.upgrade().await;
    while unit.notification(Duration::ZERO).await.is_some() {}
    for _ in 0..3 {
        assert_eq!(unit.notification(TIMEOUT).await.unwrap(), "WATCHDOG=1");
    }
    unit.stop().await;
}

/// systemd does not see the exit of a main process whose parent is alive.
#[tokio::test(flavor = "multi_thread")]
async fn old_process_exits_when_its_successor_crashes() {
    let mut unit = Unit::new().await;
    unit.start(false).await;
    let mut idle = client::Client::connect(unit.http).await.unwrap();
    idle.send(client::request(http::Method::GET, "/", &[], "")).await.unwrap();
    unit.hand_over().await;
    eventually("the successor serves", async || unit.log().contains("took over")).await;
    kill(unit.pid(), Signal::SIGKILL).unwrap();
    unit.await_first_exit().await;
    assert!(unit.log().contains("the new process has failed"));
}

#[test]
fn a_socket_that_does_not_fit_is_a_configuration_error() {
    let (dir, socket) = (tempfile::tempdir().unwrap(), TcpListener::bind(unique_address()).unwrap());
    let unmatched = format!("the passed socket {} matches neither", socket.local_addr().unwrap());
    for (sockets, count, cause) in [
        (&[&socket][..], "1", unmatched.as_str()),
        (&[], "1", "not a listening TCP socket"),
        (&[], "many", "LISTEN_FDS"),
    ] {
        let mut command = activated(dir.path(), sockets);
        command.env("LISTEN_FDS", count).args([
            "--host",
            "127.0.0.1",
            "--port",
            "0",
            "--admin",
            "127.0.0.1:0",
        ]);
        let output = command.args(["--registry", "http://127.0.0.1:1"]).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(78) && error.contains(cause), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_can_be_json_and_the_version_has_the_commit() {
    let (dir, registry) = (tempfile::tempdir().unwrap(), Registry::start().await);
    let version = command(dir.path()).arg("--version").output().unwrap().stdout;
    flux_runtime::set_commit(flux_commit::commit!());
    assert_eq!(String::from_utf8_lossy(&version).trim(), format!("balancer {}", flux_runtime::version()));

    // The blank key causes a warning before anything else is logged.
    let config = "logFormat: JSON\nport: 0\nhost: 127.0.0.1\nadmin: 127.0.0.1:0\nzone:\n";
    std::fs::write(dir.path().join("config.yaml"), config).unwrap();
    let mut child =
        command(dir.path()).args(["--registry", &registry.url()]).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = Vec::new();
    for line in BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap) {
        if line.contains("listening") {
            kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM).unwrap();
        }
        lines.push(line);
    }
    assert!(child.wait().unwrap().success());
    let events: Vec<Value> = lines.iter().map(|line| serde_json::from_str(line).expect(line)).collect();
    assert_eq!(events[0]["level"], "WARN");
    assert!(
        events.iter().any(|event| event["message"] == "listening" && event["name"] == "balancer"),
        "{lines:?}"
    );
}
