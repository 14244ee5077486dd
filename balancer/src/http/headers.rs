//! Rewrites and serialises request and response heads for forwarding.
//!
//! RFC 9110 §7.6.1 (hop-by-hop fields) and §7.8 (upgrades), RFC 6265 (cookies).

use bytes::Bytes;

use balancer_http1::{Fields, Framing, Name, Request, Response, list_items, write_field, write_status_line};

use super::forwarded;
use crate::route::rewrite::HeaderEdits;
use crate::telemetry::span::{self, RequestSpan};

#[cfg(test)]
mod tests;

/// The content type of the balancer's own text responses.
pub const PLAIN: &str = "text/plain; charset=utf-8";

/// The `Allow` header of the balancer's own responses.
pub const ALLOWED_METHODS: &str = "GET, HEAD, POST, PUT, PATCH, DELETE, OPTIONS, TRACE";

/// Maximum length of a client-supplied request ID, which is written to logs.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// The inputs for the head of an upstream request.
pub struct UpstreamRequestParts<'a> {
    /// The address to append to `X-Forwarded-For`.
    pub client: &'a str,
    /// The downstream scheme: `http` or `https`.
    pub scheme: &'a str,
    /// The path and the query.
    pub target: &'a str,
    /// Replaces the request's Host header.
    pub host_override: Option<&'a str>,
    /// The route's request header edits.
    pub edits: &'a HeaderEdits,
    /// The prefix for the request's path: empty or `/segment...`.
    pub base_path: &'a str,
    /// The default host. HTTP/1.0 clients may omit Host, but upstream requests use HTTP/1.1, which requires it.
    pub host: &'a str,
    /// The request ID, for the logs of the balancer and the endpoint.
    pub id: &'a str,
    /// The request's span. Without one, the client's trace headers are forwarded unchanged.
    pub span: Option<&'a RequestSpan>,
}

/// Writes the upstream request head. The body keeps its framing: Content-Length or chunked.
pub fn to_upstream(request: &Request, parts: &UpstreamRequestParts<'_>, out: &mut Vec<u8>) {
    out.extend_from_slice(request.method.as_str().as_bytes());
    out.push(b' ');
    if parts.target != "*" {
        out.extend_from_slice(parts.base_path.as_bytes());
    }
    out.extend_from_slice(parts.target.as_bytes());
    out.extend_from_slice(b" HTTP/1.1\r\n");
    let host = request.host().unwrap_or(parts.host.as_bytes());
    write_field(out, b"host", parts.host_override.map_or(host, str::as_bytes));
    let edits = (!parts.edits.is_empty()).then_some(parts.edits);
    // Drop every spelling of a header that the route sets, so that the endpoint sees no duplicate.
    let drops = |name: &[u8]| edits.is_some_and(|edits| edits.drops_any_spelling(name));
    let nominated = Nominated::by(&request.fields);
    let (mut named_host, mut named_proto) = (drops(b"x-forwarded-host"), drops(b"x-forwarded-proto"));
    let mut has_te = false;
    for f in request.fields.iter() {
        match f.name {
            Name::Host | Name::Expect | Name::ContentLength | Name::XForwardedFor | Name::XRequestId => {
                continue;
            }
            name if name.is_hop_by_hop() => {
                has_te |= name == Name::Te;
                continue;
            }
            _ if drops(f.text) => continue,
            Name::XForwardedHost => named_host = true,
            Name::XForwardedProto => named_proto = true,
            _ if nominated.has(f.text) && !forwarded::is_forwarding_header(f.text) => continue,
            Name::Other if parts.span.is_some() && span::is_trace_header(f.text) => continue,
            _ => {}
        }
        write_field(out, f.text, f.value);
    }
    // Some servers send trailers only after this offer.
    if has_te && accepts_trailers(request) {
        write_field(out, b"te", b"trailers");
    }
    if let Some(span) = parts.span {
        span.write(out);
    }
    if request.expects_continue {
        write_field(out, b"expect", b"100-continue");
    }
    match request.framing {
        Framing::Length(n) => number(out, b"content-length", n),
        // Without this header, the endpoint would assume that there is no body.
        Framing::Chunked => write_field(out, b"transfer-encoding", b"chunked"),
        Framing::Empty | Framing::UntilClose => {}
    }
    out.extend_from_slice(b"x-forwarded-for: ");
    for before in request.fields.all(Name::XForwardedFor) {
        out.extend_from_slice(before);
        out.extend_from_slice(b", ");
    }
    out.extend_from_slice(parts.client.as_bytes());
    out.extend_from_slice(b"\r\n");
    if !named_host && request.host().is_some() {
        write_field(out, b"x-forwarded-host", host);
    }
    if !named_proto {
        write_field(out, b"x-forwarded-proto", parts.scheme.as_bytes());
    }
    write_field(out, b"x-request-id", parts.id.as_bytes());
    out.extend_from_slice(parts.edits.added_lines());
    if let Some(protocol) = request.upgrade() {
        switch(out, protocol);
    }
    out.extend_from_slice(b"\r\n");
}

