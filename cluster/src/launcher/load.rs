//! Load generation: requests on a schedule, and the ways in which one fails. No request is repeated here.

use std::{
    pin::pin,
    time::{Duration, Instant},
};

use http_body_util::{BodyExt as _, Full};
use hyper::{
    Request, Response, StatusCode,
    body::{Bytes, Incoming},
};
use hyper_util::{
    client::legacy::{self, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio::{
    task::JoinSet,
    time::{Interval, MissedTickBehavior, interval_at, timeout},
};

/// Why a call failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Failure {
    /// The connection failed before the response began.
    #[error("{0}")]
    Lost(String),
    /// The response headers arrived, but not the whole body.
    #[error("truncated response: {0}")]
    Truncated(String),
    /// Any other failure, such as a timeout or an error status.
    #[error("{0}")]
    Other(String),
}

/// One call and its outcome.
#[derive(Clone, Debug)]
pub struct Sample<T> {
    /// When the call began.
    pub at: Instant,
    /// How long it took.
    pub took: Duration,
    /// What it returned.
    pub outcome: Result<T, Failure>,
}

/// Returns a clock that first ticks after `delay`. It catches up on missed ticks, so a stall does not lower the rate.
pub fn pace(delay: Duration, every: Duration) -> Interval {
    let mut ticks = interval_at((Instant::now() + delay).into(), every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    ticks
}

/// Starts `per_second` calls per second without waiting for earlier ones, so that stalls are visible, and passes each
/// outcome to `on_response`. Calls beyond `in_flight_max` fail. After `stop`, it waits for the calls in flight.
pub async fn open_loop<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send + 'static>(
    per_second: u32,
    in_flight_max: usize,
    stop: impl Future<Output = ()>,
    call: impl Fn(u64) -> F,
    mut on_response: impl FnMut(Sample<T>),
) {
    let mut ticks = pace(Duration::ZERO, Duration::from_secs(1) / per_second);
    let (mut stop, mut calls, mut nth) = (pin!(stop), JoinSet::<Sample<T>>::new(), 0);
    loop {
        tokio::select! {
            biased;
            () = &mut stop => break,
            Some(done) = calls.join_next() => on_response(done.expect("a call does not panic")),
            _ = ticks.tick() => {
                if calls.len() < in_flight_max {
                    calls.spawn(timed(call(nth)));
                } else {
                    let outcome = Err(Failure::Other("too many calls in flight".into()));
                    on_response(Sample { at: Instant::now(), took: Duration::ZERO, outcome });
                }
                nth += 1;
            }
        }
    }
    calls.join_all().await.into_iter().for_each(on_response);
}

async fn timed<T>(call: impl Future<Output = Result<T, Failure>>) -> Sample<T> {
    let at = Instant::now();
    let outcome = call.await;
    Sample { at, took: at.elapsed(), outcome }
}

/// Reads `response` to its end. Any status but 200 is a failure.
pub async fn read(response: Response<Incoming>) -> Result<Response<Bytes>, Failure> {
    let (head, body) = response.into_parts();
    let body = body.collect().await.map_err(|error| Failure::Truncated(error.to_string()))?.to_bytes();
    if head.status != StatusCode::OK {
        return Err(Failure::Other(format!("{} {}", head.status, String::from_utf8_lossy(&body))));
    }
    Ok(Response::from_parts(head, body))
}

/// An HTTP/1.1 client with a pool of connections, which its clones share. It replaces a connection that closed while idle.
#[derive(Clone, Debug)]
pub struct Client(legacy::Client<HttpConnector, Full<Bytes>>);

impl Default for Client {
    fn default() -> Client {
        // The pool also holds connections that were never used. A balancer closes those after its header timeout of 10 s,
        // and a request that is sent at that moment fails.
        let idle_max = Duration::from_secs(5);
        Client(legacy::Client::builder(TokioExecutor::new()).pool_idle_timeout(idle_max).build_http())
    }
}

impl Client {
    /// Sends `request`, and [`read`]s the response within the time `within`.
    pub async fn send(
        &self,
        request: Request<Full<Bytes>>,
        within: Duration,
    ) -> Result<Response<Bytes>, Failure> {
        let exchange = async {
            read(self.0.request(request).await.map_err(|error| Failure::Lost(format!("{error:?}")))?).await
        };
        timeout(within, exchange).await.unwrap_or_else(|_| Err(Failure::Other("timed out".into())))
    }
}
