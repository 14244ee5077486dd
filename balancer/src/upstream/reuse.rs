//! Decides whether, and for how long, an HTTP/1 connection may serve other clients after a response.
//!
//! HTTP/1 matches a response to its request only by order. If the endpoint disagrees about where a message ends, the
//! leftover bytes become part of the next client's request or response.

use std::time::Duration;

use balancer_http1::{Request, Response};
use http::{Method, StatusCode};

/// A request that cannot be retried uses only a connection that has been idle for less than this. Many servers close
/// idle connections without announcing when; the shortest common timeout is gunicorn's 2 s.
pub const UNRETRYABLE_IDLE_MAX: Duration = Duration::from_secs(1);

/// How long before the endpoint's announced timeout a connection is given up. It covers the network delay.
const IDLE_MARGIN: Duration = Duration::from_secs(1);

/// What to do with a connection whose response has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reuse {
    /// Reuse it.
    Now,
    /// Reuse it after a pause, in which a body that the endpoint wrongly sends would arrive.
    AfterPause,
    /// Close it, because the endpoint may not have read the request body, or may be about to close it.
    Never,
}

/// The properties of a request that affect the reuse of its connection.
#[derive(Clone, Copy, Debug)]
pub struct SentRequest {
    has_body: bool,
    /// Whether servers commonly ignore a body with this method.
    ignores_body: bool,
}

impl SentRequest {
    /// Summarises `request`.
    pub fn of(request: &Request) -> SentRequest {
        let ignores_body =
            matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS | Method::TRACE);
        SentRequest { has_body: request.has_body(), ignores_body }
    }

    /// Decides on the connection that carried this request and `response`.
    pub fn reuse_after(self, response: &Response) -> Reuse {
        // Servers decide on these statuses from the head alone. The statuses of overload are left out, because more
        // connections would make it worse.
        let is_rejected =
            || matches!(response.status.as_u16(), 401 | 403..=405 | 407 | 411 | 413..=415 | 417 | 431 | 501);
        // After an unhandled exception, uvicorn sends this status and closes the connection without announcing it.
        let has_crashed = response.status == StatusCode::INTERNAL_SERVER_ERROR;
        if has_crashed || self.has_body && (self.ignores_body || is_rejected()) {
            Reuse::Never
        } else if response.omits_body {
            Reuse::AfterPause
        } else {
            Reuse::Now
        }
    }
}

/// Returns how long a connection may stay idle if the endpoint closes it after `announced`.
pub fn idle_limit(announced: Duration) -> Duration {
    announced - IDLE_MARGIN.min(announced / 2)
}
