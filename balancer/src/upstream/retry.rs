//! Retry decisions and the retry budget.
//!
//! A request is retried only if all of the following hold:
//!
//! - It had no effect because nothing was sent, or its method is idempotent (RFC 9110 §9.2.2).
//! - Its whole body is still available.
//! - No byte of a response has reached the client.
//! - `http::repetition` allows it.
//!
//! A retry goes to an endpoint that has not been tried, with one exception. A closed pooled connection does not
//! indicate an endpoint failure, so the same endpoint may be tried again on a new connection.

use std::time::Instant;

use failpoints::Bug;
use http::Method;

use crate::route::Retry;
use crate::telemetry::access::reason::Reason;

#[cfg(test)]
mod tests;

/// How an attempt failed before any byte of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Connecting failed.
    Connect,
    /// The connection closed before a byte was written.
    Unsent,
    /// The HTTP/2 endpoint reported that it did not process the request.
    Declined,
    /// A reused connection closed after bytes were written.
    Stale,
    /// A new connection closed after bytes were written, or the response was not valid HTTP.
    Broke,
    /// The endpoint was found to be down while the request was waiting for its response.
    EndpointDown,
    /// The response timed out.
    Timeout,
    /// The request cannot be represented in HTTP/2 and was not sent.
    InvalidForHttp2,
}

impl Fault {
    /// Whether a healthy endpoint can cause this, by closing a connection that it takes to be idle.
    pub fn may_be_harmless(self) -> bool {
        matches!(self, Fault::Unsent | Fault::Declined | Fault::Stale)
    }

    /// Whether the attempt was given up while it was waiting for its response.
    pub fn is_timeout(self) -> bool {
        matches!(self, Fault::EndpointDown | Fault::Timeout)
    }

    /// Whether the endpoint may have received the request.
    pub fn may_be_delivered(self) -> bool {
        matches!(self, Fault::Stale | Fault::Broke | Fault::EndpointDown | Fault::Timeout)
    }

    /// Returns the reason code.
    pub fn reason(self) -> Reason {
        match self {
            Fault::Connect => Reason::Connect,
            Fault::Unsent | Fault::Declined => Reason::Unsent,
            Fault::Stale => Reason::Stale,
            Fault::Broke => Reason::Broke,
            Fault::EndpointDown => Reason::EndpointDown,
            Fault::Timeout => Reason::Timeout,
            Fault::InvalidForHttp2 => Reason::Malformed,
        }
    }
}

/// Whether a request body is still available for a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestBody {
    /// The request has no body.
    None,
    /// The whole body is available, because the bytes sent were retained.
    Whole,
    /// Part of the body was sent and discarded.
    Consumed,
}

/// The retry decision after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// Retry at an untried endpoint.
    Elsewhere,
    /// Retry on a new connection to an untried endpoint, or to the same one if there is no other.
    ElsewhereOrAgain,
    /// Retry on a new connection to the same endpoint, because the client has a session there.
    Again,
    /// No further attempt.
    GiveUp,
}

/// The attempts of one request.
#[derive(Clone, Debug)]
pub struct RetryState {
    allowed: Retry,
    idempotent: bool,
    sticky: bool,
    attempts: u8,
}

impl RetryState {
    /// Creates the state for a `method` request with the policy `allowed`. `sticky` means that it has a session at its
    /// endpoint.
    pub fn new(method: &Method, sticky: bool, allowed: Retry) -> RetryState {
        let idempotent = is_idempotent(method) || failpoints::is(Bug::PostRetried);
        RetryState { allowed, idempotent, sticky, attempts: 0 }
    }

    /// Whether the request is idempotent.
    pub fn is_idempotent(&self) -> bool {
        self.idempotent
    }

    /// Whether the request has a session at its endpoint.
    pub fn is_sticky(&self) -> bool {
        self.sticky
    }

    /// Whether a retry would be allowed after `fault`, given the state of the `body`.
    pub fn allows(&self, fault: Fault, body: RequestBody) -> bool {
        self.clone().after(fault, body) != RetryDecision::GiveUp
    }

    /// Whether the request has been retried, and may not be again after `fault`.
    pub fn is_used_up(&self, fault: Fault, body: RequestBody) -> bool {
        self.attempts > 0 && !self.allows(fault, body)
    }

    /// Records a failed attempt and decides whether to retry.
    pub fn after(&mut self, fault: Fault, body: RequestBody) -> RetryDecision {
        self.attempts += 1;
        if self.attempts >= self.allowed.attempts || body == RequestBody::Consumed {
            return RetryDecision::GiveUp;
        }
        match fault {
            Fault::Connect if self.allowed.connect => RetryDecision::Elsewhere,
            Fault::Unsent | Fault::Declined if self.allowed.stale => self.after_closed_connection(),
            Fault::Stale if self.allowed.stale && self.idempotent => self.after_closed_connection(),
            Fault::Broke | Fault::EndpointDown if self.allowed.broke && self.idempotent => {
                RetryDecision::Elsewhere
            }
            Fault::Connect | Fault::Unsent | Fault::Declined | Fault::Stale | Fault::Broke => {
                RetryDecision::GiveUp
            }
            Fault::EndpointDown | Fault::Timeout | Fault::InvalidForHttp2 => RetryDecision::GiveUp,
        }
    }

    fn after_closed_connection(&self) -> RetryDecision {
        if self.sticky { RetryDecision::Again } else { RetryDecision::ElsewhereOrAgain }
    }
}

/// Limits retries to a fraction of the requests, so that they cannot multiply the load on a failing service. As in
/// Finagle's retry budget, each request deposits tokens and each retry withdraws one. Tokens also accrue over time, for
/// services with little traffic.
#[derive(Clone, Debug)]
pub struct RetryBudget {
    tokens: f64,
    at: Instant,
}

/// Retries earned per request.
const SHARE: f64 = 0.2;
/// Retries earned per second, regardless of traffic.
const PER_SECOND: f64 = 10.0;
/// Maximum balance: enough to retry all requests that a busy worker has in flight at an endpoint that crashes.
const SAVED_MAX: f64 = 500.0;

impl RetryBudget {
    /// Creates a budget with an initial balance, in case an endpoint is down when the first requests arrive.
    pub fn new(now: Instant) -> RetryBudget {
        RetryBudget { tokens: SAVED_MAX / 5.0, at: now }
    }

    /// Adds the tokens for one request.
    pub fn deposit(&mut self) {
        self.tokens = (self.tokens + SHARE).min(SAVED_MAX);
    }

    /// Whether one retry would leave at least `reserve` tokens.
    pub fn can_withdraw(&self, reserve: f64, now: Instant) -> bool {
        self.balance(now) >= reserve + 1.0
    }

    /// Withdraws the token for one retry.
    pub fn withdraw(&mut self, now: Instant) {
        self.tokens = (self.balance(now) - 1.0).max(0.0);
        self.at = now;
    }

    fn balance(&self, now: Instant) -> f64 {
        (self.tokens + now.saturating_duration_since(self.at).as_secs_f64() * PER_SECOND).min(SAVED_MAX)
    }
}

/// Whether `method` is idempotent (RFC 9110 §9.2.2).
pub fn is_idempotent(method: &Method) -> bool {
    matches!(
        *method,
        Method::GET | Method::HEAD | Method::OPTIONS | Method::PUT | Method::DELETE | Method::TRACE
    )
}
