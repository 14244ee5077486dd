//! Prometheus's HTTP service discovery (`http_sd_configs`).

use axum::{
    Router,
    extract::State,
    http::{Uri, header},
    response::{IntoResponse, Response},
    routing::get,
};
use proto::registry::v1 as pb;
use registry_core::registry::Error;
use registry_formats::prometheus::target_groups;
use serde::Deserialize;

use super::{Api, auth::Authenticated, convert, input, reply::Problem, request::Params};

/// The route of the list of targets.
pub fn routes() -> Router<Api> {
    Router::new().route("/v1/discovery/prometheus", get(targets))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Query {
    service: String,
    tag: String,
    consistency: pb::Consistency,
}

async fn targets(
    State(api): State<Api>,
    Authenticated(registry): Authenticated,
    uri: Uri,
    Params(Query { service, tag, consistency }): Params<Query>,
) -> Result<Response, Problem> {
    let filters = ["id", "status", "healthy", "passing", "zone", "version", "host", "filter"];
    let fix = "the filters are service and tag; use relabel_configs for others";
    input::reject_parameters(uri.query().unwrap_or_default(), &filters, fix)?;
    let body: Result<_, Error> = async {
        let (service, consistency) =
            (convert::service_filter(service)?, convert::consistency(consistency.into())?);
        let list = registry.list(service, consistency, 0).await?;
        let tag = Some(tag).filter(|tag| !tag.is_empty());
        api.encoded(&registry, list, move |list| target_groups(&list.value, tag.as_deref())).await
    }
    .await;
    let body = body.map_err(|error| api.problem(error))?;
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}
