//! Holds or refuses a request for a service that is paused or stopped. A held request has no endpoint, and its body
//! stays unread.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::atomic::{Ordering, fence};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use http::StatusCode;
use prometheus::IntGauge;

use super::context::RequestContext;
use super::local_reply::{LocalReply, ReplyKind};
use super::pick;
use super::worker::Worker;
use crate::clock;
use crate::pause::Mode;
use crate::pool::Endpoint;
use crate::telemetry::access::reason::Reason;

/// How often a held request looks at its service and its client.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time between two of a worker's releases, so that a service that has just resumed does not get all held requests at
/// once.
const RELEASE_GAP: Duration = Duration::from_millis(1);

/// The longest wait during a gap, which is that of a deploy's pause.
const GAP_HOLD: Duration = Duration::from_secs(120);

/// The text for a stopped service without a message.
const MAINTENANCE: &str = "This service is down for maintenance.";

/// How a wait ends.
pub enum Verdict {
    /// The service takes requests again. It was paused with this limit on the wait.
    Resumed(Duration),
    /// The service is paused or stopped, but not for this request, whose client has this address.
    Exempt(Option<IpAddr>),
    /// The request ends with this reply, and is counted as refused if there is a reason.
    Reply(Option<Reason>, LocalReply),
    /// The client has gone.
    ClientLeft,
}

/// Whether a request of `client` may use the slot that it has taken at `endpoint`.
#[inline]
pub fn admits(worker: &Worker, endpoint: &Endpoint, client: Option<IpAddr>, is_internal: bool) -> bool {
    !endpoint.is_paused() || is_exempt(worker, &endpoint.service, client, is_internal)
}

#[cold]
fn is_exempt(worker: &Worker, service: &str, client: Option<IpAddr>, is_internal: bool) -> bool {
    // Either a stricter pause counts the slot, or its table is visible here.
    fence(Ordering::SeqCst);
    worker.table.latest().table.pauses.get(service).is_some_and(|pause| pause.passes(client, is_internal))
}

/// Whether the request has no endpoint, but can expect one from a host that is between two copies of `service`.
pub fn is_in_gap(context: &RequestContext, service: &str) -> bool {
    let latest = context.worker.table.latest();
    latest.table.awaits_copy(service)
        || latest.table.gaps.contains(service) && !pick::has_healthy_endpoint(context, &[])
}

/// Waits until `service` resumes. `probed_path` is the path of a request that may be a health check.
pub async fn wait(
    context: &mut RequestContext,
    service: &str,
    (client, probed_path): (Option<IpAddr>, Option<&str>),
    mut poll_client_left: impl FnMut(&mut Context<'_>) -> Poll<()>,
) -> Verdict {
    let (worker, since) = (context.worker.clone(), Instant::now());
    let (timer, mut place) = (worker.deadlines.add(), None::<Place>);
    let (is_internal, mut max_hold) = (context.is_internal, Duration::ZERO);
    let verdict = poll_fn(|cx| {
        loop {
            if poll_client_left(cx).is_ready() {
                return Poll::Ready(Verdict::ClientLeft);
            }
            let latest = worker.table.latest();
            max_hold = match latest.table.pauses.get(service) {
                None if is_in_gap(context, service) => GAP_HOLD,
                None => return Poll::Ready(Verdict::Resumed(max_hold)),
                Some(pause) => match &pause.mode {
                    _ if pause.passes(client, is_internal) => return Poll::Ready(Verdict::Exempt(client)),
                    _ if probed_path.is_some_and(|path| pause.health_paths.contains(path)) => {
                        return Poll::Ready(Verdict::Reply(None, LocalReply::plain(StatusCode::OK, "OK")));
                    }
                    Mode::Stopped { message, .. } => return Poll::Ready(stopped(message)),
                    Mode::Paused { max_hold_ms } => Duration::from_millis(u64::from(*max_hold_ms)),
                },
            };
            place = place.take().or_else(|| Place::take(&worker));
            if place.is_none() || since.elapsed() >= max_hold {
                let reply = LocalReply::plain(StatusCode::SERVICE_UNAVAILABLE, "The service is paused");
                return Poll::Ready(Verdict::Reply(Some(Reason::Paused), reply));
            }
            ready!(timer.poll(cx, clock::now() + CHECK_INTERVAL));
        }
    })
    .await;
    if matches!(verdict, Verdict::Reply(Some(Reason::Paused), _)) {
        worker.local_metrics.reporter.refusals.count(service);
    }
    if matches!(verdict, Verdict::Resumed(_)) {
        let now = Instant::now();
        let release_at = worker.last_release.get().map_or(now, |last| last.max(now)) + RELEASE_GAP;
        worker.last_release.set(Some(release_at));
        tokio::time::sleep_until(release_at.into()).await;
    }
    if place.is_some() {
        context.was_held(since.elapsed());
    }
    verdict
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
