//! Decides where each attempt of a request goes: to an endpoint, into the pending queue, or nowhere.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use http::{Method, StatusCode};
use prometheus::IntGauge;
use tracing::debug;

use super::context::RequestContext;
use super::local_reply::LocalReply;
use super::pause::{self, NO_BACKEND, Verdict};
use super::pick;
use super::repetition::{self, Cause};
use crate::net::deadline::Deadline;
use crate::picker::{PickError, Strategy};
use crate::pool::{Endpoint, InFlight, QueueTicket};
use crate::telemetry::access::reason::Reason;
use crate::upstream::binding::Bindings;
use crate::upstream::retry::{Fault, RequestBody, RetryDecision, RetryState};

/// How often a request waits for the control task to notice that a copy has crashed. That usually takes a millisecond.
const CRASH_CHECKS_MAX: u8 = 5;

/// The body of a 503 when the pending queue is full or the wait in it times out.
const ALL_BUSY: &str = "All backends are at their request limit";

/// The next step of a request.
pub enum Selection {
    /// An attempt at this endpoint has started.
    Endpoint(Arc<Endpoint>),
    /// Every endpoint is at its request limit, and the request is queued. Continue with [`UpstreamSelector::poll_queue`].
    Queued,
    /// This service is paused or stopped, or its next copy is coming. Wait for it, and continue with [`UpstreamSelector::after_pause`].
    Paused(Arc<str>),
    /// The request ends with this reply.
    LocalReply(LocalReply),
}

/// Selects the endpoints of one request. Dropping it removes the request from the pending queue.
pub struct UpstreamSelector {
    /// The retries that the request has used and may still use.
    pub retry: RetryState,
    /// The keys of the endpoints at which an attempt has failed.
    tried: Vec<u64>,
    queued: Option<QueueEntry>,
    /// The client's address, once a stopped service has let it pass.
    exempt_client: Option<IpAddr>,
    /// Set if a pause has held the request. It may then wait for a slot until this time.
    held_until: Option<Instant>,
    /// See [`CRASH_CHECKS_MAX`].
    crash_checks: u8,
}

/// A request's position in the pending queue.
struct QueueEntry {
    ticket: QueueTicket,
    timer: Deadline,
    expires: Instant,
    /// Whether this queue entry has been polled.
    polled: bool,
    gauge: IntGauge,
}

impl Drop for QueueEntry {
    fn drop(&mut self) {
        self.gauge.dec();
    }
}

impl UpstreamSelector {
    /// Creates the selector for a request with `method`.
    pub fn new(context: &RequestContext, method: &Method) -> UpstreamSelector {
        let route = context.route();
        let is_sticky =
            route.load_balancing.strategy == Strategy::StickySessions && context.affinity.key().is_some();
        UpstreamSelector {
            retry: RetryState::new(method, is_sticky, route.retry),
            tried: Vec::new(),
            queued: None,
            exempt_client: None,
            held_until: None,
            crash_checks: 0,
        }
    }

    /// Selects the endpoint of the first attempt. The request does not overtake requests that are already queued.
    pub fn first(&mut self, context: &mut RequestContext) -> Selection {
        if !context.local.table.pauses.is_empty()
            && let Some(service) = self.paused_target(context, false)
        {
            return hold(context, service);
        }
        let queue = &context.worker.pending_queue;
        let must_queue = queue.waiting() > 0 && queue.has_waiters(pick::queue_key(context));
        let picked = if must_queue { Err(PickError::Full) } else { pick::endpoint(context, &self.tried) };
        self.start(context, picked)
    }

