//! Decides when a request stops waiting for an endpoint that is down, and moves to a healthy one.
//!
//! The endpoint may still respond, so the request moves only if the retry can start. Otherwise it keeps waiting.

use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use super::context::RequestContext;
use super::deploy;
use super::repetition::{self, Cause};
use super::select::UpstreamSelector;
use crate::clock;
use crate::net::deadline::Deadline;
use crate::pool::{Entry, HealthStatus};
use crate::upstream::retry::{Fault, RequestBody};

/// How often a request that cannot move yet checks again for a healthy endpoint and for retry budget.
const RECHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The state of a request whose endpoint is down.
#[derive(Default)]
pub struct Failover {
    timer: Option<Deadline>,
}

impl Failover {
    /// Ready when `give_up_at` has passed and the request can be retried at a healthy endpoint.
    #[cold]
    pub fn poll(
        &mut self,
        cx: &mut Context<'_>,
        context: &RequestContext,
        selector: &UpstreamSelector,
        body: RequestBody,
        give_up_at: Instant,
    ) -> Poll<()> {
        if !selector.retry.allows(Fault::EndpointDown, body) {
            return Poll::Pending;
        }
        let timer = self.timer.get_or_insert_with(|| context.worker.deadlines.add());
        ready!(timer.poll(cx, give_up_at));
        let is_allowed =
            |endpoint| repetition::is_allowed(context, endpoint, Cause::Fault(Fault::EndpointDown));
        if context.metrics.endpoint().is_some_and(is_allowed)
            && has_healthy_endpoint(context, selector.tried())
        {
            self.timer = None;
            return Poll::Ready(());
        }
        timer.poll(cx, clock::now() + RECHECK_INTERVAL)
    }
}

/// Whether a retry could use a healthy endpoint with a free slot, other than the current one and those in `tried`.
fn has_healthy_endpoint(context: &RequestContext, tried: &[u64]) -> bool {
    let (route, latest) = (context.route(), context.worker.table.latest());
    let current = context.metrics.endpoint().map(|endpoint| endpoint.key);
    let is_available = |Entry { endpoint, health, .. }: &Entry| {
        *health == HealthStatus::Up
            && Some(endpoint.key) != current
            && !tried.contains(&endpoint.key)
            && endpoint.has_room(route.load_balancing.requests_max)
    };
    route.targets(context.target_draw).any(|target| {
        let pool = context.local.table.pool(target.selector, &latest.table);
        pool.entries()
            .iter()
            .any(|entry| is_available(entry) && !deploy::is_off_limits(pool, &entry.endpoint))
    })
}
