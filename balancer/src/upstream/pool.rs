//! The per-worker pool of upstream connections.
//!
//! # Why not a pooled HTTP client
//! A client that connects and retries internally hides whether any byte of a request was sent, which determines whether
//! a retry is safe. Here a connection is taken for one request and returned only after the response has ended.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::rc::Rc;
use std::time::{Duration, Instant};

use balancer_http1::HeadScanner;
use foldhash::fast::RandomState;
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio_util::either::Either;

use super::connection::{Transport, UpstreamConnection};
use super::error::ConnectError;
use super::h2c;
use crate::clock;
use crate::config::Limits;
use crate::net::buffer::{BufferPool, ReadBuffer, WriteBuffer};
use crate::net::socket::{Socket, WriteBatch};
use crate::pool::Endpoint;
use crate::table::Table;

#[cfg(test)]
mod tests;

/// `EMFILE` and `ENFILE`: the process or system is out of file descriptors. std has no `ErrorKind` for them.
const NO_DESCRIPTORS: [i32; 2] = [24, 23];

/// A connection idle for longer than this is checked with a system call before reuse, because endpoints close idle
/// connections. Under load, connections are reused sooner and skip the check.
const PEEK_AFTER_IDLE: Duration = Duration::from_secs(1);

struct IdleConnection {
    stream: Socket,
    since: Instant,
}

/// The connections of one worker.
pub struct ConnectionPool {
    pooled: RefCell<HashMap<u64, Vec<IdleConnection>, RandomState>>,
    /// Multiplexed HTTP/2 connections.
    shared: h2c::Connections,
    buffers: Rc<BufferPool>,
    batch: Rc<WriteBatch>,
    head_bytes_max: usize,
    connect_timeout: Duration,
    idle: Duration,
    idle_max: usize,
}

impl ConnectionPool {
    /// Creates an empty pool.
    pub fn new(limits: &Limits, buffers: Rc<BufferPool>, batch: Rc<WriteBatch>) -> ConnectionPool {
        ConnectionPool {
            pooled: RefCell::default(),
            shared: h2c::Connections::new(limits.upstream_idle, limits.buffer_bytes_max),
            buffers,
            batch,
            head_bytes_max: limits.buffer_bytes_max,
            connect_timeout: limits.connect_timeout,
            idle: limits.upstream_idle,
            idle_max: limits.upstream_idle_max,
        }
    }

    /// Takes a pooled connection to the endpoint `key`, if there is one.
    ///
    /// The write is batched only if `may_repeat` is set. Any other request would be lost if the endpoint closed during
    /// the delay, and its caller must know whether any byte was sent.
    pub fn take(&self, key: u64, may_repeat: bool) -> Option<UpstreamConnection> {
        if let Some(permit) = self.shared.take(key) {
            return Some(self.stream(key, permit, true));
        }
        let mut pooled = self.pooled.borrow_mut();
        let list = pooled.get_mut(&key)?;
        // Take the most recently used connection, so that surplus ones expire.
        while let Some(mut pooled) = list.pop() {
            let idle_for = clock::now().duration_since(pooled.since);
            let is_free = if idle_for < PEEK_AFTER_IDLE { is_idle } else { is_idle_by_peek };
            if idle_for < self.idle && is_free(&pooled.stream) {
                if may_repeat {
                    pooled.stream.batch_next();
                }
                return Some(self.link(key, Either::Left(pooled.stream), true));
            }
        }
        None
    }

    /// Connects to `endpoint`. For HTTP/2, it may share a connection that another request has just opened.
    pub async fn connect(&self, endpoint: &Endpoint) -> Result<UpstreamConnection, ConnectError> {
        self.connect_within(endpoint, self.connect_timeout).await
    }

