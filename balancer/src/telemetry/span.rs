//! Trace spans for a request. The request continues the client's trace or starts a new one. Each attempt gets a child
//! span, whose ID is sent to the endpoint.

use std::time::{Duration, SystemTime};

use super::request_info::{ClientInfo, PATH_BYTES_MAX, RequestEnd, TEXT_BYTES_MAX, version};
use crate::message::FieldSink;
use crate::pool::Endpoint;
use crate::telemetry::access::line::truncate;
use crate::telemetry::trace::context::{SpanId, TraceId, TraceParent, join_tracestate};
use crate::telemetry::trace::{Kind, Span, Tracer, Value};
use balancer_http1::Request;

/// Whether `name` is a trace context header, which [`RequestSpan::write`] replaces.
pub fn is_trace_header(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"traceparent") || name.eq_ignore_ascii_case(b"tracestate")
}

/// Parses the request's `traceparent`. A repeated header is ignored (W3C Trace Context §3.2.2).
pub fn parent(request: &Request) -> Option<TraceParent> {
    let mut all = request.fields.get_all(b"traceparent");
    match (all.next(), all.next()) {
        (Some(one), None) => TraceParent::parse(one),
        _ => None,
    }
}

/// The server span of a request and the client spans of its attempts.
pub struct RequestSpan {
    /// The context of the balancer's server span.
    here: TraceParent,
    came_from: Option<SpanId>,
    state: Vec<u8>,
    began: SystemTime,
    attempt: SpanId,
    attempts: u32,
    /// Empty unless the trace is sampled.
    request_attributes: Vec<(&'static str, Value)>,
    method: String,
    /// The spans of finished attempts.
    spans: Vec<Span>,
}

impl RequestSpan {
    /// Starts the span of a request whose head has just arrived.
    pub fn begin(request: &Request, from: &ClientInfo<'_>, tracer: &Tracer) -> RequestSpan {
        let came = parent(request);
        let here = match came {
            Some(parent) => TraceParent { span: SpanId::random(), ..parent },
            None => TraceParent {
                trace: TraceId::random(),
                span: SpanId::random(),
                is_sampled: tracer.should_sample(),
                is_random: true,
            },
        };
        let values = request.fields.get_all(b"tracestate");
        RequestSpan {
            // `tracestate` is discarded without a valid `traceparent` (§3.3).
            state: if came.is_some() { join_tracestate(values) } else { Vec::new() },
            came_from: came.map(|parent| parent.span),
            began: SystemTime::now(),
            attempt: here.span,
            attempts: 0,
            request_attributes: if here.is_sampled { request_attributes(request, from) } else { Vec::new() },
            method: if here.is_sampled { request.method.to_string() } else { String::new() },
            spans: Vec::new(),
            here,
        }
    }

    /// Returns the trace ID.
    pub fn trace(&self) -> TraceId {
        self.here.trace
    }

    /// Starts the span of a new attempt.
    pub fn start_attempt(&mut self) {
        self.attempt = SpanId::random();
        self.attempts += 1;
    }

    /// Writes the trace context headers for the current attempt.
    pub fn write(&self, out: &mut impl FieldSink) {
        let mut parent = [0; 55];
        TraceParent { span: self.attempt, ..self.here }.write(&mut &mut parent[..]);
        out.add(b"traceparent", &parent);
        if !self.state.is_empty() {
            out.add(b"tracestate", &self.state);
        }
    }

    /// Ends the current attempt with a response or an error description. `after` is its start time relative to the
    /// request.
    pub fn end_attempt(
        &mut self,
        endpoint: &Endpoint,
        after: Duration,
        took: Duration,
        end: Result<&RequestEnd<'_>, &str>,
    ) {
        if !self.here.is_sampled {
            return;
        }
        let mut attributes = vec![
            ("http.request.method", Value::Text(self.method.clone())),
            ("server.address", Value::Text(endpoint.address.host.clone())),
            ("server.port", Value::Number(i64::from(endpoint.address.port))),
            ("balancer.endpoint", Value::Text(endpoint.id.to_string())),
            ("balancer.service", Value::Text(endpoint.service.to_string())),
        ];
        if self.attempts > 1 {
            attributes.push(("http.request.resend_count", Value::Number(i64::from(self.attempts) - 1)));
        }
        attributes.extend(version_attribute(endpoint));
        if let Ok(end) = end {
            add_status(end, &mut attributes);
        }
        let error = match end {
            Ok(end) => server_error(end),
            Err(what) => Some(what.to_owned()),
        };
        let (parent, began) = (Some(self.here.span), self.began + after);
        let step = self.step(self.attempt, Kind::Client);
        self.spans.push(Span { parent, began, took, attributes, error, ..step });
    }

