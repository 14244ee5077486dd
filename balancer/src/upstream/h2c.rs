//! Upstream HTTP/2 over TLS or with prior knowledge (RFC 9113 §3.3), mainly for gRPC. Requests share a few connections
//! per endpoint.
//!
//! The forwarding code uses HTTP/1 for every endpoint. For an HTTP/2 endpoint it writes to an in-memory pipe. A task at
//! the other end sends the request on a new stream and writes the response back as HTTP/1. Retries, timeouts,
//! backpressure and trailers therefore work the same for both protocols. The owner of the pipe also holds a
//! [`StreamGuard`]. Dropping the guard before the response has ended resets the stream, even if its task is blocked.
//!
//! # Why not hyper
//! hyper sends a body from a separate task, which notices a cancelled request only when the endpoint accepts more data.
//! An endpoint that stops reading would hold the stream for the lifetime of the connection.
//!
//! # Why not PING
//! gRPC servers treat periodic PINGs on a quiet connection as abuse (`too_many_pings`) and close it, failing its calls.
//! TCP keepalive and `TCP_USER_TIMEOUT` detect dead endpoints instead.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use balancer_http1::{BodyDecoder, BodyRanges, Framing, HeadScanner};
use bytes::{Buf, Bytes, BytesMut};
use h2::SendStream;
use h2::client::{self, ResponseFuture, SendRequest};
use http::uri::Scheme;
use http::{Method, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf};
use tokio::sync::oneshot;
use tokio_util::either::Either;
use tracing::debug;

use self::convert::{head, to_http2, write_response};
use super::error::ConnectError;
use super::retry::Fault;
use crate::{clock, dial, header_map};

mod convert;

/// Maximum concurrent requests per connection; an endpoint may allow fewer. Further requests open another connection.
const STREAMS_MAX: usize = 100;

/// Receive window per stream. The connection window covers all streams, so a slow client cannot stall the others.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = STREAMS_MAX as u32 * STREAM_WINDOW_BYTES;

/// Budget for the overhead of unread small DATA frames, which is up to 256 bytes each. With its default, h2 would close
/// the connection when a single client stops reading a stream of small messages.
const SMALL_FRAMES_BYTES: usize = 64 << 20;

/// Maximum bytes buffered per request while the endpoint does not accept them.
const SEND_BYTES_MAX: usize = 128 * 1024;

/// Capacity of a pipe in each direction.
const PIPE_BYTES: usize = 32 * 1024;

/// Size of one read from a pipe.
const READ_BYTES: usize = 16 * 1024;

/// How long sent data may stay unacknowledged, and the keepalive interval of an idle connection.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_EVERY: Duration = Duration::from_secs(15);

/// How long an endpoint may take to end its stream after a complete response, before the stream is reset.
const END_STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// The connections of one worker.
pub struct Connections {
    pools: RefCell<HashMap<u64, Rc<H2Pool>>>,
    idle: Duration,
    head_bytes_max: u32,
}

/// The connections to one endpoint.
#[derive(Default)]
struct H2Pool {
    list: RefCell<Vec<Rc<Connection>>>,
    /// Held while connecting, so that concurrent requests share the new connection.
    connecting: tokio::sync::Mutex<()>,
}

/// The future that performs a connection's I/O. `None` after the connection has ended.
type Driver = Rc<RefCell<Option<client::Connection<dial::Stream>>>>;

struct Connection {
    sender: SendRequest<Bytes>,
    scheme: Scheme,
    /// Also provides the endpoint's limit on concurrent streams.
    driver: Driver,
    /// Number of requests in flight.
    open: Cell<usize>,
    /// When the last request ended.
    since: Cell<Instant>,
    /// Whether the connection is closed to new requests, after a GOAWAY or an error.
    retired: Cell<bool>,
}

/// A reservation for one stream on a connection.
pub struct StreamPermit(Rc<Connection>);

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.open.set(self.0.open.get() - 1);
        self.0.since.set(clock::now());
    }
}

