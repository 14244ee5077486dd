//! Carries a client's connections to the nodes through SSH.
//!
//! Each connection is an `ssh -W` on the host's [shared connection](super::sharing). It ends with its standard input, even if this
//! process is killed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use flux_client::internal::{Duplex, Tunnel};
use flux_input::command;
use flux_input::file::Streams;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use tokio::process::{Child, Command};
use tokio::time::{Instant, timeout};

use super::Destinations;
use super::sharing::SharedConnection;

const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// A login that is pending for this long may be why a command has failed.
const SLOW_LOGIN: Duration = Duration::from_secs(3);
/// The least time between two logins to one host. Frequent failures could get this machine banned.
const LOGIN_INTERVAL: Duration = Duration::from_secs(15);

/// The least time between two logins of this user that ask a host why it does not forward a connection.
const INQUIRY_INTERVAL: Duration = Duration::from_secs(60);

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
    /// What its `ssh` processes have printed.
    messages: File,
    master: Shared<BoxFuture<'static, Option<SharedConnection>>>,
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
            let messages = login.messages();
            match login.master.peek() {
                None => (login.began.elapsed() >= SLOW_LOGIN)
                    .then(|| format!("the SSH login to {destination} has not completed")),
                Some(None) => {
                    let last = messages.lines().map(str::trim).rfind(|line| !line.is_empty());
                    let why = last.unwrap_or("no response").trim_end_matches('.');
                    let usual = format!("`{}` must work without a prompt", command!("ssh {}", destination));
                    Some(format!("cannot log in to {destination}: {why}; {}", super::refusal_hint(why).unwrap_or(&usual)))
                }
                Some(Some(_)) => login.prohibited().is_some().then(|| {
                    format!(
                        "{destination} refuses to forward connections; its sshd needs `AllowTcpForwarding local` and \
                         `DisableForwarding no`, and the key must not have `restrict` or `no-port-forwarding`"
                    )
                }),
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

    /// Ends all connections of the tunnel. The logins remain for the next command.
    pub async fn close(&self) {
        let closed = std::mem::replace(&mut *self.state(), State { is_closed: true, ..State::default() });
        for mut process in closed.processes {
            let _ = process.kill().await; // it may have ended already
        }
        // A correction of sshd's settings applies only to a new login.
        for master in closed.logins.values().filter_map(Login::prohibited) {
            master.stop().await;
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
    fn master(&self, destination: &str) -> io::Result<Shared<BoxFuture<'static, Option<SharedConnection>>>> {
        let mut state = self.state();
        let is_current = |login: &&Login| {
            login.master.peek().is_none() || login.is_open() || login.began.elapsed() < LOGIN_INTERVAL
        };
        if let Some(login) = state.logins.get(destination).filter(is_current) {
            return Ok(login.master.clone());
        }
        let messages = tempfile::tempfile()?;
        let (target, mut errors) = (destination.to_owned(), messages.try_clone()?);
        let login = async move {
            log_in(&target, &errors).await.unwrap_or_else(|error| {
                let _ = writeln!(errors, "{error}"); // the login counts as failed in any case
                None
            })
        };
        let master = login.boxed().shared();
        // The login goes on while no connection waits for it.
        tokio::spawn(master.clone());
        state.logins.insert(
            destination.to_owned(),
            Login { began: Instant::now(), messages, master: master.clone() },
        );
        Ok(master)
    }

    async fn forward(&self, host: &str, port: u16) -> io::Result<tokio::net::UnixStream> {
        let node: IpAddr = host.trim_matches(['[', ']']).parse().map_err(io::Error::other)?;
        let destination = self.destination_of(node).expect("a tunnel has a destination");
        let master = self.master(destination)?.await;
        let master =
            master.ok_or_else(|| io::Error::other(format!("cannot log in to {destination} with SSH")))?;
        let forward = ["-W", &SocketAddr::new(node, port).to_string(), "--", destination];
        let (mut command, mut was_refused) = (in_background(master.using_command()), false);
        if let Some(login) = self.state().logins.get(destination) {
            was_refused = login.was_refused();
            if login.messages.metadata()?.len() < OUTPUT_BYTES_MAX as u64 {
                command.stderr(login.messages.try_clone()?);
            }
        }
        if was_refused {
            ask_why(&master, &forward)?;
        }
        command.args(forward);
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
        self.master.peek().is_some_and(|master| master.as_ref().is_some_and(SharedConnection::has_socket))
    }

    /// Returns whether the host has not forwarded a connection, as when its node is stopped.
    fn was_refused(&self) -> bool {
        self.messages().contains("forwarding request failed")
    }

    /// Returns the connection if the host's sshd does not allow it to forward.
    fn prohibited(&self) -> Option<&SharedConnection> {
        let master = self.master.peek()?.as_ref().filter(|_| self.was_refused())?;
        let answer = flux_input::file::read(&master.answer_file(), 1, Streams::Refuse).ok()?;
        String::from_utf8_lossy(&answer).contains("administratively prohibited").then_some(master)
    }

    fn messages(&self) -> String {
        let mut bytes = vec![0; OUTPUT_BYTES_MAX];
        let length = self.messages.read_at(&mut bytes, 0).unwrap_or(0);
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }
}

/// Opens the shared connection, unless it is open. Returns `None` if that fails for a reason that `ssh` has written to `messages`.
async fn log_in(destination: &str, messages: &File) -> io::Result<Option<SharedConnection>> {
    let shared = SharedConnection::find(destination).await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => io::Error::other(super::not_started(&error)),
        _ => error,
    })?;
    let lock = shared.lock(LOGIN_TIMEOUT).await?;
    if shared.responds().await {
        return Ok(Some(shared));
    }
    // The login outlasts this command, because the host has counted it, and the next command would only begin another. It holds the lock
    // as its standard input.
    let mut process = in_background(shared.opening_command())
        .args(["-T", "-C", "--", destination, "true"])
        .stdin(lock)
        .stdout(messages.try_clone()?)
        .stderr(messages.try_clone()?)
        .kill_on_drop(false)
        .spawn()?;
    match timeout(LOGIN_TIMEOUT, process.wait()).await {
        Ok(status) => Ok(status?.success().then_some(shared)),
        Err(_) => process.kill().await.map(|()| None),
    }
}

/// Tries `forward` with a login of its own, because a shared connection does not pass on the reason for a refusal.
fn ask_why(master: &SharedConnection, forward: &[&str]) -> io::Result<()> {
    let path = master.answer_file();
    let age = path.metadata().and_then(|file| file.modified()).ok().and_then(|time| time.elapsed().ok());
    if age.is_some_and(|age| age < INQUIRY_INTERVAL) {
        return Ok(());
    }
    let mut command = in_background(super::unshared_command());
    command.args(["-S", "none"]).args(forward).stdin(Stdio::null()).stdout(Stdio::null());
    command.stderr(File::create(path)?).kill_on_drop(false).spawn().map(drop)
}

/// Several run at once, so they must ask no questions. Ctrl-C does not reach them, because the command may still need them.
fn in_background(mut command: Command) -> Command {
    command.args(["-o", "BatchMode=yes", "-o", "LogLevel=INFO"]).stderr(Stdio::null()).process_group(0);
    command
}
