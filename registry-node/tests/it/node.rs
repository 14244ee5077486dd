//! Starts node processes on free local ports, waits until they are ready, and kills them when the test ends.

use std::fs::File;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use registry_catalog::lineage::Position;
use serde_json::Value;
use tempfile::TempDir;
use testkit::middlebox::Middlebox;
pub use testkit::ports::{free_ports, host};
pub use testkit::wait::{TIMEOUT as TEST_TIMEOUT, until};
use tokio::sync::{Mutex, MutexGuard};

use super::wire;

/// Serializes CPU-heavy tests, which would starve each other on two cores. Other tests mostly wait and run in parallel.
static TURN: Mutex<()> = Mutex::const_new(());

/// Takes the lock for tests that generate heavy load or measure memory. Call it once, before starting anything, and
/// hold the guard until the test ends.
pub async fn turn() -> MutexGuard<'static, ()> {
    TURN.lock().await
}

/// A node process and the arguments needed to restart it.
pub struct Node {
    /// `http://HOST:PORT`.
    pub rest: String,
    /// `http://HOST:PORT`.
    pub grpc: String,
    /// Environment variables for the next start.
    pub variables: Vec<(&'static str, String)>,
    args: Vec<String>,
    log: PathBuf,
    process: Option<Child>,
}

/// Nodes 1..=N, and a directory for each.
pub struct Cluster {
    pub nodes: Vec<Node>,
    _dir: TempDir,
}

impl Cluster {
    /// Starts `count` nodes with the extra `flags`, and waits until all are ready.
    pub async fn start(count: usize, flags: &[&str]) -> Cluster {
        Self::start_on(None, count, flags).await
    }

    /// Like [`Cluster::start`], with the data directories in `data`. Logs stay in a temporary directory.
    pub async fn start_on(data: Option<&Path>, count: usize, flags: &[&str]) -> Cluster {
        Self::start_with(data, count, |_, _| flags.iter().map(|flag| (*flag).to_owned()).collect()).await
    }

    /// Like [`Cluster::start`], with a proxy from each node to each peer. Returns the proxies of each node.
    pub async fn start_linked(count: usize) -> (Cluster, Vec<Vec<Middlebox>>) {
        let mut links = Vec::new();
        let cluster = Self::start_with(None, count, |from, peers| {
            let link = |to: usize| {
                let link =
                    Middlebox::at((Ipv4Addr::LOCALHOST, 0).into(), peers[to].parse().expect("an address"));
                (format!("{}={}", to + 1, link.address), link)
            };
            let (overrides, mine): (Vec<_>, Vec<_>) = (0..count).filter(|to| *to != from).map(link).unzip();
            links.push(mine);
            vec!["--peer-override".to_owned(), overrides.join(",")]
        })
        .await;
        (cluster, links)
    }

    /// Returns `count` nodes that are not started yet. `flags` receives each node's id.
    pub fn prepare(count: usize, mut flags: impl FnMut(u64) -> Vec<String>) -> Cluster {
        Self::prepare_with(None, count, |index, _| flags(index as u64 + 1))
    }

    async fn start_with(
        data: Option<&Path>,
        count: usize,
        flags: impl FnMut(usize, &[String]) -> Vec<String>,
    ) -> Cluster {
        let mut cluster = Self::prepare_with(data, count, flags);
        cluster.nodes.iter_mut().for_each(Node::spawn);
        cluster.wait_ready().await;
        cluster
    }

    /// Like [`Cluster::prepare`], with the data directories in `data`. `flags` receives each node's index and all peer ports.
    pub fn prepare_with(
        data: Option<&Path>,
        count: usize,
        mut flags: impl FnMut(usize, &[String]) -> Vec<String>,
    ) -> Cluster {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (host, ports) = (host(), free_ports(3 * count));
        let peers: Vec<String> = (0..count).map(|index| format!("{host}:{}", ports[3 * index + 2])).collect();
        let members: Vec<String> =
            peers.iter().enumerate().map(|(index, peer)| format!("{}={peer}", index + 1)).collect();
        let node = |index: usize| {
            let (rest, grpc) = (ports[3 * index], ports[3 * index + 1]);
            let mut args = vec!["--id".to_owned(), (index + 1).to_string()];
            let path = data.unwrap_or(dir.path()).join(format!("node-{}", index + 1));
            args.extend(["--dir".to_owned(), path.display().to_string()]);
            args.extend(["--rest".to_owned(), format!("{host}:{rest}")]);
            args.extend(["--grpc".to_owned(), format!("{host}:{grpc}")]);
            args.extend([
                "--peer".to_owned(),
                peers[index].clone(),
                "--members".to_owned(),
                members.join(","),
            ]);
            args.extend(flags(index, &peers));
            let log = dir.path().join(format!("node-{}.log", index + 1));
            let (rest, grpc) = (format!("http://{host}:{rest}"), format!("http://{host}:{grpc}"));
            Node { rest, grpc, variables: Vec::new(), args, log, process: None }
        };
        Cluster { nodes: (0..count).map(node).collect(), _dir: dir }
    }

