//! What a balancer tells the registry about itself and its traffic. No barrier waits for a notice.
//!
//! A notice travels as a problem of a table. Only the module `released` knows the tables, keys and texts.

mod released;
#[cfg(test)]
mod tests;

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::released::EncodedNotice;
use crate::FloatingAddress;

/// A fact that one balancer reports for as long as it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Notice<'a> {
    /// The instance `id` is in rotation, but gets less traffic or is at its request limit.
    LessTraffic { service: &'a str, id: &'a str, reason: &'a str },
    /// The balancer serves an instance although its lease has expired.
    Expired(ExpiredInstance),
    /// The balancer keeps refusing the requests of a service at their limit. `detail` says how many.
    Overloaded { service: &'a str, detail: &'a str },
    /// The number of requests that the balancer has refused for any reason. It only grows while the notice exists.
    Refused { service: &'a str, count: u64 },
    /// A route from the balancer's file or from tags, which the registry does not store. `rejection` says why the balancer
    /// does not serve it.
    Route { service: &'a str, source: &'a str, name: &'a str, rejection: Option<&'a str> },
    /// A hash of the settings by which an access policy admits clients.
    Policy { name: &'a str, digest: &'a str },
    /// A hash of a top-level key of the balancer's file that should be the same on all hosts.
    Setting { key: &'a str, digest: &'a str },
    /// The state of the floating address on the balancer's host.
    Floating(FloatingAddress),
    /// The balancer ignores one of its registry addresses, because the node there belongs to the cluster `cluster_id`.
    OtherCluster { address: &'a str, cluster_id: &'a str },
    /// The balancer keeps routes that a rollback of the registry would have made public.
    KeptRoutes { service: &'a str },
    /// The balancer keeps a service internal, because the registry has lost that setting.
    KeptInternal { service: &'a str },
    /// The balancer cannot open the TCP port of a service.
    ClosedPort { service: &'a str, reason: &'a str },
    /// The balancer forwards TCP connections to a service that is being deployed.
    TcpDeploy { service: &'a str },
    /// A draining instance of a service still has requests, and a route lets them await their response for this long.
    ResponseTimeout { service: &'a str, timeout: Duration },
    /// The balancer has cut `count` calls, streams or busy TCP connections in the drain of the instance `id`.
    Cut { service: &'a str, id: &'a str, count: u32 },
    /// The ids of the balancer's sealing keys, in the order of its file.
    SealKeys { ids: Vec<&'a str> },
    /// No route of the balancer needs the stored certificate `id`, which is `NAME/AUTHORITY`.
    UnusedCertificate { id: &'a str },
    /// The balancer orders no certificate for a routed host.
    ExcludedHost { host: &'a str, reason: &'a str },
    /// The certificate file of a routed host needs a successor by the Unix time `expires_ms`.
    ExpiringFile { host: &'a str, expires_ms: u64 },
    /// A listener without `tls.auto` has only an expired certificate file for a host.
    ExpiredFile { host: &'a str, reason: &'a str },
}

/// A group of notices that can be listed or replaced together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic<'a> {
    /// [`Notice::LessTraffic`], [`Notice::Expired`], [`Notice::Overloaded`] and [`Notice::Refused`].
    Traffic,
    /// The same notices, of one service.
    TrafficOf(&'a str),
    /// [`Notice::Route`] of one service.
    RoutesOf(&'a str),
    /// [`Notice::Policy`].
    Policies,
    /// [`Notice::Setting`].
    Settings,
    /// [`Notice::KeptRoutes`], [`Notice::KeptInternal`] and the notices of the next four topics.
    Balancer,
    /// [`Notice::Floating`].
    FloatingAddresses,
    /// [`Notice::OtherCluster`].
    OtherClusters,
    /// [`Notice::ClosedPort`].
    ClosedPorts,
    /// [`Notice::TcpDeploy`].
    TcpDeploys,
    /// [`Notice::ResponseTimeout`] and [`Notice::Cut`].
    Drains,
    /// All notices about certificates, and the problems of their rows.
    Certificates,
    /// [`Notice::SealKeys`].
    SealKeys,
    /// [`Notice::ExcludedHost`].
    ExcludedHosts,
}

/// An instance that a balancer keeps under `keepExpired`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiredInstance {
    /// The instance id.
    pub id: String,
    /// The service.
    pub service: String,
    /// The registration that has expired.
    pub reg_rev: u64,
    /// The weight.
    pub weight: u32,
    /// The base URL.
    pub url: String,
    /// The version, or empty.
    pub version: String,
}
