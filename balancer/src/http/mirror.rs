//! Request mirroring: sends a copy of a request to another service and discards the response.
//!
//! The copy is sent when the response to the original request starts, so there is one copy regardless of retries and the
//! client never waits for it. It runs in its own task, which shutdown does not wait for. It is never retried, and its
//! result is counted but does not affect the endpoint's health.

use std::rc::Rc;
use std::time::Duration;

use balancer_http1::{Framing, Request};

use super::context::RequestContext;
use super::subrequest::Subrequest;
use super::worker::Worker;
use crate::message::Trailers;
use crate::picker::{self, PickError, PickRequest, Settings, Strategy};
use crate::pool::InFlight;
use crate::telemetry::metrics::MirrorResult;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::reuse::SentRequest;

/// An endpoint with this many requests in flight gets no copy, so that a hung endpoint cannot exhaust file descriptors.
const IN_FLIGHT_MAX: u32 = 100;

/// Sends a copy of `request` if it is mirrored. `body` returns the data and the trailers, or `None` if the body is not
/// completely buffered.
pub fn spawn<'a>(
    context: &RequestContext,
    request: &Request,
    client: &ClientInfo<'_>,
    body: impl FnOnce() -> Option<(&'a [u8], Trailers<'a>)>,
) {
    let Some(selector) = context.mirror.filter(|_| request.upgrade().is_none()) else { return };
    let metrics = &context.worker.metrics;
    let Some((data, trailers)) = body() else { return metrics.count_mirror(MirrorResult::Incomplete) };
    let slot = match pick_endpoint(context, selector) {
        Ok(slot) => slot,
        Err(PickError::NoEndpoint) => return metrics.count_mirror(MirrorResult::NoEndpoint),
        Err(PickError::Full) => return metrics.count_mirror(MirrorResult::Full),
    };
    let (mut head, mut http2_head) = (Vec::new(), None);
    match slot.endpoint().protocol.is_http2() {
        true => http2_head = context.http2_request_head(request, client, slot.endpoint()),
        false => context.write_request_head(request, client, slot.endpoint(), &mut head),
    }
    let copy = Subrequest {
        method: request.method.clone(),
        head,
        http2_head,
        data: data.to_vec(),
        trailers: trailers.into_owned(),
        is_chunked: request.framing == Framing::Chunked,
        summary: SentRequest::of(request),
        authenticates_connection: request.authenticates_connection,
    };
    tokio::task::spawn_local(run(context.worker.clone(), slot, copy, context.limits().response_timeout));
}

/// Picks by load regardless of the route's strategy, so that copies neither advance the round robin nor start sessions.
/// Copies leave half of a request limit to clients, which may reach the same endpoint through another route.
fn pick_endpoint(context: &RequestContext, selector: usize) -> Result<InFlight, PickError> {
    let requests_max = IN_FLIGHT_MAX.min(context.route().load_balancing.requests_max / 2);
    let settings = Settings { requests_max, ..Strategy::LeastRequest.into() };
    let (latest, request) =
        (context.worker.table.latest(), PickRequest::random(context.metrics.started(), false));
    let pool = context.local.table.pool(selector, &latest.table);
    let entry = picker::pick_with_splits(&settings, pool, &request, &|_| 0)?;
    let slot = entry
        .endpoint
        .try_begin(requests_max.min(entry.endpoint.limit(u32::MAX) / 2))
        .ok_or(PickError::Full)?;
    if entry.endpoint.is_paused() { Err(PickError::NoEndpoint) } else { Ok(slot) }
}

/// Sends `copy` and counts the result.
async fn run(worker: Rc<Worker>, slot: InFlight, copy: Subrequest, timeout: Duration) {
    let response = tokio::time::timeout(timeout, copy.send(&worker, slot.endpoint(), true, 0)).await;
    worker.metrics.count_mirror(match response {
        Ok(Ok((head, _))) if head.status.is_server_error() => MirrorResult::ServerError,
        Ok(Ok(_)) => MirrorResult::Answered,
        Ok(Err(_)) | Err(_) => MirrorResult::Failed,
    });
}
