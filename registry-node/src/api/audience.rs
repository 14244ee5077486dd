//! Tells from the headers of a watch whether it comes from a balancer of 0.1.6, which must not miss an internal service.

use axum::http::HeaderMap;
use flux_records::internal::{PARTICIPANT, WATCHER_HEADER};
use registry_core::registry::Audience;

/// Returns `None` for any other client.
pub fn of(headers: &HeaderMap) -> Option<Audience> {
    (headers.get(WATCHER_HEADER)? == PARTICIPANT).then_some(Audience::Balancer)
}
