//! An accept loop with graceful shutdown: it stops accepting, waits for in-flight requests, then closes the rest.
//!
//! # Why not `axum::serve`
//! Its graceful shutdown has no deadline, so one slow client could keep the process alive indefinitely.

use std::{
    future,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{Router, extract::ConnectInfo, response::IntoResponse as _};
use hyper::{
    Request, StatusCode,
    body::Incoming,
    header::CONNECTION,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::{conn::auto::Builder, graceful::GracefulShutdown},
    service::TowerToHyperService,
};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::log::debug;

/// Maximum number of open connections. Further clients wait in the listen queue, which bounds memory use.
const CONNECTIONS_MAX: usize = 4_096;
/// Timeout for reading the request headers. It also applies to a client that sends nothing.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for discarding a request body that the handler does not read.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the request headers, as in the registry and the balancer. Larger requests get 431.
const HEADER_BYTES_MAX: u32 = 64 << 10;
/// Delay after a failed accept, for example when file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves `router` until `stop` is cancelled, then waits up to `grace` for in-flight requests.
pub async fn serve(listener: TcpListener, router: Router, stop: CancellationToken, grace: Duration) {
    let stop = async {
        stop.cancelled().await;
        grace
    };
    serve_until(listener, router, stop).await;
}

/// Serves `router` until `stop` completes, then gives in-flight requests the time that it returns.
pub(super) async fn serve_until(listener: TcpListener, router: Router, stop: impl Future<Output = Duration>) {
    let mut stop = pin!(stop);
    let (graceful, connections) = (GracefulShutdown::new(), TaskTracker::new());
    let abort = CancellationToken::new();
    let grace = loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => accepted,
            // At the connection limit: check again shortly.
            () = tokio::time::sleep(ACCEPT_PAUSE), if connections.len() >= CONNECTIONS_MAX => continue,
            grace = &mut stop => break grace,
        };
        match accepted {
            Ok((stream, peer)) => {
                connections.spawn(abort.clone().run_until_cancelled_owned(connection(
                    stream,
                    peer,
                    router.clone(),
                    &graceful,
                )));
            }
            Err(error) => {
                debug!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    };
    drop(listener);
    connections.close();
    drop(timeout(grace, graceful.shutdown()).await);
    abort.cancel();
    connections.wait().await;
}

fn connection(
    stream: TcpStream,
    peer: SocketAddr,
    router: Router,
    graceful: &GracefulShutdown,
) -> impl Future<Output = ()> + use<> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT);
    builder.http1().max_buf_size(HEADER_BYTES_MAX as usize);
    builder.http2().timer(TokioTimer::new()).max_header_list_size(HEADER_BYTES_MAX);
    drop(stream.set_nodelay(true));
    let got_request = Arc::new(AtomicBool::new(false));
    let service = {
        let (got_request, router) = (got_request.clone(), TowerToHyperService::new(router));
        service_fn(move |mut request: Request<Incoming>| {
            request.extensions_mut().insert(ConnectInfo(peer));
            got_request.store(true, Ordering::Relaxed);
            // hyper's buffer limit is approximate: it accepts a larger head that arrives in few reads.
            let bytes: usize =
                request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
            let request = flux_body::discard_if_unread(request, DISCARD_TIMEOUT);
            let response = (bytes <= HEADER_BYTES_MAX as usize).then(|| router.call(request));
            async move {
                match response {
                    Some(response) => response.await,
                    None => Ok((StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE, [(CONNECTION, "close")])
                        .into_response()),
                }
            }
        })
    };
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    let serving = graceful.watch(serving.into_owned());
    async move {
        tokio::select! {
            ended = serving => if let Err(error) = ended {
                debug!(%error, "connection closed with an error");
            },
            () = first_request_timeout(&got_request) => debug!("closing a connection that sent no request"),
        }
    }
}

/// Completes only if no request arrives within the header read timeout. hyper's own timeout starts only after the
/// protocol has been detected.
async fn first_request_timeout(got_request: &AtomicBool) {
    tokio::time::sleep(HEADER_READ_TIMEOUT).await;
    if got_request.load(Ordering::Relaxed) {
        future::pending::<()>().await;
    }
}
