//! `registryctl run` as a supervisor of real processes. The tests with balancers are in `cluster`.

#[cfg(feature = "system-tests")]
mod containers;
#[cfg(feature = "system-tests")]
mod grace;
#[cfg(feature = "system-tests")]
mod handovers;
mod health;
mod output;
mod processes;
#[cfg(feature = "system-tests")]
mod reloads;
#[cfg(feature = "system-tests")]
mod restarts;
mod stops;
#[cfg(feature = "system-tests")]
mod terminal;
#[cfg(feature = "system-tests")]
mod variables;
mod versions;

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::DEADLINE;
use crate::fake::{Catalog, Node};

/// The start of a Python program. `note` adds a line to the file of events, and `serve` listens on `$PORT`.
const PRELUDE: &str = r#"
import http.server, os, signal, subprocess, sys, threading, time
signal.alarm(60)
def note(text):
    with open(os.environ["EVENTS"], "a") as file:
        file.write(f"{text}\n")
def serve(health=lambda request: 200, port=None, wrap=lambda socket: socket):
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(health(self))
            self.end_headers()
        def log_message(self, *_):
            pass
    server = http.server.ThreadingHTTPServer(("127.0.0.1", port or int(os.environ["PORT"])), Handler)
    server.socket = wrap(server.socket)
    server.serve_forever()
"#;

/// A directory, a registry, and one `registryctl run web`.
struct Rig {
    dir: tempfile::TempDir,
    catalog: Catalog,
    node: Node,
    process: Option<Child>,
}

impl Rig {
    async fn new() -> Rig {
        let catalog = Catalog::new("c1");
        let node = Node::start(&catalog).await;
        Rig { dir: tempfile::tempdir().expect("a directory"), catalog, node, process: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().expect("a parent")).expect("a directory");
        fs::write(self.path(name), text).expect("the directory is writable");
    }

    fn python(&self, name: &str, code: &str) {
        self.write(name, &format!("{PRELUDE}{code}\n"));
    }

    /// Prepares a shell script, in which `$RUN` is the command up to its own flags.
    fn shell(&self, script: &str) -> Command {
        let program = env!("CARGO_BIN_EXE_registryctl");
        let mut command = Command::new("sh");
        command.args(["-c", script]).current_dir(self.dir.path()).kill_on_drop(true);
        command.env("RUN", format!("{program} run web --host 127.0.0.1 --port auto")).env("CTL", program);
        command.env("REGISTRY_ENDPOINTS", self.node.url()).env("EVENTS", self.path("events"));
        command.env_remove("NOTIFY_SOCKET").stdin(Stdio::null());
        command
    }

    /// Starts `script`, which must execute `$RUN`, without the terminal that the tests may have.
    fn start(&mut self, script: &str) {
        self.write("start.sh", script);
        self.spawn(self.shell("exec setsid sh start.sh"));
    }

    fn spawn(&mut self, mut command: Command) {
        let log = File::create(self.path("log")).expect("the directory is writable");
        self.process = Some(command.stderr(log).spawn().expect("the shell starts"));
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.process.as_ref().and_then(Child::id).expect("it is running").cast_signed())
    }

    fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).expect("the process exists");
    }

    async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let end = Instant::now() + DEADLINE;
        while !holds() {
            assert!(
                Instant::now() < end,
                "timed out waiting for {what}:\n{}{}",
                self.read("log"),
                self.read("events")
            );
            sleep(Duration::from_millis(20)).await;
        }
    }

    async fn logged(&self, text: &str) {
        self.until(text, || self.read("log").contains(text)).await;
    }

    async fn ready(&self) {
        self.logged(": ready:").await;
    }

    /// Waits for an event that starts with `name`, and returns the rest of its line.
    async fn noted(&self, name: &str) -> String {
        let find =
            || self.read("events").lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned()));
        self.until(name, || find().is_some()).await;
        find().expect("it was just found")
    }

    async fn exit_code(&mut self) -> Option<i32> {
        let exit =
            tokio::time::timeout(DEADLINE, self.process.as_mut().expect("it was started").wait()).await;
        exit.unwrap_or_else(|_| panic!("still running: {}", self.read("log"))).expect("it is a child").code()
    }

    /// Sends SIGTERM, and expects a clean stop.
    async fn stop(&mut self) {
        self.signal(Signal::SIGTERM);
        assert_eq!(self.exit_code().await, Some(0), "{}", self.read("log"));
    }
}

fn is_running(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}
