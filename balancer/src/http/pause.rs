//! Holds or refuses a request for a service that is paused or stopped, or whose next copy is coming. A held request has no
//! endpoint, and its body stays unread.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::atomic::{Ordering, fence};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use flux_records::wait::{WAIT_TIME_DEFAULT, next_release};
use http::StatusCode;
use prometheus::IntGauge;

use super::context::RequestContext;
use super::local_reply::{LocalReply, ReplyKind};
use super::pick;
use super::worker::Worker;
use crate::clock;
use crate::pause::{Mode, Pause, Wait};
use crate::pool::{Endpoint, InFlight};
use crate::telemetry::access::reason::Reason;

/// How often a held request looks at its service and its client.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The body of a 503 when the route has no usable endpoint. Clients depend on this exact text.
pub const NO_BACKEND: &str = "No healthy backend available";

const PAUSED: &str = "The service is paused";

/// The text for a stopped service without a message.
const MAINTENANCE: &str = "This service is down for maintenance.";

/// How a wait ends.
pub enum Verdict {
    /// The request need not or may not wait any longer. It may wait this long for a free slot.
    Resumed(Duration),
    /// It is an internal call, and has this slot at a copy whose checks may be waiting for it.
    ForCheck(InFlight),
    /// The service is paused or stopped, but not for this request, whose client has this address.
    Exempt(Option<IpAddr>),
    /// The request ends with this reply, and is counted as refused if there is a reason.
    Reply(Option<Reason>, LocalReply),
    /// The client has gone.
    ClientLeft,
}

/// Whether a request of `client` may use the slot that it has taken at `endpoint`.
#[inline]
pub fn admits(worker: &Worker, endpoint: &Endpoint, client: Option<IpAddr>) -> bool {
    !endpoint.is_paused() || is_exempt(worker, &endpoint.service, client)
}

#[cold]
fn is_exempt(worker: &Worker, service: &str, client: Option<IpAddr>) -> bool {
    // Either a stricter pause counts the slot, or its table is visible here.
    fence(Ordering::SeqCst);
    worker.table.latest().table.pauses.get(service).is_some_and(|pause| pause.exempts(client))
}

/// Whether the request may wait for the next copy of `service`.
pub fn may_await_copy(context: &RequestContext, service: &str) -> bool {
    let latest = context.worker.table.latest();
    latest.table.waits.get(service).is_some_and(|wait| wait.lasts(context.metrics.started(), Instant::now()))
}

/// Waits until `service` resumes, and has the copy that is coming. `probed_path` is the path of a request that may be a health check.
pub async fn wait(
    context: &mut RequestContext,
    service: &str,
    (client, probed_path): (Option<IpAddr>, Option<&str>),
    mut poll_client_left: impl FnMut(&mut Context<'_>) -> Poll<()>,
) -> Verdict {
    let (worker, since) = (context.worker.clone(), Instant::now());
    let (timer, mut place) = (worker.deadlines.add(), None::<Place>);
    let refuse = |reason, text| {
        worker.local_metrics.reporter.refusals.count(service);
        Verdict::Reply(Some(reason), LocalReply::plain(StatusCode::SERVICE_UNAVAILABLE, text))
    };
    let healthy = || Verdict::Reply(None, LocalReply::plain(StatusCode::OK, "OK"));
    let mut slot_wait = Duration::ZERO;
    let verdict = poll_fn(|cx| {
        loop {
            if poll_client_left(cx).is_ready() {
                return Poll::Ready(Verdict::ClientLeft);
            }
            let latest = worker.table.latest();
            let (reason, text) = match latest.table.pauses.get(service) {
                Some(pause) if pause.exempts(client) => return Poll::Ready(Verdict::Exempt(client)),
                Some(pause) if probed_path.is_some_and(|path| pause.health_paths.contains(path)) => {
                    return Poll::Ready(healthy());
                }
                Some(Pause { mode: Mode::Stopped { message, .. }, .. }) => {
                    return Poll::Ready(stopped(message));
                }
                Some(Pause { mode: Mode::Paused { max_hold_ms }, .. }) => {
                    slot_wait = Duration::from_millis(u64::from(*max_hold_ms));
                    if since.elapsed() >= slot_wait {
                        return Poll::Ready(refuse(Reason::Paused, PAUSED));
                    }
                    (Reason::Paused, PAUSED)
                }
                None => {
                    let wait = latest.table.waits.get(service);
                    let is_served = latest.table.has_healthy_endpoint(service)
                        && pick::has_healthy_endpoint(context, &[]);
                    // The first interval lets the control task learn of the failure that has sent the request here.
                    if since.elapsed() >= CHECK_INTERVAL / 2 && (is_served || wait.is_none()) {
                        return Poll::Ready(Verdict::Resumed(slot_wait));
                    }
                    if let Some(wait) = wait {
                        slot_wait = WAIT_TIME_DEFAULT;
                        if probed_path.is_some_and(|path| wait.health_paths.contains(path)) {
                            return Poll::Ready(healthy());
                        }
                        if let Some(verdict) = end_of_wait(context, service, wait) {
                            return Poll::Ready(verdict);
                        }
                    }
                    (Reason::NoEndpoint, NO_BACKEND)
                }
            };
            place = place.take().or_else(|| Place::take(&worker));
            if place.is_none() {
                return Poll::Ready(refuse(reason, text));
            }
            ready!(timer.poll(cx, clock::now() + CHECK_INTERVAL));
        }
    })
    .await;
    if matches!(verdict, Verdict::Resumed(_)) {
        let release_at = next_release(worker.last_release.get(), Instant::now());
        worker.last_release.set(Some(release_at));
        tokio::time::sleep_until(release_at.into()).await;
    }
    if place.is_some() {
        context.was_held(since.elapsed());
    }
    verdict
}

/// Returns the verdict if a request must stop waiting for a copy of `service`, although none is up.
fn end_of_wait(context: &RequestContext, service: &str, wait: &Wait) -> Option<Verdict> {
    if let Some(slot) = context.is_internal.then(|| pick::being_checked(context)).flatten() {
        return Some(Verdict::ForCheck(slot));
    }
    if wait.lasts(context.metrics.started(), Instant::now()) {
        return None;
    }
    context.worker.local_metrics.reporter.refusals.count(service);
    Some(Verdict::Resumed(Duration::ZERO))
}

fn stopped(message: &str) -> Verdict {
    let text = if message.is_empty() { MAINTENANCE } else { message };
    let reply = LocalReply {
        kind: ReplyKind::Maintenance,
        headers: b"retry-after: 60\r\n".to_vec(),
        ..LocalReply::plain(StatusCode::SERVICE_UNAVAILABLE, text.to_owned())
    };
    Verdict::Reply(Some(Reason::Stopped), reply)
}

/// Returns how many requests may be held: half as many as there may be connections. Other services need the rest.
pub fn held_max(worker: &Worker) -> usize {
    worker.limits.connections_max.div_ceil(2)
}

/// Counts a request as held until it is dropped.
struct Place(IntGauge);

impl Place {
    /// Returns `None` if [`held_max`] requests are held.
    fn take(worker: &Worker) -> Option<Place> {
        let held = &worker.metrics.held;
        held.inc();
        let place = Place(held.clone());
        (held.get() <= held_max(worker) as i64).then_some(place)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.dec();
    }
}
