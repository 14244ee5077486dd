//! Accepts and serves client connections, and enforces their limits and timeouts.
//!
//! A connection that starts with the HTTP/2 preface, after any TLS handshake, is served as HTTP/2, and any other as
//! HTTP/1.1. Timeouts apply to the handshake and first bytes, the first request's headers, the next request and ping
//! acknowledgements. At shutdown, connections are closed gracefully and dropped after a grace period.

use std::{
    future, io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{
    body::Body,
    extract::Request,
    http::{HeaderValue, Method, Version, header},
    response::Response,
};
use futures_util::future::BoxFuture;
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use registry_core::{
    config::{Limits, Tls, TlsMode},
    metrics::Metrics,
    protocol_detect::DetectedConnection,
};
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{debug, warn};

use super::{
    connection::{Connection, is_grpc},
    handler::Handler,
    overload::{self, Limit, REJECTION_TIMEOUT, REJECTIONS_MAX, Refusals},
    reply::{self, Problem},
    shedding::Shedder,
    slots::{NoSlot, Slots},
    slow_consumer::{StreamExecutor, run_until_stalled},
    write_buffer,
};

/// Idle timeout of an HTTP/1.1 connection. It exceeds the 90 s after which common clients close idle connections. A
/// timeout near the heartbeat interval would make requests race with the close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// HTTP/2 keep-alive interval and timeout. Together they detect a dead client within 14 s. A shorter timeout would close
/// the connections of a slow link, and those of a starved node, which then needs a handshake for each.
const PING_EVERY: Duration = Duration::from_secs(4);
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Send buffer size per stream. A client that stops reading costs this much memory plus one message.
const SEND_BYTES_MAX: usize = 64 << 10;

/// Time allowed for in-flight requests at shutdown. It is longer than a call waits for a leader.
const GRACE: Duration = Duration::from_secs(5);

/// Time allowed at shutdown for an HTTP/2 client to read the last responses and close the connection.
const LINGER: Duration = Duration::from_secs(1);

/// Delay before retrying `accept` after running out of descriptors or memory.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Delay after closing an excess connection without a response.
const REFUSAL_PAUSE: Duration = Duration::from_millis(5);

/// The limits of a port, its TLS configuration if it has one, and the queue for its handshakes.
type Settings = (Arc<Limits>, Option<Arc<Tls>>, Arc<Shedder>);

/// Serves `handler` on `listener` until `stop` is cancelled. Each connection runs as a task of `tracker` and ends within
/// the grace period. Connections over the limit receive an error and are counted in `metrics`.
pub async fn serve(
    listener: TcpListener,
    handler: Handler,
    settings: Settings,
    metrics: Arc<Metrics>,
    stop: CancellationToken,
    tracker: TaskTracker,
) {
    let max = settings.0.connections_max;
    let (slots, rejection_permits) = (Slots::new(max), Arc::new(Semaphore::new(REJECTIONS_MAX)));
    let rejection = |limit| (limit, overload::too_many_connections(limit, handler.clone()));
    let (full, reserved) = (rejection(Limit::Connections(max)), rejection(Limit::AddressShare(max)));
    let refusals = Refusals::new(metrics);
    while let Some((stream, peer)) = stop.run_until_cancelled(accept(&listener)).await {
        let serve_with = |stream, handler: &Handler, stop| {
            serve_client(stream, peer, handler.clone(), settings.clone(), stop)
        };
        let no_slot = match slots.take(peer.ip()) {
            Ok(slot) => {
                let serve_client = serve_with(stream, &handler, stop.clone());
                tracker.spawn(async move {
                    serve_client.await;
                    drop(slot);
                });
                continue;
            }
            Err(no_slot) => no_slot,
        };
        let (limit, reject) = if no_slot == NoSlot::PortFull { &full } else { &reserved };
        refusals.note_from(*limit, Some(peer.ip()));
        if no_slot == NoSlot::Reserved && settings.1.is_some() && settings.2.is_overloaded() {
            continue; // its error would need a handshake, for which other addresses are waiting
        }
        let Ok(permit) = rejection_permits.clone().try_acquire_owned() else {
            // The rejection limit is reached too. A pause slows down reconnecting clients, but also other addresses.
            drop(stream);
            if no_slot == NoSlot::PortFull {
                stop.run_until_cancelled(sleep(REFUSAL_PAUSE)).await;
            }
            continue;
        };
        let serve_client = serve_with(stream, reject, stop.child_token());
        tracker.spawn(async move {
            let _ = timeout(REJECTION_TIMEOUT, serve_client).await; // closes a connection that sends no request
            drop(permit);
        });
    }
}

/// Accepts the next connection, retrying after errors.
pub async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) if is_connection_error(&error) => {
                debug!(%error, "a connection failed before it was accepted")
            }
            Err(error) => {
                warn!(%error, "cannot accept connections");
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

fn is_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

async fn serve_client(
    stream: TcpStream,
    peer: SocketAddr,
    handler: Handler,
    (limits, tls, shedder): Settings,
    stop: CancellationToken,
) {
    // Without TLS a connection costs little, and its first request may be a heartbeat.
    if tls.is_some()
        && stop.run_until_cancelled(Box::pin(shedder.admit_handshake(&stream))).await != Some(true)
    {
        return debug!(%peer, "closed a connection before its handshake");
    }
    let _ = stream.set_nodelay(true); // A failure only increases latency.
    // HTTP/1.1 has no pings, so close the connection when sent data stays unacknowledged. A failure only delays that.
    let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(limits.stall_timeout));
    let requires_tls = tls.as_ref().is_some_and(|tls| tls.client_mode == TlsMode::Require);
    let acceptor = tls.map(|tls| async move { Some(tls.certificates.fresh_config().await.clients.clone()) });
    let begun = stop
        .run_until_cancelled(timeout(limits.head_timeout, DetectedConnection::new(stream, acceptor)))
        .await;
    let Some(Ok(Ok(stream))) = begun else {
        debug!(%peer, "a connection ended before its first request");
        return;
    };
    let tls = stream.is_tls();
    if requires_tls && !tls {
        return Box::pin(refuse_plain_text(stream, &limits)).await;
    }
    // Pings detect a dead HTTP/2 client. An HTTP/1.1 client must send a request within the timeout.
    let is_http2 = stream.is_http2();
    let has_request = AtomicBool::new(is_http2);
    let streams = Arc::new(Semaphore::new(limits.streams_per_connection_max as usize));
    let service = service_fn(|mut request: hyper::Request<Incoming>| {
        has_request.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(Connection {
            peer,
            stop: stop.clone(),
            streams: streams.clone(),
            tls,
        });
        ResponseFuture::new(&handler, request, &limits)
    });
    let http = builder(&limits);
    let (stream, flusher) = write_buffer::wrap(stream, is_http2);
    // An HTTP/1.1 response is polled by the connection task. Each HTTP/2 stream has its own task and stall check.
    let serving = http.serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(serving);
    let ended = tokio::select! {
        ended = flusher.drive(run_until_stalled(limits.stall_timeout, connection.as_mut())) => match ended {
            Ok(Some(ended)) => ended,
            Ok(None) => return debug!(%peer, "closed a connection: the client stopped reading"),
            Err(error) => Err(error.into()),
        },
        () = first_request_timeout(&has_request, limits.head_timeout) => return,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            let Ok(ended) = timeout(GRACE, flusher.drive(connection)).await else { return };
            if is_http2 {
                let _ = timeout(LINGER, flusher.linger()).await;
            }
            ended.unwrap_or_else(|error| Err(error.into()))
        }
    };
    if let Err(error) = ended {
        debug!(%peer, error, "a connection ended with an error");
    }
}