    /// Continues after the wait that [`Selection::Paused`] asks for. Returns `None` if the client has left.
    pub fn after_pause(&mut self, context: &mut RequestContext, verdict: Verdict) -> Option<Selection> {
        match verdict {
            // The endpoints that failed before the pause may be the ones that it has repaired.
            Verdict::Resumed(max_hold) => {
                self.tried.clear();
                self.held_until = Some(Instant::now() + max_hold);
            }
            Verdict::ForCheck(slot) => return Some(self.start(context, Ok(slot))),
            Verdict::Exempt(client) => self.exempt_client = client,
            Verdict::Reply(reason, reply) => {
                reason.into_iter().for_each(|reason| context.reject(reason));
                return Some(Selection::LocalReply(reply));
            }
            Verdict::ClientLeft => return None,
        }
        Some(self.first(context))
    }

    /// Returns a service that the request must wait for: that of its drawn target or, if the route `has_no_endpoint`, any
    /// that could give it one by resuming or with its next copy.
    #[cold]
    fn paused_target(&self, context: &RequestContext, has_no_endpoint: bool) -> Option<Arc<str>> {
        let (routes, latest) = (&context.local.table.routes, context.worker.table.latest());
        let pauses = &latest.table.pauses;
        let holds = |service: &&Arc<str>| match pauses.get(*service) {
            Some(pause) => !pause.exempts(self.exempt_client),
            None => has_no_endpoint && pause::may_await_copy(context, service),
        };
        let mut targets =
            context.route().targets(context.target_draw).take(if has_no_endpoint { usize::MAX } else { 1 });
        targets.find_map(|target| match &routes.selector(target.selector).service {
            Some(service) => Some(service).filter(holds).cloned(),
            None if has_no_endpoint => pauses
                .keys()
                .chain(latest.table.waits.keys())
                .filter(|service| !routes.is_only_named(service))
                .find(holds)
                .cloned(),
            None => None,
        })
    }

    /// Selects an endpoint to which the client's connection is bound, if the route may use it and it has a free slot.
    pub fn bound(&mut self, context: &mut RequestContext, bindings: &Bindings) -> Option<Selection> {
        let endpoint = bindings.endpoint(|endpoint| pick::is_eligible(context, endpoint))?;
        let in_flight = endpoint.try_begin(context.route().load_balancing.requests_max)?;
        Some(self.start(context, Ok(in_flight)))
    }

    /// Returns the keys of the endpoints at which an attempt has failed.
    pub fn tried(&self) -> &[u64] {
        &self.tried
    }

    /// Selects the next endpoint after an attempt at `endpoint` failed, or returns the error reply if the request cannot be
    /// retried. `detail` describes the failure and continues a sentence that starts with "backend ID".
    #[cold]
    pub fn after_failure(
        &mut self,
        context: &mut RequestContext,
        endpoint: &Endpoint,
        fault: Fault,
        detail: &str,
        body: RequestBody,
    ) -> Selection {
        context.attempt_failed(endpoint, detail);
        self.tried.push(endpoint.key);
        let fault = if context.is_past_deadline() { Fault::Timeout } else { fault };
        // A release can fail by closing its connections, so that counts for both versions of a deploy.
        let is_evidence = fault == Fault::Stale && context.metrics.is_judged();
        if is_evidence || !fault.may_be_harmless() && fault != Fault::InvalidForHttp2 {
            context.metrics.count_failure(fault.is_timeout());
        }
        if fault == Fault::Broke {
            // A failed upgrade has not been reported.
            context.metrics.hold_against_endpoint();
        }
        if let Some(selection) = self.try_retry(context, endpoint, fault, body) {
            debug!(upstream = %endpoint.id, detail, "retrying a request");
            return selection;
        }
        if fault.may_be_harmless() {
            context.metrics.count_failure(false);
            context.metrics.hold_against_endpoint();
        }
        // The copy was tried only as a last resort, and its successor has not come in time.
        if fault == Fault::Connect && pick::copy_runs(context, endpoint) == Some(false) {
            return unavailable(context, Reason::NoEndpoint, NO_BACKEND);
        }
        context.set_reason(fault.reason());
        let (status, summary) = match fault {
            Fault::Timeout => (StatusCode::GATEWAY_TIMEOUT, "Gateway timeout"),
            Fault::InvalidForHttp2 => (StatusCode::BAD_REQUEST, "Bad request"),
            _ => (StatusCode::BAD_GATEWAY, "Bad gateway"),
        };
        Selection::LocalReply(LocalReply::plain(
            status,
            format!("{summary}: backend {} {detail}", endpoint.id),
        ))
    }

