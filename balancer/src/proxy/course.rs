//! What is decided about one request, whatever protocol it comes in and goes out by: its route, whom it is sent to,
//! whom next, and what the balancer answers by itself. Others carry it out.
//!
//! A request keeps the route that it began with, also when routes are replaced meanwhile; endpoints are picked from
//! the latest pool of that route, so that one that is tried again sees what has changed.

use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use http::StatusCode;
use prometheus::IntGauge;
use tracing::debug;

use super::account::{Account, End, Sender};
use super::belonging::Belonging;
use super::deadline::Deadline;
use super::headers::{self, Arrival};
use super::http1::Request;
use super::meter::Meter;
use super::retry::{self, Fault, Plan, Step};
use super::worker::{Here, Worker};
use crate::access::line::write;
use crate::access::reason::Reason;
use crate::picker::{Key, PickError, Strategy};
use crate::pool::{Endpoint, InFlight, QueueTicket};
use crate::route::{Limits, MatchInput, Mirror, Route};

mod answer;
mod attempt;
mod mirror;
mod pick;

pub use answer::{Answer, is_scrape};
pub use attempt::{Attempt, Failed, INTERIM_MAX, INVITES_WITHIN};

/// The body of a 503, the original's.
const NO_BACKEND: &str = "No healthy backend available";

/// The body of a 503 where requests are limited.
const ALL_BUSY: &str = "Every backend has as many requests as it may have";

/// See the file's head.
pub struct Course {
    worker: Rc<Worker>,
    here: Rc<Here>,
    route: usize,
    /// Which of the route's targets it goes to.
    draw: u64,
    /// The selector of those who get a copy of it.
    mirror: Option<usize>,
    /// Its target, if the route changes it.
    target: Option<String>,
    /// When all of it has to be over.
    until: Option<Instant>,
    /// What it costs, until its response has ended.
    pub meter: Meter,
    /// Given to the request if it came without one.
    fresh_id: Option<String>,
    belonging: Belonging,
    plan: Plan,
    tried: Vec<u64>,
    turn: Option<Turn>,
    /// For whoever looks at requests.
    account: Option<Box<Account>>,
}

/// A request's place in the queue.
struct Turn {
    ticket: QueueTicket,
    deadline: Deadline,
    until: Instant,
    /// Whether it has looked for a slot since it queued up.
    looked: bool,
    waiting: IntGauge,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.waiting.dec();
    }
}

impl Course {
    /// Begins with the head of a request, `from` whom it is; ends with it, if the balancer answers by itself.
    pub fn begin(worker: &Rc<Worker>, request: &Request, from: &Sender<'_>) -> (Course, Option<Answer>) {
        let here = worker.here();
        let routes = &here.table.routes;
        let found = asked(request, |asked| routes.find(request.path(), asked));
        let index = found.unwrap_or_else(|_| routes.no_route_index());
        let route = routes.get(index);
        let belonging = Belonging::of(route, request, from.address);
        let has_home = route.load_balancing.strategy == Strategy::StickySessions && belonging.key().is_some();
        let fresh_id = headers::request_id(&request.fields).is_none().then(|| {
            let random = uuid::Builder::from_random_bytes(fastrand::u128(..).to_ne_bytes());
            random.into_uuid().hyphenated().encode_lower(&mut uuid::Uuid::encode_buffer()).to_owned()
        });
        let plan = Plan::new(&request.method, has_home, route.retry);
        let meter = Meter::begin(worker, &here, index, &request.method);
        let draw = match (belonging.key(), route.is_split()) {
            (_, false) => 0,
            (None, true) => fastrand::u64(..),
            (Some(Key::Hash(key)), true) => route.draw(key),
            (Some(Key::Sticky(session)), true) => route.draw(session.key()),
        };
        let is_copied = |mirror: &Mirror| mirror.samples(fastrand::u64(..));
        let mut course = Course {
            mirror: route.mirror.filter(is_copied).map(|mirror| mirror.selector),
            until: route.limits.total.map(|total| meter.began() + total),
            target: route.rewrite.target(request.target()),
            meter,
            draw,
            worker: worker.clone(),
            here,
            route: index,
            fresh_id,
            plan,
            belonging,
            tried: Vec::new(),
            account: None,
            turn: None,
        };
        course.account = worker.sight.as_ref().map(|s| s.open(request, from, course.request_id(request)));
        let answer = course.by_itself(request, found.err(), from);
        (course, answer)
    }

