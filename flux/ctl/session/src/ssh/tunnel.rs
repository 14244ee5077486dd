//! Carries a client's connections to the nodes through SSH.
//!
//! A command logs in to each host at most once, because firewalls limit the rate of logins. That `ssh` is a control master, and
//! each connection is an `ssh -W` that shares it. All of them end with their standard input, even if this process is killed.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use flux_client::internal::{Duplex, Tunnel};
use flux_input::command;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::Destinations;

const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// A login that is pending for this long may be why a command has failed.
const SLOW_LOGIN: Duration = Duration::from_secs(3);
/// The least time between two logins to one host. Frequent failures could get this machine banned.
const LOGIN_INTERVAL: Duration = Duration::from_secs(15);

/// The line that the host echoes once the login is complete.
const PROBE: &str = "flux-tunnel\n";
/// The most that is read of what a login script prints, and of the messages of `ssh`.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// The tunnel of one command. Clones share it.
#[derive(Clone, Debug)]
pub struct SshTunnel {
    destinations: Arc<Destinations>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// The last login to each destination.
    logins: BTreeMap<String, Login>,
    processes: Vec<Child>,
    is_closed: bool,
}

#[derive(Debug)]
struct Login {
    began: Instant,
    /// The standard error of its `ssh`.
    messages: File,
    master: Shared<BoxFuture<'static, Option<Master>>>,
}

#[derive(Clone, Debug)]
enum Master {
    /// The user's configuration shares connections, and has one open.
    Users,
    /// The directory of the socket.
    Own(Arc<TempDir>),
}

impl SshTunnel {
    /// Returns `None` without destinations. No process starts before a connection needs it.
    pub fn new(destinations: Destinations) -> Option<SshTunnel> {
        (!destinations.is_empty())
            .then(|| SshTunnel { destinations: Arc::new(destinations), state: Arc::default() })
    }

    /// Returns the hosts' destinations.
    pub fn destinations(&self) -> &Destinations {
        &self.destinations
    }

    /// Describes each login that has failed, and each host that refuses to forward connections.
    pub fn failures(&self) -> Vec<String> {
        let describe = |(destination, login): (&String, &Login)| {
            let mut bytes = vec![0; OUTPUT_BYTES_MAX];
            let length = login.messages.read_at(&mut bytes, 0).unwrap_or(0);
            let messages = String::from_utf8_lossy(&bytes[..length]);
            match login.master.peek() {
                None => (login.began.elapsed() >= SLOW_LOGIN).then(|| format!("the SSH login to {destination} has not completed")),
                Some(None) => Some(format!(
                    "cannot log in to {destination}: {}; `{ssh}` must work without a prompt",
                    messages.lines().last().unwrap_or("no response").trim_end_matches(['.', '\r']),
                    ssh = command!("ssh {}", destination),
                )),
                Some(Some(_)) => messages
                    .contains("administratively prohibited")
                    .then(|| format!("{destination} refuses to forward connections; set `AllowTcpForwarding local` for its sshd")),
            }
        };
        self.state().logins.iter().filter_map(describe).collect()
    }

