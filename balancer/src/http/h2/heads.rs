//! Validates the heads and trailers of HTTP/2 requests (RFC 9113 §8).
//!
//! The fields go through the validator of the strict HTTP/1 codec. This module checks what that would not see:
//! conflicting hosts, and connection-specific fields, which HTTP/2 forbids.

use http::header::{self, HeaderValue};
use http::{HeaderMap, Method, StatusCode, request};

use crate::message::fields_of;
use balancer_http1::{Malformed, Name, Request, check_parsed_trailer, is_request_trailer};

/// The reason why an HTTP/2 request head was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    /// `:authority` and Host disagree, so the host is ambiguous.
    #[error(":authority and Host name different hosts")]
    TwoHosts,
    /// A connection-specific field, which has no meaning in HTTP/2 but would affect an HTTP/1 endpoint.
    #[error("connection-specific header is not allowed in HTTP/2")]
    ConnectionSpecific,
    /// TE has a value other than `trailers`.
    #[error("unsupported TE")]
    Te,
    /// The HTTP/1 codec rejected the head.
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

impl HeadError {
    /// Returns the status of the error response.
    pub fn status(self) -> StatusCode {
        match self {
            HeadError::Malformed(why) => why.status(),
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

/// Converts `head` into `request`, with the same validation as for HTTP/1. `is_over` means that no body follows.
pub fn read(head: &request::Parts, is_over: bool, request: &mut Request) -> Result<(), HeadError> {
    let present = check(&head.headers)?;
    let authority = head.uri.authority().map(|authority| authority.as_str().as_bytes());
    let hosts = present.host.then(|| head.headers.get_all(header::HOST));
    let hosts = || hosts.iter().flatten().map(HeaderValue::as_bytes);
    if authority.is_some_and(|a| hosts().any(|host| !host.eq_ignore_ascii_case(a))) {
        return Err(HeadError::TwoHosts);
    }
    let target = match (&head.method, head.uri.path_and_query(), authority) {
        (&Method::CONNECT, _, Some(authority)) => authority,
        (_, Some(target), _) => target.as_str().as_bytes(),
        (_, None, _) => b"/",
    };
    let named = authority.into_iter().chain(hosts().filter(|_| authority.is_none()));
    let is_framed = match present.lengths {
        0 => is_over,
        1 => is_over || !present.trailer,
        // Keep repeated Content-Length fields, so that the codec rejects them.
        _ => true,
    };
    let others = head.headers.iter().filter(|(name, _)| match **name {
        header::HOST | header::COOKIE => false,
        header::CONTENT_LENGTH => is_framed,
        _ => true,
    });
    let cookies = present.cookie.then(|| cookies(&head.headers));
    let fields = named
        .map(|host| (&b"host"[..], host))
        .chain(others.map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())))
        .chain(cookies.as_deref().map(|cookies| (&b"cookie"[..], cookies)))
        .chain((!is_framed).then_some((&b"transfer-encoding"[..], &b"chunked"[..])));
    Ok(request.set_parts(head.method.clone(), target, true, fields)?)
}

/// Which of the fields that need special treatment a head has. One pass costs less than a lookup for each.
#[derive(Default)]
struct Present {
    host: bool,
    cookie: bool,
    trailer: bool,
    lengths: usize,
}

fn check(headers: &HeaderMap) -> Result<Present, HeadError> {
    let mut present = Present::default();
    for (name, value) in headers {
        match Name::of(name.as_str().as_bytes()) {
            Name::Host => present.host = true,
            Name::Cookie => present.cookie = true,
            Name::Trailer => present.trailer = true,
            Name::ContentLength => present.lengths += 1,
            Name::Te if !value.as_bytes().eq_ignore_ascii_case(b"trailers") => return Err(HeadError::Te),
            other if is_connection_specific(other) => return Err(HeadError::ConnectionSpecific),
            _ => {}
        }
    }
    Ok(present)
}

/// Whether a field is connection-specific (RFC 9113 §8.2.2).
fn is_connection_specific(name: Name) -> bool {
    name.is_hop_by_hop() && !matches!(name, Name::Te | Name::ProxyAuthenticate | Name::ProxyAuthorization)
}

/// Joins the Cookie fields. HTTP/2 clients may split them, but HTTP/1 allows only one (RFC 9113 §8.2.3).
fn cookies(headers: &HeaderMap) -> Vec<u8> {
    let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    cookies.join(&b"; "[..])
}

/// Validates request trailers.
pub fn check_trailers(map: &HeaderMap) -> Result<(), Malformed> {
    check_parsed_trailer(fields_of(map), is_request_trailer)
}
