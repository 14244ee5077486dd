//! `registryctl run` with a Python server that has no shutdown handling.

mod init;
mod interrupted;
mod upgrade;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use cluster::{Cluster, Kind, Options};
use futures_util::future::join_all;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use tokio::{net::UnixDatagram, process::Child, time::timeout};

use super::{Load, client, expect, registryctl};
use crate::support::{TIMEOUT, eventually, leader, options, with_cluster};

const SERVER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py");

/// A `registryctl run` process.
struct Supervisor {
    process: Child,
    log: PathBuf,
}

impl Supervisor {
    fn start(cluster: &Cluster, name: &str, flags: &[&str]) -> Supervisor {
        Supervisor::start_command(cluster, name, flags, &["python3", SERVER])
    }

    fn start_command(cluster: &Cluster, name: &str, flags: &[&str], command: &[&str]) -> Supervisor {
        let Kind::Node { rest, .. } = cluster.spec("node-1").expect("the node exists").kind else {
            unreachable!()
        };
        let (host, _) = rest.trim_start_matches("http://").split_once(':').expect("the URL has a port");
        let log = cluster.dir().join(format!("{name}.log"));
        let args = [&["run", "web", "--host", host, "--port", "auto"], flags, &["--"], command].concat();
        let process = registryctl(cluster, &args)
            .env("HOST", host)
            .env("BROKEN", cluster.dir().join("broken"))
            .env("NOTIFY_SOCKET", format!("@{}", cluster.dir().display()))
            .stderr(File::create(&log).expect("the directory is writable"))
            .spawn();
        Supervisor { process: process.expect("the binary runs"), log }
    }

    fn signal(&self, signal: Signal) {
        let pid = self.process.id().expect("the process is running");
        kill(Pid::from_raw(pid.cast_signed()), signal).expect("the process exists");
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("the log exists")
    }

    /// Waits until the log contains `text` at least `times` times.
    async fn logged(&self, text: &str, times: usize) {
        let what = format!("{} contains {text:?} {times} times", self.log.display());
        eventually(&what, TIMEOUT * 2, async || (self.log().matches(text).count() >= times).then_some(()))
            .await;
    }

    async fn exit_code(&mut self) -> Option<i32> {
        let status = timeout(TIMEOUT * 3, self.process.wait()).await;
        status.unwrap_or_else(|_| panic!("still running: {}", self.log())).expect("it is our child").code()
    }
}

/// Listens where the supervisors expect systemd.
fn notifications(cluster: &Cluster) -> UnixDatagram {
    use std::os::{linux::net::SocketAddrExt as _, unix::net};
    let address = net::SocketAddr::from_abstract_name(cluster.dir().to_string_lossy().as_bytes());
    let socket =
        net::UnixDatagram::bind_addr(&address.expect("the name is short")).expect("the name is free");
    socket.set_nonblocking(true).expect("the socket is open");
    UnixDatagram::from_std(socket).expect("there is a runtime")
}

/// Returns the next notification that does not only ask for more time.
async fn state_change(notifications: &UnixDatagram) -> String {
    let mut message = [0; 2048];
    let next = async {
        loop {
            let length = notifications.recv(&mut message).await.expect("the socket is open");
            if !message.starts_with(b"EXTEND_TIMEOUT_USEC=") {
                return String::from_utf8_lossy(&message[..length]).into_owned();
            }
        }
    };
    timeout(TIMEOUT, next).await.expect("systemd is notified")
}

fn without_backends(name: &str) -> Options {
    Options { backends: 0, ..options(name) }
}

fn one_node(name: &str) -> Options {
    Options { nodes: 1, balancers: 1, ..without_backends(name) }
}

#[test]
fn restarting_all_copies_at_once_fails_no_request() {
    with_cluster(without_backends("run_all_at_once"), async |cluster| {
        expect(cluster, 0, &["service", "set", "web", "--min-ready", "2"]).await;
        let old: Vec<_> = (0..4).map(|nth| Supervisor::start(cluster, &format!("old-{nth}"), &[])).collect();
        join_all(old.iter().map(|one| one.logged("ready: confirmed by 2", 1))).await;
        let (load, leader) = (Load::start(cluster, 2_000), leader(cluster).await);
        tokio::time::sleep(Duration::from_millis(500)).await;

        old.iter().for_each(|one| one.signal(Signal::SIGTERM));
        cluster.kill(&leader).await.expect("the leader is running");
        let restart = async |(nth, mut old): (usize, Supervisor)| {
            assert_eq!(old.exit_code().await, Some(0), "{}", old.log());
            let new = Supervisor::start(cluster, &format!("new-{nth}"), &[]);
            new.logged("ready: confirmed by 2", 1).await;
            (old.log(), new)
        };
        let (logs, _new): (Vec<_>, Vec<_>) =
            join_all(old.into_iter().enumerate().map(restart)).await.into_iter().unzip();
        assert!(load.finish().await.len() >= 6, "old and new copies served requests");
        assert!(
            logs.iter().all(|log| log.contains("drained: confirmed by 2") && !log.contains("warning")),
            "{logs:#?}"
        );
        assert!(logs.iter().any(|log| log.contains("waiting for minReady")), "{logs:#?}");
    });
}

