//! The state of one request that does not depend on the protocol: its route, its deadline and its telemetry.
//!
//! A request keeps the route that it matched, even if the configuration is reloaded while it is in flight. Only a request
//! whose body is buffered is matched again, when the body has arrived.

use std::rc::Rc;
use std::task::Context;
use std::time::{Duration, Instant};

use balancer_http1::Request;
use http::{Method, StatusCode};
use uuid::fmt::Hyphenated;

use super::affinity::Affinity;
use super::compression::{Coding, etag};
use super::deploy::{self, DeployState};
use super::headers::{self, UpstreamRequestParts};
use super::identity::Identity;
use super::repetition_state::Repetition;
use super::visits::Visit;
use super::worker::Worker;
use super::{internal, max_forwards, prefix};
use crate::attempts::{Observed, Role};
use crate::grpc::{self, CallStatus};
use crate::message::{FieldSink, Http2Fields};
use crate::picker::Key;
use crate::pool::{Endpoint, InFlight};
use crate::route::{Limits, MatchError, MatchInput, Mirror, Route};
use crate::table::local::LocalTable;
use crate::telemetry::access::reason::Reason;
use crate::telemetry::request_info::{ClientInfo, RequestEnd};
use crate::telemetry::request_log::RequestRecord;
use crate::telemetry::request_metrics::RequestMetrics;

/// The state of one request. Dropping it writes the access log line, submits the spans and records the metrics.
pub struct RequestContext {
    /// The worker that serves the request.
    pub worker: Rc<Worker>,
    /// The table that routed the request.
    pub local: Rc<LocalTable>,
    /// The index of the route in that table.
    pub route_index: usize,
    /// The scheme that the client used.
    pub scheme: &'static str,
    /// Why no route matched, if none did.
    pub route_error: Option<MatchError>,
    /// The number that selects one of the route's weighted targets.
    pub target_draw: u64,
    /// The index of the selector whose endpoints receive a copy, if the request is mirrored.
    pub mirror: Option<usize>,
    /// The end of the route's total timeout.
    pub deadline: Option<Instant>,
    /// Measurements, and the in-flight slot of the current attempt.
    pub metrics: RequestMetrics,
    /// The hash key or session that ties the request to an endpoint.
    pub affinity: Affinity,
    /// Present if the route leads to a service that is being deployed.
    pub deploy: Option<Box<DeployState>>,
    /// Whether it has come through an internal listener.
    pub is_internal: bool,
    /// Present while the drain of this balancer's host must wait for it.
    pub visit: Option<Visit>,
    /// Whether the strategy `adaptive` expects it to open a lasting stream.
    pub opens_stream: bool,
    /// The number of its attempts that an endpoint may have received.
    pub deliveries: u8,
    /// Present once the request has been repeated after an endpoint worked on it.
    pub repetition: Option<Box<Repetition>>,
    /// Present once forward authentication has admitted the request.
    pub identity: Option<Box<Identity>>,
    /// What compression does to the response.
    pub coding: Coding,
    /// The gRPC status, for telemetry.
    pub call: CallStatus,
    /// The request target, if the route rewrites it.
    rewritten_target: Option<String>,
    /// The request ID, if the client did not send a valid one.
    generated_id: Option<[u8; Hyphenated::LENGTH]>,
    /// Present if the access log or tracing is enabled.
    record: Option<Box<RequestRecord>>,
}

impl RequestContext {
    /// Matches `request` against the latest routes and starts measuring it.
    pub fn new(worker: &Rc<Worker>, request: &Request, client: &ClientInfo<'_>) -> RequestContext {
        let local = worker.table.latest();
        let found = with_match_input(request, client.scheme, |input| local.table.find(request.path(), input));
        RequestContext::on_route(worker, local, found, request, client)
    }

    /// Like [`RequestContext::new`], on the internal listener with this `port`.
    pub fn internal(
        worker: &Rc<Worker>,
        request: &Request,
        client: &ClientInfo<'_>,
        port: u16,
    ) -> RequestContext {
        let local = worker.table.latest();
        let found = match request.host().filter(|_| !internal::is_from_balancer(request, port)) {
            Some(authority) => local.table.routes.find_internal(authority, request.path()),
            None => Err(MatchError::None),
        };
        let mut context = RequestContext::on_route(worker, local, found, request, client);
        context.is_internal = true;
        context
    }

