//! Errors of upstream connections. Each message continues a sentence that starts with "backend ID".

use std::io;
use std::time::Duration;

use balancer_http1::Malformed;

/// Why no connection could be made.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// Nothing listens there.
    #[error("refused the connection")]
    Refused,
    /// Nothing answers there.
    #[error("could not be connected to within {}", humantime::format_duration(*.0))]
    Timeout(Duration),
    /// This machine has run out of descriptors or ports; no endpoint is to blame.
    #[error("could not be connected to for want of resources: {0}")]
    Local(io::Error),
    /// Anything else.
    #[error("could not be connected to: {0}")]
    Other(io::Error),
}

/// Why there is no head of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    /// The endpoint closed before it was complete.
    #[error("closed the connection without a response")]
    Closed,
    /// What came is not HTTP, or could be read in two ways.
    #[error("sent what is not HTTP: {0}")]
    Malformed(Malformed),
}