/// The future of hyper's service. With an async block instead, the compiler cannot prove that a connection is `Send`.
struct ResponseFuture {
    response: BoxFuture<'static, Response>,
    /// hyper omits the body of a response to HEAD only for HTTP/1.
    drops_body: bool,
}

impl ResponseFuture {
    fn new(handler: &Handler, request: Request<Incoming>, limits: &Limits) -> ResponseFuture {
        let drops_body = request.method() == Method::HEAD && request.version() == Version::HTTP_2;
        let request = flux_body::discard_if_unread(request, limits.body_timeout);
        ResponseFuture { response: handler.call(request), drops_body }
    }
}

impl Future for ResponseFuture {
    type Output = Result<Response, !>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let response = ready!(self.response.as_mut().poll(cx));
        Poll::Ready(Ok(if self.drops_body { response.map(|_| Body::empty()) } else { response }))
    }
}

/// Tells a client that sends plain text to a TLS port what to do, and closes the connection.
async fn refuse_plain_text(stream: DetectedConnection, limits: &Limits) {
    let refuse = |request: Request| async move {
        let why = "this port requires TLS: use https:// and the CA file of the cluster".to_owned();
        let grpc = is_grpc(request.headers());
        let mut response = reply::refuse(grpc, tonic::Code::FailedPrecondition, Problem::tls_required(why));
        if request.version() < Version::HTTP_2 {
            // Closing a connection with an unread body resets it, and the client would lose the response.
            flux_body::discard(request.into_body()).await;
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    };
    let handler = Handler::new(move |request| Box::pin(refuse(request)));
    let service = service_fn(|request| ResponseFuture::new(&handler, request, limits));
    let http = builder(limits);
    let _ = timeout(REJECTION_TIMEOUT, http.serve_connection(TokioIo::new(stream), service)).await;
}

/// Completes after `wait` if no request has arrived by then. Otherwise it never completes.
async fn first_request_timeout(has_request: &AtomicBool, wait: Duration) {
    sleep(wait).await;
    if has_request.load(Ordering::Relaxed) {
        future::pending::<()>().await;
    }
}

fn builder(limits: &Limits) -> auto::Builder<StreamExecutor> {
    let mut http = auto::Builder::new(StreamExecutor(limits.stall_timeout));
    http.http1()
        .timer(TokioTimer::new())
        .header_read_timeout(IDLE_TIMEOUT)
        .max_buf_size(limits.head_bytes_max);
    http.http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .max_concurrent_streams(concurrent_streams(limits.streams_per_connection_max))
        .max_send_buf_size(SEND_BYTES_MAX)
        .max_header_list_size(limits.head_bytes_max as u32);
    http
}

/// Returns the HTTP/2 stream limit: the limit on watches and pipelines plus one eighth. A client at the watch limit can
/// then still receive the error and make unary calls, which HTTP/2 queues when necessary.
fn concurrent_streams(lasting: u32) -> u32 {
    lasting.saturating_add((lasting / 8).max(1))
}
