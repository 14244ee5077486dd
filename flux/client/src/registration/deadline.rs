//! Applies the service's deadline to the drain of an instance that has registered itself.

use std::time::Duration;

use flux_records::deadline::{DEADLINE_KEY, DrainDeadline};
use proto::registry::v1 as wire;

use crate::failover::Dispatcher;
use crate::{BarrierOutcome, BarrierReport, Error, Instance};

/// Returns the deadline that the balancers apply to `instance`.
pub(crate) fn of(instance: &Instance) -> DrainDeadline {
    DrainDeadline::from_label(instance.metadata.get(DEADLINE_KEY).map(String::as_str))
}

/// Calls `drain` with the time that every request has. If that is not enough, calls it again with the rest of the time
/// that the response timeout of `service` allows.
pub(crate) async fn drain_within<F: Future<Output = Result<BarrierReport, Error>>>(
    dispatcher: &Dispatcher,
    service: &str,
    deadline: DrainDeadline,
    drain: impl Fn(Duration) -> F,
) -> Result<BarrierReport, Error> {
    let report = Box::pin(drain(deadline.duration())).await?;
    if report.outcome != BarrierOutcome::TimedOut {
        return Ok(report);
    }
    let timeout = Box::pin(response_timeout(dispatcher, service)).await.unwrap_or_default();
    let rest = deadline.of_pending(timeout).saturating_sub(deadline.duration());
    if rest.is_zero() { Ok(report) } else { Box::pin(drain(rest)).await }
}

async fn response_timeout(dispatcher: &Dispatcher, service: &str) -> Option<Duration> {
    let request = wire::GetServiceSettingsRequest { service: service.to_owned() };
    let reply = dispatcher.call(wire::GetSettingsRequest::from(request)).await.ok()?.value;
    Some(Duration::from_millis(reply.settings?.response_timeout_ms.into()))
}
