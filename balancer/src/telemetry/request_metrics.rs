//! The measurements of one request, and the in-flight slot that it holds at its endpoint.
//!
//! [`RequestMetrics`] is created when the request head is complete. Dropping its owner records the request and frees the
//! slot, so both happen exactly once, whether the response completes, is aborted, or its task is cancelled.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balancer_http1::Response;
use flux_client::attempts::RequestKind;
use http::{Method, StatusCode};

use super::request_info::RequestEnd;
use super::worker_metrics::WorkerMetrics;
use crate::adaptive::{self, Micros, Vitals};
use crate::attempts::{Observed, Role};
use crate::picker::Strategy;
use crate::pool::{Endpoint, InFlight, clock_micros};
use crate::report::{Failure, Report};
use crate::table::local::LocalTable;
use crate::telemetry::metrics::{NO_BACKEND, method_index};
use crate::{clock, grpc};

/// The status recorded when the client closes before a response starts, as in nginx.
const CLIENT_CLOSED: u16 = 499;

/// A judged attempt that is abandoned after this long counts as silent.
const SILENCE_MIN: Duration = Duration::from_secs(1);

/// Measures one request from its head to the end of its response.
pub struct RequestMetrics {
    worker: Rc<WorkerMetrics>,
    local: Rc<LocalTable>,
    route: usize,
    started: Instant,
    method: usize,
    /// How the next attempt is counted for the registry.
    kind: RequestKind,
    status: u16,
    attempt: Option<Attempt>,
    /// Whether the request was queued or attempted. Until then, an attempt reuses `started` instead of reading the clock.
    has_waited: bool,
    attempts: u32,
    counted: bool,
    is_adaptive: bool,
}

struct Attempt {
    in_flight: InFlight,
    started: Instant,
    /// Whether the attempt has been added to the endpoint's latency estimate.
    observed: Cell<bool>,
    /// Whether the attempt has been counted among the endpoint's errors.
    has_failed: Cell<bool>,
    kind: RequestKind,
    counted: Cell<Counted>,
    role: Role,
    observation: Cell<Observation>,
    /// Present under the strategy `adaptive`.
    adaptive: Option<adaptive::Observation>,
}

/// How much of an attempt the judge of a deploy has been told.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Observation {
    Open,
    /// Only that it is slow.
    Slow,
    Closed,
}

/// What an attempt has added to the traffic counts by which the registry judges a deploy.
#[derive(Clone, Copy)]
enum Counted {
    NotYet,
    AsSuccess,
    AsFailure,
}

impl Attempt {
    fn count_error(&self) {
        if !self.has_failed.replace(true) {
            self.in_flight.endpoint().record_error();
        }
    }
}

impl RequestMetrics {
    /// Starts measuring a request that matched the route with index `route` in `local`.
    pub fn start(
        worker: &Rc<WorkerMetrics>,
        local: &Rc<LocalTable>,
        route: usize,
        method: &Method,
        is_safe: bool,
    ) -> RequestMetrics {
        RequestMetrics {
            worker: worker.clone(),
            local: local.clone(),
            route,
            started: clock::refresh(),
            method: method_index(method),
            kind: if is_safe { RequestKind::Safe } else { RequestKind::Other },
            status: CLIENT_CLOSED,
            attempt: None,
            has_waited: false,
            attempts: 0,
            counted: true,
            is_adaptive: local.table.routes.get(route).load_balancing.strategy == Strategy::Adaptive,
        }
    }

    /// Replaces the table by one with the same routes.
    pub fn set_table(&mut self, local: &Rc<LocalTable>) {
        self.local = local.clone();
    }

    /// Continues the measurement of a request that has been routed again before its first attempt.
    pub fn take_over(&mut self, earlier: &mut RequestMetrics) {
        self.started = earlier.started;
        self.has_waited = true;
        earlier.exclude();
    }

    /// Excludes this request from the request metrics.
    pub fn exclude(&mut self) {
        self.counted = false;
    }

