//! The requests that `run` takes from `registryctl reload`.
//!
//! The client sends an optional [`Replacement`], [`HANDOVER`] or one of [`WAIVERS`] as JSON and shuts down its side. When the replacement has ended, the server
//! sends an [`Outcome`].

mod sockets;

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net;
use std::time::Duration;

use flux_plan::Waiver;
use flux_session::{CliError, Session};
use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

pub(crate) use self::sockets::Listeners;
use self::sockets::Peer;
use crate::event_loop::handover::Refusal;
use crate::settings::flags::Run;
use crate::settings::launch::{Caller, Launch, parse_flags};
use crate::settings::routes::add_on_reload;
use crate::system::sys;

/// Asks the supervisor to replace itself.
const HANDOVER: &str = "handover";

/// Each asks the supervisor to tolerate something in its next reload.
const WAIVERS: [(Waiver, &str); 3] = [
    (Waiver::LostBalancers, "ignore-lost-balancers"),
    (Waiver::StatusChange, "allow-status-change"),
    (Waiver::OldCopies, "keep-copies"),
];

/// The largest message. JSON needs up to four bytes for each byte of an environment.
const MESSAGE_BYTES_MAX: u64 = 8 << 20;

/// How long a client may take to send its request.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause after a connection could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The result of a replacement, as a sentence.
pub(crate) type Outcome = Result<String, String>;

/// What a request asks for.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    #[default]
    Reload,
    Handover,
    Waive(Waiver),
}

/// A request for a replacement.
#[derive(Default)]
pub(crate) struct Request {
    /// `None` starts the same command again.
    pub order: Option<Replacement>,
    pub kind: Kind,
    pub caller: Option<Caller>,
    pub reply: Reply,
}

/// Returns what replaces `current` after a request with `order` from `caller`.
pub(crate) fn next_launch(
    current: &Launch,
    order: Option<Replacement>,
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
pub(crate) struct Replacement {
    /// What follows `registryctl run`.
    pub arguments: Vec<OsString>,
    pub directory: Option<OsString>,
    pub environment: Vec<(OsString, OsString)>,
}

impl Replacement {
    fn launch(self) -> Result<Launch, CliError> {
        Ok(Launch {
            flags: parse_flags(&self.arguments)?,
            arguments: Some(self.arguments),
            started_in: self.directory.map(Into::into),
            environment: self.environment,
            supervisor_id: None,
            edits: Default::default(),
        })
    }
}

/// The client that waits for the outcome of a request, if there is one.
#[derive(Default)]
pub(crate) struct Reply(Option<net::UnixStream>);

impl Reply {
    pub fn descriptor(&self) -> Option<RawFd> {
        self.0.as_ref().map(AsRawFd::as_raw_fd)
    }

    pub fn inherit(descriptor: Option<RawFd>) -> Reply {
        Reply(descriptor.and_then(|fd| sys::inherit(fd).ok()).map(Into::into))
    }

    /// Does not block: an outcome fits into the socket's buffer. A client that has left is not an error.
    pub fn send(self, outcome: Outcome) {
        if let Some(mut client) = self.0 {
            let _ = client.write_all(&serde_json::to_vec(&outcome).expect("strings can be serialised"));
        }
    }
}

/// Passes the requests of this user and of root to `requests`. `first` has the flags of the start.
pub(crate) async fn serve(
    session: &Session<'_>,
    first: &Run,
    listeners: Option<Listeners>,
    requests: &mpsc::Sender<Request>,
) {
    let Some(listeners) = listeners else { return };
    loop {
        let Ok(Peer { stream: mut client, pid, refusal }) = listeners.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let caller = pid.and_then(Caller::read);
        let message = match refusal {
            None => {
                let message = timeout(READ_TIMEOUT, receive::<Value>(&mut client)).await;
                message
                    .unwrap_or_else(|late| Err(late.into()))
                    .map_err(|error| format!("invalid request: {error}"))
            }
            Some(why) => Err(why.to_owned()),
        };
        let reply = Reply(client.into_std().ok());
        let kind = match message.as_ref().ok().and_then(Value::as_str) {
            Some(HANDOVER) => Kind::Handover,
            text => WAIVERS
                .iter()
                .find(|(_, name)| Some(*name) == text)
                .map_or(Kind::Reload, |(waiver, _)| Kind::Waive(*waiver)),
        };
        let order: Result<Option<Replacement>, String> = message.and_then(|it| match kind {
            Kind::Handover | Kind::Waive(_) => Ok(None),
            Kind::Reload => serde_json::from_value(it).map_err(|error| format!("invalid request: {error}")),
        });
        let order = match order {
            Ok(Some(order)) => Box::pin(add_routes(session, first, &order)).await.map(|()| Some(order)),
            other => other,
        };
        match order {
            Ok(order) => {
                if let Err(full) = requests.try_send(Request { order, kind, caller, reply }) {
                    full.into_inner().reply.send(Err("too many reloads are waiting".to_owned()));
                }
            }
            Err(why) => reply.send(Err(why)),
        }
    }
}

/// Applies the route flags of `order` if they are new. [`next_launch`] reports an invalid order.
async fn add_routes(session: &Session<'_>, first: &Run, order: &Replacement) -> Result<(), String> {
    let Ok(launch) = order.clone().launch() else { return Ok(()) };
    let flags = &launch.flags;
    if flags.instance.service != first.instance.service
        || (&flags.routes, flags.internal) == (&first.routes, first.internal)
    {
        return Ok(());
    }
    add_on_reload(session, &launch).await.map_err(|error| match error.explain(&[]) {
        (_, what, hint) if hint.is_empty() => what,
        (_, what, hint) => format!("{what}; {hint}"),
    })
}

/// Asks the process `pid` to replace itself with the file that it was started from, and waits for the result.
pub fn ask_for_handover(pid: u32) -> LocalBoxFuture<'static, io::Result<Result<String, Refusal>>> {
    Box::pin(async move { Ok(call(pid, HANDOVER).await?.map_err(Refusal::parse)) })
}

/// Gives the next reload of the process `pid` the `waivers`. If this fails, the reload says why.
pub fn waive(pid: u32, waivers: &[Waiver]) -> LocalBoxFuture<'_, ()> {
    Box::pin(async move {
        for (_, name) in WAIVERS.iter().filter(|(waiver, _)| waivers.contains(waiver)) {
            let _ = call(pid, name).await;
        }
    })
}

/// Asks the process `pid` for a replacement, and waits for its end. Each step of a replacement has a time limit.
pub(crate) async fn call(pid: u32, message: impl Serialize) -> io::Result<Outcome> {
    let mut server = sockets::connect(pid)?;
    // A server that refuses this user closes the connection, and its reply says so.
    let _ = server.write_all(&serde_json::to_vec(&message)?).await;
    let _ = server.shutdown().await;
    receive(&mut server).await
}

async fn receive<T: serde::de::DeserializeOwned>(from: &mut UnixStream) -> io::Result<T> {
    let mut message = Vec::new();
    let read = from.take(MESSAGE_BYTES_MAX).read_to_end(&mut message).await;
    serde_json::from_slice(&message).map_err(|error| read.err().unwrap_or_else(|| error.into()))
}
