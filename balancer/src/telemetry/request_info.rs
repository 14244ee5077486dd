//! Facts about a request that the access log, traces and metrics record.

use std::sync::Arc;

use crate::grpc::Code;
use crate::pool::Endpoint;

/// Longer paths are truncated, so that a log line or span cannot grow as large as a request head.
pub const PATH_BYTES_MAX: usize = 1024;
/// Other text values are truncated to this length.
pub const TEXT_BYTES_MAX: usize = 256;

/// The client that sent a request, and the protocol it used.
#[derive(Clone, Copy)]
pub struct ClientInfo<'a> {
    /// The client's IP address.
    pub address: &'a str,
    /// The address that the connection came from. It differs from `address` if it belongs to a trusted proxy.
    pub peer: &'a str,
    /// `HTTP/1.0`, `HTTP/1.1` or `HTTP/2`.
    pub protocol: &'static str,
    /// `http` or `https`.
    pub scheme: &'static str,
    /// Whether the request arrived on a public listener with forwarding headers, trusted or not.
    pub is_forwarded: bool,
}

/// The result of a request.
pub struct RequestEnd<'a> {
    /// The status sent to the client, or 499 if the client closed first.
    pub status: u16,
    /// Present for a gRPC call.
    pub grpc_status: Option<Code>,
    /// The service of `endpoint`, or else the one that the route names.
    pub service: Option<&'a str>,
    /// The name of the matched route.
    pub route: &'a str,
    /// The endpoint of the last attempt.
    pub endpoint: Option<&'a Endpoint>,
    /// The catalog revision of the table that routed the request.
    pub revision: u64,
}

/// Returns the version of `endpoint`, if it has one.
pub fn version(endpoint: &Endpoint) -> Option<Arc<str>> {
    Some(endpoint.version()).filter(|version| !version.is_empty())
}
