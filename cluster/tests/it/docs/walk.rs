//! Runs the walk-throughs of the README and of the local cluster's guide against real processes, and compares the output.
//!
//! The cluster runs on free ports of its own loopback address. Addresses are translated from the documented ones to
//! the actual ones in commands, and back in output.

use std::{
    fs::File,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Stdio,
    time::Duration,
};

use cluster::{Cluster, Kind, internal::CLIENT_VARIABLES};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use regex::Regex;
use tokio::{
    process::{Child, Command},
    sync::Mutex,
    task::JoinHandle,
};
use tokio_util::sync::CancellationToken;

use super::{
    free_addresses, is_installed,
    markdown::{Block, Page},
};
use crate::support::{EXE, TIMEOUT, eventually, fresh_dir, leader, own_address, rest_urls, run};

/// Starting a cluster waits for several things in turn, each of which can be slow on a busy machine.
const COMMAND_TIMEOUT: Duration = TIMEOUT.saturating_mul(3);

/// The documented client port and second port (gRPC, admin or metrics) of each process.
const DOCUMENTED_PORTS: [(&str, [u16; 2]); 8] = [
    ("node-1", [8081, 9091]),
    ("node-2", [8181, 9191]),
    ("node-3", [8281, 9291]),
    ("lb-1", [8080, 8060]),
    ("lb-2", [8070, 8061]),
    ("backend-1", [8082, 9092]),
    ("backend-2", [8083, 9093]),
    ("backend-3", [8084, 9094]),
];

/// The documented port of the server that the reader starts and registers.
const SERVER_PORT: u16 = 9000;

/// Patterns for the parts of the output that differ between runs, with their replacements.
const VARIABLE_PARTS: [(&str, &str); 6] = [
    (r"\d+ of \d+", "N of N"),
    (r"requests: [1-9]\d*", "requests: N"),
    (r"^node-\d killed$", "NODE killed"),
    (r" \d+ ms ", " N ms "),
    (r"^(node-\d) (leader|follower) \d+ (.*) revision \d+$", "$1 ROLE PID $3 revision N"),
    (r" up \d+ http", " up PID http"),
];

/// [`super::by_hand`] runs what follows the first transcript.
#[test]
fn readme_walk_works() {
    if !is_installed("curl") {
        return;
    }
    let readme = Page::read("README.md");
    let mut first_commands = readme.blocks("sh").flat_map(|block| block.text.lines());
    let up =
        first_commands.find(|line| line.starts_with("cargo cluster")).expect("the README starts a cluster");
    let up = up.split('#').next().unwrap_or(up);
    let steps = readme.blocks("console").next().expect("the README sends a request").transcript();
    run(walk("readme", up, &steps, "node-1"));
}

#[test]
fn local_cluster_walk_works() {
    guide_walk("node-1");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "system tier")]
fn local_cluster_walk_works_with_the_other_nodes_as_leader() {
    guide_walk("node-2");
    guide_walk("node-3");
}

fn guide_walk(first_leader: &str) {
    if !is_installed("curl") {
        return;
    }
    let guide = Page::read("docs/guides/local-cluster.md");
    let steps: Vec<_> = guide.blocks("console").flat_map(Block::transcript).collect();
    for expected in ["cargo cluster deploy", "cargo cluster kill leader"] {
        assert!(steps.iter().any(|(command, _)| command == expected), "{steps:?}");
    }
    run(walk("guide", "cargo cluster up", &steps, first_leader));
}

async fn walk(name: &str, up: &str, steps: &[(String, String)], first_leader: &str) {
    // Two unoptimised clusters under load can starve each other on a small machine.
    static ONE_AT_A_TIME: Mutex<()> = Mutex::const_new(());
    let _turn = ONE_AT_A_TIME.lock().await;
    let mut terminal = Terminal::new(&format!("docs_walk_{name}_{first_leader}"));
    let (cluster, up) = terminal.start_cluster(up).await;
    transfer_leadership(&cluster, first_leader).await;
    for (command, shown) in steps {
        let output = terminal.execute(command).await;
        assert!(
            is_shown(&output, shown),
            "`{command}` with leader {first_leader} printed:\n{output}\nThe page shows:\n{shown}"
        );
    }
    assert!(terminal.background.is_none(), "the walk leaves a process running");
    let exit = tokio::time::timeout(TIMEOUT, up).await.expect("the walk ends by stopping the cluster");
    assert!(exit.expect("the task does not panic"), "`up` failed");
}