    /// Returns when the request head was complete.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// Starts an attempt that holds `in_flight`, and ends the previous attempt.
    pub fn start_attempt(&mut self, in_flight: InFlight, role: Role) {
        let started = if self.has_waited { clock::refresh() } else { self.started };
        self.has_waited = true;
        self.attempts += 1;
        self.end_observation();
        let begin = || in_flight.endpoint().vitals.begin(self.is_safe(), clock_micros(started));
        self.attempt = Some(Attempt {
            adaptive: self.is_adaptive.then(begin),
            in_flight,
            started,
            observed: Cell::new(false),
            has_failed: Cell::new(false),
            kind: if matches!(role, Role::Exempt | Role::Ignored) { RequestKind::Exempt } else { self.kind },
            counted: Cell::new(Counted::NotYet),
            role,
            observation: Cell::new(if role == Role::Judged {
                Observation::Open
            } else {
                Observation::Closed
            }),
        });
    }

    /// Whether the request can be sent twice without an effect.
    pub fn is_safe(&self) -> bool {
        self.kind != RequestKind::Other
    }

    /// Whether the route has the strategy `adaptive`.
    pub fn is_adaptive(&self) -> bool {
        self.is_adaptive
    }

    /// Records an event of the current attempt for the strategy `adaptive`.
    fn update_vitals<T>(
        &self,
        now: impl FnOnce() -> Instant,
        event: impl FnOnce(&adaptive::Observation, &Vitals, Micros) -> T,
    ) -> Option<T> {
        let attempt = self.attempt.as_ref()?;
        Some(event(attempt.adaptive.as_ref()?, &attempt.in_flight.endpoint().vitals, clock_micros(now())))
    }

    /// Tells the strategy `adaptive` that enough of the response has followed its head.
    pub fn confirm_response(&self) {
        if let Some(Attempt { adaptive: Some(observation), in_flight, .. }) = &self.attempt {
            observation.confirm(&in_flight.endpoint().vitals);
        }
    }

    fn end_observation(&self) {
        if let Some(Attempt { adaptive: Some(observation), in_flight, .. }) = &self.attempt {
            observation.end(&in_flight.endpoint().vitals);
        }
    }

    /// Tells the strategy `adaptive` that the current attempt has failed.
    pub fn hold_against_endpoint(&self) {
        self.update_vitals(clock::refresh, adaptive::Observation::fail);
    }

    /// Tells the strategy `adaptive` that the current attempt has no response yet. Returns the time until the next call.
    pub fn keep_waiting(&self, now: Instant) -> Option<Duration> {
        self.update_vitals(|| now, adaptive::Observation::keep_waiting).map(Duration::from_micros)
    }

    /// Tells the strategy `adaptive` that the response has turned out to be a refusal with `status`, or with 0, to stall.
    pub fn record_flaw(&self, status: u16) {
        self.update_vitals(clock::refresh, |observation, vitals, now| {
            observation.record_flaw(vitals, status, now)
        });
    }

    /// Whether the endpoint may be working on the current attempt, although it answers nothing.
    pub fn may_be_running(&self) -> bool {
        self.attempt
            .as_ref()
            .is_none_or(|it| it.in_flight.endpoint().vitals.may_be_running(clock_micros(it.started)))
    }

    /// Records that the current attempt is given up, because its endpoint hangs.
    pub fn attempt_hung(&self) {
        self.update_vitals(clock::now, adaptive::Observation::give_up);
        self.attempt.iter().for_each(Attempt::count_error);
        self.count_failure(true);
    }

    /// Counts all further attempts as repetitions on the old version of a deploy.
    pub fn start_repetition(&mut self) {
        self.kind = RequestKind::Repeated;
    }

    /// Counts the current attempt as failed for the registry, once. The duration of a timeout is its latency.
    pub fn count_failure(&self, is_timeout: bool) {
        if let Some(attempt) = &self.attempt {
            match is_timeout && attempt.role == Role::Judged {
                true => self.count_judged_timeout(attempt),
                false => self.count(attempt, is_timeout.then(|| attempt.started.elapsed()), true),
            }
        }
    }

    #[cold]
    fn count_judged_timeout(&self, attempt: &Attempt) {
        let latency = match attempt.counted.replace(Counted::AsFailure) {
            Counted::NotYet => Some(attempt.started.elapsed()),
            Counted::AsSuccess => None,
            Counted::AsFailure => return,
        };
        self.worker.attempts.timeout(attempt.in_flight.endpoint(), attempt.kind, latency);
        if attempt.observation.get() == Observation::Open {
            attempt.observation.set(Observation::Slow);
        }
    }

