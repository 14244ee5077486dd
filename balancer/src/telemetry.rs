//! Observability of requests: the access log, metrics and traces.

pub mod access;
pub mod exposition;
pub mod metrics;
pub(crate) mod request_info;
pub(crate) mod request_log;
pub(crate) mod request_metrics;
pub(crate) mod span;
pub mod trace;
pub(crate) mod worker_metrics;
