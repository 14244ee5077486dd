//! The connection to one host. The user's SSH configuration applies, with its checks of host keys.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, Split};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::protocol::{LINE_BYTES_MAX, REPLY_PREFIX, Request};

/// The first three limit the wait for a host that is silent to 15 s at first, and to 45 s later. The others turn off what the
/// user's configuration does for a login.
const OPTIONS: [&str; 5] = [
    "ConnectTimeout=15",
    "ServerAliveInterval=15",
    "ServerAliveCountMax=3",
    "RemoteCommand=none",
    "ClearAllForwardings=yes",
];

/// How long `ssh` may take to exit once the exchange has ended, and then to close its standard error.
const EXIT_TIMEOUT: Duration = Duration::from_secs(50);
const LAST_LINES_TIMEOUT: Duration = Duration::from_millis(500);

/// The exit code of `ssh` itself.
const SSH_FAILED: i32 = 255;

/// What the host's command may do. `sudo` can tell the two apart.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    Everything,
    Uploads,
}

pub(super) struct Connection {
    pub host: String,
    /// The arguments with which the user can try `ssh`.
    destination: String,
    scope: Scope,
    is_greeted: bool,
    child: Child,
    pipes: Option<Pipes>,
    errors: Split<BufReader<ChildStderr>>,
}

struct Pipes {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

/// Connects to every host before any is changed. It takes one at a time, because `ssh` may ask questions.
pub(super) async fn connect_all(
    session: &Session<'_>,
    hosts: &[wire::Host],
    scope: Scope,
) -> Result<Vec<Connection>, CliError> {
    let mut connections = Vec::new();
    for host in hosts {
        let mut connection = Connection::open(host, scope).await?;
        session.console.progress(&format!("connecting to {}", connection.host));
        session.console.end_progress();
        connection
            .ask::<()>(session, &Request::Greet { name: host.name.clone(), address: host.address.clone() })
            .await?;
        connection.is_greeted = true;
        connections.push(connection);
    }
    Ok(connections)
}

/// Returns the host's name if the user's configuration has settings for it, and otherwise its address.
async fn destination(host: &wire::Host) -> &str {
    let settings = async |name: &str| {
        let output = Command::new("ssh")
            .args(["-G", "--", name])
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await;
        let text = String::from_utf8_lossy(&output.ok()?.stdout).to_lowercase();
        let is_chosen = |line: &&str| {
            ["hostname ", "user ", "port ", "identityfile ", "proxy"].iter().any(|key| line.starts_with(key))
        };
        let own = format!("hostname {}", name.to_lowercase());
        Some(Vec::from_iter(text.lines().filter(is_chosen).filter(|line| *line != own).map(str::to_owned)))
    };
    let has_settings =
        !host.name.is_empty() && settings(&host.name).await != settings("unnamed.invalid").await;
    if has_settings { &host.name } else { &host.address }
}

impl Connection {
    async fn open(host: &wire::Host, scope: Scope) -> Result<Connection, CliError> {
        let (destination, mut command) = (destination(host).await, Command::new("ssh"));
        command.args(["-T", "-C"]).args(OPTIONS.into_iter().flat_map(|option| ["-o", option]));
        command.args(["--", destination, "registryctl", "over-ssh"]);
        command.args(matches!(scope, Scope::Uploads).then_some("--uploads-only"));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| {
            CliError::Other(format!("cannot start ssh: {error}; install an OpenSSH client"))
        })?;
        let (input, output) =
            (child.stdin.take().expect("it is piped"), child.stdout.take().expect("it is piped"));
        Ok(Connection {
            host: if host.name.is_empty() { &host.address } else { &host.name }.clone(),
            destination: destination.to_owned(),
            scope,
            is_greeted: false,
            pipes: Some(Pipes { input, output: BufReader::new(output) }),
            errors: BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n'),
            child,
        })
    }

    pub async fn ask<T: DeserializeOwned>(
        &mut self,
        session: &Session<'_>,
        request: &Request,
    ) -> Result<T, CliError> {
        let line = serde_json::to_string(request).expect("a request is valid JSON") + "\n";
        self.send(session, line.as_bytes()).await
    }

