//! Rewrites request and response heads for forwarding, and writes their fields to a [`FieldSink`].
//!
//! RFC 9110 §7.6.1 (hop-by-hop fields) and §7.8 (upgrades), RFC 6265 (cookies).

use bytes::Bytes;
use http::Method;

use balancer_http1::{Fields, Framing, Name, Request, Response, list_items, write_status_line};

use super::forwarded;
use crate::message::{FieldSink, split_lines};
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

impl<'a> UpstreamRequestParts<'a> {
    /// Returns the two parts of the target that the endpoint is sent.
    pub fn full_target(&self) -> [&'a str; 2] {
        [if self.target == "*" { "" } else { self.base_path }, self.target]
    }

    /// Returns the host that the endpoint is sent.
    pub fn sent_host(&self, request: &'a Request) -> &'a [u8] {
        self.host_override.map(str::as_bytes).or_else(|| request.host()).unwrap_or(self.host.as_bytes())
    }
}

/// Writes the request line and the Host header of an HTTP/1.1 request for the concatenation of `target`.
#[inline]
pub fn start_request(method: &Method, target: [&str; 2], host: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(method.as_str().as_bytes());
    out.push(b' ');
    target.iter().for_each(|part| out.extend_from_slice(part.as_bytes()));
    out.extend_from_slice(b" HTTP/1.1\r\n");
    out.add(b"host", host);
}

/// Writes the fields of the upstream request, apart from the host. The body keeps its framing: Content-Length or chunked.
pub fn to_upstream(request: &Request, parts: &UpstreamRequestParts<'_>, out: &mut impl FieldSink) {
    let edits = (!parts.edits.is_empty()).then_some(parts.edits);
    // Drop every spelling of a header that the route sets, so that the endpoint sees no duplicate.
    let drops = |name: &[u8]| edits.is_some_and(|edits| edits.drops_any_spelling(name));
    let nominated = Nominated::by(&request.fields);
    let (mut named_host, mut named_proto) = (drops(b"x-forwarded-host"), drops(b"x-forwarded-proto"));
    // The client's port need not fit a host or a scheme that the route sets.
    let mut named_port = named_host || named_proto || drops(b"x-forwarded-port");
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
            _ if f.text.eq_ignore_ascii_case(b"x-forwarded-port") => named_port = true,
            _ if nominated.has(f.text) && !forwarded::is_forwarding_header(f.text) => continue,
            Name::Other if parts.span.is_some() && span::is_trace_header(f.text) => continue,
            _ => {}
        }
        out.add(f.text, f.value);
    }
    // Some servers send trailers only after this offer.
    if has_te && accepts_trailers(request) {
        out.add_hop_by_hop(b"te", b"trailers");
    }
    if let Some(span) = parts.span {
        span.write(out);
    }
    if request.expects_continue {
        out.add(b"expect", b"100-continue");
    }
    match request.framing {
        Framing::Length(n) => number(out, b"content-length", n),
        // Without this header, the endpoint would assume that there is no body.
        Framing::Chunked => out.add_hop_by_hop(b"transfer-encoding", b"chunked"),
        // Some servers respond with 411 otherwise (RFC 9110 §8.6).
        Framing::Empty if matches!(request.method, Method::POST | Method::PUT | Method::PATCH) => {
            out.add(b"content-length", b"0");
        }
        Framing::Empty | Framing::UntilClose => {}
    }
    let before = request.fields.all(Name::XForwardedFor).flat_map(|before| [before, &b", "[..]]);
    out.add_parts(b"x-forwarded-for", before.chain([parts.client.as_bytes()]));
    if let Some(host) = request.host().filter(|_| !named_host) {
        out.add(b"x-forwarded-host", host);
    }
    if !named_proto {
        out.add(b"x-forwarded-proto", parts.scheme.as_bytes());
    }
    if !named_port {
        out.add(b"x-forwarded-port", forwarded::public_port(request, parts.scheme));
    }
    out.add(b"x-request-id", parts.id.as_bytes());
    out.add_lines(parts.edits.added_lines());
    if let Some(protocol) = request.upgrade() {
        switch(out, protocol);
    }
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

/// Writes the downstream fields for an endpoint's response.
pub fn to_downstream(response: &Response, to: &DownstreamResponseParts<'_>, out: &mut impl FieldSink) {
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
        out.add(f.text, f.value);
    }
    out.add_lines(to.edits.added_lines());
    let adds_date = || split_lines(to.edits.added_lines()).any(|(name, _)| name == b"date");
    if !dated && !adds_date() && !response.status.is_informational() {
        out.add(b"date", to.date.as_bytes());
    }
    if to.framing == Framing::Chunked {
        out.add_hop_by_hop(b"transfer-encoding", b"chunked");
    }
    match to.upgrade {
        Some(protocol) => switch(out, protocol),
        None => connection(out, to.is_http11, to.keep_alive),
    }
}

