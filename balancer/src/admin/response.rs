//! Builds admin responses. Every response disables caching and content sniffing.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use serde::Serialize;

pub const JSON: &str = "application/json";
pub const PROBLEM_JSON: &str = "application/problem+json";

/// Returns `value` as indented JSON.
pub fn json(status: StatusCode, value: &impl Serialize) -> Response {
    typed(status, pretty_json(value), JSON)
}

pub fn pretty_json(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).unwrap_or_default() + "\n"
}

/// Returns `body` as plain text.
pub fn text(status: StatusCode, body: impl Into<Body>) -> Response {
    typed(status, body, "text/plain; charset=utf-8")
}

/// Returns `body` with the given content type.
pub fn typed(status: StatusCode, body: impl Into<Body>, content_type: &'static str) -> Response {
    let headers =
        [(CONTENT_TYPE, content_type), (CACHE_CONTROL, "no-store"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    (status, headers, body.into()).into_response()
}
