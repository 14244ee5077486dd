//! Error responses in the protocol of the request. Those of the REST APIs are problem details (RFC 9457).

use axum::{
    Json,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use registry_core::registry::{Error, Member};
use serde::Serialize;

use super::{error, input};

/// A problem's code, stored in the response extensions for the request metrics.
#[derive(Clone, Copy)]
pub struct Code(pub &'static str);

/// A response extension with the description of a retryable error.
#[derive(Clone)]
pub struct TemporaryError(pub String);

/// An error as `application/problem+json`.
#[derive(Debug, Serialize)]
pub struct Problem {
    /// The problem type, a URN derived from the code.
    #[serde(rename = "type")]
    kind: String,
    title: &'static str,
    status: u16,
    detail: String,
    /// The stable error code, equal to the reason in gRPC's `ErrorInfo`.
    code: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    retryable: bool,
    had_no_effect: bool,
    /// The leader's addresses, where the call is served without forwarding.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<Box<Leader>>,
}

#[derive(Debug, Serialize)]
struct Leader {
    grpc: String,
    rest: String,
}

impl Problem {
    /// Converts a registry error.
    pub fn of(error: &Error, leader: Option<&Member>) -> Problem {
        let wire = error::wire(error);
        Problem {
            cause: error.cause(),
            retryable: error.is_retryable(),
            had_no_effect: error.had_no_effect(),
            leader: leader
                .map(|leader| Box::new(Leader { grpc: leader.grpc.clone(), rest: leader.rest.clone() })),
            ..Problem::refused(wire.http, error.code(), wire.title, error.to_string())
        }
    }

    /// The heartbeat's lease has expired or belongs to another registration.
    pub fn lease_lost(id: &str) -> Problem {
        let detail = format!("lease not found for instance {id}: register again");
        Problem::refused(StatusCode::NOT_FOUND, "LEASE_LOST", "lease lost", detail)
    }

    /// The request cannot be parsed.
    pub fn malformed(detail: impl Into<String>) -> Problem {
        Problem::refused(StatusCode::BAD_REQUEST, "MALFORMED", "malformed request", detail.into())
    }

    /// A browser sent a state-changing request for another site's page.
    pub fn cross_origin(detail: String) -> Problem {
        Problem::refused(StatusCode::FORBIDDEN, "CROSS_ORIGIN", "cross-origin request rejected", detail)
    }

    /// A client sent plain text to a port that requires TLS.
    pub fn tls_required(detail: String) -> Problem {
        Problem::refused(StatusCode::BAD_REQUEST, "TLS_REQUIRED", "TLS required", detail)
    }

    /// The request body exceeds the size limit.
    pub fn too_large(bytes_max: usize) -> Problem {
        let detail = format!("the request body exceeds the limit of {bytes_max} bytes");
        Problem::refused(StatusCode::PAYLOAD_TOO_LARGE, "TOO_LARGE", "body too large", detail)
    }

    /// No route matches the path.
    pub fn no_such_path(detail: String) -> Problem {
        Problem::refused(StatusCode::NOT_FOUND, "NO_SUCH_PATH", "no such path", detail)
    }

    /// The route does not support the method.
    pub fn no_such_method(detail: String) -> Problem {
        Problem::refused(StatusCode::METHOD_NOT_ALLOWED, "NO_SUCH_METHOD", "method not allowed", detail)
    }

    /// An internal error. The outcome of the call is unknown.
    pub fn internal(detail: &str) -> Problem {
        let status = StatusCode::INTERNAL_SERVER_ERROR;
        Problem {
            had_no_effect: false,
            ..Problem::refused(status, "INTERNAL", "internal error", detail.to_owned())
        }
    }

    /// Returns the human-readable description.
    pub fn detail(&self) -> &str {
        &self.detail
    }

    fn refused(status: StatusCode, code: &'static str, title: &'static str, detail: String) -> Problem {
        Problem {
            kind: format!("urn:registry:error:{}", code.to_lowercase().replace('_', "-")),
            title,
            status: status.as_u16(),
            cause: None,
            detail,
            code,
            retryable: false,
            had_no_effect: true,
            leader: None,
        }
    }
}

impl From<input::Error> for Problem {
    fn from(error: input::Error) -> Problem {
        match error {
            input::Error::Malformed(detail) => Problem::malformed(detail),
            input::Error::Invalid { field, why } => Problem::of(&Error::Invalid { field, why }, None),
        }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).expect("the value came from a StatusCode");
        let retry = (self.retryable && matches!(self.status, 429 | 503 | 507))
            .then_some(error::RETRY_AFTER.as_secs());
        let code = Code(self.code);
        let mut response = (status, Json(&self)).into_response();
        response.extensions_mut().insert(code);
        if retry.is_some() {
            response.extensions_mut().insert(TemporaryError(self.detail));
        }
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if status == StatusCode::UNAUTHORIZED {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(r#"Bearer realm="registry""#));
        }
        if let Some(seconds) = retry {
            headers.insert(header::RETRY_AFTER, seconds.into());
        }
        response
    }
}

/// Builds an error response in the protocol of the request.
pub fn refuse(grpc: bool, code: tonic::Code, problem: Problem) -> Response {
    match grpc {
        true => tonic::Status::new(code, problem.detail()).into_http(),
        false => problem.into_response(),
    }
}

/// Builds the response to a request that is rejected before its call. The leader's address is omitted, because the client
/// has not shown that it may know the members.
pub fn reject(grpc: bool, error: &Error) -> Response {
    match grpc {
        true => error::status(error, None).into_http(),
        false => Problem::of(error, None).into_response(),
    }
}