/// Whether the client has offered to take trailers (RFC 9110 §10.1.4).
pub fn accepts_trailers(request: &Request) -> bool {
    let mut offers = request.fields.all(Name::Te).flat_map(list_items);
    request.is_http11 && offers.any(|offer| offer.eq_ignore_ascii_case(b"trailers"))
}

/// Returns the client's request ID if there is exactly one and it is safe to log.
pub fn request_id(fields: &Fields) -> Option<&str> {
    let mut ids = fields.all(Name::XRequestId);
    let (Some(id), None) = (ids.next(), ids.next()) else { return None };
    let is_good =
        !id.is_empty() && id.len() <= REQUEST_ID_BYTES_MAX && id.iter().all(|&b| b > b' ' && b != 0x7f);
    std::str::from_utf8(id).ok().filter(|_| is_good)
}

/// The inputs for the head of a downstream response.
pub struct DownstreamResponseParts<'a> {
    /// Whether the client uses HTTP/1.1.
    pub is_http11: bool,
    /// The downstream body framing.
    pub framing: Framing,
    /// Whether the connection may be used again.
    pub keep_alive: bool,
    /// The route's response header edits.
    pub edits: &'a HeaderEdits,
    /// The protocol that both sides switch to.
    pub upgrade: Option<&'a [u8]>,
    /// The current date, used if the response has no Date header.
    pub date: &'a str,
}

/// Writes the downstream head for an endpoint's response.
pub fn to_downstream(response: &Response, to: &DownstreamResponseParts<'_>, out: &mut Vec<u8>) {
    write_status_line(out, to.is_http11, response.status, response.reason());
    let nominated = Nominated::by(&response.fields);
    // 1xx, 204 and chunked responses must not have a Content-Length (RFC 9110 §8.6).
    let has_length = !response.status.is_informational()
        && response.status != http::StatusCode::NO_CONTENT
        && to.framing != Framing::Chunked;
    let mut dated = false;
    let edits = (!to.edits.is_empty()).then_some(to.edits);
    for f in response.fields.iter() {
        match f.name {
            name if name.is_hop_by_hop() => continue,
            Name::ContentLength if !has_length => continue,
            _ if edits.is_some_and(|edits| edits.drops(f.text)) => continue,
            name if name != Name::ContentLength && nominated.has(f.text) => continue,
            Name::Date => dated = true,
            _ => {}
        }
        write_field(out, f.text, f.value);
    }
    out.extend_from_slice(to.edits.added_lines());
    if !dated && !response.status.is_informational() {
        write_field(out, b"date", to.date.as_bytes());
    }
    if to.framing == Framing::Chunked {
        write_field(out, b"transfer-encoding", b"chunked");
    }
    match to.upgrade {
        Some(protocol) => switch(out, protocol),
        None => connection(out, to.is_http11, to.keep_alive),
    }
    out.extend_from_slice(b"\r\n");
}

/// Writes the head of an interim (1xx) response (RFC 9110 §15.2).
pub fn interim(response: &Response, out: &mut Vec<u8>) {
    let to = DownstreamResponseParts {
        is_http11: true,
        framing: Framing::Empty,
        keep_alive: true,
        upgrade: None,
        edits: &HeaderEdits::NONE,
        date: "",
    };
    to_downstream(response, &to, out);
}

/// Inserts the CRLF-terminated lines `fields` before the final empty line of `head`.
pub fn add(fields: &[u8], head: &mut Vec<u8>) {
    head.truncate(head.len().saturating_sub(2));
    head.extend_from_slice(fields);
    head.extend_from_slice(b"\r\n");
}

