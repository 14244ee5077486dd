//! Tells from the headers of a watch whether it comes from a balancer.

use axum::http::HeaderMap;
use flux_records::internal::{DEFAULT_POOL_PARTICIPANT, PARTICIPANT, WATCHER_HEADER};
use registry_core::registry::Audience;

/// Returns `None` for any other client.
pub fn of(headers: &HeaderMap) -> Option<Audience> {
    match headers.get(WATCHER_HEADER)?.to_str().ok()? {
        PARTICIPANT => Some(Audience::Balancer),
        DEFAULT_POOL_PARTICIPANT => Some(Audience::DefaultPool),
        _ => None,
    }
}