    /// Starts measuring `request`, for which the route has been looked up in `local`.
    #[inline(always)]
    pub fn on_route(
        worker: &Rc<Worker>,
        local: Rc<LocalTable>,
        found: Result<usize, MatchError>,
        request: &Request,
        client: &ClientInfo<'_>,
    ) -> RequestContext {
        let routes = &local.table.routes;
        let route_index = found.unwrap_or_else(|_| routes.no_route_index());
        let route = routes.get(route_index);
        let affinity = Affinity::of(route, request, client.address);
        let generated_id = headers::request_id(&request.fields).is_none().then(|| {
            let random = uuid::Builder::from_random_bytes(fastrand::u128(..).to_ne_bytes());
            let mut id = [0; Hyphenated::LENGTH];
            random.into_uuid().hyphenated().encode_lower(&mut id);
            id
        });
        let is_safe = deploy::is_safe(request);
        let metrics =
            RequestMetrics::start(&worker.local_metrics, &local, route_index, &request.method, is_safe);
        let target_draw = match (affinity.key(), route.is_split()) {
            (_, false) => 0,
            (None, true) => fastrand::u64(..),
            (Some(Key::Hash(key)), true) => route.draw(key),
            (Some(Key::Sticky(session)), true) => route.draw(session.key()),
        };
        let is_sampled = |mirror: &Mirror| mirror.samples(fastrand::u64(..));
        let mut context = RequestContext {
            mirror: route.mirror.filter(is_sampled).map(|mirror| mirror.selector),
            deadline: route.limits.total.map(|total| metrics.started() + total),
            rewritten_target: route.rewrite.target(request.target()),
            deploy: DeployState::of(&local.table, &local.table, route, request),
            opens_stream: metrics.is_adaptive() && worker.stream_paths.expects_stream(route_index, request),
            deliveries: 0,
            worker: worker.clone(),
            local,
            route_index,
            scheme: client.scheme,
            route_error: found.err(),
            target_draw,
            metrics,
            affinity,
            is_internal: false,
            visit: None,
            repetition: None,
            identity: None,
            coding: Coding::Unaffected,
            call: match client.protocol == "HTTP/2" && grpc::is_call(&request.fields) {
                true => CallStatus::Open,
                false => CallStatus::NoCall,
            },
            generated_id,
            record: None,
        };
        if let Some(telemetry) = &worker.telemetry {
            context.record = Some(telemetry.open(request, client, context.request_id(request)));
        }
        context
    }

    /// Keeps a check or a scrape of the balancer itself out of the metrics, the access log and the traces. They come every second or so.
    pub fn leave_unrecorded(&mut self) {
        self.metrics.exclude();
        self.record = None;
    }

    /// Continues as `latest`, which is the same request matched against the latest routes after its body has been buffered.
    /// That restarts its total timeout. Returns whether it has the same route as before. If not, the new route has yet to
    /// admit it.
    pub fn continue_as(&mut self, latest: RequestContext) -> bool {
        let mut earlier = std::mem::replace(self, latest);
        self.metrics.take_over(&mut earlier.metrics);
        self.generated_id = earlier.generated_id;
        self.record = earlier.record.take();
        self.visit = earlier.visit.take();
        // Tables share a route until it is changed or the file is reloaded.
        let is_same_route = std::ptr::eq(self.route(), earlier.route());
        if is_same_route {
            self.identity = earlier.identity.take();
        }
        if let Some(record) = &mut self.record {
            if !is_same_route {
                record.remove_user();
            }
            record.was_buffered(self.metrics.started().elapsed());
        }
        is_same_route
    }

    /// Returns the matched route.
    pub fn route(&self) -> &Route {
        self.local.table.routes.get(self.route_index)
    }

    /// Returns the service of the current attempt, or else the one that the route names.
    fn service(&self) -> Option<&str> {
        if let Some(endpoint) = self.metrics.endpoint() {
            return Some(&endpoint.service);
        }
        let target = self.route().targets(self.target_draw).next()?;
        self.local.table.routes.selector(target.selector).service.as_deref()
    }

    /// Makes a request that has waited take part in a deploy that began meanwhile.
    pub fn join_deploy(&mut self, request: &Request) {
        if self.deploy.is_none() {
            let latest = self.worker.table.latest();
            self.deploy = DeployState::of(&self.local.table, &latest.table, self.route(), request);
        }
    }

