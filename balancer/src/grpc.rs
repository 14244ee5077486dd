//! Calls of gRPC that fail with the head of their response: it has a status of gRPC, which the client's library understands,
//! in place of one of HTTP. Endpoints say so, and the balancer to whoever asked for something nobody answered. Pure.
//!
//! "gRPC over HTTP2", Responses: a head alone that ends its stream (`Trailers-Only`), with status 200.

use http::header::{self, HeaderName, HeaderValue};
use http::{Response, StatusCode};

use balancer_http1::{Fields, Name};

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// Whether a request is a call of gRPC, or a response the answer to one.
pub fn is_call(fields: &Fields) -> bool {
    is_grpc_content_type(fields.first(Name::ContentType).unwrap_or_default())
}

/// Whether a Content-Type is gRPC's.
pub fn is_grpc_content_type(kind: &[u8]) -> bool {
    let rest = kind.strip_prefix(b"application/grpc");
    rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// Whether a call says how long it may take. One that does not may be a stream that rests until there is something to tell.
pub fn has_deadline(fields: &Fields) -> bool {
    fields.get_all(b"grpc-timeout").next().is_some()
}

/// What the head of a response would say in HTTP if its endpoint takes the call not now: UNAVAILABLE or RESOURCE_EXHAUSTED,
/// which is also said to clients that ask for too much.
pub fn overload_status(fields: &Fields) -> Option<StatusCode> {
    if !is_call(fields) {
        return None;
    }
    match fields.get_all(b"grpc-status").next()? {
        b"14" => Some(StatusCode::SERVICE_UNAVAILABLE),
        b"8" => Some(StatusCode::TOO_MANY_REQUESTS),
        _ => None,
    }
}

/// Makes of an answer of ours, of which this is the head and `text` the body, one that ends with its head.
pub fn trailers_only(mut response: Response<()>, text: &[u8]) -> Response<()> {
    let status = status(response.status());
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.remove(header::CONTENT_LENGTH);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(STATUS, HeaderValue::from(status));
    headers.insert(MESSAGE, message(text));
    response
}

/// The status of gRPC for one of ours. A call that nobody took may be made again; one that was late was late.
fn status(status: StatusCode) -> u16 {
    const DEADLINE_EXCEEDED: u16 = 4;
    const RESOURCE_EXHAUSTED: u16 = 8;
    const UNIMPLEMENTED: u16 = 12;
    const INTERNAL: u16 = 13;
    const UNAVAILABLE: u16 = 14;
    const UNKNOWN: u16 = 2;
    match status {
        StatusCode::GATEWAY_TIMEOUT | StatusCode::REQUEST_TIMEOUT => DEADLINE_EXCEEDED,
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS => {
            UNAVAILABLE
        }
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => RESOURCE_EXHAUSTED,
        StatusCode::NOT_FOUND => UNIMPLEMENTED,
        StatusCode::BAD_REQUEST => INTERNAL,
        _ => UNKNOWN,
    }
}

/// Percent-encoded, as the protocol has it: everything but what is visible, and the percent sign.
fn message(text: &[u8]) -> HeaderValue {
    let mut out = String::with_capacity(text.len());
    for &byte in text {
        match byte {
            b' '..=b'~' if byte != b'%' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    HeaderValue::try_from(out).expect("nothing but visible characters and spaces")
}
