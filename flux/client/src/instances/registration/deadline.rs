//! Applies the service's deadline to the drain of an instance that has registered itself.

use std::time::Duration;

use flux_records::deadline::{DEADLINE_KEY, DrainDeadline};
use flux_records::{Notice, Topic};
use proto::registry::v1 as wire;

use crate::deploys::notices::{notices, notices_request};
use crate::nodes::failover::Dispatcher;
use crate::{BarrierOutcome, BarrierReport, Error, Instance};

/// Returns the deadline that the balancers apply to `instance`.
pub(crate) fn of(instance: &Instance) -> DrainDeadline {
    DrainDeadline::from_label(instance.metadata.get(DEADLINE_KEY).map(String::as_str))
}

/// Calls `drain` with the time that every request has. If that is not enough, calls it again with the rest of the time
/// that the response timeout of `service` allows. The time of a request counts from when its balancer has applied the drain.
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
    let timeout = Box::pin(response_timeout(dispatcher, service)).await;
    let rest = deadline.of_pending(timeout).saturating_sub(deadline.duration()) + report.time_left;
    if rest.is_zero() { Ok(report) } else { Box::pin(drain(rest)).await }
}

/// Returns the longest response timeout of the requests at a draining instance of `service`, or zero if it is unknown.
pub(crate) async fn response_timeout(dispatcher: &Dispatcher, service: &str) -> Duration {
    // Only the setting covers callers without a balancer.
    let (of_routes, of_setting) = tokio::join!(
        Box::pin(timeout_of_routes(dispatcher, service)),
        Box::pin(timeout_of_setting(dispatcher, service))
    );
    of_routes.max(of_setting).unwrap_or_default()
}

/// Returns whether a balancer has a body that is still moving at the draining `instance`.
pub(crate) async fn has_moving_body(dispatcher: &Dispatcher, instance: &Instance) -> bool {
    let is_own = |notice: &Notice| matches!(notice, Notice::MovingBody { id, .. } if *id == instance.id);
    Box::pin(drain_notices(dispatcher, &instance.service)).await.iter().any(is_own)
}

/// Asks the balancers, because the registry does not know the routes in their files.
async fn timeout_of_routes(dispatcher: &Dispatcher, service: &str) -> Option<Duration> {
    let timeouts = drain_notices(dispatcher, service).await.into_iter().filter_map(|notice| match notice {
        Notice::ResponseTimeout { timeout_ms, .. } => Some(Duration::from_millis(timeout_ms)),
        _ => None,
    });
    timeouts.max()
}

/// Returns none if the registry does not respond.
async fn drain_notices(dispatcher: &Dispatcher, service: &str) -> Vec<Notice> {
    let answer = dispatcher.call(notices_request(Topic::Drains, Some(service))).await;
    answer.iter().flat_map(|answer| &answer.value.reports).flat_map(notices).collect()
}

async fn timeout_of_setting(dispatcher: &Dispatcher, service: &str) -> Option<Duration> {
    let request = wire::GetSettingsRequest { service: service.to_owned() };
    let reply = dispatcher.call(request).await.ok()?.value;
    Some(Duration::from_millis(reply.settings?.response_timeout_ms.into()))
}