    /// Starts another node with `--join` and returns its index. The node is not yet a member.
    pub fn join(&mut self, id: u64) -> usize {
        self.join_through(0, id)
    }

    /// Like [`Cluster::join`], through the running node at index `through`.
    pub fn join_through(&mut self, through: usize, id: u64) -> usize {
        self.add(through, id, &[])
    }

    /// Like [`Cluster::join`], with the extra `flags`.
    pub fn join_with(&mut self, id: u64, flags: &[String]) -> usize {
        self.add(0, id, flags)
    }

    fn add(&mut self, through: usize, id: u64, flags: &[String]) -> usize {
        let ports = free_ports(3);
        let [rest, grpc, peer] = [0, 1, 2].map(|index| format!("{}:{}", host(), ports[index]));
        let path = self._dir.path().join(format!("node-{id}"));
        let through = self.nodes[through].peer().trim_start_matches("http://").to_owned();
        let args =
            ["--id", &id.to_string(), "--dir", &path.display().to_string(), "--rest", &rest, "--grpc", &grpc];
        let args = args.into_iter().chain(["--peer", &peer, "--join", &through]).map(str::to_owned);
        let args = args.chain(flags.iter().cloned()).collect();
        let log = path.with_extension("log");
        let mut node = Node {
            rest: format!("http://{rest}"),
            grpc: format!("http://{grpc}"),
            variables: Vec::new(),
            args,
            log,
            process: None,
        };
        node.spawn();
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Waits until every running node answers linearizable reads.
    pub async fn wait_ready(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.process.is_some()) {
            node.wait_ready().await;
        }
    }

    /// Returns the REST URLs of the running nodes.
    pub fn running(&self) -> Vec<String> {
        self.nodes.iter().filter(|node| node.process.is_some()).map(|node| node.rest.clone()).collect()
    }

    /// Returns the leader's index once all running nodes agree on a running leader.
    pub async fn leader(&mut self) -> usize {
        until("the nodes agree on a leader", async || {
            let mut leaders = Vec::new();
            for node in self.nodes.iter().filter(|node| node.process.is_some()) {
                leaders.push(node.leader().await);
            }
            let leads = |node: &Node| {
                node.process.is_some() && leaders.iter().all(|leader| leader.as_ref() == Some(&node.rest))
            };
            self.nodes.iter().position(leads).ok_or_else(|| format!("{leaders:?}"))
        })
        .await
    }

    /// Returns the index of a follower.
    pub async fn follower(&mut self) -> usize {
        (self.leader().await + 1) % self.nodes.len()
    }
}

impl Node {
    /// Starts the process, appending to its log file.
    pub fn spawn(&mut self) {
        let log = File::options().create(true).append(true).open(&self.log).expect("the log can be written");
        self.spawn_logging_to(log);
    }