    /// Nobody is picked any more, and the response may last.
    pub fn let_go_of_pools(&mut self) {
        self.here = self.here.lasting();
        self.meter.follow(&self.here);
    }

    /// How this request is treated.
    pub fn route(&self) -> &Route {
        self.here.table.routes.get(self.route)
    }

    /// What it may take.
    pub fn limits(&self) -> &Limits {
        &self.route().limits
    }

    /// When all of it has to be over, if it has to.
    pub fn until(&self) -> Option<Instant> {
        self.until
    }

    /// Replaces `head` by that of `request` as `endpoint` gets it.
    pub fn write_request(
        &self,
        request: &Request,
        from: &Sender<'_>,
        endpoint: &Endpoint,
        head: &mut Vec<u8>,
    ) {
        let route = self.route();
        let arrival = Arrival {
            client: from.address,
            scheme: from.scheme,
            target: self.target.as_deref().unwrap_or_else(|| request.target()),
            told_host: route.rewrite.host.as_deref(),
            edits: &route.request,
            base_path: &endpoint.address.base_path,
            host: &endpoint.authority,
            id: self.request_id(request),
            trail: self.account.as_ref().and_then(|account| account.trail()),
        };
        head.clear();
        headers::to_upstream(request, &arrival, head);
    }

    /// Names the request in logs, here and at the endpoint.
    pub fn request_id<'a>(&'a self, request: &'a Request) -> &'a str {
        self.fresh_id.as_deref().or_else(|| headers::request_id(&request.fields)).unwrap_or_default()
    }

    /// The session that the client is told to keep to, as `NAME=VALUE`.
    pub fn session_to_give(&self) -> Option<&str> {
        self.belonging.cookie()
    }

    /// Whom to send the request to; `None` if it has to wait for its turn, see [`Course::poll_turn`].
    pub fn first(&mut self) -> Option<Result<Arc<Endpoint>, Answer>> {
        let pending_queue = &self.worker.pending_queue;
        let has_waiters = pending_queue.waiting() > 0 && pending_queue.has_waiters(self.pool_key());
        let picked = if has_waiters { Err(PickError::Full) } else { self.pick() };
        self.go(picked)
    }

    fn attempt(&mut self, in_flight: InFlight) {
        self.meter.attempt(in_flight);
        if let Some(account) = &mut self.account {
            account.attempt();
        }
    }

    /// A connection was made for the attempt that goes on.
    pub fn connected(&mut self) {
        if let Some(account) = &mut self.account {
            account.connected();
        }
    }

    /// The client gets this status.
    pub fn answered(&mut self, status: StatusCode) {
        self.meter.answered(status);
        if let Some(account) = &mut self.account {
            account.answered();
        }
    }

    /// So many bytes of the request's body and of the response's have passed.
    pub fn carried(&mut self, up: u64, down: u64) {
        if let Some(account) = &mut self.account {
            account.carried((up, down));
        }
    }

    /// Why the request does not end as it should.
    pub fn because(&mut self, reason: Reason) {
        if let Some(account) = &mut self.account {
            account.because(reason);
        }
    }