    /// Starts an attempt at `picked` after one at `endpoint` failed. [`repetition`] must have allowed it.
    pub fn repeat(
        &mut self,
        context: &mut RequestContext,
        endpoint: &Endpoint,
        cause: Cause,
        detail: &str,
        picked: Result<InFlight, PickError>,
    ) -> Selection {
        repetition::begin(context, endpoint, cause);
        context.attempt_failed(endpoint, detail);
        self.tried.push(endpoint.key);
        debug!(upstream = %endpoint.id, detail, "repeating a request");
        self.start(context, picked)
    }

    /// Starts a retry. Returns `None` if the retry rules or the retry budget forbid it, or if no endpoint is left.
    fn try_retry(
        &mut self,
        context: &mut RequestContext,
        endpoint: &Endpoint,
        fault: Fault,
        body: RequestBody,
    ) -> Option<Selection> {
        // Nothing was sent, so the wait costs the request neither an attempt nor a token of the budget.
        if fault == Fault::Connect
            && body != RequestBody::Consumed
            && (self.retry.is_used_up(fault, body) || !pick::has_healthy_endpoint(context, &self.tried))
            && let Some(service) = self.awaited_service(context, endpoint)
        {
            return Some(hold(context, service));
        }
        let decision = self.retry.after(fault, body);
        let is_last =
            decision == RetryDecision::Elsewhere && !pick::has_healthy_endpoint(context, &self.tried);
        let awaited = is_last.then(|| self.awaited_service(context, endpoint)).flatten();
        // `None` stands for the endpoint that has just failed.
        let other = match decision {
            _ if awaited.is_some() => None,
            RetryDecision::GiveUp => return None,
            RetryDecision::Again => None,
            RetryDecision::ElsewhereOrAgain => pick::for_retry(context, endpoint, &self.tried).ok().map(Ok),
            RetryDecision::Elsewhere => {
                let mut picked = pick::for_retry(context, endpoint, &self.tried);
                // Any endpoint is better than an error: first a version on trial, and then an unhealthy one.
                if matches!(picked, Err(PickError::NoEndpoint)) {
                    picked = pick::endpoint(context, &self.tried);
                }
                if matches!(picked, Err(PickError::NoEndpoint)) {
                    picked = Ok(pick::fallback(context, &self.tried)?);
                }
                Some(picked)
            }
        };
        if !repetition::ask(context, endpoint, Cause::Fault(fault)) {
            return None;
        }
        repetition::begin(context, endpoint, Cause::Fault(fault));
        if let Some(service) = awaited {
            return Some(hold(context, service));
        }
        // A retry at the same endpoint keeps its slot.
        let picked = other.or_else(|| context.metrics.end_attempt().map(Ok))?;
        Some(self.start(context, picked))
    }

    /// Returns a service whose next copy is worth waiting for, after the request has failed at `endpoint`.
    fn awaited_service(&mut self, context: &RequestContext, endpoint: &Endpoint) -> Option<Arc<str>> {
        self.paused_target(context, true).or_else(|| {
            let may_have_crashed =
                self.crash_checks < CRASH_CHECKS_MAX && pick::copy_runs(context, endpoint) == Some(true);
            self.crash_checks += u8::from(may_have_crashed);
            may_have_crashed.then(|| endpoint.service.clone())
        })
    }

