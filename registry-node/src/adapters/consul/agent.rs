//! The endpoints under `/v1/agent`. The registry has no agents, so the caller's address stands for one.

pub(super) mod find;
mod host;
mod reads;
pub(super) mod store;
mod writes;

use axum::{
    Router,
    routing::{get, put},
};
use registry_catalog::Health;

use super::Consul;

/// Returns the routes. Ids may contain slashes.
pub fn routes() -> Router<Consul> {
    let report = |health| put(move |call, id| writes::report(call, id, health));
    Router::new()
        .route("/v1/agent/services", get(reads::services))
        .route("/v1/agent/checks", get(reads::checks))
        .route("/v1/agent/service/{*id}", get(reads::service))
        .route("/v1/agent/health/service/id/{*id}", get(reads::health_by_id))
        .route("/v1/agent/health/service/name/{*name}", get(reads::health_by_name))
        .route("/v1/agent/maintenance", put(host::maintenance))
        .route("/v1/agent/service/register", put(writes::register))
        .route("/v1/agent/service/deregister/{*id}", put(writes::deregister))
        .route("/v1/agent/service/maintenance/{*id}", put(writes::maintenance))
        .route("/v1/agent/check/register", put(writes::register_check))
        .route("/v1/agent/check/deregister/{*id}", put(writes::deregister_check))
        .route("/v1/agent/check/pass/{*id}", report(Health::Passing))
        .route("/v1/agent/check/warn/{*id}", report(Health::Warning))
        .route("/v1/agent/check/fail/{*id}", report(Health::Critical))
        .route("/v1/agent/check/update/{*id}", put(writes::update_check))
}