    /// Connects to `endpoint`, and gives up at `until` at the latest.
    pub async fn connect_until(
        &self,
        endpoint: &Endpoint,
        until: Instant,
    ) -> Result<UpstreamConnection, ConnectError> {
        let left = until.saturating_duration_since(Instant::now());
        self.connect_within(endpoint, left.min(self.connect_timeout)).await
    }

    async fn connect_within(
        &self,
        endpoint: &Endpoint,
        limit: Duration,
    ) -> Result<UpstreamConnection, ConnectError> {
        let key = endpoint.key;
        if endpoint.protocol.is_http2() {
            let permit = tokio::time::timeout(limit, self.shared.permit(key, tcp(endpoint, limit))).await;
            let permit = permit.map_err(|_| ConnectError::Timeout(limit))??;
            return Ok(self.stream(key, permit, false));
        }
        let socket = Socket::new(tcp(endpoint, limit).await?, self.batch.clone());
        Ok(self.link(key, Either::Left(socket), false))
    }

    /// Returns `link` to the pool, or closes it if the pool is full. Its response must be complete, with no bytes after
    /// it.
    pub fn give_back(&self, link: UpstreamConnection) {
        assert!(
            link.input.is_empty() && link.output.is_empty(),
            "a connection was returned to the pool with buffered data"
        );
        if let Some(guard) = link.guard {
            return guard.end();
        }
        let Either::Left(stream) = link.stream else { return };
        let mut pooled = self.pooled.borrow_mut();
        let list = pooled.entry(link.key).or_default();
        if list.len() < self.idle_max && stream.is_flushed() {
            list.push(IdleConnection { stream, since: clock::now() });
        }
    }

    /// Drops connections that have been idle for long, are closed, or lead to endpoints not in `table`.
    pub fn sweep(&self, table: &Table) {
        let now = clock::now();
        let keys: HashSet<u64> = table.entries().map(|e| e.endpoint.key).collect();
        self.pooled.borrow_mut().retain(|key, pooled| {
            let known = keys.contains(key);
            pooled.retain(|k| known && now.duration_since(k.since) < self.idle && is_idle(&k.stream));
            !pooled.is_empty()
        });
        self.shared.sweep(&keys, now);
    }

    /// Drops every idle connection.
    pub fn clear(&self) {
        self.pooled.borrow_mut().clear();
        self.shared.clear();
    }

    fn stream(&self, key: u64, permit: h2c::StreamPermit, reused: bool) -> UpstreamConnection {
        let (pipe, guard) = h2c::open(permit);
        UpstreamConnection { guard: Some(guard), ..self.link(key, Either::Right(pipe), reused) }
    }

    fn link(&self, key: u64, stream: Transport, reused: bool) -> UpstreamConnection {
        UpstreamConnection {
            stream,
            input: ReadBuffer::new(self.buffers.clone()),
            output: WriteBuffer::default(),
            reused,
            received_bytes: false,
            guard: None,
            key,
            lines: HeadScanner::default(),
            head_bytes_max: self.head_bytes_max,
        }
    }
}

async fn tcp(endpoint: &Endpoint, limit: Duration) -> Result<TcpStream, ConnectError> {
    let connected = tokio::time::timeout(limit, crate::dial::connect(endpoint, endpoint.address.port));
    let stream = connected.await.map_err(|_| ConnectError::Timeout(limit))?.map_err(classify)?;
    endpoint.record_connect();
    // A failure to disable Nagle's algorithm only adds latency.
    let _ = stream.set_nodelay(true);
    Ok(stream)
}

/// Whether the connection is open and has no unsolicited data, which the next request would mistake for its response.
/// Makes a system call only if the runtime has seen a readiness event.
fn is_idle(stream: &Socket) -> bool {
    matches!(stream.tcp().try_read(&mut [0]), Err(error) if error.kind() == ErrorKind::WouldBlock)
}

/// Like [`is_idle`], but always makes a system call, so it also detects events that the runtime has not seen yet.
fn is_idle_by_peek(stream: &Socket) -> bool {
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
