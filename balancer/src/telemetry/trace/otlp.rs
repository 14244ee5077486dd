//! Encodes spans as OTLP, and decodes the collector's responses.
//!
//! Declares the required subset of `opentelemetry/proto/trace/v1/trace.proto` and its imports,
//! whose field numbers are stable.

use std::time::{SystemTime, UNIX_EPOCH};

use prost::Message;

use super::{Kind, Span, Value};

#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<WireSpan>,
}

#[derive(Clone, PartialEq, Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
struct WireSpan {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    span_id: Vec<u8>,
    #[prost(string, tag = "3")]
    trace_state: String,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_time_unix_nano: u64,
    #[prost(fixed64, tag = "8")]
    end_time_unix_nano: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
}

#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(string, tag = "2")]
    message: String,
    /// 2 is `STATUS_CODE_ERROR`.
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(oneof = "Any", tags = "1, 3")]
    value: Option<Any>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Any {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(int64, tag = "3")]
    Number(i64),
}

#[derive(Clone, PartialEq, Message)]
struct Response {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

/// The part of a successful export that the collector did not accept. The default value means full success.
#[derive(Clone, PartialEq, Message)]
pub struct PartialSuccess {
    /// The number of spans that were rejected.
    #[prost(int64, tag = "1")]
    pub rejected_spans: i64,
    /// The reason, or a warning if no span was rejected.
    #[prost(string, tag = "2")]
    pub error_message: String,
}

/// `google.rpc.Status`, the body of an error response.
#[derive(Clone, PartialEq, Message)]
struct ErrorStatus {
    #[prost(string, tag = "2")]
    message: String,
}

/// Decodes an `ExportTraceServiceResponse`. Any other body counts as full success.
pub fn partial_success(body: &[u8]) -> PartialSuccess {
    Response::decode(body).ok().and_then(|response| response.partial_success).unwrap_or_default()
}

/// Returns the message in the body of an error response, if it has one.
pub fn error_message(body: &[u8]) -> Option<String> {
    ErrorStatus::decode(body).ok().map(|status| status.message).filter(|message| !message.is_empty())
}

/// Encodes an `ExportTraceServiceRequest` with the `spans` of one `instance` of the service `name`.
pub fn request(name: &str, instance: &str, spans: Vec<Span>) -> Vec<u8> {
    let version = env!("CARGO_PKG_VERSION");
    let text = |key: &'static str, value: &str| attribute((key, Value::Text(value.to_owned())));
    let resource = Resource {
        attributes: vec![
            text("service.name", name),
            text("service.instance.id", instance),
            text("service.version", version),
        ],
    };
    let scope = Scope { name: "balancer".to_owned(), version: version.to_owned() };
    let spans = ScopeSpans { scope: Some(scope), spans: spans.into_iter().map(wire).collect() };
    let all = ResourceSpans { resource: Some(resource), scope_spans: vec![spans] };
    Request { resource_spans: vec![all] }.encode_to_vec()
}

fn wire(span: Span) -> WireSpan {
    WireSpan {
        trace_id: span.trace.0.to_be_bytes().to_vec(),
        span_id: span.id.0.to_be_bytes().to_vec(),
        trace_state: span.state,
        parent_span_id: span.parent.map(|id| id.0.to_be_bytes().to_vec()).unwrap_or_default(),
        name: span.name,
        kind: match span.kind {
            Kind::Server => 2,
            Kind::Client => 3,
        },
        start_time_unix_nano: nanos(span.began),
        end_time_unix_nano: nanos(span.began + span.took),
        attributes: span.attributes.into_iter().map(attribute).collect(),
        status: span.error.map(|message| Status { message, code: 2 }),
    }
}

fn attribute((key, value): (&'static str, Value)) -> KeyValue {
    let value = match value {
        Value::Text(text) => Any::Text(text),
        Value::Number(number) => Any::Number(number),
    };
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

fn nanos(at: SystemTime) -> u64 {
    at.duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos().min(u128::from(u64::MAX)) as u64
}