    /// Returns the remedy for a call that has reached no node, if SSH is the cause at every host that was tried.
    pub fn remedy(&self) -> Option<&'static str> {
        let failures = self.failures().len();
        (failures > 0 && failures == self.state().logins.len()).then_some(
            "this context reaches the nodes through SSH, so correct what the warnings about SSH name",
        )
    }

    /// Ends all processes of the tunnel.
    pub async fn close(&self) {
        let closed = std::mem::replace(&mut *self.state(), State { is_closed: true, ..State::default() });
        for mut process in closed.processes {
            let _ = process.kill().await; // it may have ended already
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the node's own host, so that a host's loss affects no other node. A node that has joined since is reached through
    /// another host.
    fn destination_of(&self, node: IpAddr) -> Option<&String> {
        let state = self.state();
        let has_failed = |destination: &&String| {
            state
                .logins
                .get(*destination)
                .is_some_and(|login| login.master.peek().is_some() && !login.is_open())
        };
        self.destinations.get(&node).or_else(|| self.destinations.values().min_by_key(has_failed))
    }

    /// Returns the login to `destination`, and starts one unless it is open or has just been tried.
    fn master(&self, destination: &str) -> io::Result<Shared<BoxFuture<'static, Option<Master>>>> {
        let mut state = self.state();
        let is_current = |login: &&Login| {
            login.master.peek().is_none() || login.is_open() || login.began.elapsed() < LOGIN_INTERVAL
        };
        if let Some(login) = state.logins.get(destination).filter(is_current) {
            return Ok(login.master.clone());
        }
        let messages = tempfile::tempfile()?;
        let (tunnel, target, errors) = (self.clone(), destination.to_owned(), messages.try_clone()?);
        let login = async move { timeout(LOGIN_TIMEOUT, tunnel.log_in(&target, errors)).await.ok()?.ok() };
        let master = login.boxed().shared();
        // The login goes on while no connection waits for it.
        tokio::spawn(master.clone());
        state.logins.insert(
            destination.to_owned(),
            Login { began: Instant::now(), messages, master: master.clone() },
        );
        Ok(master)
    }

    async fn log_in(&self, destination: &str, messages: File) -> io::Result<Master> {
        let mut check = background_ssh();
        check.args(["-O", "check", "--", destination]).stdin(Stdio::null()).stdout(Stdio::null());
        match check.status().await {
            Ok(status) if status.success() => return Ok(Master::Users),
            Ok(_) => {}
            Err(error) => {
                return messages.write_all_at(super::not_started(&error).as_bytes(), 0).and(Err(error));
            }
        }
        // The path of a socket has at most about 100 bytes, which TMPDIR may exceed.
        let mut builder = tempfile::Builder::new();
        let directory =
            builder.prefix("flux-ssh").permissions(Permissions::from_mode(0o700)).tempdir_in("/tmp")?;
        let mut command = background_ssh();
        command.args([
            "-T",
            "-o",
            "ControlMaster=yes",
            "-o",
            "ControlPersist=no",
            "-o",
            "LogLevel=INFO",
            "-S",
        ]);
        command.arg(socket(&directory)).args(["--", destination, "cat"]);
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(messages).spawn()?;
        let output = process.stdout.take().expect("it is piped");
        process.stdin.as_mut().expect("it is piped").write_all(PROBE.as_bytes()).await?;
        self.adopt(process)?;
        let (mut output, mut line) = (BufReader::new(output).take(OUTPUT_BYTES_MAX as u64), Vec::new());
        while !line.ends_with(PROBE.as_bytes()) {
            if output.read_until(b'\n', &mut line).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(Master::Own(Arc::new(directory)))
    }

    async fn forward(&self, host: &str, port: u16) -> io::Result<tokio::net::UnixStream> {
        let node: IpAddr = host.trim_matches(['[', ']']).parse().map_err(io::Error::other)?;
        let destination = self.destination_of(node).expect("a tunnel has a destination");
        let master = self.master(destination)?.await;
        let mut command = background_ssh();
        match master.ok_or_else(|| io::Error::other(format!("cannot log in to {destination} with SSH")))? {
            Master::Users => &mut command,
            Master::Own(directory) => command.arg("-S").arg(socket(&directory)),
        };
        command.args([
            "-o",
            "ControlMaster=no",
            "-W",
            &SocketAddr::new(node, port).to_string(),
            "--",
            destination,
        ]);
        let (near, far) = UnixStream::pair()?;
        self.adopt(command.stdin(OwnedFd::from(far.try_clone()?)).stdout(OwnedFd::from(far)).spawn()?)?;
        near.set_nonblocking(true)?;
        tokio::net::UnixStream::from_std(near)
    }

    /// Keeps `process` until it ends or the tunnel closes.
    fn adopt(&self, process: Child) -> io::Result<()> {
        let mut state = self.state();
        if state.is_closed {
            return Err(io::Error::other("the command has ended"));
        }
        state.processes.retain_mut(|process| matches!(process.try_wait(), Ok(None)));
        state.processes.push(process);
        Ok(())
    }
}

impl Tunnel for SshTunnel {
    fn is_open(&self) -> bool {
        self.state().logins.values().any(Login::is_open)
    }

    fn connect(&self, host: &str, port: u16) -> BoxFuture<'static, io::Result<Box<dyn Duplex>>> {
        let (tunnel, host) = (self.clone(), host.to_owned());
        Box::pin(async move { Ok(Box::new(tunnel.forward(&host, port).await?) as Box<dyn Duplex>) })
    }
}

impl Login {
    fn is_open(&self) -> bool {
        match self.master.peek() {
            Some(Some(Master::Users)) => true,
            // A master removes its socket when it loses the connection.
            Some(Some(Master::Own(directory))) => socket(directory).exists(),
            Some(None) | None => false,
        }
    }
}

fn socket(directory: &TempDir) -> PathBuf {
    directory.path().join("master")
}

/// Several run at once, so they must ask no questions. Ctrl-C does not reach them, because the command may still need them.
fn background_ssh() -> Command {
    let mut command = super::command();
    command.args(["-o", "BatchMode=yes"]).stderr(Stdio::null()).process_group(0);
    command
}