    /// Ends the request's span and submits all spans if the trace is sampled.
    pub fn ended(mut self, end: &RequestEnd<'_>, took: Duration, reason: Option<&str>, tracer: &Tracer) {
        if !self.here.is_sampled {
            return;
        }
        let mut attributes = std::mem::take(&mut self.request_attributes);
        attributes.push(("http.route", Value::Text(end.route.to_owned())));
        add_status(end, &mut attributes);
        attributes.extend(end.service.map(|service| ("balancer.service", Value::Text(service.to_owned()))));
        attributes.extend(end.endpoint.and_then(version_attribute));
        attributes.push(("balancer.revision", Value::Number(end.revision as i64)));
        if let Some(reason) = reason {
            attributes.push(("balancer.reason", Value::Text(reason.to_owned())));
        }
        let error = match reason {
            Some(cut @ ("upstream_broke" | "upstream_silent")) => Some(cut.to_owned()),
            _ => server_error(end).map(|status| reason.map_or(status, str::to_owned)),
        };
        let name = format!("{} {}", self.method, end.route);
        let step = self.step(self.here.span, Kind::Server);
        tracer.submit(Span { parent: self.came_from, name, took, attributes, error, ..step });
        self.spans.into_iter().for_each(|span| tracer.submit(span));
    }

    /// Returns a span of this trace with default values.
    fn step(&self, id: SpanId, kind: Kind) -> Span {
        Span {
            trace: self.here.trace,
            id,
            parent: None,
            state: String::from_utf8_lossy(&self.state).into_owned(),
            name: self.method.clone(),
            kind,
            began: self.began,
            took: Duration::ZERO,
            attributes: Vec::new(),
            error: None,
        }
    }
}

fn version_attribute(endpoint: &Endpoint) -> Option<(&'static str, Value)> {
    version(endpoint).map(|version| ("balancer.version", Value::Text(version.to_string())))
}

fn add_status(end: &RequestEnd<'_>, attributes: &mut Vec<(&'static str, Value)>) {
    attributes.push(("http.response.status_code", Value::Number(i64::from(end.status))));
    if let Some(code) = end.grpc_status {
        attributes.push(("rpc.system.name", Value::Text("grpc".to_owned())));
        attributes.push(("rpc.response.status_code", Value::Text(code.name().to_owned())));
        // OpenTelemetry has deprecated these two, but users' queries may name them.
        attributes.push(("rpc.system", Value::Text("grpc".to_owned())));
        attributes.push(("rpc.grpc.status_code", Value::Number(i64::from(code.number()))));
    }
}

/// Describes the status, if it is an error of the server.
fn server_error(end: &RequestEnd<'_>) -> Option<String> {
    match end.grpc_status {
        _ if end.status >= 500 => Some(format!("status {}", end.status)),
        Some(code) if code.is_server_error() => Some(format!("gRPC status {}", code.number())),
        _ => None,
    }
}

fn request_attributes(request: &Request, from: &ClientInfo<'_>) -> Vec<(&'static str, Value)> {
    let text = |bytes: &[u8], max| Value::Text(String::from_utf8_lossy(truncate(bytes, max)).into_owned());
    let mut request_attributes = vec![
        ("http.request.method", Value::Text(request.method.to_string())),
        ("url.path", text(request.path().as_bytes(), PATH_BYTES_MAX)),
        ("url.scheme", Value::Text(from.scheme.to_owned())),
        ("client.address", text(from.address.as_bytes(), TEXT_BYTES_MAX)),
        ("network.protocol.version", Value::Text(from.protocol.trim_start_matches("HTTP/").to_owned())),
    ];
    if let Some(host) = request.host() {
        request_attributes.push(("server.address", text(host, TEXT_BYTES_MAX)));
    }
    request_attributes
}
