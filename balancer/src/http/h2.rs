//! A client's HTTP/2 connection (RFC 9113), which serves each stream in its own task.
//!
//! ```text
//! serve ─▶ the h2 crate ─▶ wire (socket I/O) ─▶ frames (flood and error detection)
//!   ├─▶ streams (activity, for timeouts)
//!   └─▶ downstream (one stream) ─▶ heads (validation), body, writer
//! ```
//!
//! The `h2` crate implements framing, HPACK and flow control. Request heads pass the same validation as in HTTP/1, so
//! routing, header rules and rejections are the same for both protocols.
//!
//! The connection is closed if the client opens no stream within the header timeout, stays idle for the keep-alive timeout,
//! does not acknowledge a PING, stops reading its responses, or exceeds the limits in [`frames`].

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use h2::server::{Builder, Connection, SendResponse};
use h2::{Ping, PingPong, RecvStream};
use http::header::CONTENT_TYPE;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::debug;

use self::client::Client;
pub use self::client::Peer;
use self::frames::ConnectionError;
use self::streams::{Piece, Stream, Streams};
use self::wire::Monitored;
use self::writer::Writer;
use super::worker::Worker;
use crate::config::Limits;
use crate::http::downstream::ListenerKind;
use crate::net::coalesce::Coalescing;
use crate::net::deadline::Deadline;
use crate::net::window;
use crate::upstream::binding::Bindings;
use crate::{clock, grpc};

mod body;
mod client;
mod downstream;
mod frames;
mod heads;
mod streams;
mod wire;
mod writer;

#[cfg(test)]
mod tests;

/// The start of the client connection preface, up to where an HTTP/1 parser sees the end of a head.
pub const PREFACE_HEAD: &[u8] = b"PRI * HTTP/2.0\r\n\r\n";

/// The receive window of a connection, which bounds its buffered request bodies, with narrow and with wide stream
/// [windows](window). 32 or 8 bodies must wait for slow endpoints before they block the other streams.
const CONNECTION_WINDOW_BYTES: u32 = 32 * window::NARROW_BYTES;
const WIDE_CONNECTION_WINDOW_BYTES: u32 = 8 * window::WIDE_BYTES;

/// Budget for the overhead of unread small DATA frames, up to 256 bytes each. It allows a dozen waiting bodies that consist
/// of 20-byte messages. Exceeding it closes the connection, which could otherwise use unbounded memory.
const SMALL_FRAMES_BYTES: usize = 32 << 20;

/// Maximum buffered data of one response that the client is not reading.
const SEND_BYTES_MAX: usize = 128 * 1024;

/// Maximum number of streams that the client resets before they are accepted (CVE-2023-44487). More close the connection.
/// A high `maxConcurrentStreams` raises it to half of that limit.
const RESETS_MAX: usize = 64;

/// Maximum number of streams that are reset because of client errors. More close the connection.
const ERRORS_MAX: usize = 256;

/// A client that has sent nothing for `PING_INTERVAL` is sent a PING, which it must acknowledge within `PING_TIMEOUT`.
const PING_INTERVAL: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(20);

/// How long to wait for the client to complete a graceful shutdown once nothing remains to be sent.
const GOAWAY_TIMEOUT: Duration = Duration::from_secs(1);

/// On a drained host, a public connection gets its GOAWAY no earlier than at this age. Clients fail some of the requests that
/// cross a GOAWAY, and their retries must not meet the next one.
const DRAINED_AGE_MIN: Duration = Duration::from_secs(5);
/// That GOAWAY waits for a pause of `DRAINED_PAUSE` between requests, but for no longer than `DRAINED_WAIT_MAX`.
const DRAINED_PAUSE: Duration = Duration::from_millis(500);
const DRAINED_WAIT_MAX: Duration = Duration::from_secs(20);

/// The connection's I/O, as h2 sees it.
type Wire<S> = Coalescing<Monitored<S>>;

/// Serves `stream` until it ends. `already_read` holds the bytes that were consumed while detecting the preface.
/// Returns whether the connection ended without an error.
pub async fn serve<S>(worker: Rc<Worker>, stream: S, already_read: Vec<u8>, peer: Peer) -> bool
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let streams = Streams::new(clock::now());
    let wire =
        Coalescing::new(Monitored::new(stream, already_read, streams.clone(), worker.limits.streams_max));
    let timer = worker.deadlines.add();
    let client = Rc::new(Client { worker, peer, streams, bindings: Bindings::default() });
    let result = match handshake(&client.worker, &wire, &timer).await {
        Ok(Some(connection)) => accept_streams(&client, connection, &wire, &timer).await,
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    if let Some(why) = client.streams.connection_error() {
        debug!(peer = client.peer.address, %why, "closed an HTTP/2 connection because of a client error");
    } else if let Err(error) = result {
        debug!(peer = client.peer.address, %error, "an HTTP/2 connection failed");
    } else {
        return true;
    }
    false
}

/// Waits for the client's preface. Returns `None` if a write fails or the header timeout expires.
async fn handshake<S>(
    worker: &Worker,
    wire: &Wire<S>,
    timer: &Deadline,
) -> Result<Option<Connection<Wire<S>, Piece>>, h2::Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let since = clock::now();
    let mut handshake = pin!(builder(&worker.limits).handshake(wire.clone()));
    poll_fn(|cx| {
        if let Poll::Ready(result) = handshake.as_mut().poll(cx) {
            return Poll::Ready(result.map(Some));
        }
        if let Poll::Ready(Err(_)) = wire.poll_send(cx) {
            return Poll::Ready(Ok(None));
        }
        worker.poll_client_timeout(cx, timer, since, worker.limits.header_timeout).map(|()| Ok(None))
    })
    .await
}

