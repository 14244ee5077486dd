//! Responses in Consul's form: JSON, the headers of a read, and errors as plain text.

use std::iter;

use axum::{
    Json,
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use futures_util::{StreamExt, stream};
use registry_catalog::keys::KeyError;
use registry_core::{
    consensus,
    registry::{Error, Header},
};
use registry_formats::consul;
use serde::Serialize;

use crate::{adapters::Rejection, http::slow_consumer::in_chunks};

/// The size at which a part of a list ends.
const PART_BYTES: usize = 64 << 10;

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
        let mut message = message.into();
        // Clients look for these words and not for the status. Terraform then splits its state into several keys.
        if status == StatusCode::PAYLOAD_TOO_LARGE {
            message.insert_str(0, "Request is too large: ");
        }
        Failure { status, message }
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
            Error::Consensus(consensus::Error::NoLeader) => {
                return Failure::new(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    format!("No cluster leader: {error}"),
                );
            }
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

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Failure {
        let status = match error {
            KeyError::TooLarge(_) => StatusCode::PAYLOAD_TOO_LARGE,
            KeyError::Invalid(_) => StatusCode::BAD_REQUEST,
        };
        Failure::new(status, error.to_string())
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

/// Responds with a JSON list, whose elements `write` encodes. A long list is encoded in parts as the client reads it, so
/// that it takes little memory and does not hold up other tasks.
pub fn json_list<T: Send + 'static>(
    items: Vec<T>,
    write: impl Fn(&mut Vec<u8>, &T) -> serde_json::Result<()> + Send + 'static,
) -> Response {
    let (mut items, mut separator) = (items.into_iter(), b'[');
    let mut parts = iter::from_fn(move || {
        let mut part = Vec::new();
        while part.len() < PART_BYTES {
            let item = items.next()?;
            part.push(std::mem::replace(&mut separator, b','));
            write(&mut part, &item).expect("writing to memory cannot fail");
            if items.as_slice().is_empty() {
                part.push(b']');
                break;
            }
        }
        Some(part)
    })
    .peekable();
    let first = parts.next().unwrap_or_else(|| b"[]".to_vec());
    let body = if parts.peek().is_none() {
        Body::from(first)
    } else {
        in_chunks(Body::from_stream(stream::iter(iter::once(first).chain(parts)).then(|part| async move {
            tokio::task::yield_now().await;
            Ok::<_, !>(part)
        })))
    };
    ([(header::CONTENT_TYPE, HeaderValue::from_static("application/json"))], body).into_response()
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