    /// Whether the current attempt is evidence in a deploy.
    pub fn is_judged(&self) -> bool {
        self.attempt.as_ref().is_some_and(|attempt| attempt.role == Role::Judged)
    }

    /// Records what has become of the current attempt, if it is judged. Only silence can be followed by anything else.
    pub fn observe(&self, observed: Observed) {
        let Some(attempt) = &self.attempt else { return };
        attempt.observation.set(match (attempt.observation.get(), observed) {
            (Observation::Closed, _) | (Observation::Slow, Observed::Silent) => return,
            (Observation::Open, Observed::Silent) => Observation::Slow,
            _ => Observation::Closed,
        });
        self.worker.attempts.response(attempt.in_flight.endpoint(), attempt.kind, observed);
    }

    /// Tells the judge nothing about the response to the current attempt, unless it fails.
    pub fn ignore_response(&self) {
        self.attempt.iter().for_each(|attempt| attempt.observation.set(Observation::Closed));
    }

    /// Records that a drain has cut the current attempt.
    pub fn count_cut(&self) {
        self.endpoint().into_iter().for_each(|endpoint| self.worker.attempts.cut(endpoint));
    }

    /// Returns the duration of the current attempt, unless it has had a response or has failed.
    pub fn waited_for_head(&self) -> Option<Duration> {
        let attempt =
            self.attempt.as_ref().filter(|attempt| matches!(attempt.counted.get(), Counted::NotYet))?;
        Some(attempt.started.elapsed())
    }

    /// Counts an attempt when its response begins, because waiting for the end would hide the successes of long streams.
    fn count(&self, attempt: &Attempt, latency: Option<Duration>, failed: bool) {
        let (counters, endpoint) = (&self.worker.attempts, attempt.in_flight.endpoint());
        let latency = latency.filter(|_| attempt.role != Role::Ignored);
        if failed {
            attempt.observation.set(Observation::Closed);
        }
        match attempt.counted.get() {
            Counted::NotYet => counters.attempt(endpoint, attempt.kind, latency, failed),
            Counted::AsSuccess if failed => counters.late_failure(endpoint, attempt.kind),
            Counted::AsSuccess | Counted::AsFailure => return,
        }
        attempt.counted.set(if failed { Counted::AsFailure } else { Counted::AsSuccess });
    }

    /// Ends the current attempt, if any, and returns its slot.
    pub fn end_attempt(&mut self) -> Option<InFlight> {
        self.has_waited = true;
        self.end_observation();
        self.attempt.take().map(|attempt| attempt.in_flight)
    }

    /// Reports a failure of the current attempt's endpoint to the control plane.
    pub fn report_failure(&self, failure: Failure) {
        let Some(attempt) = &self.attempt else { return };
        let reported = match failure {
            Failure::Aborted | Failure::Timeout if self.is_adaptive => {
                self.hold_against_endpoint();
                Failure::Compared
            }
            failure => failure,
        };
        self.worker.reporter.report(Report::new(attempt.in_flight.endpoint(), reported, attempt.started));
        if failure != Failure::Reset {
            attempt.count_error();
            self.count_failure(failure == Failure::Timeout);
            self.observe_latency(attempt, Some(true));
        }
    }

    /// Records the final response head of the current attempt.
    pub fn response_received(&self, response: &Response) {
        let Some(attempt) = &self.attempt else { return };
        let endpoint = attempt.in_flight.endpoint();
        let took = clock::refresh().duration_since(attempt.started);
        self.worker.observe_upstream(endpoint, took);
        if !self.is_adaptive {
            endpoint.vitals.note_response(clock_micros(attempt.started));
        }
        let is_error = response.status.is_server_error() || grpc::head_has_server_error(&response.fields);
        if is_error
            && took >= SILENCE_MIN
            && (response.status == StatusCode::GATEWAY_TIMEOUT || grpc::head_has_timeout(&response.fields))
        {
            self.count_failure(true);
        }
        self.count(attempt, Some(took), is_error);
        let status = match response.status {
            StatusCode::OK => grpc::overload_status(&response.fields).unwrap_or(response.status),
            status => status,
        };
        self.update_vitals(clock::now, |observation, vitals, now| {
            let is_call = status == StatusCode::OK && grpc::is_call(&response.fields);
            match is_call.then(|| response.fields.get_all(b"grpc-status").next()).flatten() {
                _ if is_error => observation.respond(vitals, 500, now),
                Some(code) if code != b"0" => observation.respond(vitals, 400, now),
                _ if status == StatusCode::OK => observation.open_body(vitals, now),
                _ => observation.respond(vitals, status.as_u16(), now),
            }
        });
        if self.worker.gateway_failures && matches!(status.as_u16(), 502..=504) {
            endpoint.record_connect();
            return self.report_failure(Failure::Gateway);
        }
        endpoint.record_response();
        endpoint.record_response_time(took);
        if status.is_server_error() {
            attempt.count_error();
        } else if took >= SILENCE_MIN {
            endpoint.record_slow_response(took, clock::now());
        }
        let failed = status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
        self.observe_latency(attempt, Some(failed));
    }

