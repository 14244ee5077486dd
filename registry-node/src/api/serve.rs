//! Carries connections: accepts, guards, and lets go.
//!
//! Both protocols come on one port: a connection that begins with HTTP/2's preface is HTTP/2, any other is
//! HTTP/1.1. Every wait for a client has an end: for its first bytes, for its first request's head, for its next
//! request, for an answer to a ping. When this node stops, connections are told, finish what they are at, and are
//! dropped after a grace.

use std::{
    convert::Infallible,
    future::{self, poll_fn},
    io,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Poll,
    time::Duration,
};

use axum::{Router, body::Body, response::Response};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    server::conn::auto,
};
use registry_core::{config::Limits, metrics::Metrics, protocol_detect::DetectedConnection};
use socket2::SockRef;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::Semaphore,
    time::{sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::ServiceExt;
use tracing::{debug, warn};

use super::{
    overload::{self, Limit, REJECTION_TIMEOUT, REJECTIONS_MAX, Refusals},
    request::Connection,
    slow_consumer::{StreamExecutor, run_until_stalled},
};

/// How long an HTTP/1.1 connection may wait for its next request. Beyond the 90 s after which common clients close
/// an idle connection themselves: if it were the heartbeat's interval, their request would meet our close.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// HTTP/2 pings of an idle connection, and how long their answers may take: a dead peer is noticed in 7 s.
const PING_EVERY: Duration = Duration::from_secs(4);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// Bytes of a stream that wait for its client's window: what one that stops reading costs, besides a message.
const SEND_BYTES_MAX: usize = 64 << 10;

/// How long requests under way may go on when this node stops; longer than a call waits for a leader.
const GRACE: Duration = Duration::from_secs(5);

/// Between two attempts to accept when descriptors or memory are short: others have to let go first.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// After a connection that could not even be told that it is one too many.
const REFUSAL_PAUSE: Duration = Duration::from_millis(5);

/// Serves `router` on `listener` until `stop`; connections end on their own tasks of `tracker`, within the grace.
/// Those beyond the limit are told so and counted in `metrics`.
pub async fn serve(
    listener: TcpListener,
    router: Router,
    limits: Arc<Limits>,
    metrics: Arc<Metrics>,
    stop: CancellationToken,
    tracker: TaskTracker,
) {
    let max = limits.connections_max;
    let (permits, telling) = (Arc::new(Semaphore::new(max)), Arc::new(Semaphore::new(REJECTIONS_MAX)));
    let (full, refusals) = (overload::too_many_connections(max, router.clone()), Refusals::new(metrics));
    while let Some((stream, peer)) = stop.run_until_cancelled(accept(&listener)).await {
        if let Ok(permit) = permits.clone().try_acquire_owned() {
            let carry = carry(stream, peer, router.clone(), limits.clone(), stop.clone());
            tracker.spawn(async move {
                carry.await;
                drop(permit);
            });
            continue;
        }
        refusals.note(Limit::Connections, max);
        let Ok(permit) = telling.clone().try_acquire_owned() else {
            // Beyond those too it is closed at once, and the next one is not looked at as fast as clients come back.
            drop(stream);
            stop.run_until_cancelled(sleep(REFUSAL_PAUSE)).await;
            continue;
        };
        let carry = carry(stream, peer, full.clone(), limits.clone(), stop.child_token());
        tracker.spawn(async move {
            let _ = timeout(REJECTION_TIMEOUT, carry).await; // who asks nothing is told nothing
            drop(permit);
        });
    }
}

/// The next connection.
async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) if is_the_peers(&error) => {
                debug!(%error, "a connection failed before it was accepted")
            }
            Err(error) => {
                warn!(%error, "cannot accept connections");
                sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
}

fn is_the_peers(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

async fn carry(
    stream: TcpStream,
    peer: SocketAddr,
    router: Router,
    limits: Arc<Limits>,
    stop: CancellationToken,
) {
    let _ = stream.set_nodelay(true); // Slower without, not wrong.
    // HTTP/1.1 has no pings: what a client does not acknowledge ends its connection.
    let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(limits.stall_timeout)); // Later without.
    let begun = stop.run_until_cancelled(timeout(limits.head_timeout, DetectedConnection::new(stream))).await;
    let Some(Ok(Ok(stream))) = begun else {
        debug!(%peer, "a connection ended before its first request");
        return;
    };
    // HTTP/2 has its pings to notice a dead peer; an HTTP/1.1 client has to ask something.
    let asked = AtomicBool::new(stream.is_http2());
    let streams = Arc::new(Semaphore::new(limits.streams_per_connection_max as usize));
    let service = service_fn(|mut request: hyper::Request<Incoming>| {
        asked.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(Connection { peer, stop: stop.clone(), streams: streams.clone() });
        // Gone with the answer's head: a stream would keep the room for it as long as it lasts.
        let answer = Box::pin(router.clone().oneshot(request.map(Body::new)));
        async move { Ok::<Response, Infallible>(answer.await.unwrap_or_else(|never| match never {})) }
    });
    let http = builder(&limits);
    // Over HTTP/1.1 the connection itself makes the stream that may stall; over HTTP/2 each stream has its carrier.
    let serving = http.serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(serving);
    let ended = tokio::select! {
        ended = together(run_until_stalled(limits.stall_timeout, connection.as_mut())) => match ended {
            Some(ended) => ended,
            None => return debug!(%peer, "a connection was let go: its client reads no more"),
        },
        () = still_silent(&asked, limits.head_timeout) => return,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            timeout(GRACE, connection).await.unwrap_or(Ok(()))
        }
    };
    if let Err(error) = ended {
        debug!(%peer, error, "a connection ended badly");
    }
}

/// Lets `connection` go on one turn later than it is called. Answers that become ready together, as those of one log
/// entry do, would else each call it and leave each by a write of its own.
async fn together<F: Future + Unpin>(mut connection: F) -> F::Output {
    let mut has_let_others_go_first = false;
    poll_fn(|cx| {
        has_let_others_go_first = !has_let_others_go_first;
        if has_let_others_go_first {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Pin::new(&mut connection).poll(cx)
    })
    .await
}

/// Returns after `wait` if nothing has been asked by then; otherwise never.
async fn still_silent(asked: &AtomicBool, wait: Duration) {
    sleep(wait).await;
    if asked.load(Ordering::Relaxed) {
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

/// What HTTP/2 allows: besides the watches and pipelines, which last, an eighth more. Whoever has all of those is told
/// so, and short calls still get through; they wait for each other, as HTTP/2 has it.
fn concurrent_streams(lasting: u32) -> u32 {
    lasting.saturating_add((lasting / 8).max(1))
}