    /// Whom next, after an attempt at `endpoint` failed by `fault`, because it did `what` (to follow "backend ID"),
    /// with `left` of the request's body left to send. `None` as for [`Course::first`].
    pub fn next(
        &mut self,
        endpoint: &Arc<Endpoint>,
        fault: Fault,
        what: &str,
        left: retry::Upload,
    ) -> Option<Result<Arc<Endpoint>, Answer>> {
        if let Some(account) = &mut self.account {
            account.failed(endpoint, what);
        }
        let fault = if self.is_late() { Fault::Timeout } else { fault };
        let Some(next) = self.after(fault, left, endpoint) else {
            self.because(fault.reason());
            let (status, text) = match fault {
                Fault::Timeout => (StatusCode::GATEWAY_TIMEOUT, "Gateway timeout"),
                Fault::Unsayable => (StatusCode::BAD_REQUEST, "Bad request"),
                _ => (StatusCode::BAD_GATEWAY, "Bad gateway"),
            };
            return Some(Err(Answer::plain(status, format!("{text}: backend {} {what}", endpoint.id))));
        };
        debug!(upstream = %endpoint.id, what, "trying again");
        self.go(next)
    }

    /// Where a further attempt goes, if there is one.
    fn after(
        &mut self,
        fault: Fault,
        left: retry::Upload,
        endpoint: &Arc<Endpoint>,
    ) -> Option<Result<InFlight, PickError>> {
        self.tried.push(endpoint.key);
        let step = self.plan.after(fault, left);
        let next = match step {
            Step::GiveUp => return None,
            Step::Again => None,
            Step::Elsewhere | Step::ElsewhereOrAgain => Some(self.pick()),
        };
        let next = match (next, step) {
            (Some(Err(PickError::NoEndpoint)), Step::Elsewhere) => Some(Ok(self.spare()?)),
            (Some(Err(_)), Step::ElsewhereOrAgain) => None,
            (next, _) => next,
        };
        if !self.worker.budget(self.route()).pay_out(Instant::now()) {
            self.worker.metrics.retries_unaffordable.inc();
            return None;
        }
        self.worker.metrics.retries.with_label_values(&[fault.reason().name()]).inc();
        // Where it is asked again, it has kept its slot.
        next.or_else(|| self.meter.release().map(Ok))
    }

    /// Begins an attempt; queues up if there is no slot for it.
    fn go(&mut self, picked: Result<InFlight, PickError>) -> Option<Result<Arc<Endpoint>, Answer>> {
        match picked {
            Ok(in_flight) => {
                if self.tried.is_empty() {
                    self.worker.budget(self.route()).pay_in();
                }
                let endpoint = in_flight.endpoint().clone();
                self.attempt(in_flight);
                Some(Ok(endpoint))
            }
            Err(PickError::NoEndpoint) => {
                self.refuse(Reason::NoEndpoint);
                Some(Err(Answer::plain(StatusCode::SERVICE_UNAVAILABLE, NO_BACKEND)))
            }
            Err(PickError::Full) => self.queue_up(),
        }
    }

    fn queue_up(&mut self) -> Option<Result<Arc<Endpoint>, Answer>> {
        // An attempt that failed needs no slot any more.
        drop(self.meter.release());
        let queue = self.route().load_balancing.queue;
        let Ok(ticket) = self.worker.pending_queue.enqueue(self.pool_key(), &self.tried, queue.size) else {
            self.refuse(Reason::Full);
            return Some(Err(Answer::plain(StatusCode::SERVICE_UNAVAILABLE, ALL_BUSY)));
        };
        let (deadline, waiting) = (self.worker.deadlines.add(), self.worker.metrics.waiting.clone());
        waiting.inc();
        let until = Instant::now() + queue.timeout;
        let until = self.until.map_or(until, |all| until.min(all));
        self.turn = Some(Turn { ticket, deadline, until, looked: false, waiting });
        None
    }

