//! Errors of upstream connections. Each message continues a sentence that starts with "backend ID".

use std::io;
use std::time::Duration;

use balancer_http1::Malformed;

/// A failure to connect to an endpoint.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The connection was refused or reset.
    #[error("refused the connection")]
    Refused,
    /// The connect timeout expired.
    #[error("did not accept a connection within {}", humantime::format_duration(*.0))]
    Timeout(Duration),
    /// The balancer's host has run out of file descriptors or ports. This does not count against the endpoint.
    #[error("is unreachable because the balancer is out of resources: {0}")]
    Local(io::Error),
    /// The TLS handshake or the verification failed. Clients see the message, so only health checks report the cause.
    #[error("failed the TLS handshake")]
    Tls,
    /// No address of the endpoint is in `upstreamNetworks`.
    #[error("is outside the allowed networks")]
    Forbidden,
    /// Any other error.
    #[error("is unreachable: {0}")]
    Other(io::Error),
}

/// A failure to read a response head.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    /// The endpoint closed the connection before the head was complete.
    #[error("closed the connection without a response")]
    Closed,
    /// The response is invalid or ambiguous HTTP.
    #[error("sent an invalid response: {0}")]
    Malformed(Malformed),
}
