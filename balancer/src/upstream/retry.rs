//! Whether a failed attempt may be followed by another. Pure.
//!
//! The rule: a request is sent again only if it cannot have had an effect (nothing was sent) or may have its
//! effect twice (its method is idempotent, RFC 9110 §9.2.2) and it can be sent again (nothing of its body is lost)
//! and no byte of a response reached the client (then there is no failed attempt but a broken response).
//! Never to an endpoint already tried, but for one case: a kept connection that turned out to be closed says
//! nothing about its endpoint, so that one may be asked again on a fresh connection.

use std::time::{Duration, Instant};

use failpoints::Bug;
use http::Method;

use crate::access::reason::Reason;
use crate::route::Retry;

#[cfg(test)]
mod tests;

/// How an attempt failed before any byte of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// No connection could be made.
    Connect,
    /// The connection closed before a byte was written.
    Unsent,
    /// The endpoint says that it did nothing, as HTTP/2 lets it.
    Declined,
    /// A connection kept from earlier closed after something was written.
    Stale,
    /// A fresh connection closed after something was written, or what came was not HTTP.
    Broke,
    /// No response in time.
    Timeout,
    /// The request cannot be said in what the endpoint speaks: nobody was asked.
    InvalidForHttp2,
}

impl Fault {
    /// What it is called.
    pub fn reason(self) -> Reason {
        match self {
            Fault::Connect => Reason::Connect,
            Fault::Unsent | Fault::Declined => Reason::Unsent,
            Fault::Stale => Reason::Stale,
            Fault::Broke => Reason::Broke,
            Fault::Timeout => Reason::Timeout,
            Fault::InvalidForHttp2 => Reason::Malformed,
        }
    }
}

/// What is left of a request's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestBody {
    /// There is none.
    None,
    /// All of it: what was sent was kept.
    Whole,
    /// Some was sent, and is gone.
    Consumed,
}

/// What to do after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// Another attempt, at an endpoint not tried yet.
    Elsewhere,
    /// Another attempt on a fresh connection, at an endpoint not tried yet or, if there is none, at this one.
    ElsewhereOrAgain,
    /// Another attempt on a fresh connection at this endpoint, because the client belongs to it.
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
    replayed: bool,
}

impl RetryState {
    /// For a request with `method`; `sticky` if it has a session at its endpoint. No more than `allowed` is done.
    pub fn new(method: &Method, sticky: bool, allowed: Retry) -> RetryState {
        let idempotent = is_idempotent(method) || failpoints::is(Bug::PostRetried);
        RetryState { allowed, idempotent, sticky, attempts: 0, replayed: false }
    }

    /// Whether the request may have its effect twice.
    pub fn is_idempotent(&self) -> bool {
        self.idempotent
    }

    /// Whether another attempt could follow one that failed by `fault`, with `body` left.
    pub fn allows(&self, fault: Fault, body: RequestBody) -> bool {
        self.clone().after(fault, body) != RetryDecision::GiveUp
    }

    /// Decides after an attempt failed by `fault`, with `body` left.
    pub fn after(&mut self, fault: Fault, body: RequestBody) -> RetryDecision {
        self.attempts += 1;
        if self.attempts >= self.allowed.attempts || body == RequestBody::Consumed {
            return RetryDecision::GiveUp;
        }
        match fault {
            Fault::Connect if self.allowed.connect => RetryDecision::Elsewhere,
            Fault::Unsent | Fault::Declined if self.allowed.stale => self.after_closed_connection(),
            Fault::Stale if self.allowed.stale && self.idempotent => self.after_closed_connection(),
            Fault::Broke if self.allowed.broke && self.idempotent && !self.replayed => {
                self.replayed = true;
                RetryDecision::Elsewhere
            }
            Fault::Connect | Fault::Unsent | Fault::Declined | Fault::Stale | Fault::Broke => {
                RetryDecision::GiveUp
            }
            Fault::Timeout | Fault::InvalidForHttp2 => RetryDecision::GiveUp,
        }
    }

    fn after_closed_connection(&self) -> RetryDecision {
        if self.sticky { RetryDecision::Again } else { RetryDecision::ElsewhereOrAgain }
    }
}

/// What further attempts may cost: a share of the requests, so that a failing service gets a little more load from us and
/// not several times as much. After Finagle's retry budget: each request pays in, each further attempt pays out, and a
/// little comes in with time, for services with few requests.
#[derive(Clone, Debug)]
pub struct RetryBudget {
    tokens: f64,
    at: Instant,
}

/// Further attempts for each request.
const SHARE: f64 = 0.2;
/// Further attempts a second that anybody has.
const PER_SECOND: f64 = 10.0;
/// What can be saved: enough for every request that a busy worker has at one endpoint when that dies.
const SAVED_MAX: f64 = 500.0;

impl RetryBudget {
    /// Enough for an endpoint that is dead when the first requests come.
    pub fn new(now: Instant) -> RetryBudget {
        RetryBudget { tokens: SAVED_MAX / 5.0, at: now }
    }

    /// A request begins.
    pub fn deposit(&mut self) {
        self.tokens = (self.tokens + SHARE).min(SAVED_MAX);
    }

    /// Whether a further attempt can be afforded, which then is paid for.
    pub fn withdraw(&mut self, now: Instant) -> bool {
        let elapsed = now.saturating_duration_since(self.at).min(Duration::from_secs(60));
        self.at = now;
        self.tokens = (self.tokens + elapsed.as_secs_f64() * PER_SECOND).min(SAVED_MAX);
        let affords = self.tokens >= 1.0;
        if affords {
            self.tokens -= 1.0;
        }
        affords
    }
}

/// Whether a request may have its effect twice.
pub fn is_idempotent(method: &Method) -> bool {
    matches!(
        *method,
        Method::GET | Method::HEAD | Method::OPTIONS | Method::PUT | Method::DELETE | Method::TRACE
    )
}