    /// Waits for a turn: whom to send the request to. Dropping the course gives the place up.
    pub fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<Result<Arc<Endpoint>, Answer>> {
        loop {
            if self.is_late() {
                self.turn = None;
                return Poll::Ready(Err(self.too_late()));
            }
            let turn = self.turn.as_mut().expect("it waits only after it was told to");
            // What became free before it had queued up called nobody. But who came first goes first.
            let is_called = turn.ticket.poll(cx).is_ready();
            let is_first = !std::mem::replace(&mut turn.looked, true) && turn.ticket.is_first();
            if !is_called && !is_first {
                if turn.deadline.poll(cx, turn.until).is_pending() {
                    return Poll::Pending;
                }
                self.turn = None;
                self.refuse(Reason::Waited);
                return Poll::Ready(Err(Answer::plain(StatusCode::SERVICE_UNAVAILABLE, ALL_BUSY)));
            }
            match self.pick() {
                Err(PickError::Full) => {}
                picked => {
                    self.turn = None;
                    let gone = self.go(picked);
                    return Poll::Ready(gone.expect("it does not queue up unless all are full"));
                }
            }
        }
    }

    /// Whether all of it should be over by now: nobody is asked any more.
    fn is_late(&self) -> bool {
        self.until.is_some_and(|until| until <= Instant::now())
    }

    /// The answer to a request whose time was over before it was its turn.
    fn too_late(&mut self) -> Answer {
        self.refuse(Reason::Waited);
        Answer::plain(StatusCode::GATEWAY_TIMEOUT, "Gateway timeout: no backend was free in time")
    }

    /// Fields that tell the client about the way of its request, whole; none unless that is switched on.
    pub fn facts(&self, request: &Request) -> Vec<u8> {
        let debug_config = self.worker.debug_config;
        let debug = debug_config.debug_headers && asks_for_facts(request);
        let mut out = Vec::new();
        if debug || debug_config.server_timing {
            let ms = |took: Duration| took.as_secs_f64() * 1e3;
            let (total, attempt) = self.meter.took();
            write(&mut out, format_args!("server-timing: total;dur={:.3}", ms(total)));
            if let Some(attempt) = attempt {
                write(&mut out, format_args!(", upstream;dur={:.3}", ms(attempt)));
            }
            out.extend_from_slice(b"\r\n");
        }
        if debug {
            let endpoint = self.meter.endpoint();
            let attempts = self.meter.attempts();
            let revision = self.here.table.revision;
            write(&mut out, format_args!("x-balancer-route: {}\r\n", visible(&self.route().name)));
            if let Some(endpoint) = endpoint {
                write(&mut out, format_args!("x-balancer-endpoint: {}\r\n", visible(&endpoint.id)));
            }
            write(
                &mut out,
                format_args!("x-balancer-attempts: {attempts}\r\nx-balancer-revision: {revision}\r\n"),
            );
            if let Some(age) = (self.worker.age)() {
                write(&mut out, format_args!("x-balancer-pool-age: {:.3}\r\n", age.as_secs_f64()));
            }
        }
        out
    }

    /// Counts that the balancer refuses the request, for `reason`.
    pub fn refuse(&mut self, reason: Reason) {
        self.worker.refused(reason);
        self.because(reason);
    }
}

/// What is asked of `request` to find its route.
pub fn asked<T>(request: &Request, then: impl FnOnce(&MatchInput<'_>) -> T) -> T {
    let any_field =
        |name: &str, allows: &dyn Fn(&[u8]) -> bool| request.fields.called(name.as_bytes()).any(allows);
    then(&MatchInput {
        host: request.host(),
        method: &request.method,
        query: request.target().split_once('?').map(|(_, query)| query),
        any_field: &any_field,
    })
}

impl Drop for Course {
    fn drop(&mut self) {
        let (Some(account), Some(sight)) = (self.account.take(), &self.worker.sight) else { return };
        let end = End {
            status: self.meter.status(),
            route: &self.route().name,
            endpoint: self.meter.endpoint(),
            revision: self.here.table.revision,
        };
        sight.close(account, &end);
    }
}

/// Whether a client wants to know about the way of its request.
fn asks_for_facts(request: &Request) -> bool {
    request.fields.called(b"x-balancer-debug").any(|value| value == b"1")
}

/// A name as a field's value may have it.
fn visible(name: &str) -> String {
    name.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).collect()
}
