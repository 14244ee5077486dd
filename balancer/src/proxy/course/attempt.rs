//! One attempt at one endpoint, as far as it is the same for both protocols: the connection, and how it fails.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::StatusCode;

use super::Course;
use crate::pool::Endpoint;
use crate::proxy::deadline;
use crate::proxy::http1::{Request, Response};
use crate::proxy::retry::{self, Fault};
use crate::proxy::upstream::{ConnectError, HeadError, Link};
use crate::report::Failure;

/// Responses before the one that counts, at most: nobody sends more than a few, and a client need not read them.
pub const INTERIM_MAX: u32 = 16;

/// How long an endpoint has to say whether it wants a body that the client holds back. Then the client is told to send it: some
/// endpoints speak HTTP/1.0, which knows no such thing, and some clients would wait for ever.
pub const INVITES_WITHIN: Duration = Duration::from_secs(1);

/// How an attempt ended without a response.
pub enum Failed {
    /// By the endpoint's doing, or nobody's; the text is what the endpoint did, to follow "backend ID".
    Fault(Fault, String),
    /// By the client's: it has left, or failed to send its body.
    Client,
}

/// Where an attempt is.
pub struct Attempt {
    /// Whether the endpoint still reads the request.
    pub takes: bool,
    /// Interim responses that have come.
    pub interim: u32,
}

impl Attempt {
    /// It begins.
    pub fn new() -> Attempt {
        Attempt { takes: true, interim: 0 }
    }
}

impl Course {
    /// A connection to `endpoint`; a new one, if it has to be `fresh` or none is kept.
    pub async fn link(&mut self, endpoint: &Arc<Endpoint>, fresh: bool) -> Result<Link, Failed> {
        let kept =
            (!fresh).then(|| self.worker.upstreams.take(endpoint.key, self.plan.is_idempotent())).flatten();
        match kept {
            Some(link) => Ok(link),
            // Boxed, as what else is rare: see the door.
            None => Box::pin(self.connect(endpoint)).await,
        }
    }

    async fn connect(&mut self, endpoint: &Arc<Endpoint>) -> Result<Link, Failed> {
        let connected = match self.until() {
            None => self.worker.upstreams.connect(endpoint).await,
            Some(until) => self.worker.upstreams.connect_until(endpoint, until).await,
        };
        let link = connected.map_err(|error| self.cannot_connect(error))?;
        self.connected();
        Ok(link)
    }

    /// No connection to the endpoint could be made.
    fn cannot_connect(&self, mut error: ConnectError) -> Failed {
        self.worker.metrics.connect_failures.inc();
        match &mut error {
            ConnectError::Refused => self.meter.blame(Failure::Refused),
            ConnectError::Timeout(limit) => {
                if self.had_time(self.meter.took().1.unwrap_or_default()) {
                    self.meter.blame(Failure::Unreachable);
                }
                *limit = self.overrun().unwrap_or(*limit);
            }
            ConnectError::Other(_) => self.meter.blame(Failure::Unreachable),
            // Ours, and no endpoint's.
            ConnectError::Local(_) => {}
        }
        Failed::Fault(Fault::Connect, error.to_string())
    }

    /// Nothing could be written over `link`.
    pub fn unsent(&self, request: &Request, link: &Link) -> Failed {
        let fault = if link.reused { Fault::Unsent } else { Fault::Connect };
        self.broken(request, HeadError::Closed, fault)
    }

    /// The endpoint broke off, before a response.
    pub fn broken(&self, request: &Request, why: HeadError, fault: Fault) -> Failed {
        match fault {
            Fault::Unsayable => {
                return Failed::Fault(fault, "speaks HTTP/2, which cannot say this".to_owned());
            }
            // Whoever says so is there.
            Fault::Declined => return Failed::Fault(fault, "did not take the request".to_owned()),
            _ => {}
        }
        // A failed upgrade says nothing about the endpoint.
        if request.upgrade().is_none() {
            self.meter.blame(if fault == Fault::Broke { Failure::Aborted } else { Failure::Reset });
        }
        Failed::Fault(fault, why.to_string())
    }

    /// Fails if `response` was no answer to the request: an endpoint that has waited for one for too long says 408 and closes
    /// (RFC 9110 §15.5.9), and on a kept connection that may cross the next request. What cannot be sent again keeps it as
    /// its answer, with `left` of its body left.
    pub fn crossed(&self, response: &Response, link: &Link, left: retry::Upload) -> Result<(), Failed> {
        let is_farewell = response.status == StatusCode::REQUEST_TIMEOUT && !response.keep_alive;
        match link.reused && is_farewell && self.plan.allows(Fault::Stale, left) {
            true => Err(Failed::Fault(Fault::Stale, "had given the connection up".to_owned())),
            false => Ok(()),
        }
    }

    /// `at`, or when all of the request has to be over, if that is earlier.
    pub fn by(&self, at: Instant) -> Instant {
        self.until.map_or(at, |until| until.min(at))
    }

    /// The endpoint, which has had the request since `asked`, did not answer in time: within `limit`, or within what the whole
    /// request may take.
    pub fn silent(&self, asked: Instant, limit: Duration) -> Failed {
        if self.had_time(deadline::now().duration_since(asked)) {
            self.meter.blame(Failure::Timeout);
        }
        self.unanswered(limit)
    }

    /// As [`Course::silent`], where silence is nobody's fault.
    pub fn unanswered(&self, limit: Duration) -> Failed {
        let limit = humantime::format_duration(self.overrun().unwrap_or(limit));
        Failed::Fault(Fault::Timeout, format!("did not answer within {limit}"))
    }

    /// Whether it is up to an endpoint that `took` so long: not if the request is late because most of its time had gone by
    /// before.
    fn had_time(&self, took: Duration) -> bool {
        self.overrun().is_none_or(|total| took >= total / 2)
    }

    /// What the whole request may take, if it has taken longer.
    fn overrun(&self) -> Option<Duration> {
        self.limits().total.filter(|_| self.is_late())
    }

    /// The endpoint answered what is no answer.
    pub fn nonsense(&self, what: String) -> Failed {
        self.meter.blame(Failure::Aborted);
        Failed::Fault(Fault::Broke, what)
    }
}
