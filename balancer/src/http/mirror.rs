//! Request mirroring: sends a copy of a request to another service and discards the response.
//!
//! The copy is sent when the response to the original request starts, so there is one copy regardless of retries and the
//! client never waits for it. It runs in its own task, which shutdown does not wait for. It is never retried, and its
//! result is counted but does not affect the endpoint's health.

use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use balancer_http1::{BodyDecoder, BodyRanges, Framing, Request, Response};
use http::{Method, StatusCode};

use super::context::RequestContext;
use super::worker::Worker;
use crate::picker::{self, PickError, PickRequest, Settings, Strategy};
use crate::pool::{Endpoint, InFlight};
use crate::telemetry::metrics::MirrorResult;
use crate::telemetry::request_info::ClientInfo;
use crate::upstream::connection::{RequestPart, UpstreamConnection};
use crate::upstream::pool::ConnectionPool;
use crate::upstream::reuse::SentRequest;

/// An endpoint with this many requests in flight gets no copy, so that a hung endpoint cannot exhaust file descriptors.
const IN_FLIGHT_MAX: u32 = 100;

/// The copy of a request.
struct MirrorRequest {
    method: Method,
    head: Vec<u8>,
    data: Vec<u8>,
    trailer: Vec<u8>,
    is_chunked: bool,
    summary: SentRequest,
    authenticates_connection: bool,
}

/// Sends a copy of `request` if it is mirrored. `body` returns the data and the trailer lines, or `None` if the body is not
/// completely buffered.
pub fn spawn<'a>(
    context: &RequestContext,
    request: &Request,
    client: &ClientInfo<'_>,
    body: impl FnOnce() -> Option<(&'a [u8], &'a [u8])>,
) {
    let Some(selector) = context.mirror.filter(|_| request.upgrade().is_none()) else { return };
    let metrics = &context.worker.metrics;
    let Some((data, trailer)) = body() else { return metrics.count_mirror(MirrorResult::Incomplete) };
    let slot = match pick_endpoint(context, selector) {
        Ok(slot) => slot,
        Err(PickError::NoEndpoint) => return metrics.count_mirror(MirrorResult::NoEndpoint),
        Err(PickError::Full) => return metrics.count_mirror(MirrorResult::Full),
    };
    let mut head = Vec::new();
    context.write_request_head(request, client, slot.endpoint(), &mut head);
    let copy = MirrorRequest {
        method: request.method.clone(),
        head,
        data: data.to_vec(),
        trailer: trailer.to_vec(),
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
    let (latest, draw) = (context.worker.table.latest(), fastrand::u64(..));
    let request =
        PickRequest { turn: draw as usize, draw, now: context.metrics.started(), key: None, tried: &[] };
    let pool = context.local.table.pool(selector, &latest.table);
    let entry = picker::pick_with_splits(&settings, pool, &request, &|_| 0)?;
    entry.endpoint.try_begin(requests_max).ok_or(PickError::Full)
}

/// Sends `copy` and counts the result.
async fn run(worker: Rc<Worker>, slot: InFlight, copy: MirrorRequest, timeout: Duration) {
    // The copies of other clients' requests must not run on a connection that this one authenticates.
    let private = copy.authenticates_connection.then(|| worker.upstreams.private());
    let pool = private.as_deref().unwrap_or(&worker.upstreams);
    let status = tokio::time::timeout(timeout, round_trip(pool, slot.endpoint(), &copy));
    worker.metrics.count_mirror(match status.await {
        Ok(Some(status)) if status.is_server_error() => MirrorResult::ServerError,
        Ok(Some(_)) => MirrorResult::Answered,
        Ok(None) | Err(_) => MirrorResult::Failed,
    });
}

/// Returns the response status, or `None` if no complete response arrived.
async fn round_trip(pool: &ConnectionPool, endpoint: &Endpoint, copy: &MirrorRequest) -> Option<StatusCode> {
    let mut upstream = match pool.take(endpoint.key, false) {
        Some(upstream) => upstream,
        None => pool.connect(endpoint).await.ok()?,
    };
    let MirrorRequest { head, data, trailer, is_chunked, .. } = copy;
    let part = RequestPart { head, data: &[data], is_chunked: *is_chunked, end: Some(trailer) };
    poll_fn(|cx| Poll::Ready(upstream.send(cx, &part))).await.ok()?;
    poll_fn(|cx| upstream.output.poll_flush(cx, &mut upstream.stream)).await.ok()?;
    let mut response = Response::default();
    loop {
        poll_fn(|cx| upstream.poll_head(cx, &mut response, &copy.method)).await.ok()?;
        if !response.status.is_informational() {
            break;
        }
    }
    let mut body = BodyDecoder::new(response.framing.unwrap_or(Framing::UntilClose));
    discard_body(&mut body, &mut upstream).await?;
    if body.is_done() && upstream.input.is_empty() && !response.challenges_connection() {
        pool.release(upstream, copy.summary, &response);
    }
    Some(response.status)
}

/// Reads `body` to its end. Returns `None` if it is truncated or malformed.
async fn discard_body(body: &mut BodyDecoder, upstream: &mut UpstreamConnection) -> Option<()> {
    let UpstreamConnection { input, stream, .. } = upstream;
    while !body.is_done() {
        if input.is_empty() && poll_fn(|cx| input.poll_fill(cx, stream)).await.ok()? == 0 {
            return body.ends_with_connection().then_some(());
        }
        let consumed = body.decode(input.bytes(), &mut BodyRanges::default()).ok()?;
        input.consume(consumed);
    }
    Some(())
}