    /// Whether the request is for an asset that the version of its first attempt lacks.
    pub fn asks_other_version(&self) -> bool {
        self.deploy.as_ref().is_some_and(|state| state.missing_at.is_some())
    }

    /// Tells the judge of a deploy once the endpoint has sent nothing for a while after `since`.
    pub fn observe_silence(&mut self, cx: &mut Context<'_>, since: Instant) {
        let Some(state) = &mut self.deploy else { return };
        let timer = state.timer.get_or_insert_with(|| self.worker.deadlines.add());
        if timer.poll(cx, since + deploy::OVERDUE_MIN).is_ready() {
            timer.clear();
            self.metrics.observe(Observed::Silent);
        }
    }

    /// Returns the route's timeouts.
    pub fn limits(&self) -> &Limits {
        &self.route().limits
    }

    /// Returns `at` or the request's deadline, whichever is earlier.
    pub fn clamp_to_deadline(&self, at: Instant) -> Instant {
        self.deadline.map_or(at, |deadline| deadline.min(at))
    }

    /// Returns whether the route's total timeout has expired.
    pub fn is_past_deadline(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Drops the references to the endpoint pools before a response that may last long. No endpoint can be picked
    /// afterwards.
    pub fn release_pools(&mut self) {
        self.local = self.local.routes_only();
        self.metrics.set_table(&self.local);
    }

    /// Returns the ID that identifies the request in the logs of the balancer and of the endpoint.
    pub fn request_id<'a>(&'a self, request: &'a Request) -> &'a str {
        let generated = self.generated_id.as_ref().and_then(|id| str::from_utf8(id).ok());
        generated.or_else(|| headers::request_id(&request.fields)).unwrap_or_default()
    }

    /// Returns the request target after the route's rewrite.
    pub fn target<'a>(&'a self, request: &'a Request) -> &'a str {
        self.rewritten_target.as_deref().unwrap_or_else(|| request.target())
    }

    /// Replaces the contents of `head` with the HTTP/1 request head for `endpoint`.
    pub fn write_request_head(
        &self,
        request: &Request,
        client: &ClientInfo<'_>,
        endpoint: &Endpoint,
        head: &mut Vec<u8>,
    ) {
        let parts = self.request_parts(request, client, endpoint);
        head.clear();
        headers::start_request(&request.method, parts.full_target(), parts.sent_host(request), head);
        self.write_request_fields(request, client, endpoint, &parts, head);
        head.extend_from_slice(b"\r\n");
    }

    /// Returns the HTTP/2 request head for `endpoint`, or `None` if HTTP/2 cannot represent it.
    pub fn http2_request_head(
        &self,
        request: &Request,
        client: &ClientInfo<'_>,
        endpoint: &Endpoint,
    ) -> Option<http::Request<()>> {
        let parts = self.request_parts(request, client, endpoint);
        let more_bytes = parts.base_path.len() + parts.target.len() + parts.edits.added_lines().len();
        let mut fields = Http2Fields::for_forwarding(&request.fields, more_bytes);
        self.write_request_fields(request, client, endpoint, &parts, &mut fields);
        let (host, target) = (parts.sent_host(request), parts.full_target());
        fields.into_request(&request.method, endpoint.address.is_tls, host, target)
    }

    fn request_parts<'a>(
        &'a self,
        request: &'a Request,
        client: &ClientInfo<'a>,
        endpoint: &'a Endpoint,
    ) -> UpstreamRequestParts<'a> {
        let route = self.route();
        UpstreamRequestParts {
            client: client.peer,
            scheme: client.scheme,
            target: self.target(request),
            host_override: route.rewrite.host.as_deref(),
            edits: &route.request,
            base_path: &endpoint.address.base_path,
            host: &endpoint.authority,
            id: self.request_id(request),
            span: self.record.as_ref().and_then(|record| record.span()),
        }
    }

    fn write_request_fields(
        &self,
        request: &Request,
        client: &ClientInfo<'_>,
        endpoint: &Endpoint,
        parts: &UpstreamRequestParts<'_>,
        head: &mut impl FieldSink,
    ) {
        headers::to_upstream(request, parts, head);
        // A write may take another route than the read that gave the client its tag.
        if request.method != Method::GET || self.route().compression.is_some() {
            etag::restore(request, head);
        }
        if let Some(identity) = &self.identity {
            identity.apply(head);
        }
        let forwarding = self.local.table.routes.forwarding();
        if self.is_internal {
            internal::keep_forwarding_headers(request, client.peer, head);
        }
        prefix::announce(self.route(), request, !self.is_internal, head);
        max_forwards::decrement(request, head);
        if self.local.table.routes.has_internal() {
            internal::announce(endpoint.address.port, head);
        }
        if let Some(name) = &forwarding.via {
            let version = client.protocol.trim_start_matches("HTTP/");
            head.add_parts(b"via", [version, " ", name].map(str::as_bytes));
        }
    }

    /// Records the start of an attempt that holds `in_flight`.
    pub fn start_attempt(&mut self, in_flight: InFlight) {
        let role =
            |deploy: &DeployState| deploy.role(&self.worker.table.latest().table, in_flight.endpoint());
        let role = self.deploy.as_deref().map_or(Role::Plain, role);
        // A URL that always fails would otherwise count twice against the old version.
        let role = if self.deliveries > 0 && role == Role::Judged { Role::Ignored } else { role };
        self.metrics.start_attempt(in_flight, role);
        if let Some(record) = &mut self.record {
            record.start_attempt();
        }
    }

    /// Records that the request has waited for its service to resume. That time does not count towards its timeout.
    pub fn was_held(&mut self, time: Duration) {
        self.deadline = self.deadline.map(|deadline| deadline + time);
        if let Some(record) = &mut self.record {
            record.was_held(time);
        }
    }

    /// Records that the current attempt opened a new connection.
    pub fn connected(&mut self) {
        if let Some(record) = &mut self.record {
            record.connected();
        }
    }

    /// Records that the attempt at `endpoint` failed.
    pub fn attempt_failed(&mut self, endpoint: &Endpoint, detail: &str) {
        self.worker.metrics.versions.count_failed_attempt(&endpoint.service, &endpoint.version());
        if let Some(record) = &mut self.record {
            record.attempt_failed(endpoint, detail);
        }
    }

    /// Records that the client is sent a response with `status`.
    pub fn response_started(&mut self, status: StatusCode) {
        self.metrics.set_status(status);
        if let Some(record) = &mut self.record {
            record.response_started();
        }
    }

    /// Records how many body bytes have been forwarded in each direction.
    pub fn set_body_bytes(&mut self, request: u64, response: u64) {
        if let Some(record) = &mut self.record {
            record.set_body_bytes((request, response));
        }
    }

    /// Records why the request ended abnormally. Only the first reason is kept.
    pub fn set_reason(&mut self, reason: Reason) {
        if let Some(record) = &mut self.record {
            record.set_reason(reason);
        }
    }

    /// Adds a field to the request's line in the access log.
    pub fn log_field(&mut self, name: &str, text: &str) {
        if let Some(record) = &mut self.record {
            record.add_field(name, text);
        }
    }

    /// Records and counts that the balancer rejects the request.
    pub fn reject(&mut self, reason: Reason) {
        self.worker.count_rejection(reason);
        if matches!(reason, Reason::Full | Reason::Waited | Reason::NoEndpoint) {
            self.service()
                .into_iter()
                .for_each(|service| self.worker.local_metrics.reporter.refusals.count(service));
        }
        self.set_reason(reason);
    }
}

impl Drop for RequestContext {
    fn drop(&mut self) {
        let record = self.record.take();
        let end = RequestEnd {
            status: self.metrics.status(),
            grpc_status: self.call.code(),
            service: self.service(),
            route: &self.route().name,
            endpoint: self.metrics.endpoint(),
            revision: self.local.table.revision,
        };
        self.metrics.record(&end);
        if let (Some(record), Some(telemetry)) = (record, &self.worker.telemetry) {
            telemetry.close(record, &end);
        }
    }
}

/// Calls `f` with the parts of `request` that routes match on.
pub fn with_match_input<T>(request: &Request, scheme: &str, f: impl FnOnce(&MatchInput<'_>) -> T) -> T {
    let any_field = |name: &str, allows: &dyn Fn(&[u8]) -> bool| match name {
        flux_routes::tags::SCHEME => allows(scheme.as_bytes()),
        _ => request.fields.get_all(name.as_bytes()).any(allows),
    };
    f(&MatchInput {
        host: request.host(),
        method: &request.method,
        query: request.target().split_once('?').map(|(_, query)| query),
        any_field: &any_field,
    })
}