/// Drives `connection` and starts a task for each new stream, until the connection ends.
async fn accept_streams<S>(
    client: &Rc<Client>,
    mut connection: Connection<Wire<S>, Piece>,
    wire: &Wire<S>,
    timer: &Deadline,
) -> Result<(), h2::Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let Client { worker, streams, peer, .. } = &**client;
    // The callers at an internal listener have no other balancer to go to.
    let is_public = !matches!(peer.listener, ListenerKind::Internal(_));
    let opened = clock::now();
    let mut may_leave_at = None;
    let pings = connection.ping_pong().expect("the PING handle is taken only once");
    let mut ping_timeout = pin!(keep_alive(pings, streams));
    let (mut goaway_sent, mut is_wide) = (None, false);
    poll_fn(|cx| {
        // This fails until the client has acknowledged the first SETTINGS.
        if !is_wide
            && streams.wants_wide_windows()
            && connection.set_initial_window_size(window::WIDE_BYTES).is_ok()
        {
            connection.set_target_window_size(WIDE_CONNECTION_WINDOW_BYTES);
            is_wide = true;
        }
        loop {
            while let Poll::Ready(next) = pin!(connection.accept()).poll(cx) {
                match next {
                    Some(Ok((request, response))) => spawn_stream(client, request, response),
                    Some(Err(error)) => return Poll::Ready(Err(error)),
                    None => return Poll::Ready(Ok(())),
                }
            }
            let write_failed = matches!(wire.poll_send_batch(cx, streams.active()), Poll::Ready(Err(_)));
            if write_failed || ping_timeout.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(()));
            }
            let idle_timeout = match goaway_sent {
                Some(_) => GOAWAY_TIMEOUT,
                None if streams.any() => worker.limits.keep_alive,
                None => worker.limits.header_timeout,
            };
            let mut until = streams.until(clock::now(), idle_timeout, worker.body_idle_timeout());
            let error = streams.connection_error();
            if let Some(sent_at) = goaway_sent {
                let earliest = sent_at + GOAWAY_TIMEOUT;
                return timer.poll(cx, if error.is_some() { earliest } else { until.max(earliest) }).map(Ok);
            }
            if is_public && worker.readiness.is_drained() {
                let earliest =
                    *may_leave_at.get_or_insert_with(|| clock::now().max(opened + DRAINED_AGE_MIN));
                let paused = streams.until(clock::now(), DRAINED_PAUSE, worker.body_idle_timeout());
                until = until.min(paused.clamp(earliest, earliest + DRAINED_WAIT_MAX));
            } else {
                may_leave_at = None;
            }
            if error.is_none() && !worker.is_draining() && timer.poll(cx, until).is_pending() {
                return Poll::Pending;
            }
            match error {
                Some(ConnectionError::Broken(reason)) => connection.abrupt_shutdown(reason),
                Some(ConnectionError::Flood) | None => connection.graceful_shutdown(),
            }
            goaway_sent = Some(clock::now());
        }
    })
    .await
}

fn spawn_stream(client: &Rc<Client>, request: http::Request<RecvStream>, response: SendResponse<Piece>) {
    let writer = Writer::new(response, client.streams.clone());
    let stream = Stream::open(&client.streams);
    // A browser reaches the limit only briefly, but gRPC streams may never end.
    if client.streams.active() == client.worker.limits.streams_max as usize
        && request.headers().get(CONTENT_TYPE).is_some_and(|kind| grpc::is_grpc_content_type(kind.as_bytes()))
    {
        client.worker.warn_of_stream_limit(&client.peer.address);
    }
    // The future takes several kilobytes, and spawning would copy it several times.
    let task = Box::pin(downstream::serve(client.clone(), stream, request, writer));
    client.worker.tasks.spawn_local(task);
}

/// Sends PINGs to an idle client, and returns when one is not acknowledged. The timeout is extended while the client is still
/// reading responses, because the PING is queued behind them.
async fn keep_alive(mut pings: PingPong, streams: &Streams) {
    loop {
        let until = Instant::from_std(streams.last_read()) + PING_INTERVAL;
        if Instant::now() < until {
            sleep_until(until).await;
            continue;
        }
        let mut pong = pin!(pings.ping(Ping::opaque()));
        let mut since = clock::now();
        loop {
            match timeout(PING_TIMEOUT, pong.as_mut()).await {
                Ok(Ok(_)) => break,
                Err(_) if streams.is_reading_since(since) => since = clock::now(),
                _ => return,
            }
        }
    }
}

fn builder(limits: &Limits) -> Builder {
    let mut builder = Builder::new();
    builder
        .max_concurrent_streams(limits.streams_max)
        .initial_window_size(window::NARROW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .data_frame_budget(SMALL_FRAMES_BYTES)
        .max_send_buffer_size(SEND_BYTES_MAX)
        .max_header_list_size(u32::try_from(limits.buffer_bytes_max).unwrap_or(u32::MAX))
        .max_pending_accept_reset_streams(RESETS_MAX.max(limits.streams_max as usize / 2))
        .max_local_error_reset_streams(Some(ERRORS_MAX));
    builder
}
