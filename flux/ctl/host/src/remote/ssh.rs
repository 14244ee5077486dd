//! The connection to one host. The user's SSH configuration applies, with its checks of host keys.

use std::collections::VecDeque;
use std::io;
use std::process::Stdio;
use std::time::Duration;

use flux_input::command;
use flux_session::ssh::{self, SSH_FAILED};
use flux_session::{CliError, Session};
use proto::registry::v1 as wire;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, Split};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::protocol::{LINE_BYTES_MAX, REPLY_PREFIX, Request};

/// The command that serves the requests.
pub(super) const SERVER: &str = "registryctl over-ssh";

/// How long `ssh` may take to exit once the exchange has ended, and then to close its standard error.
const EXIT_TIMEOUT: Duration = Duration::from_secs(50);
const LAST_LINES_TIMEOUT: Duration = Duration::from_millis(500);

/// How much is kept of what a login prints before the first reply.
const LOGIN_LINES_MAX: usize = 5;
const LOGIN_LINE_BYTES_MAX: usize = 500;

/// What the host's command may do. `sudo` can tell the two apart.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    Everything,
    /// Everything, for `apply` before it changes anything.
    Site,
    /// Everything, for a step of `apply`.
    Step,
    Uploads,
    /// Everything, on a machine that need not be a host yet.
    Setup,
}

pub(crate) struct Connection {
    pub host: String,
    /// The arguments with which the user can try `ssh`.
    destination: String,
    scope: Scope,
    /// Whether the machine has shown that it understands the requests.
    pub is_greeted: bool,
    child: Child,
    pipes: Option<Pipes>,
    errors: Errors,
}

/// The standard error of `ssh`.
struct Errors {
    lines: Split<BufReader<ChildStderr>>,
    /// The likely cause if the host has refused the connection.
    refusal_hint: Option<&'static str>,
}

struct Pipes {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    /// The last lines of output, until the first reply. A cloud's image answers root's login with the name of the right user.
    login_lines: Option<VecDeque<String>>,
}

/// Opens another connection to a host that an earlier one has verified, and that may have been changed since.
pub(super) async fn reconnect(session: &Session<'_>, host: &wire::Host) -> Result<Connection, CliError> {
    let destination = destination(session, host).await;
    let mut connection =
        Connection::open(session, &host.name, &destination, SERVER, Scope::Everything).await?;
    connection.is_greeted = true;
    Ok(connection)
}

/// Connects to every host before any is changed. It takes one at a time, because `ssh` may ask questions.
pub(super) async fn connect_all(
    session: &Session<'_>,
    hosts: &[wire::Host],
    scope: Scope,
) -> Result<Vec<Connection>, CliError> {
    let mut connections = Vec::new();
    for host in hosts {
        connections.push(Box::pin(connect(session, host, scope)).await?);
    }
    Ok(connections)
}

pub(crate) async fn connect(
    session: &Session<'_>,
    host: &wire::Host,
    scope: Scope,
) -> Result<Connection, CliError> {
    let command =
        if matches!(scope, Scope::Uploads) { "registryctl over-ssh --uploads-only" } else { SERVER };
    let mut connection =
        Connection::open(session, label(host), &destination(session, host).await, command, scope).await?;
    // The errors of a first contact say that no host was changed.
    connection.is_greeted = matches!(scope, Scope::Step);
    connection.greet(session, host).await?;
    Ok(connection)
}

/// Returns the name of `host` in messages.
pub(super) fn label(host: &wire::Host) -> &str {
    if host.name.is_empty() { &host.address } else { &host.name }
}

/// Returns the context's destination for the host, else its name if the user's configuration has settings for that, and
/// otherwise its address.
pub(super) async fn destination(session: &Session<'_>, host: &wire::Host) -> String {
    if let (Some(tunnel), Ok(address)) = (&session.ssh, host.address.parse())
        && let Some(stored) = tunnel.destinations().get(&address)
    {
        return stored.clone();
    }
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
    if has_settings { &host.name } else { &host.address }.clone()
}

