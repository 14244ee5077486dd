//! HTTP/2 to endpoints that speak it by prior knowledge (RFC 9113 §3.3), gRPC above all: a few connections to each, which
//! many requests share.
//!
//! Whoever carries a request out speaks HTTP/1 to every endpoint. To one of these it does so through a pipe in memory: a
//! task at the other end reads the request, asks over a stream of its own and writes the response as HTTP/1. So
//! attempts, time limits, backpressure, trailers and whatever else is decided about a request are the same
//! for both. Whoever has the pipe has a [`StreamGuard`] in the stream, too: it says that the response has ended, or is dropped, and
//! then the stream is reset, whatever its task waits for.
//!
//! # Why not hyper
//! It sends a body from a task of its own, which notices that nobody wants the request any more only when the endpoint
//! takes more of it: one that takes nothing would hold the stream for as long as the connection lasts.
//!
//! # Why not PING
//! gRPC's servers take a client that sends one now and then on a connection without data for an attacker
//! (`too_many_pings`), and close it with the calls that wait on it. The kernel is asked instead: what it sent must be
//! acknowledged, and a connection that rests is probed.

use std::cell::{Cell, RefCell};
use std::collections::{HashMap, HashSet};
use std::future::{pending, poll_fn};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use h2::client::{self, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{self, HeaderValue};
use http::uri::PathAndQuery;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri, Version};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;
use tracing::debug;

use super::error::ConnectError;
use super::retry::Fault;
use crate::clock;
use crate::{grpc, header_map};
use balancer_http1::{BodyDecoder, BodyRanges, Framing, HeadScanner, chunk_header, write_status_line};

/// Requests on one connection at a time, at most; an endpoint may allow fewer. One more opens another connection.
const STREAMS_MAX: usize = 100;

/// What an endpoint may send of one response before it is taken. There is room for that of each: clients that read slowly
/// keep nothing from the others on the connection.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;
const CONNECTION_WINDOW_BYTES: u32 = STREAMS_MAX as u32 * STREAM_WINDOW_BYTES;

/// What small messages may cost beyond their bytes until they are taken, each up to 256. By its own reckoning h2 would end the
/// connection for a single client that does not read a stream of them.
const SMALL_FRAMES_BYTES: usize = 64 << 20;

/// What is kept of one request while the endpoint does not take it.
const SEND_BYTES_MAX: usize = 128 * 1024;

/// What is in a pipe each way, at most.
const PIPE_BYTES: usize = 32 * 1024;

/// What is read from a pipe at once.
const READ_BYTES: usize = 16 * 1024;

/// How long what was sent may stay unacknowledged, and how often a connection that rests is probed.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_EVERY: Duration = Duration::from_secs(15);

/// How long an endpoint has to end its stream after the whole response: until then it is not reset.
const END_STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// What a path and a query must not have as it is (RFC 3986 §3.3 and §3.4), and clients send all the same.
const UNWISE: &AsciiSet =
    &CONTROLS.add(b'"').add(b'<').add(b'>').add(b'\\').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');

/// The connections of one worker.
pub struct Connections {
    pools: RefCell<HashMap<u64, Rc<H2Pool>>>,
    idle: Duration,
    head_bytes_max: u32,
}

/// Those to one endpoint.
#[derive(Default)]
struct H2Pool {
    list: RefCell<Vec<Rc<Connection>>>,
    /// Held while another one is made, which others then share.
    connecting: tokio::sync::Mutex<()>,
}

/// What moves the bytes of a connection; nothing once that has ended.
type Driver = Rc<RefCell<Option<client::Connection<TcpStream>>>>;

struct Connection {
    sender: SendRequest<Bytes>,
    /// Knows how many the endpoint allows at a time.
    driver: Driver,
    /// Requests that use it.
    open: Cell<usize>,
    /// When the last one of them ended.
    since: Cell<Instant>,
    /// Whether it takes no more: the endpoint said so, or it broke.
    retired: Cell<bool>,
}

/// A place on a connection, for one request.
pub struct StreamPermit(Rc<Connection>);