/// Writes the fields of an interim (1xx) response (RFC 9110 §15.2).
pub fn interim(response: &Response, out: &mut impl FieldSink) {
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

/// Writes the HTTP/1 head of `reply`. The other arguments are as in [`DownstreamResponseParts`].
pub fn local_reply(
    reply: &LocalReplyParts<'_>,
    is_http11: bool,
    keep_alive: bool,
    date: &str,
    out: &mut Vec<u8>,
) {
    let reason = reply.status.canonical_reason().unwrap_or_default();
    write_status_line(out, is_http11, reply.status, reason.as_bytes());
    local_reply_fields(reply, date, out);
    connection(out, is_http11, keep_alive);
    out.extend_from_slice(b"\r\n");
}

/// Writes the fields of `reply` that do not depend on the protocol.
pub fn local_reply_fields(reply: &LocalReplyParts<'_>, date: &str, out: &mut impl FieldSink) {
    out.add(b"content-type", reply.content_type.as_bytes());
    // Omit Content-Length for statuses that have no body (RFC 9110 §8.6).
    if !matches!(reply.status, http::StatusCode::NO_CONTENT | http::StatusCode::NOT_MODIFIED) {
        number(out, b"content-length", reply.body.len() as u64);
    }
    out.add(b"date", date.as_bytes());
    let has = |name: &[u8]| split_lines(reply.headers).any(|(own, _)| own.eq_ignore_ascii_case(name));
    match reply.status {
        http::StatusCode::SERVICE_UNAVAILABLE if !has(b"retry-after") => out.add(b"retry-after", b"1"),
        http::StatusCode::METHOD_NOT_ALLOWED if !has(b"allow") => {
            out.add(b"allow", ALLOWED_METHODS.as_bytes())
        }
        _ => {}
    }
    if let Some(id) = reply.id {
        out.add(b"x-request-id", id.as_bytes());
    }
    out.add_lines(reply.headers);
}

/// Whether a response is a stream of server-sent events, which may be idle indefinitely.
pub fn is_event_stream(fields: &Fields) -> bool {
    fields.first(Name::ContentType).is_some_and(|value| has_type(value, b"text/event-stream"))
}

/// Whether a response is a file that a browser saves.
pub fn is_attachment(fields: &Fields) -> bool {
    fields.get_all(b"content-disposition").any(|value| has_type(value, b"attachment"))
}

/// Whether a field's value is `name`, apart from its parameters.
fn has_type(value: &[u8], name: &[u8]) -> bool {
    value.split(|&b| b == b';').next().unwrap_or_default().trim_ascii().eq_ignore_ascii_case(name)
}

/// Whether a request asks for server-sent events and nothing else, as `EventSource` does.
pub fn accepts_only_events(fields: &Fields) -> bool {
    fields.get_all(b"accept").next().is_some_and(|kind| kind.eq_ignore_ascii_case(b"text/event-stream"))
}

/// Returns the weight of `name` in the `values` of a header such as `Accept`, from 0 to 1000, if they list it (RFC 9110
/// §12.4.2). An invalid weight counts as 0.
pub fn weight<'a>(values: impl Iterator<Item = &'a [u8]>, name: &str) -> Option<u16> {
    values.flat_map(list_items).find_map(|item| {
        let mut parts = item.split(|&b| b == b';').map(<[u8]>::trim_ascii);
        parts.next().filter(|own| own.eq_ignore_ascii_case(name.as_bytes()))?;
        let Some(text) = parts.find_map(|part| part.strip_prefix(b"q=").or(part.strip_prefix(b"Q="))) else {
            return Some(1000);
        };
        let number = str::from_utf8(text).ok().and_then(|text| text.parse::<f32>().ok());
        Some(number.map_or(0, |number| (number.clamp(0.0, 1.0) * 1000.0).round() as u16))
    })
}

/// Whether the client names HTML. `*/*` does not count, because API clients send that.
pub fn accepts_html(request: &Request) -> bool {
    weight(request.fields.get_all(b"accept"), "text/html").is_some_and(|weight| weight > 0)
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

fn connection(out: &mut impl FieldSink, is_http11: bool, keep_alive: bool) {
    match (is_http11, keep_alive) {
        (_, false) => out.add_hop_by_hop(b"connection", b"close"),
        (false, true) => out.add_hop_by_hop(b"connection", b"keep-alive"),
        (true, true) => {}
    }
}

fn switch(out: &mut impl FieldSink, protocol: &[u8]) {
    out.add_hop_by_hop(b"connection", b"upgrade");
    out.add_hop_by_hop(b"upgrade", protocol);
}

fn number(out: &mut impl FieldSink, name: &[u8], n: u64) {
    out.add(name, itoa::Buffer::new().format(n).as_bytes());
}
