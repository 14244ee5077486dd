//! Consul's HTTP API: its requests, and catalog records in the shapes that its clients read.
//!
//! `registration` turns a request into a spec, and [`Instance`] presents any record in Consul's terms. `view` has the
//! JSON objects, and `listing` builds the response of each read from them. [`Query`] and `filter` read the parameters.
//! `kv`, `txn` and `session` cover the key-value store.

mod address;
pub mod attribute;
mod boolean;
pub mod duration;
pub mod filter;
mod instance;
pub mod kv;
pub mod listing;
pub mod node;
mod query;
pub mod registration;
pub mod session;
#[cfg(test)]
mod tests;
mod thresholds;
pub mod txn;
pub mod view;
pub mod weights;

use registry_catalog::Health;

pub use self::{
    instance::{Instance, Weights},
    query::{Blocking, QUERY_BYTES_MAX, Query, WAIT_MAX},
    thresholds::{Streak, Thresholds},
};

/// Precedes the service id in the id of the check that stands for maintenance or a drain.
pub const MAINTENANCE_CHECK_PREFIX: &str = "_service_maintenance:";

/// The id of the check that stands for the maintenance of a node. Each instance on the node has a copy.
pub const NODE_MAINTENANCE_CHECK: &str = "_node_maintenance";

/// Maximum number of characters of a client's input that an error message repeats.
const QUOTE_CHARS_MAX: usize = 64;

/// An invalid request. The message names the cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

/// Returns Consul's name for the status of a check.
pub fn status_name(health: Health) -> &'static str {
    match health {
        Health::Passing => "passing",
        Health::Warning => "warning",
        Health::Critical => "critical",
    }
}

/// Reads the status of a check.
pub fn parse_status(name: &str) -> Option<Health> {
    [Health::Passing, Health::Warning, Health::Critical]
        .into_iter()
        .find(|&health| status_name(health) == name)
}

/// Quotes the start of a client's input for an error message.
pub fn quote(text: &str) -> String {
    match text.char_indices().nth(QUOTE_CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}
