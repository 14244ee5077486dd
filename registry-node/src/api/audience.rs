//! Tells from the headers of a watch whether it comes from a balancer, or from a release without internal services.

use axum::http::{HeaderMap, header};
use flux_records::internal::{DEFAULT_POOL_PARTICIPANT, PARTICIPANT, WATCHER_HEADER};
use registry_core::registry::Audience;

/// Returns `None` for any other client.
///
/// An older balancer cannot be told from the other users of its SDK, and need not be on the roster. That SDK has tonic's
/// `User-Agent` over gRPC. Over REST it has none, and gives its GET a `Content-Type`.
pub fn of(headers: &HeaderMap, is_grpc: bool) -> Option<Audience> {
    if let Some(kind) = headers.get(WATCHER_HEADER) {
        let has_default_pool = kind == DEFAULT_POOL_PARTICIPANT;
        return (kind == PARTICIPANT || has_default_pool).then_some(Audience::Balancer { has_default_pool });
    }
    let is_sdk = headers.get(header::USER_AGENT).is_none_or(|agent| agent.as_bytes().starts_with(b"tonic/"));
    (is_sdk && headers.contains_key(header::CONTENT_TYPE))
        .then_some(Audience::OlderSdk { is_stream: is_grpc })
}
