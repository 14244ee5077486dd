//! Converts heads between the balancer's internal format and the types of the h2 crate.

use balancer_http1::{Malformed, Response};
use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::uri::{self, Authority, PathAndQuery, Scheme};
use http::{HeaderMap, Method, Request, StatusCode, Uri, Version, response};
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};

use crate::{grpc, header_map};

/// Characters that must be percent-encoded in a path or query (RFC 3986 §3.3 and §3.4), but that clients send
/// unencoded.
const UNWISE: &AsciiSet =
    &CONTROLS.add(b'"').add(b'<').add(b'>').add(b'\\').add(b'^').add(b'`').add(b'{').add(b'|').add(b'}');

/// Converts a request head serialised by the balancer. Returns `None` if HTTP/2 cannot represent it.
pub fn request(head: &[u8], scheme: Scheme) -> Option<Request<()>> {
    // The target and all values share this one allocation.
    let head = Bytes::copy_from_slice(head);
    let (start, lines) = head.split_at(memchr::memchr(b'\n', &head)? + 1);
    let mut words = start.split(|&b| b == b' ');
    let mut request = Request::new(());
    *request.version_mut() = Version::HTTP_2;
    *request.method_mut() = Method::from_bytes(words.next()?).ok()?;
    let mut uri = uri::Parts::default();
    uri.scheme = Some(scheme);
    uri.path_and_query = Some(target(head.slice_ref(words.next()?))?);
    let fields = request.headers_mut();
    *fields = header_map::sized_for(lines);
    for (name, value) in header_map::split(lines) {
        match name {
            b"host" => uri.authority = Some(Authority::from_maybe_shared(head.slice_ref(value)).ok()?),
            // HTTP/2 forbids connection-specific fields (RFC 9113 §8.2.2). The balancer writes only these, in lower case.
            b"connection" | b"upgrade" | b"transfer-encoding" => {}
            _ => header_map::append(fields, name, head.slice_ref(value))?,
        }
    }
    // The balancer accepts trailers, and gRPC servers reject requests without this header.
    fields.insert(header::TE, HeaderValue::from_static("trailers"));
    *request.uri_mut() = Uri::from_parts(uri).ok()?;
    Some(request)
}

/// Converts a path and query for HTTP/2. They are percent-encoded only if they are invalid as received.
fn target(text: Bytes) -> Option<PathAndQuery> {
    let encoded = || PathAndQuery::try_from(percent_encode(&text, UNWISE).to_string());
    PathAndQuery::from_maybe_shared(text.clone()).or_else(|_| encoded()).ok()
}

/// Converts `head` into `response`, with the same validation as for HTTP/1. `is_end` means that the head ended the
/// stream. h2 has already rejected connection-specific fields.
pub fn response(
    head: &response::Parts,
    method: &Method,
    is_end: bool,
    response: &mut Response,
) -> Result<(), Malformed> {
    let is_bodiless =
        method == Method::HEAD || matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    let drops_length = !is_bodiless && announces_trailers(&head.headers);
    let fields = head.headers.iter().filter(|(name, _)| !(drops_length && **name == header::CONTENT_LENGTH));
    let fields = fields.map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes()));
    // A response that ends with its head, such as a gRPC error, must also do so for the client.
    let adds_length =
        is_end && !is_bodiless && (drops_length || !head.headers.contains_key(header::CONTENT_LENGTH));
    let length = adds_length.then_some((&b"content-length"[..], &b"0"[..]));
    response.set_parts(head.status, method, fields.chain(length))
}

/// Whether a response announces trailers. HTTP/1 allows trailers only in chunked bodies, so the Content-Length is
/// dropped, as for a request that announces trailers. h2 still enforces the declared length.
fn announces_trailers(response: &HeaderMap) -> bool {
    response.contains_key(header::TRAILER)
        || response.get(header::CONTENT_TYPE).is_some_and(|kind| grpc::is_grpc_content_type(kind.as_bytes()))
}