impl Drop for StreamPermit {
    fn drop(&mut self) {
        self.0.open.set(self.0.open.get() - 1);
        self.0.since.set(clock::now());
    }
}

impl Connections {
    /// None yet.
    pub fn new(idle: Duration, head_bytes_max: usize) -> Connections {
        let head_bytes_max = u32::try_from(head_bytes_max).unwrap_or(u32::MAX);
        Connections { pools: RefCell::default(), idle, head_bytes_max }
    }

    /// A place on a connection to the endpoint `key`, if there is one.
    pub fn take(&self, key: u64) -> Option<StreamPermit> {
        self.pools.borrow().get(&key)?.permit()
    }

    /// A place, on a new connection if there is none: then `connect` makes the TCP connection. Whoever asks meanwhile
    /// waits and shares it.
    pub async fn permit(
        &self,
        key: u64,
        connect: impl Future<Output = Result<TcpStream, ConnectError>>,
    ) -> Result<StreamPermit, ConnectError> {
        let pool = self.pools.borrow_mut().entry(key).or_default().clone();
        let _connecting = pool.connecting.lock().await;
        if let Some(permit) = pool.permit() {
            return Ok(permit);
        }
        let stream = connect.await?;
        let (sender, driver) =
            self.handshake(stream).await.map_err(|e| ConnectError::Other(io::Error::other(e)))?;
        let (open, since, retired) = (Cell::new(0), Cell::new(clock::now()), Cell::new(false));
        let connection = Rc::new(Connection { sender, driver, open, since, retired });
        pool.list.borrow_mut().push(connection.clone());
        Ok(connection.permit())
    }

    /// Begins to speak HTTP/2.
    async fn handshake(&self, stream: TcpStream) -> Result<(SendRequest<Bytes>, Driver), h2::Error> {
        let socket = socket2::SockRef::from(&stream);
        let keepalive = socket2::TcpKeepalive::new().with_time(PROBE_EVERY).with_interval(PROBE_EVERY);
        // Without it a dead endpoint is noticed by time limits alone.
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
        // First of all an endpoint says how many requests it takes at a time (§3.4). Of more than that, sent before, it would
        // refuse some, or they would wait until others end. If it closes instead, whoever asks hears of it.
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
            // Only then those learn of it who still have a sender.
            *driven.borrow_mut() = None;
            if let Err(error) = ended {
                debug!(%error, "an HTTP/2 connection to an endpoint broke");
            }
        });
        Ok((sender, driver))
    }

    /// Drops connections that have been idle for long, are closed, or lead to endpoints not among `keys`. What is under
    /// way on them ends first.
    pub fn sweep(&self, keys: &HashSet<u64>, now: Instant) {
        self.pools.borrow_mut().retain(|key, pool| {
            let is_used = |c: &Rc<Connection>| {
                c.open.get() > 0 || now.duration_since(c.since.get()) < self.idle && c.is_usable()
            };
            let mut list = pool.list.borrow_mut();
            list.retain(|c| keys.contains(key) && is_used(c));
            // Somebody may be making one.
            !list.is_empty() || Rc::strong_count(pool) > 1
        });
    }

    /// Drops every connection once nothing is under way on it.
    pub fn clear(&self) {
        self.pools.borrow_mut().clear();
    }
}

impl H2Pool {
    /// On the connection that has most to do and can do more: the others get a chance to grow old.
    fn permit(&self) -> Option<StreamPermit> {
        let mut list = self.list.borrow_mut();
        list.retain(|c| c.open.get() > 0 || c.is_usable());
        list.iter().filter(|c| c.has_room()).max_by_key(|c| c.open.get()).map(Connection::permit)
    }
}

impl Connection {
    fn is_usable(&self) -> bool {
        // Fails once the endpoint has said that it goes away, or the connection broke.
        let asked = || self.sender.clone().poll_ready(&mut Context::from_waker(Waker::noop()));
        !self.retired.get() && !matches!(asked(), Poll::Ready(Err(_)))
    }