#[test]
fn sighup_replaces_a_single_instance_and_survives_a_broken_one() {
    with_cluster(without_backends("run_sighup"), async |cluster| {
        let mut web = Supervisor::start(cluster, "web", &["--start-timeout", "15s"]);
        web.logged("ready: confirmed by 2", 1).await;
        let load = Load::start(cluster, 2_000);
        web.signal(Signal::SIGHUP);
        cluster.kill(&leader(cluster).await).await.expect("the leader is running");
        web.logged(": stopped", 1).await;

        fs::write(cluster.dir().join("broken"), "").expect("the directory is writable");
        web.signal(Signal::SIGHUP);
        web.logged(": stopped", 2).await;
        assert!(web.log().contains("got 503") && web.log().contains("keeps serving"), "{}", web.log());
        assert_eq!(load.finish().await.len(), 2, "{}", web.log());

        web.signal(Signal::SIGINT);
        assert_eq!(web.exit_code().await, Some(0));
        assert_eq!(client(cluster).list(None).await.expect("the registry responds").value, []);
    });
}

#[test]
fn exit_of_the_child_deregisters_it_and_sets_the_exit_code() {
    with_cluster(one_node("run_child_exits"), async |cluster| {
        let notifications = notifications(cluster);
        let quit = cluster.dir().join("quit");
        let script =
            format!("python3 {SERVER} & until [ -e {} ]; do sleep 0.05; done; exit 7", quit.display());
        let mut web =
            Supervisor::start_command(cluster, "web", &["--health-check", "TCP"], &["sh", "-c", &script]);
        assert_eq!(state_change(&notifications).await, "READY=1");
        assert!(web.log().contains("ready: confirmed by 1"), "{}", web.log());

        let instance = client(cluster).list(None).await.expect("the registry responds").value.remove(0);
        assert_eq!(instance.metadata["health-check"], "tcp");
        fs::write(quit, "").expect("the directory is writable");
        assert_eq!(web.exit_code().await, Some(7));
        assert_eq!(client(cluster).list(None).await.expect("the registry responds").value, []);
        assert!(
            std::net::TcpStream::connect((instance.host, instance.port)).is_err(),
            "the server was left running"
        );
    });
}

#[test]
fn start_ends_for_systemd_although_a_balancer_does_not_confirm() {
    with_cluster(one_node("run_overdue"), async |cluster| {
        let notifications = notifications(cluster);
        // The balancer accepts only 200.
        let script = format!("sed 's/else 200/else 302/' {SERVER} | python3");
        let flags = ["--deadline", "2s"];
        let _web = Supervisor::start_command(cluster, "web", &flags, &["sh", "-c", &script]);
        let status = state_change(&notifications).await;
        assert!(status.starts_with("STATUS=not ready: "), "{status}");
        assert_eq!(state_change(&notifications).await, "READY=1");
    });
}

#[test]
fn program_keeps_listening_for_min_drain_even_beyond_the_deadline() {
    with_cluster(one_node("run_min_drain"), async |cluster| {
        expect(cluster, 0, &["service", "set", "web", "--min-drain", "4s"]).await;
        let mut web = Supervisor::start(cluster, "web", &["--deadline", "1s"]);
        web.logged("ready: confirmed", 1).await;
        let instance = client(cluster).list(None).await.expect("the registry responds").value.remove(0);
        let began = Instant::now();
        web.signal(Signal::SIGTERM);
        let closed = async || std::net::TcpStream::connect((&*instance.host, instance.port)).err();
        eventually("the server's port is closed", TIMEOUT, closed).await;
        assert!(began.elapsed() >= Duration::from_secs(4), "{}", web.log());
        assert_eq!(web.exit_code().await, Some(0), "{}", web.log());
    });
}

#[test]
fn killing_registryctl_kills_the_whole_process_group() {
    with_cluster(one_node("run_killed"), async |cluster| {
        let script = format!("python3 {SERVER}; exit");
        let web = Supervisor::start_command(cluster, "web", &[], &["sh", "-c", &script]);
        web.logged("ready: confirmed", 1).await;
        let instance = client(cluster).list(None).await.expect("the registry responds").value.remove(0);
        web.signal(Signal::SIGKILL);
        let closed = async || std::net::TcpStream::connect((&*instance.host, instance.port)).err();
        eventually("the server's port is closed", TIMEOUT, closed).await;
    });
}

#[test]
fn child_starts_and_is_killed_after_the_grace_period_without_a_registry() {
    with_cluster(Options { balancers: 0, ..one_node("run_no_registry") }, async |cluster| {
        cluster.kill("node-1").await.expect("the node is running");
        let script = format!("trap '' TERM; exec python3 {SERVER}");
        let mut web =
            Supervisor::start_command(cluster, "web", &["--grace", "200ms"], &["sh", "-c", &script]);
        web.logged("not registered yet", 1).await;
        // A repeated signal does not cut the stop short.
        web.signal(Signal::SIGTERM);
        web.signal(Signal::SIGINT);
        assert_eq!(web.exit_code().await, Some(137));
        assert!(web.log().contains("still running 200ms after SIGTERM"), "{}", web.log());
    });
}

#[test]
fn invalid_commands_start_nothing() {
    with_cluster(Options { balancers: 0, ..one_node("run_invalid") }, async |cluster| {
        let marker = cluster.dir().join("started").display().to_string();
        let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let taken = taken.local_addr().expect("it is bound").port().to_string();
        for (flags, code, message) in [
            (&["--port", "auto", "--id", "web-1"][..], 2, "--port auto cannot be used with --id or --url"),
            (&[], 2, "the instance has no port"),
            (&["--port", "auto", "--deadline", "30"], 2, "a number with a unit"),
            (&["--port", &taken, "--host", "127.0.0.1"], 6, "another process is listening"),
        ] {
            let output =
                expect(cluster, code, &[&["run", "web"], flags, &["--", "touch", &marker]].concat()).await;
            assert!(output.contains(message), "{output}");
        }
        assert!(!Path::new(&marker).exists());
        let output = expect(cluster, 127, &["run", "web", "--port", "auto", "--", "no-such-program"]).await;
        assert!(output.contains("cannot start \"no-such-program\""), "{output}");
    });
}