async fn transfer_leadership(cluster: &Cluster, node: &str) {
    let endpoints = rest_urls(cluster).into_values().collect::<Vec<_>>().join(",");
    eventually("leadership is transferred", TIMEOUT, async || {
        if leader(cluster).await == node {
            return Some(());
        }
        if let Err(error) = registryctl(&endpoints, &["cluster", "transfer", node]).await {
            println!("retrying the transfer: {error}");
        }
        None
    })
    .await;
}

/// Runs `registryctl` in this process. Returns its standard output, or its standard error if it fails.
async fn registryctl(endpoints: &str, args: &[&str]) -> Result<String, String> {
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let args = [&["registryctl", "--endpoints", endpoints], args].concat();
    match Box::pin(flux::cli::run(args, &mut stdout, &mut stderr, CancellationToken::new())).await {
        0 => Ok(String::from_utf8_lossy(&stdout).into_owned()),
        _ => Err(String::from_utf8_lossy(&stderr).into_owned()),
    }
}

/// Returns whether `output` has the lines of `shown`, in which three dots stand for any text within a line.
/// On a line of their own, they stand for any lines.
pub(super) fn is_shown(output: &str, shown: &str) -> bool {
    let pattern = regex::escape(&normalise(shown).join("\n"));
    let pattern = pattern.replace(r"\.\.\.", ".*").replace("\n.*\n", "\n(?s:.*)\n");
    Regex::new(&format!("^{pattern}$")).expect("the pattern is valid").is_match(&normalise(output).join("\n"))
}

#[test]
fn only_dots_and_variable_parts_may_differ() {
    assert!(is_shown("{a,b}\nrequests: 7,  failed: 0", "{a,...}\nrequests: 12, failed: 0\n"));
    assert!(is_shown("a\nb\nc\nd", "a\n...\nd"));
    for (output, shown) in [
        ("requests: 7, failed: 1", "requests: 7, failed: 0"),
        ("requests: 0, failed: 0", "requests: 7, failed: 0"),
        ("{b,a}", "{a,...}"),
        ("a\nb", "a..."),
        ("a", ""),
    ] {
        assert!(!is_shown(output, shown), "{output:?} passed as {shown:?}");
    }
}

/// Returns the lines of `output` with single spaces between columns, and with [`VARIABLE_PARTS`] replaced.
fn normalise(output: &str) -> Vec<String> {
    let mut lines: Vec<String> =
        output.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    for (pattern, replacement) in VARIABLE_PARTS {
        let pattern = Regex::new(pattern).expect("the pattern is valid");
        for line in &mut lines {
            *line = pattern.replace_all(line, replacement).into_owned();
        }
    }
    lines
}

/// The reader's shell.
struct Terminal {
    /// The working and temporary directory. `cluster` also records the most recent cluster here.
    home: PathBuf,
    /// The address that stands for 127.0.0.1.
    host: Ipv4Addr,
    /// The command that was started with `&`.
    background: Option<Child>,
    /// Pairs of a documented and an actual address, as they appear in URLs, instance ids and flags.
    addresses: Vec<(String, String)>,
}

impl Terminal {
    fn new(name: &str) -> Terminal {
        Terminal { home: fresh_dir(name), host: own_address(), background: None, addresses: Vec::new() }
    }

    /// Runs `up` until it has printed its summary. The returned task yields whether it exited successfully.
    async fn start_cluster(&mut self, up: &str) -> (Cluster, JoinHandle<bool>) {
        let summary = self.home.join("up.txt");
        let mut up = self
            .shell(&format!("{up} --host {} --free-ports", self.host))
            .stdout(File::create(&summary).expect("the directory is writable"))
            .stderr(File::create(self.home.join("up.log")).expect("the directory is writable"))
            .spawn()
            .expect("sh runs");
        let dir = eventually("`up` prints the cluster's directory", COMMAND_TIMEOUT, async || {
            assert_eq!(up.try_wait().expect("`up` is our child"), None, "`up` exited early; see up.log");
            let text = std::fs::read_to_string(&summary).expect("the file exists");
            let (dir, _) =
                text[text.find(self.home.to_str().expect("the path is UTF-8"))?..].split_once('\n')?;
            Some(PathBuf::from(dir))
        })
        .await;
        let cluster = Cluster::open(&dir).expect("the cluster is running");
        self.map_addresses(&cluster);
        (cluster, tokio::spawn(async move { up.wait().await.is_ok_and(|status| status.success()) }))
    }