impl Connections {
    /// Creates an empty set of connections.
    pub fn new(idle: Duration, head_bytes_max: usize) -> Connections {
        let head_bytes_max = u32::try_from(head_bytes_max).unwrap_or(u32::MAX);
        Connections { pools: RefCell::default(), idle, head_bytes_max }
    }

    /// Reserves a stream on an existing connection to the endpoint `key`, if one has capacity.
    pub fn take(&self, key: u64) -> Option<StreamPermit> {
        self.pools.borrow().get(&key)?.permit()
    }

    /// Reserves a stream, and uses `connect` to open a connection if none has capacity. Concurrent callers wait for
    /// that connection and share it.
    pub async fn permit(
        &self,
        key: u64,
        connect: impl Future<Output = Result<dial::Stream, ConnectError>>,
    ) -> Result<StreamPermit, ConnectError> {
        let pool = self.pools.borrow_mut().entry(key).or_default().clone();
        let _connecting = pool.connecting.lock().await;
        if let Some(permit) = pool.permit() {
            return Ok(permit);
        }
        let stream = connect.await?;
        let scheme = if matches!(stream, Either::Left(_)) { Scheme::HTTP } else { Scheme::HTTPS };
        let (sender, driver) =
            self.handshake(stream).await.map_err(|e| ConnectError::Other(io::Error::other(e)))?;
        let (open, since, retired) = (Cell::new(0), Cell::new(clock::now()), Cell::new(false));
        let connection = Rc::new(Connection { sender, scheme, driver, open, since, retired });
        pool.list.borrow_mut().push(connection.clone());
        Ok(connection.permit())
    }

    /// Performs the HTTP/2 handshake.
    async fn handshake(&self, stream: dial::Stream) -> Result<(SendRequest<Bytes>, Driver), h2::Error> {
        let socket = socket2::SockRef::from(match &stream {
            Either::Left(tcp) => tcp,
            Either::Right(tls) => tls.get_ref().0,
        });
        let keepalive = socket2::TcpKeepalive::new().with_time(PROBE_EVERY).with_interval(PROBE_EVERY);
        // If this fails, only timeouts detect a dead endpoint.
        let _ = socket.set_tcp_keepalive(&keepalive).and(socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT)));
        let (sender, mut connection) = client::Builder::new()
            .enable_push(false)
            .initial_max_send_streams(0)
            .initial_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .data_frame_budget(SMALL_FRAMES_BYTES)
            .max_send_buffer_size(SEND_BYTES_MAX)
            .max_header_list_size(self.head_bytes_max)
            .handshake::<_, Bytes>(stream)
            .await?;
        // Wait for the endpoint's initial SETTINGS with its stream limit (§3.4). Requests sent earlier could exceed the
        // limit and be refused or delayed. If the endpoint closes instead, the first request gets the error.
        poll_fn(|cx| {
            let has_ended = Pin::new(&mut connection).poll(cx).is_ready();
            match has_ended || connection.max_concurrent_send_streams() > 0 {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        })
        .await;
        let driver = Rc::new(RefCell::new(Some(connection)));
        let driven = driver.clone();
        tokio::task::spawn_local(async move {
            let ended = poll_fn(|cx| match driven.borrow_mut().as_mut() {
                Some(connection) => Pin::new(connection).poll(cx),
                None => Poll::Ready(Ok(())),
            });
            let ended = ended.await;
            // Remaining senders see the close only once the connection is dropped.
            *driven.borrow_mut() = None;
            if let Err(error) = ended {
                debug!(%error, "upstream HTTP/2 connection failed");
            }
        });
        Ok((sender, driver))
    }

    /// Drops connections that are expired, closed or lead to endpoints not in `keys`. Requests in flight finish first.
    pub fn sweep(&self, keys: &HashSet<u64>, now: Instant) {
        self.pools.borrow_mut().retain(|key, pool| {
            let is_used = |c: &Rc<Connection>| {
                c.open.get() > 0 || now.duration_since(c.since.get()) < self.idle && c.is_usable()
            };
            let mut list = pool.list.borrow_mut();
            list.retain(|c| keys.contains(key) && is_used(c));
            // Keep the pool while a request is connecting.
            !list.is_empty() || Rc::strong_count(pool) > 1
        });
    }

    /// Drops every connection after its requests have finished.
    pub fn clear(&self) {
        self.pools.borrow_mut().clear();
    }
}