    /// Records that the endpoint has accepted a TCP connection, which stands for a response.
    pub fn connection_accepted(&self) {
        let Some(attempt) = &self.attempt else { return };
        let (endpoint, took) =
            (attempt.in_flight.endpoint(), clock::refresh().duration_since(attempt.started));
        self.count(attempt, Some(took), false);
        endpoint.record_response();
        endpoint.record_response_time(took);
    }

    /// Records that the client closed while the endpoint had the whole request but had not responded.
    pub fn attempt_abandoned(&self) {
        self.update_vitals(clock::refresh, adaptive::Observation::abandon);
        if let Some(attempt) = &self.attempt {
            self.observe_latency(attempt, None);
        }
    }

    /// Adds `attempt` to its endpoint's latency estimate, if the route balances by latency. `failed` is `None` for an
    /// abandoned attempt.
    fn observe_latency(&self, attempt: &Attempt, failed: Option<bool>) {
        let strategy = self.local.table.routes.get(self.route).load_balancing.strategy;
        if strategy == Strategy::PeakEwma && !attempt.observed.replace(true) {
            let now = Instant::now();
            let (endpoint, latency) = (attempt.in_flight.endpoint(), now.duration_since(attempt.started));
            match failed {
                Some(failed) => endpoint.observe(latency, failed, now),
                None => endpoint.observe_abandoned(latency, now),
            }
        }
    }

    /// Returns the time since the start of the request and since the start of the current attempt.
    pub fn elapsed(&self) -> (Duration, Option<Duration>) {
        let now = clock::refresh();
        let attempt = self.attempt.as_ref().map(|attempt| now.duration_since(attempt.started));
        (now.duration_since(self.started), attempt)
    }

    /// Returns the number of attempts started so far.
    pub fn attempts(&self) -> u32 {
        self.attempts
    }

    /// Returns the status sent to the client, or 499 if none was sent.
    pub fn status(&self) -> u16 {
        self.status
    }

    /// Returns the endpoint of the current attempt.
    pub fn endpoint(&self) -> Option<&Endpoint> {
        self.attempt.as_ref().map(|attempt| &**attempt.in_flight.endpoint())
    }

    /// Like [`Self::endpoint`], for a caller that keeps it.
    pub fn shared_endpoint(&self) -> Option<&Arc<Endpoint>> {
        self.attempt.as_ref().map(|attempt| attempt.in_flight.endpoint())
    }

    /// Records the status sent to the client.
    pub fn set_status(&mut self, status: StatusCode) {
        self.status = status.as_u16();
    }

    /// Records the finished request. Call it once.
    pub fn record(&self, end: &RequestEnd<'_>) {
        if !self.counted {
            return;
        }
        let endpoint = self.endpoint().map_or((0, NO_BACKEND), |endpoint| (endpoint.key, &*endpoint.id));
        let route = self.local.table.routes.get(self.route);
        let duration = clock::refresh().duration_since(self.started);
        if self.attempt.as_ref().is_some_and(|it| {
            it.observation.get() == Observation::Open && it.started.elapsed() >= SILENCE_MIN
        }) {
            self.observe(Observed::Silent);
        }
        self.worker.observe_request(route, self.method, self.status, endpoint, duration);
        self.worker.observe_version(end, duration);
    }
}

impl Drop for RequestMetrics {
    fn drop(&mut self) {
        self.end_observation();
    }
}
