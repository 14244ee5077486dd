//! Admin API errors, sent as `application/problem+json` (RFC 9457).

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use super::response::{PROBLEM_JSON, pretty_json, typed};

/// An error response of the admin API (RFC 9457).
#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Problem {
    /// A stable identifier of the kind of problem.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// A human-readable name of the kind of problem.
    pub title: &'static str,
    /// The HTTP status code.
    pub status: u16,
    /// The cause of this failure and its remedy.
    pub detail: String,
}

impl Problem {
    /// The path does not exist.
    pub fn no_such_path(detail: String) -> Problem {
        Problem::new(StatusCode::NOT_FOUND, "urn:balancer:problem:no-such-path", "no such path", detail)
    }

    /// The path exists but does not support the method.
    pub fn no_such_method(detail: String) -> Problem {
        let kind = "urn:balancer:problem:no-such-method";
        Problem::new(StatusCode::METHOD_NOT_ALLOWED, kind, "method not allowed", detail)
    }

    /// The query parameters are invalid.
    pub fn bad_query(detail: String) -> Problem {
        Problem::new(StatusCode::BAD_REQUEST, "urn:balancer:problem:bad-query", "bad query", detail)
    }

    /// The request has no valid token.
    pub fn unauthenticated(detail: String) -> Problem {
        let kind = "urn:balancer:problem:unauthenticated";
        Problem::new(StatusCode::UNAUTHORIZED, kind, "authentication required", detail)
    }

    /// The request may come from another site's page.
    pub fn foreign(detail: String) -> Problem {
        let kind = "urn:balancer:problem:foreign-origin";
        Problem::new(StatusCode::FORBIDDEN, kind, "cross-origin request rejected", detail)
    }

    /// The configuration file is invalid.
    pub fn bad_configuration(detail: String) -> Problem {
        let kind = "urn:balancer:problem:bad-configuration";
        Problem::new(StatusCode::UNPROCESSABLE_ENTITY, kind, "invalid configuration", detail)
    }

    fn new(status: StatusCode, kind: &'static str, title: &'static str, detail: String) -> Problem {
        Problem { kind, title, status: status.as_u16(), detail }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).expect("the number comes from a StatusCode");
        typed(status, pretty_json(&self), PROBLEM_JSON)
    }
}