/// A response generated by the balancer.
pub struct LocalReplyParts<'a> {
    /// The status.
    pub status: http::StatusCode,
    /// The content type of the body.
    pub content_type: &'a str,
    /// The body, which may be shared between replies.
    pub body: Bytes,
    /// The request's id, if there is a request.
    pub id: Option<&'a str>,
    /// Additional CRLF-terminated header lines.
    pub headers: &'a [u8],
}

/// Writes the head of `reply`. The other arguments are as in [`DownstreamResponseParts`].
pub fn local_reply(
    reply: &LocalReplyParts<'_>,
    is_http11: bool,
    keep_alive: bool,
    date: &str,
    out: &mut Vec<u8>,
) {
    let reason = reply.status.canonical_reason().unwrap_or_default();
    write_status_line(out, is_http11, reply.status, reason.as_bytes());
    write_field(out, b"content-type", reply.content_type.as_bytes());
    // Omit Content-Length for statuses that have no body (RFC 9110 §8.6).
    if !matches!(reply.status, http::StatusCode::NO_CONTENT | http::StatusCode::NOT_MODIFIED) {
        number(out, b"content-length", reply.body.len() as u64);
    }
    write_field(out, b"date", date.as_bytes());
    match reply.status {
        http::StatusCode::SERVICE_UNAVAILABLE => write_field(out, b"retry-after", b"1"),
        http::StatusCode::METHOD_NOT_ALLOWED => write_field(out, b"allow", ALLOWED_METHODS.as_bytes()),
        _ => {}
    }
    if let Some(id) = reply.id {
        write_field(out, b"x-request-id", id.as_bytes());
    }
    out.extend_from_slice(reply.headers);
    connection(out, is_http11, keep_alive);
    out.extend_from_slice(b"\r\n");
}

/// Whether a response is a stream of server-sent events, which may be idle indefinitely.
pub fn is_event_stream(fields: &Fields) -> bool {
    let kind = fields.first(Name::ContentType).unwrap_or_default();
    let essence = kind.split(|&b| b == b';').next().unwrap_or_default();
    essence.trim_ascii().eq_ignore_ascii_case(b"text/event-stream")
}

/// Whether a request asks for server-sent events and nothing else, as `EventSource` does.
pub fn accepts_only_events(fields: &Fields) -> bool {
    fields.get_all(b"accept").next().is_some_and(|kind| kind.eq_ignore_ascii_case(b"text/event-stream"))
}

/// The client's cookie `name`, if it has a value. Cookies need not be valid UTF-8.
pub fn cookie<'a>(fields: &'a Fields, name: &str) -> Option<&'a [u8]> {
    let pairs = fields.all(Name::Cookie).flat_map(|line| line.split(|&b| b == b';'));
    let mut values =
        pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="));
    values.find(|value| !value.is_empty())
}

/// The fields that `Connection` lists as hop-by-hop, besides its standard options.
struct Nominated<'a>(Option<&'a Fields>);

impl<'a> Nominated<'a> {
    fn by(fields: &'a Fields) -> Nominated<'a> {
        let is_known = |option: &&[u8]| {
            ["close", "keep-alive", "upgrade"].iter().any(|o| option.eq_ignore_ascii_case(o.as_bytes()))
        };
        let any = fields.all(Name::Connection).flat_map(list_items).any(|option| !is_known(&option));
        Nominated(any.then_some(fields))
    }

    /// Whether `Connection` lists `field`, which is then dropped. Callers skip this check for the balancer's own
    /// headers and for framing, routing and client identity headers, so that a peer cannot remove those.
    fn has(&self, field: &[u8]) -> bool {
        let options = self.0.into_iter().flat_map(|fields| fields.all(Name::Connection)).flat_map(list_items);
        options.into_iter().any(|option| option.eq_ignore_ascii_case(field))
    }
}

fn connection(out: &mut Vec<u8>, is_http11: bool, keep_alive: bool) {
    match (is_http11, keep_alive) {
        (_, false) => write_field(out, b"connection", b"close"),
        (false, true) => write_field(out, b"connection", b"keep-alive"),
        (true, true) => {}
    }
}

fn switch(out: &mut Vec<u8>, protocol: &[u8]) {
    write_field(out, b"connection", b"upgrade");
    write_field(out, b"upgrade", protocol);
}

fn number(out: &mut Vec<u8>, name: &[u8], n: u64) {
    write_field(out, name, itoa::Buffer::new().format(n).as_bytes());
}