    /// Sends all of `data`, and returns the reply.
    pub async fn send<T: DeserializeOwned>(
        &mut self,
        session: &Session<'_>,
        mut data: impl AsyncRead + Unpin,
    ) -> Result<T, CliError> {
        let exchange = async |Pipes { input, output }: &mut Pipes| {
            tokio::io::copy(&mut data, input).await?;
            input.flush().await?;
            let (mut limited, mut line) = (output.take(LINE_BYTES_MAX), Vec::new());
            while limited.read_until(b'\n', &mut line).await? > 0 {
                if let Some(at) = memchr::memmem::find(&line, REPLY_PREFIX.as_bytes()) {
                    return Ok(serde_json::from_slice(&line[at + REPLY_PREFIX.len()..])?);
                }
                line.clear();
            }
            Err(io::ErrorKind::UnexpectedEof.into())
        };
        self.exchange(session, exchange).await
    }

    /// Copies the `bytes` that follow a reply.
    pub async fn receive(
        &mut self,
        session: &Session<'_>,
        bytes: u64,
        mut to: impl AsyncWrite + Unpin,
    ) -> Result<(), CliError> {
        let exchange =
            async |pipes: &mut Pipes| match tokio::io::copy(&mut (&mut pipes.output).take(bytes), &mut to)
                .await?
            {
                copied if copied == bytes => to.flush().await,
                _ => Err(io::ErrorKind::UnexpectedEof.into()),
            };
        self.exchange(session, exchange).await
    }

    /// Runs `work`, and passes on the host's messages meanwhile.
    async fn exchange<T>(
        &mut self,
        session: &Session<'_>,
        work: impl AsyncFnOnce(&mut Pipes) -> io::Result<T>,
    ) -> Result<T, CliError> {
        let pipes = self.pipes.as_mut().expect("a failed connection is not used again");
        let messages = async {
            relay(session, &self.host, &mut self.errors).await;
            std::future::pending().await
        };
        let result = tokio::select! {
            result = work(pipes) => result,
            never = messages => never,
        };
        match result {
            Ok(value) => Ok(value),
            Err(error) => {
                let code = self.close(session).await;
                Err(self.failure(session, code, &error))
            }
        }
    }

    /// Ends the connection, and returns the exit code.
    pub async fn close(&mut self, session: &Session<'_>) -> Option<i32> {
        self.pipes = None;
        let status = timeout(EXIT_TIMEOUT, self.child.wait()).await;
        // A shared connection of `ControlPersist` keeps the pipe open.
        let _ = timeout(LAST_LINES_TIMEOUT, relay(session, &self.host, &mut self.errors)).await;
        status.ok()?.ok()?.code()
    }

    fn failure(&self, session: &Session<'_>, code: Option<i32>, error: &io::Error) -> CliError {
        let Connection { host, destination, .. } = self;
        match code {
            _ if session.stop.is_cancelled() => CliError::Interrupted,
            Some(SSH_FAILED) | None if !self.is_greeted => CliError::TimedOut {
                what: format!("cannot reach {host} over SSH; no host was changed"),
                hint: match self.scope {
                    Scope::Everything => {
                        format!("check that `ssh {destination}` works, or name the other hosts in --on")
                    }
                    Scope::Uploads => format!(
                        "check that `ssh {destination}` works, or name the other hosts in --on; a dead host is skipped after `registryctl hosts drain {host}`"
                    ),
                },
            },
            Some(SSH_FAILED) | None => CliError::TimedOut {
                what: format!("lost the SSH connection to {host}, which undoes what it has not finished"),
                hint: "repeat the command, which skips what is done".to_owned(),
            },
            Some(code) if !self.is_greeted => CliError::Refused {
                what: format!(
                    "cannot use {host}, where `registryctl over-ssh` exits with {code}; no host was changed"
                ),
                hint: format!(
                    "`ssh {destination}` must reach that host, as root or as a user with sudo that needs no password, and the host \
                     needs the package of flux 0.1.4 or later"
                ),
            },
            Some(0) => CliError::Other(format!("the exchange with {host} has failed: {error}")),
            Some(code) => {
                session.log(&format!("the command has failed on {host}"));
                CliError::Exit(u8::try_from(code).unwrap_or(1))
            }
        }
    }
}

async fn relay(session: &Session<'_>, host: &str, errors: &mut Split<BufReader<ChildStderr>>) {
    while let Ok(Some(line)) = errors.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        session.log(&format!("{host}: {}", line.strip_prefix("registryctl: ").unwrap_or(&line).trim_end()));
    }
}
