//! Connections to endpoints: one worker's own, kept between requests.
//!
//! # Why not a pooled client
//! A pool that connects and retries by itself hides whether a byte of the request was sent, and that decides
//! whether the request may be sent again. Here a connection is taken, used for one request, and given back only
//! after its response has ended.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use foldhash::fast::RandomState;
use http::Method;
use socket2::SockRef;
use tokio::io::DuplexStream;
use tokio::net::TcpStream;
use tokio_util::either::Either;

use super::buffer::{Buffers, Input, Output};
use super::deadline;
use super::http1::{Framing, Lines, Malformed, Response};
use super::retry::{Fault, is_idempotent};
use super::socket::{Outbox, Socket};
use crate::config::Limits;
use crate::pool::Endpoint;
use crate::table::Table;

mod h2c;

#[cfg(test)]
mod tests;

/// The process (`EMFILE`) or the system (`ENFILE`) has no file descriptor left; std has no kind for them.
const NO_DESCRIPTORS: [i32; 2] = [24, 23];

/// A connection that rested for longer is looked at by the kernel itself before it is used. It is then that endpoints lose
/// patience, and it costs nothing where it would be felt: under load connections do not rest.
const RESTED: Duration = Duration::from_secs(1);

/// Why no connection could be made.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// Nothing listens there.
    #[error("refused the connection")]
    Refused,
    /// Nothing answers there.
    #[error("could not be connected to within {}", humantime::format_duration(*.0))]
    Timeout(Duration),
    /// This machine has run out of descriptors or ports; no endpoint is to blame.
    #[error("could not be connected to for want of resources: {0}")]
    Local(io::Error),
    /// Anything else.
    #[error("could not be connected to: {0}")]
    Other(io::Error),
}

struct Kept {
    stream: Socket,
    since: Instant,
}

/// The connections of one worker.
pub struct Upstreams {
    kept: RefCell<HashMap<u64, Vec<Kept>, RandomState>>,
    /// Those over which many requests go at a time.
    shared: h2c::Connections,
    buffers: Rc<Buffers>,
    outbox: Rc<Outbox>,
    head_bytes_max: usize,
    connect_timeout: Duration,
    idle: Duration,
    idle_max: usize,
}

impl Upstreams {
    /// None yet.
    pub fn new(limits: &Limits, buffers: Rc<Buffers>, outbox: Rc<Outbox>) -> Upstreams {
        Upstreams {
            kept: RefCell::default(),
            shared: h2c::Connections::new(limits.upstream_idle, limits.buffer_bytes_max),
            buffers,
            outbox,
            head_bytes_max: limits.buffer_bytes_max,
            connect_timeout: limits.connect_timeout,
            idle: limits.upstream_idle,
            idle_max: limits.upstream_idle_max,
        }
    }

    /// A connection to the endpoint `key` from an earlier request, if there is one.
    ///
    /// Only a request that `may_repeat` waits for others to be sent with. Any other is lost if the endpoint closes meanwhile, and
    /// has to know whether a byte of it has left.
    pub fn take(&self, key: u64, may_repeat: bool) -> Option<Link> {
        if let Some(place) = self.shared.take(key) {
            return Some(self.stream(key, place, true));
        }
        let mut kept = self.kept.borrow_mut();
        let list = kept.get_mut(&key)?;
        // The one used last: the others get a chance to grow old.
        while let Some(mut kept) = list.pop() {
            let rested = deadline::now().duration_since(kept.since);
            let is_free = if rested < RESTED { is_at_rest } else { is_silent };
            if rested < self.idle && is_free(&kept.stream) {
                if may_repeat {
                    kept.stream.batch_next();
                }
                return Some(self.link(key, Either::Left(kept.stream), true));
            }
        }
        None
    }

    /// A new connection to `endpoint`; where many requests share one, perhaps one that was made meanwhile.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<Link, ConnectError> {
        self.connect_within(endpoint, self.connect_timeout).await
    }

    /// A new connection to `endpoint`, by `until` at the latest.
    pub async fn connect_until(&self, endpoint: &Endpoint, until: Instant) -> Result<Link, ConnectError> {
        let left = until.saturating_duration_since(Instant::now());
        self.connect_within(endpoint, left.min(self.connect_timeout)).await
    }

    async fn connect_within(&self, endpoint: &Endpoint, limit: Duration) -> Result<Link, ConnectError> {
        let key = endpoint.key;
        if endpoint.protocol.is_http2() {
            let place = tokio::time::timeout(limit, self.shared.place(key, tcp(endpoint, limit))).await;
            let place = place.map_err(|_| ConnectError::Timeout(limit))??;
            return Ok(self.stream(key, place, false));
        }
        let socket = Socket::new(tcp(endpoint, limit).await?, self.outbox.clone());
        Ok(self.link(key, Either::Left(socket), false))
    }

    /// Keeps `link` for a later request, unless there are enough. Its last response has ended, and nothing came
    /// after it.
    pub fn give_back(&self, link: Link) {
        assert!(link.input.is_empty() && link.output.is_empty(), "something is still under way");
        if let Some(stake) = link.stake {
            return stake.end();
        }
        let Either::Left(stream) = link.stream else { return };
        let mut kept = self.kept.borrow_mut();
        let list = kept.entry(link.key).or_default();
        if list.len() < self.idle_max && stream.is_flushed() {
            list.push(Kept { stream, since: deadline::now() });
        }
    }

    /// Drops connections that have been idle for long, are closed, or lead to endpoints not in `table`.
    pub fn sweep(&self, table: &Table) {
        let now = deadline::now();
        let keys: HashSet<u64> = table.entries().map(|e| e.endpoint.key).collect();
        self.kept.borrow_mut().retain(|key, kept| {
            let known = keys.contains(key);
            kept.retain(|k| known && now.duration_since(k.since) < self.idle && is_at_rest(&k.stream));
            !kept.is_empty()
        });
        self.shared.sweep(&keys, now);
    }

    /// Drops every idle connection.
    pub fn clear(&self) {
        self.kept.borrow_mut().clear();
        self.shared.clear();
    }

    fn stream(&self, key: u64, place: h2c::Place, reused: bool) -> Link {
        let (pipe, stake) = h2c::open(place);
        Link { stake: Some(stake), ..self.link(key, Either::Right(pipe), reused) }
    }

    fn link(&self, key: u64, stream: Transport, reused: bool) -> Link {
        Link {
            stream,
            input: Input::new(self.buffers.clone()),
            output: Output::default(),
            reused,
            heard: false,
            stake: None,
            key,
            lines: Lines::default(),
            head_bytes_max: self.head_bytes_max,
        }
    }
}