impl H2Pool {
    /// Reserves a stream on the busiest connection with capacity, so that surplus connections expire.
    fn permit(&self) -> Option<StreamPermit> {
        let mut list = self.list.borrow_mut();
        list.retain(|c| c.open.get() > 0 || c.is_usable());
        list.iter().filter(|c| c.has_room()).max_by_key(|c| c.open.get()).map(Connection::permit)
    }
}

impl Connection {
    fn is_usable(&self) -> bool {
        // Fails after a GOAWAY or a connection error.
        let asked = || self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        !self.retired.get() && !matches!(asked(), Poll::Ready(Err(_)))
    }

    fn has_room(&self) -> bool {
        let driver = self.driver.borrow();
        let allowed = driver.as_ref().map_or(0, client::Connection::max_concurrent_send_streams);
        self.is_usable() && self.open.get() < allowed.min(STREAMS_MAX)
    }

    /// Opens a stream and sends the request head. `is_over` means that no body follows.
    async fn send_request(&self, request: Request<()>, is_over: bool) -> Result<Stream, h2::Error> {
        self.sender.clone().ready().await?.send_request(request, is_over)
    }

    fn permit(self: &Rc<Self>) -> StreamPermit {
        self.open.set(self.open.get() + 1);
        StreamPermit(self.clone())
    }
}

/// Both halves of a stream.
type Stream = (ResponseFuture, SendStream<Bytes>);

/// The cause of a failed attempt. `None` if there was no failure or its cause is unknown.
type FaultCell = Rc<Cell<Option<Fault>>>;

/// The pipe owner's handle to its stream. Dropping it resets the stream.
pub struct StreamGuard {
    fault_cell: FaultCell,
    ended: oneshot::Sender<()>,
}

impl StreamGuard {
    /// Returns the cause of the failure, if known.
    pub fn fault(&self) -> Option<Fault> {
        self.fault_cell.get()
    }

    /// Marks the response as complete, so that the stream can end without a reset.
    pub fn end(self) {
        // The stream task may have finished already.
        let _ = self.ended.send(());
    }
}

/// Starts a request with `permit`. The caller writes the request to the pipe and reads the response from it, both as
/// HTTP/1.
pub fn open(permit: StreamPermit) -> (DuplexStream, StreamGuard) {
    let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
    let (fault_cell, (ended, end)) = (FaultCell::default(), oneshot::channel());
    let guard = StreamGuard { fault_cell: fault_cell.clone(), ended };
    tokio::task::spawn_local(async move {
        tokio::select! {
            biased;
            () = abandoned(end) => {}
            () = forward(theirs, &permit, &fault_cell) => {}
        }
    });
    (ours, guard)
}

/// Returns when the guard is dropped, or [`END_STREAM_TIMEOUT`] after the response has ended.
async fn abandoned(end: oneshot::Receiver<()>) {
    if end.await.is_ok() {
        tokio::time::sleep(END_STREAM_TIMEOUT).await;
    }
}

async fn forward(pipe: DuplexStream, permit: &StreamPermit, fault_cell: &FaultCell) {
    let (read, out) = tokio::io::split(pipe);
    let mut reader = PipeReader { read, bytes: BytesMut::new(), body: BodyDecoder::new(Framing::Empty) };
    let request = match reader.head(permit.0.scheme.clone()).await {
        Ok(request) => request,
        Err(fault) => return fault_cell.set(Some(fault)),
    };
    let head_only = request.method() == Method::HEAD;
    let (mut response, stream) = match permit.0.send_request(request, reader.body.is_done()).await {
        Ok(stream) => stream,
        Err(error) => {
            permit.0.retired.set(true);
            return fault_cell.set(Some(if is_declined(&error) { Fault::Declined } else { Fault::Unsent }));
        }
    };
    let answered = async {
        let mut out = out;
        while let Some(Ok(interim)) = poll_fn(|cx| response.poll_informational(cx)).await {
            let mut text = head(&interim.into_parts().0);
            text.extend_from_slice(b"\r\n");
            if out.write_all(&text).await.is_err() {
                return;
            }
        }
        match response.await {
            Ok(response) => drop(write_response(response, head_only, out).await),
            Err(error) => {
                let (fault, retires) = classify(&error);
                debug!(%error, ?fault, "an HTTP/2 stream failed");
                fault_cell.set(fault);
                permit.0.retired.set(permit.0.retired.get() || retires);
            }
        }
    };
    tokio::select! {
        biased;
        () = reader.send(stream) => {}
        () = answered => {}
    }
}

