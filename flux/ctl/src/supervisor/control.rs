//! The socket on which `run` takes requests from `registryctl reload`.
//!
//! The client sends an optional [`Order`] as JSON and shuts down its side. When the replacement has ended, the server
//! sends an [`Outcome`]. The socket has an abstract name, so each side checks the other's credentials.

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{self, SocketAddr};
use std::time::Duration;

use nix::unistd::{Pid, geteuid};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::flags::Run;
use super::launch::{Caller, Launch};
use crate::commands::routes::add_on_reload;
use crate::{CliError, Command, Session, parse};

/// The largest message. JSON needs up to four bytes for each byte of an environment.
const MESSAGE_BYTES_MAX: u64 = 8 << 20;

/// How long a client may take to send its request.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The result of a replacement, as a sentence.
pub(super) type Outcome = Result<String, String>;

/// A request for a replacement.
#[derive(Default)]
pub(super) struct Request {
    /// `None` starts the same command again.
    pub order: Option<Order>,
    pub caller: Option<Caller>,
    pub reply: Reply,
}

/// Returns what replaces `current` after a request with `order` from `caller`.
pub(super) fn next_launch(
    current: &Launch,
    order: Option<Order>,
    caller: Option<Caller>,
) -> Result<Launch, CliError> {
    let Some(order) = order else { return Ok(current.again(caller)) };
    let (next, service) = (order.launch()?, &current.flags.instance.service);
    let other = &next.flags.instance.service;
    if other != service {
        return Err(CliError::Other(format!("this process runs the service {service:?}, not {other:?}")));
    }
    if next.flags.follow != current.flags.follow {
        return Err(CliError::Other("adding or removing --follow needs a restart".to_owned()));
    }
    next.flags.check().map(|()| next)
}

/// What to start in place of the current command. Fields may only be added, because the two sides can be of different
/// versions.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Order {
    /// What follows `registryctl run`.
    pub arguments: Vec<OsString>,
    pub directory: Option<OsString>,
    pub environment: Vec<(OsString, OsString)>,
}

impl Order {
    fn launch(self) -> Result<Launch, CliError> {
        let line = ["registryctl", "run"].map(OsString::from).into_iter().chain(self.arguments);
        match parse(line).map(|args| args.command) {
            Ok(Command::Run(flags)) => Ok(Launch {
                flags: *flags,
                started_in: self.directory.map(Into::into),
                environment: self.environment,
                follower: None,
                edits: Default::default(),
            }),
            Ok(_) => unreachable!("the command is run"),
            Err(error) => {
                let text = error.to_string();
                let words: Vec<_> =
                    text.split("\n\n").next().unwrap_or_default().split_whitespace().collect();
                Err(CliError::Other(format!(
                    "invalid arguments: {}",
                    words.join(" ").trim_start_matches("error: ")
                )))
            }
        }
    }
}

/// The client that waits for the outcome of a request, if there is one.
#[derive(Default)]
pub(super) struct Reply(Option<net::UnixStream>);

impl Reply {
    /// Does not block: an outcome fits into the socket's buffer. A client that has left is not an error.
    pub fn send(self, outcome: Outcome) {
        if let Some(mut client) = self.0 {
            let _ = client.write_all(&serde_json::to_vec(&outcome).expect("strings can be serialised"));
        }
    }
}

/// Containers on the host's network share the abstract names, but not the process ids.
fn address(pid: u32) -> io::Result<SocketAddr> {
    let namespace = std::fs::metadata("/proc/self/ns/pid").map_or(0, |found| found.ino());
    SocketAddr::from_abstract_name(format!("registryctl-run/{namespace}/{pid}"))
}

pub(super) fn listen() -> io::Result<UnixListener> {
    let listener = net::UnixListener::bind_addr(&address(std::process::id())?)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Passes the requests of this user and of root to `requests`. `first` has the flags of the start.
pub(super) async fn serve(
    session: &Session<'_>,
    first: &Run,
    listener: Option<UnixListener>,
    requests: &mpsc::Sender<Request>,
) {
    let Some(listener) = listener else { return };
    loop {
        let Ok((mut client, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let peer = client.peer_cred();
        let caller = peer.as_ref().ok().and_then(|peer| Caller::read(Pid::from_raw(peer.pid()?)));
        let order = match peer {
            Ok(peer) if [0, geteuid().as_raw()].contains(&peer.uid()) => {
                let order = timeout(READ_TIMEOUT, receive(&mut client)).await;
                order
                    .unwrap_or_else(|late| Err(late.into()))
                    .map_err(|error| format!("invalid request: {error}"))
            }
            _ => Err("only root and the user of that process may reload it".to_owned()),
        };
        let reply = Reply(client.into_std().ok());
        let order = match order {
            Ok(Some(order)) => Box::pin(add_routes(session, first, &order)).await.map(|()| Some(order)),
            other => other,
        };
        match order {
            Ok(order) => {
                if let Err(full) = requests.try_send(Request { order, caller, reply }) {
                    full.into_inner().reply.send(Err("too many reloads are waiting".to_owned()));
                }
            }
            Err(why) => reply.send(Err(why)),
        }
    }
}

/// Applies the route flags of `order` if they are new. [`next_launch`] reports an invalid order.
async fn add_routes(session: &Session<'_>, first: &Run, order: &Order) -> Result<(), String> {
    let Ok(Launch { flags, .. }) = order.clone().launch() else { return Ok(()) };
    if flags.instance.service != first.instance.service || flags.routes == first.routes {
        return Ok(());
    }
    add_on_reload(session, &flags.instance.service, &flags.routes).await.map_err(|error| {
        match error.explain(&[]) {
            (_, what, hint) if hint.is_empty() => what,
            (_, what, hint) => format!("{what}; {hint}"),
        }
    })
}

/// Asks the process `pid` for a replacement, and waits for its end. Each step of a replacement has a time limit.
pub(super) async fn call(pid: u32, order: Option<Order>) -> io::Result<Outcome> {
    let server = net::UnixStream::connect_addr(&address(pid)?)?;
    server.set_nonblocking(true)?;
    let mut server = UnixStream::from_std(server)?;
    if server.peer_cred()?.pid() != Some(pid.cast_signed()) {
        return Err(io::Error::other("another process has taken its socket"));
    }
    // A server that refuses this user closes the connection, and its reply says so.
    let _ = server.write_all(&serde_json::to_vec(&order)?).await;
    let _ = server.shutdown().await;
    receive(&mut server).await
}

async fn receive<T: serde::de::DeserializeOwned>(from: &mut UnixStream) -> io::Result<T> {
    let mut message = Vec::new();
    let read = from.take(MESSAGE_BYTES_MAX).read_to_end(&mut message).await;
    serde_json::from_slice(&message).map_err(|error| read.err().unwrap_or_else(|| error.into()))
}