    fn map_addresses(&mut self, cluster: &Cluster) {
        for (name, ports) in DOCUMENTED_PORTS {
            let urls = match cluster.spec(name).expect("the process exists").kind {
                Kind::Node { rest, grpc, .. } => [rest, grpc],
                Kind::Balancer { http, admin } => [http, admin],
                Kind::Backend { url, metrics, .. } => [url, metrics],
            };
            for (port, url) in ports.into_iter().zip(urls) {
                self.map_port(port, url.trim_start_matches("http://"));
            }
        }
        let [server] = free_addresses(self.host);
        self.map_port(SERVER_PORT, &server.to_string());
        let flags = format!("--host {} --port {}", server.ip(), server.port());
        self.addresses.push((format!("--port {SERVER_PORT}"), flags));
    }

    fn map_port(&mut self, documented: u16, actual: &str) {
        self.addresses.push((format!("127.0.0.1:{documented}"), actual.to_owned()));
        self.addresses.push((format!("127.0.0.1-{documented}"), actual.replace(':', "-")));
    }

    /// Runs one documented command, which must succeed. Returns its output with the documented addresses.
    async fn execute(&mut self, documented: &str) -> String {
        let line = self.to_actual(&documented.replace("cargo registryctl", "cargo cluster registryctl"));
        assert!(!line.contains("127.0.0.1"), "`{documented}` uses an address outside of the cluster");
        let output = if let Some(command) = line.strip_suffix(" &") {
            assert!(self.background.is_none(), "`kill $!` stops only one background command");
            self.background = Some(self.shell(command).spawn().expect("sh runs"));
            String::new()
        } else if line == "kill $!" {
            self.stop_background().await;
            String::new()
        } else {
            self.stdout(&line).await
        };
        let output =
            self.addresses.iter().fold(output, |text, (documented, actual)| text.replace(actual, documented));
        if !line.ends_with("| sort") {
            return output;
        }
        // The actual ports may have another order than the documented ones.
        let mut lines = Vec::from_iter(output.lines());
        lines.sort_unstable();
        lines.join("\n")
    }

    async fn stop_background(&mut self) {
        let mut child = self.background.take().expect("a command runs in the background");
        assert_eq!(child.try_wait().expect("it is our child"), None, "the background command exited early");
        let pid = child.id().expect("it is running").cast_signed();
        kill(Pid::from_raw(pid), Signal::SIGTERM).expect("it is our child");
        let exit = tokio::time::timeout(TIMEOUT, child.wait()).await;
        exit.expect("the background command exits on SIGTERM").expect("it is our child");
    }

    fn to_actual(&self, text: &str) -> String {
        self.addresses
            .iter()
            .fold(text.to_owned(), |text, (documented, actual)| text.replace(documented, actual))
    }

    async fn stdout(&self, line: &str) -> String {
        let output = tokio::time::timeout(COMMAND_TIMEOUT, self.shell(line).output()).await;
        let output = output.unwrap_or_else(|_| panic!("`{line}` timed out")).expect("sh runs");
        assert!(output.status.success(), "`{line}` failed: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).expect("the output is UTF-8")
    }

    /// Prepares `line` for `sh`, with the binary under test in place of `cargo cluster`.
    fn shell(&self, line: &str) -> Command {
        // With `exec`, dropping the child kills the command itself.
        let line = format!("exec {}", line.replace("cargo cluster", "\"$CLUSTER\""));
        let mut command = Command::new("sh");
        command.args(["-c", &line]).current_dir(&self.home).stdin(Stdio::null()).kill_on_drop(true);
        command.env("CLUSTER", EXE).env("no_proxy", "*");
        command.env("XDG_RUNTIME_DIR", &self.home).env("TMPDIR", &self.home);
        // `registryctl` must find the walk's cluster, and never one that the developer uses.
        command.env("XDG_CONFIG_HOME", &self.home);
        for name in CLIENT_VARIABLES.into_iter().chain(["REGISTRY_ENDPOINTS", "REGISTRY_CONTEXT"]) {
            command.env_remove(name);
        }
        if Path::new("/etc/flux/host.json").exists() {
            let nodes = "http://127.0.0.1:8081,http://127.0.0.1:8181,http://127.0.0.1:8281";
            command.env("REGISTRY_ENDPOINTS", self.to_actual(nodes));
        }
        command
    }
}