    /// Starts an attempt at the picked endpoint, or handles the lack of one.
    fn start(&mut self, context: &mut RequestContext, picked: Result<InFlight, PickError>) -> Selection {
        // A request for a full target waits in its queue, whatever the state of the route's other targets.
        if let Err(error) = &picked
            && let Some(service) = self.paused_target(context, matches!(error, PickError::NoEndpoint))
        {
            return hold(context, service);
        }
        match picked {
            Ok(in_flight) if !pause::admits(&context.worker, in_flight.endpoint(), self.exempt_client) => {
                hold(context, in_flight.endpoint().service.clone())
            }
            Ok(in_flight) => {
                if self.tried.is_empty() {
                    context.worker.retry_budget(context.route()).deposit();
                }
                let endpoint = in_flight.endpoint().clone();
                context.start_attempt(in_flight);
                Selection::Endpoint(endpoint)
            }
            Err(PickError::NoEndpoint) => unavailable(context, Reason::NoEndpoint, NO_BACKEND),
            Err(PickError::Full) => self.enqueue(context),
        }
    }

    fn enqueue(&mut self, context: &mut RequestContext) -> Selection {
        // Free the slot of a failed attempt before waiting.
        drop(context.metrics.end_attempt());
        let (worker, queue) = (&context.worker, context.route().load_balancing.queue);
        let (key, now) = (pick::queue_key(context), Instant::now());
        // The queue's limits are for overload. They apply again once the requests that a pause has held are served.
        let backlog_end = self.held_until.max(worker.pending_queue.backlog_end(key)).filter(|end| now < *end);
        let size = if backlog_end.is_some() { queue.size.max(pause::held_max(worker)) } else { queue.size };
        let Ok(ticket) = worker.pending_queue.enqueue(key, &self.tried, size) else {
            pick::count_refusal(context);
            return unavailable(context, Reason::Full, ALL_BUSY);
        };
        let (timer, gauge) = (worker.deadlines.add(), worker.metrics.waiting.clone());
        gauge.inc();
        backlog_end.into_iter().for_each(|end| ticket.extend_backlog(end));
        let expires = context.clamp_to_deadline(backlog_end.unwrap_or(now).max(now + queue.timeout));
        self.queued = Some(QueueEntry { ticket, timer, expires, polled: false, gauge });
        Selection::Queued
    }

    /// Ready when a queued request gets an endpoint or fails. Call it only after [`Selection::Queued`].
    pub fn poll_queue(&mut self, cx: &mut Context<'_>, context: &mut RequestContext) -> Poll<Selection> {
        loop {
            if context.is_past_deadline() {
                self.queued = None;
                pick::count_refusal(context);
                context.reject(Reason::Waited);
                let body = "Gateway timeout: no backend became available in time";
                return Poll::Ready(Selection::LocalReply(LocalReply::plain(
                    StatusCode::GATEWAY_TIMEOUT,
                    body,
                )));
            }
            let entry = self.queued.as_mut().expect("the queue is polled only after `Selection::Queued`");
            let is_woken = entry.ticket.poll(cx).is_ready();
            // A slot that was freed just before the request was queued woke no waiter. So the request picks once without
            // being woken, but only if it is at the front of the queue.
            let is_new_at_front = !std::mem::replace(&mut entry.polled, true) && entry.ticket.is_first();
            if !is_woken && !is_new_at_front {
                if entry.timer.poll(cx, entry.expires).is_pending() {
                    return Poll::Pending;
                }
                self.queued = None;
                pick::count_refusal(context);
                return Poll::Ready(unavailable(context, Reason::Waited, ALL_BUSY));
            }
            match pick::endpoint(context, &self.tried) {
                Err(PickError::Full) => {}
                picked => {
                    self.queued = None;
                    return Poll::Ready(self.start(context, picked));
                }
            }
        }
    }
}

/// Frees the slot of an earlier attempt, for which the pause would otherwise wait.
fn hold(context: &mut RequestContext, service: Arc<str>) -> Selection {
    drop(context.metrics.end_attempt());
    Selection::Paused(service)
}

/// Rejects the request with a 503.
fn unavailable(context: &mut RequestContext, reason: Reason, body: &'static str) -> Selection {
    context.reject(reason);
    Selection::LocalReply(LocalReply::plain(StatusCode::SERVICE_UNAVAILABLE, body))
}
