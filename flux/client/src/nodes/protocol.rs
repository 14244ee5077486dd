//! The choice between gRPC and REST.

use std::fmt;

/// The protocol that a client uses to reach the registry. Set it with
/// [`Builder::transport`](crate::Builder::transport).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Transport {
    /// Prefers gRPC. If HTTP/2 does not reach a node, falls back to REST and probes gRPC about every 2 s until it works
    /// again.
    #[default]
    Auto,
    /// Uses only gRPC.
    Grpc,
    /// Uses only REST over HTTP/1.1. Watches use long polling, with the same guarantees. A
    /// [`Pipeline`](crate::Pipeline) does not work over REST.
    Rest,
}

impl fmt::Display for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Transport::Auto => "auto",
            Transport::Grpc => "grpc",
            Transport::Rest => "rest",
        })
    }
}
