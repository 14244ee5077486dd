//! Reads a response head from the types of the h2 crate.

use balancer_http1::{Malformed, Response};
use http::{HeaderMap, Method, StatusCode, header, response};

use crate::grpc;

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
    response.iter().any(|(name, value)| match *name {
        header::TRAILER => true,
        header::CONTENT_TYPE => grpc::is_grpc_content_type(value.as_bytes()),
        _ => false,
    })
}