impl Connection {
    /// Starts `remote_command` at `destination`. Messages call the machine `host`.
    pub async fn open(
        session: &Session<'_>,
        host: &str,
        destination: &str,
        remote_command: &str,
        scope: Scope,
    ) -> Result<Connection, CliError> {
        if !matches!(scope, Scope::Step) {
            session.console.progress(&format!("connecting to {host}"));
            session.console.end_progress();
        }
        let mut command = ssh::command(destination).await;
        // A package is compressed already, and a release is not.
        command.arg("-T").args((!matches!(scope, Scope::Setup)).then_some("-C"));
        // `ssh` joins the words again.
        command.args(["--", destination]).args(remote_command.split(' '));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(|error| CliError::Other(ssh::not_started(&error)))?;
        let (input, output) =
            (child.stdin.take().expect("it is piped"), child.stdout.take().expect("it is piped"));
        Ok(Connection {
            host: host.to_owned(),
            destination: destination.to_owned(),
            scope,
            is_greeted: false,
            pipes: Some(Pipes { input, output: BufReader::new(output), login_lines: Some(VecDeque::new()) }),
            errors: Errors {
                lines: BufReader::new(child.stderr.take().expect("it is piped")).split(b'\n'),
                refusal_hint: None,
            },
            child,
        })
    }

    /// Fails unless the machine is `host`.
    pub async fn greet(&mut self, session: &Session<'_>, host: &wire::Host) -> Result<(), CliError> {
        self.ask::<()>(session, &Request::Greet { name: host.name.clone(), address: host.address.clone() })
            .await?;
        self.is_greeted = true;
        Ok(())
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
        let exchange = async |Pipes { input, output, login_lines }: &mut Pipes| {
            match tokio::io::copy(&mut data, input).await {
                // The host's command has ended, and its output may say why.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe && login_lines.is_some() => {}
                sent => sent.and(input.flush().await)?,
            }
            let (mut limited, mut line) = (output.take(LINE_BYTES_MAX), Vec::new());
            while limited.read_until(b'\n', &mut line).await? > 0 {
                if let Some(at) = memchr::memmem::find(&line, REPLY_PREFIX.as_bytes()) {
                    *login_lines = None;
                    return Ok(serde_json::from_slice(&line[at + REPLY_PREFIX.len()..])?);
                }
                if let Some(kept) = login_lines.as_mut().filter(|_| !line.trim_ascii().is_empty()) {
                    line.truncate(LOGIN_LINE_BYTES_MAX);
                    kept.push_back(String::from_utf8_lossy(line.trim_ascii()).into_owned());
                    kept.drain(..kept.len().saturating_sub(LOGIN_LINES_MAX));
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
                for line in pipes.login_lines.iter().flatten() {
                    session.log(&format!("{}: {line}", self.host));
                }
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
                    _ if let Some(hint) = self.errors.refusal_hint => hint.to_owned(),
                    Scope::Everything => {
                        format!(
                            "check that `{ssh}` works, or name the other hosts in --on",
                            ssh = command!("ssh {}", destination),
                        )
                    }
                    Scope::Setup | Scope::Site | Scope::Step => format!(
                        "check that `{ssh}` works, and repeat the command",
                        ssh = command!("ssh {}", destination),
                    ),
                    Scope::Uploads => format!(
                        "check that `{ssh}` works, or name the other hosts in --on; a dead host is skipped after `{drain}`",
                        ssh = command!("ssh {}", destination),
                        drain = command!("registryctl hosts drain {}", host),
                    ),
                },
            },
            Some(SSH_FAILED) | None => CliError::TimedOut {
                what: match self.scope {
                    Scope::Setup => format!("lost the SSH connection to {host}"),
                    _ => format!("lost the SSH connection to {host}, which undoes what it has not finished"),
                },
                hint: "repeat the command, which skips what is done".to_owned(),
            },
            Some(_) if !self.is_greeted && matches!(self.scope, Scope::Setup) => CliError::Refused {
                what: format!("cannot use {host}; no host was changed"),
                hint: "the user must be root, or have sudo that needs no password; without --package, the host needs this \
                       release of flux"
                    .to_owned(),
            },
            Some(code) if !self.is_greeted => CliError::Refused {
                what: format!(
                    "cannot use {host}, where `registryctl over-ssh` exits with {code}; no host was changed"
                ),
                hint: format!(
                    "`{ssh}` must reach that host, as root or as a user with sudo that needs no password, and the host \
                     needs the package of this release",
                    ssh = command!("ssh {}", destination),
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

async fn relay(session: &Session<'_>, host: &str, errors: &mut Errors) {
    while let Ok(Some(line)) = errors.lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        errors.refusal_hint =
            errors.refusal_hint.or(ssh::refusal_hint(&line).filter(|_| line.starts_with("ssh:")));
        session.log(&format!("{host}: {}", line.strip_prefix("registryctl: ").unwrap_or(&line).trim_end()));
    }
}