    /// Starts the process with `log` as its stderr.
    pub fn spawn_logging_to(&mut self, log: impl Into<Stdio>) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_registry-node"));
        command
            .args(&self.args)
            .envs(self.variables.clone())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        self.process = Some(command.spawn().expect("the binary starts"));
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            process.kill().expect("the process is our child");
            process.wait().expect("the process is our child");
        }
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        self.signal(Signal::SIGTERM);
    }

    /// Sends SIGHUP.
    pub fn hang_up(&self) {
        self.signal(Signal::SIGHUP);
    }

    /// Suspends the process with SIGSTOP. Its sockets stay open.
    pub fn pause(&self) {
        self.signal(Signal::SIGSTOP);
        // On a busy machine, threads can still serve requests for a while after the signal has been sent.
        let stopped = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        waitid(Id::Pid(self.process_id()), stopped).expect("the process is our child");
    }

    /// Resumes a suspended process.
    pub fn resume(&self) {
        self.signal(Signal::SIGCONT);
    }

    /// Sends `signal`.
    pub fn signal(&self, signal: Signal) {
        nix::sys::signal::kill(self.process_id(), signal).expect("the process is our child");
    }

    fn process_id(&self) -> Pid {
        let pid = self.process.as_ref().expect("the node should be running").id();
        Pid::from_raw(i32::try_from(pid).expect("a pid"))
    }

    /// Sends SIGTERM, waits for the process to exit, and returns its exit code.
    pub async fn stop(&mut self) -> Option<i32> {
        self.terminate();
        let code = self.exit_code().await;
        self.process = None;
        code
    }

    /// Restarts the node with additional flags and waits until it is ready. A `--name=value` flag replaces an earlier
    /// one.
    pub async fn restart_with(&mut self, flags: &[&str]) {
        self.stop().await;
        let names: Vec<&str> =
            flags.iter().filter_map(|flag| flag.split_once('=')).map(|(name, _)| name).collect();
        self.args.retain(|arg| !names.iter().any(|name| arg.split('=').next() == Some(name)));
        self.args.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self.spawn();
        self.wait_ready().await;
    }

    /// Sets or removes a flag for the next start.
    pub fn set_flag(&mut self, flag: &str, value: Option<&str>) {
        if let Some(at) = self.args.iter().position(|arg| arg == flag) {
            self.args.drain(at..at + 2);
        }
        self.args.extend(value.into_iter().flat_map(|value| [flag.to_owned(), value.to_owned()]));
    }

    /// Changes all listen addresses for the next start.
    pub fn move_to_new_ports(&mut self) {
        let addresses: Vec<String> = free_ports(3).iter().map(|port| format!("{}:{port}", host())).collect();
        for (flag, address) in ["--rest", "--grpc", "--peer"].into_iter().zip(&addresses) {
            self.set_flag(flag, Some(address));
        }
        (self.rest, self.grpc) = (format!("http://{}", addresses[0]), format!("http://{}", addresses[1]));
    }

    /// Returns the data directory.
    pub fn dir(&self) -> PathBuf {
        let flag = self.args.iter().position(|arg| arg == "--dir").expect("every node has a --dir flag");
        PathBuf::from(&self.args[flag + 1])
    }

    /// Waits until the node serves linearizable reads. Panics with its log if it does not.
    pub async fn wait_ready(&mut self) {
        let exited = self.ready_or_exit().await;
        assert!(exited.is_none(), "exit code {exited:?}: {}", self.log());
    }

    /// Deletes the data directory. The node must be stopped.
    pub fn wipe(&self) {
        std::fs::remove_dir_all(self.dir()).expect("the data directory should exist");
    }

    /// Waits until the node is ready and returns `None`, or until it exits and returns its exit code.
    pub async fn ready_or_exit(&mut self) -> Option<Option<i32>> {
        until("the node is ready or has exited", async || {
            if self.is_ready().await { Some(None) } else { self.exited().map(Some) }
        })
        .await
    }

    /// Waits for the process to exit and returns its exit code.
    pub async fn exit_code(&mut self) -> Option<i32> {
        until("the node exits", async || self.exited()).await
    }

    fn exited(&mut self) -> Option<Option<i32>> {
        let process = self.process.as_mut().expect("the node should have been started");
        Some(process.try_wait().expect("the process is our child")?.code())
    }

    /// Returns the contents of the log file.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Waits until the log contains `text`.
    pub async fn until_logged(&self, text: &str) {
        until(text, async || self.log().contains(text)).await;
    }

    /// Waits until the node has applied the random id of a leadership, which is the last entry that a new cluster writes by
    /// itself. The entry that raises the feature level begins leadership 1, so that one has the number 2.
    pub async fn until_idle(&self) {
        let url = format!("{}/v1/watch?service=none&history=none", self.rest);
        let leadership = async || {
            let response = wire::call("GET", &url, "").await.json();
            Some(Position::parse(response["history"].as_str()?.rsplit_once('.')?.1)?.leadership)
        };
        until("the node has the leadership's random id", async || leadership().await >= Some(2)).await;
    }

    /// Returns the resident set size in bytes.
    pub fn resident_bytes(&self) -> usize {
        let pid = self.process.as_ref().expect("the node should be running").id();
        let statm =
            std::fs::read_to_string(format!("/proc/{pid}/statm")).expect("the node should be running");
        let pages: usize = statm.split(' ').nth(1).expect("the second field").parse().expect("a number");
        pages * 4096
    }

    /// Lets the node's address space grow by at most `bytes`.
    pub fn cap_memory_growth(&self, bytes: usize) {
        let pid = self.process.as_ref().expect("the node should be running").id();
        let statm =
            std::fs::read_to_string(format!("/proc/{pid}/statm")).expect("the node should be running");
        let pages: usize = statm.split(' ').next().expect("the first field").parse().expect("a number");
        let arguments = [format!("--pid={pid}"), format!("--as={}", pages * 4096 + bytes)];
        assert!(Command::new("prlimit").args(arguments).status().expect("prlimit is installed").success());
    }

    /// Returns the peer URL, `http://HOST:PORT`.
    pub fn peer(&self) -> String {
        let flag = self.args.iter().position(|arg| arg == "--peer").expect("every node has a --peer flag");
        format!("http://{}", self.args[flag + 1])
    }

    async fn is_ready(&self) -> bool {
        wire::try_call("GET", &format!("{}/readyz", self.rest), "")
            .await
            .is_ok_and(|reply| reply.status == 200)
    }

    /// Returns the leader's REST URL according to this node.
    async fn leader(&self) -> Option<String> {
        let reply = wire::try_call("GET", &format!("{}/v1/status", self.rest), "").await.ok()?;
        let leader = reply.json()["header"]["leader"]["rest"].clone();
        if let Value::String(leader) = leader { Some(leader) } else { None }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- {}\n{}", self.log.display(), self.log());
        }
        self.kill();
    }
}
