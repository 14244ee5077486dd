//! Answers the reads whose result is always empty. Their clients watch them, and would ask in a tight loop unless the
//! response has an index and a blocking query waits.

use axum::{
    Router,
    extract::State,
    response::{IntoResponse, Response},
    routing::get,
};
use registry_formats::consul::Query;
use tokio::time::sleep_until;

use super::{
    Consul,
    call::Call,
    reads::{deadline, until_shutdown},
    reply::{Failure, json, read_headers},
};
use crate::adapters::Operation;

/// The index of a result that never changes.
const INDEX: u64 = 1;

/// Returns the routes of user events and of a service's mesh proxies. The registry has neither.
pub(super) fn routes() -> Router<Consul> {
    let list = || {
        get(async |State(consul): State<Consul>, call: Call| {
            respond(&consul, &call.query, json(&[(); 0])).await
        })
    };
    Router::new()
        .route("/v1/event/list", list())
        .route("/v1/catalog/connect/{*name}", list())
        .route("/v1/health/connect/{*name}", list())
}

/// Adds the headers of a read to `response`, after the wait of a blocking query.
pub(super) async fn respond(consul: &Consul, query: &Query, response: Response) -> Result<Response, Failure> {
    query.allows_stale()?;
    let blocking = query.blocking()?;
    if let Some(blocking) = blocking {
        until_shutdown(consul, sleep_until(deadline(blocking.wait))).await?;
    }
    let mut response = (read_headers(INDEX, &consul.gate.header()), response).into_response();
    response.extensions_mut().insert(Operation(if blocking.is_some() { "watch" } else { "list" }));
    Ok(response)
}
