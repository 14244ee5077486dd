//! Answers the reads whose result is always empty. Their clients watch them, and would ask in a tight loop unless the
//! response has an index and a blocking query waits.

use axum::{Router, extract::State, routing::get};

use super::{Consul, blocking::respond_unchanging, call::Call, reply::json};

/// Returns the routes of user events and of a service's mesh proxies. The registry has neither.
pub(super) fn routes() -> Router<Consul> {
    let list = || {
        get(async |State(consul): State<Consul>, call: Call| {
            respond_unchanging(&consul, &call.query, json(&[(); 0])).await
        })
    };
    Router::new()
        .route("/v1/event/list", list())
        .route("/v1/catalog/connect/{*name}", list())
        .route("/v1/health/connect/{*name}", list())
}
