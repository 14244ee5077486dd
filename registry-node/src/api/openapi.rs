//! Serves the OpenAPI document. The tests of the `proto` package generate it from the `.proto` files and `rest.yaml`.

use axum::{Router, http::header, routing::get};

use super::Api;

const DOCUMENT: &str = include_str!("../../../proto/openapi.json");

/// The route of the document, which needs no token.
pub fn routes() -> Router<Api> {
    Router::new()
        .route("/openapi.json", get(async || ([(header::CONTENT_TYPE, "application/json")], DOCUMENT)))
}
