//! A host below `--root`, on a loopback address of its own, whose processes the test starts in place of systemd.

use std::{
    fs::{self, File},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use testkit::http::{self, Client};
use tokio::process::{Child, Command};

use crate::support::{EXE, TIMEOUT, eventually, fresh_dir, own_address};

/// The balancers' port, which needs no privileges.
pub const HTTP_PORT: &str = "18080";

/// The host name of the service's route.
pub const SITE: &str = "shop.example.com";

/// Runs a service from its files as the unit `flux-run@` does. The third argument is the end of its `ExecStart`.
const RUN: &str = r#"set -a; . "$1/client.env"; . "$1/services/$2.env"; REGISTRY_TOKEN_FILE=$1/services/$2.token
eval 'exec "$0" registryctl run "$2" '"$OPTIONS -- $3""#;

pub struct Machine {
    pub name: String,
    pub address: Ipv4Addr,
    pub root: PathBuf,
    /// Holds the logs and the user's configuration.
    pub home: PathBuf,
    processes: Vec<Child>,
}

/// The end of a command.
#[derive(Debug)]
pub struct Outcome {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl Machine {
    pub fn new(test: &str, name: &str) -> Machine {
        let home = fresh_dir(&format!("hosts_{test}/{name}"));
        Machine {
            name: name.to_owned(),
            address: own_address(),
            root: home.join("a root"),
            home,
            processes: Vec::new(),
        }
    }

    /// Returns the first host of a running cluster, and its invitation.
    pub async fn first(test: &str, flags: &str) -> (Machine, String) {
        let mut machine = Machine::new(test, "first");
        let invitation = machine.init(flags).await;
        machine.start_node();
        machine.await_voters(1).await;
        (machine, invitation)
    }

    /// Returns the flags that describe this host to `init` and `join`.
    pub fn flags(&self) -> String {
        format!("--name {} --address {} --http-port {HTTP_PORT}", self.name, self.address)
    }

    pub async fn init(&self, flags: &str) -> String {
        text(&self.json(&format!("init {} {flags}", self.flags())).await["invitation"])
    }

    pub async fn invite(&self, flags: &str) -> String {
        text(&self.json(&format!("invite {flags}")).await["invitation"])
    }

    pub async fn join(&self, invitation: &str) -> Outcome {
        self.ctl(&format!("join {invitation} {}", self.flags())).await
    }

    pub fn program(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("HOME", &self.home);
        command.stdin(Stdio::null()).kill_on_drop(true);
        command
    }

    /// Returns `registryctl` with the words of `line`, as a user without `--root` runs it.
    pub fn user_command(&self, line: &str) -> Command {
        let mut command = self.program(EXE);
        command.args(["registryctl", "--timeout-s", "20"]).args(line.split_whitespace());
        command
    }

    pub fn command(&self, line: &str) -> Command {
        let mut command = self.user_command("--root");
        command.arg(&self.root).args(line.split_whitespace());
        command
    }

    pub async fn ctl(&self, line: &str) -> Outcome {
        Outcome::of(&mut self.command(line)).await
    }

    pub async fn json(&self, line: &str) -> Value {
        self.ctl(&format!("-o json {line}")).await.json()
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.root.join(file)
    }

    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap_or_else(|error| panic!("{}: {file}: {error}", self.name))
    }

    pub fn log(&self, process: &str) -> String {
        fs::read_to_string(self.home.join(format!("{process}.log"))).unwrap_or_default()
    }

    /// Returns a server with its configuration file as the last argument.
    pub fn server(&self, role: &str, verb: &str) -> Command {
        let mut command = self.program(EXE);
        let file = if role == "node" { "registry-node" } else { role };
        command.args([role, verb]).arg(self.path(&format!("etc/flux/{file}.yaml")));
        // A busy machine must not cause elections.
        command.envs([
            ("REGISTRY_ELECTION_MIN_MS", "800"),
            ("REGISTRY_ELECTION_MAX_MS", "1600"),
            ("REGISTRY_BALLAST_MIB", "0"),
        ]);
        command.env("REGISTRY_AUDIT_LOG", self.home.join("audit.log")).env("BALANCER_WORKERS", "1");
        command
    }

    pub fn start_node(&mut self) {
        self.spawn("node", self.server("node", "--config"));
    }

    pub fn start_balancer(&mut self) {
        self.spawn("balancer", self.server("balancer", "--config"));
    }

    /// Installs the service `web` with a route.
    pub async fn install(&self) {
        self.install_with(&[]).await;
    }

    /// Like [`Machine::install`], with further flags.
    pub async fn install_with(&self, flags: &[&str]) {
        let mut install =
            self.command(&format!("install web --route {SITE} --version v1 --host {}", self.address));
        install.args(flags).args(["--", "python3"]);
        Outcome::of(install.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/deploys/server.py")))
            .await
            .ok();
    }

    pub fn start_service(&mut self) {
        self.start_named_service("web");
    }

    pub fn start_named_service(&mut self, name: &str) {
        let command = self.unit(name, r#"/bin/sh -c "exec $COMMAND""#);
        self.spawn(name, command);
    }

    /// Starts a service that has `--image`. Its engine is the `docker` in the directory `engine`.
    pub fn start_container_service(&mut self, name: &str, engine: &Path) {
        let mut command = self.unit(name, "$COMMAND");
        command.env("PATH", format!("{}:/usr/bin:/bin", engine.display()));
        self.spawn(name, command);
    }

    fn unit(&self, name: &str, arguments: &str) -> Command {
        let mut command = self.program("sh");
        command
            .args(["-c", RUN, EXE])
            .arg(self.path("etc/flux"))
            .args([name, arguments])
            .env("FLUX_INSTALLED", "1")
            .env("HOST", self.address.to_string());
        command
    }

    fn spawn(&mut self, name: &str, mut command: Command) {
        let log = File::options().create(true).append(true).open(self.home.join(format!("{name}.log")));
        let child = command.stdout(Stdio::null()).stderr(log.expect("the directory is writable")).spawn();
        self.processes.push(child.expect("the program runs"));
    }

    /// Kills all processes, as a power cut does.
    pub async fn kill(&mut self) {
        for mut process in self.processes.drain(..) {
            process.kill().await.expect("the process is our child");
        }
    }

    /// Kills the process that was started last.
    pub async fn kill_last(&mut self) {
        self.processes.pop().expect("a process runs").kill().await.expect("the process is our child");
    }

    /// Sends SIGTERM to the process that was started last, and waits for its exit.
    pub async fn stop_last(&mut self) {
        let mut process = self.processes.pop().expect("a process runs");
        let pid = process.id().expect("it is running").cast_signed();
        kill(Pid::from_raw(pid), Signal::SIGTERM).expect("the process is our child");
        process.wait().await.expect("the process is our child");
    }

    /// Returns the state of each host's node.
    pub async fn nodes(&self) -> Result<Vec<String>, String> {
        let list = self.ctl("-o json hosts").await;
        let hosts =
            serde_json::from_str::<Value>(&list.out).map_err(|_| format!("{list:?}"))?["hosts"].take();
        Ok(hosts
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|host| host["node_state"].as_str().map(str::to_owned))
            .collect())
    }

    pub async fn await_nodes(&self, expected: &[&str]) {
        let check = async || {
            self.nodes()
                .await
                .and_then(|nodes| if nodes == expected { Ok(()) } else { Err(format!("{nodes:?}")) })
        };
        eventually(&format!("the nodes are {expected:?}"), 2 * TIMEOUT, check).await;
    }

    pub async fn await_voters(&self, count: usize) {
        self.await_nodes(&vec!["voter"; count]).await;
    }
}

impl Outcome {
    pub async fn of(command: &mut Command) -> Outcome {
        let output = tokio::time::timeout(3 * TIMEOUT, command.output())
            .await
            .expect("the command ends")
            .expect("it runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Outcome {
            code: output.status.code().unwrap_or(-1),
            out: text(&output.stdout),
            err: text(&output.stderr),
        }
    }

    #[track_caller]
    pub fn ok(self) -> Outcome {
        assert_eq!(self.code, 0, "{self:#?}");
        self
    }

    #[track_caller]
    pub fn json(self) -> Value {
        serde_json::from_str(&self.ok().out).expect("the output is JSON")
    }

    #[track_caller]
    pub fn fails(self, code: i32, message: &str) {
        assert!(
            self.code == code && self.err.contains(message),
            "expected {code} and {message:?}: {self:#?}"
        );
    }
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("{value} is not text")).to_owned()
}

/// Requests the service's page from the balancer at `address`.
pub async fn get(address: Ipv4Addr) -> Result<(), String> {
    let request = http::request("GET", &format!("http://{address}:{HTTP_PORT}/"), &[("host", SITE)], "");
    match Client::new(false).try_send(request, Duration::from_secs(20)).await {
        Ok(reply) if reply.status == 200 => Ok(()),
        Ok(reply) => Err(format!("{address}: {} {}", reply.status, reply.text())),
        Err(error) => Err(format!("{address}: {error:#}")),
    }
}

/// Returns the paths and contents of all files below `dir`.
pub fn files(dir: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let contents = |path: PathBuf| {
        if path.is_dir() { files(&path) } else { vec![(path.clone(), fs::read(path).unwrap_or_default())] }
    };
    let mut found: Vec<_> = paths.flat_map(contents).collect();
    found.sort();
    found
}