async fn tcp(endpoint: &Endpoint, limit: Duration) -> Result<TcpStream, ConnectError> {
    let address = (endpoint.address.host.as_str(), endpoint.address.port);
    let connected = tokio::time::timeout(limit, TcpStream::connect(address));
    let stream = connected.await.map_err(|_| ConnectError::Timeout(limit))?.map_err(classify)?;
    endpoint.record_connect();
    // Failing to switch off Nagle's algorithm costs latency, nothing else.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

/// Neither closed nor sending what nobody asked for, which the next request would take for its response. Asks the
/// kernel only if it has told of something.
fn is_at_rest(stream: &Socket) -> bool {
    matches!(stream.tcp().try_read(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock)
}

/// As [`is_at_rest`], as of this moment: what has come since the runtime last asked the kernel counts, too.
fn is_silent(stream: &Socket) -> bool {
    let peeked = SockRef::from(&*stream.tcp()).peek(&mut [MaybeUninit::uninit()]);
    matches!(peeked, Err(error) if error.kind() == ErrorKind::WouldBlock)
}

fn classify(error: io::Error) -> ConnectError {
    match error.kind() {
        ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset => ConnectError::Refused,
        ErrorKind::AddrNotAvailable => ConnectError::Local(error),
        _ if error.raw_os_error().is_some_and(|code| NO_DESCRIPTORS.contains(&code)) => {
            ConnectError::Local(error)
        }
        _ => ConnectError::Other(error),
    }
}

/// Why there is no head of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    /// The endpoint closed before it was complete.
    #[error("closed the connection without a response")]
    Closed,
    /// What came is not HTTP, or could be read in two ways.
    #[error("sent what is not HTTP: {0}")]
    Malformed(Malformed),
}

/// What leads to an endpoint: a connection of its own, or a pipe to a stream of a connection that others use, too.
pub type Transport = Either<Socket, DuplexStream>;

/// One connection for one request. Dropping it closes the connection.
pub struct Link {
    /// Its socket.
    pub stream: Transport,
    /// What the endpoint has sent and nobody has looked at.
    pub input: Input,
    /// What it has not taken yet.
    pub output: Output,
    /// Whether it served a request before: then its end says nothing about the endpoint.
    pub reused: bool,
    /// Whether anything of a response has come.
    pub heard: bool,
    /// In the stream at the other end of a pipe. How it failed is told there, and need not be guessed.
    stake: Option<h2c::Stake>,
    key: u64,
    lines: Lines,
    head_bytes_max: usize,
}

impl Link {
    /// How the attempt failed, whose response did not come because the endpoint broke off.
    pub fn fault(&self) -> Fault {
        match self.stake.as_ref().and_then(h2c::Stake::fault) {
            Some(fault) => fault,
            None if self.reused && !self.heard => Fault::Stale,
            None => Fault::Broke,
        }
    }

    /// Whether a request with `method` that was sent over it may have to be sent again: if its effect may come twice, or if
    /// the endpoint can say that there was none.
    pub fn may_repeat(&self, method: &Method) -> bool {
        self.stake.is_some() || is_idempotent(method)
    }

    /// Whether all of a body that is delimited like that has come.
    pub fn has_all_of(&self, framing: Framing) -> bool {
        match framing {
            Framing::Empty => true,
            Framing::Length(n) => n <= self.input.bytes().len() as u64,
            Framing::Chunked | Framing::UntilClose => false,
        }
    }

    /// Ready once a response's head is in `response`: an interim one, or the one that `method` asked for.
    pub fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        response: &mut Response,
        method: &Method,
    ) -> Poll<Result<(), HeadError>> {
        loop {
            let head = self.lines.scan(self.input.bytes(), self.head_bytes_max);
            if let Some(place) = head.map_err(HeadError::Malformed)? {
                response.parse(&self.input.bytes()[place.clone()], method).map_err(HeadError::Malformed)?;
                self.input.consume(place.end);
                self.lines = Lines::default();
                return Poll::Ready(Ok(()));
            }
            match ready!(self.input.poll_fill(cx, &mut self.stream)) {
                Ok(1..) => self.heard = true,
                Ok(0) | Err(_) => return Poll::Ready(Err(HeadError::Closed)),
            }
        }
    }
}
