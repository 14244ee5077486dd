//! Prometheus's HTTP service discovery (`http_sd_configs`).
//!
//! A node without a quorum responds with 503 unless the read is stale, and Prometheus then keeps its last list from that
//! URL. With one URL for each node, Prometheus therefore scrapes a removed instance until every node has responded without
//! it.

use axum::{
    http::{Uri, header},
    response::{IntoResponse, Response},
};
use proto::registry::v1 as pb;
use registry_core::registry::Error;
use registry_formats::prometheus::target_groups;
use serde::Deserialize;

use super::client::Client;
use crate::{
    api::{convert, request::Params},
    http::{input, reply::Problem},
};

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Query {
    service: String,
    tag: String,
    consistency: pb::Consistency,
}

pub async fn prometheus_over_rest(
    Client { api, registry, .. }: Client,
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