/// Returns the fault for the request, and whether the connection must be retired.
fn classify(error: &h2::Error) -> (Option<Fault>, bool) {
    let is_reset = error.is_reset();
    let fault = if is_declined(error) { Some(Fault::Declined) } else { is_reset.then_some(Fault::Broke) };
    (fault, !is_reset)
}

/// Whether the endpoint guarantees that it did not process the request: it sent REFUSED_STREAM, or a GOAWAY with a
/// lower last stream ID (RFC 9113 §8.7).
fn is_declined(error: &h2::Error) -> bool {
    error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
}

/// Reads an HTTP/1 request from a pipe.
struct PipeReader {
    read: ReadHalf<DuplexStream>,
    bytes: BytesMut,
    body: BodyDecoder,
}

impl PipeReader {
    /// Reads the head. Fails if the pipe closes or the request cannot be represented in HTTP/2.
    async fn head(&mut self, scheme: Scheme) -> Result<Request<()>, Fault> {
        let mut lines = HeadScanner::default();
        let place = loop {
            // No size limit is needed: the balancer wrote this head, and the client's head was already checked.
            if let Some(place) = lines.scan(&self.bytes, usize::MAX).map_err(|_| Fault::InvalidForHttp2)? {
                break place;
            }
            if !self.more().await {
                return Err(Fault::Unsent);
            }
        };
        let (request, framing) =
            to_http2(&self.bytes[place.clone()], scheme).ok_or(Fault::InvalidForHttp2)?;
        self.bytes.advance(place.end);
        self.body = BodyDecoder::new(framing);
        Ok(request)
    }

    /// Forwards the body. Stays pending afterwards, because the response or the [`StreamGuard`] ends the request.
    async fn send(mut self, mut stream: SendStream<Bytes>) {
        // An endpoint that stops accepting the body may still respond, so the rest of the body is discarded.
        let mut takes = !self.body.is_done();
        let mut places = BodyRanges::default();
        loop {
            while !self.bytes.is_empty() && !self.body.is_done() {
                places.clear();
                let Ok(n) = self.body.decode(&self.bytes, &mut places) else { return };
                let taken = self.bytes.split_to(n).freeze();
                for place in places.iter() {
                    takes = takes && send_data_frames(&mut stream, taken.slice(place)).await;
                }
            }
            if self.body.is_done() && std::mem::take(&mut takes) {
                let trailers = header_map::parse(self.body.trailer()).filter(|trailers| !trailers.is_empty());
                let ended = match trailers {
                    Some(trailers) => stream.send_trailers(trailers),
                    None => stream.send_data(Bytes::new(), true),
                };
                if let Err(error) = ended {
                    debug!(%error, "endpoint stopped accepting the request body");
                }
            }
            // No data follows the body.
            self.bytes.clear();
            if !self.more().await {
                return pending().await;
            }
        }
    }

    async fn more(&mut self) -> bool {
        self.bytes.reserve(READ_BYTES);
        matches!(self.read.read_buf(&mut self.bytes).await, Ok(1..))
    }
}

/// Sends `data` as the flow control window allows. Returns false if the stream accepts no more data.
async fn send_data_frames(stream: &mut SendStream<Bytes>, mut data: Bytes) -> bool {
    while !data.is_empty() {
        stream.reserve_capacity(data.len());
        let Some(Ok(room)) = poll_fn(|cx| stream.poll_capacity(cx)).await else { return false };
        if stream.send_data(data.split_to(room.min(data.len())), false).is_err() {
            return false;
        }
    }
    true
}
