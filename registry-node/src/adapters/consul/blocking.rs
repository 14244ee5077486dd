//! The waits of blocking queries.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use registry_core::{
    consensus,
    registry::{Consistency, Error, Header},
};
use registry_formats::consul::Query;
use tokio::time::{Instant, sleep_until};

use super::{
    Consul,
    reply::{Failure, read_headers},
};
use crate::adapters::Operation;

/// The index of a result that never changes.
const INDEX: u64 = 1;

/// How long a stale query of the store waits without a quorum, so that its client does not ask in a tight loop.
const LEADERLESS_WAIT: Duration = Duration::from_secs(2);

/// Returns when a blocking query ends. Up to 1/16 is added at random, so that clients do not all return together.
pub(super) fn deadline(wait: Duration) -> Instant {
    Instant::now() + wait + wait.mul_f64(fastrand::f64() / 16.0)
}

/// Fails if the node starts to shut down first. After an error, clients back off instead of asking again at once.
pub(super) async fn until_shutdown<T>(consul: &Consul, wait: impl Future<Output = T>) -> Result<T, Error> {
    let stopping = || consensus::Error::NotReady { why: "shutdown is in progress".into() }.into();
    consul.stop.run_until_cancelled(wait).await.ok_or_else(stopping)
}

/// Adds the headers of a read to a `response` that never changes, after the wait of a blocking query.
pub(super) async fn respond_unchanging(
    consul: &Consul,
    query: &Query,
    response: Response,
) -> Result<Response, Failure> {
    query.allows_stale()?;
    if let Some(blocking) = query.blocking()? {
        until_shutdown(consul, sleep_until(deadline(blocking.wait))).await?;
    }
    Ok(respond_at(INDEX, &consul.gate.header(), query, response))
}

/// Adds the headers of a read at `index` to `response`.
pub(super) fn respond_at(index: u64, header: &Header, query: &Query, response: Response) -> Response {
    let mut response = (read_headers(index.max(INDEX), header), response).into_response();
    let is_blocking = matches!(query.blocking(), Ok(Some(_)));
    response.extensions_mut().insert(Operation(if is_blocking { "watch" } else { "list" }));
    response
}

/// Waits for a `change` of keys or sessions, which takes the deadline. It fails without a quorum, so that the holder of
/// a lock learns of a partition. A stale read goes ahead then.
pub(super) async fn wait_for_store<F: Future<Output = Result<(), Error>>>(
    consul: &Consul,
    wait: Duration,
    consistency: Consistency,
    change: impl FnOnce(Instant) -> F,
) -> Result<(), Error> {
    let end = deadline(wait);
    match until_shutdown(consul, change(end)).await? {
        Err(Error::Consensus(consensus::Error::NoLeader)) if matches!(consistency, Consistency::Stale) => {
            until_shutdown(consul, sleep_until(end.min(Instant::now() + LEADERLESS_WAIT))).await
        }
        result => result,
    }
}