    fn has_room(&self) -> bool {
        let driver = self.driver.borrow();
        let allowed = driver.as_ref().map_or(0, client::Connection::max_concurrent_send_streams);
        self.is_usable() && self.open.get() < allowed.min(STREAMS_MAX)
    }

    /// Opens a stream with the head of a request; `is_over` if nothing follows.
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

/// How an attempt failed, once that is known; nothing if it broke off and nobody can say more.
type FaultCell = Rc<Cell<Option<Fault>>>;

/// What whoever has the pipe has in its stream. Dropping it resets the stream.
pub struct StreamGuard {
    fault_cell: FaultCell,
    ended: oneshot::Sender<()>,
}

impl StreamGuard {
    /// How the attempt failed, where that is known.
    pub fn fault(&self) -> Option<Fault> {
        self.fault_cell.get()
    }

    /// The whole response has come: its stream may end by itself.
    pub fn end(self) {
        // It may have ended already.
        let _ = self.ended.send(());
    }
}

/// Begins a request at `permit`. What is written to the pipe is the request and what can be read is the response, both
/// as HTTP/1.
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

/// Returns when nobody waits for the stream any more.
async fn abandoned(end: oneshot::Receiver<()>) {
    if end.await.is_ok() {
        tokio::time::sleep(END_STREAM_TIMEOUT).await;
    }
}

async fn forward(pipe: DuplexStream, permit: &StreamPermit, fault_cell: &FaultCell) {
    let (read, out) = tokio::io::split(pipe);
    let mut reader = PipeReader { read, bytes: BytesMut::new(), body: BodyDecoder::new(Framing::Empty) };
    let request = match reader.head().await {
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

/// What an error means for its request, and whether its connection takes no more.
fn classify(error: &h2::Error) -> (Option<Fault>, bool) {
    let is_reset = error.is_reset();
    let fault = if is_declined(error) { Some(Fault::Declined) } else { is_reset.then_some(Fault::Broke) };
    (fault, !is_reset)
}

/// Whether the endpoint says that a request had no effect: it refused the stream, or that is beyond the last one that it
/// will look at (RFC 9113 §8.7).
fn is_declined(error: &h2::Error) -> bool {
    error.is_remote() && (error.is_go_away() || error.reason() == Some(h2::Reason::REFUSED_STREAM))
}

/// A request as it is written to a pipe.
struct PipeReader {
    read: ReadHalf<DuplexStream>,
    bytes: BytesMut,
    body: BodyDecoder,
}

impl PipeReader {
    /// The head, unless the other side gave up, or what it wrote cannot be said in HTTP/2.
    async fn head(&mut self) -> Result<Request<()>, Fault> {
        let mut lines = HeadScanner::default();
        let place = loop {
            // It was written here: however long it is, the client's was within its limits.
            if let Some(place) = lines.scan(&self.bytes, usize::MAX).map_err(|_| Fault::InvalidForHttp2)? {
                break place;
            }
            if !self.more().await {
                return Err(Fault::Unsent);
            }
        };
        let (request, framing) = to_http2(&self.bytes[place.clone()]).ok_or(Fault::InvalidForHttp2)?;
        self.bytes.advance(place.end);
        self.body = BodyDecoder::new(framing);
        Ok(request)
    }

    /// Sends the body on. Never returns: how the request ends is told by its response and its [`StreamGuard`].
    async fn send(mut self, mut stream: SendStream<Bytes>) {
        // An endpoint that wants no more of a body may still answer: what comes is dropped.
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
                    debug!(%error, "an endpoint wants no more of a request");
                }
            }
            // Nothing comes behind the body.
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

/// Sends `data` as far as the endpoint opens its window. Returns whether it takes more.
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

/// Reads a head of HTTP/1 that was written here.
fn to_http2(head: &[u8]) -> Option<(Request<()>, Framing)> {
    let (start, lines) = head.split_at(memchr::memchr(b'\n', head)? + 1);
    let mut words = start.split(|&b| b == b' ');
    let (method, path) = (words.next()?, std::str::from_utf8(words.next()?).ok()?);
    let mut fields = header_map::parse(lines)?;
    let host = fields.remove(header::HOST)?;
    let framing = match (fields.remove(header::TRANSFER_ENCODING), fields.get(header::CONTENT_LENGTH)) {
        (Some(_), _) => Framing::Chunked,
        (None, Some(length)) => Framing::Length(length.to_str().ok()?.parse().ok()?),
        (None, None) => Framing::Empty,
    };
    // A connection has no fields in HTTP/2 (RFC 9113 §8.2.2), and no others of them are written here.
    fields.remove(header::CONNECTION);
    fields.remove(header::UPGRADE);
    // Trailers are taken, and gRPC's servers refuse who does not say so.
    fields.insert(header::TE, HeaderValue::from_static("trailers"));
    let uri = Uri::builder().scheme("http").authority(host.as_bytes()).path_and_query(target(path)?);
    let request = Request::builder().version(Version::HTTP_2).method(method).uri(uri.build().ok()?);
    let mut request = request.body(()).ok()?;
    *request.headers_mut() = fields;
    Some((request, framing))
}

/// A path and a query as HTTP/2 has them: as they came, unless they have what would have had to be encoded.
fn target(text: &str) -> Option<PathAndQuery> {
    let encoded = || PathAndQuery::try_from(utf8_percent_encode(text, UNWISE).to_string());
    PathAndQuery::try_from(text).or_else(|_| encoded()).ok()
}

/// Writes a response as HTTP/1 has it. A broken one has no end.
async fn write_response(
    response: Response<RecvStream>,
    head_only: bool,
    mut out: WriteHalf<DuplexStream>,
) -> io::Result<()> {
    let (mut parts, mut body) = response.into_parts();
    let is_bodiless = head_only || matches!(parts.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if !is_bodiless && announces_trailers(&parts.headers) {
        parts.headers.remove(header::CONTENT_LENGTH);
    }
    let is_delimited = is_bodiless || parts.headers.contains_key(header::CONTENT_LENGTH);
    let is_chunked = !is_delimited && !body.is_end_stream();
    let mut text = head(&parts);
    text.extend_from_slice(match (is_delimited, is_chunked) {
        (true, _) => b"",
        (false, true) => b"transfer-encoding: chunked\r\n",
        // One that is over with its head, as an error of gRPC, is so for the client, too.
        (false, false) => b"content-length: 0\r\n",
    });
    text.extend_from_slice(b"\r\n");
    out.write_all(&text).await?;
    while let Some(data) = body.data().await {
        let data = data.map_err(io::Error::other)?;
        if !data.is_empty() {
            let mut room = [0; 18];
            let chunk = is_chunked.then(|| chunk_header(data.len(), &mut room));
            out.write_all(chunk.unwrap_or_default()).await?;
            out.write_all(&data).await?;
            out.write_all(if is_chunked { b"\r\n" } else { b"" }).await?;
            body.flow_control().release_capacity(data.len()).map_err(io::Error::other)?;
        }
    }
    let trailers = body.trailers().await.map_err(io::Error::other)?;
    if is_chunked {
        let mut end = b"0\r\n".to_vec();
        trailers.iter().for_each(|trailers| header_map::write(trailers, &mut end));
        end.extend_from_slice(b"\r\n");
        out.write_all(&end).await?;
    }
    Ok(())
}

/// Whether a response says that trailers follow. HTTP/1 has none behind a length, so it has to go on in chunks, as does a request
/// that names its trailers; h2 holds either to the length that it said.
fn announces_trailers(response: &HeaderMap) -> bool {
    response.contains_key(header::TRAILER)
        || response.get(header::CONTENT_TYPE).is_some_and(|kind| grpc::is_grpc_content_type(kind.as_bytes()))
}

/// A response's head as HTTP/1 has it, up to what says how its body is delimited. h2 takes none with a connection's fields.
fn head(parts: &http::response::Parts) -> Vec<u8> {
    let mut text = Vec::with_capacity(256);
    write_status_line(&mut text, true, parts.status, b"");
    header_map::write(&parts.headers, &mut text);
    text
}
