//! The waits of blocking queries.

use std::time::Duration;

use axum::response::{IntoResponse, Response};
use registry_core::{consensus, registry::Error};
use registry_formats::consul::Query;
use tokio::time::{Instant, sleep_until};

use super::{
    Consul,
    reply::{Failure, read_headers},
};
use crate::adapters::Operation;

/// The index of a result that never changes.
const INDEX: u64 = 1;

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
    let blocking = query.blocking()?;
    if let Some(blocking) = blocking {
        until_shutdown(consul, sleep_until(deadline(blocking.wait))).await?;
    }
    let mut response = (read_headers(INDEX, &consul.gate.header()), response).into_response();
    response.extensions_mut().insert(Operation(if blocking.is_some() { "watch" } else { "list" }));
    Ok(response)
}
