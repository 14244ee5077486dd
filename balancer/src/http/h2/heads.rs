//! Heads and trailers between HTTP/2 and HTTP/1 (RFC 9113 §8). Pure.
//!
//! A request's head becomes one of HTTP/1, which the strict codec judges. What it would not see any more is looked at
//! here: two different hosts, and fields that belong to one connection, which HTTP/2 does not have.

use http::header::{self, HeaderValue};
use http::{HeaderMap, Method, Response, StatusCode, request};

use crate::header_map;
use balancer_http1::{Malformed, Name, Request, check_request_trailer};

/// Why a request is refused before the codec sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeadError {
    /// Which of them is meant is anybody's guess.
    #[error(":authority and Host name different hosts")]
    TwoHosts,
    /// It says nothing in HTTP/2, and a lot behind us.
    #[error("a field of a connection, which HTTP/2 does not have")]
    OfAConnection,
    /// Only `trailers` may be asked for.
    #[error("unsupported TE")]
    Te,
    /// The codec refuses it.
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

impl HeadError {
    /// The status that the client is answered with.
    pub fn status(self) -> StatusCode {
        match self {
            HeadError::Malformed(why) => why.status(),
            _ => StatusCode::BAD_REQUEST,
        }
    }
}

/// Takes over the head of a request, of which the same is asked as over HTTP/1; `is_over` if no body follows.
pub fn read(head: &request::Parts, is_over: bool, request: &mut Request) -> Result<(), HeadError> {
    check(&head.headers)?;
    let authority = head.uri.authority().map(|authority| authority.as_str().as_bytes());
    let hosts = || head.headers.get_all(header::HOST).iter().map(HeaderValue::as_bytes);
    if authority.is_some_and(|a| hosts().any(|host| !host.eq_ignore_ascii_case(a))) {
        return Err(HeadError::TwoHosts);
    }
    let target = match (&head.method, head.uri.path_and_query(), authority) {
        (&Method::CONNECT, _, Some(authority)) => authority,
        (_, Some(target), _) => target.as_str().as_bytes(),
        (_, None, _) => b"/",
    };
    let named = authority.into_iter().chain(hosts().filter(|_| authority.is_none()));
    let is_framed = match head.headers.get_all(header::CONTENT_LENGTH).iter().count() {
        0 => is_over,
        1 => is_over || !head.headers.contains_key(header::TRAILER),
        // For the codec to refuse.
        _ => true,
    };
    let others = head.headers.iter().filter(|(name, _)| match **name {
        header::HOST | header::COOKIE => false,
        header::CONTENT_LENGTH => is_framed,
        _ => true,
    });
    let cookies = cookies(&head.headers);
    let fields = named
        .map(|host| (&b"host"[..], host))
        .chain(others.map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())))
        .chain(cookies.as_deref().map(|cookies| (&b"cookie"[..], cookies)))
        .chain((!is_framed).then_some((&b"transfer-encoding"[..], &b"chunked"[..])));
    Ok(request.set_parts(head.method.clone(), target, true, fields)?)
}

fn check(headers: &HeaderMap) -> Result<(), HeadError> {
    if headers.keys().any(|name| is_of_a_connection(Name::of(name.as_str().as_bytes()))) {
        return Err(HeadError::OfAConnection);
    }
    match headers.get_all(header::TE).iter().all(|te| te.as_bytes().eq_ignore_ascii_case(b"trailers")) {
        true => Ok(()),
        false => Err(HeadError::Te),
    }
}

/// RFC 9113 §8.2.2.
fn is_of_a_connection(name: Name) -> bool {
    name.is_hop_by_hop() && !matches!(name, Name::Te | Name::ProxyAuthenticate | Name::ProxyAuthorization)
}

/// A client may send its cookies one by one, which nobody else may (RFC 9113 §8.2.3).
fn cookies(headers: &HeaderMap) -> Option<Vec<u8>> {
    let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    (!cookies.is_empty()).then(|| cookies.join(&b"; "[..]))
}

/// A response's head that was written for HTTP/1 by ourselves. `None` if it has what HTTP/2 cannot say.
pub fn from_http1(status: StatusCode, head: &[u8]) -> Option<Response<()>> {
    let mut response = Response::new(());
    *response.status_mut() = status;
    let first = memchr::memchr(b'\n', head).map_or(head.len(), |at| at + 1);
    *response.headers_mut() = header_map::parse(&head[first..])?;
    Some(response)
}

/// A request's trailers as lines of HTTP/1, each with its end.
pub fn trailer(map: &HeaderMap) -> Result<Vec<u8>, Malformed> {
    let mut lines = Vec::new();
    header_map::write(map, &mut lines);
    check_request_trailer(&lines)?;
    Ok(lines)
}
