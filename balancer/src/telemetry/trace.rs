//! Distributed tracing: W3C Trace Context propagation and OpenTelemetry spans.
//!
//! Tracing never blocks a worker. Workers put the spans of sampled requests into a bounded queue, and a task on the
//! control thread periodically sends them to a collector. Spans that do not fit the queue or cannot be delivered are
//! dropped and counted in `balancer_spans_dropped_total`.
//!
//! # Why not the OpenTelemetry crates
//! The SDK adds a dozen dependencies and its own threads, and it allocates and locks even for unsampled requests.
//! `opentelemetry-proto` depends on the SDK, so [`otlp`] declares the few messages that are needed.

use std::time::{Duration, SystemTime};

use prometheus::IntCounter;
use tokio::sync::mpsc;

mod connection;
pub mod context;
pub mod export;
pub mod otlp;

use context::{SpanId, TraceId};

/// The capacity of the span queue. At 40,000 sampled requests per second it fills between two exports.
const QUEUED_MAX: usize = 8192;

/// The tracing configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The collector's OTLP/HTTP URL, ending in `/v1/traces`.
    pub endpoint: http::Uri,
    /// The fraction of new traces that are sampled, from 0 to 1. An incoming trace keeps its caller's decision.
    pub sample_ratio: f64,
    /// The spans' `service.name`, if it is not the balancer's name.
    pub service_name: Option<String>,
    /// Headers for each export. Their values are marked as sensitive.
    pub headers: http::HeaderMap,
    /// Present if `endpoint` is an `https` URL.
    pub tls: Option<flux_tls::ClientSettings>,
}

impl Settings {
    /// Reads the files of `tls`.
    pub fn load_tls(&self) -> Result<Option<flux_tls::Client>, flux_tls::Error> {
        self.tls.clone().map(flux_tls::Client::load).transpose()
    }
}

/// The value of an attribute.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A string.
    Text(String),
    /// An integer.
    Number(i64),
}

/// The OpenTelemetry span kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A client request that the balancer served.
    Server,
    /// An attempt at an endpoint.
    Client,
}

/// A finished span.
#[derive(Clone, Debug, PartialEq)]
pub struct Span {
    /// The trace id.
    pub trace: TraceId,
    /// The span id.
    pub id: SpanId,
    /// The id of the parent span.
    pub parent: Option<SpanId>,
    /// The trace's `tracestate`.
    pub state: String,
    /// The operation, such as `GET /`.
    pub name: String,
    /// The span kind.
    pub kind: Kind,
    /// The start time.
    pub began: SystemTime,
    /// The duration.
    pub took: Duration,
    /// The attributes, named after OpenTelemetry's semantic conventions where possible.
    pub attributes: Vec<(&'static str, Value)>,
    /// The error message of a failed span.
    pub error: Option<String>,
}

/// The sending end of the span queue. Cheap to clone.
#[derive(Clone)]
pub struct Tracer {
    spans: mpsc::Sender<Span>,
    dropped: IntCounter,
    sample_ratio: f64,
}

impl Tracer {
    /// Decides at random whether a new trace is sampled.
    pub fn should_sample(&self) -> bool {
        fastrand::f64() < self.sample_ratio
    }

    /// Queues a span for export, or counts it as dropped if the queue is full.
    pub fn submit(&self, span: Span) {
        if self.spans.try_send(span).is_err() {
            self.dropped.inc();
        }
    }
}

/// Creates the span queue. `dropped` counts the spans that did not fit.
pub fn channel(settings: &Settings, dropped: IntCounter) -> (Tracer, mpsc::Receiver<Span>) {
    let (spans, receiver) = mpsc::channel(QUEUED_MAX);
    (Tracer { spans, dropped, sample_ratio: settings.sample_ratio }, receiver)
}
