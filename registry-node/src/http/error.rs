//! Maps each error to its gRPC status, HTTP status and retry hints.

use std::{collections::HashMap, time::Duration};

use axum::http::StatusCode;
use proto::registry::v1 as pb;
use registry_core::{
    consensus,
    registry::{Error, Member},
};
use tonic::Code;
use tonic_types::{ErrorDetails, StatusExt};

/// Retry delay suggested to clients, about the duration of an election.
pub const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The wire representation of an error.
#[derive(Clone, Copy, Debug)]
pub struct Wire {
    /// The gRPC status code.
    pub grpc: Code,
    /// The HTTP status code.
    pub http: StatusCode,
    /// The problem title, which is the same for all errors with this code.
    pub title: &'static str,
}

/// Maps an error to its gRPC and HTTP status. UNAVAILABLE and 503 guarantee that the call had no effect.
pub fn wire(error: &Error) -> Wire {
    let (grpc, http, title) = match error {
        Error::Consensus(consensus::Error::NotReady { .. }) => {
            (Code::Unavailable, StatusCode::SERVICE_UNAVAILABLE, "not ready")
        }
        Error::Consensus(consensus::Error::NoLeader) => {
            (Code::Unavailable, StatusCode::SERVICE_UNAVAILABLE, "no leader")
        }
        Error::Consensus(consensus::Error::Unknown { .. }) => {
            (Code::DeadlineExceeded, StatusCode::GATEWAY_TIMEOUT, "outcome unknown")
        }
        Error::NotFound { .. } | Error::NoSession { .. } => {
            (Code::NotFound, StatusCode::NOT_FOUND, "not registered")
        }
        Error::Precondition { .. } | Error::RowChanged { .. } | Error::KeyCondition { .. } => {
            (Code::Aborted, StatusCode::PRECONDITION_FAILED, "precondition failed")
        }
        Error::Superseded { .. } => (Code::FailedPrecondition, StatusCode::CONFLICT, "superseded"),
        Error::StaleSequence => (Code::FailedPrecondition, StatusCode::CONFLICT, "stale sequence number"),
        Error::LostBalancers { .. } => (Code::FailedPrecondition, StatusCode::CONFLICT, "balancers are lost"),
        Error::Compacted { .. } => (Code::OutOfRange, StatusCode::GONE, "revision compacted"),
        Error::Consensus(consensus::Error::Refused { .. }) | Error::RoutesRefused { .. } => {
            (Code::FailedPrecondition, StatusCode::CONFLICT, "refused in the current state")
        }
        Error::Invalid { .. } => (Code::InvalidArgument, StatusCode::BAD_REQUEST, "invalid request"),
        Error::Consensus(consensus::Error::Overloaded { .. }) => {
            (Code::ResourceExhausted, StatusCode::TOO_MANY_REQUESTS, "overloaded")
        }
        Error::Consensus(consensus::Error::DiskFull { .. }) => {
            (Code::ResourceExhausted, StatusCode::INSUFFICIENT_STORAGE, "disk full")
        }
        Error::Unsupported { .. } => (Code::Unimplemented, StatusCode::NOT_IMPLEMENTED, "not supported"),
        Error::NeedsLevel { .. } => (Code::FailedPrecondition, StatusCode::CONFLICT, "not supported"),
        Error::Unauthenticated { .. } => {
            (Code::Unauthenticated, StatusCode::UNAUTHORIZED, "not authenticated")
        }
        Error::PermissionDenied { .. } => {
            (Code::PermissionDenied, StatusCode::FORBIDDEN, "permission denied")
        }
    };
    Wire { grpc, http, title }
}

/// Converts an error to a gRPC status. Its `google.rpc.ErrorInfo` contains retry hints and the leader's addresses.
pub fn status(error: &Error, leader: Option<&Member>) -> tonic::Status {
    let mut metadata = HashMap::from([
        ("retryable".to_owned(), error.is_retryable().to_string()),
        ("had_no_effect".to_owned(), error.had_no_effect().to_string()),
    ]);
    metadata.extend(error.cause().map(|cause| ("cause".to_owned(), cause.to_owned())));
    if let Some(leader) = leader {
        metadata.insert("leader_grpc".to_owned(), leader.grpc.clone());
        metadata.insert("leader_rest".to_owned(), leader.rest.clone());
    }
    let mut details = ErrorDetails::with_error_info(error.code(), "registry.v1", metadata);
    if error.is_retryable() {
        details.set_retry_info(Some(RETRY_AFTER));
    }
    if let Error::Invalid { field, why } = error {
        details.add_bad_request_violation(field, why);
    }
    tonic::Status::with_error_details(wire(error).grpc, error.to_string(), details)
}

/// Converts the error of one pipelined call. Such an error does not end the stream.
pub fn call_error(error: &Error) -> pb::CallError {
    pb::CallError {
        code: error.code().to_owned(),
        message: error.to_string(),
        retryable: error.is_retryable(),
        had_no_effect: error.had_no_effect(),
    }
}
