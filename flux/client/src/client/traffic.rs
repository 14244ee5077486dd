//! The client's call for the traffic that balancers have counted.

use std::time::Duration;

use proto::registry::v1 as wire;
use serde::Serialize;

use super::Client;
use crate::{Answer, Error};

/// Selects what [`Client::traffic`] returns. The default is all services, with only their failing instances.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct TrafficQuery(wire::ListTrafficRequest);

impl TrafficQuery {
    /// Selects one service.
    pub fn service(mut self, service: &str) -> TrafficQuery {
        self.0.service = service.to_owned();
        self
    }

    /// Lists every instance that has had traffic in the last minute.
    pub fn instances(mut self) -> TrafficQuery {
        self.0.instances = true;
        self
    }

    /// Adds each version's history. It needs a service.
    pub fn history(mut self) -> TrafficQuery {
        self.0.history = true;
        self
    }
}

/// The traffic of the last 15 minutes, or of the time since the last election if that is shorter.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Traffic {
    /// The services that have had traffic, by name.
    pub services: Vec<ServiceTraffic>,
    /// When the leader began to count, in Unix milliseconds.
    pub since_ms: u64,
    /// The time that one [`TrafficPoint`] covers.
    #[serde(rename = "step_ms", serialize_with = "crate::values::instance::as_millis")]
    pub step: Duration,
    /// Whether a limit excluded a version or an instance.
    pub more: bool,
}

/// The traffic of one service.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ServiceTraffic {
    /// The service's name.
    pub service: String,
    /// The sum of all versions.
    #[serde(flatten)]
    pub summary: TrafficSummary,
    /// The versions that have had traffic, by name.
    pub versions: Vec<VersionTraffic>,
    /// The registered instances that are failing, or all with traffic if the query asks for them.
    pub instances: Vec<InstanceTraffic>,
}

/// The traffic of one version of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct VersionTraffic {
    /// Empty for the instances without a version.
    pub version: String,
    /// The last minute.
    #[serde(flatten)]
    pub summary: TrafficSummary,
    /// The steps that had traffic, oldest first, if the query asks for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<TrafficPoint>,
}

/// The traffic of one instance.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct InstanceTraffic {
    /// The instance's id.
    pub id: String,
    /// Its version, or empty.
    pub version: String,
    /// The last minute.
    #[serde(flatten)]
    pub summary: TrafficSummary,
}

/// The attempts of the last minute, at all balancers. A request that is retried makes several attempts.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct TrafficSummary {
    /// All attempts.
    pub attempts: u64,
    /// The attempts that ended in a 5xx, a gRPC server error, a timeout or a broken connection.
    pub failures: u64,
    /// Attempts per second.
    pub rate: f64,
    /// The failed fraction, from 0 to 1.
    pub failure_share: f64,
    /// Whether at least 3 attempts and 5 % of them failed. Versions without a registered instance do not count.
    pub failing: bool,
    /// The median time to the response head, if any attempt was timed.
    pub p50_ms: Option<f64>,
    /// Its 95th percentile.
    pub p95_ms: Option<f64>,
    /// Its 99th percentile.
    pub p99_ms: Option<f64>,
    /// GET and HEAD requests without a body, apart from those in `repeats`.
    pub safe: AttemptTally,
    /// All other requests.
    pub other: AttemptTally,
    /// Safe requests that a deploy's new version failed, and that were repeated on its old version.
    pub repeats: AttemptTally,
}

/// A number of attempts, and how many of them failed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct AttemptTally {
    /// All attempts.
    pub attempts: u64,
    /// The failed ones.
    pub failures: u64,
}

/// The attempts at one version in one step of its history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct TrafficPoint {
    /// The start of the step, in Unix milliseconds.
    pub at_ms: u64,
    /// All attempts.
    pub attempts: u64,
    /// The failed ones.
    pub failures: u64,
    /// The 95th percentile of the time to the response head, if any attempt was timed.
    pub p95_ms: Option<f64>,
}

impl Client {
    /// Returns the rate, failures and latency that the balancers have counted.
    pub async fn traffic(&self, query: TrafficQuery) -> Result<Answer<Traffic>, Error> {
        Ok(self.dispatcher.call(query.0).await?.map(|reply| Traffic {
            services: reply.services.into_iter().map(service).collect(),
            since_ms: reply.since_ms,
            step: Duration::from_millis(reply.step_ms.into()),
            more: reply.more,
        }))
    }
}

fn service(traffic: wire::ServiceTraffic) -> ServiceTraffic {
    let point = |wire::TrafficPoint { at_ms, attempts, failures, p95_ms, .. }| TrafficPoint {
        at_ms,
        attempts,
        failures,
        p95_ms,
    };
    let version = |traffic: wire::VersionTraffic| VersionTraffic {
        version: traffic.version,
        summary: summary(traffic.summary),
        history: traffic.history.into_iter().map(point).collect(),
    };
    let instance = |traffic: wire::InstanceTraffic| InstanceTraffic {
        id: traffic.id,
        version: traffic.version,
        summary: summary(traffic.summary),
    };
    ServiceTraffic {
        service: traffic.service,
        summary: summary(traffic.summary),
        versions: traffic.versions.into_iter().map(version).collect(),
        instances: traffic.instances.into_iter().map(instance).collect(),
    }
}

fn summary(summary: Option<wire::TrafficSummary>) -> TrafficSummary {
    let summary = summary.unwrap_or_default();
    let [safe, other, repeats] = [summary.safe, summary.other, summary.repeats].map(|tally| {
        let wire::AttemptTally { attempts, failures, .. } = tally.unwrap_or_default();
        AttemptTally { attempts, failures }
    });
    let wire::TrafficSummary {
        attempts, failures, rate, failure_share, failing, p50_ms, p95_ms, p99_ms, ..
    } = summary;
    TrafficSummary {
        attempts,
        failures,
        rate,
        failure_share,
        failing,
        p50_ms,
        p95_ms,
        p99_ms,
        safe,
        other,
        repeats,
    }
}
