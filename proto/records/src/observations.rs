//! What a balancer reports about an instance during a deploy, besides its attempts and failures.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// What became of the attempts of one kind. A slow attempt is counted again when its response arrives.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Responses {
    /// A 2xx or 304, a gRPC call without an error, an upgrade, or data on a TCP connection.
    pub succeeded: u64,
    /// Any other 3xx.
    pub redirected: u64,
    /// A 4xx, a gRPC error of the client, or a TCP connection that ended without data.
    pub refused: u64,
    /// Nothing arrived for a while, which is normal for some streams.
    pub silent: u64,
    /// The failures that were timeouts.
    pub timed_out: u64,
}

/// The observations of one instance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observations {
    /// Those of the safe requests, and those of the others.
    pub responses: [Responses; 2],
    /// Of a sample of the new version's safe requests, those that it served.
    pub served: u64,
    /// Those of the sample that it refused or redirected, and that the old version served.
    pub lost: u64,
    /// Those of the sample that neither version served.
    pub unserved: u64,
    /// The images outside the sample that only the old version had.
    pub missing_images: u64,
    /// The calls, streamed answers and busy TCP connections that the balancer cut in a drain.
    pub cut: u64,
}

impl AddAssign for Responses {
    fn add_assign(&mut self, other: Responses) {
        self.succeeded = self.succeeded.saturating_add(other.succeeded);
        self.redirected = self.redirected.saturating_add(other.redirected);
        self.refused = self.refused.saturating_add(other.refused);
        self.silent = self.silent.saturating_add(other.silent);
        self.timed_out = self.timed_out.saturating_add(other.timed_out);
    }
}

impl AddAssign for Observations {
    fn add_assign(&mut self, other: Observations) {
        self.responses.iter_mut().zip(other.responses).for_each(|(own, other)| *own += other);
        self.served = self.served.saturating_add(other.served);
        self.lost = self.lost.saturating_add(other.lost);
        self.unserved = self.unserved.saturating_add(other.unserved);
        self.missing_images = self.missing_images.saturating_add(other.missing_images);
        self.cut = self.cut.saturating_add(other.cut);
    }
}

/// Returns whether a gRPC status maps to a 5xx: `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE` or
/// `DATA_LOSS`.
pub fn is_grpc_server_error(code: u8) -> bool {
    matches!(code, 2 | 4 | 12..=15)
}
