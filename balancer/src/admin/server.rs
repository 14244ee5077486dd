//! Accepts admin connections and limits their number, header size and lifetime.
//!
//! `axum::serve` offers none of these limits, so this module runs the router on hyper connections itself.

use std::sync::Arc;
use std::time::Duration;

use axum::middleware::map_response;
use axum::response::Response;
use axum::{Extension, Router};
use http::HeaderValue;
use http::header::CONNECTION;
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tracing::debug;

use super::api;
use super::auth::Peer;
use super::state::Admin;
use crate::tasks::Tasks;

/// Maximum concurrent connections. Operators and scrapers need few; further connections wait in the accept queue.
const CONNECTIONS_MAX: usize = 64;

/// Maximum size of a request head.
const HEAD_BYTES_MAX: usize = 64 * 1024;

/// The timeout for reading a request head. It also closes idle connections.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for discarding a request body. No operation reads one.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection of this age is closed after its current response. A client that never reads its responses therefore
/// cannot hold a connection slot forever. Scrapers reconnect.
const CONNECTION_AGE_MAX: Duration = Duration::from_secs(60);

/// The time allowed for that last response.
const CLOSE_GRACE: Duration = Duration::from_secs(5);

/// Serves the admin API on `listener`, with one task in `tasks` per connection. Never returns.
pub async fn serve(admin: Arc<Admin>, listener: TcpListener, tasks: Tasks) {
    serve_router(api::router(admin.clone()), &admin, listener, tasks).await;
}

/// Like [`serve`], for any routes.
pub(super) async fn serve_router(router: Router, admin: &Admin, listener: TcpListener, tasks: Tasks) {
    let replaced = admin.replaced.clone();
    let router = router.layer(map_response(move |mut response: Response| {
        // The client's next connection reaches the new process.
        if replaced.is_cancelled() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        std::future::ready(response)
    }));
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let permit = permits.clone().acquire_owned().await.expect("the semaphore is never closed");
        match listener.accept().await {
            Ok((stream, peer)) => {
                let peer = Peer::of(peer.ip(), stream.local_addr().ok().map(|local| local.ip()));
                let router = router.clone().layer(Extension(peer));
                tasks.spawn(async move {
                    if let Err(error) =
                        serve_connection(stream, router, CONNECTION_AGE_MAX, CLOSE_GRACE).await
                    {
                        debug!(%error, "admin connection failed");
                    }
                    drop(permit);
                });
            }
            Err(error) => {
                debug!(%error, "cannot accept an admin connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Serves one connection for at most `age_max`. A response that is in progress then has `grace` to finish.
pub async fn serve_connection(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    router: Router,
    age_max: Duration,
    grace: Duration,
) -> hyper::Result<()> {
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    builder.max_header_size(HEAD_BYTES_MAX).max_buf_size(HEAD_BYTES_MAX);
    let router = TowerToHyperService::new(router);
    let service =
        service_fn(move |request| router.call(flux_body::discard_if_unread(request, DISCARD_TIMEOUT)));
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    tokio::pin!(connection);
    if let Ok(result) = tokio::time::timeout(age_max, connection.as_mut()).await {
        return result;
    }
    connection.as_mut().graceful_shutdown();
    tokio::time::timeout(grace, connection).await.unwrap_or(Ok(()))
}
