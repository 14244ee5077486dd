//! Connects to an endpoint whose accept queue the end of a pause may have overflowed. Linux then drops handshakes, although
//! the endpoint is healthy.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::context::RequestContext;
use super::worker::Worker;
use crate::clock;
use crate::pool::Endpoint;
use crate::upstream::error::ConnectError;

/// How long after the last release an accept queue may still be full.
const BURST_DURATION: Duration = Duration::from_secs(10);

/// How long a request keeps trying to connect to an endpoint that serves others.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(30);

/// The random duration of one try, in milliseconds. After a second, the kernel would retransmit all dropped handshakes
/// together, and overflow the queue again.
const TRY_MILLIS: Range<u64> = 300..900;

/// Whether the requests that the worker has released may be overflowing the accept queue of `endpoint`. With HTTP/2 they
/// share a connection, and a TLS handshake may need more than one try's time.
pub fn affects(worker: &Worker, endpoint: &Endpoint) -> bool {
    worker.last_release.get().is_some_and(|last| clock::now() < last + BURST_DURATION)
        && !endpoint.protocol.is_http2()
        && !endpoint.address.is_tls
}

/// Calls `connect` until it ends within one try. The connect timeout counts from the last contact with `endpoint`.
pub async fn connect<T>(
    context: &RequestContext,
    endpoint: &Endpoint,
    connect: impl AsyncFn() -> Result<T, ConnectError>,
) -> Result<T, ConnectError> {
    let worker = &context.worker;
    let started = Instant::now();
    let latest = context.clamp_to_deadline(started + CONNECT_WAIT_MAX);
    let mut until = context.clamp_to_deadline(started + worker.limits.connect_timeout);
    loop {
        let contacts = endpoint.contact_count();
        let end_of_try = until.min(Instant::now() + Duration::from_millis(fastrand::u64(TRY_MILLIS)));
        match tokio::time::timeout_at(end_of_try.into(), connect()).await {
            Ok(Err(ConnectError::Timeout(_))) | Err(_) => {}
            Ok(result) => return result,
        }
        let now = Instant::now();
        if endpoint.contact_count() > contacts {
            until = latest.min(now + worker.limits.connect_timeout);
            // The burst lasts while the queue overflows.
            worker.last_release.set(worker.last_release.get().max(Some(now)));
        }
        if now >= until {
            return Err(ConnectError::Timeout(worker.limits.connect_timeout));
        }
    }
}
