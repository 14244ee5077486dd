//! gRPC errors reported in the response head, as a gRPC status instead of an HTTP status. The balancer recognises them
//! in upstream responses and uses them for its own errors.
//!
//! The format is `Trailers-Only` in "gRPC over HTTP2": a head with status 200 that ends the stream.

use std::time::Duration;

use http::header::{self, HeaderName, HeaderValue};
use http::{Response, StatusCode};

use balancer_http1::{Fields, Name};

use crate::message::Trailers;

mod code;

pub use code::{CallStatus, Code};

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");

/// The trailers with which the balancer ends a call whose response has started: UNAVAILABLE twice, and DEADLINE_EXCEEDED.
pub const BROKEN_TRAILERS: &[u8] =
    b"grpc-status: 14\r\ngrpc-message: The connection to the backend was lost\r\n";
pub const DRAINING_TRAILERS: &[u8] = b"grpc-status: 14\r\ngrpc-message: The backend is draining\r\n";
pub const TIMEOUT_TRAILERS: &[u8] = b"grpc-status: 4\r\ngrpc-message: The call timed out in the balancer\r\n";

/// Whether a request or response has a gRPC content type.
pub fn is_call(fields: &Fields) -> bool {
    is_grpc_content_type(fields.first(Name::ContentType).unwrap_or_default())
}

/// Whether a Content-Type value denotes gRPC.
pub fn is_grpc_content_type(kind: &[u8]) -> bool {
    let rest = kind.strip_prefix(b"application/grpc");
    rest.is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// Whether a request or response has the content type of gRPC-Web or of a Connect stream. These work over any HTTP version,
/// and carry their status in the body.
pub fn is_web_call(fields: &Fields) -> bool {
    let kind = fields.first(Name::ContentType).unwrap_or_default();
    kind.starts_with(b"application/grpc-web") || kind.starts_with(b"application/connect+")
}

/// Whether a call has a `grpc-timeout`. A call without one may be a stream that stays idle for a long time.
pub fn has_deadline(fields: &Fields) -> bool {
    fields.get_all(b"grpc-timeout").next().is_some()
}

/// Returns the `grpc-timeout` of a call, if it is valid.
pub fn timeout(fields: &Fields) -> Option<Duration> {
    let (unit, digits) = fields.get_all(b"grpc-timeout").next()?.split_last()?;
    let count: u32 = str::from_utf8(digits).ok()?.parse().ok()?;
    let unit = match unit {
        b'H' => Duration::from_secs(3600),
        b'M' => Duration::from_secs(60),
        b'S' => Duration::from_secs(1),
        b'm' => Duration::from_millis(1),
        b'u' => Duration::from_micros(1),
        b'n' => Duration::from_nanos(1),
        _ => return None,
    };
    Some(unit * count)
}

/// Returns the HTTP equivalent of UNAVAILABLE or RESOURCE_EXHAUSTED in a response head. Servers also send the latter to
/// clients that exceed a quota.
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

/// Whether the head of a response ends its call with an error of the server.
pub fn head_has_server_error(fields: &Fields) -> bool {
    is_call(fields) && fields.get_all(b"grpc-status").next().is_some_and(is_server_error)
}

/// Whether the head of a response ends its call with DEADLINE_EXCEEDED.
pub fn head_has_timeout(fields: &Fields) -> bool {
    fields.get_all(b"grpc-status").any(|status| status == b"4")
}

/// The class of a gRPC status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallEnd {
    /// OK, or no status.
    Ok,
    /// One that maps to a 4xx.
    ClientError,
    /// One that maps to a 5xx.
    ServerError,
}

impl CallEnd {
    /// Classifies the value of `grpc-status`.
    pub fn of(status: Option<&[u8]>) -> CallEnd {
        match status {
            None | Some(b"0") => CallEnd::Ok,
            Some(status) if is_server_error(status) => CallEnd::ServerError,
            Some(_) => CallEnd::ClientError,
        }
    }
}

/// Returns the value of `grpc-status` in the `trailers` of a response.
pub fn status_in_trailers<'a>(trailers: &'a Trailers<'_>) -> Option<&'a [u8]> {
    match trailers {
        Trailers::Map(map) => map.get(STATUS).map(HeaderValue::as_bytes),
        Trailers::Lines(lines) => lines.split(|&b| b == b'\n').find_map(|line| {
            let (name, value) = line.split_at_checked("grpc-status:".len())?;
            name.eq_ignore_ascii_case(b"grpc-status:").then(|| value.trim_ascii())
        }),
    }
}

fn is_server_error(status: &[u8]) -> bool {
    Code::parse(status).is_some_and(Code::is_server_error)
}

/// Converts the head of a local reply to a `Trailers-Only` response, with the body `text` as its message.
pub fn trailers_only(mut response: Response<()>, text: &[u8]) -> Response<()> {
    let status = Code::of_local_reply(response.status()).number();
    *response.status_mut() = StatusCode::OK;
    let headers = response.headers_mut();
    headers.remove(header::CONTENT_LENGTH);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(STATUS, HeaderValue::from(u16::from(status)));
    headers.insert(MESSAGE, message(text));
    response
}

/// Encodes a `grpc-message`. The percent sign and all bytes outside printable ASCII are percent-encoded.
fn message(text: &[u8]) -> HeaderValue {
    let mut out = String::with_capacity(text.len());
    for &byte in text {
        match byte {
            b' '..=b'~' if byte != b'%' => out.push(char::from(byte)),
            _ => out.push_str(&format!("%{byte:02X}")),
        }
    }
    HeaderValue::try_from(out).expect("the encoded message is printable ASCII")
}
