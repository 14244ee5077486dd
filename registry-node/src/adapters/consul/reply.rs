//! Responses in Consul's form: JSON, the headers of a read, and errors as plain text.

use axum::{
    Json,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use registry_core::{
    consensus,
    registry::{Error, Header},
};
use registry_formats::consul;
use serde::Serialize;

use crate::adapters::Rejection;

const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");

/// An error response.
#[derive(Debug)]
pub struct Failure {
    status: StatusCode,
    message: String,
}

impl Failure {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Failure {
        Failure { status, message: message.into() }
    }

    pub fn bad_request(message: impl Into<String>) -> Failure {
        Failure::new(StatusCode::BAD_REQUEST, message)
    }

    /// Consul's clients recognise a denial by its first words.
    pub fn denied(why: &str) -> Failure {
        Failure::new(StatusCode::FORBIDDEN, format!("Permission denied: {why}"))
    }

    pub fn not_found(message: impl Into<String>) -> Failure {
        Failure::new(StatusCode::NOT_FOUND, message)
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        let status = match &error {
            // Consul has no 401. Its clients recognise a denial by these first words.
            Error::Unauthenticated { why } => {
                let hint = "A Consul client sends its token in X-Consul-Token";
                return Failure::new(StatusCode::FORBIDDEN, format!("ACL not found: {why}. {hint}"));
            }
            Error::PermissionDenied { why } => return Failure::denied(why),
            Error::Invalid { .. } => StatusCode::BAD_REQUEST,
            Error::NotFound { .. } => StatusCode::NOT_FOUND,
            Error::Precondition { .. } | Error::Superseded { .. } => StatusCode::CONFLICT,
            Error::Unsupported { .. } => StatusCode::NOT_IMPLEMENTED,
            Error::Consensus(consensus::Error::Overloaded { .. }) => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Failure::new(status, error.to_string())
    }
}

impl From<consul::Error> for Failure {
    fn from(error: consul::Error) -> Failure {
        Failure::bad_request(error.0)
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Failure {
        Failure::new(rejection.status, rejection.message)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        // The message can repeat the client's input, so a browser must not guess its type.
        (self.status, [(header::X_CONTENT_TYPE_OPTIONS, "nosniff")], self.message).into_response()
    }
}

/// Responds with `value` as JSON.
pub fn json(value: &impl Serialize) -> Response {
    Json(value).into_response()
}

/// Returns the headers of a read at `index`. Some clients fail without any one of them.
pub fn read_headers(index: u64, header: &Header) -> [(HeaderName, HeaderValue); 3] {
    let known_leader = if header.leader.is_some() { "true" } else { "false" };
    // Clients convert the milliseconds to 64-bit nanoseconds, which a larger value could overflow.
    let last_contact = u32::try_from(header.age.as_millis()).unwrap_or(u32::MAX);
    [
        (INDEX, index.into()),
        (KNOWN_LEADER, HeaderValue::from_static(known_leader)),
        (LAST_CONTACT, last_contact.into()),
    ]
}
