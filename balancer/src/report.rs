//! The bounded, lossy channel over which workers report failed attempts to the control task.
//!
//! A worker must never wait for the control task, so reports are dropped when the channel is full. A lost report costs
//! at most one more failed attempt, which is retried. Successes are not reported; the endpoints' counters record them.

use std::sync::Arc;
use std::time::Instant;

use tokio::sync::mpsc;

use crate::attempts::AttemptCounters;
use crate::pool::Endpoint;
use crate::refusals::Refusals;

/// The capacity of the channel. With this many reports pending, the control task has enough evidence.
const QUEUED_MAX: usize = 1024;

/// The way in which an endpoint failed a request. Client errors are never reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The connection was refused.
    Refused,
    /// The connection timed out, or the host was unreachable.
    Unreachable,
    /// The endpoint closed the connection before or during its response, sent invalid HTTP, failed the TLS
    /// handshake or has no allowed address.
    Aborted,
    /// The endpoint accepted the request but did not respond in time.
    Timeout,
    /// The endpoint responded with 502, 503 or 504. Reported only if `outlierDetection.gatewayErrors` is set.
    Gateway,
    /// `Aborted` or `Timeout` under the strategy `adaptive`, which ejects for them only by comparison with other endpoints.
    Compared,
    /// The connection was reset, which can happen to any reused connection. One reset triggers a probe; a second in a
    /// row marks the endpoint as down.
    Reset,
}

/// One failed attempt at one endpoint.
#[derive(Clone, Copy, Debug)]
pub struct Report {
    /// The endpoint's key.
    pub endpoint: u64,
    /// The kind of failure.
    pub failure: Failure,
    /// The start of the attempt. The report is ignored if the endpoint's health has changed since then.
    pub began: Instant,
    /// [`Endpoint::contact_count`] at the time of the failure. The live counter may be higher when the report is read.
    pub reached: u64,
    /// [`Endpoint::response_count`] at the time of the failure.
    pub answered: u64,
}

impl Report {
    /// Describes an attempt at `endpoint` that started at `began` and has just failed.
    pub fn new(endpoint: &Endpoint, failure: Failure, began: Instant) -> Report {
        let (reached, answered) = (endpoint.contact_count(), endpoint.response_count());
        Report { endpoint: endpoint.key, failure, began, reached, answered }
    }
}

/// The sending half of the channel. Cheap to clone.
#[derive(Clone)]
pub struct Reporter {
    sender: mpsc::Sender<Report>,
    dropped: prometheus::IntCounter,
    /// The counts for the registry, which must be exact and so bypass the channel.
    pub attempts: Arc<AttemptCounters>,
    /// The same for the requests that have reached no endpoint.
    pub refusals: Arc<Refusals>,
}

impl Reporter {
    /// Sends `report`, or counts it as dropped if the channel is full.
    pub fn report(&self, report: Report) {
        if self.sender.try_send(report).is_err() {
            self.dropped.inc();
        }
    }
}

/// Creates the channel. `dropped` counts the reports that did not fit.
pub fn channel(dropped: prometheus::IntCounter) -> (Reporter, mpsc::Receiver<Report>) {
    let (sender, receiver) = mpsc::channel(QUEUED_MAX);
    (Reporter { sender, dropped, attempts: Arc::default(), refusals: Arc::default() }, receiver)
}
